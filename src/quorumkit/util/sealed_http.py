"""HTTP requests that are encrypted and authenticated with a shared key.

Four keys are derived from the secret (HKDF with SHA-256, RFC 5869): one for authentication and one for encryption, each
for requests and for answers. A request has this `Authorization` header:

    Quorumkit v=1 key=KEY_ID time=MILLISECONDS nonce=NONCE body=SHA256 mac=MAC

MAC is HMAC-SHA256 over version, method, path, time, nonce and the body's digest. So the receiver can verify a request
before it reads the body. Bodies are encrypted with XChaCha20-Poly1305. The associated data binds each body to its
request or answer, so that bodies cannot be swapped. Answers are authenticated in the same way, over the nonce of their
request.
"""

from __future__ import annotations

import hashlib
import hmac
import os
import re
import stat
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Literal, cast

from quorumkit.errors import QuorumkitError, UsageError
from quorumkit.util.text import secret_bytes

SHORTEST_SECRET = 20
"""Minimum characters of a secret. An attacker who records one request can test guesses offline."""

CLOCK_TOLERANCE = 60.0
"""Maximum difference in seconds between a request's time and the receiver's clock."""

ANSWER_HEADER = "Quorumkit-Answer"

_SALT = b"quorumkit exchange v1"
_HEADER = re.compile(
    r"Quorumkit v=1 key=(?P<key>[0-9a-f]{16}) time=(?P<time>\d{1,15}) nonce=(?P<nonce>[0-9a-f]{32})"
    r" body=(?P<body>[0-9a-f]{64}) mac=(?P<mac>[0-9a-f]{64})"
)
_PROOF = re.compile(r"[0-9a-f]{64}")
_MAX_NONCES = 100_000


@dataclass(frozen=True)
class JoinKeys:
    """The keys that are derived from the join secret. They are excluded from `repr`, and so from logs and
    tracebacks."""

    key_id: str
    """Identifies the secret, so that a wrong secret can be told from a modified message."""
    request_mac: bytes = field(repr=False)
    request_box: bytes = field(repr=False)
    answer_mac: bytes = field(repr=False)
    answer_box: bytes = field(repr=False)
    as_text: JoinKeys | None = field(default=None, repr=False)
    """Keys of the same secret as plain UTF-8, if its file has another encoding or a byte-order mark. Releases up to
    0.2.0 use the file's bytes as they are, and nodes whose files were saved in different ways share only these keys."""

    def for_request(self, header: str) -> JoinKeys:
        """The keys with which a request was made, judged by its header: these keys, or those of `as_text`."""
        return self.as_text if self.as_text and key_id_in(header) == self.as_text.key_id else self

    @classmethod
    def derive(cls, secret: bytes) -> JoinKeys:
        from Crypto.Hash import SHA256
        from Crypto.Protocol.KDF import HKDF

        def key(purpose: bytes) -> bytes:
            return cast("bytes", HKDF(secret, 32, _SALT, SHA256, context=purpose))

        return cls(
            key(b"key id")[:8].hex(),
            key(b"request mac"),
            key(b"request box"),
            key(b"answer mac"),
            key(b"answer box"),
        )


def key_id_in(header: str) -> str | None:
    """Returns the id of the secret that a request claims to be made with."""
    match = _HEADER.fullmatch(header)
    return match["key"] if match else None


def read_join_secret(path: Path) -> JoinKeys:
    """Reads a join secret and derives its keys. Surrounding white space is ignored.

    Raises:
        UsageError: the file is missing, too short, or readable by every user of this machine.
    """
    hint = "create one: (umask 077; head -c 32 /dev/urandom | base64 > join-secret), and give every node the same file"
    try:
        content = path.read_bytes()
    except OSError as error:
        raise UsageError(f"join secret: {path}: {error.strerror or error}", hint=hint) from None
    secret = secret_bytes(content)
    if len(secret) < SHORTEST_SECRET:
        raise UsageError(f"join secret: {path}: shorter than {SHORTEST_SECRET} characters", hint=hint)
    if is_open_to_all(path):
        raise UsageError(
            f"join secret: {path}: every user of this machine can read or change it",
            hint=f"chmod 600 {path}, and create a new secret if others may have read this one",
        )
    as_text = JoinKeys.derive(secret) if secret != content.strip() else None
    return replace(JoinKeys.derive(content.strip()), as_text=as_text)


def is_open_to_all(path: Path) -> bool:
    """Whether every user of the machine can read or change a file.

    Access by the file's group is allowed: a Kubernetes secret is `root:fsGroup` 0440. Files on read-only mounts are
    allowed too: by default Docker's secrets have mode 0444 and Kubernetes' 0644, in containers without other users.
    """
    file = path.resolve()
    if not file.stat().st_mode & (stat.S_IROTH | stat.S_IWOTH):
        return False
    if os.statvfs(file).f_flag & os.ST_RDONLY:
        return False
    return _reachable_by_all(file)


def _reachable_by_all(file: Path) -> bool:
    return all(folder.stat().st_mode & stat.S_IXOTH for folder in file.parents)


@dataclass(frozen=True)
class RequestToken:
    """Verified data of a request's header."""

    nonce: str
    body: str
    """SHA-256 of the encrypted body, in hex."""


def seal_request(keys: JoinKeys, method: str, path: str, content: bytes, *, now: float) -> tuple[str, bytes, str]:
    """Encrypts a request. Returns the `Authorization` header, the body, and the nonce that the answer must refer to."""
    nonce = os.urandom(16).hex()
    body = _seal(keys.request_box, content, f"{method} {path} {nonce}")
    digest = hashlib.sha256(body).hexdigest()
    time = str(int(now * 1000))
    mac = _request_mac(keys, method, path, time, nonce, digest)
    return f"Quorumkit v=1 key={keys.key_id} time={time} nonce={nonce} body={digest} mac={mac}", body, nonce


def check_ticket(
    keys: JoinKeys, method: str, path: str, header: str, *, now: float, nonces: Nonces, source: str
) -> RequestToken:
    """Verifies a request by its header alone. `source` names the sender in messages.

    Raises:
        Refusal: rubbish, wrong_secret, tampered, clock, replay or too_many.
    """
    match = _HEADER.fullmatch(header)
    if match is None:
        raise Refusal("rubbish", f"{source}: a request without join secret authentication")
    if not hmac.compare_digest(match["key"], keys.key_id):
        raise Refusal("wrong_secret", f"{source}: a request made with another join secret")
    mac = _request_mac(keys, method, path, match["time"], match["nonce"], match["body"])
    if not hmac.compare_digest(mac, match["mac"]):
        raise Refusal("tampered", f"{source}: a request that was modified on its way")
    skew = int(match["time"]) / 1000 - now
    if abs(skew) > CLOCK_TOLERANCE:
        message = f"{source}: its clock is {abs(skew):.0f} s {'ahead of' if skew > 0 else 'behind'} ours"
        raise Refusal("clock", message, seconds_ahead=round(skew))
    nonces.add(match["nonce"], now, source)
    return RequestToken(match["nonce"], match["body"])


def open_request(keys: JoinKeys, method: str, path: str, ticket: RequestToken, body: bytes, *, source: str) -> bytes:
    """Decrypts a request's body after `check_ticket` has verified its header.

    Raises:
        Refusal: tampered.
    """
    if hashlib.sha256(body).hexdigest() != ticket.body:
        raise Refusal("tampered", f"{source}: the body does not match the authenticated digest")
    return _open(keys.request_box, body, f"{method} {path} {ticket.nonce}", source)


def seal_answer(keys: JoinKeys, status: int, nonce: str, content: bytes) -> tuple[str, bytes]:
    """Encrypts the answer to the request with that nonce. Returns the `Quorumkit-Answer` header and the body."""
    body = _seal(keys.answer_box, content, f"{status} {nonce}")
    return _answer_mac(keys, status, nonce, body), body


def open_answer(keys: JoinKeys, status: int, nonce: str, header: str | None, body: bytes, *, source: str) -> bytes:
    """Verifies and decrypts an answer.

    Raises:
        Refusal: tampered.
    """
    # The header is untrusted: `compare_digest` accepts only ASCII text.
    is_valid = header is not None and _PROOF.fullmatch(header) is not None
    if not is_valid or not hmac.compare_digest(str(header), _answer_mac(keys, status, nonce, body)):
        raise Refusal("tampered", f"{source}: an answer that was not made for this request with our join secret")
    return _open(keys.answer_box, body, f"{status} {nonce}", source)


class Nonces:
    """Remembers the nonces of authentic requests for as long as a copy of the request would be accepted."""

    def __init__(self) -> None:
        self._seen: dict[str, float] = {}

    def add(self, nonce: str, now: float, source: str) -> None:
        """Raises:
        Refusal: replay, or too_many to remember.
        """
        while self._seen:
            oldest, expiry = next(iter(self._seen.items()))
            if expiry > now:
                break
            del self._seen[oldest]
        if nonce in self._seen:
            raise Refusal("replay", f"{source}: a repeated request")
        if len(self._seen) >= _MAX_NONCES:
            raise Refusal("too_many", f"{source}: too many requests at once")
        # The sender's clock may be ahead, so a request can stay valid for twice the tolerance.
        self._seen[nonce] = now + 2 * CLOCK_TOLERANCE


def _request_mac(keys: JoinKeys, method: str, path: str, time: str, nonce: str, digest: str) -> str:
    return hmac.digest(keys.request_mac, "\n".join(("1", method, path, time, nonce, digest)).encode(), "sha256").hex()


def _answer_mac(keys: JoinKeys, status: int, nonce: str, body: bytes) -> str:
    digest = hashlib.sha256(body).hexdigest()
    return hmac.digest(keys.answer_mac, f"1\n{status}\n{nonce}\n{digest}".encode(), "sha256").hex()


def _seal(key: bytes, content: bytes, context: str) -> bytes:
    from nacl.secret import Aead

    return bytes(Aead(key).encrypt(content, context.encode()))


def _open(key: bytes, body: bytes, context: str, source: str) -> bytes:
    from nacl.exceptions import CryptoError
    from nacl.secret import Aead

    try:
        return bytes(Aead(key).decrypt(body, context.encode()))
    except (CryptoError, ValueError):
        raise Refusal("tampered", f"{source}: a body that cannot be decrypted with the join secret") from None


# Reasons for refusing a message from the network. Each has its own code for logs and answers.


Code = Literal["rubbish", "wrong_secret", "tampered", "clock", "replay", "too_large", "too_slow", "too_many"]

REASONS: dict[Code, tuple[int, str]] = {
    "rubbish": (400, "only nodes of this network should reach this port: close it to others"),
    "wrong_secret": (401, "give every node the same join secret file, and restart the nodes that had another one"),
    "tampered": (401, "something between the nodes modifies their messages: check proxies"),
    "clock": (401, "set the clock (NTP); the node retries automatically"),
    "replay": (401, "if no proxy repeats requests, an attacker may be replaying them"),
    "too_large": (413, "nodes of this version never send that much: run the same version everywhere"),
    "too_slow": (408, "check the network between the nodes"),
    "too_many": (429, "the node retries later automatically"),
}
"""The HTTP status (RFC 9110) and the hint of each code."""


class Refusal(QuorumkitError):
    """A message from the network was refused. A protocol adds its own reasons in a subclass."""

    def __init__(self, code: Code, message: str, **fields: object) -> None:
        """`fields` are sent beside the message, for the other node's code."""
        self._describe(code, message, *REASONS[code])
        self.fields = fields

    def _describe(self, code: str, message: str, status: int, hint: str) -> None:
        super().__init__(message, hint=hint)
        self.code, self.status = code, status


def read_key(path: Path) -> JoinKeys | None:
    """Reads the key of a node's remote control; surrounding white space is ignored. Returns None if there is no key, or
    if it is too short to be secure."""
    try:
        key = secret_bytes(path.read_bytes())
    except OSError:
        return None
    return JoinKeys.derive(key) if len(key) >= SHORTEST_SECRET else None
