"""Node status, readiness, metrics, and waiting for a complete network."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncGenerator, Callable, Coroutine
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from prometheus_client.parser import text_string_to_metric_families

from quorumkit.cli.display import show_statuses
from quorumkit.dashboard.health import summarize_health
from quorumkit.engines.base import ConsensusStatus
from quorumkit.engines.node_files import record_of
from quorumkit.errors import NodeError, WaitTimeoutError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.node_status import IDLE_PERIOD, NodeStatus, State
from quorumkit.model.problems import Problem
from quorumkit.node.http_api import HealthServer
from quorumkit.node.state import RunningState
from quorumkit.operations.checks.check import violations_in
from quorumkit.operations.waiting import startup_timeout, wait_until_complete
from quorumkit.util.reporting import silent
from support.samples import planned, spec_of

pytestmark = pytest.mark.virtual_time


def status(number: int = 1, state: State = "running", **fields: Any) -> NodeStatus:
    usual: dict[str, Any] = {"peers": 2, "expected_peers": 2, "block": 7, "pid": 100 + number, "role": "validator"}
    return NodeStatus(f"node{number}", number, state=state, **usual | fields)


@pytest.mark.parametrize("state", ["stopped", "starting", "waiting", "syncing", "stalled", "restarting", "failed"])
def test_only_a_running_node_is_ready(state: State) -> None:
    assert status().ready
    assert not status(state=state).ready
    assert not status(state=state).complete


@pytest.mark.parametrize(("peers", "complete"), [(None, False), (0, False), (1, False), (2, True), (3, True)])
def test_node_is_complete_with_all_its_peers(peers: int | None, complete: bool) -> None:
    assert status(peers=peers).complete is complete


def test_status_round_trips_through_json() -> None:
    one = status(error="it broke", block_hash="0x12")
    assert NodeStatus.from_json(one.to_json()) == one


def test_unknown_status_fields_are_ignored() -> None:
    assert NodeStatus.from_json(status().to_json() | {"mood": "good"}) == status()


async def ask(statuses: list[NodeStatus], *paths: str) -> list[tuple[int, str]]:
    server = HealthServer("bank", lambda: statuses)
    port = await server.listen("127.0.0.1", 0)
    try:
        async with aiohttp.ClientSession(f"http://127.0.0.1:{port}") as session:
            answers = []
            for path in paths:
                async with session.get(path) as answer:
                    answers.append((answer.status, await answer.text()))
            return answers
    finally:
        await server.close()


async def test_program_health_does_not_depend_on_nodes() -> None:
    assert await ask([status(state="failed")], "/healthz") == [(200, "ok\n")]


async def test_readiness_gives_the_reason() -> None:
    nodes = [status(1), status(2, "failed", peers=None, block=None, error="no such file")]
    (whole, text), (one, _), (other, _), (unknown, _) = await ask(
        nodes, "/readyz", "/readyz/node1", "/readyz/node2", "/readyz/node9"
    )
    assert (whole, one, other, unknown) == (503, 200, 503, 404)
    assert text == "node1: running, block 7, 2 of 2 peers\nnode2: failed, block -, 0 of 2 peers; no such file\n"


async def test_node_with_refused_keys_has_started_but_is_not_ready() -> None:
    refused = status(problems=[Problem("keys_outdated", "the other members refuse its keys", "replace them")])
    text = "node1: running, block 7, 2 of 2 peers; the other members refuse its keys: replace them\n"
    assert await ask([refused], "/readyz", "/readyz/node1", "/startz") == [(503, text), (503, text), (200, text)]
    assert refused.ready  # the commands that replace its keys wait for that


async def test_paused_group_leaves_the_node_ready() -> None:
    paused = status(problems=[Problem("group_held", "the group of bank and insurer is paused", "")])
    assert await ask([paused], "/readyz") == [(200, "node1: running, block 7, 2 of 2 peers\n")]


async def test_program_is_ready_when_all_nodes_are() -> None:
    assert (await ask([status(1), status(2)], "/readyz"))[0][0] == 200


async def test_health_endpoints_are_read_only() -> None:
    server = HealthServer("bank", list)
    port = await server.listen("127.0.0.1", 0)
    try:
        async with (
            aiohttp.ClientSession() as session,
            session.post(f"http://127.0.0.1:{port}/healthz") as answer,
        ):
            assert answer.status == 405
    finally:
        await server.close()


async def test_metrics_are_prometheus_text() -> None:
    nodes = [status(1, restarts=3), status(2, "starting", peers=None, block=None, pid=None)]
    ((code, text),) = await ask(nodes, "/metrics")
    assert code == 200
    samples = {
        (sample.name, sample.labels.get("node")): sample.value
        for family in text_string_to_metric_families(text)
        for sample in family.samples
    }
    assert samples["quorumkit_node_ready", "node1"] == 1
    assert samples["quorumkit_node_ready", "node2"] == 0
    assert samples["quorumkit_client_up", "node1"] == 1
    assert samples["quorumkit_client_up", "node2"] == 0
    assert samples["quorumkit_block_number", "node1"] == 7
    assert ("quorumkit_block_number", "node2") not in samples
    assert samples["quorumkit_peers", "node1"] == 2
    assert samples["quorumkit_static_peers", "node2"] == 2
    assert samples["quorumkit_client_restarts_total", "node1"] == 3


async def test_figures_and_process_usage_are_metrics() -> None:
    node = status(1, processes={"geth": os.getpid(), "cometbft": 2**22 + 1})
    node.figures = {
        "consensus_round": 2,
        "waits_for": "height 8",
        "layer_peers": {"geth": 3, "cometbft": 1},
        "pruned": True,
    }
    ((_, text),) = await ask([node, status(2)], "/metrics")
    samples = {
        (
            sample.name,
            *(sample.labels[name] for name in ("node", "process", "of") if name in sample.labels),
        ): sample.value
        for family in text_string_to_metric_families(text)
        for sample in family.samples
    }
    names = {name for name, *_ in samples}
    assert samples["quorumkit_consensus_round", "node1"] == 2
    assert samples["quorumkit_layer_peers", "node1", "cometbft"] == 1
    assert samples["quorumkit_pruned", "node1"] == 1
    assert "quorumkit_waits_for" not in names
    assert samples["quorumkit_process_resident_bytes", "node1", "geth"] > 10**6
    assert samples["quorumkit_process_cpu_seconds_total", "", "node program"] > 0
    assert ("quorumkit_process_resident_bytes", "node1", "cometbft") not in samples  # it has exited


def test_consensus_problem_is_shown_once(capsys: pytest.CaptureFixture[str]) -> None:
    nodes = [status(1), status(2), status(3, error="height 8: node4 is missing"), status(4)]
    for node in nodes[:3]:
        node.figures = {"waits_for": "height 8: node4 is missing"}
    show_statuses(spec_of(4), nodes, as_json=False)
    lines = capsys.readouterr().out.splitlines()
    assert [line for line in lines if "height 8" in line] == ["node1, node2, node3: height 8: node4 is missing"]


def test_vote_addresses_are_shown_where_votes_use_them(capsys: pytest.CaptureFixture[str]) -> None:
    address = "0x" + "ab" * 20
    show_statuses(spec_of(2), [status(1), status(2)], as_json=False)
    assert "VALIDATOR ADDRESS" not in capsys.readouterr().out
    show_statuses(spec_of(2), [status(1, validator_address=address), status(2)], as_json=False)
    _, heading, first, second = capsys.readouterr().out.splitlines()
    assert heading.endswith("VALIDATOR ADDRESS")
    assert first.endswith(address)
    assert second.endswith("-")


class Watched:
    """A network that implements only `watch`."""

    spec = spec_of(2)
    plan = planned(spec)
    directory = NetworkDirectory(Path("mynet"))
    controls_all = True

    def __init__(self, *steps: list[NodeStatus]) -> None:
        self._steps = steps

    async def watch(self) -> AsyncGenerator[list[NodeStatus]]:
        for step in self._steps:
            yield step
        await asyncio.Event().wait()


async def wait(*steps: list[NodeStatus], timeout: float = 5) -> list[NodeStatus]:
    waiting: Callable[..., Coroutine[Any, Any, list[NodeStatus]]] = wait_until_complete
    return await waiting(Watched(*steps), silent, timeout=timeout)


async def test_waiting_ends_when_every_node_is_complete() -> None:
    done = [status(1), status(2)]
    assert await wait([status(1), status(2, "starting")], [status(1, peers=1), status(2)], done) == done


async def test_waiting_ends_at_once_when_a_node_cannot_run() -> None:
    with pytest.raises(NodeError, match="node2: no such file") as caught:
        await wait([status(1), status(2, "failed", error="no such file")])
    assert "quorumkit logs node2" in (caught.value.hint or "")


async def test_waiting_ends_at_once_when_a_founder_has_lost_its_data() -> None:
    lost = status(1, "exchanging", problems=[Problem("data_lost", "its data is lost", "restore its backup")])
    with pytest.raises(NodeError, match="node1: its data is lost") as caught:
        await wait([lost])
    assert caught.value.hint == "restore its backup"


async def test_restarting_node_is_waited_for() -> None:
    done = [status(1), status(2)]
    assert await wait([status(1), status(2, "restarting", error="killed")], done) == done


async def test_wait_timeout_says_what_each_node_lacks() -> None:
    with pytest.raises(WaitTimeoutError) as caught:
        await wait([status(1), status(2, "waiting", peers=0, error="it broke")], timeout=0.1)
    assert "node2 is waiting with 0 of 2 peers (it broke)" in caught.value.message
    assert "node1" not in caught.value.message


async def test_node_that_fetches_a_long_chain_is_waited_for(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorumkit.operations.waiting.startup_timeout", lambda nodes: 40)
    clock = [0.0]
    monkeypatch.setattr(asyncio.get_running_loop(), "time", lambda: clock[0])

    class Slow(Watched):
        async def watch(self) -> AsyncGenerator[list[NodeStatus]]:
            async for step in super().watch():
                yield step
                clock[0] += 15
                for _ in range(3):  # lets an expired timeout fire
                    await asyncio.sleep(0)

    async def joins(*blocks: int) -> list[NodeStatus]:
        steps = [[status(1), status(2, "syncing", block=block)] for block in blocks]
        return await wait_until_complete(Slow(*steps, [status(1), status(2)]), silent)

    assert await joins(1, 2, 3, 4)
    with pytest.raises(WaitTimeoutError):
        await joins(1, 2, 1, 2, 1)


def test_timeout_grows_with_the_network() -> None:
    assert startup_timeout(100) > startup_timeout(5) > 30


def test_role_follows_the_chain_after_a_reload() -> None:
    network = planned(spec_of(2))
    record = record_of(network, network.node(1))
    status = NodeStatus("node1")
    status.describe(record)
    state = RunningState(status, lambda state, error: None, log=lambda level, text: None)
    state.begin(record)
    voted_out = ConsensusStatus(validates=False, validators=1)
    state.on_consensus_status(voted_out)
    assert status.role == "observer"
    status.describe(record)  # its files have its initial role
    assert status.role == "validator"
    state.on_consensus_status(voted_out)
    assert status.role == "observer"


@pytest.mark.parametrize(
    ("ahead", "words"),
    [
        (None, None),
        (9.9, None),
        (-9.9, None),
        (119.0, "119 seconds ahead of the chain's time"),
        (-7200.0, "2 hours behind the chain's time, which never goes back"),
        (630.0, "10 minutes ahead"),
    ],
)
def test_clock_far_from_chain_time_is_reported(
    ahead: float | None, words: str | None, capsys: pytest.CaptureFixture[str]
) -> None:
    node = status(figures={"clock_ahead_seconds": ahead})
    show_statuses(spec_of(1), [node], as_json=False)
    shown = capsys.readouterr().out
    reported = [
        *(violation.text for violation in violations_in([node])),
        *(reason.text for reason in summarize_health("bft", [node]).reasons),
    ]
    if words is None:
        assert "clock" not in shown
        assert not reported
    else:
        assert f"node1: its clock is {words}" in shown
        assert len(reported) == 2
        assert all(words in text for text in reported)


async def test_period_for_empty_blocks_is_no_stall(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorumkit.node.state.stall_after", lambda period: 0.01)
    network = planned(spec_of(1))
    state = RunningState(NodeStatus("node1"), lambda state, error: None)
    state.begin(record_of(network, network.node(1)))
    state.on_first_head(1, "0x01")
    state.publish(IDLE_PERIOD, 60)
    await asyncio.sleep(0.05)
    stalled = [state.is_stalled]
    state.publish(IDLE_PERIOD, None)
    await asyncio.sleep(0.05)
    assert [*stalled, state.is_stalled] == [False, True]
