"""The ABCI application: answers CometBFT's requests with the help of geth.

For each height, CometBFT calls `prepare_proposal` (if this node is the proposer), `process_proposal` (before each
vote), `finalize_block` (the block is decided, and geth executes it) and `commit` (the block becomes geth's head). All
results for consensus (results, validator updates, application hash) depend only on the decided block, so that every
node returns the same values, also when CometBFT replays the block.

The application hash is the hash of geth's block; a height without a block does not change it. The application stores
nothing itself, as geth's blocks contain the height.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Awaitable, Callable, Set
from dataclasses import dataclass, replace
from typing import Any, Final, Protocol

from quorumkit.engines.bft.bridge.abci_pb2 import (
    PublicKey,
    RequestApplySnapshotChunk,
    RequestCheckTx,
    RequestCommit,
    RequestFinalizeBlock,
    RequestInfo,
    RequestInitChain,
    RequestPrepareProposal,
    RequestProcessProposal,
    RequestQuery,
    ResponseApplySnapshotChunk,
    ResponseCheckTx,
    ResponseCommit,
    ResponseFinalizeBlock,
    ResponseInfo,
    ResponseInitChain,
    ResponsePrepareProposal,
    ResponseProcessProposal,
    ResponseQuery,
    Time,
    TxResult,
    ValidatorUpdate,
)
from quorumkit.engines.bft.bridge.abci_server import Handler
from quorumkit.engines.bft.bridge.engine_api import ExecutionError, Head, Payload
from quorumkit.engines.bft.bridge.idling import Idling
from quorumkit.engines.bft.bridge.mempool import BUSY_BLOCK, is_wake_up
from quorumkit.engines.bft.bridge.metrics import BridgeMetrics
from quorumkit.engines.bft.bridge.patience import Patience
from quorumkit.engines.bft.bridge.peer_filter import PeerFilter
from quorumkit.engines.bft.bridge.proposal import (
    MAX_PROPOSAL_SIZE,
    Instant,
    Lag,
    NetworkClock,
    Released,
    acceptable_timestamps,
    build_lead,
    chosen_timestamp,
    decode_proposal,
    encode_proposal,
    find_problem,
    read_proposal,
    release_mark,
    release_time,
    released_at,
    too_far_ahead,
)
from quorumkit.engines.bft.bridge.state_sync import Snapshots
from quorumkit.engines.bft.bridge.unused_requests import REFUSED, UNUSED_HANDLERS
from quorumkit.engines.bft.bridge.valid_proposals import ValidProposals
from quorumkit.engines.bft.validators.validator_contract import CONSENSUS_POWER, POWER
from quorumkit.util.reporting import LogFunction

APP_VERSION: Final = 1
"""Version of the validation rules, which is a part of every consensus header. Another version means another chain."""

_KEPT_WHEN_PRUNED = 10_000
"""Number of geth's blocks that CometBFT keeps: 60 to 100 MB, enough for a node that is offline for hours."""

_MAX_SIGNING_LEAD = 0.75  # fraction of a period
_PENDING_POLL = 0.05  # seconds between checks for transactions, at a height that waits for them
_FILTER_BY_ADDRESS = "/p2p/filter/addr/"
_FILTER_BY_ID = "/p2p/filter/id/"


class Execution(Protocol):
    """Operations of geth that the application needs (see `execution.py`)."""

    @property
    def head(self) -> Head: ...
    async def pending(self) -> int: ...
    async def requested_withdrawals(self) -> list[dict[str, str]]: ...
    async def build(
        self, *, timestamp: int, height: int, fee_recipient: str, wait: float, withdrawals: list[dict[str, str]]
    ) -> Payload | None: ...
    async def validate(self, payload: Payload) -> str | None: ...
    async def execute(self, payload: Payload) -> None: ...
    async def commit(self, payload: Payload, height: int) -> None: ...
    def commit_without_block(self, height: int) -> None: ...
    async def validator_changes(self, payload: Payload) -> list[tuple[bytes, int]]: ...
    async def retain_height(self, requested: int) -> int: ...
    async def adopt(self, block_hash: str) -> Head: ...


@dataclass(frozen=True)
class BlockSettings:
    """Settings for making blocks."""

    period: float
    """Time between blocks in seconds, at least 1, as timestamps are whole seconds."""
    empty_blocks: bool
    """If False, a height without transactions creates no block in geth."""
    free_gas: bool = False
    """If True, no block may use so much gas that the next block would have a base fee."""
    start_height: int = 0
    """Consensus begins after geth's last block of this height: the genesis, a filler block or a recovery block."""
    propose_timeout: float | None = None
    """CometBFT's timeout for proposals in seconds (see `patience.py`)."""


@dataclass(frozen=True)
class _Decided:
    height: int
    payload: Payload | None
    validators: int


def instant() -> Instant:
    """Returns the current time."""
    # Linux stops CLOCK_MONOTONIC while the machine is suspended. macOS does not, and has no CLOCK_BOOTTIME.
    return Instant(time.time(), time.clock_gettime(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)))


class Application:
    """Answers the requests of one node's CometBFT."""

    def __init__(
        self,
        execution: Execution,
        settings: BlockSettings,
        *,
        fee_recipient: str,
        pruned: bool,
        members: Callable[[], Set[str]],
        log: LogFunction,
        on_metrics: Callable[[BridgeMetrics], None] = lambda metrics: None,
        on_commit: Callable[[Payload | None], None] = lambda payload: None,
        on_decided: Callable[[RequestFinalizeBlock], None] = lambda request: None,
        accept_entry: Callable[[bytes], bool] = lambda data: False,
        request_transactions: Callable[[], Awaitable[None]] | None = None,
        has_signed: Callable[[bytes], bool] = lambda block: False,
        signature_seconds: Callable[[], float] = lambda: 0.0,
        idling: Idling | None = None,
        now: Callable[[], Instant] = instant,
    ) -> None:
        """Creates the application. `execution` must have started. `members` returns the CometBFT ids of the nodes that
        may connect. `on_metrics` receives the metrics after each height and proposal, and `on_commit` the block of
        each height, or None. `accept_entry` receives mempool entries that are no wake-ups, and returns whether to
        forward them to other nodes (see `mempool.py`). `request_transactions` asks the other nodes for their
        transactions. `has_signed` returns whether this validator's last vote was for the block with that hash.
        `signature_seconds` returns the time that its device needs for a signature. Without `idling`, there is no period
        for empty blocks."""
        self._execution = execution
        self._settings = settings
        self._fee_recipient = fee_recipient
        self._pruned = pruned
        self._members = members
        self._peer_filter = PeerFilter(members)
        self._log = log
        self._on_metrics = on_metrics
        self._on_commit = on_commit
        self._on_decided = on_decided
        self._accept_entry = accept_entry
        self._request_transactions = request_transactions
        self._last_block_was_busy = False
        self._has_signed = has_signed
        self._signature_seconds = signature_seconds
        self._idling = idling
        self._now = now
        self.metrics = BridgeMetrics()
        self._clock = NetworkClock()
        self._lag = Lag(settings.period)
        self._patience = Patience(settings.period, settings.propose_timeout)
        self._seen: dict[bytes, Instant] = {}
        """Proposals for the current height, with the time when each was first received."""
        self._seen_at_height = 0
        self._learned_at_height = 0
        self._proposals = 0
        """Number of proposals for the current height, including repeated ones."""
        self._signed_at: Instant | None = None
        """Time when the last height was decided, if this node took part."""
        self._decided_at: Instant | None = None
        """Time when the last height was decided."""
        self._consecutive_heights = 0
        """Number of consecutive heights that this node took part in."""
        self._last: Released | None = None
        self._candidates = ValidProposals()
        """Valid proposals for the current height."""
        self._decided: _Decided | None = None
        self.snapshots = Snapshots(lambda: self.metrics.height)
        # Processes consensus requests one at a time, because a restarted CometBFT may send a request while the previous
        # one is still in progress.
        self._request_lock = asyncio.Lock()
        self._has_worked = False
        if execution.head.height:
            self._set_height(execution.head.height)

    @property
    def handlers(self) -> dict[str, Handler]:
        """Returns the handlers by the name of their request (see `abci_server.Server`)."""
        return {
            "info": self._one_at_a_time(self.info),
            "init_chain": self._one_at_a_time(self.init_chain),
            "prepare_proposal": self._one_at_a_time(self.prepare_proposal),
            "process_proposal": self._one_at_a_time(self.process_proposal),
            "finalize_block": self._one_at_a_time(self.finalize_block),
            "commit": self._one_at_a_time(self.commit),
            "apply_snapshot_chunk": self._one_at_a_time(self.apply_snapshot_chunk),
            "check_tx": self.check_tx,
            "query": self.query,
            **self.snapshots.handlers,
            **UNUSED_HANDLERS,
        }

    def _one_at_a_time(self, handler: Handler) -> Handler:
        async def answer(request: Any) -> Any:
            async with self._request_lock:
                self._has_worked = True
                return await handler(request)

        return answer

    def has_worked(self) -> bool:
        """Returns whether a request of consensus was in progress at any time since the previous call."""
        has_worked, self._has_worked = self._has_worked, self._request_lock.locked()
        return has_worked

    # --- start

    async def info(self, _: RequestInfo) -> ResponseInfo:
        """Returns geth's current block. CometBFT replays all later blocks."""
        head = self._execution.head
        has_blocks = head.height > self._settings.start_height
        return ResponseInfo(
            data="quorumkit",
            app_version=APP_VERSION,
            last_block_height=head.height if has_blocks else 0,
            last_block_app_hash=_hash_bytes(head.hash) if has_blocks else b"",
        )

    async def init_chain(self, request: RequestInitChain) -> ResponseInitChain:
        """Handles the first start. The validators are those in CometBFT's genesis."""
        head = self._execution.head
        if head.height > self._settings.start_height:
            raise ExecutionError(
                f"CometBFT starts its chain {request.chain_id}, but geth already has {head.number} blocks",
                hint="one of the two databases belongs to another network, or only one of them was deleted",
            )
        return ResponseInitChain(app_hash=_hash_bytes(head.hash))

    # --- proposals

    async def prepare_proposal(self, request: RequestPrepareProposal) -> ResponsePrepareProposal:
        """Returns this node's proposal when the block is due. Returns nothing if geth builds no block; the other nodes
        then continue with another proposer.

        CometBFT calls this as soon as the previous height is done, so the wait for the block period is here.
        """
        self._patience.note_own_turn(request.height, self._now().steady)
        payload = await self.proposed(request.height, _seconds(request.time))
        if payload is None:
            return ResponsePrepareProposal()
        try:
            data = encode_proposal(payload)
        except ValueError as error:
            self._log("ERROR", f"geth's block {payload.number} cannot be proposed: {error}")
            return ResponsePrepareProposal()
        if len(data) > min(request.max_tx_bytes, MAX_PROPOSAL_SIZE):
            self._log("ERROR", f"geth's block {payload.number} is too large for a proposal: {len(data)} bytes")
            return ResponsePrepareProposal()
        # geth has executed this block to build it. CometBFT sends a proposal to others only after this node has voted
        # for it, so executing it a second time would double the delay for everyone.
        self._candidates.add(decode_proposal(data))
        return ResponsePrepareProposal(txs=[data])

    async def proposed(self, height: int, block_time: float) -> Payload | None:
        """Waits until the next block is due, and returns it."""
        head, settings, period = self._execution.head, self._settings, self._settings.period
        self._start_height(height)
        self._check_time(height, block_time, self._now())
        if repeated := self._candidates.repeated(self._now().wall):
            return repeated
        may_lack_transactions = self._last_block_was_busy and not self._lag.catches_up
        if may_lack_transactions and self._request_transactions and not await self._execution.pending():
            await self._request_transactions()
        signing = self._signing_lead()
        due = release_time(self._last, parent=head.timestamp, period=period, clock=self._clock, now=self._now())
        due -= signing
        if self._lag.catches_up:  # CometBFT takes no blocks from its peers while it waits for a proposal
            due = self._now().steady
        longest = build_lead(1 << 30, period)
        await self._until(due - longest)
        # Few transactions arrive during the wait, compared to those in the pool.
        # After a failed proposal the height gets a block, as validators of earlier releases accept nothing else.
        needs_block = settings.empty_blocks and (self._proposals > 0 or not self._may_have_no_block(height))
        withdrawals = await self._execution.requested_withdrawals()
        needs_block = needs_block or bool(withdrawals)
        at_once = needs_block or self._lag.catches_up
        pending = await (self._execution.pending() if at_once else self._wait_for_transactions(due))
        if not pending and not needs_block:
            return None
        lead = build_lead(pending, period)
        await self._until(due - lead)
        before = self._now()
        due = max(due, before.steady)
        release = Instant(before.wall + due + signing - before.steady, due + signing)
        timestamp = chosen_timestamp(head.timestamp, block_time, self._clock, release, seen=self._proposals)
        payload = await self._execution.build(
            timestamp=timestamp, height=height, fee_recipient=self._fee_recipient, wait=lead, withdrawals=withdrawals
        )
        self.metrics.built = self._now().steady - before.steady
        if payload is None:
            return None
        if not payload.fields["transactions"] and not needs_block:  # no block takes what is in the pool
            await self._until(self._end_without_block(due))
            return None
        await self._until(due)
        return replace(payload, mark=release_mark(due, self._now(), period) + signing)

    def _signing_lead(self) -> float:
        """Returns the seconds by which a proposal must be early. CometBFT has it signed, and sends it to the others
        only after this node's vote for it is signed too. They do not wait that long for a slow device."""
        return min(2 * self._signature_seconds(), _MAX_SIGNING_LEAD * self._settings.period)

    def _may_have_no_block(self, height: int) -> bool:
        if not self._settings.empty_blocks:
            return True
        return self._idling is not None and self._idling.may_sleep(self._execution.head, height)

    def _end_without_block(self, due: float) -> float:
        """Returns the earliest end of a height without a block: when the block would be `due`, or with blocks on
        demand, one period after the last height. Otherwise a malicious validator could trigger heights as fast as
        possible, with wake-ups (`mempool.py`)."""
        if self._settings.empty_blocks:
            return due
        return self._decided_at.steady + self._settings.period - self._signing_lead() if self._decided_at else -math.inf

    async def _wait_for_transactions(self, due: float) -> int:
        """Returns the number of pending transactions, at a height that needs no block. Waits for one until the height
        may end."""
        earliest_end = self._end_without_block(due)
        while not (pending := await self._execution.pending()) and (left := earliest_end - self._now().steady) > 0:  # noqa: ASYNC110
            await asyncio.sleep(min(left, _PENDING_POLL))
        return pending

    async def process_proposal(self, request: RequestProcessProposal) -> ResponseProcessProposal:
        """Returns this node's verdict on a proposal, before it votes."""
        before = self._now()
        self._start_height(request.height)
        self._patience.note_proposal(request.height, before.steady)
        problem = self._check_time(request.height, _seconds(request.time), before)
        if problem is None or self._has_signed(request.hash):  # see `_find_problem`
            problem = await self._find_problem(request, before)
        self._proposals += 1
        self.metrics.checked = self._now().steady - before.steady
        status = ResponseProcessProposal.Status
        if problem is None:
            self._on_metrics(self.metrics)
            return ResponseProcessProposal(status=status.ACCEPT)
        self.metrics.rejected += 1
        self.metrics.rejected_because = f"height {request.height}: {problem}"
        self._on_metrics(self.metrics)
        self._log("WARN", f"rejected a proposal for height {request.height}: {problem}")
        return ResponseProcessProposal(status=status.REJECT)

    async def _find_problem(self, request: RequestProcessProposal, now: Instant) -> str | None:
        try:
            payload = read_proposal(request.txs, may_be_none=self._may_have_no_block(request.height))
        except ValueError as error:
            return str(error)
        if payload is None:
            return None
        if not self._settings.empty_blocks and not payload.fields["transactions"] and not payload.withdrawals:
            return "the block has no transactions, but blocks are created on demand"
        self._seen.setdefault(_key(payload), now)
        head = self._execution.head
        times = acceptable_timestamps(head.timestamp, _seconds(request.time), self._clock, now, seen=self._proposals)
        if self._has_signed(request.hash):
            # The vote was before a restart, so the proposal's time is old by now. A different vote would conflict with
            # the earlier one and could not be signed. If every validator is needed, the round would then never end.
            times = replace(times, earliest=0)
        problem = find_problem(payload, head=head, height=request.height, times=times, free_gas=self._settings.free_gas)
        if problem is None and payload not in self._candidates:
            problem = await self._execution.validate(payload)
            if problem is None:
                self._candidates.add(payload)
        return problem

    # --- decided blocks

    async def finalize_block(self, request: RequestFinalizeBlock) -> ResponseFinalizeBlock:
        """Lets geth execute a decided block. The response depends only on the block."""
        now = self._now()
        self._start_height(request.height)
        self._learn_time(request.height, _seconds(request.time))
        try:
            payload = read_proposal(request.txs, may_be_none=True)
        except ValueError as error:
            raise ExecutionError(
                f"the validators decided an invalid block at height {request.height}: {error}"
            ) from None
        self._note_decided(payload, now)
        self._on_decided(request)
        self._decided = _Decided(request.height, payload, len(request.decided_last_commit.votes))
        if payload is None:
            return ResponseFinalizeBlock(app_hash=_hash_bytes(self._execution.head.hash))
        await self._execution.execute(payload)
        changes = await self._execution.validator_changes(payload)
        result = TxResult(gas_wanted=int(payload.fields["gasLimit"], 16), gas_used=int(payload.fields["gasUsed"], 16))
        return ResponseFinalizeBlock(
            tx_results=[result], validator_updates=_updates(changes), app_hash=_hash_bytes(payload.hash)
        )

    async def commit(self, _: RequestCommit) -> ResponseCommit:
        """Makes the decided block geth's final head, after CometBFT has stored it."""
        decided, self._decided = self._decided, None
        if decided is None:
            raise ExecutionError("CometBFT commits a height that it has not decided")
        if decided.payload is not None:
            await self._execution.commit(decided.payload, decided.height)
            self.metrics.blocks += 1
            self.snapshots.note(self._execution.head)
        else:
            self._execution.commit_without_block(decided.height)
        if self._idling is not None:
            await self._tell_idling(self._idling, decided)
        self._set_height(decided.height)
        self._on_commit(decided.payload)
        self._on_metrics(self.metrics)
        retain = await self._execution.retain_height(_KEPT_WHEN_PRUNED) if self._pruned else 0
        now = self._now().steady
        delay = self._patience.delay_after(
            decided.height, now, has_block=decided.payload is not None, validators=decided.validators
        )
        await self._until(now + delay)
        return ResponseCommit(retain_height=retain)

    async def _tell_idling(self, idling: Idling, decided: _Decided) -> None:
        if decided.payload is None:
            now = self._now()
            idling.on_sleep(self._execution.head, clock_offset=self._clock.at(now) - now.wall)
        else:
            await idling.on_block(decided.payload, took_part=self._proposals > 0)
        self.metrics.empty_block_period = idling.period if self._settings.empty_blocks else None

    # --- mempool and peers

    async def check_tx(self, request: RequestCheckTx) -> ResponseCheckTx:
        """Decides on entries of CometBFT's mempool. It accepts wake-ups until their height is done, and transactions
        for other nodes until the next height is done (see `mempool.py`)."""
        is_new = request.type == RequestCheckTx.Type.NEW
        accepted = is_wake_up(request.tx, height=self.metrics.height) or (is_new and self._accept_entry(request.tx))
        return ResponseCheckTx(code=0 if accepted else REFUSED)

    async def query(self, request: RequestQuery) -> ResponseQuery:
        """Decides whether a peer may connect (`p2p.filter_peers`). Rejects all other queries."""
        path = request.path
        if path.startswith(_FILTER_BY_ADDRESS):
            return ResponseQuery()  # accept any address: the next query checks the peer's key
        if path.startswith(_FILTER_BY_ID):
            name = path.removeprefix(_FILTER_BY_ID)
            if (refusal := self._peer_filter.refusal(name)) is None:
                return ResponseQuery()
            if self._peer_filter.is_new_stranger(name):
                self._log("WARN", f"rejected an unknown peer that tried to connect to CometBFT: {name[:64]!r}")
            return ResponseQuery(code=REFUSED, log=refusal)
        return ResponseQuery(code=REFUSED, log="ask geth")

    # --- nodes that join

    async def apply_snapshot_chunk(self, request: RequestApplySnapshotChunk) -> ResponseApplySnapshotChunk:
        """Makes geth fetch the accepted block and its state, however long that takes."""
        result = ResponseApplySnapshotChunk.Result
        if self.snapshots.accepted is None:
            return ResponseApplySnapshotChunk(result=result.ABORT)
        try:
            head = await self._execution.adopt(self.snapshots.accepted)
        except ExecutionError as error:
            self._log("WARN", f"{error.message}: trying another snapshot")
            return ResponseApplySnapshotChunk(result=result.REJECT_SNAPSHOT)
        self._set_height(head.height)
        self.snapshots.is_applied.set()
        return ResponseApplySnapshotChunk(result=result.ACCEPT)

    # --- time

    def _start_height(self, height: int) -> None:
        """Resets the notes about proposals if this is a new height."""
        if height == self._seen_at_height:
            return
        self._seen_at_height, self._proposals, self._candidates = height, 0, ValidProposals()
        self._seen.clear()

    def _check_time(self, height: int, block_time: float, now: Instant) -> str | None:
        """Returns the problem with a height's consensus time. If there is none, updates the network clock."""
        parent, members = self._execution.head.timestamp, len(self._members()) + 1
        seconds_ahead = too_far_ahead(block_time, parent, self._clock, now, seen=self._proposals, members=members)
        if seconds_ahead is not None:
            return f"the consensus time is {seconds_ahead:.0f} s ahead: the validators' clocks are wrong"
        self._learn_time(height, block_time)
        return None

    def _learn_time(self, height: int, block_time: float) -> None:
        if height == self._learned_at_height:
            return
        self._learned_at_height = height
        self._clock.learn(block_time, self._signed_at)
        if self._decided_at is not None:
            self._lag.measure(block_time, self._decided_at)
        # Being behind can only add to the lag, so a smaller lag is always nearer to the clock's error.
        is_of_clock = self._lag.is_constant or self._lag.seconds < (self.metrics.clock_ahead or 0.0)
        if self._signed_at is not None and is_of_clock:
            self.metrics.clock_ahead = round(self._lag.seconds, 1)

    def _note_decided(self, payload: Payload | None, now: Instant) -> None:
        # Replayed heights don't count, as they were signed at another time: heights for which this node received no
        # proposal, and the first height after a start, as CometBFT may replay that proposal from its log.
        took_part = self._proposals > 0
        self._consecutive_heights = self._consecutive_heights + 1 if took_part else 0
        self._signed_at = now if self._consecutive_heights > 1 else None
        self._decided_at = now
        self._last_block_was_busy = payload is not None and len(payload.fields["transactions"]) >= BUSY_BLOCK
        if payload is not None:
            self._last = Released(payload.mark, self._seen.get(_key(payload), now))
            self.metrics.released = released_at(self._last, self._settings.period)

    def _set_height(self, height: int) -> None:
        self.metrics.height = height

    async def _until(self, steady: float) -> None:
        while (left := steady - self._now().steady) > 0:  # noqa: ASYNC110
            await asyncio.sleep(left)


def _updates(changes: list[tuple[bytes, int]]) -> list[ValidatorUpdate]:
    """Returns one update for each key, with its last change, sorted by key. CometBFT stops if a key appears twice."""
    return [
        ValidatorUpdate(pub_key=PublicKey(ed25519=key), power=power // POWER * CONSENSUS_POWER)
        for key, power in sorted(dict(changes).items())
    ]


def _key(payload: Payload) -> bytes:
    return _hash_bytes(payload.hash)


def _hash_bytes(value: str) -> bytes:
    return bytes.fromhex(value[2:])


def _seconds(moment: Time) -> float:
    return float(moment.seconds + moment.nanos / 1e9)
