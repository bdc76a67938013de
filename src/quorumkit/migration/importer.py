"""Imports private contracts into one node of a `bft` network: see "Importing contracts" in
docs/explanation/private-contracts.md."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any, TypeVar

from quorumkit.errors import NodeError, RpcError, WaitTimeoutError
from quorumkit.ethereum.client_errors import NOT_READY, is_one_of
from quorumkit.ethereum.rpc import Rpc
from quorumkit.ethereum.transaction_status import drop_reason
from quorumkit.migration.contracts import Contract
from quorumkit.util.tasks import until

MAX_SLOTS = 100_000
"""Slots per change, unless one contract has more. A node holds the state of a change in memory."""
MAX_CONTRACTS = 250
"""Contracts per change."""

_REQUEST_SIZE = 1_000_000  # bytes, approximately
_PART_SLOTS = 2_000
_SLOT_SIZE = 140  # bytes of JSON
_TIMEOUT = 300.0  # seconds
_POLL_INTERVAL = 0.2  # seconds; the state arrives between two blocks, without a notification
_BEHIND = ("try again in a moment", *NOT_READY)  # rpc/internal/privateapi/blocks.go

T = TypeVar("T")


@dataclass(frozen=True)
class Import:
    """A proposal to import contracts. Parties are keys, and addresses are in lower case."""

    address: str
    contracts: tuple[str, ...]
    parties: tuple[str, ...]
    proposer: str
    missing: tuple[str, ...]
    """The parties that have not approved."""
    state: str


@dataclass(frozen=True)
class Importer:
    """A node of the new network, connected by its socket."""

    name: str
    key: str
    rpc: Rpc
    label: Callable[[str], str] = str
    """Returns the name by which messages call a node."""

    async def present(self) -> dict[str, tuple[str, ...]]:
        """Returns the parties of the node's private contracts, by address."""
        contracts = await self._call("quorumkit_privateContracts")
        return {each["address"].lower(): tuple(each["parties"]) for each in contracts or ()}

    async def members(self) -> dict[str, str]:
        """Returns the names of the network's present members, by key."""
        members = await self._call("quorumkit_privateMembers")
        return {each["key"]: self.label(each["name"]) for each in members if each["member"]}

    async def imports(self) -> list[Import]:
        """Returns the imports that this node votes on or voted on."""
        return [
            Import(
                change["address"].lower(),
                tuple(address.lower() for address in change["contracts"]),
                tuple(sorted(change["add"])),
                change["proposer"],
                tuple(change["missing"] or ()),
                change["state"],
            )
            for change in await self._call("quorumkit_partyChanges") or ()
            if not change["parties"]
        ]

    async def stage(self, contracts: Sequence[Contract]) -> None:
        """Gives contracts to the node, and compares their storage roots with the old node's.

        Raises:
            NodeError: a storage root differs.
        """
        parts: list[dict[str, Any]] = []
        size = 0
        for contract in contracts:
            for part in _parts(contract):
                parts.append(part)
                size += _SLOT_SIZE * (1 + len(part["storage"])) + len(part.get("account", {}).get("code", ""))
                if size >= _REQUEST_SIZE:
                    await self._call("quorumkit_stageImport", parts)
                    parts, size = [], 0
        await self._call("quorumkit_stageImport", parts)
        for contract in contracts:
            root = await self._call("quorumkit_stagedStorageRoot", contract.address)
            if root != contract.storage_root:
                raise NodeError(
                    f"{self.name}: {contract.address} has the storage root {root}, not {contract.storage_root}",
                    hint="export the state again",
                )

    async def propose(self, contracts: Sequence[Contract]) -> str:
        """Proposes to import staged contracts, and returns the change's address. Finds an equal open change."""
        request = {"contracts": [contract.address for contract in contracts], "import": True}
        proposal = await self._call("quorumkit_proposePartyChange", request)
        await self._confirm(proposal["transaction"])
        return str(proposal["address"]).lower()

    async def approve(self, change: str) -> None:
        """Approves an import. The node refuses with an RpcError if it has staged another state."""
        if (await self._poll(lambda: self._change(change), "the proposal")).state == "open":
            await self._vote(change, approves=True)

    async def decline(self, change: str) -> None:
        """Ends an open import."""
        await self._vote(change, approves=False)

    async def _vote(self, change: str, *, approves: bool) -> None:
        try:
            await self._confirm(await self._call("quorumkit_votePartyChange", change, approves))
        except (RpcError, NodeError):
            found = await self._change(change)
            if found is None or found.state == "open":  # otherwise another party's vote has ended it first
                raise

    async def wait_until_done(self, change: str) -> None:
        """Waits until the node has the contracts of an import that all parties approved."""

        async def outcome() -> str | None:
            found = await self._change(change)
            return found.state if found and found.state not in ("open", "approved") else None

        if (state := await self._poll(outcome, "the import")) != "done":
            raise NodeError(f"{self.name}: the import {change} is {state}", hint="run the same command again")

    async def discard(self) -> None:
        """Deletes the staged state."""
        await self._call("quorumkit_discardImport")

    async def _change(self, address: str) -> Import | None:
        return next((each for each in await self.imports() if each.address == address), None)

    async def _confirm(self, transaction: str | None) -> None:
        if transaction is not None:
            receipt = await self._poll(lambda: self._receipt(transaction), "a receipt")
            if receipt["status"] != "0x1":
                raise NodeError(
                    f"{self.name}: the transaction {transaction} failed: {receipt.get('reason')}",
                    hint="run the same command again",
                )

    async def _receipt(self, transaction: str) -> Any:
        receipt = await self._call("eth_getTransactionReceipt", transaction)
        if receipt is None and (reason := await drop_reason(self.rpc, transaction)):
            raise NodeError(f"{self.name}: the transaction {transaction} was dropped: {reason}")
        return receipt

    async def _poll(self, look: Callable[[], Awaitable[T | None]], what: str) -> T:
        try:
            async with asyncio.timeout(_TIMEOUT):
                return await until(look, every=_POLL_INTERVAL)
        except TimeoutError:
            raise WaitTimeoutError(
                f"{self.name}: still waiting for {what} after {_TIMEOUT:g} s",
                hint="see `quorumkit status`; the same command continues",
            ) from None

    async def _call(self, method: str, *params: Any) -> Any:
        """Calls a method, and repeats it while the node is behind, as it is while it takes over a large state."""
        deadline = time.monotonic() + _TIMEOUT
        while True:
            try:
                return await self.rpc.call(method, *params, timeout=_TIMEOUT)
            except RpcError as error:
                if not is_one_of(error, _BEHIND) or time.monotonic() >= deadline:
                    raise
            await asyncio.sleep(_POLL_INTERVAL)


def batches(contracts: Iterable[Contract], most: int | None = None) -> Iterator[list[Contract]]:
    """Splits contracts into changes: each has contracts with the same parties, and a limited size. `most` lowers
    the number of contracts in a change."""
    most = most or MAX_CONTRACTS
    batch: list[Contract] = []
    slots = 0
    for contract in sorted(contracts, key=lambda contract: (contract.parties, contract.address)):
        count = sum(1 for _ in contract.storage())
        if batch and (batch[0].parties != contract.parties or slots + count > MAX_SLOTS or len(batch) == most):
            yield batch
            batch, slots = [], 0
        batch.append(contract)
        slots += count
    if batch:
        yield batch


def _parts(contract: Contract) -> Iterator[dict[str, Any]]:
    account = {"parties": contract.parties, "nonce": contract.nonce, "code": f"0x{contract.code().hex()}"}
    part: dict[str, Any] = {"contract": contract.address, "account": account, "storage": {}}
    for key, value in contract.storage():
        if len(part["storage"]) == _PART_SLOTS:
            yield part
            part = {"contract": contract.address, "storage": {}}
        part["storage"][key] = f"0x{value:064x}"
    yield part
