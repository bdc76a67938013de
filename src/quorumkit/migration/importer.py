"""Imports private contracts into one node of a `bft` network: see "Importing contracts" in
docs/explanation/private-contracts.md."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from quorumkit.errors import CorruptFileError
from quorumkit.migration.contracts import Contract
from quorumkit.operations.privacy.private import TIMEOUT, PartyMotion, call_party, propose, time_limit
from quorumkit.operations.privacy.private_contracts import Party
from quorumkit.platforms.handle import Connections

MAX_SLOTS = 100_000
"""Slots per change, unless one contract has more. A node holds the state of a change in memory."""
MAX_CONTRACTS = 250
"""Contracts per change."""

_REQUEST_SIZE = 1_000_000  # bytes, approximately
_PART_SLOTS = 2_000
_SLOT_SIZE = 140  # bytes of JSON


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
    """A node of the new network, connected by its socket. An import is a change of parties, from none to all, so
    `PartyMotion` casts its votes. Methods raise NodeError if the node refuses, and the errors of `time_limit`."""

    clients: Connections
    name: str

    @property
    def key(self) -> str:
        return self.clients.nodes.tm_keys[self.name]

    async def present(self) -> dict[str, tuple[str, ...]]:
        """Returns the parties of the node's private contracts, by address."""
        contracts = await self._call("quorumkit_privateContracts")
        return {each["address"].lower(): tuple(each["parties"]) for each in contracts or ()}

    async def members(self) -> dict[str, str]:
        """Returns the names of the network's present members, by key."""
        members = await self._call("quorumkit_privateMembers")
        return {each["key"]: self.clients.nodes.label(each["name"]) for each in members if each["member"]}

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
            CorruptFileError: a storage root differs.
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
                raise CorruptFileError(
                    f"{self.name}: {contract.address} has the storage root {root}, not {contract.storage_root}",
                    hint="export the state again",
                )

    async def propose(self, contracts: Sequence[Contract]) -> str:
        """Proposes to import staged contracts, and returns the change's address. Finds an equal open change."""
        request = {"contracts": [contract.address for contract in contracts], "import": True}
        async with time_limit(self.clients):
            return (
                await propose(self.clients, self.name, "quorumkit_proposePartyChange", request, timeout=TIMEOUT)
            ).lower()

    async def approve(self, change: str, parties: Iterable[str]) -> None:
        """Approves an import for all connected parties; one that has staged another state refuses. If no approval is
        missing then, waits until they have the contracts."""
        async with time_limit(self.clients):
            await PartyMotion(self.clients, change, map(Party, parties)).approve_all()

    async def decline(self, change: Import) -> None:
        """Ends an open import."""
        async with time_limit(self.clients):
            await PartyMotion(self.clients, change.address, map(Party, change.parties)).approve(
                self.name, approves=False
            )

    async def discard(self) -> None:
        """Deletes the staged state."""
        await self._call("quorumkit_discardImport")

    async def _call(self, method: str, *params: Any) -> Any:
        async with time_limit(self.clients):
            return await call_party(self.clients, self.name, method, *params, timeout=TIMEOUT)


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
    account["mandatory"] = [key for key in contract.mandatory if key in contract.parties]
    part: dict[str, Any] = {"contract": contract.address, "account": account, "storage": {}}
    for key, value in contract.storage():
        if len(part["storage"]) == _PART_SLOTS:
            yield part
            part = {"contract": contract.address, "storage": {}}
        part["storage"][key] = f"0x{value:064x}"
    yield part
