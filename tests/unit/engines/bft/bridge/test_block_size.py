"""Proposals are as large as geth can check in time, and not empty while transactions wait."""

from __future__ import annotations

import contextlib

from quorumkit.engines.bft.bridge import block_size
from quorumkit.engines.bft.bridge.block_size import MIN_GAS, BlockSize
from quorumkit.engines.bft.bridge.execution import Execution
from support.fake_geth import GAS_OF_EACH, Store, running


def test_limit_follows_the_speed_of_the_last_blocks():
    size = BlockSize(period=2)
    size.measure(100_000_000, 2.0)
    assert size.limit == 50_000_000
    size.measure(21_000, 5.0)  # too small to tell
    assert size.limit == 50_000_000
    for _ in range(3):
        size.measure(100_000_000, 0.5)
    assert size.limit == 200_000_000


def test_largest_transaction_always_fits():
    size = BlockSize(period=1)
    size.measure(MIN_GAS, 60.0)
    assert size.fitting_count(1, MIN_GAS) == 1
    assert size.fitting_count(5, 5 * MIN_GAS) == 1


def test_block_is_cut_only_if_it_is_clearly_too_large():
    size = BlockSize(period=1)
    size.measure(1000 * GAS_OF_EACH, 0.5)
    assert size.fitting_count(1200, 1200 * GAS_OF_EACH) == 1200
    assert size.fitting_count(5000, 5000 * GAS_OF_EACH) == 1000
    assert size.is_full(900 * GAS_OF_EACH)
    assert not size.is_full(300 * GAS_OF_EACH)


@contextlib.asynccontextmanager
async def started(directory):
    async with running(directory / "geth.ipc") as geth:
        execution = Execution(geth.socket, store=Store(), remembered=directory / "committed.json", log=print)
        await execution.start()
        yield geth, execution
        await execution.close()


async def build(execution):
    return await execution.build(timestamp=1, height=1, fee_recipient="0x" + "00" * 20, wait=0)


async def test_proposer_executes_its_block_once_and_limits_the_next_by_that_time(tmp_path, monkeypatch):
    monkeypatch.setattr(block_size, "_CHECK_SHARE", 1e-9)
    async with started(tmp_path) as (geth, execution):
        geth.pool = 2000
        payload = await build(execution)
        await execution.execute(payload)
        await execution.commit(payload, 1)
        assert (geth.head, geth.calls.count("engine_newPayloadV4")) == (1, 1)
        assert execution.last_block_was_full
        assert len((await build(execution)).fields["transactions"]) == MIN_GAS // GAS_OF_EACH


async def test_empty_block_is_built_again_if_transactions_wait(tmp_path):
    async with started(tmp_path) as (geth, execution):
        builds = []

        def interrupted(parent, attributes, *_):
            builds.append(parent)
            if len(builds) == 3:
                geth.instead.clear()
            return geth.testing_buildBlockV1(parent, attributes, [], None)

        geth.pool, geth.instead["testing_buildBlockV1"] = 5, interrupted
        assert len((await build(execution)).fields["transactions"]) == 5


def test_blocks_shrink_while_geth_is_short_of_memory():
    size = BlockSize(period=2, memory_limit=1000)
    size.measure(700_000_000, 1.0)
    limits, reported = [], []
    for heap, collections in ((500, 1), (990, 1), (750, 2), (900, 3), (300, 4)):
        reported.append(size.measure_heap(heap, collections))
        limits.append(round(size.limit, -3))
    assert limits == [700_000_000, 700_000_000, 200_000_000, round(MIN_GAS, -3), 700_000_000]
    assert reported == [False, False, True, False, False]
    assert (size.needs_heap(MIN_GAS), size.needs_heap(21_000), BlockSize(2).needs_heap(MIN_GAS)) == (True, False, False)


def test_full_memory_neither_empties_a_block_nor_keeps_a_large_transaction_out():
    size = BlockSize(period=2, memory_limit=1000)
    size.measure(700_000_000, 1.0)
    size.measure_heap(5000, 1)
    assert size.fitting_count(10_000, 10_000 * 21_000) == MIN_GAS // 21_000
    assert [size.fitting_count(count, count * 101_000_000) for count in (1, 5)] == [1, 1]


def test_memory_limit_is_read_as_go_does():
    texts = ("644245094", "5B", "900MiB", "2GiB", "off", "")
    assert [block_size.go_memory_limit(text) for text in texts] == [644245094, 5, 900 << 20, 2 << 30, None, None]


def test_expected_size_is_a_guess_until_a_block_is_measured() -> None:
    size = BlockSize(1.0)
    assert size.expected == MIN_GAS
    size.measure(100_000_000, 0.5)
    assert size.expected == size.limit == 100_000_000
    size.measure(2_000_000, 100.0)
    assert (size.expected, size.limit) == (MIN_GAS // 2, MIN_GAS)
