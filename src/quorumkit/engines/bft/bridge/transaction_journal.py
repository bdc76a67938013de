"""Stores acknowledged transactions on disk until they are in a block.

geth's notifications about its pool are written to disk as they arrive, and transactions that are in no block after
some time are sent to geth again, which accepts them if it lost them.

The sender of a transaction gets its hash once the transaction is in geth's pool, and a moment later it is in this
journal. In that moment (a millisecond or less on an idle machine) it can be lost to `kill -9` of both processes. geth
does not send a notification for a transaction that waits for an earlier one of its account, so these are queried; the
JSON-RPC server covers an overflow of geth's queue before that query. They expire in the journal as they do in geth.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import os
import time
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, TypeVar

import orjson

from quorumkit.engines.bft.bridge.engine_api import GETH_RETRY, Geth, geth_rpc
from quorumkit.engines.bft.bridge.permissions import Permissions
from quorumkit.engines.bft.bridge.pool_transaction import PoolTransaction, expired
from quorumkit.engines.bft.client_arguments import DEFAULT_LIFETIME, pool_lifetime
from quorumkit.engines.bft.cometbft_files import GETH_IPC
from quorumkit.errors import RpcError
from quorumkit.ethereum.accounts import TRANSFER_GAS
from quorumkit.ethereum.rpc import IpcRpc, expecting
from quorumkit.util.files import SECRET_MODE, private_directory, remove_leftovers, write_atomic
from quorumkit.util.reporting import LogFunction
from quorumkit.util.tasks import run_in_thread
from quorumkit.util.unix_sockets import short_socket_path

if TYPE_CHECKING:
    from quorumkit.engines.process_spec import TaskContext


T = TypeVar("T")

_BUSY_INTERVAL, _IDLE_INTERVAL = 0.5, 5.0
"""Seconds between queries for transactions that wait for others: while there are new transactions, and otherwise."""
_MAX_QUERIED_POOL = 250
"""Maximum number of transactions of unknown size in one query. If each has the maximum size, the response reaches the
size limit."""
_MAX_TRANSACTION_BYTES = 128 * 2**10
_TRANSFER_BYTES, _GAS_PER_BYTE = 400, 4
"""Size that a transaction without data counts as in a query, and the lowest cost of data."""
_MAX_TIME_SHARE = 0.05
"""Maximum share of time for these queries, and for processing a journal that is full again at once. Both are expensive
if somebody fills the pool with large transactions, and consensus uses the same processor."""
_SETTLED_AFTER = 10.0  # seconds after which most transactions are in a block
_SHORT_DELAY, _MAX_RESEND_DELAY, _GROWTH = 1.0, 60.0, 1.5
"""Seconds until a restarted geth first gets its lost transactions again, and maximum time between two attempts."""
_MAX_REFUSALS = 200
"""Number of times that geth may reject a transaction before it is dropped: more than three hours of running time."""
_LAST_LINES_TIMEOUT = 0.5  # seconds
_BATCH_SIZE = 500  # requests
_BATCH_BYTES = 4 * 2**20


async def serve(context: TaskContext, listeners: Collection[Callable[[bytes], None]]) -> None:
    """Stores the transactions of the node in `context` until it is cancelled. Cancel it only after geth has stopped: if
    all nodes stop at the same time, no other node has the last acknowledged transactions."""
    context.ready()
    lifetime = pool_lifetime(context.record().engine.client_arguments)
    permissions = Permissions(context.record().chain_id)
    await TransactionKeeper(context.directory, context.log, listeners, lifetime=lifetime, permissions=permissions).run()


class _PoolSubscription(asyncio.Protocol):
    """Subscribes to geth's pool, and writes all received data at once."""

    def __init__(self, write: Callable[[bytes], None]) -> None:
        self._write = write
        self.lost = asyncio.Event()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        request = {"jsonrpc": "2.0", "id": 1, "method": "eth_subscribe", "params": ["newPendingTransactions", True]}
        transport.write(orjson.dumps(request) + b"\n")

    def data_received(self, data: bytes) -> None:
        self._write(data)

    def connection_lost(self, exc: Exception | None) -> None:
        self.lost.set()


class TransactionKeeper:
    """Maintains the journal of one geth's pool, and sends lost transactions to that geth again."""

    def __init__(
        self,
        directory: Path,
        log: LogFunction,
        listeners: Collection[Callable[[bytes], None]] = (),
        *,
        lifetime: float = DEFAULT_LIFETIME,
        permissions: Permissions | None = None,
    ) -> None:
        """Creates the task. `directory` is the node's directory. The `listeners` receive geth's notifications too.
        `lifetime` is the time in seconds after which geth drops transactions that wait for an earlier nonce."""
        self._lifetime = lifetime
        self._permissions = permissions
        self._ipc = directory / GETH_IPC
        self._directory = directory / JOURNAL
        self._log = log
        self._listeners = listeners
        self._changes = asyncio.Event()
        self._fails = False

    async def run(self) -> None:
        """Stores transactions until it is cancelled. If the disk cannot be written, reports that and continues."""
        while True:
            try:
                await self._follow(Journal(self._directory))
            except RpcError:
                await asyncio.sleep(GETH_RETRY)  # geth is starting or stopping, which the node program reports
            except OSError as error:
                self._report_failure(error)
                await asyncio.sleep(_IDLE_INTERVAL)  # writing resumes once there is space
            except Exception as error:
                # Unexpected errors must not stop the node, as consensus does not need the journal.
                self._log("ERROR", f"journal of transactions: {type(error).__name__}: {error}")
                await asyncio.sleep(_MAX_RESEND_DELAY)

    def _report_failure(self, error: OSError) -> None:
        if not self._fails:
            self._log("WARN", f"pending transactions cannot be stored on disk: {error}")
        self._fails = True

    async def _follow(self, journal: Journal) -> None:
        """Writes geth's notifications to the journal while geth runs."""

        def write(data: bytes) -> None:
            try:
                journal.append(data)
            except OSError as error:
                self._report_failure(error)
            self._changes.set()
            for listener in self._listeners:
                listener(data)

        try:
            with short_socket_path(self._ipc) as name:
                listening, subscription = await asyncio.get_running_loop().create_unix_connection(
                    lambda: _PoolSubscription(write), name
                )
        except OSError as error:
            raise RpcError(f"geth: {error}") from None
        try:
            async with await geth_rpc(self._ipc) as geth:
                await self._keep(geth, journal, subscription)
        finally:
            # A geth that stops closes its connections one by one, and may have acknowledged more transactions than it
            # has reported.
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_LAST_LINES_TIMEOUT):
                    await subscription.lost.wait()
            listening.abort()
            journal.rotate()

    async def _keep(self, geth: IpcRpc, journal: Journal, subscription: _PoolSubscription) -> None:
        last_query = time.time()
        noted = await _pool_of(geth) or {}
        self._note(noted.values())  # transactions from before the subscription
        next_query = next_processing = 0.0
        pause = _SHORT_DELAY
        due = time.monotonic() + pause
        while not subscription.lost.is_set():
            began = time.monotonic()
            if began >= due or (journal.is_full and began >= next_processing):
                try:
                    waiting = await self._process(geth, journal)
                except OSError as error:  # the journal is unchanged
                    self._report_failure(error)
                    waiting = 1
                next_processing = time.monotonic() + (time.monotonic() - began) / _MAX_TIME_SHARE
                pause = min(pause * _GROWTH, _MAX_RESEND_DELAY) if waiting else _SETTLED_AFTER
                due = time.monotonic() + pause if waiting else math.inf
            if self._changes.is_set():
                self._changes.clear()
                due = min(due, time.monotonic() + _SETTLED_AFTER)
                await asyncio.sleep(_BUSY_INTERVAL)
            else:
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(min(_IDLE_INTERVAL, max(due - time.monotonic(), 0))):
                        await self._changes.wait()
            began = time.monotonic()
            if began >= next_query:
                # New transactions count from the previous query, so that they never expire later here than in geth.
                since, last_query = last_query, time.time()
                queued = await _queued_in(geth, since)
                if new := queued.keys() - noted.keys():
                    self._note([queued[name] for name in new])
                    self._changes.set()
                noted = queued
                next_query = time.monotonic() + (time.monotonic() - began) / _MAX_TIME_SHARE

    def _note(self, several: Collection[PoolTransaction]) -> None:
        try:
            note(self._directory, several)
        except OSError as error:
            self._report_failure(error)

    async def _process(self, geth: IpcRpc, journal: Journal) -> int:
        """Sends transactions that are in no block to geth again. Returns their number. Waits while geth fetches blocks
        or a state: until then, it knows no nonces, or old ones."""
        if await _is_fetching(geth):
            return 1
        journal.rotate()
        senders = sorted(await run_in_thread(journal.senders))
        # Query the pool's nonces first, so that transactions which get into a block meanwhile do not count as lost.
        pooled = await _next_nonces(geth, senders, "pending")
        waiting = await run_in_thread(journal.waiting, await _next_nonces(geth, senders, "latest"))
        kept = [one for one in waiting if one.nonce < pooled[one.sender]]
        others = await self._allowed(geth, [one for one in waiting if one.nonce >= pooled[one.sender]])
        lost = await _missing_in(geth, others)
        given_up = lost & expired(others, before=time.time() - self._lifetime)
        refused = await _offer(geth, [one for one in others if one.hash in lost and one.hash not in given_up])
        for one in others:
            if one.hash in refused:
                kept += [one.refused(time.time())] if one.refusals < _MAX_REFUSALS else []
            elif one.hash not in given_up:
                kept.append(one)
        await run_in_thread(journal.replace_kept, kept)
        self._fails = False
        if given_up:
            self._log("INFO", f"dropped transactions that could not run for {self._lifetime:g} s: {len(given_up)}")
        taken = len(lost) - len(given_up) - len(refused)
        if taken:
            self._log("INFO", f"sent transactions to geth again that it had lost: {taken}")
        return len(kept)

    async def _allowed(self, geth: IpcRpc, transactions: list[PoolTransaction]) -> list[PoolTransaction]:
        """Returns the transactions that account permissions allow. The others must not return to geth."""
        if self._permissions is None or not transactions:
            return transactions
        head = await Geth(geth).head()
        problems = await self._permissions.problems(geth, head.hash, [one.raw or "" for one in transactions])
        return [one for one, problem in zip(transactions, problems, strict=True) if problem is None]


async def _is_fetching(geth: IpcRpc) -> bool:
    progress = await geth.call("eth_syncing")
    with expecting("geth: eth_syncing"):
        return bool(progress) and int(progress["currentBlock"], 16) < int(progress["highestBlock"], 16)


async def _next_nonces(geth: IpcRpc, senders: Sequence[str], block: str) -> dict[str, int]:
    """Returns each sender's next nonce: in the chain (`latest`), or after the consecutive transactions in geth's pool
    (`pending`)."""
    nonces: dict[str, int] = {}
    for some in _batches(senders, len):
        counts = await geth.call_each("eth_getTransactionCount", [(sender, block) for sender in some])
        with expecting("geth: eth_getTransactionCount"):
            nonces |= {sender: int(count, 16) for sender, count in zip(some, counts, strict=True)}
    return nonces


async def _missing_in(geth: IpcRpc, transactions: Sequence[PoolTransaction]) -> set[str]:
    """Returns the hashes of the transactions that geth does not have."""
    missing: set[str] = set()
    for some in _batches(transactions, lambda one: len(one.raw or "")):
        known = await geth.call_each("eth_getRawTransactionByHash", [(one.hash,) for one in some])
        missing |= {one.hash for one, raw in zip(some, known, strict=True) if raw != one.raw}
    return missing


async def _offer(geth: IpcRpc, lost: Sequence[PoolTransaction]) -> set[str]:
    """Sends lost transactions to geth again. Returns the hashes of the transactions that geth rejects."""
    refused: set[str] = set()
    for some in _batches(lost, lambda one: len(one.raw or "")):
        answers = await geth.call_each("eth_sendRawTransaction", [(one.raw,) for one in some])
        refused |= {one.hash for one, answer in zip(some, answers, strict=True) if isinstance(answer, RpcError)}
    return refused


async def _pool_of(geth: IpcRpc) -> dict[str, PoolTransaction] | None:
    """Returns the transactions in geth's pool by hash; None if there are too many to query."""
    with expecting("geth: the transaction pool"):
        status = await geth.call("txpool_status")
        if int(status["pending"], 16) + int(status["queued"], 16) > _MAX_QUERIED_POOL:
            return None
        content: dict[str, dict[str, dict[str, Any]]] = await geth.call("txpool_content")
        return {
            one["hash"]: PoolTransaction.of(one, blocked_since=since)
            for part, since in (("queued", time.time()), ("pending", None))
            for of_account in content[part].values()
            for one in of_account.values()
        }


async def _queued_in(geth: IpcRpc, since: float) -> dict[str, PoolTransaction]:
    """Returns the transactions that wait for an earlier nonce, by hash, from a pool of any size. They count as blocked
    from the time `since`.

    geth returns all transactions of an account at once, so an account is left out if they may exceed one response.
    Accounts with the least data come first, until the journal could keep no more.
    """
    found: dict[str, PoolTransaction] = {}
    with expecting("geth: the transaction pool"):
        if not int((await geth.call("txpool_status"))["queued"], 16):
            return found
        summaries = await geth.call("txpool_inspect")
        sizes = {
            account: sum(map(_max_size, [*queued.values(), *summaries["pending"].get(account, {}).values()]))
            for account, queued in summaries["queued"].items()
        }
        accounts = [account for account, size in sizes.items() if size <= _MAX_QUERIED_POOL * _MAX_TRANSACTION_BYTES]
        room = MAX_KEPT_BYTES
        for some in _batches(sorted(accounts, key=sizes.__getitem__), sizes.__getitem__):
            for content in await geth.call_each("txpool_contentFrom", [(account,) for account in some]):
                queued = content["queued"].values()
                found |= {one["hash"]: PoolTransaction.of(one, blocked_since=since) for one in queued}
                room -= len(orjson.dumps(content))
            if room < 0:
                break
    return found


def _max_size(summary: str) -> int:
    """Returns the size in bytes that a transaction can have with its gas limit. `summary` is a line of
    `txpool_inspect`, which contains `0 wei + 21000 gas`."""
    gas = int(summary.partition(" + ")[2].partition(" gas")[0])
    return min(_TRANSFER_BYTES + max(gas - TRANSFER_GAS, 0) // _GAS_PER_BYTE, _MAX_TRANSACTION_BYTES)


def _batches(items: Sequence[T], size: Callable[[T], int]) -> Iterator[Sequence[T]]:
    """Splits the items into batches for one request each."""
    first, bytes_ = 0, 0
    for index, item in enumerate(items):
        bytes_ += size(item)
        if index - first == _BATCH_SIZE or (bytes_ > _BATCH_BYTES and index > first):
            yield items[first:index]
            first, bytes_ = index, size(item)
    if items:
        yield items[first:]


# Stops a geth without losing transactions.
#
# geth acknowledges transactions from its start until it stops: also before the journal listens to it, and some
# milliseconds before it reports them. A geth that stops repeatedly because CometBFT fails runs for only a tenth of a
# second. If all nodes stop together, no other node has its last transactions.


_NOTIFIED_TIMEOUT = 0.4
"""Time in which geth reports its last transactions to the journal, in seconds, if its pool is too large to be
queried."""


async def store_pool_at_stop(context: TaskContext) -> None:
    """Stores geth's pool when it is cancelled. Cancel it after the JSON-RPC server has stopped, and before geth."""
    context.ready()
    try:
        await asyncio.Event().wait()
    finally:
        await store_pool(context.directory)


async def store_pool(directory: Path) -> None:
    """Returns once the transactions of the node's geth are in the journal. Does nothing if geth has stopped already."""
    with contextlib.suppress(RpcError, OSError):
        async with await geth_rpc(directory / GETH_IPC) as geth:
            pool = await _pool_of(geth)
            if pool is None:
                pool = await _queued_in(geth, time.time())
                await asyncio.sleep(_NOTIFIED_TIMEOUT)
            note(directory / JOURNAL, pool.values())


# The journal on disk: acknowledged transactions that are not in a block yet.
#
# geth keeps its pool only in memory. Its own journal (`--txpool.journal`) works only without `--txpool.nolocals`. But
# then geth reports success for transactions that its pool rejects, and stores them without limit, in memory and on disk
# (core/txpool/locals). So this journal replaces it: notifications are appended unprocessed, and processed later, when
# most of the transactions are in blocks.
#
# The journal does not sync the disk: written data survives the end of all processes, but not a power failure.


JOURNAL: Final = Path("data/transactions")
"""Path below the node's directory."""

MAX_NEW_BYTES: Final = 16 * 2**20
"""Maximum size of unprocessed notifications, in bytes; ten thousand transfers need 7 MB."""
MAX_KEPT_BYTES: Final = 32 * 2**20
"""Maximum size after processing, in bytes. The largest transactions are dropped first: all small transactions that fit
into geth's pool fit here too, so that nobody can displace them with large ones."""

_unwritten_lines: defaultdict[Path, bytearray] = defaultdict(bytearray)
"""Complete lines that could not be written to a full disk, by the journal's directory. The full disk may stop geth on
all nodes at once, and with it the journal's task, so the lines are kept as long as the node program runs."""


class Journal:
    """Files of the journal, in their own directory: `kept` has the processed transactions, and the files `told.N` have
    new notifications (`N` grows with time)."""

    def __init__(self, directory: Path) -> None:
        """Opens the journal.

        Raises:
            OSError: the directory cannot be written.
        """
        self._directory = private_directory(directory)
        remove_leftovers(directory)
        self._kept_file = directory / "kept"
        self._file: int | None = None
        self._size = 0
        self._complete_size = 0
        """Position after the last complete line in the open file."""
        self._unwritten = bytearray()
        """Data to write next: the start of an incomplete line, or data that the disk rejected."""
        self._closed: list[Path] = []
        self._processed_size = 0
        """Size of the unwritten lines at the last `rotate`."""

    @property
    def is_full(self) -> bool:
        """Whether new notifications are dropped until the existing ones are processed."""
        return self._size + len(self._unwritten) + len(_unwritten_lines[self._directory]) >= MAX_NEW_BYTES

    def append(self, data: bytes) -> None:
        """Writes data from geth, in pieces of any size. Drops it if the journal is full.

        Raises:
            OSError: the disk is full, or another error occurred. The data is kept in memory until there is space.
        """
        if self.is_full:
            return
        self._unwritten += data
        if self._file is None:
            self._file = os.open(_new_file(self._directory), os.O_RDWR | os.O_CREAT | os.O_APPEND, SECRET_MODE)
        written = os.write(self._file, self._unwritten)
        if (end := self._unwritten.rfind(b"\n", 0, written)) >= 0:
            self._complete_size = self._size + end + 1
        self._size += written
        del self._unwritten[:written]

    def rotate(self) -> None:
        """Starts a new file, so that the earlier files can be processed.

        Raises:
            OSError: the disk fails.
        """
        was_full = self.is_full  # then the rest of the last line was dropped
        if self._file is not None:
            file, self._file = self._file, None
            self._unwritten[:0] = os.pread(file, self._size - self._complete_size, self._complete_size)
            self._size = self._complete_size = 0
            os.close(file)
        end = self._unwritten.rfind(b"\n") + 1
        _unwritten_lines[self._directory] += self._unwritten[:end]
        self._unwritten = bytearray() if was_full else self._unwritten[end:]
        self._processed_size = len(_unwritten_lines[self._directory])
        self._closed = [self._kept_file, *sorted(self._directory.glob("told.*"))]

    def senders(self) -> set[str]:
        """Returns the senders of the transactions that existed at the last `rotate`. This method and the next two read
        and write megabytes, so run them in a thread; `append` may be called meanwhile."""
        return {one.sender for one in self._entries()}

    def waiting(self, nonces: Mapping[str, int]) -> list[PoolTransaction]:
        """Returns the transactions that can still get into a block, in the order of their arrival, with their raw form.
        `nonces` has each sender's next nonce in the chain: a transaction with a lower nonce is done, because it or
        another one has used that nonce."""
        waiting: dict[str, PoolTransaction] = {}
        notified: set[str] = set()
        for one in self._entries():
            if one.fields is not None:
                notified.add(one.hash)
            if (known := waiting.get(one.hash)) is not None:
                # A transaction is blocked from its first blocked entry until geth notifies that it can run. The file
                # with that notification may have been created before the file with the entry.
                if one.blocked_since is None or (known.blocked_since is None and one.hash not in notified):
                    waiting[one.hash] = replace(known, blocked_since=one.blocked_since)
            elif one.nonce >= nonces.get(one.sender, 0) and (whole := one.with_raw()):
                waiting[one.hash] = whole
        return list(waiting.values())

    def replace_kept(self, waiting: Sequence[PoolTransaction]) -> None:
        """Replaces all transactions that existed at the last `rotate` by these.

        Raises:
            OSError: the disk is full, or another error occurred.
        """
        kept = _within_size_limit(waiting)
        if kept:
            write_atomic(self._kept_file, b"".join(one.line for one in kept), mode=SECRET_MODE, durable=False)
        del _unwritten_lines[self._directory][: self._processed_size]
        for path in self._closed[1 if kept else 0 :]:
            path.unlink(missing_ok=True)

    def _entries(self) -> Iterator[PoolTransaction]:
        for path in self._closed:
            if path.exists():
                with path.open("rb") as lines:
                    yield from filter(None, map(PoolTransaction.read, lines))
        yield from filter(
            None,
            map(PoolTransaction.read, bytes(_unwritten_lines[self._directory][: self._processed_size]).splitlines()),
        )


def note(directory: Path, several: Collection[PoolTransaction]) -> None:
    """Adds transactions to the journal in that directory, even while another task writes there. Leaves out transactions
    of unknown types.

    Raises:
        OSError: the disk is full, or another error occurred. The transactions are kept in memory.
    """
    lines = b"".join(whole.line for one in several if (whole := one.with_raw()))
    try:
        if lines:
            write_atomic(_new_file(directory), lines, mode=SECRET_MODE, durable=False)
    except OSError:
        if len(_unwritten_lines[directory]) < MAX_NEW_BYTES:
            _unwritten_lines[directory] += lines
        raise


def _new_file(directory: Path) -> Path:
    """Returns the path of a new file."""
    return directory / f"told.{time.time_ns()}"


def _within_size_limit(waiting: Sequence[PoolTransaction]) -> list[PoolTransaction]:
    room, fit = MAX_KEPT_BYTES, set()
    for size, name in sorted((len(one.raw or ""), one.hash) for one in waiting):
        room -= size
        if room < 0:
            break
        fit.add(name)
    return [one for one in waiting if one.hash in fit]
