"""Current geth with the test in CometBFT's role: killed between any two steps, ahead, behind, and after losing
blocks."""

from __future__ import annotations

import asyncio
import signal
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from pathlib import Path

import pytest

from quorumkit.engines.base import Binary
from quorumkit.engines.bft.bridge import engine_api
from quorumkit.engines.bft.bridge.engine_api import ExecutionError, Payload
from quorumkit.engines.bft.bridge.execution import Execution
from quorumkit.engines.bft.committed import CommittedFile
from quorumkit.errors import RpcError
from support.bft_geth import RealGeth
from support.waiting import until

pytestmark = pytest.mark.network

STEPS = ("build", "judge", "execute", "commit", "after")


class Node:
    """A geth, the bridge's execution side, and the decided blocks."""

    def __init__(self, geth: RealGeth) -> None:
        self.geth = geth
        self.decided: dict[int, Payload] = {}
        self.cometbft_answers = True
        self.height = 0
        self.data = geth.directory / "cometbft"
        (self.data / "blockstore.db").mkdir(parents=True)
        self.messages: list[str] = []
        self.execution = self.anew()

    def anew(self) -> Execution:
        self.execution = Execution(
            self.geth.ipc,
            store=self,
            remembered=self.data / "committed.json",
            log=lambda _, text: self.messages.append(text),
        )
        return self.execution

    async def payloads(self, first: int, last: int) -> AsyncIterator[Payload]:
        """As the store of CometBFT gives them."""
        if not self.cometbft_answers:
            raise RpcError("CometBFT is not there")
        for height in range(first, last + 1):
            yield self.decided[height]

    async def start_geth(self) -> None:
        self.geth.start()
        await self.geth.answering()

    async def killed(self) -> None:
        self.geth.kill()
        await self.start_geth()

    async def lose_last_blocks(self) -> None:
        """Restarts geth with the largest loss that a kill can cause: all blocks are in its freezer, and the state of
        the last 128 blocks is missing. geth then deletes these blocks."""
        self.geth.kill(signal.SIGTERM)
        await self.start_geth()  # geth fills its freezer at each start, and then once a minute
        async with await engine_api.geth_rpc(self.geth.ipc) as rpc:

            async def is_frozen() -> bool:
                return await rpc.call("debug_dbAncients") > self.height

            await until(is_frozen, "all blocks are in the freezer")
        self.geth.kill(signal.SIGTERM)
        (self.geth.directory / "geth" / "triedb" / "merkle.journal").unlink()  # a killed geth does not write it
        await self.start_geth()

    async def step(self, *, kill_before: str = "") -> Payload:
        """Builds and commits the next block."""
        execution, height = self.execution, self.height + 1

        async def reached(step: str) -> None:
            if step == kill_before:
                await self.killed()

        await reached("build")
        payload = await self._built(height)
        await reached("judge")
        assert await execution.validate(payload) is None
        await reached("execute")
        await execution.execute(payload)
        self.height, self.decided[height] = height, payload
        await reached("commit")
        await execution.commit(payload, height)
        await reached("after")
        assert execution.head.number == payload.number == self.height
        return payload

    async def _built(self, height: int) -> Payload:
        timestamp = max(self.execution.head.timestamp + 1, int(time.time()))
        payload = await self.execution.build(
            timestamp=timestamp, height=height, fee_recipient="0x" + "00" * 20, wait=0.2
        )
        assert payload is not None, self.messages
        return payload

    async def decide(self) -> None:
        """Decides the next block without giving it to this geth."""
        self.height += 1
        self.decided[self.height] = await self._built(self.height)

    async def make(self, count: int) -> None:
        for _ in range(count):
            await self.step()

    async def replay(self, first: int, last: int) -> None:
        """Replays blocks as CometBFT does at its start, before it answers requests."""
        self.cometbft_answers = False
        for height in range(first, last + 1):
            await self.execution.execute(self.decided[height])
            await self.execution.commit(self.decided[height], height)
        self.cometbft_answers = True

    async def head(self) -> int:
        geth = await engine_api.Geth.connect(self.geth.ipc)
        try:
            return (await geth.head()).number
        finally:
            await geth.close()


@pytest.fixture(scope="module")
def binary(bft: Binary) -> Path:
    return bft.path


@pytest.fixture
def new_node(binary: Path, tmp_path: Path) -> Iterator[Callable[..., Node]]:
    made: list[Node] = []

    def make(scheme: str = "path", flags: tuple[str, ...] = ()) -> Node:
        made.append(Node(RealGeth(binary, tmp_path / f"node{len(made) + 1}", scheme=scheme, flags=flags)))
        return made[-1]

    yield make
    for node in made:
        node.geth.kill()


def run(test: Callable[[], Awaitable[None]]) -> None:
    async def bounded() -> None:
        async with asyncio.timeout(120):
            await test()

    asyncio.run(bounded())


def test_geth_killed_between_any_two_steps_continues_the_decided_chain(new_node: Callable[..., Node]) -> None:
    async def test() -> None:
        node = new_node("hash")
        await node.start_geth()
        await node.execution.start()
        await node.make(20)
        for step in STEPS:
            await node.step(kill_before=step)
            await node.step()
        # All at once: geth and bridge.
        await node.killed()
        head = await node.anew().start()
        await node.replay(head.height + 1, node.height)
        await node.step()

        # An older copy of CometBFT's store.
        older, was = (node.data / "committed.json").read_bytes(), node.height
        await node.make(30)
        (node.data / "committed.json").write_bytes(older)
        assert (await node.anew().start()).height == was
        await node.replay(was + 1, was + 3)
        # From here on other blocks are decided: all nodes had older copies.
        node.height = was + 3
        await node.step()
        assert await node.head() == was + 4

    run(test)


def test_pruned_state_loses_128_blocks_to_a_kill_and_gets_them_again(new_node: Callable[..., Node]) -> None:
    """A kill loses the state of these blocks. Whether geth also loses the blocks depends on its last write, and on a
    race between its freezer and its repair. The next test has the case that it does."""

    async def test() -> None:
        node = new_node("path")
        await node.start_geth()
        await node.execution.start()
        await node.make(150)
        payload = await node.step(kill_before="commit")
        assert await node.head() == payload.number == 151
        await node.killed()
        head = await node.anew().start()
        assert 0 < head.height <= 151
        await node.replay(head.height + 1, 151)
        await node.step()
        assert await node.head() == 152
        assert node.geth.log.read_text().count("Head state missing, repairing") == 2

    run(test)


def test_cometbft_sends_the_blocks_that_geth_deleted_with_their_state(new_node: Callable[..., Node]) -> None:
    async def test() -> None:
        node = new_node("path")
        await node.start_geth()
        await node.execution.start()
        await node.make(150)

        await node.lose_last_blocks()  # while the bridge runs
        await node.step()
        assert await node.head() == 151
        assert any("CometBFT sends the missing blocks" in line for line in node.messages)

        await node.lose_last_blocks()  # before the bridge starts
        head = await node.anew().start()
        assert head.height == 151 - 128
        await node.replay(head.height + 1, 151)
        await node.step()
        assert await node.head() == 152

    run(test)


def test_snap_sync_trap_is_reported_and_ended_by_a_restart(
    new_node: Callable[..., Node], monkeypatch: pytest.MonkeyPatch
) -> None:
    own = engine_api.Geth.forkchoice

    async def never_final(
        self: engine_api.Geth, head: str, *, final: bool = True, attributes: dict[str, object] | None = None
    ) -> engine_api.Verdict:
        """Keeps blocks out of the freezer, with which the trap depends on the moment of the kill."""
        return await own(self, head, final=False, attributes=attributes)

    async def test() -> None:
        node = new_node("hash", ("--gcmode", "full"))
        await node.start_geth()
        await node.execution.start()
        with monkeypatch.context() as patched:
            patched.setattr(engine_api.Geth, "forkchoice", never_final)
            await node.make(40)
            await node.decide()  # a trapped geth still accepts known blocks
        await node.killed()
        head = await node.anew().start()
        with pytest.raises(ExecutionError, match="snap sync"):
            await node.replay(head.height + 1, 41)
        assert "snap-sync incomplete" in node.geth.log.read_text()

        node.geth.kill(signal.SIGTERM)
        await node.start_geth()
        head = await node.anew().start()
        assert head.height > 0
        await node.replay(head.height + 1, 41)
        await node.step()

    run(test)


def test_state_and_blocks_that_cometbft_does_not_have_come_from_peers(new_node: Callable[..., Node]) -> None:
    async def test() -> None:
        old, joiner, fallen = new_node("path"), new_node("hash"), new_node("path")
        nodes = (old, joiner, fallen)
        for node in nodes:
            node.geth.peers = [other.geth for other in nodes if other is not node]
        await asyncio.gather(*(node.start_geth() for node in nodes))
        await old.execution.start()
        await old.make(60)

        (joiner.data / "blockstore.db").rmdir()
        await joiner.execution.start()
        assert (await joiner.execution.adopt(old.execution.head.hash)).height == 60
        payload = await old.step()
        await joiner.execution.execute(payload)
        await joiner.execution.commit(payload, 61)
        assert await joiner.head() == 61

        CommittedFile(fallen.data / "committed.json").commit(61, payload.hash, base=50)
        assert (await fallen.anew().start()).height == 61

    run(test)


def test_node_that_has_just_joined_needs_no_peer_after_a_kill(new_node: Callable[..., Node]) -> None:
    """The backup of a running node is such a kill, and all nodes of a restored network have the same chain."""

    async def test() -> None:
        node = new_node("path")
        await node.start_geth()
        await node.execution.start()
        await node.make(170)
        await node.execution.adopt(node.execution.head.hash)
        node.decided.clear()
        await node.make(3)
        for _ in range(2):
            await node.lose_last_blocks()
            assert await node.head() < 50
            assert (await node.anew().start()).height == 170
            await node.replay(171, node.height)
            await node.step()

    run(test)
