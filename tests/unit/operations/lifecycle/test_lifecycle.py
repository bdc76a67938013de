"""Operations on a platform that starts no nodes."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import shutil
import signal
from collections.abc import Callable
from pathlib import Path
from typing import Any, NoReturn

import pytest

from quorumkit.errors import EngineError, NodeError, NotRunningError, RpcError, UsageError, WaitTimeoutError
from quorumkit.ethereum.rpc import Rpc
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.network import Network
from quorumkit.model.node_record import ClientBuild
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.spec_file import spec_to_yaml
from quorumkit.operations import network as looking
from quorumkit.operations.applications.connect import console_command
from quorumkit.operations.lifecycle import up
from quorumkit.operations.lifecycle.down import destroy_network, load_for_stop
from quorumkit.operations.lifecycle.nodes import Change, change_nodes
from quorumkit.operations.lifecycle.up import StartResult, outdated_nodes, start_network, undenied_pods
from quorumkit.operations.membership import identity_approval
from quorumkit.operations.membership.identity_approval import approve_identity, outcome
from quorumkit.operations.network import load_network, statuses_of, watch_statuses
from quorumkit.operations.verify import VALUE, Verification, verify_network, verify_urls
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.reporting import silent
from support import voting_chain
from support.fake_platform import FakePlatform, echo_console
from support.fake_storage_node import Chain, FakeNode
from support.samples import planned, spec_of

pytestmark = pytest.mark.virtual_time


@pytest.fixture(autouse=True)
def checked(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Messages about the running programs; each check adds a line."""
    lines: list[str] = []

    def check(network: Any, **options: Any) -> list[str]:
        lines.append("geth changed")
        return lines[-1:]

    monkeypatch.setattr(up, "check_programs", check)
    return lines


@pytest.fixture
def network() -> Network:
    return planned(spec_of(3))


@pytest.fixture
def directory(tmp_path: Path) -> NetworkDirectory:
    return NetworkDirectory(tmp_path / "my bank")


def with_clients(platform: FakePlatform, **fields: Any) -> FakePlatform:
    """Gives the nodes clients that share one chain."""
    chain = Chain()
    platform.clients = {name: lambda: FakeNode(chain, **fields) for name in platform.states}
    return platform


def started(directory: NetworkDirectory, platform: FakePlatform, **options: Any) -> StartResult:
    platform.directory = directory
    return start_network(platform.open(), **{"timeout": 20.0, "progress": silent, **options})


def test_new_network_is_made_and_started(network: Network, directory: NetworkDirectory, checked: list[str]) -> None:
    platform = FakePlatform(network)
    result = started(directory, platform)
    assert platform.calls == ["install", "write files", "start"]
    assert [status.state for status in result.statuses] == ["running"] * 3
    assert (result.verification, result.changed, result.moved) == (None, checked, [])
    assert directory.load() == platform.plan


@pytest.mark.parametrize("running", [True, False])
def test_runtime_change_needs_stopped_nodes(
    running: bool, network: Network, directory: NetworkDirectory, monkeypatch: pytest.MonkeyPatch
) -> None:
    platform = FakePlatform(network)
    started(directory, platform)
    if not running:
        asyncio.run(platform.stop(None, silent))
    platform.calls.clear()
    platform.replace_all(monkeypatch)
    compose = network.spec.model_copy(update={"runtime": "compose"})
    directory.spec.write_bytes(spec_to_yaml(compose))
    assert load_for_stop(directory).spec.runtime == load_network(directory).spec.runtime == "process"
    refusal = pytest.raises(UsageError, match="bank still runs with runtime process")
    with refusal if running else contextlib.nullcontext():
        start_network(platform.opened(directory, compose).open(), timeout=20.0, progress=silent)
    assert ("write files" in platform.calls) is not running


def test_unavailable_version_does_not_become_the_default(
    network: Network, directory: NetworkDirectory, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A user tries a version in a spec that names none, and removes it again."""
    platform = FakePlatform(network)
    started(directory, platform)
    version = f"  version: {network.spec.engine.version}\n"
    written = directory.spec.read_text()
    assert version in written
    directory.spec.write_text(written.replace(version, "  version: 1.13.14\n"))
    platform.spec = directory.read_spec()

    def refuse(progress: object) -> NoReturn:
        raise EngineError("no such version")

    monkeypatch.setattr(platform, "install", refuse)
    with pytest.raises(EngineError):
        started(directory, platform)
    directory.spec.write_text(written.replace(version, ""))
    assert directory.read_spec().engine.version == network.spec.engine.version


@pytest.mark.parametrize(("missing", "starts"), [(["0.40.0"], 2), ([], 1)])
def test_start_is_repeated_once_if_a_node_finds_that_it_needs_the_first_cometbft(
    missing: list[str], starts: int, network: Network, directory: NetworkDirectory, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fail(*_: object) -> NoReturn:
        raise NodeError("the node has failed")

    platform = FakePlatform(network)
    monkeypatch.setattr(platform, "start", fail)
    monkeypatch.setattr("quorumkit.operations.lifecycle.up.missing_versions", lambda *_: missing)
    with pytest.raises(NodeError, match="the node has failed"):
        started(directory, platform)
    assert platform.calls.count("install") == starts


def test_up_starts_the_missing_nodes_of_a_running_network(network: Network, directory: NetworkDirectory) -> None:
    platform = FakePlatform(network, running=True)
    platform.states["node2"] = "stopped"
    assert [status.state for status in started(directory, platform).statuses] == ["running"] * 3
    assert "stop" not in platform.calls


def test_lost_observer_of_a_stopped_network_gets_new_keys_with_a_warning(directory: NetworkDirectory) -> None:
    platform, notes = FakePlatform(planned(spec_of(2, 1))), []
    started(directory, platform, notify=notes.append)
    old = directory.load().node(3).identity
    platform.put(dict.fromkeys(platform.states, "stopped"))
    shutil.rmtree(directory.node("node3"))
    for _ in range(2):
        started(directory, platform, notify=notes.append)
    assert notes == ["node3: its directory was gone, so it has new keys and a new account"]
    assert directory.load().node(3).identity != old


def test_up_and_verify(network: Network, directory: NetworkDirectory) -> None:
    messages: list[str] = []

    def progress(text: str, done: int | None = None, total: int | None = None) -> None:
        messages.append(text)

    platform = with_clients(FakePlatform(network))
    result = started(directory, platform, verify=True, progress=progress)
    assert result.verification is not None
    assert result.verification.ok
    assert messages[-1] == "reading a contract from every node"


def test_node_that_does_not_serve_json_rpc_yet_is_waited_for(
    network: Network, directory: NetworkDirectory, monkeypatch: pytest.MonkeyPatch
) -> None:
    platform = with_clients(FakePlatform(network))
    connect, tries = platform.client, itertools.count()

    async def refuse_twice(name: str) -> Rpc:
        if name == "node2" and next(tries) < 2:
            raise RpcError("node2: not reachable over its socket")
        return await connect(name)

    monkeypatch.setattr(platform, "client", refuse_twice)
    verification = started(directory, platform, verify=True).verification
    assert verification and verification.ok


def test_restarted_network_is_verified_after_its_nodes_have_their_blocks(
    network: Network, directory: NetworkDirectory, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Until then an account's nonce is stale, and the transaction would never be mined."""
    platform = FakePlatform(network)
    started(directory, platform)
    (directory.node("node1") / network.spec.engine_profile.chain).mkdir(parents=True)
    platform.states["node3"] = "stopped"
    platform.becomes["node3"] = "syncing"
    calls: list[object] = []
    monkeypatch.setattr("quorumkit.operations.verify.verify_network", lambda *given, **options: calls.append(given))
    with pytest.raises(WaitTimeoutError):
        started(directory, platform, verify=True, timeout=0.1)
    assert calls == []


def test_failed_verification_is_a_result_not_an_error(network: Network, directory: NetworkDirectory) -> None:
    platform = with_clients(FakePlatform(network), value=7)
    verification = started(directory, platform, verify=True).verification
    assert verification is not None
    assert not verification.ok
    assert set(verification.reads.values()) == {7}


def press_ctrl_c() -> None:
    signal.raise_signal(signal.SIGINT)


@pytest.mark.parametrize("verify", [True, False])
def test_ctrl_c_in_the_middle_stops_what_was_started(
    verify: bool, network: Network, directory: NetworkDirectory
) -> None:
    platform = FakePlatform(network)
    platform.becomes["node3"] = "starting"
    platform.when_watched = press_ctrl_c
    with pytest.raises(KeyboardInterrupt):
        started(directory, platform, verify=verify)
    assert platform.calls[-2:] == ["start", "stop"]
    assert set(platform.states.values()) == {"stopped"}


def test_ctrl_c_leaves_a_previously_running_network(network: Network, directory: NetworkDirectory) -> None:
    platform = FakePlatform(network, running=True)
    platform.states["node3"] = "syncing"
    platform.when_watched = press_ctrl_c
    with pytest.raises(KeyboardInterrupt):
        started(directory, platform)
    assert "stop" not in platform.calls
    assert platform.states["node1"] == "running"


def test_late_nodes_are_named_with_a_hint(network: Network, directory: NetworkDirectory) -> None:
    platform = FakePlatform(network)
    platform.becomes["node3"] = "syncing"
    platform.errors["node3"] = "no blocks yet"
    platform.becomes["node2"] = "starting"
    platform.figures["node2"] = {"waits_for": "its payloads"}
    with pytest.raises(WaitTimeoutError) as caught:
        started(directory, platform, timeout=0.05)
    assert caught.value.message.startswith("not complete after 0.05 s: node2 is starting with ")
    assert caught.value.message.endswith(" peers (its payloads); node3 is syncing with 2 of 2 peers (no blocks yet)")
    assert "`quorumkit status`" in str(caught.value.hint)
    assert "`quorumkit logs NODE`" in str(caught.value.hint)
    assert set(platform.states.values()) == {"running", "starting", "syncing"}  # left as it is


def test_node_that_cannot_run_ends_the_wait(network: Network, directory: NetworkDirectory) -> None:
    platform = FakePlatform(network)
    platform.becomes["node2"] = "failed"
    platform.errors["node2"] = "no such file"
    with pytest.raises(NodeError, match="node2: no such file") as caught:
        started(directory, platform)
    assert "`quorumkit down` stops the rest" in str(caught.value.hint)


def test_hints_are_short_for_the_default_network(
    network: Network, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    platform = FakePlatform(network)
    platform.becomes["node2"] = "failed"
    with pytest.raises(NodeError) as caught:
        started(NetworkDirectory(Path("mynet")), platform)
    assert caught.value.hint == "see `quorumkit logs node2`; `quorumkit down` stops the rest"


async def verified(directory: NetworkDirectory, platform: FakePlatform) -> Verification:
    platform.directory = directory
    return await verify_network(platform.open(), silent, 5)


async def test_network_is_verified(network: Network, directory: NetworkDirectory) -> None:
    result = await verified(directory, with_clients(FakePlatform(network, running=True)))
    assert result.ok
    assert result.reads == dict.fromkeys(("node1", "node2", "node3"), VALUE)


async def test_missing_blocks_are_reported_with_a_hint(network: Network, directory: NetworkDirectory) -> None:
    platform = with_clients(FakePlatform(network, running=True), heights=(3,))
    platform.directory = directory
    with pytest.raises(WaitTimeoutError) as caught:
        await verify_network(platform.open(), silent, 0.1)
    assert "`quorumkit status`" in str(caught.value.hint)


async def test_stopped_network_is_not_verified(network: Network, directory: NetworkDirectory) -> None:
    with pytest.raises(NotRunningError) as caught:
        await verified(directory, FakePlatform(network))
    assert caught.value.hint == "start it: quorumkit up"


async def test_node_that_stops_during_verify_is_named(network: Network, directory: NetworkDirectory) -> None:
    platform = with_clients(FakePlatform(network, running=True))
    platform.states["node2"] = "stopped"
    result = await verified(directory, platform)
    assert not result.ok
    assert list(result.errors) == ["node2"]
    assert (result.reads["node1"], result.reads["node2"]) == (VALUE, None)


async def test_network_that_stops_during_verify_is_an_error(network: Network, directory: NetworkDirectory) -> None:
    """Its clients end between two requests."""
    platform = with_clients(FakePlatform(network, running=True), broken="eth_chainId")
    with pytest.raises(RpcError, match="connection lost"):
        await verified(directory, platform)


@pytest.mark.parametrize(
    ("urls", "health", "message"),
    [
        (["node1:8545"], [], "--rpc: 'node1:8545' is not a URL"),
        (["http://a", "http://a"], [], "--rpc: a URL was given twice"),
        (["http://a"], ["ftp://a"], "--health: 'ftp://a' is not a URL"),
        (["http://a", "http://b"], ["http://a"], "--health: 1 URLs for 2 of --rpc"),
    ],
)
async def test_invalid_urls_are_usage_errors(urls: list[str], health: list[str], message: str) -> None:
    with pytest.raises(UsageError) as caught:
        await verify_urls(urls, health, silent, 5)
    assert caught.value.message == message


def test_version_mismatch_with_the_spec_is_reported(directory: NetworkDirectory) -> None:
    statuses = [NodeStatus(f"node{number}", build=ClientBuild(f"1.13.{number}")) for number in (14, 15)]
    (line,) = outdated_nodes(directory, spec_of(2), statuses)
    assert line.startswith("node14: still geth 1.13.14, but quorumkit.yaml says 1.13.15: quorumkit upgrade")
    assert outdated_nodes(directory, spec_of(2), statuses[1:]) == []


async def test_network_is_stopped_before_it_is_removed(generated: NetworkDirectory) -> None:
    platform = FakePlatform(generated.load(), running=True)
    platform.directory = generated
    assert await destroy_network(platform.open(), silent) == []
    assert platform.calls == ["stop", "delete storage"]
    assert not generated.path.exists()


async def test_network_that_cannot_be_stopped_is_not_removed(generated: NetworkDirectory) -> None:
    platform = FakePlatform(generated.load(), running=True)

    async def refuse(*arguments: Any, **options: Any) -> bool:
        raise NodeError("it does not end")

    platform.directory = generated

    platform.stop = refuse  # type: ignore[method-assign]
    with pytest.raises(NodeError):
        await destroy_network(platform.open(), silent)
    assert generated.exists()
    generated.load()


@pytest.mark.parametrize("change", ["stop", "start", "restart"])
async def test_nodes_are_addressed_by_their_usual_names(change: Change, network: Network) -> None:
    platform = FakePlatform(network, running=True)
    assert await change_nodes(change, platform.open(), ["3", "node1"]) == ["node3", "node1"]
    assert platform.calls == [(change, "node3", "node1")]


def test_console_needs_a_running_client(network: Network, directory: NetworkDirectory, monkeypatch) -> None:
    monkeypatch.setattr("quorumkit.platforms.nodes.client_console", echo_console)
    platform = FakePlatform(network, running=True)
    platform.directory, node = directory, network.node(2)
    assert console_command(platform.open(), node, execute="1").arguments == ["echo", "node2", "1"]
    platform.states["node2"] = "stopped"
    with pytest.raises(NotRunningError, match="node2 is stopped, so its client has no console") as caught:
        console_command(platform.open(), node, execute=None)
    assert caught.value.hint == "start it: quorumkit node start node2"
    platform.states["node2"], platform.errors["node2"] = "exchanging", "waits for node3"
    with pytest.raises(
        NotRunningError, match=r"exchanging, so its client has no console \(waits for node3\)"
    ) as caught:
        console_command(platform.open(), node, execute=None)
    assert caught.value.hint is None


async def take_statuses(
    watching: Callable[[], Any], count: int, after: Callable[[int], None]
) -> list[list[NodeStatus]]:
    """Returns the first `count` statuses, and calls `after` for each."""

    seen: list[list[NodeStatus]] = []
    async with asyncio.timeout(10):
        async for statuses in watching():
            seen.append(statuses)
            after(len(seen))
            if len(seen) == count:
                break
    return seen


async def test_each_change_is_seen(generated: NetworkDirectory) -> None:
    platform = FakePlatform(generated.load(), running=True)
    seen = await take_statuses(
        lambda: watch_statuses(platform.open()), 2, lambda count: platform.put({"node2": "restarting"})
    )
    assert [statuses[1].state for statuses in seen] == ["running", "restarting"]


async def test_watch_ends_when_the_network_stops(generated: NetworkDirectory) -> None:
    platform = FakePlatform(generated.load(), running=True)
    with pytest.raises(NotRunningError):
        await take_statuses(
            lambda: watch_statuses(platform.open()),
            2,
            lambda count: platform.put(dict.fromkeys(platform.states, "stopped")),
        )


async def test_nodes_are_watched_until_they_agree(generated: NetworkDirectory, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(looking, "_POLL_INTERVAL", 0.01)
    network = generated.load()
    platform = FakePlatform(network)
    platform.put(dict.fromkeys(platform.states, "exchanging"))
    platform.directory, platform.spec = generated, spec_of(3, 1, identities="exchanged")
    record = generated.node("node1") / "node.json"
    hidden = record.rename(record.with_suffix(".hidden"))

    def go_on(count: int) -> None:
        if count == 1:
            platform.put({"node2": "starting"})
        elif count == 2:
            hidden.rename(record)
            platform.put(dict.fromkeys(platform.states, "running"))

    seen = await take_statuses(lambda: watch_statuses(platform.open()), 3, go_on)
    assert [statuses[1].state for statuses in seen] == ["exchanging", "starting", "running"]


async def test_status_of_nodes_that_never_ran_says_so(network: Network, directory: NetworkDirectory) -> None:
    spec = spec_of(3, identities="exchanged")
    directory.path.mkdir()
    directory.spec.write_bytes(spec_to_yaml(spec))
    with pytest.raises(NotRunningError) as caught:
        await statuses_of(OpenNetwork(directory, spec))
    assert caught.value.hint == "start it: quorumkit up"


async def test_other_nodes_sign_for_one_that_lost_its_disk(
    network: Network, directory: NetworkDirectory, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(identity_approval, "_POLL_INTERVAL", 0.01)
    platform = FakePlatform(network, running=True)
    platform.states["node1"] = "stopped"

    chain = voting_chain.Chain(platform, 3)
    old = "0x" + "ab" * 20
    chain.validators[2] = old  # its new keys have no vote yet

    def sign(asked: str, lost: str) -> dict[str, Any]:
        key = network.node(3).identity.enode_key
        return {"name": lost, "replaced": True, "account": "0x", "needed": 2, "enode_key": key, "former": [old]}

    platform.answers["node_replace"] = sign
    known = False

    async def record(network: Any) -> bool:
        return known

    monkeypatch.setattr(identity_approval, "record_nodes", record)
    monkeypatch.setattr(identity_approval, "_RECORD_TIMEOUT", 0.01)
    collected = await approve_identity(platform.open(), "node3", silent)
    assert collected.failures == {"node1": "node1: not running"}
    assert [call for call in platform.calls if call[1] == "node_replace"] == [
        ("node1", "node_replace", "node3"),
        ("node2", "node_replace", "node3"),
    ]
    assert "old identity is still a validator: once node3 is in sync, vote it in, and then 0xABaB" in outcome(collected)

    known = True
    platform.states["node1"] = "running"
    for _ in range(2):  # the second call finds it done
        collected = await approve_identity(platform.open(), "node3", silent)
        assert chain.names == ["node1", "node2", "node3"]
        assert outcome(collected).endswith("it has replaced its old identity as a validator")


async def test_stopped_network_cannot_sign(network: Network, directory: NetworkDirectory) -> None:
    stopped = FakePlatform(network)
    stopped.directory = directory
    with pytest.raises(NotRunningError) as caught:
        await approve_identity(stopped.open(), "node3", silent)
    assert caught.value.hint == "start the network: quorumkit up"


def test_up_warns_of_a_pod_that_only_the_spec_denies(directory: NetworkDirectory) -> None:
    spec = spec_of(3, runtime="kubernetes", nodes={"validators": 1, "observers": 2, "denied": [2, 3]})
    statuses = [NodeStatus(f"node{n}", n, "observer", "running", peers=peers) for n, peers in ((1, 1), (2, 1), (3, 0))]
    (warning,) = undenied_pods(directory, spec, statuses)
    assert "quorumkit members deny node2" in warning
