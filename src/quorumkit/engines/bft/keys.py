"""CometBFT's keys, and its record of the last signature.

Formats: CometBFT's p2p/key.go (node_key.json) and privval/file.go (priv_validator_key.json, priv_validator_state.json).
"""

from __future__ import annotations

import base64
import contextlib
import hashlib
import json
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

from quorumkit.errors import CorruptFileError
from quorumkit.model.device_key import DeviceKey, device_key
from quorumkit.model.key_files import read_key, sealed_public_half
from quorumkit.model.node_keys import NewKeys
from quorumkit.util.files import SECRET_MODE, to_json, write_atomic

if TYPE_CHECKING:
    from nacl.signing import SigningKey


VALIDATOR = "validator"
"""Name of the key that signs votes and proposals."""
PEER = "bft"
"""Name of the key that identifies the node to CometBFT's peers."""

NODE_KEY = Path("cometbft/config/node_key.json")
VALIDATOR_KEY = Path("cometbft/config/priv_validator_key.json")
PROOFS = Path("cometbft/config/device_proofs.txt")
"""The proofs that a device has signed, in hex, so that the node starts while the device is away."""
SIGNED = Path("cometbft/data/priv_validator_state.json")
"""Record of the validator's last signature. Created with the key; afterwards CometBFT writes it, or
`device.last_vote` for a key in a device. If it is lost, the node asks the others from which height it may vote (see
`sync`)."""

LAST_HEIGHT = (1 << 63) - 1
"""Maximum height. A validator that has signed up to this height signs nothing any more."""
_LAST_ROUND = (1 << 31) - 1
_PRECOMMIT = 3
"""The last signature of a round."""

_RESTORE = "restore it from a backup; Quorumkit never replaces the keys of an existing node"
_FILES = {PEER: NODE_KEY, VALIDATOR: VALIDATOR_KEY}


def address_of(key: bytes) -> bytes:
    """Returns the 20-byte address of an ed25519 public key in CometBFT (crypto/ed25519, `Address`; p2p/key.go)."""
    return hashlib.sha256(key).digest()[:20]


def node_id(key: str) -> str:
    """Returns CometBFT's id of the peer with that public key (in hex)."""
    return address_of(bytes.fromhex(key)).hex()


def validator_address(key: str) -> str:
    """Returns CometBFT's address of the validator with that public key (in hex): the same as for a peer, in upper
    case."""
    return node_id(key).upper()


def named_validator(key: str) -> dict[str, Any]:
    """Returns the entry for the validator with that public key (in hex) in CometBFT's files."""
    public = base64.b64encode(bytes.fromhex(key)).decode()
    return {"address": validator_address(key), "pub_key": {"type": "tendermint/PubKeyEd25519", "value": public}}


def signing_state(height: int) -> bytes:
    """Returns the content of `SIGNED` for a validator that may sign above that height (privval/file.go, CheckHRS)."""
    return to_json(
        {"height": str(height), "round": _LAST_ROUND, "step": _PRECOMMIT}
        if height
        else {"height": "0", "round": 0, "step": 0}
    )


def skips_up_to(directory: Path) -> int:
    """Returns the height up to which the node's validator was told not to sign (`signing_state`); 0 if it has signed
    since, or the record cannot be read."""
    try:
        signed = json.loads((directory / SIGNED).read_bytes())
        return int(signed["height"]) if signed["round"] == _LAST_ROUND else 0
    except (OSError, ValueError, KeyError, TypeError):
        return 0


def has_signed(directory: Path, block: bytes) -> bool:
    """Returns whether the last vote of the node's validator was for the block with that hash."""
    try:
        signed = str(json.loads((directory / SIGNED).read_bytes()).get("signbytes", ""))
    except (OSError, ValueError, AttributeError):
        return False
    return bool(block) and block.hex() in signed.lower()


@dataclass
class ConsensusKeys:
    """Generates and reads CometBFT's keys. See `ExtraKeys`."""

    names: tuple[str, ...] = (PEER, VALIDATOR)
    device: str | None = None

    def in_device(self, address: str) -> ConsensusKeys:
        return ConsensusKeys(device=address)

    def make(self) -> NewKeys:
        """CometBFT loads a private key even if a signer votes for it, and resets the record of the last vote if the
        file is missing (node/setup.go). So the file of a key in a device has a placeholder, whose seed is all zeros."""
        from nacl.signing import SigningKey

        device = DeviceKey.at(self.device) if self.device else None
        peer, validator = SigningKey.generate(), SigningKey(bytes(32)) if device else SigningKey.generate()
        public = device.public if device else bytes(validator.verify_key)
        files: dict[Path, Any] = {
            SIGNED: json.loads(signing_state(0)),
            NODE_KEY: {"priv_key": _private(bytes(peer), bytes(peer.verify_key))},
            VALIDATOR_KEY: {
                **named_validator(public.hex()),
                "priv_key": _private(bytes(validator), bytes(validator.verify_key)),
                **(device.file_fields() if device else {}),
            },
        }
        return NewKeys(
            files={path: to_json(content) for path, content in files.items()},
            public={PEER: bytes(peer.verify_key).hex(), VALIDATOR: public.hex()},
        )

    def read(self, directory: Path) -> dict[str, str]:
        return {name: _public_half(directory / path) for name, path in _FILES.items()}

    def prove(self, directory: Path, message: bytes) -> dict[str, str]:
        device = device_key(directory / VALIDATOR_KEY)
        proof = stored_proof(directory, device, message) if device else sign_as_validator(directory, message)
        return {PEER: sign_as_peer(directory, message), VALIDATOR: proof}

    def is_proven(self, key: str, message: bytes, proof: str) -> bool:
        from nacl.exceptions import CryptoError
        from nacl.signing import VerifyKey

        try:
            VerifyKey(bytes.fromhex(key)).verify(message, bytes.fromhex(proof))
        except (CryptoError, ValueError):
            return False
        return True


def sign_as_peer(directory: Path, message: bytes) -> str:
    """Returns a signature in hex by the key `PEER`. Raises CorruptFileError."""
    return _signing_key(directory / NODE_KEY).sign(message).signature.hex()


def sign_as_validator(directory: Path, message: bytes) -> str:
    """Returns a signature in hex by the key `VALIDATOR`. Raises CorruptFileError or KeyServiceError."""
    if device := device_key(directory / VALIDATOR_KEY):
        return device.sign(message).hex()
    return _signing_key(directory / VALIDATOR_KEY).sign(message).signature.hex()


def stored_proof(directory: Path, device: DeviceKey, message: bytes) -> str:
    """Returns a device's signature in hex, for which it asks the device only once. Raises KeyServiceError."""
    known: list[str] = []
    with contextlib.suppress(OSError):
        known = (directory / PROOFS).read_text("ascii", "ignore").split()
    if proof := next((each for each in known if KEYS.is_proven(device.public.hex(), message, each)), None):
        return proof
    proof = device.sign(message).hex()
    with contextlib.suppress(OSError):  # the device is then asked again
        write_atomic(directory / PROOFS, "".join(f"{each}\n" for each in (*known, proof)).encode(), mode=SECRET_MODE)
    return proof


def is_in_device(directory: Path) -> bool:
    """Returns whether the node's validator key is in a device."""
    return device_key(directory / VALIDATOR_KEY) is not None


def _private(seed: bytes, public: bytes) -> dict[str, str]:
    return {"type": "tendermint/PrivKeyEd25519", "value": base64.b64encode(seed + public).decode()}


def _public_half(path: Path) -> str:
    """Returns the public key that belongs to the private key in a file."""
    if device := device_key(path):
        return device.public.hex()
    return sealed_public_half(path) or bytes(_signing_key(path).verify_key).hex()


def _signing_key(path: Path) -> SigningKey:
    from nacl.signing import SigningKey

    try:
        written: Mapping[str, Any] = json.loads(read_key(path))
        whole = base64.b64decode(written["priv_key"]["value"], validate=True)
        key = SigningKey(whole[:32])
        if whole[32:] != bytes(key.verify_key):
            raise ValueError("the public key does not match the private key")
    except FileNotFoundError:
        raise CorruptFileError(f"{path}: the key is missing", hint=_RESTORE) from None
    except (ValueError, KeyError, TypeError, IndexError):
        raise CorruptFileError(f"{path}: not a CometBFT key", hint=_RESTORE) from None
    return key


KEYS = ConsensusKeys()
