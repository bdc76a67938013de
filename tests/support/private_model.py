"""A model of private `Cell` contracts: their parties, their values, and which transactions succeed."""

from __future__ import annotations

from dataclasses import dataclass, field

from support import cells


@dataclass(eq=False)
class Contract:
    address: str
    parties: frozenset[str]
    implementation: Contract | None = None
    """The contract whose code runs, if this contract is a proxy."""
    value: int = 0
    used_salts: set[int] = field(default_factory=set)
    left: dict[str, int] = field(default_factory=dict)
    """The value that each removed party keeps."""
    undefined_on: set[str] = field(default_factory=set)
    """Nodes that may have any earlier state or none, as they lost data that no party has to give back."""

    @property
    def is_lost(self) -> bool:
        """Whether no party has the contract, or its implementation, for certain."""
        return self.parties <= self.undefined_on or bool(self.implementation and self.implementation.is_lost)

    def runs_for(self, parties: frozenset[str]) -> bool:
        """Whether a transaction of these parties can run the contract's code."""
        return parties <= self.parties and (self.implementation is None or self.implementation.runs_for(parties))

    def expected_on(self, node: str) -> int | None:
        """Returns the value that a node must have; None if it must not have the contract."""
        return self.value if node in self.parties else self.left.get(node)


class Model:
    """The contracts of a network. Each transaction returns whether it succeeds, and changes the model only then."""

    def __init__(self) -> None:
        self.contracts: list[Contract] = []

    @property
    def usable(self) -> list[Contract]:
        return [contract for contract in self.contracts if not contract.is_lost]

    def create(self, address: str, parties: frozenset[str], implementation: Contract | None = None) -> None:
        self.contracts.append(Contract(address, parties, implementation))

    def write(self, target: Contract, number: int) -> bool:
        if not target.runs_for(target.parties):
            return False
        target.value = cells.after_write(target.value, number)
        return True

    def copy(self, target: Contract, source: Contract) -> bool:
        """A contract can read the contracts that all its parties have."""
        return source.runs_for(target.parties) and self.write(target, source.value)

    def forward(self, target: Contract, other: Contract, number: int) -> bool:
        """A contract can write only to contracts with the same parties."""
        if other.parties != target.parties or not other.runs_for(target.parties):
            return False
        return self.write(target, number) and self.write(other, number)

    def spawn(self, factory: Contract, salt: int) -> bool:
        """A salt works once, whatever parties its child has by now."""
        if salt in factory.used_salts or not factory.runs_for(factory.parties):
            return False
        factory.used_salts.add(salt)
        self.create(cells.child_address(factory.address, salt), factory.parties, factory.implementation)
        return True

    def add_party(self, contract: Contract, node: str) -> None:
        contract.parties |= {node}
        contract.left.pop(node, None)
        contract.undefined_on.discard(node)

    def remove_party(self, contract: Contract, node: str) -> None:
        contract.parties -= {node}
        contract.left[node] = contract.value

    def lose_data(self, node: str) -> None:
        """The other parties give back all contracts that the node shares with them."""
        for contract in self.contracts:
            if node in contract.left or contract.parties == {node}:
                contract.undefined_on.add(node)

    def replace_node(self, node: str) -> None:
        """The successor gets the contracts that the node shared, and nothing else."""
        for contract in self.contracts:
            contract.left.pop(node, None)
            contract.undefined_on.discard(node)
            if contract.parties == {node}:
                contract.parties = frozenset()

    def remove_node(self, node: str) -> None:
        self.replace_node(node)
        for contract in self.contracts:
            contract.parties -= {node}
