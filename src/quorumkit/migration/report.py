"""The result of a migration. Field names are those of `migrate --json`."""

from __future__ import annotations

from dataclasses import asdict, dataclass, field, replace
from typing import Any, Literal

Status = Literal["ready", "moved", "waiting", "differs", "left"]


@dataclass(frozen=True)
class ContractResult:
    """The outcome for one private contract."""

    address: str
    status: Status
    """`ready`: would move. `waiting`: needs another member's import. `left`: left behind on request."""
    parties: tuple[str, ...]
    """Node names, or keys where the names are unknown."""
    storage_root: str | None = None
    detail: str | None = None
    versions: dict[str, dict[str, Any] | None] | None = None
    """Storage root, code hash and nonce by party if they differ; None for a party that lacks the contract."""


@dataclass(frozen=True)
class Finding:
    """A contract that behaves differently in the new network, or cannot move."""

    address: str
    """With the kind `preimage`, it may be the hash of the address, or empty if that is unknown too."""
    kind: Literal["size", "selfdestruct", "other_parties", "permissions", "former_party", "preimage"]
    message: str


@dataclass
class Report:
    """Everything that moved, or would move."""

    block: int
    block_hash: str
    dry_run: bool
    state_root: str | None = None
    """Root of the public state; None if only private contracts are imported."""
    accounts: int = 0
    slots: int = 0
    later_transactions: int = 0
    """Number of transactions after the block, which do not move."""
    already_moved: bool = False
    """Whether an earlier run completed the migration of this network directory, so that nothing is left to move."""
    contracts: list[ContractResult] = field(default_factory=list)
    findings: list[Finding] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)
    """Reasons why the migration cannot be completed."""

    @property
    def ok(self) -> bool:
        return not self.problems and not any(each.status in ("waiting", "differs") for each in self.contracts)

    def mark_moved(self) -> None:
        """Gives all contracts that were ready the status `moved`."""
        self.contracts = [replace(each, status="moved") if each.status == "ready" else each for each in self.contracts]

    def to_json(self) -> dict[str, Any]:
        return {"ok": self.ok, **asdict(self)}
