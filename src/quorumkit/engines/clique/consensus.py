"""Rules of Clique proof of authority (EIP-225): validators take turns to seal blocks. More than half of them must be
up."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from quorumkit.ethereum import secp256k1
from quorumkit.ethereum.hashing import RlpItem, address_of, keccak256, rlp_encode
from quorumkit.model.consensus import Consensus, ConsensusSpec
from quorumkit.model.node_keys import PublicIdentity

_VANITY = 32  # bytes before the signers in extraData (EIP-225 EXTRA_VANITY)
_SEAL = 65  # bytes after them (EIP-225 EXTRA_SEAL); zero in the genesis


class Clique:
    """EIP-225."""

    kind = "clique"
    full_mesh = False
    has_fixed_addresses = False
    keeps_member_list = False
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


def sealer(header: Mapping[str, Any]) -> str | None:
    """The address that sealed the block (EIP-225); None if the block has no seal, such as the first one.

    Raises:
        KeyError, ValueError: the mapping is not a block header.
    """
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
        key = secp256k1.recover_public_key(keccak256(rlp_encode(fields)), seal)
    except ValueError:  # the chain's content is untrusted
        return None
    return f"0x{address_of(key).hex()}"


KINDS: tuple[Consensus, ...] = (Clique(),)
