"""The state of a node's change of one key, from the new key's creation until all that follows from it is done."""

from __future__ import annotations

from dataclasses import asdict, dataclass
from typing import Any, Literal

from quorumkit.model.node_keys import PublicIdentity

KeyKind = Literal["validator", "account", "node", "tm"]


@dataclass(frozen=True)
class Rotation:
    """A change of one key of a node."""

    key: KeyKind
    stolen: bool
    old: PublicIdentity
    new: PublicIdentity
    stage: Literal["prepared", "switching", "switched"] = "prepared"
    """`switching` while the key files are being renamed, which the node program finishes after a kill."""

    def to_json(self) -> dict[str, Any]:
        return asdict(self)

    @classmethod
    def from_json(cls, value: Any) -> Rotation:
        """Raises KeyError, TypeError or ValueError if the value is something else."""
        old, new = PublicIdentity(**value["old"]), PublicIdentity(**value["new"])
        return cls(value["key"], bool(value["stolen"]), old, new, value["stage"])
