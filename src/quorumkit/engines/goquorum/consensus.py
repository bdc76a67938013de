"""Rules of GoQuorum's own consensus kinds: QBFT, IBFT and raft.

Source: EIP-650 (Istanbul), the QBFT specification of the Enterprise Ethereum Alliance ("QBFT Blockchain Consensus
Protocol Specification v1"), and GoQuorum 24.4.1's genesis configuration.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from quorumkit.ethereum.hashing import rlp_encode
from quorumkit.model.consensus import Consensus, ConsensusSpec, beneficiary
from quorumkit.model.node_keys import PublicIdentity

# Rules that IBFT and QBFT share.


VANITY = bytes(32)
MIX_HASH = "0x63746963616c2062797a616e74696e65206661756c7420746f6c6572616e6365"
"""`mixHash` of all IBFT and QBFT blocks (EIP-650): "ctical byzantine fault tolerance" in ASCII."""


class IstanbulConsensus:
    """Common rules of IBFT and QBFT; each kind adds its own `extraData`."""

    kind: str
    full_mesh = False
    has_fixed_addresses = False
    keeps_member_list = False
    votes_on_addresses = True
    long_extra_data = True
    survives_full_disk = True
    max_validators: int | None = None
    protected_size = 1
    spec_fields: tuple[str, ...] = ("period", "epoch", "request_timeout")

    def blocks_on_demand(self, spec: ConsensusSpec) -> bool:
        return False

    def validator_address(self, identity: PublicIdentity) -> str:
        """The nodekey's address, as validators sign consensus messages with the nodekey."""
        return identity.node_address

    def proposer(self, header: Mapping[str, Any]) -> str | None:
        return beneficiary(header)

    def quorum(self, validators: int) -> int:
        """ceil(2N/3), which both kinds use from block 0 on (`ceil2Nby3Block`)."""
        return -(-2 * validators // 3)

    def tolerated_faults(self, validators: int) -> int:
        """F of N >= 3F + 1."""
        return (validators - 1) // 3

    def replaceable_blocks(self, validators: int) -> int:
        return 0

    def further_fields(self, spec: ConsensusSpec) -> dict[str, Any]:
        """Settings in the genesis that only one of the two kinds has."""
        return {}

    def _fields(self, spec: ConsensusSpec, extra_data: bytes) -> dict[str, Any]:
        return {
            "config": {
                self.kind: {
                    "epochlength": spec.epoch,
                    "blockperiodseconds": spec.period,
                    "requesttimeoutseconds": spec.request_timeout,
                    "policy": 0,  # round robin
                    "ceil2Nby3Block": 0,
                    **self.further_fields(spec),
                }
            },
            "difficulty": "0x1",
            "mixHash": MIX_HASH,
            "extraData": "0x" + extra_data.hex(),
        }


def address_bytes(address: str) -> bytes:
    """20 bytes of a 0x-hex address."""
    return bytes.fromhex(address.removeprefix("0x"))


# IBFT 1.0 (Istanbul BFT, EIP-650): the predecessor of QBFT, for networks that already run it.


class Ibft(IstanbulConsensus):
    """EIP-650."""

    kind = "ibft"

    def genesis_fields(self, spec: ConsensusSpec, validators: Sequence[str]) -> dict[str, Any]:
        """`extraData` is 32 bytes vanity, then RLP([validators, empty seal, no committed seals])."""
        addresses = sorted(address_bytes(address) for address in validators)
        return self._fields(spec, VANITY + rlp_encode([addresses, b"", []]))


# QBFT: byzantine fault tolerant, with final blocks.


class Qbft(IstanbulConsensus):
    """EEA QBFT specification, v1."""

    kind = "qbft"
    spec_fields: tuple[str, ...] = (*IstanbulConsensus.spec_fields, "max_request_timeout")

    def further_fields(self, spec: ConsensusSpec) -> dict[str, Any]:
        return {"maxRequestTimeoutSeconds": spec.max_request_timeout}

    def genesis_fields(self, spec: ConsensusSpec, validators: Sequence[str]) -> dict[str, Any]:
        """`extraData` is RLP([32 bytes vanity, validators, no vote, round 0, no seals]), validators ascending."""
        addresses = sorted(address_bytes(address) for address in validators)
        return self._fields(spec, rlp_encode([VANITY, addresses, [], 0, []]))


# Raft, as implemented in GoQuorum: a leader mints blocks when there are transactions. Tolerates crashes, but not
# byzantine validators.


class Raft:
    """GoQuorum's etcd/raft. A validator's raft id is its index in the static nodes, whose order never changes.

    Raft's log and snapshots store every member's address and ports, which cannot be changed later (raft/handler.go,
    ConfChangeUpdateNode: "not yet handled").
    """

    kind = "raft"
    full_mesh = True
    has_fixed_addresses = True
    keeps_member_list = True
    votes_on_addresses = False
    long_extra_data = True
    survives_full_disk = False
    max_validators: int | None = None
    protected_size = 1
    spec_fields: tuple[str, ...] = ("raft_block_time",)

    def blocks_on_demand(self, spec: ConsensusSpec) -> bool:
        return True

    def validator_address(self, identity: PublicIdentity) -> str:
        return identity.node_address

    def genesis_fields(self, spec: ConsensusSpec, validators: Sequence[str]) -> dict[str, Any]:
        """Has no validators: the members are the static nodes."""
        return {"config": {}, "difficulty": "0x0", "extraData": "0x" + bytes(32).hex()}

    def proposer(self, header: Mapping[str, Any]) -> str | None:
        return beneficiary(header)

    def quorum(self, validators: int) -> int:
        return validators // 2 + 1

    def tolerated_faults(self, validators: int) -> int:
        return validators - self.quorum(validators)

    def replaceable_blocks(self, validators: int) -> int:
        return 0


KINDS: tuple[Consensus, ...] = (Qbft(), Ibft(), Raft())
