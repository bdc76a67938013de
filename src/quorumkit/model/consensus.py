"""The interface of a consensus kind, and the spec's section `consensus`. All functions are pure.

The rules of a kind (quorum, genesis fields, block proposer) are in the module `consensus` of the first engine that
supports the kind.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import cache
from typing import Annotated, Any, Protocol

from pydantic import Field

from quorumkit.model.engine import consensus_kinds, consensus_package, engine_module
from quorumkit.model.node_keys import PublicIdentity
from quorumkit.model.values import OneOf, Part


@cache
def consensus_of(kind: str) -> Consensus:
    """The rules of a consensus kind. The spec has checked that the kind exists."""
    kinds: Sequence[Consensus] = engine_module(consensus_package(kind), "consensus").KINDS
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

    keeps_member_list: bool
    """Whether the clients keep their own list of all nodes, to which a member must admit each new node."""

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


def beneficiary(header: Mapping[str, Any]) -> str | None:
    """The header's fee recipient in lower case; None if it is the zero address."""
    miner = str(header["miner"]).lower()
    return miner if int(miner, 16) else None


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
