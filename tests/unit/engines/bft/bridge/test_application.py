"""The ABCI application, with a fake geth."""

from __future__ import annotations

import asyncio
import dataclasses
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from quorumkit.engines.bft.bridge import abci_pb2 as abci
from quorumkit.engines.bft.bridge.application import Application, BlockSettings
from quorumkit.engines.bft.bridge.engine_api import BEACON_ROOT, ExecutionError, Head, Payload, beacon_root, prev_randao
from quorumkit.engines.bft.bridge.idling import Idling
from quorumkit.engines.bft.bridge.mempool import BUSY_BLOCK, wake_up
from quorumkit.engines.bft.bridge.proposal import Instant, decode_proposal, encode_proposal
from support.bft_payloads import payload
from support.waiting import until

pytestmark = pytest.mark.virtual_time

START = 1_000_000
MEMBER = "ab" * 20
FROM_OTHERS = 7  # transactions


def block_hash(number: int) -> str:
    return f"0x{number:064x}"


class Geth:
    """Accepts every block, and builds blocks whose hash is their number."""

    pool_checks = 0

    def __init__(self, head: Head | None = None) -> None:
        self.head = head or Head(0, block_hash(0), START - 100, 0)
        self.pool = 0
        self.asked: list[str] = []
        self.verdict: str | None = None
        self.changes: list[tuple[bytes, int]] = []
        self.retain = 0
        self.none = False

    async def pending(self) -> int:
        self.pool_checks += 1
        return self.pool

    def block(self, height: int, timestamp: int, transactions: int = 0) -> Payload:
        number = self.head.number + 1
        return payload(
            parentHash=self.head.hash,
            blockNumber=hex(number),
            blockHash=block_hash(number),
            timestamp=hex(timestamp),
            transactions=["0x02f8"] * transactions,
            prevRandao=prev_randao(self.head.hash, height),
            **{BEACON_ROOT: beacon_root(height)},
        )

    async def requested_withdrawals(self) -> list[dict[str, str]]:
        return []

    async def build(self, *, timestamp: int, height: int, **_: object) -> Payload | None:
        return None if self.none else self.block(height, timestamp, self.pool)

    async def validate(self, payload: Payload) -> str | None:
        self.asked.append("judge")
        return self.verdict

    async def execute(self, payload: Payload) -> None:
        self.asked.append("execute")

    async def commit(self, payload: Payload, height: int) -> None:
        self.asked.append("commit")
        self.head = Head(payload.number, payload.hash, payload.timestamp, height)

    def commit_without_block(self, height: int) -> None:
        pass

    async def validator_changes(self, payload: Payload) -> list[tuple[bytes, int]]:
        return self.changes

    async def retain_height(self, wanted: int) -> int:
        return self.retain

    async def adopt(self, block_hash: str) -> Head:
        self.head = Head(32, block_hash, START, 32)
        return self.head


class Clock:
    def __init__(self) -> None:
        self.time = float(START)
        self.wrong = 0.0
        """Seconds that the wall clock is ahead."""

    async def sleep(self, seconds: float) -> None:
        """Advances the time without waiting."""
        self.time += seconds + 0.001

    def __call__(self) -> Instant:
        return Instant(self.time + self.wrong, self.time - START)


class Node:
    def __init__(
        self,
        geth: Geth | None = None,
        *,
        empty_blocks: bool = True,
        pruned: bool = True,
        period: float = 1,
        idling: Idling | None = None,
        propose_timeout: float | None = None,
        signature: float = 0.0,
    ) -> None:
        self.geth, self.clock, self.messages = geth or Geth(), Clock(), list[str]()
        self.app = Application(
            self.geth,
            BlockSettings(period, empty_blocks, propose_timeout=propose_timeout),
            fee_recipient="0x" + "01" * 20,
            pruned=pruned,
            members=lambda: frozenset([MEMBER]),
            log=lambda level, text: self.messages.append(f"{level} {text}"),
            request_transactions=self._request_transactions,
            has_signed=lambda block: block == b"signed",
            signature_seconds=lambda: signature,
            idling=idling,
            now=self.clock,
        )

    async def _request_transactions(self) -> None:
        self.geth.pool += FROM_OTHERS

    def time(self) -> abci.Time:
        return abci.Time(seconds=int(self.clock.time) - 1)

    async def prepared(self, height: int) -> list[bytes]:
        request = abci.RequestPrepareProposal(height=height, time=self.time(), max_tx_bytes=10**7)
        return list((await self.app.prepare_proposal(request)).txs)

    async def accepts(self, height: int, *txs: bytes, block: bytes = b"") -> bool:
        request = abci.RequestProcessProposal(height=height, time=self.time(), txs=txs, hash=block)
        status = (await self.app.process_proposal(request)).status
        return status == abci.ResponseProcessProposal.Status.ACCEPT

    async def decided(self, height: int, *txs: bytes) -> abci.ResponseFinalizeBlock:
        request = abci.RequestFinalizeBlock(height=height, time=self.time(), txs=txs)
        for _ in range(4):
            request.decided_last_commit.votes.add()
        answer = await self.app.finalize_block(request)
        await self.app.commit(abci.RequestCommit())
        return answer


async def test_proposal_voted_for_before_a_restart_is_never_too_old() -> None:
    node = Node()
    txs = await node.prepared(1)
    node.clock.time += 3600
    assert not await node.accepts(1, *txs, block=b"another")
    assert "s too early" in node.messages[-1]
    assert await node.accepts(1, *txs, block=b"signed")


@pytest.mark.parametrize(
    ("in_last_block", "in_pool", "proposed"), [(BUSY_BLOCK, 0, FROM_OTHERS), (BUSY_BLOCK, 1, 1), (BUSY_BLOCK - 1, 0, 0)]
)
async def test_proposer_with_an_empty_pool_requests_transactions_after_a_busy_block(
    in_last_block: int, in_pool: int, proposed: int
) -> None:
    node = Node()
    node.geth.pool = in_last_block
    await node.decided(1, *await node.prepared(1))
    node.geth.pool = in_pool
    node.clock.time += 5

    (data,) = await node.prepared(2)

    assert len(decode_proposal(data).fields["transactions"]) == proposed


async def test_commit_is_answered_late_after_a_slow_proposal_but_geth_has_the_block_at_once(monkeypatch) -> None:
    node = Node(propose_timeout=1.4)
    monkeypatch.setattr(asyncio, "sleep", node.clock.sleep)
    await node.decided(1, *await node.prepared(1))
    node.clock.time += 1.39
    data = encode_proposal(node.geth.block(2, START + 1))
    assert await node.accepts(2, data)
    before, heads = node.clock.time, []

    async def sleep(seconds: float) -> None:
        heads.append(node.geth.head.number)
        await node.clock.sleep(seconds)

    monkeypatch.setattr(asyncio, "sleep", sleep)
    await node.decided(2, data)

    assert (heads, node.clock.time - before) == ([2], pytest.approx(0.78, abs=0.01))


async def test_height_goes_from_proposal_to_commit() -> None:
    node = Node()
    (data,) = await node.prepared(1)
    assert decode_proposal(data).timestamp == START
    assert await node.accepts(1, data)
    answer = await node.decided(1, data)
    assert answer.app_hash.hex() == block_hash(1)[2:]
    assert [(result.code, result.gas_used) for result in answer.tx_results] == [(0, 0x5208)]
    assert node.geth.asked == [
        "execute",
        "commit",
    ]  # it executed the block while building it, so it does not execute it again
    info = await node.app.info(abci.RequestInfo())
    assert (info.last_block_height, info.last_block_app_hash.hex()) == (1, block_hash(1)[2:])


async def test_geth_head_moves_only_in_commit() -> None:
    node = Node()
    (data,) = await node.prepared(1)
    await node.app.finalize_block(abci.RequestFinalizeBlock(height=1, time=node.time(), txs=[data]))
    assert node.geth.asked == ["execute"]


async def test_replay_does_not_depend_on_the_clock() -> None:
    one, other = Node(), Node()
    one.geth.changes = other.geth.changes = [(b"\x02" * 32, 1), (b"\x01" * 32, 1), (b"\x02" * 32, 0)]
    (data,) = await one.prepared(1)
    assert await one.accepts(1, data)
    first = await one.decided(1, data)
    other.clock.time += 1e6
    assert await other.decided(1, data) == first
    assert [(each.pub_key.ed25519, each.power) for each in first.validator_updates] == [
        (b"\x01" * 32, 10),
        (b"\x02" * 32, 0),
    ]


async def test_hostile_proposal_is_refused_and_logged() -> None:
    node = Node()
    (data,) = await node.prepared(1)
    for txs in ([], [data, data], [b""], [b"rubbish"], [data + b"\x00"], [data[:-1]]):
        assert not await node.accepts(1, *txs)
    assert "judge" not in node.geth.asked
    assert node.app.metrics.rejected == 6
    assert node.app.metrics.rejected_because is not None
    assert all("rejected" in line for line in node.messages)
    assert await node.accepts(1, data)


async def test_block_that_geth_finds_invalid_is_refused() -> None:
    node = Node()
    node.geth.verdict = "INVALID: wrong state root"
    assert not await node.accepts(1, encode_proposal(node.geth.block(1, START)))
    assert "wrong state root" in str(node.app.metrics.rejected_because)


async def test_future_block_is_accepted_only_as_a_last_resort() -> None:
    node = Node()
    late = encode_proposal(node.geth.block(1, START + 3_600))
    assert not await node.accepts(1, late)
    for _ in range(5):
        assert not await node.accepts(1, late)
    assert await node.accepts(1, encode_proposal(node.geth.block(1, START - 1)))


async def test_later_round_proposes_the_checked_block_again() -> None:
    """Only once: if the others refuse it, the next proposal is a new block."""

    node = Node()
    node.clock.time += 2
    first = encode_proposal(node.geth.block(1, START + 1, transactions=3))
    assert await node.accepts(1, first)
    (again,) = await node.prepared(1)
    assert decode_proposal(again).fields == decode_proposal(first).fields
    assert decode_proposal(again).mark == node.clock.time
    assert await node.accepts(1, again)
    assert node.geth.asked == ["judge"]
    (new,) = await node.prepared(1)
    assert decode_proposal(new).fields["transactions"] == []
    assert node.geth.asked == ["judge"]
    await node.decided(1, again)
    node.clock.time += 2
    (next_,) = await node.prepared(2)
    assert decode_proposal(next_).number == 2


async def test_different_block_with_a_checked_hash_is_checked_again() -> None:
    """The proposer supplies the hash. Trusting it would let the validators decide a block that none can execute."""

    node = Node()
    node.clock.time += 2
    block = node.geth.block(1, START + 1, transactions=3)
    assert await node.accepts(1, encode_proposal(block))
    node.geth.verdict = "INVALID: another hash"
    for changed in ({"transactions": ["0x02f8"]}, {"logsBloom": "0x" + "01" * 256}, {"gasUsed": "0x0"}):
        assert not await node.accepts(1, encode_proposal(replace(block, fields={**block.fields, **changed})))
    assert not await node.accepts(1, encode_proposal(replace(block, requests=("0x01",))))
    assert await node.accepts(1, encode_proposal(replace(block, mark=block.mark + 1)))


async def test_failed_build_leaves_the_proposal_to_another_validator() -> None:
    node = Node()
    node.geth.none = True
    assert await node.prepared(1) == []


async def test_block_that_is_too_large_is_not_proposed() -> None:
    node = Node()
    request = abci.RequestPrepareProposal(height=1, time=node.time(), max_tx_bytes=100)
    assert not (await node.app.prepare_proposal(request)).txs
    assert "too large" in node.messages[0]


async def test_invalid_decided_block_stops_the_node() -> None:
    with pytest.raises(ExecutionError, match="height 1"):
        await Node().decided(1, b"rubbish")
    with pytest.raises(ExecutionError, match="has not decided"):
        await Node().app.commit(abci.RequestCommit())


async def test_on_demand_a_height_without_transactions_has_no_block() -> None:
    node = Node(empty_blocks=False)
    assert await node.prepared(1) == []
    assert await node.accepts(1)
    answer = await node.decided(1)
    assert answer.app_hash.hex() == block_hash(0)[2:]
    assert not answer.tx_results
    # Geth keeps the height of its last block: from there CometBFT replays.
    assert (await node.app.info(abci.RequestInfo())).last_block_height == 0
    node.geth.pool = 2
    (data,) = await node.prepared(2)
    assert await node.accepts(2, data)
    assert (await node.decided(2, data)).app_hash.hex() == block_hash(1)[2:]


@pytest.mark.parametrize("signature", [0.0, 0.25])
@pytest.mark.parametrize("has_block", [True, False])
async def test_proposal_reaches_the_others_on_time_despite_a_slow_device(signature, has_block, monkeypatch):
    node = Node(signature=signature, empty_blocks=has_block)
    monkeypatch.setattr(asyncio, "sleep", node.clock.sleep)
    node.geth.pool = 1
    first = await node.prepared(1)
    node.clock.time += 2 * signature
    assert await node.accepts(1, *first)
    await node.decided(1, *first)
    before, node.geth.pool = node.clock.time, int(has_block)
    second = await node.prepared(2)
    sent = node.clock.time + 2 * signature  # after the signatures of the proposal and of the proposer's vote
    assert sent - before == pytest.approx(1, abs=0.02)
    assert [decode_proposal(each).mark for each in second] == [pytest.approx(sent, abs=0.02)] * has_block


async def test_zero_period_makes_blocks_without_delay() -> None:
    node = Node(empty_blocks=False, period=0)
    node.geth.pool = 1
    async with asyncio.timeout(5):  # the clock stands still
        for height in range(1, 21):
            (data,) = await node.prepared(height)
            assert await node.accepts(height, data)
            await node.decided(height, data)
    assert node.geth.head.timestamp >= START + 19


async def test_on_demand_a_block_without_transactions_is_refused() -> None:
    node = Node(empty_blocks=False)
    assert not await node.accepts(1, encode_proposal(node.geth.block(1, START)))
    assert "no transactions" in str(node.app.metrics.rejected_because)
    assert await node.accepts(1, encode_proposal(node.geth.block(1, START, transactions=1)))


async def idle_node(directory: Path, monkeypatch: pytest.MonkeyPatch) -> Node:
    """Returns a node with a period for empty blocks, after its first block."""
    node = Node(idling=Idling(directory, chain_id=1337, period=1, configured=60))
    monkeypatch.setattr(asyncio, "sleep", node.clock.sleep)
    assert not await node.accepts(1)
    await node.decided(1, *await node.prepared(1))
    return node


async def test_idle_chain_sleeps_after_each_block(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    node = await idle_node(tmp_path, monkeypatch)
    assert await node.prepared(2) == []
    assert await node.accepts(2)
    await node.decided(2)
    assert node.app.metrics.as_mapping()["empty_block_period_seconds"] == 60
    last_votes = node.time()
    monkeypatch.setattr(node, "time", lambda: last_votes)
    node.clock.time += 59
    (data,) = await node.prepared(3)  # after a wake-up
    assert decode_proposal(data).timestamp == pytest.approx(node.clock.time, abs=2)
    assert not await node.accepts(3)
    assert await node.accepts(3, data)


async def test_idle_chain_gives_a_transaction_the_next_block(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    node = await idle_node(tmp_path, monkeypatch)
    node.geth.pool, began = 1, node.clock.time
    assert len(await node.prepared(2)) == 1
    assert node.clock.time - began < 1.1


async def test_height_gets_a_block_if_others_refuse_to_sleep(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    node = await idle_node(tmp_path, monkeypatch)
    assert await node.accepts(2)  # but the round fails
    assert len(await node.prepared(2)) == 1


async def test_empty_heights_are_rate_limited() -> None:
    node = Node(empty_blocks=False)

    async def waits_for_transactions() -> None:
        before = node.geth.pool_checks
        await until(lambda: node.geth.pool_checks >= before + 2, "geth is asked again", timeout=5)

    await node.decided(1)
    preparing = asyncio.ensure_future(node.prepared(2))
    await waits_for_transactions()
    assert not preparing.done()
    node.clock.time += 1
    async with asyncio.timeout(5):
        assert await preparing == []
    await node.decided(2)
    preparing = asyncio.ensure_future(node.prepared(3))
    await waits_for_transactions()
    node.geth.pool = 1
    async with asyncio.timeout(5):
        assert len(await preparing) == 1


async def test_wake_ups_are_accepted_only_for_open_heights() -> None:
    node = Node(empty_blocks=False)

    async def taken(data: bytes) -> bool:
        return (await node.app.check_tx(abci.RequestCheckTx(tx=data))).code == 0

    assert await taken(wake_up(0))
    assert not await taken(b"anything else")
    await node.decided(1)
    await node.decided(2)
    assert not await taken(wake_up(0))
    assert (await Node().app.check_tx(abci.RequestCheckTx(tx=wake_up(0)))).code == 0


async def test_only_members_may_connect() -> None:
    node = Node()

    async def code(path: str) -> int:
        return int((await node.app.query(abci.RequestQuery(path=path))).code)

    assert await code(f"/p2p/filter/id/{MEMBER}") == 0
    assert await code("/p2p/filter/addr/10.0.0.1:26656") == 0
    assert await code(f"/p2p/filter/id/{'cd' * 20}") != 0
    assert await code("/p2p/filter/id/") != 0
    assert await code("/store/anything") != 0
    assert "unknown peer" in node.messages[0]
    # With two connections at once, CometBFT would mistake the second for the first.
    assert await code(f"/p2p/filter/id/{MEMBER}") != 0
    assert len(node.messages) == 2


async def test_new_chain_on_a_geth_with_blocks_is_refused() -> None:
    node = Node(Geth(Head(5, block_hash(5), START, 5)))
    with pytest.raises(ExecutionError, match="5 blocks"):
        await node.app.init_chain(abci.RequestInitChain(chain_id="other"))
    answer = await Node().app.init_chain(abci.RequestInitChain())
    assert answer.app_hash.hex() == block_hash(0)[2:]


async def test_pruned_nodes_drop_old_blocks() -> None:
    for pruned in (True, False):
        node = Node(pruned=pruned)
        node.geth.retain = 77
        (data,) = await node.prepared(1)
        await node.app.finalize_block(abci.RequestFinalizeBlock(height=1, time=node.time(), txs=[data]))
        assert (await node.app.commit(abci.RequestCommit())).retain_height == (77 if pruned else 0)


async def test_snapshots_are_blocks_whose_hash_can_be_proved() -> None:
    node = Node()

    async def heights() -> list[int]:
        answer = await node.app.snapshots.list_snapshots(abci.RequestListSnapshots())
        return [int(each.height) for each in answer.snapshots]

    for height in range(1, 90):
        node.clock.time += 1
        await node.decided(height, encode_proposal(node.geth.block(height, int(node.clock.time))))
        assert all(each <= height - 2 for each in await heights())
    assert await heights() == [48, 64, 80]


async def test_joining_node_adopts_the_signed_block() -> None:
    node = Node()
    result = abci.ResponseOfferSnapshot.Result
    right = bytes.fromhex("cc" * 32)

    async def offered(app_hash: bytes = right, **changes: Any) -> int:
        fields: dict[str, Any] = {"height": 32, "format": 1, "chunks": 1, "hash": right} | changes
        request = abci.RequestOfferSnapshot(snapshot=abci.Snapshot(**fields), app_hash=app_hash)
        return (await node.app.snapshots.offer_snapshot(request)).result

    assert await offered(format=2) == result.REJECT_FORMAT
    assert await offered(chunks=2) == result.REJECT
    assert await offered(hash=b"\xdd" * 32) == result.REJECT
    assert await offered(app_hash=b"", hash=b"") == result.REJECT
    assert await offered() == result.ACCEPT
    answer = await node.app.apply_snapshot_chunk(abci.RequestApplySnapshotChunk(chunk=b"\x01"))
    assert answer.result == abci.ResponseApplySnapshotChunk.Result.ACCEPT
    info = await node.app.info(abci.RequestInfo())
    assert (info.last_block_height, info.last_block_app_hash) == (32, right)


async def test_unavailable_snapshot_is_skipped() -> None:
    class Away(Geth):
        async def adopt(self, block_hash: str) -> Head:
            raise ExecutionError(f"no peer gives geth block {block_hash}")

    node = Node(Away())
    snapshot = abci.Snapshot(height=32, format=1, chunks=1, hash=b"\xcc" * 32)
    await node.app.snapshots.offer_snapshot(abci.RequestOfferSnapshot(snapshot=snapshot, app_hash=b"\xcc" * 32))
    answer = await node.app.apply_snapshot_chunk(abci.RequestApplySnapshotChunk(chunk=b"\x01"))
    assert answer.result == abci.ResponseApplySnapshotChunk.Result.REJECT_SNAPSHOT


async def test_clock_offset_is_tolerated_once_blocks_were_seen() -> None:
    """The node proposes and judges by network time."""

    right, wrong = Node(), Node()
    wrong.clock.time += 30
    for height in range(1, 8):
        for node in (right, wrong):
            node.clock.time += 1
        time = abci.Time(seconds=int(right.clock.time))
        for proposer, other in ((right, wrong), (wrong, right)):
            answer = await proposer.app.prepare_proposal(
                abci.RequestPrepareProposal(height=height, time=time, max_tx_bytes=10**7)
            )
            request = abci.RequestProcessProposal(height=height, time=time, txs=answer.txs)
            accepted = (await other.app.process_proposal(request)).status
            if height > 3:
                assert accepted == abci.ResponseProcessProposal.Status.ACCEPT
                assert abs(decode_proposal(answer.txs[0]).timestamp - right.clock.time) <= 2
        data = encode_proposal(
            dataclasses.replace(right.geth.block(height, int(right.clock.time)), mark=right.clock.time)
        )
        for node in (right, wrong):
            await node.app.finalize_block(abci.RequestFinalizeBlock(height=height, time=time, txs=[data]))
            await node.app.commit(abci.RequestCommit())


async def test_proposal_with_future_consensus_time_is_refused_and_ignored(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    node = Node()
    monkeypatch.setattr(asyncio, "sleep", node.clock.sleep)
    for height in (1, 2, 3):
        node.clock.time += 1
        (data,) = await node.prepared(height)
        assert await node.accepts(height, data)
        await node.decided(height, data)
    data = encode_proposal(node.geth.block(4, int(node.clock.time) + 7_200))
    fast = abci.Time(seconds=int(node.clock.time) + 7_200)
    request = abci.RequestProcessProposal(height=4, time=fast, txs=[data])
    assert (await node.app.process_proposal(request)).status == abci.ResponseProcessProposal.Status.REJECT
    assert "consensus time is 72" in str(node.app.metrics.rejected_because)
    (data,) = await node.prepared(4)
    assert abs(decode_proposal(data).timestamp - node.clock.time) <= 2
    assert await node.accepts(4, data)


async def test_pacing_survives_clocks_set_back(monkeypatch: pytest.MonkeyPatch) -> None:
    node = Node()
    monkeypatch.setattr(asyncio, "sleep", node.clock.sleep)
    for height in range(1, 4):
        node.clock.time += 1
        (data,) = await node.prepared(height)
        assert await node.accepts(height, data)
        await node.decided(height, data)
    last = node.clock.time
    node.clock.wrong = -7_200.0
    for height in range(4, 7):
        node.clock.time += 1
        # CometBFT dates votes a millisecond after the block, where the clock shows less (consensus/state.go).
        time = abci.Time(seconds=int(last), nanos=height * 10**6)
        asked = abci.RequestPrepareProposal(height=height, time=time, max_tx_bytes=10**7)
        (data,) = (await node.app.prepare_proposal(asked)).txs
        request = abci.RequestProcessProposal(height=height, time=time, txs=[data])
        assert (await node.app.process_proposal(request)).status == abci.ResponseProcessProposal.Status.ACCEPT
        await node.app.finalize_block(abci.RequestFinalizeBlock(height=height, time=time, txs=[data]))
        await node.app.commit(abci.RequestCommit())
    assert node.app.metrics.clock_ahead == pytest.approx(-7_200, abs=5)


async def pass_height(node: Node, height: int, consensus_time: float, *, proposes: bool = False) -> float:
    """Takes the node through a height. Returns the seconds for which it held back its own proposal."""
    time = abci.Time(seconds=int(consensus_time), nanos=int(consensus_time % 1 * 1e9))
    before = node.clock.time
    if proposes:
        asked = abci.RequestPrepareProposal(height=height, time=time, max_tx_bytes=10**7)
        await node.app.prepare_proposal(asked)
    waited = node.clock.time - before
    txs = [encode_proposal(node.geth.block(height, int(consensus_time) + 1, transactions=1))]
    await node.app.process_proposal(abci.RequestProcessProposal(height=height, time=time, txs=txs))
    await node.app.finalize_block(abci.RequestFinalizeBlock(height=height, time=time, txs=txs))
    await node.app.commit(abci.RequestCommit())
    return waited


@pytest.mark.parametrize("empty_blocks", [True, False])
async def test_node_that_catches_up_neither_waits_nor_blames_its_clock(
    monkeypatch: pytest.MonkeyPatch, empty_blocks: bool
) -> None:
    node = Node(empty_blocks=empty_blocks)
    monkeypatch.setattr(asyncio, "sleep", node.clock.sleep)
    for height in range(1, 5):
        node.clock.time += 1
        await pass_height(node, height, START + height - 1)
    node.clock.time += 60  # cut off from the others
    for height in range(5, 50):
        node.clock.time += 0.05
        assert await pass_height(node, height, START + height - 1, proposes=height % 4 == 0) == 0
        assert node.app.metrics.clock_ahead == 0


@pytest.mark.parametrize("wrong", [0, 3600, -30])
async def test_node_in_sync_keeps_the_period_and_reports_its_clock(monkeypatch: pytest.MonkeyPatch, wrong: int) -> None:
    node = Node()
    monkeypatch.setattr(asyncio, "sleep", node.clock.sleep)
    await pass_height(node, 1, START - 1)
    for height in range(2, 12):
        if height == 5:
            node.clock.wrong = wrong
        assert await pass_height(node, height, node.clock.time, proposes=True) >= 1
    assert node.app.metrics.clock_ahead == wrong
