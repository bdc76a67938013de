"""The dashboard follows the nodes and the chain through failures."""

from __future__ import annotations

import json
import time

import pytest

from quorumkit.dashboard import blocks
from quorumkit.dashboard.live import LiveNetwork
from quorumkit.errors import RpcError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.node_status import IDLE_PERIOD
from support.branching_chain import hash_of, refused
from support.dashboard import Fixture, shown
from support.waiting import until

pytestmark = pytest.mark.virtual_time


@pytest.fixture
def fixture(generated: NetworkDirectory, monkeypatch: pytest.MonkeyPatch) -> Fixture:
    return Fixture(generated, monkeypatch)


def numbers(watching: LiveNetwork, edition: int = 0) -> list[int]:
    return [block.number for block in watching.blocks.since(edition)[1]]


def level(watching: LiveNetwork) -> str:
    return str(json.loads(watching.state())["wellbeing"]["level"])


async def test_each_block_is_fetched_once_from_one_node(fixture: Fixture) -> None:
    async with fixture.watching() as watching:
        assert numbers(watching) == [0, 1, 2, 3, 4, 5]
        edition, _ = watching.blocks.since(0)
        fixture.chain.grow(2)
        fixture.platform.notify()
        await until(lambda: watching.blocks.newest.number == 7)  # type: ignore[union-attr]
        assert numbers(watching, edition) == [6, 7]
        asked = [number for method, number, *_ in fixture.chain.asked if method == "eth_getBlockByNumber"]
        assert sorted(asked) == [hex(number) for number in range(8)]


async def test_reorganised_blocks_are_replaced(fixture: Fixture) -> None:
    async with fixture.watching() as watching:
        edition, _ = watching.blocks.since(0)
        fixture.chain.branches[3:] = ["b"] * 4
        fixture.platform.notify()
        await until(lambda: watching.blocks.newest.number == 6)  # type: ignore[union-attr]
        _, found = watching.blocks.since(edition)
        assert [block.hash for block in found] == [hash_of(number, "b") for number in (3, 4, 5, 6)]


async def test_shorter_chain_replaces_a_longer_chain(fixture: Fixture) -> None:
    async with fixture.watching() as watching:
        fixture.chain.branches[2:] = ["b"]
        fixture.platform.notify()
        await until(lambda: numbers(watching) == [0, 1, 2])


async def test_only_the_newest_blocks_are_kept(fixture: Fixture, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(blocks, "MAX_BLOCKS", 4)

    async with fixture.watching() as watching:
        assert numbers(watching) == [2, 3, 4, 5]
        fixture.chain.grow(100)
        fixture.platform.notify()
        await until(lambda: numbers(watching) == [102, 103, 104, 105])


async def test_stopped_network_is_reported_and_followed_after_restart(fixture: Fixture) -> None:
    async with fixture.watching() as watching:
        await until(lambda: level(watching) == "good")
        fixture.platform.put(dict.fromkeys(fixture.platform.states, "stopped"))
        await until(lambda: level(watching) == "off")
        fixture.chain.grow()
        fixture.platform.put(dict.fromkeys(fixture.platform.states, "running"))
        await until(lambda: level(watching) == "good" and 6 in numbers(watching))


async def test_another_node_is_queried_when_one_is_gone(fixture: Fixture) -> None:
    async with fixture.watching() as watching:
        fixture.platform.put({"node4": "stopped"})  # the observer, which is asked first
        fixture.chain.grow()
        fixture.platform.notify()
        await until(lambda: 6 in numbers(watching))


async def test_silent_client_is_retried(fixture: Fixture, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(blocks, "_RETRY_DELAY", 0.01)

    async with fixture.watching() as watching:
        fixture.chain.is_gone = True
        fixture.chain.grow()
        fixture.platform.notify()
        with pytest.raises(RpcError, match="connection lost"):
            await watching.lookup.block("1")
        fixture.chain.is_gone = False
        await until(lambda: 6 in numbers(watching))


async def test_unexpected_node_error_is_reported_and_survived(
    fixture: Fixture, capsys: pytest.CaptureFixture[str]
) -> None:
    async with fixture.watching() as watching:
        fixture.platform.states["node9"] = "running"
        fixture.platform.behind = {"node1": "nonsense"}  # type: ignore[dict-item]
        fixture.platform.notify()
        await until(lambda: level(watching) == "off")
        assert "following the nodes: TypeError" in json.loads(watching.state())["wellbeing"]["detail"]
        fixture.platform.behind = {}
        await until(lambda: level(watching) == "good")
    assert "Traceback" in capsys.readouterr().err


async def test_deleted_directory_is_reported(fixture: Fixture) -> None:
    async with fixture.watching() as watching:
        text = fixture.directory.spec.read_text()
        fixture.directory.spec.unlink()
        fixture.platform.behind = {"node1": 1}  # the directory is read again when a status changes
        fixture.platform.notify()
        await until(lambda: "missing, although" in json.loads(watching.state())["wellbeing"]["detail"])
        fixture.directory.spec.write_text(text)
        await until(lambda: level(watching) == "good")


async def test_finality_is_shown_if_the_consensus_has_it(fixture: Fixture) -> None:
    fixture.chain.final = 4

    async with fixture.watching() as watching:
        await until(lambda: json.loads(watching.state())["final"] == 4)


async def test_finality_comes_from_the_chain_or_the_consensus_rules(fixture: Fixture) -> None:
    async with fixture.watching() as watching:
        await until(lambda: watching.blocks.final == 3)  # of three validators with Clique, two have built on it
        fixture.chain.final = 5
        fixture.chain.grow(2)
        fixture.platform.notify()
        await until(lambda: watching.blocks.final == 5)
        fixture.chain.final = 7
        fixture.chain.grow()
        fixture.platform.notify()
        await until(lambda: watching.blocks.final == 7)
        lags = {block.number: block.final_after for block in watching.blocks.since(0)[1]}
        assert lags[5] is None  # it was there before
        assert lags[6] is not None
        assert lags[7] == pytest.approx(time.time() - 1_000_007, abs=30)
        assert lags[8] is None


@pytest.mark.parametrize(
    ("error", "title", "remedy"),
    [
        (refused("this node requires an API key", 4100), "The dashboard needs an API key", "QUORUMKIT_API_KEY"),
        (RpcError("node1: connection refused"), "The dashboard cannot read the chain", "connection refused"),
    ],
)
async def test_unreadable_chain_is_an_error_until_it_can_be_read(
    fixture: Fixture, monkeypatch: pytest.MonkeyPatch, error: RpcError, title: str, remedy: str
) -> None:
    monkeypatch.setattr(blocks, "_RETRY_DELAY", 0.01)
    async with fixture.watching() as watching:
        fixture.chain.answers["eth_getBlockByNumber"] = error
        fixture.chain.grow()
        fixture.platform.notify()
        await until(lambda: level(watching) == "bad")
        assert shown(watching)["wellbeing"]["title"] == title
        assert remedy in json.dumps(shown(watching)["wellbeing"])
        fixture.chain.answers.clear()
        await until(lambda: level(watching) == "good")


async def test_node_that_refuses_the_key_is_passed_over(fixture: Fixture) -> None:
    """Each node has its own keys."""
    fixture.own_chain("node2", "node3", "node4").answers["eth_getBlockByNumber"] = refused("unknown key", 4100)
    async with fixture.watching() as watching:
        assert (numbers(watching), level(watching)) == ([0, 1, 2, 3, 4, 5], "good")


async def test_period_for_empty_blocks_is_kept_while_no_node_runs(fixture: Fixture) -> None:
    """Without it, the page would mark the long intervals of an idle chain as late."""
    fixture.platform.running_figures = {IDLE_PERIOD: 60}
    async with fixture.watching() as watching:
        assert shown(watching)["idle_period"] == 60
        fixture.platform.put(dict.fromkeys(fixture.platform.states, "stopped"))
        await until(lambda: level(watching) == "off")
        assert shown(watching)["idle_period"] == 60
