"""Exports and compares the state of all accounts.

JSON Lines. The first line says of which block (`StateHeader`); then each account is a line (`account`: the hash of its
address, by which they are sorted), followed by a line for each slot of its storage (`slot`: the hash of its key, by
which those are). Numbers and bytes are hexadecimal, as in JSON-RPC. `address` and `key` stand beside their hashes where
they are known: a client keeps the hashes alone, and knows the rest only if it was told to remember it.

The state root is computed again from these lines as they are read (Yellow Paper, 4.1), so a file that was cut off or
changed, or that a client told wrongly, is found out.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import tempfile
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from itertools import groupby
from pathlib import Path
from typing import Any, BinaryIO, Literal, NamedTuple

import orjson

from quorumkit.errors import (
    CorruptFileError,
    NewerFormatError,
    NodeError,
    NotRunningError,
    QuorumkitError,
    RpcError,
    UsageError,
)
from quorumkit.ethereum.client_errors import LOST_BLOCKS, is_one_of
from quorumkit.ethereum.hashing import EMPTY_ROOT, TrieRoot, encode_account, keccak256, keccak256_hex, rlp_encode
from quorumkit.ethereum.rpc import Rpc, expecting, quantity
from quorumkit.model.directory import not_running
from quorumkit.model.engine import all_engine_profiles
from quorumkit.model.genesis_state import first_line, numbered_lines
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.files import file_exists_error, new_file
from quorumkit.util.reporting import Progress

FORMAT = "quorumkit-state"
VERSION = 1


class IncompleteStateError(CorruptFileError):
    """The file's accounts are not those of its block, or their storage is not all there."""

    def __init__(self, message: str, accounts: Sequence[str] = (), *, hint: str | None = None) -> None:
        super().__init__(message, hint=hint)
        self.accounts = accounts
        """The first `MAX_LISTED` accounts that lack storage (`identifier_of`)."""


class MissingPreimagesError(NodeError):
    """A node has only the hashes of some addresses or storage keys."""

    def __init__(self, message: str, node: str, header: StateHeader, accounts: Sequence[str], *, hint: str) -> None:
        super().__init__(message, hint=hint)
        self.node = node
        self.header = header
        self.accounts = accounts
        """The accounts concerned (`identifier_of`); empty if the node left out whole accounts."""

    @property
    def kind(self) -> str:
        return NodeError.__name__


@dataclass(frozen=True)
class StateHeader:
    """The block that a state belongs to."""

    chain_id: int
    block: int
    block_hash: str
    state_root: str

    def line(self) -> bytes:
        """The first of the file."""
        fields = {"format": FORMAT, "version": VERSION, **self.__dict__}
        return json.dumps(fields, separators=(",", ":")).encode() + b"\n"


class Row(NamedTuple):
    """An account, or a slot of one."""

    account: str
    """The hash of its address."""
    slot: str
    """The hash of the slot's key; empty for the account itself."""
    fields: Mapping[str, Any]
    """The line."""


def read_header(path: Path) -> StateHeader:
    """Reads the block that an export belongs to.

    Raises:
        CorruptFileError: it is no export of a state.
        NewerFormatError: it has a newer format.
    """
    try:
        fields = json.loads(first_line(path))
        if fields["format"] != FORMAT:
            raise ValueError
        if fields["version"] > VERSION:
            raise NewerFormatError(
                f"{path}: written by a newer version of Quorumkit", hint="use that version, or a newer one"
            )
        return StateHeader(
            int(fields["chain_id"]), int(fields["block"]), str(fields["block_hash"]), str(fields["state_root"])
        )
    except (ValueError, TypeError, LookupError, OverflowError, RecursionError):
        raise CorruptFileError(f"{path}: not the state of a network", hint="`export state` writes one") from None


def read_rows(path: Path) -> Iterator[Row]:
    """All accounts and slots in their order, in little memory however many they are. What is wrong with them is known
    at the end for certain, so nothing may be made of them before.

    Raises:
        IncompleteStateError: they do not have the state root that the file names.
        CorruptFileError, NewerFormatError: it is no export of a state.
    """
    proof = _Proof(read_header(path), path)
    for number, line in numbered_lines(path):
        try:
            yield proof.read_row(orjson.loads(line))
        except (ValueError, TypeError, LookupError, AttributeError, OverflowError, RecursionError) as error:
            raise CorruptFileError(f"{path}, line {number}: neither an account nor a slot ({error})") from None
    proof.finish()


class _Proof:
    """Computes the state root of what it is given, row after row."""

    def __init__(self, header: StateHeader, path: Path) -> None:
        self._header = header
        self._path = path
        self._accounts = TrieRoot()
        self._storage = TrieRoot()
        self._open: Mapping[str, Any] | None = None
        """The account whose slots come."""
        self._incomplete: list[str] = []

    def read_row(self, fields: Mapping[str, Any]) -> Row:
        """Raises:
        ValueError, TypeError, LookupError: it is neither an account nor a slot, or in the wrong place.
        """
        if "slot" in fields:
            if self._open is None:
                raise ValueError("a slot of no account")
            key = _hash(fields["slot"], fields.get("key"), 32)
            value = int(fields["value"], 16)
            if not 0 < value < 2**256:
                raise ValueError(f"the value {value:#x}")
            self._storage.add(key, rlp_encode(value))
            return Row(self._open["account"], fields["slot"], fields)
        _hash(fields["account"], fields.get("address"), 20)
        self._close()
        self._open = fields
        return Row(fields["account"], "", fields)

    def finish(self) -> None:
        """Raises:
        IncompleteStateError: it is not the state of that block.
        """
        self._close()
        if self._incomplete:
            message = f"{self._path}: the storage of {name_of(self._incomplete[0])} is not all there"
            raise IncompleteStateError(message, self._incomplete)
        if (root := "0x" + self._accounts.root().hex()) != self._header.state_root:
            raise IncompleteStateError(
                f"{self._path}: its accounts have the state root {root}, and block {self._header.block} has "
                f"{self._header.state_root}",
                hint="it was truncated or altered: export the state again",
            )

    def _close(self) -> None:
        """No more slots come for the account."""
        if (account := self._open) is None:
            return
        root, self._storage = self._storage.root(), TrieRoot()
        named = account.get("storage_root", "0x" + EMPTY_ROOT.hex())
        if root != bytes.fromhex(named[2:]) and len(self._incomplete) < MAX_LISTED:
            self._incomplete.append(identifier_of(account))
        self._accounts.add(bytes.fromhex(account["account"][2:]), encode_account({**account, "storage_root": named}))


def identifier_of(account: Mapping[str, Any]) -> str:
    """An account's address, or the hash of the address if it is unknown."""
    return str(account.get("address") or account["account"])


def name_of(identifier: str) -> str:
    """Names an account in a message, given its `identifier_of`."""
    return f"the account whose address has the hash {identifier}" if len(identifier) == 2 + 64 else identifier


def lacking_preimages(rows: Iterable[Mapping[str, Any]]) -> list[str]:
    """Returns the first `MAX_LISTED` accounts that lack their address or a storage key (`identifier_of`)."""
    found: list[str] = []
    account = ""
    for row in rows:
        account = account if "slot" in row else identifier_of(row)
        if ("key" if "slot" in row else "address") not in row and account not in found[-1:] and len(found) < MAX_LISTED:
            found.append(account)
    return found


def is_private(path: Path) -> bool:
    """Whether an export has a node's private state."""
    return '"private"' in first_line(path)


def _hash(digest: str, preimage: str | None, length: int) -> bytes:
    """The hash that a line names, which is that of what stands beside it."""
    found = bytes.fromhex(digest[2:])
    if len(found) != 32 or digest[:2] != "0x" or digest != digest.lower():
        raise ValueError(f"{digest} is no hash")
    if preimage is not None:
        content = bytes.fromhex(preimage[2:])
        if len(content) != length or keccak256(content) != found:
            raise ValueError(f"{preimage} has another hash than {digest}")
    return found


# Differences between two exported states: `quorumkit diff`.


MAX_LISTED = 1000
"""Accounts that are told of; the others are counted."""

_SLOTS = 10  # of each account

Side = Literal["first", "second"]

_Values = tuple[str | None, str | None]
"""The first state's and the second's; None where it has none."""


@dataclass
class AccountDifference:
    """An account that differs between the two states. Values are as in the files."""

    account: str
    """Its address, or the address's hash where no more is known."""
    only_in: Side | None = None
    balance: _Values | None = None
    nonce: _Values | None = None
    code: bool = False
    """Whether the code differs."""
    slots: int = 0
    """Number of storage slots that differ."""
    some_slots: dict[str, _Values] = field(default_factory=dict)
    """The first of them, by key, or by its hash."""

    @property
    def differs(self) -> bool:
        """Whether anything differs at all."""
        return bool(self.only_in or self.balance or self.nonce or self.code or self.slots)


@dataclass
class Comparison:
    """Field names are those of `diff --json`."""

    first: StateHeader
    second: StateHeader
    accounts: int = 0
    """Number of accounts that are in at least one of the states."""
    left_out: int = 0
    """Number of accounts that were not compared."""
    different: int = 0
    differences: list[AccountDifference] = field(default_factory=list)
    """The first `MAX_LISTED`, by the hash of their address."""

    def to_json(self) -> dict[str, Any]:
        return {"same": not self.different, **asdict(self)}


def built_in_addresses() -> frozenset[str]:
    """The contracts that clients, or their consensus, have in each genesis by themselves and change in each block: they
    say nothing of what people have on a chain. Lower-case addresses."""
    return frozenset(address for profile in all_engine_profiles() for address in profile.built_in_contracts())


def compare_states(
    first: Path, second: Path, progress: Progress, *, without: Collection[str] = frozenset()
) -> Comparison:
    """Compares two exports. It takes little memory, however large they are. Accounts in `without` (lower-case
    addresses) are left out.

    Raises:
        CorruptFileError, NewerFormatError: one is no whole export of a state.
        OSError: one cannot be read.
    """
    found = Comparison(read_header(first), read_header(second))
    pairs = _side_by_side(read_rows(first), read_rows(second))
    for account, rows in groupby(pairs, key=lambda pair: (pair[0] or pair[1]).account):  # type: ignore[union-attr]
        found.accounts += 1
        progress("comparing", int(account[2:4], 16) * 100 // 256, 100)
        difference = _difference(rows)
        if difference.account in without:
            found.left_out += 1
        elif difference.differs:
            found.different += 1
            if found.different <= MAX_LISTED:
                found.differences.append(difference)
    return found


_Pair = tuple[Row | None, Row | None]


def _side_by_side(first: Iterator[Row], second: Iterator[Row]) -> Iterator[_Pair]:
    """Pairs the rows of two sorted states by account and slot. A missing row is None."""
    one, other = next(first, None), next(second, None)
    while one is not None or other is not None:
        place = min(row[:2] for row in (one, other) if row is not None)
        pair = (one if one and one[:2] == place else None, other if other and other[:2] == place else None)
        yield pair
        if pair[0] is not None:
            one = next(first, None)
        if pair[1] is not None:
            other = next(second, None)


def _difference(pairs: Iterator[_Pair]) -> AccountDifference:
    """Returns the differences in the rows of one account."""
    one, other = next(pairs)
    present = (one or other or Row("", "", {})).fields
    found = AccountDifference(str((_fields(one) | _fields(other)).get("address", present["account"])))
    if one is None or other is None:
        found.only_in = "second" if one is None else "first"
    found.balance = _changed(one, other, "balance")
    found.nonce = _changed(one, other, "nonce")
    found.code = _changed(one, other, "code") is not None
    for before, after in pairs:
        held = _fields(before).get("value"), _fields(after).get("value")
        if held[0] != held[1]:
            found.slots += 1
            if found.slots <= _SLOTS:
                fields = _fields(before) | _fields(after)
                found.some_slots[fields.get("key", fields["slot"])] = held
    return found


def _fields(row: Row | None) -> dict[str, Any]:
    return dict(row.fields) if row else {}


def _changed(one: Row | None, other: Row | None, name: str) -> _Values | None:
    values = _fields(one).get(name), _fields(other).get(name)
    return None if values[0] == values[1] else values


# The state of a network in a file: `export state`.


Form = Literal["state", "alloc"]

_BREATH = 256  # rows


@dataclass(frozen=True)
class Exported:
    """Result of an export; field names are those of `export state --json`."""

    node: str
    """The node that reported the state."""
    block: int
    block_hash: str
    state_root: str
    accounts: int
    slots: int
    file: str

    def to_json(self) -> dict[str, Any]:
        return asdict(self)


async def export_state(
    network: OpenNetwork,
    to: Path | None,
    progress: Progress,
    *,
    height: int | None = None,
    node: str | None = None,
    form: Form = "state",
) -> Exported:
    """Writes the state after that block, or after the newest, to a new file, which is there once its state root has
    proved to be the block's. It is read from that node, or from the first that knows all of it.

    Raises:
        UsageError: the file is there already, or the block is from before a migration.
        NotRunningError: no node runs.
        NodeError, RpcError: none of them can tell it; the message is of the first one.
        OSError: the file cannot be written.
    """
    if to is not None and to.exists():
        raise file_exists_error(to)
    if height and height < (moved := network.spec.genesis.first_block - 1):  # a filler block has the final state
        raise UsageError(f"the states of this chain begin after block {moved}", hint="ask a node of the old network")
    started = {one.name for one in await network.status() if one.started}
    names = [one.name for one in network.plan.members if one.name in started and node in (None, one.name)]
    if not names:
        raise not_running(network.directory, node or network.spec.name)
    addresses: frozenset[str] = frozenset()
    while True:
        failures: list[QuorumkitError] = []
        nameless: dict[str, set[str]] = {}
        for name in names:
            source = _Source(name, network, progress, addresses)
            try:
                return await (source.write(to, height) if form == "state" else source.write_alloc(to, height))
            except (NodeError, NotRunningError, RpcError) as error:
                failures.append(error)
                nameless |= {name: source.nameless} if source.nameless else {}
        if nameless and not addresses:  # what no client remembers stands in the blocks
            who = min(nameless, key=lambda name: len(nameless[name]))
            with contextlib.suppress(RpcError):
                addresses = await addresses_in_blocks(network, who, nameless[who], progress)
                if addresses:
                    continue
        raise failures[0]


class _Source:
    """A node that is asked."""

    def __init__(self, name: str, network: OpenNetwork, progress: Progress, addresses: Collection[str]) -> None:
        """`addresses` are those that its client may not remember."""
        self._name = name
        self._network = network
        self._progress = progress
        self._addresses = addresses
        self.nameless: set[str] = set()
        """The accounts whose addresses it did not tell although it told all else, by their hashes."""

    async def write(self, to: Path | None, height: int | None) -> Exported:
        """The state."""
        self._progress(f"reading the state of {self._name}")
        start = await self._network.call(self._name, "node_state_begin", self._name, height, [*self._addresses])
        if start is None:
            raise NodeError(f"{self._name} has no block {height} yet")
        with expecting(self._name):
            header = StateHeader(self._network.spec.chain_id, start["block"], start["block_hash"], start["state_root"])
            position: str | None = start["position"]
        path = to or Path(f"{self._network.spec.name}-{header.block}.state")
        with new_file(path) as file:
            file.write(header.line())
            while position is not None:
                rows, position = await self._part(header, position)
                file.writelines(orjson.dumps(row, option=orjson.OPT_APPEND_NEWLINE) for row in rows)
            file.flush()
            accounts, slots = await self._prove(Path(file.name), header)
        return Exported(
            self._name, header.block, header.block_hash, header.state_root, accounts, slots, str(path.absolute())
        )

    async def write_alloc(self, to: Path | None, height: int | None) -> Exported:
        """The state as another network's accounts."""
        folder = to.parent if to else Path()
        with tempfile.TemporaryDirectory(dir=folder, prefix=".export.") as temporary:
            state = Path(temporary) / "state"
            exported = await self.write(state, height)
            path = to or Path(f"{self._network.spec.name}-{exported.block}.alloc.json")
            with new_file(path) as file:
                write_alloc(read_rows(state), self._network.spec.engine_profile.built_in_contracts(), file)
        return replace(exported, file=str(path.absolute()))

    async def _part(self, header: StateHeader, position: str) -> tuple[list[dict[str, Any]], str | None]:
        try:
            part = await self._network.call(self._name, "node_state_read", self._name, position)
        except RpcError as error:
            self.nameless.clear()
            state = self._network.spec.engine.state
            raise NodeError(
                f"{self._name} no longer has the whole state after block {header.block}: {error.message}",
                hint=None if state == "archive" else f"with engine.state {state} it can be that of the last 128 blocks",
            ) from None
        with expecting(self._name):
            rows, following = list(part["rows"]), part["position"]
            self.nameless |= {row["account"] for row in rows if "account" in row and "address" not in row}
            if accounts := [row["account"] for row in rows if "account" in row]:
                self._progress(f"reading the state of {self._name}", int(accounts[-1][2:4], 16) * 100 // 256, 100)
        return rows, following

    async def _prove(self, path: Path, header: StateHeader) -> tuple[int, int]:
        """Returns the numbers of accounts and slots in the file. Ctrl-C ends it soon, however large the file is.

        Raises:
            NodeError: it is not the state after that block.
        """
        accounts = slots = 0
        try:
            for row in read_rows(path):
                if (accounts + slots) % _BREATH == 0:
                    await asyncio.sleep(0)
                if row.slot:
                    slots += 1
                    continue
                accounts += 1
                self._progress("computing the state root", int(row.account[2:4], 16) * 100 // 256, 100)
        except CorruptFileError as error:
            reason = error.message.removeprefix(f"{path}: ")
            message = f"{self._name} does not know the whole state after block {header.block}: {reason}"
            hint = "see docs/how-to/export-state.md"
            if isinstance(error, IncompleteStateError):
                raise MissingPreimagesError(message, self._name, header, error.accounts, hint=hint) from None
            raise NodeError(message, hint=hint) from None
        return accounts, slots


# Addresses that a client keeps by their hashes alone, found again in what its blocks say.


_BATCH_SIZE = 100  # blocks


async def addresses_in_blocks(
    network: OpenNetwork, name: str, hashes: Collection[str], progress: Progress
) -> frozenset[str]:
    """Finds the addresses that have these hashes: those that sent or got a transaction, were created by one, or wrote
    an event. They are looked for in that node's blocks, from the newest on, for as long as any is missing.

    Raises:
        RpcError: the client cannot be asked, or does not tell receipts by block.
    """
    missing, found = set(hashes), set()
    looked_at: set[str] = set()
    node = next(node for node in network.plan.nodes if node.name == name)
    async with await network.connect(node) as rpc:
        newest = quantity(await rpc.call("eth_blockNumber"), "eth_blockNumber", name)
        for last in range(newest, -1, -_BATCH_SIZE):
            progress("looking for addresses in blocks", newest - last, newest)
            numbers = range(last, max(-1, last - _BATCH_SIZE), -1)
            answers = await asyncio.gather(*(_receipts_of(rpc, number) for number in numbers))
            with expecting(f"{name}: eth_getBlockReceipts"):
                named = {each for receipts in answers for receipt in receipts or () for each in _addresses(receipt)}
            for address in named - looked_at:
                digest = keccak256_hex(bytes.fromhex(address[2:]))
                if digest in missing:
                    missing.remove(digest)
                    found.add(address)
            looked_at |= named
            if not missing:
                break
    return frozenset(found)


async def _receipts_of(rpc: Rpc, block: int) -> Any:
    """Returns a block's receipts, or None if a restore has lost them, as earlier blocks may name the addresses."""
    try:
        return await rpc.call("eth_getBlockReceipts", hex(block))
    except RpcError as error:
        if is_one_of(error, LOST_BLOCKS):
            return None
        raise


def _addresses(receipt: Mapping[str, Any]) -> Iterator[str]:
    for name in ("from", "to", "contractAddress"):
        if receipt.get(name):
            yield receipt[name].lower()
    for event in receipt["logs"]:
        yield event["address"].lower()


# The state of one network as the accounts in the first block of another (`genesis.alloc` in its spec).


def write_alloc(rows: Iterable[Row], without: Collection[str], to: BinaryIO) -> None:
    """Writes one JSON object, with a line for each account but those `without` (lower-case addresses). Holds one row in
    memory at a time.

    Raises:
        NodeError: an address or a storage key is known by its hash alone.
    """
    to.write(b"{")
    separator = b"\n"
    for _, group in groupby(rows, key=lambda row: row.account):
        fields = next(group).fields
        if "address" not in fields:
            raise _nameless(name_of(fields["account"]))
        account = {"balance": fields["balance"], "nonce": int(fields["nonce"], 16), "code": fields.get("code", "0x")}
        account = {name: value for name, value in account.items() if value not in (0, "0x0", "0x")}
        has_storage = "storage_root" in fields
        if fields["address"] in without or not (account or has_storage):
            continue
        text = json.dumps(account | {"storage": {}}).removesuffix("}}") if has_storage else json.dumps(account)
        to.write(separator + f"{json.dumps(fields['address'])}: {text}".encode())
        for place, row in enumerate(group):
            if "key" not in row.fields:
                raise _nameless(f"a storage key of {fields['address']}")
            to.write(f'{", " if place else ""}"{row.fields["key"]}": "{row.fields["value"]}"'.encode())
        to.write(b"}}" if has_storage else b"")
        separator = b",\n"
    to.write(b"\n}\n")


def _nameless(what: str) -> NodeError:
    return NodeError(
        f"the client does not remember {what}, and a genesis needs it",
        hint="name another node with --node: one that has run since the first block, and was never killed",
    )
