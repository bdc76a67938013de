"""Rules of each consensus kind: quorum, genesis fields, block proposer.

Source: EIP-650 (Istanbul), the QBFT specification of the Enterprise Ethereum Alliance ("QBFT Blockchain Consensus
Protocol Specification v1"), and GoQuorum 24.4.1's genesis configuration.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Annotated, Any, Protocol

from pydantic import Field

from quorumkit.ethereum.hashing import RlpItem, address_of, keccak256, rlp_encode
from quorumkit.model.engine import consensus_kinds
from quorumkit.model.node_keys import PublicIdentity
from quorumkit.model.values import OneOf, Part

# Lookup of consensus kinds. Each kind has a class below with its genesis fields and validator rules; all functions are
# pure.


def consensus_of(kind: str) -> Consensus:
    """The rules of a consensus kind. The spec has checked that the kind exists."""

    kinds: tuple[Consensus, ...] = (Bft(), Clique(), Ibft(), Qbft(), Raft())
    return next(each for each in kinds if each.kind == kind)


def address_to_vote_for(kind: str, identity: PublicIdentity) -> str | None:
    """The address by which validators vote the node in or out; None if the consensus kind has no such votes."""
    consensus = consensus_of(kind)
    return consensus.validator_address(identity) if consensus.votes_on_addresses else None


# The interface of a consensus kind.


class Consensus(Protocol):
    """Rules of a consensus kind. All methods are pure."""

    kind: str
    full_mesh: bool
    """Whether every node must be connected to all others, regardless of their number."""

    has_fixed_addresses: bool
    """Whether nodes store each other's addresses permanently, so that no node can change its address after the first
    start."""

    votes_on_addresses: bool
    """Whether validators vote other validators in and out by address."""

    long_extra_data: bool
    """Whether blocks have more than 32 bytes of `extraData`, which some libraries reject."""

    survives_full_disk: bool
    """Whether a node recovers automatically from a full disk once there is space."""

    max_validators: int | None
    """Largest number of validators that votes can reach; None if there is no limit."""

    protected_size: int
    """Number of validators at which votes can remove no validator."""

    spec_fields: tuple[str, ...]
    """Fields of the spec's `consensus` that apply to this kind, without `kind` itself."""

    def blocks_on_demand(self, spec: ConsensusSpec) -> bool:
        """Whether blocks are created only when there are transactions."""
        ...

    def validator_address(self, identity: PublicIdentity) -> str:
        """The address that identifies a validator: its account or its nodekey's address."""
        ...

    def genesis_fields(self, spec: ConsensusSpec, validators: Sequence[str]) -> dict[str, Any]:
        """The genesis fields that this kind decides, such as `config` (merged into the chain's), `extraData` and
        `difficulty`.

        `validators` are their addresses in ordinal order.
        """
        ...

    def proposer(self, header: Mapping[str, Any]) -> str | None:
        """The address of the validator that created the block with this JSON-RPC header, in lower case; None if the
        header does not say.

        Raises:
            KeyError, ValueError: the mapping is not a block header.
        """
        ...

    def quorum(self, validators: int) -> int:
        """Number of validators that must be running and connected for blocks to be created."""
        ...

    def tolerated_faults(self, validators: int) -> int:
        """Number of validators that can fail without stopping the chain."""
        ...

    def replaceable_blocks(self, validators: int) -> int:
        """Number of the newest blocks that a reorg can still replace. All older blocks are final."""
        ...


# BFT: CometBFT runs next to the client and agrees on each block, which is final immediately.
#
# Source: CometBFT's specification (spec/consensus/consensus.md), which is the algorithm of Buchman, Kwon and Milosevic,
# "The latest gossip on BFT consensus" (arXiv:1807.04938).


class Bft:
    """Validators are stored in a contract of the genesis. The client's engine writes that contract, so no genesis field
    here depends on the validators."""

    kind = "bft"
    full_mesh = False
    has_fixed_addresses = False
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


# Rules that IBFT and QBFT share.


VANITY = bytes(32)
MIX_HASH = "0x63746963616c2062797a616e74696e65206661756c7420746f6c6572616e6365"
"""`mixHash` of all IBFT and QBFT blocks (EIP-650): "ctical byzantine fault tolerance" in ASCII."""


class IstanbulConsensus:
    """Common rules of IBFT and QBFT; each kind adds its own `extraData`."""

    kind: str
    full_mesh = False
    has_fixed_addresses = False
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


# Clique proof of authority (EIP-225): validators take turns to seal blocks. More than half of them must be up.


_VANITY = 32  # bytes before the signers in extraData (EIP-225 EXTRA_VANITY)
_SEAL = 65  # bytes after them (EIP-225 EXTRA_SEAL); zero in the genesis


class Clique:
    """EIP-225."""

    kind = "clique"
    full_mesh = False
    has_fixed_addresses = False
    votes_on_addresses = True
    long_extra_data = True
    survives_full_disk = True
    max_validators: int | None = None
    protected_size = 1
    spec_fields: tuple[str, ...] = ("period", "epoch")

    def blocks_on_demand(self, spec: ConsensusSpec) -> bool:
        return False

    def validator_address(self, identity: PublicIdentity) -> str:
        """The account, whose key seals the blocks."""
        return identity.account

    def genesis_fields(self, spec: ConsensusSpec, validators: Sequence[str]) -> dict[str, Any]:
        """`extraData` lists the signers by ascending address, as EIP-225 requires, not by ordinal."""
        signers = sorted(bytes.fromhex(account.removeprefix("0x")) for account in validators)
        return {
            "config": {"clique": {"period": spec.period, "epoch": spec.epoch}},
            "difficulty": "0x1",
            "extraData": "0x" + (bytes(_VANITY) + b"".join(signers) + bytes(_SEAL)).hex(),
        }

    def proposer(self, header: Mapping[str, Any]) -> str | None:
        return sealer(header)

    def quorum(self, validators: int) -> int:
        """A signer may seal only one of floor(N/2)+1 consecutive blocks, so that many signers are needed."""
        return validators // 2 + 1

    def tolerated_faults(self, validators: int) -> int:
        return validators - self.quorum(validators)

    def replaceable_blocks(self, validators: int) -> int:
        """A quorum. Clique blocks are never formally final. But a minority that is cut off stops after one block for
        each of its signers, so the branch that a quorum has built on is the heavier one."""
        return self.quorum(validators)


# Block creators, from JSON-RPC block headers.


_SEALED = (
    "parentHash",
    "sha3Uncles",
    "miner",
    "stateRoot",
    "transactionsRoot",
    "receiptsRoot",
    "logsBloom",
    "difficulty",
    "number",
    "gasLimit",
    "gasUsed",
    "timestamp",
    "extraData",
    "mixHash",
    "nonce",
)
_NUMBERS = frozenset({"difficulty", "number", "gasLimit", "gasUsed", "timestamp", "baseFeePerGas"})


def beneficiary(header: Mapping[str, Any]) -> str | None:
    """The header's fee recipient in lower case; None if it is the zero address."""
    miner = str(header["miner"]).lower()
    return miner if int(miner, 16) else None


def sealer(header: Mapping[str, Any]) -> str | None:
    """The address that sealed the block (EIP-225); None if the block has no seal, such as the first one.

    Raises:
        KeyError, ValueError: the mapping is not a block header.
    """
    import coincurve

    extra = bytes.fromhex(header["extraData"][2:])
    seal = extra[-_SEAL:]
    if len(seal) < _SEAL or not any(seal):
        return None

    def item(name: str) -> RlpItem:
        value = header[name]
        return int(value, 16) if name in _NUMBERS else bytes.fromhex(value[2:])

    fields = [extra[:-_SEAL] if name == "extraData" else item(name) for name in _SEALED]
    if header.get("baseFeePerGas") is not None:
        fields.append(item("baseFeePerGas"))
    try:
        key = coincurve.PublicKey.from_signature_and_message(seal, keccak256(rlp_encode(fields)), hasher=None)
    except Exception:  # coincurve raises plain exceptions, and the chain's content is untrusted
        return None
    return f"0x{address_of(key.format(compressed=False)[1:]).hex()}"


# The spec's section `consensus`.


class ConsensusSpec(Part):
    """The consensus kind and its parameters."""

    kind: Annotated[str, OneOf(consensus_kinds)] = consensus_kinds()[0]
    """Default: bft with geth, qbft with goquorum."""
    period: int = Field(default=1, ge=0, le=3600)
    """Seconds between blocks (Clique's `period`, EIP-225). Not used by Raft, which creates a block when there are
    transactions. 0 is for tests, with bft and `empty_blocks: false`: each transaction gets its block at once, and block
    times run ahead of the clock when there is more than one block a second."""
    empty_blocks: bool = True
    """Whether BFT creates a block every period even without transactions. Otherwise it creates a block only when there
    is a transaction, without waiting for the period."""
    empty_block_period: int = Field(default=0, ge=0, le=3600)
    """Seconds between blocks while there are no transactions, with bft; 0 for a block in every period. A transaction
    still gets its block within `period`. With `60s`, a quiet network needs a sixtieth of the disk space. A vote
    (`quorumkit rules set --empty-block-period`) replaces this value."""
    epoch: int = Field(default=30000, ge=1, le=2**63 - 1)
    """Number of blocks after which pending votes are dropped (EIP-225's `EPOCH_LENGTH`)."""
    request_timeout: int = Field(default=4, ge=1, le=3600)
    """Seconds that a round of QBFT or IBFT waits for its proposal before the next validator proposes. Doubles with each
    round."""
    max_request_timeout: int = Field(default=30, ge=1, le=86_400)
    """Maximum seconds that a round of QBFT waits. With doubling alone, a network whose validators were down for an hour
    could wait for another hour before it continues. IBFT has no such limit."""
    raft_block_time: int = Field(default=50, ge=5, le=60_000)
    """Milliseconds between Raft blocks under load."""

    @property
    def own_fields(self) -> dict[str, Any]:
        """The kind, and its fields that all nodes must agree on."""
        return {field: getattr(self, field) for field in ("kind", *consensus_of(self.kind).spec_fields)}
