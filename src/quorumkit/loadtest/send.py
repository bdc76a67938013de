"""Signs transactions, sends them on schedule, and finds them in blocks.

The schedule does not depend on the nodes' speed (open loop). A slow connection catches up by sending all transactions
that are due with its next request. An account's transactions use one connection, in order, as a missing one would block
the later ones.

Public transactions are signed in advance. A private transaction is signed when it is due, after the node has taken its
payload: geth's nodes deliver the payload to the other party in that step, GoQuorum's in the next, and both count.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections import deque
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import takewhile
from typing import Any, Literal

from quorumkit.errors import NodeError, NotRunningError, RpcError
from quorumkit.ethereum.accounts import (
    TRANSFER_GAS,
    AccountKey,
    SignedTransaction,
    Transaction,
    contract_address,
    sign,
    sign_private,
)
from quorumkit.ethereum.contracts import storage_contract
from quorumkit.ethereum.rpc import HttpRpc, Rpc, expecting, final_block

CONNECTIONS = 4
"""Number of connections to each node."""
_METHOD, _PRIVATE_METHOD, _FILL = "eth_sendRawTransaction", "eth_sendRawPrivateTransaction", "eth_fillTransaction"
_BATCH = 100
"""Maximum transactions in one request; clients accept 1000."""
AHEAD = 10_000
"""Number of transactions to sign in advance."""
_SLICE = 10  # transactions to sign before other tasks run
_TAKEN = ("already known", "known transaction", "nonce too low")
"""Errors for a transaction that the client already has, such as after a repeated request."""
_LATER = ("pool is full", "underpriced", "in-flight transaction limit", "insufficient funds", "does not answer")
"""Errors after which a client may accept the transaction later: its pool is full (then also `underpriced`, as all pay
the same), it does not have the block that funded the account yet, or it restarts."""
_GAP = "wait for an earlier nonce"
"""Error for a transaction that cannot run, once the pool has no room for more of those. An account sends in order, so
one of its earlier transactions is missing."""
_GAP_TIMEOUT = 5.0  # seconds; a node returns lost transactions to its pool sooner
_NODE_AWAY = "the private contract's node could not be reached"
_ANSWER = 30.0  # seconds; time limit of a request
_LOOK = 0.05  # seconds between measurements of the sender's delay


@dataclass
class SenderDelay:
    """Measures whether the sender itself keeps up."""

    late: list[float] = field(default_factory=list)
    """Measured delays of this process, in seconds."""
    cpu: float = 0.0
    """CPU usage as a share of one core."""

    async def measure(self) -> None:
        """Measures how late this process is, until it is cancelled."""
        began, used = time.monotonic(), time.process_time()
        try:
            while True:
                before = time.monotonic()
                await asyncio.sleep(_LOOK)
                self.late.append(time.monotonic() - before - _LOOK)
        finally:
            self.cpu = (time.process_time() - used) / max(time.monotonic() - began, 1e-9)


class _Connection:
    """A connection to a node, which carries one request at a time."""

    def __init__(self) -> None:
        self.waiting: deque[SentTransaction] = deque()
        self.more = asyncio.Event()
        self._refused: dict[int, SentTransaction] = {}
        """First transaction that was refused for good, by account: later transactions cannot be included."""
        self._gaps: dict[int, tuple[int, float]] = {}
        """Nonce that a node refuses because of a gap before it, and since when, by account."""

    def refuse(self, transaction: SentTransaction, reason: str) -> None:
        """Records that a node has refused a transaction for good."""
        transaction.refused = reason
        self._refused.setdefault(transaction.account, transaction)

    def abandon(self, batch: list[SentTransaction]) -> None:
        """Ends the retries of transactions. Each leaves a gap in its account's nonces, so the account sends no more."""
        for one in batch:
            self.refuse(one, one.refused or "not sent, as an earlier payload was refused")
        self.unblocked(batch)

    def is_blocked(self, transaction: SentTransaction, now: float) -> bool:
        """Notes that a node lacks an earlier transaction of the account. Returns whether that has lasted too long."""
        nonce, since = self._gaps.get(transaction.account, (-1, now))
        if nonce != transaction.nonce:
            self._gaps[transaction.account] = transaction.nonce, (since := now)
        return now - since > _GAP_TIMEOUT

    def unblocked(self, batch: list[SentTransaction]) -> list[SentTransaction]:
        """Returns the transactions that can still be included, and gives the others their reason."""
        able = []
        for one in batch:
            first = self._refused.get(one.account)
            if first is None or one.nonce < first.nonce:
                able.append(one)
            elif one is not first:
                one.refused = f"blocked by a refused transaction of the account ({first.refused})"
        return able


class Sending:
    """Sends a load to nodes."""

    def __init__(self, nodes: Mapping[str, HttpRpc], transactions: Iterator[SentTransaction]) -> None:
        self._names: Sequence[str] = list(nodes)
        self._nodes = nodes
        self._transactions = transactions
        self._connections = [_Connection() for _ in range(CONNECTIONS * len(nodes))]
        self._began = 0.0
        self._all_signed = False
        self.sent: dict[str, SentTransaction] = {}
        """All sent transactions, by hash."""
        self.stopping = asyncio.Event()
        """Set to stop sending."""

    def now(self) -> float:
        """Seconds since the load began."""
        return time.monotonic() - self._began

    async def sign_ahead(self) -> int:
        """Signs the first transactions, and returns their number."""
        count = 0
        while count < AHEAD and not self._all_signed:
            count += self._sign(_SLICE)
            await asyncio.sleep(0)
        return count

    async def run(self, until: float) -> None:
        """Sends all transactions. `until` is the time limit for retries, in seconds."""
        self._began = time.monotonic()
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._sign_the_rest())
            for place, connection in enumerate(self._connections):
                tasks.create_task(self._serve(connection, place % len(self._names), until))

    def _sign(self, count: int) -> int:
        made = 0
        for one in self._transactions:
            connection = self._connections[one.account % len(self._connections)]
            connection.waiting.append(one)
            connection.more.set()
            made += 1
            if made == count:
                return made
        self._all_signed = True
        for connection in self._connections:
            connection.more.set()
        return made

    async def _sign_the_rest(self) -> None:
        while not self._all_signed and not self.stopping.is_set():
            if sum(len(connection.waiting) for connection in self._connections) < AHEAD:
                self._sign(_SLICE)
                await asyncio.sleep(0)
            else:
                await asyncio.sleep(_LOOK)
        for connection in self._connections:  # wake connections that wait for more transactions
            connection.more.set()

    async def _serve(self, connection: _Connection, node: int, until: float) -> None:
        while not self.stopping.is_set():
            if not connection.waiting:
                if self._all_signed:
                    return
                connection.more.clear()
                await connection.more.wait()
                continue
            first = connection.waiting[0].due
            if (early := first - self.now()) > 0:
                await self._sleep(early)
                continue
            batch: list[SentTransaction] = []
            now = self.now()
            while connection.waiting and connection.waiting[0].due <= now and len(batch) < _BATCH:
                batch.append(connection.waiting.popleft())
            await self._deliver(batch, connection, node, until)

    async def _sleep(self, seconds: float) -> None:
        try:
            async with asyncio.timeout(seconds):
                await self.stopping.wait()
        except TimeoutError:
            pass

    async def _deliver(self, batch: list[SentTransaction], connection: _Connection, node: int, until: float) -> None:
        """Sends a batch until nodes have accepted or refused each transaction, in order, as a gap in an account's
        nonces blocks later transactions."""
        now = self.now()
        for one in batch:
            one.sent = now
            self.sent[one.hash] = one
        give_up = now + until
        left = batch
        while True:
            for one in left:
                one.node, one.refused = self._names[node], None
            await self._sign_private(connection.unblocked(left), connection, node)
            left = connection.unblocked(left)
            signed = list(takewhile(lambda one: one.raw, left))
            again, node = await self._ask(signed, connection, node)
            left = again + left[len(signed) :]
            if not left:
                return
            if self.now() > give_up or self.stopping.is_set():
                connection.abandon(left)
                return
            await self._sleep(_PAUSE)

    async def _ask(
        self, batch: list[SentTransaction], connection: _Connection, node: int
    ) -> tuple[list[SentTransaction], int]:
        """Sends signed transactions to a node. Returns the transactions to retry, and the next node to try."""
        if not batch:
            return [], node
        method = _METHOD
        calls: list[list[Any]] = [[one.raw] for one in batch]
        if batch[0].private_for is not None:  # so are all of a load
            method, calls = _PRIVATE_METHOD, [[one.raw, {"privateFor": [one.private_for]}] for one in batch]
        try:
            answers = await self._nodes[self._names[node]].batch(method, calls, timeout=_ANSWER)
        except RpcError as error:
            for one in batch:
                one.refused = f"{_NODE_AWAY if one.private else 'no node could be reached'} ({error.message})"
            return batch, node if batch[0].private else (node + 1) % len(self._names)
        now = self.now()
        left: list[SentTransaction] = []
        waits: set[int] = set()
        for one, answer in zip(batch, answers, strict=True):
            text = answer.message.partition(f"{method}: ")[2] if isinstance(answer, RpcError) else ""
            if not text or any(word in text for word in _TAKEN):
                one.accepted, one.raw, one.private = now, "", None
            elif one.account not in waits and _GAP in text and connection.is_blocked(one, now):
                connection.refuse(one, text)
            elif one.account in waits or any(word in text for word in _LATER):
                one.refused = text
                waits.add(one.account)
                left.append(one)
            else:
                connection.refuse(one, text)
        return left, node

    async def _sign_private(self, batch: list[SentTransaction], connection: _Connection, node: int) -> None:
        """Gives the payloads of private transactions to a node, and signs the transactions that the node returns.

        A refused call stays unsigned for a retry: the parties took the contract's creation, so a party is only away.
        """
        unsigned = [(one, one.private) for one in batch if one.private and not one.raw]
        if not unsigned:
            return
        rpc = self._nodes[self._names[node]]
        try:
            answers = await rpc.batch(_FILL, [[call.request()] for _, call in unsigned], timeout=_ANSWER)
        except RpcError as error:
            for one, _ in unsigned:
                one.refused = f"{_NODE_AWAY} ({error.message})"
            return
        for (one, call), answer in zip(unsigned, answers, strict=True):
            if isinstance(answer, RpcError):
                one.refused = f"{one.node}: its transaction manager takes no payload: {answer.message}"
                if not call.transaction.to:
                    connection.refuse(one, one.refused)
                continue
            with expecting(f"{one.node}: {_FILL}"):
                signed, one.private_for = call.sign(answer["tx"])
            self.sent[signed.hash] = self.sent.pop(one.hash)
            one.hash, one.raw = signed.hash, signed.raw


# Finds when transactions are included in blocks, and when these are final.


_PAUSE = 0.2  # seconds before the next node is asked, where one cannot be
_SHORT_DELAY = 0.02  # seconds: a client calls a block final a moment after it has announced it
_AT_ONCE = 0.5  # seconds after which a block is not one that is final at once


@dataclass(frozen=True)
class Block:
    """Block that appeared since the test began."""

    number: int
    hash: str
    seen: float
    """Seconds after the load began."""
    ours: tuple[str, ...]
    """Hashes of the test's transactions in the block."""
    others: int
    """Number of other transactions in the block."""


class Blocks:
    """Blocks since the test began, added while `follow` runs."""

    def __init__(
        self,
        connect: Sequence[Callable[[], Awaitable[Rpc]]],
        sent: Mapping[str, SentTransaction],
        now: Callable[[], float],
        *,
        finality: bool,
    ) -> None:
        """`connect` opens a connection to each node that may be asked; `sent` is what is looked for, and is given the
        times. `finality`: the chain names blocks that are final."""
        self._connect = connect
        self._sent = sent
        self._now = now
        self._finality = finality
        self._newest: int | None = None
        self._final = 0
        self.found: dict[int, Block] = {}
        """By number."""
        self.changed = asyncio.Event()
        """Set with each block."""
        self._following = asyncio.Event()

    async def ready(self, timeout: float) -> None:
        """Waits until a node reports blocks.

        Raises:
            NodeError: no node does in time.
        """
        try:
            async with asyncio.timeout(timeout):
                await self._following.wait()
        except TimeoutError:
            raise NodeError("no node reports blocks", hint="see `quorumkit status`") from None

    async def follow(self) -> None:
        """Reads new blocks until it is cancelled."""
        place = 0
        while True:
            with contextlib.suppress(RpcError, NotRunningError):
                async with await self._connect[place]() as rpc, contextlib.aclosing(rpc.heads()) as heads:
                    async for number in heads:
                        await self._catch_up(rpc, number)
            place = (place + 1) % len(self._connect)
            await asyncio.sleep(_PAUSE)

    async def _catch_up(self, rpc: Rpc, head: int) -> None:
        if self._newest is None:
            self._newest = head
            self._following.set()
        for number in range(self._newest + 1, head + 1):
            if not await self._read_block(rpc, number):
                return
            self._newest = number
            self.changed.set()
        if self._finality:
            await self._settle(rpc, head)

    async def _read_block(self, rpc: Rpc, number: int) -> bool:
        """Reads a block, and earlier blocks again if another branch has replaced them. Returns False if the block is
        missing."""
        found = await rpc.call("eth_getBlockByNumber", hex(number), False)
        if found is None:
            return False
        with expecting("eth_getBlockByNumber"):
            before = self.found.get(number - 1)
            if before is not None and before.hash != found["parentHash"]:
                self._forget(before)
                await self._read_block(rpc, number - 1)
            if number in self.found:
                self._forget(self.found[number])
            hashes: list[str] = found["transactions"]
            ours = tuple(hash_ for hash_ in hashes if hash_ in self._sent)
            block = Block(number, found["hash"], self._now(), ours, len(hashes) - len(ours))
        self.found[number] = block
        for hash_ in ours:
            self._sent[hash_].included = block.seen
        return True

    def _forget(self, block: Block) -> None:
        del self.found[block.number]
        for hash_ in block.ours:
            self._sent[hash_].included = None

    async def _settle(self, rpc: Rpc, head: int) -> None:
        deadline = self._now() + _AT_ONCE
        while True:
            # Not beyond what was looked through: a newer block may have come meanwhile.
            final = min(await final_block(rpc) or 0, head)
            now = self._now()
            for number in range(self._final + 1 if self._final else min(self.found, default=final), final + 1):
                for hash_ in self.found[number].ours if number in self.found else ():
                    self._sent[hash_].final = now
            self._final = max(self._final, final)
            if final == head or now > deadline:
                self.changed.set()
                return
            await asyncio.sleep(_SHORT_DELAY)


# The amount and rate of a load, and its transactions. Pure.


Kind = Literal["transfer", "storage", "erc20", "private"]

CALL_GAS = {"transfer": TRANSFER_GAS, "storage": 60_000, "erc20": 80_000, "private": 80_000}
"""Gas limit of one transaction, by kind."""
_TRANSFER_OF_TOKENS = bytes.fromhex("a9059cbb")  # transfer(address,uint256), EIP-20


@dataclass(frozen=True)
class Load:
    """Amount, rate and recipients of the transactions."""

    kind: Kind = "transfer"
    """`transfer`: of nothing, from one account to another. `storage`: calls of a contract that keeps a number. `erc20`:
    transfers of a token. `private`: calls of a private `storage` for each account, on its node and the next."""
    rate: float | None = 100.0
    """Transactions a second, for `seconds`; None: `burst` of them at once."""
    seconds: float = 10.0
    burst: int = 10_000
    accounts: int = 100
    """Number of sending accounts. An account's transactions go to one node, in their order."""
    to: tuple[str, ...] = ()
    """Names of the nodes that it is sent to; none: all."""
    timeout: float = 20.0
    """Seconds without any of them in a new block after which the rest counts as lost."""

    @property
    def total(self) -> int:
        return self.burst if self.rate is None else max(1, round(self.rate * self.seconds))

    def due(self, number: int) -> float:
        """Returns the time at which a transaction is due, in seconds after the load began. The first is number 0."""
        return 0.0 if self.rate is None else number / self.rate


@dataclass(slots=True)
class SentTransaction:
    """One transaction and what became of it. Times in seconds after the load began."""

    hash: str
    """While a private transaction is unsigned: its account and nonce."""
    raw: str
    """Signed transaction, until a node has taken it."""
    account: int
    nonce: int
    due: float
    """Planned time of sending: latency counts from here, however late it was sent."""
    node: str = ""
    """Node that accepted the transaction, or was asked last."""
    sent: float | None = None
    accepted: float | None = None
    included: float | None = None
    final: float | None = None
    refused: str | None = None
    """Reason why no node accepted the transaction."""
    private_for: str | None = None
    """TM public key of the other party, if the node still has to deliver the payload."""
    private: PrivateCall | None = None
    """Call of a private transaction, until the node of its contract has taken the transaction."""


@dataclass(frozen=True, slots=True)
class PrivateCall:
    """Private transaction with its payload in plain text."""

    transaction: Transaction
    key: AccountKey
    party: str
    """TM public key of the other party."""

    def request(self) -> dict[str, Any]:
        """Returns the argument of `eth_fillTransaction`."""
        call = self.transaction
        return {
            "from": self.key.account,
            "nonce": hex(call.nonce),
            **({"to": f"0x{call.to.hex()}"} if call.to else {}),
            "data": f"0x{call.data.hex()}",
            "gas": hex(call.gas),
            "gasPrice": hex(call.gas_price or 0),
            "privateFor": [self.party],
        }

    def sign(self, filled: Mapping[str, Any]) -> tuple[SignedTransaction, str | None]:
        """Signs the transaction that a node made of the call; returns the party too, if it lacks the payload.

        GoQuorum's transaction is like the call, with the payload's hash as data, and is marked as private. geth's is a
        public transaction to the marker address.
        """
        data = bytes.fromhex(filled["input"].removeprefix("0x"))
        to = bytes.fromhex((filled.get("to") or "").removeprefix("0x"))
        if to == self.transaction.to:
            return sign_private(replace(self.transaction, data=data), self.key), self.party
        return sign(replace(self.transaction, to=to, data=data, gas=int(filled["gas"], 16)), self.key), None


@dataclass
class Senders:
    """The accounts that send, and how far each one's nonces are."""

    chain_id: int
    gas_price: int
    """Wei."""
    keys: Sequence[AccountKey]
    nonces: list[int] = field(default_factory=list)
    parties: Sequence[str] = ()
    """For each node that is sent to, the TM public key of the other party of its private contracts."""

    def __post_init__(self) -> None:
        self.nonces = self.nonces or [0] * len(self.keys)

    def signed(self, account: int, to: bytes, data: bytes, gas: int, due: float = 0.0) -> SentTransaction:
        """The next transaction of an account."""
        transaction = self._next(account, to, data, gas)
        made = sign(transaction, self.keys[account])
        return SentTransaction(made.hash, made.raw, account, transaction.nonce, due)

    def private(self, account: int, to: bytes, data: bytes, gas: int, due: float = 0.0) -> SentTransaction:
        """The next transaction of an account, private and not yet signed."""
        transaction = self._next(account, to, data, gas)
        # See `Sending`: accounts are dealt out to the nodes in turn.
        call = PrivateCall(transaction, self.keys[account], self.parties[account % len(self.parties)])
        return SentTransaction(f"{account}/{transaction.nonce}", "", account, transaction.nonce, due, private=call)

    def _next(self, account: int, to: bytes, data: bytes, gas: int) -> Transaction:
        nonce = self.nonces[account]
        self.nonces[account] += 1
        return Transaction(self.chain_id, nonce, gas, to, 0, data, gas_price=self.gas_price)

    def work(self, load: Load, contract: bytes) -> Iterator[SentTransaction]:
        """All transactions of a load, in the order in which they are due; `contract` is what public ones call."""
        own = [contract_address(key.account, 0) for key in self.keys] if load.kind == "private" else []
        for number in range(load.total):
            account = number % len(self.keys)
            due = load.due(number)
            other = self.keys[(account + 1) % len(self.keys)].address
            if load.kind == "transfer":
                yield self.signed(account, other, b"", TRANSFER_GAS, due)
            elif load.kind == "storage":
                data = bytes.fromhex(storage_contract().set_data(number + 1)[2:])
                yield self.signed(account, contract, data, CALL_GAS[load.kind], due)
            elif load.kind == "private":
                data = bytes.fromhex(storage_contract().set_data(number + 1)[2:])
                yield self.private(account, bytes.fromhex(own[account][2:]), data, CALL_GAS[load.kind], due)
            else:
                data = _TRANSFER_OF_TOKENS + other.rjust(32, b"\0") + (1).to_bytes(32, "big")
                yield self.signed(account, contract, data, CALL_GAS[load.kind], due)
