"""Welcomes: the validators' statements that a node was invited, and what its name is. Pure.

The validator that redeems an invitation signs a welcome for the new node. Welcomes travel with the members' documents,
so every node can check a newcomer. A node accepts a welcome only if a current validator has signed it, and then keeps
it for ever. When the signer stops being a validator, the remaining validators sign the welcome again: so members stay,
and a former validator can admit nobody.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection

from quorumkit.membership.messages import Signed, Welcome, canonical
from quorumkit.membership.refusals import MemberRefusal
from quorumkit.model.network import node_name


class Welcomes:
    """Holds one welcome for each ordinal. The first one decides the identity, and the first one with a name the name.

    A validator that was away may learn of a member from its replacement, and welcome it without a name, before the
    member's own welcome arrives."""

    def __init__(self) -> None:
        self._held: dict[int, tuple[Welcome, Signed]] = {}
        self.names: dict[int, str] = {}
        """The members' names, by ordinal."""

    @property
    def ordinals(self) -> Collection[int]:
        return self._held.keys()

    @property
    def signed(self) -> list[Signed]:
        """The signed texts to send to other nodes, by ordinal."""
        return [signed for _, (_, signed) in sorted(self._held.items())]

    @property
    def digest(self) -> str:
        """A digest that is the same on two nodes with the same welcomes, whoever signed them."""
        content = [[ordinal, each.enode_key, each.name] for ordinal, (each, _) in sorted(self._held.items())]
        return hashlib.sha256(canonical(content).encode()).hexdigest()

    def of(self, ordinal: int) -> Welcome | None:
        return self._held[ordinal][0] if ordinal in self._held else None

    def signed_of(self, ordinal: int) -> Signed | None:
        return self._held[ordinal][1] if ordinal in self._held else None

    def ordinal_of(self, name: str) -> int | None:
        """Returns the ordinal of the member with this name."""
        return next((ordinal for ordinal, each in self.names.items() if each == name), None)

    def knows(self, signed: Signed) -> bool:
        """Whether a welcome with this content is here already, whoever signed it. Verifies nothing."""
        try:
            welcome = Welcome.model_validate_json(signed.text)
        except ValueError:
            return False
        held = self.of(welcome.ordinal)
        return held is not None and held.enode_key == welcome.enode_key and welcome.name in (held.name, None)

    def add(self, welcome: Welcome, signed: Signed, *, source: str) -> bool:
        """Adds a verified welcome, or another signature for a known one. Returns whether the welcome is new.

        Raises:
            Refusal: ordinal_taken: another member has the ordinal or the name.
        """
        node, held = node_name(welcome.ordinal), self.of(welcome.ordinal)
        is_new = held is None or (held.enode_key == welcome.enode_key and not held.name and bool(welcome.name))
        if not is_new and not self.knows(signed):
            raise MemberRefusal("ordinal_taken", f"{source}: {node} was welcomed with another key or name before")
        if welcome.name is not None:
            if self.ordinal_of(welcome.name) not in (None, welcome.ordinal):
                raise MemberRefusal("ordinal_taken", f"{source}: {node} cannot be {welcome.name}, as another member is")
            self.names[welcome.ordinal] = welcome.name
        self._held[welcome.ordinal] = welcome, signed
        return is_new

    def drop(self, ordinal: int) -> None:
        """Removes a welcome that no other node has seen."""
        del self._held[ordinal]
        self.names.pop(ordinal, None)
