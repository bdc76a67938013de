"""The bridge's calls to geth, with a geth that exits, loses blocks and gives wrong answers."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import pytest

from quorumkit.engines.bft.bridge import execution, recovery
from quorumkit.engines.bft.bridge.engine_api import ExecutionError, Payload
from quorumkit.engines.bft.bridge.execution import Execution, fitting_count
from quorumkit.engines.bft.committed import CommittedFile
from quorumkit.engines.bft.validators import validator_contract
from quorumkit.engines.bft.validators.validator_contract import ADDRESS
from support.fake_geth import GAS_LIMIT, GAS_OF_EACH, FakeGeth, Refusal, Store, ends_once, running

pytestmark = pytest.mark.virtual_time

NOBODY = "0x" + "00" * 20


@dataclass
class Node:
    """The bridge's execution side, and the blocks that CometBFT has decided."""

    geth: FakeGeth
    directory: Path
    store: Store = field(default_factory=Store)
    messages: list[str] = field(default_factory=list)
    height: int = 0

    def __post_init__(self) -> None:
        self.execution = self.anew()

    def anew(self) -> Execution:
        """Simulates a restart of the bridge."""
        self.execution = Execution(
            self.geth.socket,
            store=self.store,
            remembered=self.directory / "committed.json",
            log=lambda _, text: self.messages.append(text),
        )
        return self.execution

    async def build(self) -> Payload:
        execution = self.execution
        payload = await execution.build(
            timestamp=execution.head.timestamp + 1, height=self.height + 1, fee_recipient=NOBODY, wait=0
        )
        assert payload is not None, self.messages
        return payload

    async def decide(self, payload: Payload) -> None:
        self.height += 1
        (self.directory / "blockstore.db").mkdir(exist_ok=True)
        self.store.decided[self.height] = payload
        await self.execution.execute(payload)
        await self.execution.commit(payload, self.height)

    async def make(self, count: int) -> None:
        for _ in range(count):
            payload = await self.build()
            assert await self.execution.validate(payload) is None
            await self.decide(payload)


@contextlib.asynccontextmanager
async def started(directory: Path, blocks: int = 0) -> AsyncIterator[Node]:
    async with running(directory / "geth.ipc") as geth:
        node = Node(geth, directory)
        await node.execution.start()
        await node.make(blocks)
        yield node
        await node.execution.close()


@contextlib.asynccontextmanager
async def running_node(directory: Path, blocks: int = 0) -> AsyncIterator[Node]:
    async with asyncio.timeout(20), started(directory, blocks) as node:
        yield node


async def test_blocks_are_built_checked_imported_and_committed(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node:
        assert node.geth.gas_price == 0
        await node.make(3)
        assert node.geth.head == 3
        assert node.execution.head.number == 3
        assert node.execution.head.height == 3
        assert CommittedFile(tmp_path / "committed.json").last is not None


async def test_checked_block_is_executed_again_only_if_geth_may_have_lost_it(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node:

        async def executions(payload: Payload, *, lose: bool = False) -> int:
            assert await node.execution.validate(payload) is None
            if lose:
                await node.geth.stop()
                del node.geth.known[payload.hash]
                await node.geth.start()
            node.geth.calls.clear()
            await node.decide(payload)
            return node.geth.calls.count("engine_newPayloadV4")

        assert await executions(await node.build()) == 0
        assert await executions(await node.build(), lose=True) == 1
        other = await node.build()
        changed = replace(other, fields={**other.fields, "transactions": ["0x02"]})
        assert await node.execution.validate(other) is None
        with pytest.raises(ExecutionError, match="invalid"):  # the same hash, but not the block that was checked
            await node.execution.execute(changed)
        assert node.geth.head == 2


@pytest.mark.parametrize("after", [False, True])
@pytest.mark.parametrize(
    "method",
    [
        "testing_buildBlockV1",
        "engine_newPayloadV4",
        "engine_forkchoiceUpdatedV3",
        "eth_getHeaderByNumber",
        "miner_setGasPrice",
    ],
)
async def test_calls_are_retried_after_geth_restarts_at_any_step(tmp_path: Path, method: str, after: bool) -> None:
    async with running_node(tmp_path, blocks=2) as node:
        if method == "miner_setGasPrice":
            ends_once(node.geth, "eth_getHeaderByNumber")
        ends_once(node.geth, method, after=after)
        await node.make(2)
        assert node.geth.head == 4
        assert node.geth.gas_price == 0


@pytest.mark.parametrize("keep_blocks", [False, True])
@pytest.mark.parametrize("lost_to", [0, 1, 59, 69])
async def test_lost_blocks_are_resent_while_consensus_continues(
    tmp_path: Path, lost_to: int, keep_blocks: bool
) -> None:
    async with running_node(tmp_path, blocks=70) as node:
        payload = await node.build()
        await node.geth.stop()
        node.geth.fall_back(lost_to, keep_blocks=keep_blocks)
        await node.geth.start()
        assert await node.execution.validate(payload) is None
        await node.decide(payload)
        assert node.geth.head == 71


async def test_block_without_state_is_executed_again_before_the_next(tmp_path: Path) -> None:
    async with running_node(tmp_path, blocks=8) as node:
        node.geth.without_state.add(node.geth.chain[4])
        payload = await node.build()
        await node.geth.stop()
        node.geth.fall_back(3, keep_blocks=True)
        # geth still has block 4, outside its chain, but no later block.
        for lost in node.geth.chain[5:]:
            del node.geth.known[lost]
        del node.geth.chain[4:]
        await node.geth.start()
        assert await node.execution.validate(payload) is None
        assert node.geth.head == 8


async def test_cometbft_replays_blocks_lost_before_a_start(tmp_path: Path) -> None:
    async with running_node(tmp_path, blocks=10) as node:
        node.geth.fall_back(4)
        head = await node.anew().start()
        assert (head.number, head.height) == (4, 4)
        for height in range(5, 11):
            await node.execution.execute(node.store.decided[height])
            await node.execution.commit(node.store.decided[height], height)
        assert node.geth.head == 10


async def test_blocks_beyond_the_head_are_imported_again_at_start(tmp_path: Path) -> None:
    async with running_node(tmp_path, blocks=37) as node:
        node.geth.fall_back(0, keep_blocks=True)
        node.geth.synced = False
        assert (await node.anew().start()).number == 37
        assert node.geth.head == 37


async def test_start_with_an_older_cometbft_store_reports_its_height(tmp_path: Path) -> None:
    async with running_node(tmp_path, blocks=5) as node:
        older = (tmp_path / "committed.json").read_bytes()
        await node.make(5)
        (tmp_path / "committed.json").write_bytes(older)
        head = await node.anew().start()
        assert (head.number, head.height) == (5, 5)
        # The same blocks again: geth has them.
        for height in (6, 7):
            await node.execution.execute(node.store.decided[height])
            await node.execution.commit(node.store.decided[height], height)
        # From here on the validators decide other blocks: all were restored from older copies.
        node.height = 7
        await node.make(1)
        assert node.geth.head == 8
        assert node.execution.head.hash == node.geth.head_hash


@pytest.mark.parametrize("left", [False, True], ids=["its note too", "its note left"])
async def test_empty_cometbft_store_starts_at_the_first_block(tmp_path: Path, left: bool) -> None:
    async with running_node(tmp_path, blocks=5) as node:
        CommittedFile(tmp_path / "committed.json").drop_below(3)
        if not left:
            (tmp_path / "committed.json").unlink()
        (tmp_path / "blockstore.db").rmdir()
        assert (await node.anew().start()).number == 0
        assert (last := CommittedFile(tmp_path / "committed.json").last) is not None
        assert (last.height, last.base) == (0, 1)
        # CometBFT was stopped before it decided a block.
        (tmp_path / "blockstore.db").mkdir()
        assert (await node.anew().start()).number == 0


async def test_geth_chain_is_kept_when_all_cometbft_stores_are_lost(tmp_path: Path) -> None:
    async with running_node(tmp_path, blocks=5) as node:
        decided = dict(node.store.decided)
        (tmp_path / "blockstore.db").rmdir()
        for _ in range(2):
            execution = node.anew()
            assert (await execution.start()).number == 0
            assert await execution.build(timestamp=9, height=1, fee_recipient=NOBODY, wait=0) is None
            other = replace(decided[1], fields={**decided[1].fields, "blockHash": "0x" + "ee" * 32})
            assert "another block" in str(await execution.validate(other))
            with pytest.raises(ExecutionError, match="restarted the chain"):
                await execution.execute(other)
            assert node.geth.head == 5
            (tmp_path / "blockstore.db").mkdir(exist_ok=True)
        # The other nodes have the chain: CometBFT fetches it again, and the node continues.
        for height, payload in decided.items():
            assert await execution.validate(payload) is None
            await execution.execute(payload)
            await execution.commit(payload, height)
            assert node.geth.head == 5
        await node.make(1)
        assert node.geth.head == 6


@pytest.mark.parametrize("content", [b"", b"{}", b'{"height": 3, "hash": "0x12"}', b"[]"])
async def test_geth_head_is_used_when_the_commit_record_is_lost(tmp_path: Path, content: bytes) -> None:
    async with running_node(tmp_path, blocks=5) as node:
        (tmp_path / "committed.json").write_bytes(content)
        assert (await node.anew().start()).number == 5


async def test_blocks_that_cometbft_dropped_come_from_peers(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with running_node(tmp_path, blocks=10) as node:
        CommittedFile(tmp_path / "committed.json").drop_below(8)
        node.geth.peers_have = set(node.geth.chain)
        node.geth.fall_back(2)
        assert (await node.anew().start()).number == 10

        monkeypatch.setattr(recovery, "_PATIENCE_BELOW_BASE", 0.1)
        (tmp_path / "earlier-blocks").write_text("damaged")
        node.geth.peers_have = set()
        node.geth.fall_back(2)
        with pytest.raises(ExecutionError, match="has the blocks from height 8 on") as caught:
            await node.anew().start()
        assert "let the node join again" in (caught.value.hint or "")


async def test_snap_syncing_geth_at_the_head_stops_the_node(tmp_path: Path) -> None:
    async with running_node(tmp_path, blocks=3) as node:
        payload = await node.build()
        node.geth.snap_syncing = True
        with pytest.raises(ExecutionError, match="snap sync") as caught:
            await node.execution.validate(payload)
        assert caught.value.restarts_at_once
        with pytest.raises(ExecutionError, match="snap sync"):
            await node.execution.execute(payload)


async def test_valid_is_not_believed_when_the_head_did_not_move(tmp_path: Path) -> None:
    async with running_node(tmp_path, blocks=3) as node:
        payload = await node.build()
        assert await node.execution.validate(payload) is None
        valid = {"payloadStatus": {"status": "VALID", "validationError": None}, "payloadId": None}
        node.geth.instead["engine_forkchoiceUpdatedV3"] = lambda *_: valid
        with pytest.raises(ExecutionError, match="does not accept the decided block 4"):
            await node.decide(payload)
        assert node.execution.head.number == 3


async def test_invalid_or_unreadable_proposal_is_rejected(tmp_path: Path) -> None:
    async with running_node(tmp_path, blocks=3) as node:
        payload = await node.build()
        wrong = replace(payload, fields={**payload.fields, "timestamp": "0x99"})
        assert await node.execution.validate(wrong) == "INVALID: blockhash mismatch"

        def refuse(*_: object) -> None:
            raise Refusal(-32602, "invalid argument 0")

        node.geth.instead["engine_newPayloadV4"] = refuse
        assert "invalid argument 0" in str(await node.execution.validate(payload))
        del node.geth.instead["engine_newPayloadV4"]
        other = {"status": "VALID", "latestValidHash": "0x" + "77" * 32, "validationError": None}
        node.geth.instead["engine_newPayloadV4"] = lambda *_: other
        assert "0x7777" in str(await node.execution.validate(payload))


async def test_invalid_decided_block_stops_the_node(tmp_path: Path) -> None:
    async with running_node(tmp_path, blocks=3) as node:
        payload = await node.build()
        wrong = replace(payload, fields={**payload.fields, "timestamp": "0x99"})
        with pytest.raises(ExecutionError, match=r"finds block 4 0x\w+ invalid, but the validators decided"):
            await node.execution.execute(wrong)
        stray = replace(payload, fields={**payload.fields, "parentHash": node.geth.genesis})
        with pytest.raises(ExecutionError, match="last block is 3"):
            await node.execution.execute(stray)
        assert node.geth.head == 3


async def test_geth_that_is_too_old_is_refused(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node:
        node.geth.methods.discard("engine_getPayloadV5")
        with pytest.raises(ExecutionError, match=r"too old .* engine_getPayloadV5"):
            await node.anew().start()


def test_block_size_and_gas_are_limited() -> None:
    small, large = "0x" + "00" * 100, "0x" + "00" * 128_000
    assert fitting_count([small] * 10, used=10, max_gas=10) == 10
    assert fitting_count([small] * 10, used=20, max_gas=10) == 5
    assert fitting_count([small] * 10, used=11, max_gas=10) == 9
    assert fitting_count([small, *[large] * 60], used=10, max_gas=10) == 17
    assert fitting_count([small, *[large] * 60], used=100, max_gas=10) == 6
    assert fitting_count([], used=0, max_gas=10) == 0


async def test_build_falls_back_to_the_engine_api(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node:
        node.geth.without.add("testing_buildBlockV1")
        await node.make(2)
        assert node.geth.head == 2
        assert "engine_getPayloadV5" in node.geth.calls


async def test_replaced_transaction_is_listed_as_another_one(tmp_path: Path) -> None:
    async with running_node(tmp_path, blocks=1) as node:
        node.geth.pool = 2
        before = await node.execution.list_pending()
        node.geth.instead["txpool_inspect"] = lambda: {"pending": {"0xa": {"0": "a transfer", "1": "a dearer one"}}}
        after = await node.execution.list_pending()
        assert (len(before), len(after), len(before & after)) == (2, 2, 1)


async def test_snapshot_is_adopted_from_peers_and_remembered(tmp_path: Path) -> None:
    async with running_node(tmp_path, blocks=30) as node:
        target = node.geth.head_hash
        node.geth.peers_have = set(node.geth.chain)
        node.geth.fall_back(0)
        node.execution = node.anew()
        await node.execution.start()
        assert (await node.execution.adopt(target, timeout=0.2, every=0.02)).number == 30
        last = CommittedFile(tmp_path / "committed.json").last
        assert last is not None
        assert (last.height, last.hash, last.base) == (30, target, 31)

        # On a quiet chain, no block follows. The first height ends the joining, and later ones write nothing.
        for height in (31, 32):
            node.execution.commit_without_block(height)
        remembered = CommittedFile(tmp_path / "committed.json")
        assert not remembered.is_empty
        assert (remembered.last.height, remembered.last.hash, remembered.last.base) == (31, target, 31)


async def test_blocks_before_the_snapshot_are_kept_while_geth_may_lose_them(tmp_path, monkeypatch):
    monkeypatch.setattr("quorumkit.engines.bft.bridge.earlier_blocks._AT_RISK", 8)
    async with running_node(tmp_path, blocks=12) as node:
        await node.execution.adopt(node.geth.head_hash)
        node.store.decided.clear()
        node.geth.fall_back(5)
        assert (await node.anew().start()).number == 12

        await node.make(1)
        await node.geth.stop()
        node.geth.fall_back(6)
        await node.geth.start()
        await node.make(8)

        assert (await node.anew().start()).number == 21
        assert not (tmp_path / "earlier-blocks").exists()


async def test_joining_node_gives_geth_newer_sync_targets(tmp_path: Path) -> None:
    """Peers no longer have the state of the first sync target."""

    async with running_node(tmp_path, blocks=30) as node:
        chain = list(node.geth.chain)
        node.geth.peers_have = set(chain[25:])
        node.geth.fall_back(0)
        coming = iter([*chain[22:24], None, *chain[24:27], None])

        async def newer() -> str | None:
            return next(coming, None)

        node.execution = Execution(
            node.geth.socket, store=node.store, remembered=tmp_path / "committed.json", log=lambda *_: None, newer=newer
        )
        await node.execution.start()
        assert (await node.execution.adopt(chain[20])).number == 20
        assert node.geth.head == 26
        for height in range(21, 31):  # CometBFT goes on from there: geth has some of these blocks already
            await node.execution.execute(node.store.decided[height])
            await node.execution.commit(node.store.decided[height], height)
        assert node.geth.head == 30


async def test_joining_node_fetches_every_announced_block(tmp_path: Path) -> None:
    """Otherwise its head would move back while CometBFT delivers the same blocks."""

    async with running_node(tmp_path, blocks=30) as node:
        chain = list(node.geth.chain)
        node.geth.peers_have = {chain[25]}
        node.geth.fall_back(0)
        coming, polls = iter([chain[25], chain[28], None, chain[30]]), 0

        async def newer() -> str | None:
            return next(coming, None)

        def syncing() -> bool:
            nonlocal polls
            polls += 1
            if polls == 5:
                node.geth.peers_have.add(chain[28])
            return False

        node.execution = Execution(
            node.geth.socket, store=node.store, remembered=tmp_path / "committed.json", log=lambda *_: None, newer=newer
        )
        await node.execution.start()
        node.geth.instead["eth_syncing"] = syncing
        assert (await node.execution.adopt(chain[20], every=0.02)).number == 20
        assert node.geth.head == 28


async def test_geth_ahead_of_the_snapshot_continues_at_once(tmp_path: Path) -> None:
    """Only CometBFT lost its blocks."""

    async with running_node(tmp_path, blocks=30) as node:
        async with asyncio.timeout(5):
            assert (await node.execution.adopt(node.geth.chain[20])).number == 20
        assert node.geth.head == 30


async def test_growing_state_counts_as_progress(tmp_path: Path) -> None:

    async with running_node(tmp_path, blocks=3) as node:
        target, accounts = node.geth.head_hash, 0

        def syncing() -> dict[str, str]:
            nonlocal accounts
            accounts += accounts < 20
            if accounts == 20 and has_it:
                node.geth.peers_have = {target}
            return {"currentBlock": "0x0", "highestBlock": hex(time.monotonic_ns()), "syncedAccounts": hex(accounts)}

        node.geth.instead["eth_syncing"] = syncing
        for has_it in (False, True):
            accounts = 0
            node.geth.fall_back(0)
            (tmp_path / "committed.json").unlink(missing_ok=True)
            await node.anew().start()
            if has_it:
                assert (await node.execution.adopt(target, timeout=0.2, every=0.02)).number == 3
            else:
                with pytest.raises(ExecutionError, match="no peer has the state of block"):
                    await node.execution.adopt(target, timeout=0.2, every=0.02)
            assert accounts == 20


async def test_idle_chain_can_be_joined_after_a_start(tmp_path: Path) -> None:
    async with running_node(tmp_path, blocks=5) as node:
        block = await node.execution.provable()
        assert block is not None
        assert block.height == node.execution.head.height - 2


async def test_cometbft_may_drop_blocks_that_geth_has_persisted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert execution.kept_blocks(200) == 1000
    monkeypatch.setattr(execution, "MIN_KEPT_BLOCKS", 10)

    async with running_node(tmp_path, blocks=30) as node:
        assert await node.execution.retain_height(5) == 0
        await node.make(50 - 30)
        assert await node.execution.retain_height(5) == 40
        assert await node.execution.retain_height(5) == 0
        await node.make(32)
        assert await node.execution.retain_height(5) == 72
        last = CommittedFile(tmp_path / "committed.json").last
        assert last is not None
        assert last.base == 72


async def test_validator_changes_are_read_from_block_events(tmp_path: Path) -> None:
    async with running_node(tmp_path, blocks=2) as node:
        payload = node.geth.payload(2)
        assert await node.execution.validator_changes(payload) == []
        assert "eth_getLogs" not in node.geth.calls
        key = b"\x05" * 32
        topics = [validator_contract.UPDATE_TOPIC, "0x" + "00" * 32, "0x" + key.hex()]
        node.geth.logs[payload.hash] = [
            {"address": ADDRESS, "topics": topics, "data": f"0x{1:064x}", "logIndex": "0x0"},
        ]
        full = replace(payload, fields={**payload.fields, "logsBloom": "0x" + "ff" * 256})
        assert await node.execution.validator_changes(full) == [(key, 1)]
        node.geth.logs[payload.hash] = [{}]
        with pytest.raises(ExecutionError, match="block 2 may change the validators"):
            await node.execution.validator_changes(full)


async def test_second_start_keeps_the_head_for_concurrent_calls(tmp_path: Path) -> None:
    async with running_node(tmp_path, blocks=3) as node:
        built = asyncio.gather(*(node.build() for _ in range(5)))
        heads = await asyncio.gather(*(node.execution.start() for _ in range(5)))
        assert {head.number for head in heads} == {3}
        assert {payload.number for payload in await built} == {4}


async def test_free_gas_blocks_stay_below_the_base_fee_threshold(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node:
        node.geth.pool = 30_000
        payload = await node.build()
        used = int(payload.fields["gasUsed"], 16)
        assert used <= GAS_LIMIT // 2 < used + 2 * GAS_OF_EACH


async def test_transaction_with_too_much_gas_for_a_free_block_keeps_no_other_out(tmp_path: Path) -> None:
    oversized, its_next, small = (
        {"hash": raw, "gas": hex(gas)} for raw, gas in (("0x01", GAS_LIMIT), ("0x02", 21_000), ("0x04", 21_000))
    )
    async with running_node(tmp_path) as node:

        def build(parent: str, attributes: Any, transactions: list[str] | None, _: None) -> Any:
            chosen = ["0x01", "0x02", "0x04"] if transactions is None else transactions
            envelope = node.geth.testing_buildBlockV1(parent, attributes, chosen, None)
            if "0x01" in chosen:
                envelope["executionPayload"]["gasUsed"] = hex(GAS_LIMIT // 2 + 1)
            return envelope

        pool = {"0xa": {"10": its_next, "9": oversized}, "0xb": {"0": small}}
        node.geth.instead |= {
            "testing_buildBlockV1": build,
            "txpool_inspect": lambda: {"pending": pool},
            "txpool_contentFrom": lambda sender: {"pending": pool[sender]},
            "eth_getRawTransactionByHash": lambda name: name,
        }
        assert (await node.build()).fields["transactions"] == ["0x04"]
