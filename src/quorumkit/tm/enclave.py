"""Encrypts payloads; proves possession of a key.

A payload is encrypted once with a random master key (NaCl secretbox), the master key once for every party
(NaCl box, which also proves who encrypted it). The payload hash is over the cipher text, so encrypting the same
cipher text for other parties keeps it.

A recipient could encrypt the payload again as its own. So the cipher text's nonce is a digest of the master key
and the sender: another nonce would not open the cipher text. Other programs, and earlier versions, have random nonces.
"""

from __future__ import annotations

import base64
import binascii
import hashlib
import hmac
import os
import time
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import replace
from functools import partial

from nacl.bindings import (
    crypto_box_afternm,
    crypto_box_beforenm,
    crypto_box_open_afternm,
    crypto_secretbox,
    crypto_secretbox_open,
)
from nacl.exceptions import CryptoError

from quorumkit.model.tm_keys import KEY_BYTES, NONCE_BYTES, KeyPair, format_public_key
from quorumkit.tm.errors import BadRequestError, PayloadNotFoundError, UnknownPartyError, WireError
from quorumkit.tm.signatures import Signer
from quorumkit.tm.wire import MAC_BYTES, EncryptedPayload

_MAX_SHARED_KEYS = 10_000
"""Limit of the cache, as strangers' requests add entries, too. Each takes a little over 64 bytes."""

_MESSAGE = b"quorumkit tm message v1"
_SENDER = b"quorumkit tm sender v1"


class Enclave:
    """Encrypts and decrypts payloads with the node's TM keys."""

    def __init__(self, key_pairs: Sequence[KeyPair], former: Sequence[KeyPair] = ()) -> None:
        """`key_pairs` must not be empty; the first pair is used if a request names no sender. The node has replaced
        the pairs in `former`."""
        self._private = {pair.public: pair.private for pair in (*key_pairs, *former)}
        self._signers = {key: Signer(private) for key, private in self._private.items()}
        self._shared: dict[tuple[bytes, bytes], bytes] = {}
        self.default_key = key_pairs[0].public
        self.keys = tuple(dict.fromkeys(pair.public for pair in key_pairs))
        """The node's present TM public keys, in the order of tm.conf."""
        self.former_keys = tuple(key for key in self._private if key not in self.keys)
        """Keys that open their payloads, and authenticate nothing: whoever has stolen one can also forge boxes that
        seem to come from any member."""

    def holds(self, key: bytes) -> bool:
        """Whether `key` is one of the node's TM public keys, present or former."""
        return key in self._private

    def encrypt(self, payload: bytes, sender: bytes, parties: Sequence[bytes]) -> EncryptedPayload:
        """Encrypts `payload` for `parties`, which may include the sender.

        Raises BadRequestError (the sender is not a key of this node), UnknownPartyError (a party's key is invalid).
        """
        master = os.urandom(KEY_BYTES)
        nonce = _nonce_of(sender, master)
        return self._address(sender, crypto_secretbox(payload, nonce, master), nonce, master, parties)

    def readdress(
        self, payload: EncryptedPayload, parties: Sequence[bytes], sender: bytes | None = None
    ) -> EncryptedPayload:
        """Returns the payload, addressed to other parties, and from another sender if given. Its cipher text and hash
        stay the same.

        Raises the errors of `encrypt` and `open`.
        """
        master, _ = self._master_key(payload, None)
        return self._address(sender or payload.sender, payload.cipher_text, payload.nonce, master, parties)

    def open(self, payload: EncryptedPayload, to: bytes | None = None) -> bytes:
        """Decrypts the payload with the key `to` or, without `to`, with any key of the node that opens it.

        Raises PayloadNotFoundError if no key opens it.
        """
        master, _ = self._master_key(payload, to)
        return _open_with(master, payload)

    def open_with_origin(
        self, payload: EncryptedPayload
    ) -> tuple[bytes, bytes, Callable[[Iterable[bytes]], bytes | None]]:
        """Returns the decrypted payload, the recipient whose box opened it, and `named_sender` for this payload.

        Raises PayloadNotFoundError if the node is no party to the payload, or cannot decrypt it.
        """
        master, recipient = self._master_key(payload, None)
        return _open_with(master, payload), recipient, partial(_origin_among, payload.nonce, master)

    def master_key(self, payload: EncryptedPayload) -> bytes:
        """Returns the key of the payload's cipher text. Raises PayloadNotFoundError."""
        return self._master_key(payload, None)[0]

    def shared_keys(self, ephemeral: bytes) -> list[tuple[bytes, bytes]]:
        """Returns each key of this node, present or former, with the secret that it shares with a key that is used
        once. Raises CryptoError for a point of low order."""
        return [(key, crypto_box_beforenm(ephemeral, private)) for key, private in self._private.items()]

    def sign(self, key: bytes, message: bytes) -> bytes:
        """Signs a message. Raises BadRequestError if `key` is not a key of this node."""
        self._require_own(key)
        return self._signers[key].sign(message)

    def named_sender(self, payload: EncryptedPayload, keys: Iterable[bytes]) -> bytes | None:
        """Returns which of the keys first encrypted the payload, or None if the payload names none of them.

        Raises PayloadNotFoundError if the node is no party to the payload.
        """
        master, _ = self._master_key(payload, None)
        return _origin_among(payload.nonce, master, keys)

    def encrypt_message(self, sender: bytes, recipient: bytes, content: bytes, purpose: bytes = _MESSAGE) -> bytes:
        """Encrypts a message from `sender`, a key of this node, to another transaction manager.

        Raises UnknownPartyError (`recipient` cannot be a TM public key).
        """
        nonce = os.urandom(NONCE_BYTES)
        # Both sides share one secret, so the sender's key shows the direction: nobody can send a message back as its
        # recipient's. The purpose separates messages from recipient boxes.
        box = crypto_box_afternm(purpose + sender + content, nonce, self._shared_key(sender, recipient))
        return sender + recipient + nonce + box

    def open_message(self, message: bytes, purpose: bytes = _MESSAGE) -> tuple[bytes, bytes]:
        """Returns the sender and the content of a message from `encrypt_message`.

        Raises WireError if it is not a message from that sender to this node.
        """
        sender, recipient, nonce, box = _split(message, KEY_BYTES, KEY_BYTES, NONCE_BYTES)
        opened = None
        if len(box) >= MAC_BYTES and recipient in self.keys:
            opened = self._open_box(box, nonce, recipient, sender)
        if opened is None or not opened.startswith(purpose + sender):
            raise WireError("the message is not encrypted for this transaction manager")
        return sender, opened[len(purpose + sender) :]

    def mac(self, own: bytes, other: bytes, message: bytes) -> bytes:
        """Returns the HMAC-SHA256 of `message` under the secret that only `own`, a key of this node, and `other` share.

        Raises UnknownPartyError (`other` cannot be a TM public key).
        """
        return hmac.digest(self._shared_key(own, other), message, "sha256")

    def _require_own(self, sender: bytes) -> None:
        if not self.holds(sender):
            raise BadRequestError(f"the sender {format_public_key(sender)} is not a key of this transaction manager")

    def _address(
        self, sender: bytes, cipher_text: bytes, nonce: bytes, master: bytes, parties: Sequence[bytes]
    ) -> EncryptedPayload:
        self._require_own(sender)
        recipient_nonce = os.urandom(NONCE_BYTES)
        boxes = tuple(crypto_box_afternm(master, recipient_nonce, self._shared_key(sender, party)) for party in parties)
        return EncryptedPayload(sender, cipher_text, nonce, boxes, recipient_nonce, tuple(parties))

    def _master_key(self, payload: EncryptedPayload, to: bytes | None) -> tuple[bytes, bytes]:
        """Returns the master key and the recipient whose box contained it."""
        readers = self._private if to is None else (to,)
        if self.holds(payload.sender) and payload.recipient_keys:
            # Sender and recipient can both open a box, so the node reads its own payloads through any party's box.
            for recipient, box in zip(payload.recipient_keys, payload.recipient_boxes, strict=True):
                if to in (None, payload.sender, recipient) and (
                    master := self._open_box(box, payload.recipient_nonce, payload.sender, recipient)
                ):
                    return master, recipient
        for reader in readers:
            if not self.holds(reader):
                continue
            for recipient, box in _boxes_for(reader, payload):
                if master := self._open_box(box, payload.recipient_nonce, recipient, payload.sender):
                    return master, recipient
        raise PayloadNotFoundError("this node is not a party to the payload")

    def _open_box(self, box: bytes, nonce: bytes, own: bytes, other: bytes) -> bytes | None:
        try:
            return crypto_box_open_afternm(box, nonce, self._shared_key(own, other))
        except (CryptoError, UnknownPartyError):
            return None

    def _shared_key(self, own: bytes, other: bytes) -> bytes:
        pair = (own, other)
        shared = self._shared.get(pair)
        if shared is None:
            try:
                shared = crypto_box_beforenm(other, self._private[own])
            except (RuntimeError, CryptoError, ValueError) as error:
                # libsodium refuses points of low order, as their shared key would be easy to guess.
                raise UnknownPartyError(f"{format_public_key(other)} cannot be a TM public key") from error
            if len(self._shared) >= _MAX_SHARED_KEYS:
                self._shared.clear()
            self._shared[pair] = shared
        return shared


def for_recipient(payload: EncryptedPayload, recipient: bytes) -> EncryptedPayload | None:
    """Returns the payload with the box and key of this recipient only, or None if it is not addressed to it."""
    for key, box in zip(payload.recipient_keys, payload.recipient_boxes, strict=False):
        if key == recipient:
            return replace(payload, recipient_boxes=(box,), recipient_keys=(key,))
    return None


def _nonce_of(sender: bytes, master: bytes) -> bytes:
    return hashlib.sha256(_SENDER + sender + master).digest()[:NONCE_BYTES]


def _origin_among(nonce: bytes, master: bytes, keys: Iterable[bytes]) -> bytes | None:
    return next((key for key in keys if _nonce_of(key, master) == nonce), None)


def _open_with(master: bytes, payload: EncryptedPayload) -> bytes:
    try:
        return crypto_secretbox_open(payload.cipher_text, payload.nonce, master)
    except CryptoError as error:
        raise PayloadNotFoundError("the payload does not open with its key") from error


def _boxes_for(reader: bytes, payload: EncryptedPayload) -> list[tuple[bytes, bytes]]:
    """Returns the boxes that may be the reader's: its own if the payload lists recipient keys, otherwise all."""
    if payload.recipient_keys:
        pairs = zip(payload.recipient_keys, payload.recipient_boxes, strict=True)
        return [(key, box) for key, box in pairs if key == reader]
    return [(reader, box) for box in payload.recipient_boxes]


# Proof of possession: a transaction manager proves to another one that it holds a TM key.
#
# Curve25519 keys cannot sign, but any two of them share a secret that nobody else knows (X25519, as in NaCl's box). The
# server sends a challenge. The client answers with a MAC under that secret, over both keys, the challenge and the
# request. Neither side decrypts anything, so neither can be tricked into decrypting a payload.
#
# This is a separate HTTP authentication scheme (RFC 9110, section 11), with one base64 value in each header:
#
#     WWW-Authenticate: Quorumkit-TM-Key CHALLENGE, followed by the server's TM public keys
#     Authorization: Quorumkit-TM-Key one of the server's keys, MAC (HMAC-SHA256), CHALLENGE


SCHEME = "Quorumkit-TM-Key"

CHALLENGE_LIFE = 30.0
"""Seconds for which a challenge is valid. It can be answered once."""

_PURPOSE = b"quorumkit tm resend v1"
_TIME_BYTES = 8
_NONCE_BYTES = 16
_MAC_BYTES = 32
_CHALLENGE_BYTES = _TIME_BYTES + _NONCE_BYTES + _MAC_BYTES
_MAX_KEYS = 100
"""TM public keys in one challenge, so that the header stays below the limits of HTTP clients."""


class Challenges:
    """Creates challenges and verifies the answers to them.

    Only correctly answered challenges are stored, so that strangers cannot fill the memory.
    """

    def __init__(self, enclave: Enclave, *, clock: Callable[[], float] = time.monotonic) -> None:
        self._enclave = enclave
        self._clock = clock
        self._secret = os.urandom(_MAC_BYTES)
        self._answered: dict[bytes, float] = {}

    def header(self) -> str:
        """Returns a new challenge, as the value of `WWW-Authenticate`."""
        expiry = int((self._clock() + CHALLENGE_LIFE) * 1000).to_bytes(_TIME_BYTES, "big")
        begun = expiry + os.urandom(_NONCE_BYTES)
        return _format(begun + self._own_mac(begun) + b"".join(self._enclave.keys[:_MAX_KEYS]))

    def answered_by(self, key: bytes, body: bytes, header: str) -> bool:
        """Whether `header`, the value of `Authorization`, proves that the sender of `body` holds `key`."""
        content = _parse(header)
        if content is None or len(content) != KEY_BYTES + _MAC_BYTES + _CHALLENGE_BYTES:
            return False
        own, mac, challenge = _split(content, KEY_BYTES, _MAC_BYTES)
        now = self._clock()
        self._answered = {used: expiry for used, expiry in self._answered.items() if expiry > now}
        if own not in self._enclave.keys or challenge in self._answered or not self._is_current(challenge, now):
            return False
        try:
            right = self._enclave.mac(own, key, _message(key, own, challenge, body))
        except UnknownPartyError:
            return False
        if not hmac.compare_digest(mac, right):
            return False
        self._answered[challenge] = now + CHALLENGE_LIFE
        return True

    def _is_current(self, challenge: bytes, now: float) -> bool:
        begun, mac = challenge[:-_MAC_BYTES], challenge[-_MAC_BYTES:]
        expiry = int.from_bytes(begun[:_TIME_BYTES], "big") / 1000
        return hmac.compare_digest(mac, self._own_mac(begun)) and now < expiry

    def _own_mac(self, begun: bytes) -> bytes:
        return hmac.digest(self._secret, begun, "sha256")


def prove(enclave: Enclave, key: bytes, peer_keys: Collection[bytes], body: bytes, header: str) -> str | None:
    """Returns the value of `Authorization` that proves possession of `key`, for a second request with the same `body`.

    `header` is the peer's `WWW-Authenticate`, `peer_keys` are the keys that the peer is known to hold. Returns None if
    the header is no challenge, or names none of these keys. A proof is valid for one transaction manager only.
    """
    content = _parse(header)
    if content is None or (len(content) - _CHALLENGE_BYTES) % KEY_BYTES:
        return None
    challenge, named = content[:_CHALLENGE_BYTES], content[_CHALLENGE_BYTES:]
    for start in range(0, len(named), KEY_BYTES):
        other = named[start : start + KEY_BYTES]
        if other in peer_keys:
            return _format(other + enclave.mac(key, other, _message(key, other, challenge, body)) + challenge)
    return None


def _message(asker: bytes, asked: bytes, challenge: bytes, body: bytes) -> bytes:
    """Returns the bytes that the MAC covers.

    They include both keys in order: the two sides share one secret, and a proof must not be valid in the other
    direction.
    """
    return b"".join((_PURPOSE, asker, asked, hashlib.sha256(challenge).digest(), hashlib.sha256(body).digest()))


def _format(content: bytes) -> str:
    return f"{SCHEME} {base64.b64encode(content).decode()}"


def _parse(header: str) -> bytes | None:
    scheme, _, value = header.partition(" ")
    if scheme.lower() != SCHEME.lower():
        return None
    try:
        return base64.b64decode(value.strip(), validate=True)
    except (binascii.Error, ValueError):
        return None


def _split(content: bytes, *sizes: int) -> tuple[bytes, ...]:
    parts = []
    for size in sizes:
        parts.append(content[:size])
        content = content[size:]
    return (*parts, content)
