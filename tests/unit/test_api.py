"""The Python API, on a platform that starts no nodes."""

from __future__ import annotations

import asyncio
import os
import shutil
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

import quorumkit
from quorumkit.api import open_network, start_network
from quorumkit.errors import NodeError, QuorumkitError, UsageError, WaitTimeoutError
from support.fake_parties import FakeParties
from support.fake_platform import FakePlatform
from support.samples import planned, spec_of

FIRST_OF_ANVIL = (
    "0xf39Fd6e51aad88F6F4ce6aB8827279cffFb92266",
    "0xac0974bec39a17e36ba4a6b4d238ff944bacb478cbed5efcae784d7bf4f2ff80",
)


@pytest.fixture
def platform(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[FakePlatform]:
    fake = FakePlatform(planned(spec_of(4, consensus={"kind": "bft"})))
    fake.replace_all(monkeypatch)
    temporary = tmp_path / "temporary"
    temporary.mkdir()
    monkeypatch.setattr("tempfile.tempdir", str(temporary))
    yield fake
    assert list(temporary.iterdir()) == []


def test_temporary_network_is_gone_after_the_block(platform: FakePlatform) -> None:
    with start_network() as network:
        assert [node.name for node in network.nodes] == ["node1", "node2", "node3", "node4"]
        assert (network.accounts[0].address, network.accounts[0].key) == FIRST_OF_ANVIL
        assert network.accounts[0].key not in repr(network.accounts)
        assert network.nodes[0].ws_url == network.nodes[0].rpc_url.replace("http", "ws")
        assert network.path.stat().st_mode & 0o077 == 0
    assert not network.path.exists()
    assert platform.calls[-2:] == ["stop", "delete storage"]
    network.close()


def test_node_has_its_account_and_no_tm_key_without_private_transactions(platform):
    with start_network() as network:
        assert network.nodes[1].account == platform.plan.node(2).identity.account
        assert network.nodes[1].tm_key is None


def test_error_in_the_block_propagates_and_removes_the_network(platform: FakePlatform) -> None:
    with pytest.raises(ZeroDivisionError), start_network(accounts=0) as network:
        assert network.accounts == ()
        raise ZeroDivisionError
    assert set(platform.states.values()) == {"stopped"}


def test_node_that_cannot_run_leaves_nothing(platform: FakePlatform) -> None:
    platform.becomes["node2"] = "failed"
    platform.errors["node2"] = "no space left"
    with pytest.raises(NodeError, match="node2: no space left"):
        start_network()
    assert set(platform.states.values()) == {"stopped"}


def test_ctrl_c_ends_a_start(platform: FakePlatform) -> None:
    platform.becomes["node2"] = "syncing"  # for ever
    platform.when_watched = lambda: os.kill(os.getpid(), signal.SIGINT)
    with pytest.raises(KeyboardInterrupt):
        start_network()
    assert set(platform.states.values()) == {"stopped"}


async def test_calls_work_beside_an_event_loop_and_in_a_thread(platform: FakePlatform) -> None:
    async def use() -> None:
        with start_network() as network:
            network.nodes[0].stop()

    await use()
    thread = threading.Thread(target=asyncio.run, args=(use(),))
    thread.start()
    thread.join()
    assert platform.calls.count(("stop", "node1")) == 2


def test_network_with_a_path_is_kept(platform: FakePlatform, tmp_path: Path) -> None:
    with start_network(tmp_path / "bank", blocks_on_demand=True, settings={"genesis.gas_limit": 6_000_000}) as network:
        accounts = network.accounts
        assert accounts[0].address != FIRST_OF_ANVIL[0]
    assert set(platform.states.values()) == {"stopped"}
    with pytest.raises(UsageError, match=r"nodes\.validators: 4, not 7"):
        start_network(tmp_path / "bank", nodes=7)
    with open_network(tmp_path / "bank") as again:
        assert again.accounts == accounts
        assert again._spec.consensus.period == 0
        assert again._spec.genesis.gas_limit == 6_000_000
        again.start()
        assert again.nodes[0].state == "running"
    assert set(platform.states.values()) == {"stopped"}


def test_network_that_ran_before_keeps_running(platform: FakePlatform, tmp_path: Path) -> None:
    start_network(tmp_path / "bank")
    with open_network(tmp_path / "bank") as network:
        network.stop()
        network.start()
    assert set(platform.states.values()) == {"running"}


def test_started_node_follows_the_chain(platform: FakePlatform) -> None:
    with start_network() as network:
        node = network.nodes[3]
        node.stop()
        assert node.state == "stopped"
        platform.becomes["node4"] = "syncing"
        platform.when_watched = lambda: platform.put({"node4": "running"})
        node.start()
        assert node.state == "running"


def test_without_a_quorum_a_started_node_only_has_to_answer(platform: FakePlatform) -> None:
    with start_network() as network:
        for node in network.nodes[1:]:
            node.stop()
        platform.becomes["node2"] = "syncing"
        network.nodes[1].start()
        assert network.nodes[1].state == "syncing"


def test_node_that_stays_behind_is_an_error(platform: FakePlatform, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorumkit.api.SYNC_TIMEOUT", 0.01)
    with start_network() as network:
        network.nodes[3].stop()
        platform.becomes["node4"] = "syncing"
        with pytest.raises(WaitTimeoutError, match="node4: not in sync"):
            network.nodes[3].start()
        assert network.nodes[3].logs(5) == "node4 follow=False lines=5\n"


def test_new_keys_of_a_lost_observer_cause_a_warning(platform: FakePlatform, tmp_path: Path) -> None:
    start_network(tmp_path / "bank", nodes=3, observers=1).close()
    shutil.rmtree(tmp_path / "bank/nodes/node4")
    with pytest.warns(UserWarning, match="node4: its directory was gone"):
        start_network(tmp_path / "bank").close()


def test_parties_are_given_as_nodes_or_names(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    bank = FakeParties(tmp_path, monkeypatch)
    contract, network = bank.deploy("node1", "node2"), open_network(tmp_path)
    first, second, third, _ = network.nodes
    assert first.private_url([second, "node3"]) == f"{first.rpc_url}/private/node2,node3"
    assert first.private_url([]) == f"{first.rpc_url}/private/node1"
    network.add_party(third, contract)
    network.remove_party("node2", contract)
    assert bank.parties_of(contract) == ["node1", "node3"]


def test_change_that_another_operator_must_approve_is_an_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    bank = FakeParties(tmp_path, monkeypatch)
    contract = bank.deploy("node1", bank.add_member("node5"))
    with pytest.raises(QuorumkitError, match="lacks the approval of node5") as incomplete:
        open_network(tmp_path).add_party("node2", contract)
    assert incomplete.value.hint == f"their operators run `votes approve parties-{next(iter(bank.changes))[2:14]}`"


def test_invalid_arguments_are_reported(platform: FakePlatform) -> None:
    with pytest.raises(UsageError, match="mnemonic"):
        start_network(mnemonic="one two")
    with pytest.raises(UsageError, match=r"consensus\.period: 0 needs"):
        start_network(consensus="clique", blocks_on_demand=True)


def test_public_names_are_imported_lazily() -> None:
    program = "import sys, quorumkit; print(*(m for m in sys.modules if m.startswith('quorumkit.')))"
    loaded = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True).stdout
    assert set(loaded.split()) == {"quorumkit.util", "quorumkit.util.commit"}
    assert (
        {getattr(quorumkit, name).__name__ for name in quorumkit.__all__} == {*quorumkit.__all__} <= {*dir(quorumkit)}
    )
    with pytest.raises(AttributeError):
        quorumkit.start_netwrok  # noqa: B018
