"""A validator key that stays in a key service, which signs with it. The key's file only says where the key is."""

from __future__ import annotations

import base64
import contextlib
import json
import statistics
import threading
import time
from collections import defaultdict, deque
from concurrent.futures import Future
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from quorumkit.errors import CorruptFileError, KeyServiceError
from quorumkit.model.key_files import DEVICE_MARK, VALIDATOR_KEYS
from quorumkit.model.seal import own_credentials
from quorumkit.util.key_services import key_service
from quorumkit.util.key_services.common import TIMEOUT

VOTE_TIMEOUT = 2.0
"""Seconds for the signature of a vote. Consensus stands still on this node meanwhile, and gives up after 5 s."""
_PROBE = b"quorumkit probe of a validator key"
"""Neither a vote nor any other message that a node signs."""

_overdue: dict[str, threading.Thread] = {}
"""The last request to each key that was given up. A token's library cannot be interrupted."""
_durations: defaultdict[str, deque[float]] = defaultdict(lambda: deque(maxlen=5))
"""The seconds that the last signatures of each key have taken."""


@dataclass(frozen=True)
class DeviceKey:
    """An ed25519 key in a PKCS#11 token, in Vault or behind a program."""

    address: str
    public: bytes
    version: int | None = None
    """The version of Vault's key, so that a rotation in Vault does not change the validator's key."""

    @classmethod
    def at(cls, address: str) -> DeviceKey:
        """Returns the key at an address, after it has signed once.

        Raises:
            KeyServiceError: the service fails, or the key is of another kind.
        """
        key = cls(address, *key_service(address).public_key(own_credentials()))
        key.probe(TIMEOUT)
        return key

    def file_fields(self) -> dict[str, Any]:
        """Returns the fields that make a key file name this key."""
        return {DEVICE_MARK: {"address": self.address, "version": self.version}}

    def probe(self, timeout: float = VOTE_TIMEOUT) -> None:
        """Has the service sign a fixed text. See `sign`."""
        self.sign(_PROBE, timeout)

    def usual_seconds(self) -> float:
        """Returns the time that a signature has lately taken in this process; 0 before the first."""
        return statistics.median(_durations[self.address].copy() or [0.0])

    def sign(self, message: bytes, timeout: float = TIMEOUT) -> bytes:
        """Returns a signature that fits the public key. Blocks for at most `timeout` seconds.

        Raises:
            KeyServiceError: the service fails, is too slow, or has another key.
        """
        result, credentials = Future[bytes](), own_credentials()

        def ask() -> None:
            try:
                result.set_result(key_service(self.address).sign(message, self.version, credentials, timeout))
            except Exception as error:
                result.set_exception(error)

        too_slow = KeyServiceError(f"it has not answered in {timeout:g} s")
        if earlier := _overdue.get(self.address):
            earlier.join(timeout)
            if earlier.is_alive():
                raise too_slow
        began = time.monotonic()
        (thread := threading.Thread(target=ask, name="signature", daemon=True)).start()
        try:
            signature = result.result(timeout)
        except TimeoutError:
            _overdue[self.address] = thread
            raise too_slow from None
        if not self.has_signed(message, signature):
            raise KeyServiceError(f"its signature does not fit the ed25519 key {self.public.hex()}")
        _durations[self.address].append(time.monotonic() - began)
        return signature

    def has_signed(self, message: bytes, signature: bytes) -> bool:
        from nacl.exceptions import CryptoError
        from nacl.signing import VerifyKey

        with contextlib.suppress(CryptoError, ValueError):
            VerifyKey(self.public).verify(message, signature)
            return True
        return False


def device_key(path: Path) -> DeviceKey | None:
    """Returns the key that a file names; None if the file has the key itself, or cannot be read.

    Raises:
        CorruptFileError: it names a key, but is damaged.
    """
    try:
        content = path.read_bytes()
    except OSError:
        return None
    if DEVICE_MARK.encode() not in content:
        return None
    try:
        value = json.loads(content)
        address, version = value[DEVICE_MARK]["address"], value[DEVICE_MARK]["version"]
        key_service(address)
        return DeviceKey(address, base64.b64decode(value["pub_key"]["value"], validate=True), version)
    except (ValueError, LookupError, TypeError, AttributeError):
        raise CorruptFileError(f"{path}: the place of the key is damaged", hint="restore it from a backup") from None


def device_keys(directory: Path) -> list[DeviceKey]:
    """Returns those of a node's present and next validator keys that are in a device. See `device_key`."""
    return [*filter(None, map(device_key, sorted(directory.glob(VALIDATOR_KEYS))))]
