"""Voting validators in and out on a fake network: voters, refusals, and clean-up after a failure."""

from __future__ import annotations

import asyncio
import json
from dataclasses import replace
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from quorumkit.cli.main import run
from quorumkit.errors import NodeError, NotRunningError, RpcError, UsageError, WaitTimeoutError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.members import NO_ACCOUNT
from quorumkit.model.network import Network
from quorumkit.operations.governance import validator_votes as vote
from quorumkit.operations.governance.validator_votes import Change, change_validators
from quorumkit.operations.governance.validators import (
    Candidate,
    candidate_of,
    load_validators,
    preview_change,
)
from quorumkit.operations.membership.hand_over import pass_to_successor
from quorumkit.operations.waiting import SYNC_TIMEOUT
from quorumkit.util.reporting import silent
from support.fake_platform import FakePlatform
from support.samples import planned, spec_of
from support.voting_chain import Chain

pytestmark = pytest.mark.virtual_time


def network_of(validators: int, observers: int = 2, **fields: Any) -> tuple[Network, FakePlatform, Chain]:
    network = planned(spec_of(validators, observers, **fields))
    platform = FakePlatform(network, running=True)
    return network, platform, Chain(platform, validators)


async def changed(platform: FakePlatform, *names: str, admits: bool = True, **options: Any) -> list[Change]:
    candidates = [candidate_of(platform.open(), name, admits=admits) for name in names]

    async with asyncio.timeout(20):
        return await change_validators(platform.open(), candidates, silent, admits=admits, **options)


def voters(platform: FakePlatform) -> list[str]:
    return [call[0] for call in platform.calls if call[1] == "node_propose" and call[-1] is not None]


async def test_changes_use_the_needed_votes_and_run_in_turn() -> None:
    _network, platform, chain = network_of(4)
    first, second = await changed(platform, "node5", "6", "node5")
    assert (first.node, first.validates, first.changed, first.voters) == (
        "node5",
        True,
        True,
        ("node1", "node2", "node3"),
    )
    assert second.node == "node6"
    assert second.block > first.block + 2  # blocks continued in between
    assert chain.names == [f"node{n}" for n in range(1, 7)]
    assert voters(platform) == ["node1", "node2", "node3"] * 2

    (again,) = await changed(platform, "node6")
    assert not again.changed
    assert len(voters(platform)) == 6  # nobody voted again

    await changed(platform, "node6", "node1", admits=False)
    assert chain.names == ["node2", "node3", "node4", "node5"]
    assert chain.votes == {}


async def test_departing_validator_votes_last_and_failed_voter_is_replaced() -> None:
    _network, platform, chain = network_of(5)
    chain.refuses = {"node2": "it cannot"}
    (change,) = await changed(platform, "node1", admits=False)
    assert change.voters == ("node3", "node4", "node5")
    assert voters(platform) == ["node2", "node3", "node4", "node5"]
    chain.refuses = dict.fromkeys(["node2", "node3", "node4"], "its rules allow it not")
    with pytest.raises(NodeError, match="its rules allow it not"):
        await changed(platform, "node1")
    chain.next_block()
    assert chain.votes == {}


async def test_unmined_votes_are_replaced(monkeypatch: pytest.MonkeyPatch) -> None:
    _network, platform, chain = network_of(4)
    monkeypatch.setattr(vote, "_VOTE_TIMEOUT", 0.0)
    monkeypatch.setattr(vote, "_PERIODS_WITHIN", 0.0)
    chain.deaf = {"node1"}
    (change,) = await changed(platform, "node5")
    assert "node4" in change.voters


async def test_change_that_waits_behind_another_one_gets_one_more_vote() -> None:
    _network, platform, chain = network_of(4)
    chain.passes_over = 1
    await changed(platform, "node5")
    assert chain.names[-1] == "node5"
    assert len(voters(platform)) == 4


async def test_change_that_would_halt_or_weaken_the_network_is_refused() -> None:
    _network, platform, chain = network_of(3, consensus={"kind": "clique"})
    with pytest.raises(NodeError, match="node3 is not removed: with 2 validators none may fail; now 1 may"):
        await changed(platform, "node3", admits=False)
    platform.put({"node5": "stopped"})
    with pytest.raises(NodeError, match="node5 is not added: node5 is stopped, and a stopped validator"):
        await changed(platform, "node4", "node5")
    platform.put({"node3": "stopped"})
    with pytest.raises(NodeError, match="then 1 of 2 validators would be running, but blocks need 2"):
        await changed(platform, "node2", admits=False)
    assert voters(platform) == []
    await changed(platform, "node3", admits=False, force=True)
    with pytest.raises(NodeError, match="node1 is the last validator"):
        await changed(platform, "node2", "node1", admits=False, force=True)
    assert chain.names == ["node1", "node2"]


async def test_votes_stay_open_at_a_timeout_and_are_withdrawn_at_an_interrupt() -> None:
    _network, platform, chain = network_of(4)
    chain.validators.append("0x" + "f" * 40)  # another operator's validator, which does not vote
    chain.validators.append("0x" + "e" * 40)
    chain.deaf = {"node4"}
    with pytest.raises(WaitTimeoutError, match=r"node5: not voted in after 0.003 s; a change needs 4 votes, and has 3"):
        await changed(platform, "node5", wait=True, timeout=0.003)
    chain.next_block()
    assert len(chain.votes) == 3
    chain.votes = {}

    messages: list[str] = []
    task = asyncio.current_task()
    assert task is not None
    chain.when_block = lambda: chain.votes and task.cancel()  # type: ignore[assignment]
    with pytest.raises(asyncio.CancelledError):
        await change_validators(
            platform.open(),
            [candidate_of(platform.open(), "node5", admits=True)],
            lambda text, *count: messages.append(text),
            admits=True,
        )
    chain.when_block = lambda: None
    assert messages[-1] == "interrupted: withdrawing the votes"
    chain.next_block()
    assert chain.votes == {}


async def test_change_decided_by_another_command_is_not_a_failure() -> None:
    _network, platform, chain = network_of(4)

    def is_decided(name: str, *rest: object) -> None:
        chain.validators.append(chain.of["node5"])
        platform.answers["node_propose"] = refuse
        refuse()

    def refuse(*rest: object) -> None:
        raise RpcError("it is so already")

    platform.answers["node_propose"] = is_decided
    (change,) = await changed(platform, "node5")
    assert change.outcome == f"node5: validator as of block {change.block}"


async def test_killed_change_is_finished_by_repeating_and_undone_by_the_opposite() -> None:
    _network, platform, chain = network_of(4)
    address = chain.of["node5"]
    chain.votes = {(chain.of[name], address): True for name in ("node1", "node2")}
    (change,) = await changed(platform, "node5")
    assert change.voters == ("node3",)

    chain.votes = {(chain.of["node1"], chain.of["node6"]): True}
    (change,) = await changed(platform, "node6", admits=False)
    assert not change.changed
    chain.next_block()
    assert chain.votes == {}


async def test_halt_after_a_change_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    _network, platform, chain = network_of(4)
    monkeypatch.setattr(vote, "_NEXT_BLOCKS_TIMEOUT", -4.9)
    chain.ends_at = 8
    with pytest.raises(
        WaitTimeoutError, match=r"node5: voted in at block 8, but fewer than 3 blocks followed in 0.1 s"
    ):
        await changed(platform, "node5")


@pytest.mark.parametrize("pause", [60, 600])
async def test_blocks_may_pause_while_a_validator_restarts_with_its_new_key(pause, monkeypatch):
    _network, platform, chain = network_of(3)
    nodes = platform.open()
    candidate = replace(candidate_of(nodes, "node3", admits=True), changes_key=True)
    motion = Mock(candidate=candidate, admits=True, chain=Mock(block=chain.height), withdraw=AsyncMock())
    motion.last_tally.passed = False

    async def new_blocks(*_):
        yield chain.height + 2  # the last one for which the old key signs
        await asyncio.sleep(pause)
        yield chain.height + 3

    monkeypatch.setattr(vote, "decide", AsyncMock())
    monkeypatch.setattr(vote, "new_blocks", new_blocks)
    voting = vote._vote_on(nodes, motion, silent, wait=False, timeout=30)
    if pause < SYNC_TIMEOUT:
        assert (await voting).changed
    else:
        with pytest.raises(WaitTimeoutError, match="node3: got its new key at block 7, but fewer than 3 blocks"):
            await voting


async def test_validator_without_a_node_is_named_by_address() -> None:
    network, platform, chain = network_of(5)
    lost = "0x" + "ab" * 20
    chain.validators.append(lost)
    (change,) = await changed(platform, lost.upper().replace("X", "x"), admits=False)
    assert (change.node.lower(), change.changed) == (lost, True)
    assert lost not in chain.validators
    with pytest.raises(UsageError, match="not a node of bank"):
        candidate_of(platform.open(), lost, admits=True)
    assert candidate_of(platform.open(), chain.of["node2"], admits=True).name == "node2"
    nodes = network.spec.nodes.model_copy(update={"denied": (2,)})
    without = replace(network, spec=network.spec.model_copy(update={"nodes": nodes}))
    with pytest.raises(UsageError, match="node2 is denied"):
        candidate_of(FakePlatform(without).open(), "node2", admits=True)
    assert candidate_of(FakePlatform(without).open(), "node2", admits=False).name == "node2"


def test_validator_without_a_record_is_named_by_address() -> None:
    network, _, _ = network_of(5)
    lost = replace(network.nodes[2], identity=replace(network.nodes[2].identity, account=NO_ACCOUNT))
    network = replace(network, nodes=(*network.nodes[:2], lost, *network.nodes[3:]))
    with pytest.raises(UsageError, match="node3: its node file is lost"):
        candidate_of(FakePlatform(network).open(), "3", admits=False)


async def test_syncing_candidate_must_be_waited_for() -> None:
    _network, platform, _ = network_of(4)
    platform.put({"node5": "syncing"})
    with pytest.raises(NodeError, match="node5 is syncing") as refused:
        await changed(platform, "node5")
    assert "try again when `quorumkit status` shows it running" in str(refused.value.hint)


async def test_any_reachable_node_is_queried() -> None:
    _, platform, _ = network_of(4)
    platform.put({"node1": "failed"})

    assert (await load_validators(platform.open())).states["node1"] == "failed"
    platform.answers["node_validators"] = lambda name, *rest: {"a": 1}
    with pytest.raises(RpcError, match="unexpected answer"):
        await load_validators(platform.open())
    platform.put(dict.fromkeys(platform.states, "stopped"))
    with pytest.raises(NotRunningError):
        await preview_change(platform.open(), [Candidate("node5", "0x")], admits=True)


Capture = pytest.CaptureFixture[str]


@pytest.fixture
def chain(generated: NetworkDirectory, monkeypatch: pytest.MonkeyPatch) -> Chain:
    """The chain of the network in the working directory."""
    monkeypatch.chdir(generated.path)
    platform = FakePlatform(generated.load(), running=True)
    platform.replace_all(monkeypatch)
    return Chain(platform, len(platform.plan.nodes))


def printed(capsys: Capture, *words: str, code: int = 0) -> str:
    assert run(["validators", *words]) == code
    return capsys.readouterr().out


def test_validators_are_listed_with_pending_votes(chain: Chain, capsys: Capture) -> None:
    unknown = "0x" + "ab" * 20
    chain.votes = {(chain.validators[0], unknown): True, (chain.validators[1], unknown): True}
    text = printed(capsys)
    assert text == printed(capsys, "list")
    count = len(chain.validators)
    assert f"bank: {count} validators, {count} running; blocks need" in text
    assert "the first block" in text
    assert "to become a validator, 2 of" in text
    answer = json.loads(printed(capsys, "--json"))
    assert [validator["node"] for validator in answer["validators"]] == chain.names
    assert answer["votes"][0]["voter"] == "node1"


def test_commands_print_results_and_dry_runs(chain: Chain, capsys: Capture) -> None:
    chain.validators.pop()
    last, before = list(chain.of)[-1], len(chain.validators)
    assert f"afterwards {before + 1} validators" in printed(capsys, "add", last, "--dry-run")
    assert json.loads(printed(capsys, "add", last, "--dry-run", "--json"))["before"]["running"] == before
    assert len(chain.validators) == before
    assert f"{last}: validator as of block" in printed(capsys, "add", last)
    assert printed(capsys, "add", last).endswith(f"{last}: is already a validator\n")
    answer = json.loads(printed(capsys, "remove", last, "--force", "--json"))
    assert answer["changes"][0]["validates"] is False
    assert "is not a validator" in printed(capsys, "remove", last)
    printed(capsys, "add", "node99", code=2)


async def test_lost_identity_is_voted_out_although_four_become_three() -> None:
    """With both identities one validator may fail; afterwards none may, as before."""
    _, platform, chain = network_of(3, 1, engine={"kind": "goquorum"}, consensus={"kind": "qbft"})
    lost = chain.of["node3"]
    await pass_to_successor(platform.open(), "node4", [lost], silent)
    assert chain.names == ["node1", "node2", "node4"]


@pytest.mark.parametrize("force", [False, True])
async def test_bft_refuses_to_remove_one_of_four_validators_before_any_vote(force: bool) -> None:
    _network, platform, _ = network_of(5, consensus={"kind": "bft"})
    with pytest.raises(NodeError, match=r"node4 is not removed: .* so bft keeps at least 4") as refused:
        await changed(platform, "node5", "node4", admits=False, force=force)
    assert "--force" not in str(refused.value.hint)
    assert voters(platform) == []
