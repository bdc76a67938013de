"""The result of a migration. Field names are those of `migrate --json`."""

from __future__ import annotations

from dataclasses import asdict, dataclass, field, replace
from typing import Any, Literal

Status = Literal["ready", "moved", "waiting", "differs", "undecided", "left"]


@dataclass(frozen=True)
class ContractResult:
    """The outcome for one private contract."""

    address: str
    status: Status
    """`ready`: would move. `waiting`: needs another member's import. `undecided`: may have times in nanoseconds.
    `left`: left behind on request."""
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
    """With the kind `preimage`, it may be the hash of the address, or empty if that is unknown too. Empty
    with `always_send_to`."""
    kind: Literal[
        "size",
        "selfdestruct",
        "other_parties",
        "permissions",
        "former_party",
        "preimage",
        "block_number",
        "time",
        "chain_id",
        "always_send_to",
    ]
    message: str
    slots: tuple[str, ...] = ()
    """With the kind `time`: the places that look like times in nanoseconds, and on which nobody has decided."""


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
    first_block: int | None = None
    """Number of the new chain's first block; None if only private contracts are imported."""
    filler_bytes: int = 0
    """Estimated disk space of the filler blocks before it, on each node."""
    filler_seconds: int = 0
    """Estimated time in which a node writes them."""
    history: bool = False
    """Whether this command has given the new nodes the old blocks, receipts and logs."""
    names: dict[str, str] = field(default_factory=dict)
    """Names of the members by key, if the parties of the contracts are keys."""
    contracts: list[ContractResult] = field(default_factory=list)
    findings: list[Finding] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)
    """Reasons why the migration cannot be completed."""

    @property
    def ok(self) -> bool:
        is_settled = all(each.status in ("ready", "moved", "left") for each in self.contracts)
        return is_settled and not self.problems and not self.undecided_times

    @property
    def undecided_times(self) -> int:
        """Number of contracts that may have times in nanoseconds."""
        return sum(bool(finding.slots) for finding in self.findings)

    def mark_moved(self) -> None:
        """Gives all contracts that were ready the status `moved`."""
        self.contracts = [replace(each, status="moved") if each.status == "ready" else each for each in self.contracts]

    def to_json(self) -> dict[str, Any]:
        return {"ok": self.ok, **asdict(self)}
