"""A program of the operator, which stands for any other key service."""

from __future__ import annotations

import base64
import contextlib
import os
import shlex
import subprocess
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass

from quorumkit.errors import KeyServiceError
from quorumkit.util.credentials import Credentials, updated
from quorumkit.util.key_services.common import ED25519_BYTES, TIMEOUT, encoded
from quorumkit.util.reporting import one_line

_ED25519_IN_DER = bytes.fromhex("302a300506032b6570032100")
"""The start of a public key as OpenSSL and the clouds' services return it (RFC 8410)."""


@dataclass(frozen=True)
class Program:
    """`command:PROGRAM [ARGUMENT…]`. With `wrap` as its last argument, the program reads the secret in base64 from
    standard input, and prints any text. With `unwrap` it reads that text, and prints the secret in base64. With
    `public-key` it prints an ed25519 key, and with `sign` it reads a message and prints its signature, in base64."""

    words: tuple[str, ...]

    @classmethod
    def at(cls, address: str) -> Program:
        words = tuple(shlex.split(address.removeprefix("command:")))
        if not words or ("/" in words[0] and not words[0].startswith("/")):
            raise ValueError(
                "command: needs a program on PATH, or its absolute path, as nodes run in other directories"
            )
        return cls(words)

    def wrap(self, secret: bytes, credentials: Credentials) -> str:
        return self._run("wrap", encoded(secret), credentials, TIMEOUT)

    def unwrap(self, wrapped: str, credentials: Credentials) -> bytes:
        return self._bytes_from("unwrap", wrapped, credentials, TIMEOUT)

    def public_key(self, credentials: Credentials) -> tuple[bytes, int | None]:
        key = self._bytes_from("public-key", "", credentials, TIMEOUT).removeprefix(_ED25519_IN_DER)
        if len(key) != ED25519_BYTES:
            raise KeyServiceError(f"{self.words[0]} public-key did not print an ed25519 key")
        return key, None

    def sign(self, message: bytes, version: int | None, credentials: Credentials, timeout: float = TIMEOUT) -> bytes:
        return self._bytes_from("sign", encoded(message), credentials, timeout)

    def _bytes_from(self, action: str, line: str, credentials: Credentials, timeout: float) -> bytes:
        try:
            return base64.b64decode("".join(self._run(action, line, credentials, timeout).split()), validate=True)
        except ValueError:
            raise KeyServiceError(f"{self.words[0]} {action} did not print base64") from None

    def _run(self, action: str, line: str, credentials: Credentials, timeout: float) -> str:
        what = f"{self.words[0]} {action}"
        try:
            with _home_off_the_volume(credentials) as environment:
                done = subprocess.run(
                    [*self.words, action],
                    input=f"{line}\n".encode(),
                    env=environment,
                    capture_output=True,
                    timeout=timeout,
                    check=False,
                )
            if done.returncode:
                last = done.stderr.decode(errors="replace").strip().rpartition("\n")[2]
                raise KeyServiceError(f"{what} failed: {one_line(last) or f'exit code {done.returncode}'}")
            return done.stdout.decode(errors="replace").strip()
        except subprocess.TimeoutExpired:
            raise KeyServiceError(f"{what} did not end in {timeout:g} s") from None
        except OSError as error:
            raise KeyServiceError(f"{self.words[0]} cannot be run: {error.strerror}") from None


@contextlib.contextmanager
def _home_off_the_volume(credentials: Credentials) -> Iterator[Credentials]:
    """Yields a program's environment. The clouds' tools store their tokens in the home directory, so a temporary one
    replaces a home that is a node's directory, as in the node image."""
    environment = updated(os.environ, credentials)
    home = environment.get("HOME") or os.path.expanduser("~")  # noqa: PTH111 - does not fail without a home
    if home == "/node" or any(os.path.exists(f"{home}/{name}") for name in ("node.json", "seal.json")):  # noqa: PTH110
        with tempfile.TemporaryDirectory(prefix="quorumkit-home-") as temporary:
            yield {**environment, "HOME": temporary}
    else:
        yield environment
