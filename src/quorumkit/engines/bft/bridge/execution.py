"""Makes geth build, validate, execute and commit blocks.

Each block goes through `build` (by its proposer), `validate` (before the vote), `take` (it is decided, and geth
executes it) and `commit` (it becomes geth's final head). CometBFT stores a decided block before it calls `commit`, so
geth's head is never ahead of the blocks that CometBFT can replay. geth writes without syncing the disk, so it may lose
blocks when it restarts. Each operation first restores geth to the last committed block, and verifies that geth's head
has moved.

geth may stop and restart at any time, and all operations wait for it. The caller can cancel them.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import time
from collections.abc import Awaitable, Callable, Sequence
from itertools import accumulate
from pathlib import Path
from typing import Any, TypeVar

from quorumkit.engines.bft.bridge.block_size import BlockSize, go_memory_limit
from quorumkit.engines.bft.bridge.earlier_blocks import EarlierBlocks
from quorumkit.engines.bft.bridge.engine_api import (
    ACCESS_LIST,
    BEACON_ROOT,
    GETH_RETRY,
    SLOT,
    ExecutionError,
    Geth,
    GethGoneError,
    Head,
    NewStartError,
    Payload,
    Verdict,
    beacon_root,
    max_gas_for_free,
    prev_randao,
)
from quorumkit.engines.bft.bridge.fork_schedule import ForkSchedule
from quorumkit.engines.bft.bridge.gas_limit import follow_voted_gas_limit
from quorumkit.engines.bft.bridge.grant import Grant
from quorumkit.engines.bft.bridge.permissions import Permissions
from quorumkit.engines.bft.bridge.pool_content import usable_pending
from quorumkit.engines.bft.bridge.recovery import BlockStore, activate_head, check_geth, first_head, is_ahead, restore
from quorumkit.engines.bft.bridge.state_sync import PROVABLE_AFTER, Newer, fetch_state, no_newer
from quorumkit.engines.bft.committed import EARLIER_BLOCKS, CommittedFile
from quorumkit.engines.bft.validators.validator_contract import may_have_updates, updates_filter, validator_updates
from quorumkit.errors import RpcError
from quorumkit.ethereum.rpc import expecting
from quorumkit.model.stores import ANY_NODE, repair_command
from quorumkit.util.reporting import LogFunction

T = TypeVar("T")

_HEARTBEAT = 60.0  # seconds; geth warns if it receives no consensus message for two minutes
_MAX_ATTEMPTS = 3
_SNAPSHOT_TIMEOUT = 120.0  # seconds without any progress


class Execution:
    """Operations on one node's geth. Reconnects whenever geth has restarted."""

    def __init__(
        self,
        ipc: Path,
        *,
        store: BlockStore,
        remembered: Path,
        log: LogFunction,
        free_gas: bool = True,
        newer: Newer = no_newer,
        period: float = 1.0,
        permissions: Permissions | None = None,
        forks: ForkSchedule | None = None,
        grant: Grant | None = None,
        start_height: int = 0,
    ) -> None:
        """Creates the interface. `remembered` is a file in CometBFT's data directory (see `committed.py`).
        `period` is the time between blocks in seconds."""
        self._size = BlockSize(period, go_memory_limit(os.environ.get("GOMEMLIMIT", "")))  # geth inherits it
        self._permissions = permissions
        self._forks = forks
        self._grant = grant
        self._start_height = start_height
        self.last_block_was_full = False
        """Whether the last committed block had no room for further transactions."""
        self._own_block: asyncio.Task[None] | None = None
        """Executes the block that this node built last, while the other nodes check it."""
        self._newer = newer
        self._ipc = ipc
        self._store = store
        self._remembered = CommittedFile(remembered)
        self._earlier = EarlierBlocks(remembered.with_name(EARLIER_BLOCKS.name), log)
        self._log = log
        self._free_gas = free_gas
        self._geth: Geth | None = None
        self._connecting = asyncio.Lock()
        self._head: Head | None = None
        self._last_retain_check = 0
        self._head_sent_at = 0.0
        """Time when geth was last told its head."""
        self._valid: tuple[Geth, Payload] | None = None
        """The last payload that geth executed, and the connection on which it did so."""
        self._orphaned_head: Head | None = None
        """geth's newest block when CometBFT started with an empty database. Up to this block, the node only accepts
        others' decided blocks and proposes none: if all nodes lost CometBFT's database, geth's chain is the only copy
        left."""

    @property
    def head(self) -> Head:
        """The last committed block."""
        if self._head is None:
            raise RuntimeError("not started")
        return self._head

    @property
    def block_gas(self) -> int:
        """Gas that nodes should take in for the next block."""
        return self._size.expected

    async def start(self) -> Head:
        """Waits for geth, and restores it to the last committed block as far as possible without CometBFT. Returns
        geth's head; CometBFT then replays all later heights.

        Raises:
            ExecutionError: geth is too old, or lacks blocks that neither CometBFT can replay nor a peer has.
        """
        async with self._connecting:
            await self.close()
            self._geth, head = await self._connect(self._first_head)
            self._head = head
        await self._read_fork_time()
        return head

    async def newest(self) -> Head:
        """Returns geth's newest block, which is not the committed one while geth fetches blocks."""
        return await self._query(Geth.head)

    async def close(self) -> None:
        if self._own_block is not None:
            self._own_block.cancel()
        if self._geth is not None:
            geth, self._geth = self._geth, None
            await geth.close()

    async def provable(self) -> Head | None:
        """Returns a recent block whose hash joining nodes can already verify, even if no further blocks are created
        (see `state_sync.py`)."""
        number = self.head.number - PROVABLE_AFTER
        block = await self._query(lambda geth: geth.at(number)) if number > 0 else None
        return block if block and block.height > self._start_height else None  # nobody signed earlier blocks

    async def lacks_state(self) -> bool:
        """Returns whether geth was interrupted while it fetched a state. It executes no blocks before it has one."""
        return self.head.number < await self._query(Geth.pivot)

    async def pending(self) -> int:
        """Returns the number of transactions that could be in a block now."""
        count = await self._query(Geth.pending)
        if time.monotonic() - self._head_sent_at > _HEARTBEAT:
            await self._query(lambda geth: geth.moves_to(self.head.hash))
            self._head_sent_at = time.monotonic()
        return count

    async def list_pending(self) -> set[str]:
        """Returns a line for each of these transactions, with its sender, nonce, recipient, gas and price."""
        pool = await self._query(lambda geth: geth.call("txpool_inspect"))
        with expecting("geth: txpool_inspect"):
            senders = pool["pending"].items()
            return {f"{sender} {nonce} {text}" for sender, own in senders for nonce, text in own.items()}

    async def requested_withdrawals(self) -> list[dict[str, str]]:
        """Returns the grant if this node was asked to propose it, and the next block may have it."""
        if self._grant is not None and self._grant.take_request():
            with contextlib.suppress(RpcError):  # the request is repeated
                return await self._allowed_withdrawals()
        return []

    async def _allowed_withdrawals(self) -> list[dict[str, str]]:
        grant = self._grant
        return await self._query(lambda geth: grant.allowed_after(geth, self.head.hash)) if grant else []

    async def build(
        self, *, timestamp: int, height: int, fee_recipient: str, wait: float, withdrawals: Sequence[Any] = ()
    ) -> Payload | None:
        """Builds a block after the committed one, from geth's pool; None if geth builds none.

        `wait` is the time in seconds for filling the block, for geth versions that do not report when they have
        finished.

        Raises:
            ExecutionError: geth cannot be restored to the committed block.
        """

        if self._has_more():
            return None
        is_amsterdam = self._is_amsterdam(timestamp)
        self._prepare_geth(timestamp, is_amsterdam=is_amsterdam)

        async def ask(geth: Geth) -> Payload | None:
            for _ in range(2):
                voted = await follow_voted_gas_limit(geth, self._permissions.rules) if self._permissions else None
                payload = await build(
                    geth,
                    self.head,
                    timestamp=timestamp,
                    height=height,
                    fee_recipient=fee_recipient,
                    wait=wait,
                    free_gas=self._free_gas,
                    size=self._size,
                    permissions=self._permissions,
                    is_amsterdam=is_amsterdam,
                    withdrawals=withdrawals,
                    voted_gas_limit=voted,
                )
                if payload is not None:
                    return payload
                await self._restore(geth)
            return None

        try:
            payload = await self._query(ask)
        except RpcError as error:
            self._log("ERROR", f"cannot build a block for height {height}: {error.message}")
            return None
        if payload is not None and payload.fields["transactions"] and self._geth is not None:
            await self._wait_for_own_block()
            self._own_block = asyncio.create_task(self._execute_own(self._geth, payload))
        return payload

    async def _execute_own(self, geth: Geth, payload: Payload) -> None:
        """Executes a block that geth has built, as geth does not store the result of building. If that fails, `take`
        executes the block again and reports the reason."""
        with contextlib.suppress(RpcError):
            await self._execute(geth, payload)

    async def _wait_for_own_block(self) -> None:
        if self._own_block is not None:
            await asyncio.wait({self._own_block})
            self._own_block = None

    async def validate(self, payload: Payload) -> str | None:
        """Returns the reason why geth finds a proposed block invalid; None if the block is valid.

        Raises:
            ExecutionError: geth lacks the committed block and cannot get it, so it cannot validate.
        """
        if await self._contradicts(payload):
            return "geth has another block with this number: CometBFT lost its database, and needs it from other nodes"
        if payload.is_amsterdam != self._is_amsterdam(payload.timestamp):
            return (
                f"the block {'follows' if payload.is_amsterdam else 'ignores'} Amsterdam, against the validators' vote"
            )
        self._prepare_geth(payload.timestamp, is_amsterdam=payload.is_amsterdam)
        try:
            verdict = await self._executed(payload)
            if not verdict.valid:
                return f"{verdict.status}: {verdict.reason or 'no reason given'}"
            return await self._broken_rule(payload)
        except RpcError as error:
            return error.message

    async def _broken_rule(self, payload: Payload) -> str | None:
        """Returns how a block that geth accepts breaks the network's own rules; None if it keeps them."""
        if payload.withdrawals and payload.withdrawals != await self._allowed_withdrawals():
            return "the block grants ether that the deployment of the rules contract does not need"
        if (permissions := self._permissions) is None:
            return None
        transactions = payload.fields["transactions"]
        return await self._query(lambda geth: permissions.first_problem(geth, payload.parent_hash, transactions))

    async def execute(self, payload: Payload) -> None:
        """Makes geth execute a decided block.

        Raises:
            ExecutionError: geth finds the block invalid, or the block does not follow the committed one. This node or
                its geth disagrees with the others, and must stop.
        """
        if payload.parent_hash != self.head.hash:
            raise ExecutionError(
                f"the validators decided block {payload.number} at height {payload.height} on {payload.parent_hash},"
                f" but this node's last block is {self.head.number}, {self.head.hash}"
            )
        if await self._contradicts(payload):
            raise ExecutionError(
                f"the others decided another block {payload.number} than this node has: they restarted the chain,"
                " or this node started from a wrong copy",
                hint=f"stop them and restore a backup; or, to discard this chain, {repair_command(ANY_NODE, 'chain')}",
            )
        self._prepare_geth(payload.timestamp, is_amsterdam=payload.is_amsterdam)
        await self._wait_for_own_block()
        if self._has_executed(payload):
            return
        try:
            verdict = await self._executed(payload)
        except RpcError as error:
            verdict = Verdict("INVALID", error.message)
        if not verdict.valid:
            raise ExecutionError(
                f"this node's geth finds block {payload.number} {payload.hash} {verdict.status.lower()}, but the"
                f" validators decided it at height {payload.height}: {verdict.reason or 'no reason given'}",
                hint="check whether this node runs another version of geth, or has a damaged disk",
            )

    async def commit(self, payload: Payload, height: int) -> None:
        """Makes an executed block geth's final head.

        Raises:
            ExecutionError: geth does not switch to the block.
        """
        # Write the file before geth commits: if geth is behind the file, it catches up; it must never be ahead.
        self._remembered.commit(height, payload.hash, parent=payload.parent_hash)
        head = Head(payload.number, payload.hash, payload.timestamp, payload.height)
        for _ in range(_MAX_ATTEMPTS):
            try:
                if await self._query(lambda geth: _moves_to(geth, head)):
                    self._head = head
                    if self._permissions:
                        self._permissions.committed(payload)
                    self.last_block_was_full = self._size.is_full(payload.gas_used)
                    self._head_sent_at = time.monotonic()
                    if self._forks:
                        self._forks.committed(payload)
                    await self._read_fork_time()
                    return
                self._log("WARN", f"geth did not switch to block {payload.number}: sending the block again")
                self._valid = None
                await self.execute(payload)
            except RpcError as error:
                self._log("WARN", f"block {payload.number}: {error.message}")
        raise ExecutionError(f"geth does not accept the decided block {payload.number} as its head")

    def commit_without_block(self, height: int) -> None:
        """Records a height without a block if it is the first after a snapshot. Until a height is recorded, the node
        counts as joining, and the next block may be days away."""
        if self._remembered.is_empty and self.head.height > self._start_height:
            self._remembered.commit(height, self.head.hash)

    async def validator_changes(self, payload: Payload) -> list[tuple[bytes, int]]:
        """Returns the validators' ed25519 keys whose voting power an executed block changes, with the new power (0
        removes the validator).

        Raises:
            ExecutionError: geth does not return the changes.
        """
        if not may_have_updates(payload.fields["logsBloom"]):
            return []
        try:
            logs = await self._query(lambda geth: geth.logs(updates_filter(payload.hash)))
            with expecting("geth: eth_getLogs"):
                return validator_updates(logs)
        except RpcError as error:
            raise ExecutionError(f"block {payload.number} may change the validators: {error.message}") from None

    async def retain_height(self, requested: int) -> int:
        """Returns the height below which CometBFT may delete blocks; 0 for no change. `requested` is the number of
        geth's blocks that CometBFT should keep."""
        head = self.head
        if head.height < self._last_retain_check + RETAIN_INTERVAL:
            return 0
        self._last_retain_check = head.height
        oldest = head.number - kept_blocks(requested)
        block = await self._query(lambda geth: geth.at(oldest)) if oldest > 0 else None
        height = (
            retain_height(oldest_kept=block.height, height=head.height)
            if block and block.height > self._start_height
            else 0
        )
        if height:
            # Write the file before CometBFT deletes blocks. If geth is further behind at the next start, the file shows
            # that CometBFT cannot help.
            self._remembered.drop_below(height)
        return height

    async def adopt(self, block_hash: str, *, timeout: float = _SNAPSHOT_TIMEOUT, every: float = 1.0) -> Head:
        """Makes geth fetch a decided block and its state from its peers (state sync), which may take long. The block
        becomes `head`. See `fetch_state` for `timeout` and `every`.

        Raises:
            ExecutionError: no peer has the block.
        """

        head = await self._query(lambda geth: fetch_state(geth, block_hash, self._newer, timeout=timeout, every=every))
        self._remembered.commit(head.height, head.hash, base=head.height + 1)
        self._head = head
        await self._query(self._keep_earlier_blocks)
        if self._forks:
            self._forks.committed(None)
        await self._read_fork_time()
        return head

    async def _read_fork_time(self) -> None:
        if (forks := self._forks) and forks.needs_reading(self.head):
            await self._query(lambda geth: forks.read(geth, self.head))

    def _is_amsterdam(self, timestamp: int) -> bool:
        return self._forks is not None and self._forks.is_amsterdam(self.head, timestamp)

    def _prepare_geth(self, timestamp: int, *, is_amsterdam: bool) -> None:
        if self._forks:
            self._forks.prepare_for(timestamp, is_amsterdam=is_amsterdam)

    def _has_executed(self, payload: Payload) -> bool:
        """Returns whether this geth already executed the block before the vote. If geth restarted unnoticed since,
        `commit` sends the block again. Blocks that may change validators are always executed again, as their logs are
        read before `commit`."""
        if self._valid is None or may_have_updates(payload.fields["logsBloom"]):
            return False
        geth, valid = self._valid
        return geth is self._geth and valid.is_same_block(payload)

    async def _executed(self, payload: Payload) -> Verdict:
        """Returns geth's verdict on a payload after the committed block. Restores that block first if geth lacks it."""

        async def ask(geth: Geth) -> Verdict:
            verdict = await self._execute(geth, payload)
            if verdict.valid or verdict.invalid:
                return verdict
            if payload.parent_hash != self.head.hash:
                return Verdict("INVALID", "it does not follow the committed block")
            await self._restore(geth)
            verdict = await geth.execute(payload)
            if verdict.valid or verdict.invalid:
                return verdict
            # geth's head fell back to the first block while later blocks still exist, or geth lost its state. It then
            # switches to snap sync regardless of its flags, and accepts no payload until it is restarted with a head.
            raise NewStartError("geth has the last block but does not execute new ones (snap sync): restarting geth")

        await self._wait_for_own_block()
        return await self._query(ask)

    async def _execute(self, geth: Geth, payload: Payload) -> Verdict:
        """Executes a payload, and measures the time."""
        began = time.monotonic()
        verdict = await geth.execute(payload)
        if verdict.valid:
            self._valid = geth, payload
            self._size.measure(payload.gas_used, time.monotonic() - began)
            if self._size.needs_heap(payload.gas_used):
                with contextlib.suppress(RpcError), expecting("geth: debug_memStats"):  # the block is valid anyway
                    memory = await geth.call("debug_memStats")
                    if self._size.measure_heap(memory["HeapAlloc"], memory["NumGC"]):
                        self._log("WARN", "geth is near its memory limit: proposing smaller blocks while that lasts")
        return verdict

    def _has_more(self) -> bool:
        """Returns whether geth still has blocks that CometBFT lost and has not received again."""
        return self._orphaned_head is not None and self.head.number < self._orphaned_head.number

    async def _contradicts(self, payload: Payload) -> bool:
        """Returns whether the block differs from geth's own block of that number, which CometBFT lost."""
        if not self._has_more():
            return False
        own = await self._query(lambda geth: geth.at(payload.number))
        return own is not None and own.hash != payload.hash

    async def _restore(self, geth: Geth) -> None:
        if self._has_more() and await is_ahead(geth, self.head):
            return
        await restore(geth, self._store, self.head, self._log)

    async def _query(self, operation: Callable[[Geth], Awaitable[T]]) -> T:
        """Runs an operation on geth, and repeats it if geth stops before it has answered. So an operation may run
        twice."""
        while True:
            geth = await self._connected()
            try:
                return await operation(geth)
            except GethGoneError as error:
                self._log("WARN", f"{error.message}: the bridge is waiting for geth")
                if self._geth is geth:
                    await self.close()

    async def _connected(self) -> Geth:
        async with self._connecting:
            if self._geth is None:
                self._geth, _ = await self._connect(self._restore_after_restart)
            return self._geth

    async def _connect(self, prepare: Callable[[Geth], Awaitable[T]]) -> tuple[Geth, T]:
        """Connects to geth as soon as possible. Returns the connection, and the result of `prepare`."""
        while True:
            with contextlib.suppress(GethGoneError):
                geth = await Geth.connect(self._ipc)
                try:
                    await check_geth(geth, free_gas=self._free_gas)
                    return geth, await prepare(geth)
                except BaseException:
                    await geth.close()
                    raise
            await asyncio.sleep(GETH_RETRY)

    async def _first_head(self, geth: Geth) -> Head:
        remembered = self._remembered
        try:
            if self._forks:
                await self._forks.start(geth)
            await self._give_earlier_blocks(geth)
            head = await first_head(
                geth, remembered.last, nothing_yet=remembered.is_first, log=self._log, start_height=self._start_height
            )
        except RpcError as error:
            raise _permanent_error(error) from None
        if remembered.is_first:
            # CometBFT is about to create its database. Only now is it known that there was none.
            remembered.commit(self._start_height, head.hash, base=self._start_height + 1)
        if remembered.last is not None and remembered.last.height == self._start_height:
            self._orphaned_head = await geth.head()
        await self._keep_earlier_blocks(geth)
        return head

    async def _keep_earlier_blocks(self, geth: Geth) -> None:
        if last := self._remembered.last:
            await self._earlier.keep(geth, last, start_height=self._start_height)

    async def _give_earlier_blocks(self, geth: Geth) -> None:
        if (last := self._remembered.last) and not self._remembered.is_first:
            await self._earlier.give_back(geth, last)

    async def _restore_after_restart(self, geth: Geth) -> None:
        """Restores geth after it restarted while consensus continued."""
        await activate_head(geth)
        try:
            await self._give_earlier_blocks(geth)
            await self._restore(geth)
        except RpcError as error:
            raise _permanent_error(error) from None


def _permanent_error(error: RpcError) -> Exception:
    """Converts an error of geth during a start to an error that stops the node, as geth would refuse again."""
    return error if isinstance(error, GethGoneError) else ExecutionError(error.message)


async def _moves_to(geth: Geth, block: Head) -> bool:
    """Sets a committed block as geth's head. Returns whether geth is at that block, or was ahead of it."""
    return await geth.moves_to(block.hash) or await is_ahead(geth, block)


# Building blocks for proposals.


MAX_BYTES = 2 * 2**20
"""Maximum size of a block's transactions: 20,000 transfers. geth allows up to 8 MiB, but validators need several
seconds to distribute and check such blocks, and any sender of transactions could fill every block."""

_MAX_REBUILDS = 3
"""Number of further builds while a block is empty although transactions wait. geth's time for building
(`--miner.recommit`) can pass before it adds the first transaction: its pool is locked while it removes the transactions
of a large block."""

_MAX_ACCESS_LIST = 8 * 2**20
"""Maximum size of a block's access list, so that the block fits into a proposal. The reads of one transaction fill at
most 256 KiB, and the code that it creates at most 2.7 MiB."""


async def build(
    geth: Geth,
    parent: Head,
    *,
    timestamp: int,
    height: int,
    fee_recipient: str,
    wait: float,
    size: BlockSize,
    free_gas: bool = False,
    permissions: Permissions | None = None,
    is_amsterdam: bool = False,
    withdrawals: Sequence[Any] = (),
    voted_gas_limit: int | None = None,
) -> Payload | None:
    """Builds a payload after `parent`, which must be geth's head; None if geth has another head.

    `wait` is the time for geth versions that do not report when a block is full. The payload has at most `MAX_BYTES` of
    transactions, about the gas that `size` allows, and with `free_gas` so little gas that gas remains free
    (`engine_api.max_gas_for_free`).

    Raises:
        RpcError: geth refused.
    """
    root = beacon_root(height)
    attributes: dict[str, Any] = {
        "timestamp": hex(timestamp),
        "prevRandao": prev_randao(parent.hash, height),
        "suggestedFeeRecipient": fee_recipient,
        "withdrawals": [*withdrawals],
        BEACON_ROOT: root,
        **({SLOT: hex(height)} if is_amsterdam else {}),
    }
    if (await geth.head()).hash != parent.hash:
        return None
    envelope = await geth.build_now(parent.hash, attributes)
    envelope = envelope or await _build_in(wait, geth, parent, attributes, voted_gas_limit)
    for _ in range(_MAX_REBUILDS):
        if envelope is None or envelope["executionPayload"]["transactions"] or not await geth.pending():
            break
        envelope = await geth.build_now(parent.hash, attributes) or envelope
    chosen = envelope["executionPayload"]["transactions"] if envelope else []
    if permissions and await permissions.first_problem(geth, parent.hash, chosen):
        # Forbidden transactions may have displaced allowed ones.
        chosen = await usable_pending(geth, parent.hash, permissions)
        envelope = await _built_from(chosen, geth, parent, attributes)
    envelope = envelope and await _within_limits(envelope, geth, parent, attributes, size, free_gas=free_gas)
    if envelope and chosen and not envelope["executionPayload"]["transactions"]:
        # The pool's first transaction alone would end free gas, and keep all others out of every block.
        max_gas = max_gas_for_free(int(envelope["executionPayload"]["gasLimit"], 16))
        chosen = await usable_pending(geth, parent.hash, permissions, max_gas)
        envelope = await _built_from(chosen, geth, parent, attributes)
        envelope = envelope and await _within_limits(envelope, geth, parent, attributes, size, free_gas=free_gas)
    if envelope is None:
        return None
    fields = envelope["executionPayload"] | {BEACON_ROOT: root}
    payload = Payload(fields=fields, requests=tuple(envelope.get("executionRequests") or ()), mark=float(timestamp))
    if payload.parent_hash != parent.hash:
        return None
    return payload


async def _built_from(
    transactions: list[str], geth: Geth, parent: Head, attributes: dict[str, Any]
) -> dict[str, Any] | None:
    """Returns a block with these transactions, or with as many of the first ones as can run."""
    while True:
        try:
            return await geth.build_now(parent.hash, attributes, transactions)
        except RpcError as error:  # one transaction that cannot run, or does not fit, fails the whole call
            if isinstance(error, GethGoneError) or not transactions:
                raise
        transactions = transactions[: len(transactions) // 2]


async def _within_limits(
    envelope: dict[str, Any], geth: Geth, parent: Head, attributes: dict[str, Any], size: BlockSize, *, free_gas: bool
) -> dict[str, Any] | None:
    """Returns the block with only as many of its first transactions as allowed. The others stay in the pool for later
    blocks."""
    while True:
        block = envelope["executionPayload"]
        transactions, used, max_gas = block["transactions"], int(block["gasUsed"], 16), int(block["gasLimit"], 16)
        if free_gas:
            max_gas = max_gas_for_free(max_gas)
        count = min(fitting_count(transactions, used, max_gas), size.fitting_count(len(transactions), used))
        if len(block.get(ACCESS_LIST, "")) // 2 > _MAX_ACCESS_LIST:
            count = min(count, len(transactions) // 2)
        if count == len(transactions):
            return envelope
        smaller = await geth.build_now(parent.hash, attributes, transactions[:count])
        if smaller is None:  # this geth cannot build blocks from given transactions
            return envelope if used <= max_gas else None
        envelope = smaller


def fitting_count(transactions: Sequence[str], used: int, max_gas: int) -> int:
    """Returns how many of a block's first transactions may stay in it, given the gas that all of them `used`. Pure."""
    sizes = accumulate(len(one) // 2 for one in transactions)
    fit = sum(size <= MAX_BYTES for size in sizes)
    if used <= max_gas:
        return fit
    return min(fit, len(transactions) - 1, len(transactions) * max_gas // used)


async def _build_in(
    wait: float, geth: Geth, parent: Head, attributes: dict[str, Any], voted_gas_limit: int | None
) -> dict[str, Any] | None:
    """Builds a block with the standard Engine API. geth returns its current result, which is an empty block until the
    first full block is ready. It does not build again for the same attributes."""
    if SLOT in attributes:  # from Amsterdam on, this API requires a target, which replaces geth's own
        header = await geth.call("eth_getHeaderByHash", parent.hash)
        with expecting("geth: eth_getHeaderByHash"):
            attributes = attributes | {"targetGasLimit": hex(voted_gas_limit or int(header["gasLimit"], 16))}
    verdict = await geth.forkchoice(parent.hash, attributes=attributes)
    if not verdict.valid:
        raise RpcError(f"geth: no payload: {verdict.status} ({verdict.reason})")
    if verdict.payload_id is None:
        return None
    await asyncio.sleep(wait)
    return await geth.built(verdict.payload_id, is_amsterdam=SLOT in attributes)


# Number of decided blocks that CometBFT must keep.


MIN_KEPT_BLOCKS = 1000
"""Minimum number of blocks to keep. A killed geth loses up to 131 blocks, as the state on disk is 128 blocks behind its
head (measured with the path scheme and --cache.gc 0), and CometBFT sends it these again. The rest is for nodes that
were offline for a while."""

RETAIN_INTERVAL = 32
"""Number of heights between two updates of CometBFT's limit, as each update queries geth for a block."""


def kept_blocks(requested: int) -> int:
    """Returns how many of geth's blocks CometBFT must be able to replay, if it should keep the last `requested`
    blocks."""
    return max(requested, MIN_KEPT_BLOCKS)


def retain_height(*, oldest_kept: int, height: int) -> int:
    """Returns the lowest height that CometBFT keeps; 0 to keep all.

    `oldest_kept` is the consensus height at which the oldest geth block to keep was decided. A fixed number of heights
    below `height` would not work: there can be any number of heights without a block in geth, and geth's losses are
    counted in its own blocks.
    """
    return min(oldest_kept, height) if oldest_kept > 1 else 0
