"""Rules of the consensus kind bft: CometBFT runs next to the client and agrees on each block, which is final at once.

Source: CometBFT's specification (spec/consensus/consensus.md), which is the algorithm of Buchman, Kwon and Milosevic,
"The latest gossip on BFT consensus" (arXiv:1807.04938).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from quorumkit.model.consensus import Consensus, ConsensusSpec, beneficiary
from quorumkit.model.node_keys import PublicIdentity


class Bft:
    """Validators are stored in a contract of the genesis. The client's engine writes that contract, so no genesis field
    here depends on the validators."""

    kind = "bft"
    full_mesh = False
    has_fixed_addresses = False
    keeps_member_list = False
    votes_on_addresses = False
    long_extra_data = False
    survives_full_disk = True
    max_validators: int | None = 100
    protected_size = 4
    spec_fields: tuple[str, ...] = ("period", "empty_blocks")

    def blocks_on_demand(self, spec: ConsensusSpec) -> bool:
        return not spec.empty_blocks

    def validator_address(self, identity: PublicIdentity) -> str:
        """The account that the validator votes with."""
        return identity.account

    def genesis_fields(self, spec: ConsensusSpec, validators: Sequence[str]) -> dict[str, Any]:
        """Since the merge, block headers have no consensus data (EIP-3675)."""
        return {"config": {}, "difficulty": "0x0"}

    def proposer(self, header: Mapping[str, Any]) -> str | None:
        return beneficiary(header)

    def quorum(self, validators: int) -> int:
        """More than two thirds."""
        return 2 * validators // 3 + 1

    def tolerated_faults(self, validators: int) -> int:
        """F of N >= 3F + 1."""
        return (validators - 1) // 3

    def replaceable_blocks(self, validators: int) -> int:
        return 0


KINDS: tuple[Consensus, ...] = (Bft(),)
