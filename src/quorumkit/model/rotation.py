"""The state of a node's change of one key, from the new key's creation until all that follows from it is done."""

from __future__ import annotations

import time
from dataclasses import asdict, dataclass, field
from typing import Any, Literal

from quorumkit.errors import NodeError
from quorumkit.model.node_keys import PublicIdentity

KeyKind = Literal["validator", "account", "node", "tm"]
VALIDATOR_CHANGES: tuple[KeyKind, ...] = ("validator", "account")
"""The changes that give a node a new validator key."""
IN_FILE = "file"
"""In place of a key service's address: a validator key on the node's disk."""


@dataclass(frozen=True)
class Rotation:
    """A change of one key of a node."""

    key: KeyKind
    stolen: bool
    old: PublicIdentity
    new: PublicIdentity
    stage: Literal["prepared", "switching", "switched"] = "prepared"
    """`switching` while the key files are being renamed, which the node program finishes after a kill."""
    began: float = field(default_factory=time.time)
    device: str | None = None
    """The address of the new validator key, if that is in a device."""

    def leads_to(self, place: str | None) -> bool:
        """Whether the new validator key is at that address, or `IN_FILE`. None stands for any place."""
        return place in (None, self.device or IN_FILE)

    def check_continues(self, key: KeyKind, *, stolen: bool, place: str | None = None) -> None:
        """Checks that a command with these options may continue this unfinished change.

        Raises:
            NodeError: it is for another key or another place, or the new key may be stolen too.
        """
        way_out = f"run `quorumkit keys rotate --key {self.key}` to finish it, or add --cancel"
        if key != self.key:
            raise NodeError(f"the change of the {self.key} key is not finished", hint=way_out)
        if not self.leads_to(place):
            raise NodeError(f"a change to a key in {self.device or 'a file'} is not finished", hint=way_out)
        if stolen and not self.stolen:
            raise NodeError(
                f"a change of the {key} key began without --stolen, so the thief may have its new key too",
                hint=f"{way_out}; then run this command again",
            )

    def to_json(self) -> dict[str, Any]:
        return {name: value for name, value in asdict(self).items() if name != "device" or value}

    @classmethod
    def from_json(cls, value: Any) -> Rotation:
        """Raises KeyError, TypeError or ValueError if the value is something else."""
        old, new = PublicIdentity(**value["old"]), PublicIdentity(**value["new"])
        began = float(value.get("began", 0))
        return cls(value["key"], bool(value["stolen"]), old, new, value["stage"], began, value.get("device"))
