"""The write buffer and the progress of a node that catches up."""

from __future__ import annotations

import contextlib
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from quorumkit.engines.bft.bridge.engine_api import Geth, Head, NewStartError
from quorumkit.engines.bft.bridge.recovery import discard_unexecuted_blocks
from quorumkit.engines.bft.catch_up import CATCHING_UP, Fetching, buffer_flags
from quorumkit.engines.bft.committed import COMMITTED_FILE, CommittedFile
from quorumkit.engines.bft.joining.sync import height_of, restart_without_buffer
from quorumkit.errors import RestartNeededError
from quorumkit.model.node_status import FETCHED, NodeStatus, SyncProgress


async def test_buffer_is_used_until_consensus_has_a_block(tmp_path: Path) -> None:
    assert buffer_flags(tmp_path, 128) == []
    (tmp_path / CATCHING_UP).parent.mkdir()
    (tmp_path / CATCHING_UP).touch()
    assert buffer_flags(tmp_path, 128) == ["--cache.gc=4", "--cache.database=200"]
    assert buffer_flags(tmp_path, 4096) == ["--cache.gc=1"]
    committed = CommittedFile(tmp_path / COMMITTED_FILE)
    committed.commit(9000, "0x" + "11" * 32, base=9001)
    (tmp_path / COMMITTED_FILE.with_name("blockstore.db")).mkdir()
    assert height_of(tmp_path) == 0  # a restart would begin state sync again
    committed.commit(9001, "0x" + "22" * 32)
    with pytest.raises(RestartNeededError, match="has caught up"):
        await restart_without_buffer(tmp_path)


@pytest.mark.parametrize(("head", "is_buffered"), [(0, True), (7, True), (0, False)])
async def test_blocks_are_discarded_only_if_a_crash_lost_the_state_of_all(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, head: int, *, is_buffered: bool
) -> None:
    geth = AsyncMock(spec=Geth)
    geth.head.return_value = Head(head, "0x01", 0, head)
    monkeypatch.setattr(Geth, "connect", AsyncMock(return_value=geth))
    if is_buffered:
        (tmp_path / CATCHING_UP).parent.mkdir()
        (tmp_path / CATCHING_UP).touch()
    discards = is_buffered and head == 0
    with pytest.raises(NewStartError) if discards else contextlib.nullcontext():
        await discard_unexecuted_blocks(tmp_path)
    assert geth.set_head.await_count == discards


def test_each_stage_is_described() -> None:
    fetching = Fetching()

    def look(now: float, **has: int) -> str:
        return fetching.look(has, height=0, now=now)

    assert look(0) == "fetching blocks from other nodes"
    look(1, lowestHeader=900_000)
    assert look(2, lowestHeader=800_000) == "fetching block headers from other nodes, down to block 800,000 so far"
    assert fetching.done["headers"] == 100_000
    assert look(3, currentBlock=1000, highestBlock=900_000) == "fetching blocks from other nodes: 1,000 of 900,000"
    assert look(13, currentBlock=6000, highestBlock=900_000).endswith("500 a second, about 30 minutes left")
    state = look(14, syncedAccounts=2000, syncedStorage=3, syncedAccountBytes=2_000_000)
    assert state == "fetching the state: 2,000 accounts and 3 storage slots so far, 2 MB"


def test_filler_blocks_count_as_progress() -> None:
    progress = SyncProgress()
    texts = [f"writing filler blocks: {done} of 9000000" for done in (1000, 2000, 2000, 3000)]

    advances = [progress.has_advanced([NodeStatus("node1", state="syncing", error=text)]) for text in texts]

    assert (advances, progress.text) == ([True, True, False, True], f"node1: {texts[-1]}")


def test_only_a_node_that_gets_further_counts_as_progress() -> None:
    progress = SyncProgress()

    def advances(block: int = 5000, error: str = "fetching", **figures: object) -> bool:
        return progress.has_advanced([NodeStatus("node1", state="syncing", block=block, error=error, figures=figures)])

    assert [advances(**{FETCHED: {"headers": count}}) for count in (1, 2, 2, 1, 2)] == [True, True, False, False, False]
    assert progress.text == "node1: fetching"
    assert [advances(private_block=block) for block in (10, 20, 20)] == [True, True, False]
    # This node follows the chain, and waits for something else.
    assert not advances(5001, "comparing with the other parties", private_block=5001)
    assert progress.text is None
