"""Envelopes: requests between transaction managers that show the path only their sender and their size.

An envelope is an `Enclave.encrypt_message` without its recipient's key. The reply repeats the request's random
id, so nobody on the path can forge a confirmation or repeat an earlier one.
"""

from __future__ import annotations

import contextlib
import os
from dataclasses import dataclass, field

from quorumkit.model.tm_keys import KEY_BYTES
from quorumkit.tm.enclave import Enclave
from quorumkit.tm.errors import RefusedError, WireError

_ID_BYTES = 16
_REPLY = b"quorumkit tm envelope reply v1"


@dataclass(frozen=True)
class Envelope:
    """A decrypted request."""

    path: str
    """The endpoint, without a slash. No other endpoint accepts the request."""
    sender: bytes
    recipient: bytes
    content: bytes
    id: bytes = field(default_factory=lambda: os.urandom(_ID_BYTES))

    def encrypt(self, enclave: Enclave) -> bytes:
        message = enclave.encrypt_message(self.sender, self.recipient, self.id + self.content, _purpose(self.path))
        return self.sender + message[2 * KEY_BYTES :]

    @classmethod
    def decrypt(cls, enclave: Enclave, path: str, body: bytes) -> Envelope:
        """Raises RefusedError if the request is not for a present key of this node."""
        for key in enclave.keys:
            with contextlib.suppress(WireError):
                sender, content = enclave.open_message(body[:KEY_BYTES] + key + body[KEY_BYTES:], _purpose(path))
                return cls(path, sender, key, content[_ID_BYTES:], content[:_ID_BYTES])
        raise RefusedError("the request is not encrypted for this transaction manager")

    def encrypt_reply(self, enclave: Enclave, content: bytes) -> bytes:
        return enclave.encrypt_message(self.recipient, self.sender, self.id + content, _REPLY)[2 * KEY_BYTES :]

    def decrypt_reply(self, enclave: Enclave, body: bytes) -> bytes:
        """Raises WireError if the body is not the recipient's reply to this request."""
        _, content = enclave.open_message(self.recipient + self.sender + body, _REPLY)
        if not content.startswith(self.id):
            raise WireError("the reply belongs to another request")
        return content[_ID_BYTES:]


def _purpose(path: str) -> bytes:
    return f"quorumkit tm envelope for /{path} v1".encode()
