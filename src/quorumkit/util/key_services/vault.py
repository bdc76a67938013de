"""The transit engine of HashiCorp Vault and OpenBao."""

from __future__ import annotations

import base64
import binascii
import contextlib
import json
import math
import re
import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

from quorumkit.errors import KeyServiceError
from quorumkit.util.credentials import Credentials
from quorumkit.util.key_services.common import TIMEOUT, encoded, file_text, parse_options
from quorumkit.util.reporting import one_line

if TYPE_CHECKING:
    from http.client import HTTPConnection

_POD_TOKEN = Path("/var/run/secrets/kubernetes.io/serviceaccount/token")
_LOOPBACK = re.compile(r"localhost|127(\.\d+){3}|::1")
_MAX_RESPONSE = 1 << 20
_RENEW_BELOW = 2 / 3
"""The share of a token's lifetime below which it is renewed."""
_signing_tokens: dict[str, str] = {}
"""The token of the last login with a role, by key. A login for each vote would be slow."""
_connections: dict[tuple[str | None, ...], HTTPConnection] = {}
"""The idle connection of the last signature, by key and authority. A handshake for each vote would be slow."""
_ends: dict[str, float] = {}
"""The time beyond which Vault renews a token no further, by token."""
_FOR_EVER = 10 * 365 * 86400  # seconds
_OLD_VERSION = re.compile(r"no such key version|less than the minimum encryption key version|\(too old\)")
"""Vault's reasons for refusing a version of a key that is below one of the key's two minimums."""


@dataclass(frozen=True)
class Lease:
    """The lifetime of a token of Vault, in seconds. It is infinite if nothing limits it."""

    left: float
    """Until the token expires, unless it is renewed."""
    whole: float
    """What a renewal gives."""
    at_most: float
    """Until the token expires in spite of all renewals."""
    has_parent: bool
    """Whether it also ends with the token that has created it."""


@dataclass(frozen=True)
class Vault:
    """`vault://HOST[:PORT]/MOUNT/KEY`, optionally with `?role=ROLE` to log in with a pod's service account, at the
    mount `auth` (default: `kubernetes`)."""

    host: str
    port: int
    mount: str
    key: str
    options: Mapping[str, str]
    timeout: float = field(default=TIMEOUT, repr=False)
    """Seconds for which a request waits."""

    @classmethod
    def at(cls, address: str) -> Vault:
        url = urlsplit(address)
        mount, _, key = url.path.strip("/").rpartition("/")
        if not (url.hostname and mount and re.fullmatch(r"[\w./-]+", url.path, re.ASCII)) or "@" in url.netloc:
            raise ValueError("Vault's key is written as vault://HOST:PORT/transit/KEY, without a token")
        return cls(url.hostname, url.port or 8200, mount, key, parse_options(url.query, ("role", "auth")))

    def wrap(self, secret: bytes, credentials: Credentials) -> str:
        return self._transit("encrypt", {"plaintext": encoded(secret)}, "ciphertext", credentials)

    def unwrap(self, wrapped: str, credentials: Credentials) -> bytes:
        return base64.b64decode(self._transit("decrypt", {"ciphertext": wrapped}, "plaintext", credentials))

    def public_key(self, credentials: Credentials) -> tuple[bytes, int | None]:
        with self._expecting_fields(), self._token(credentials) as token:
            found = self._request(f"{self.mount}/keys/{self.key}", None, credentials, token)["data"]
            if found["type"] != "ed25519" or found["derived"]:
                kind = f"{'derived ' if found['derived'] else ''}{found['type']}"
                raise KeyServiceError(f"Vault's key {self.key} has the type {kind}, and a validator needs ed25519")
            version = found["latest_version"]
            return base64.b64decode(found["keys"][str(version)]["public_key"]), version

    def sign(self, message: bytes, version: int | None, credentials: Credentials, timeout: float = TIMEOUT) -> bytes:
        return replace(self, timeout=timeout)._sign(message, version, credentials)

    def _sign(self, message: bytes, version: int | None, credentials: Credentials) -> bytes:
        def signed_with(token: str) -> bytes:
            body = {"input": encoded(message), "key_version": version}
            found = self._request(f"{self.mount}/sign/{self.key}", body, credentials, token, stays_open=True)
            return base64.b64decode(str(found["data"]["signature"]).rpartition(":")[2])

        with self._expecting_fields():
            if not self.options.get("role"):
                return signed_with(self._given_token(credentials))
            with contextlib.suppress(KeyError, KeyServiceError):  # there is no token yet, or it has expired
                return signed_with(_signing_tokens[repr(self)])
            token = self._log_in(credentials)
            try:
                signature = signed_with(token)
            except KeyServiceError:
                self._revoke(token, credentials)
                raise
            _signing_tokens[repr(self)] = token
            return signature

    def renew(self, credentials: Credentials) -> Lease | None:
        """Renews the token if that is due, and returns its lifetime. Returns None with a role, for which each request
        logs in anew."""
        if self.options.get("role"):
            return None
        token = self._given_token(credentials)
        with self._expecting_fields():
            found = self._request("auth/token/lookup-self", None, credentials, token)["data"]
            has_parent = not found["orphan"]
            if not found["expire_time"]:
                return Lease(math.inf, math.inf, math.inf, has_parent)
            left, whole = int(found["ttl"]), int(found["creation_ttl"])
            if not found["renewable"]:
                return Lease(left, whole, left, has_parent)
            if token not in _ends:
                _ends[token] = self._end_of(found, credentials, token)
            if left < whole * _RENEW_BELOW:
                left = int(self._renewal(whole, credentials, token)["auth"]["lease_duration"])
        at_most = left if left < whole * _RENEW_BELOW else max(left, _ends[token] - time.time())
        return Lease(left, whole, at_most, has_parent)

    def _end_of(self, found: Mapping[str, Any], credentials: Credentials, token: str) -> float:
        """Returns the time at which a token reaches its maximum lifetime. `found` is Vault's description of it."""
        if found["explicit_max_ttl"] and found.get("period"):
            return float(found["creation_time"] + found["explicit_max_ttl"])
        if found.get("period"):
            return math.inf
        # The description lacks the limits of the server, the mount and the role, and a role's period. But Vault cuts a
        # long renewal down to the lowest limit, with a warning. A periodic token gets its period without one.
        longest = self._renewal(_FOR_EVER, credentials, token)
        self._renewal(found["creation_ttl"], credentials, token)  # so that it still expires soon after its node
        return time.time() + int(longest["auth"]["lease_duration"]) if longest.get("warnings") else math.inf

    def _renewal(self, seconds: int, credentials: Credentials, token: str) -> Any:
        return self._request("auth/token/renew-self", {"increment": seconds}, credentials, token)

    def _transit(self, action: str, body: dict[str, str], result: str, credentials: Credentials) -> str:
        with self._expecting_fields(), self._token(credentials) as token:
            return str(self._request(f"{self.mount}/{action}/{self.key}", body, credentials, token)["data"][result])

    @contextlib.contextmanager
    def _expecting_fields(self) -> Iterator[None]:
        try:
            yield
        except (LookupError, TypeError, binascii.Error):
            raise KeyServiceError(f"{self.host}:{self.port} does not answer as Vault does") from None

    @contextlib.contextmanager
    def _token(self, credentials: Credentials) -> Iterator[str]:
        if not self.options.get("role"):
            yield self._given_token(credentials)
            return
        token = self._log_in(credentials)
        try:
            yield token
        finally:
            self._revoke(token, credentials)

    def _log_in(self, credentials: Credentials) -> str:
        body = {"role": self.options["role"], "jwt": file_text(_POD_TOKEN, "the service account's token")}
        login = f"auth/{self.options.get('auth', 'kubernetes')}/login"
        return str(self._request(login, body, credentials, None)["auth"]["client_token"])

    def _revoke(self, token: str, credentials: Credentials) -> None:
        with contextlib.suppress(KeyServiceError):  # Vault would otherwise keep each token until it expires
            self._request("auth/token/revoke-self", {}, credentials, token)

    def _given_token(self, credentials: Credentials) -> str:
        token = credentials.get("VAULT_TOKEN", "").strip()
        if not token and (path := credentials.get("VAULT_TOKEN_FILE")):
            token = file_text(path, "Vault's token")
        if not (token.isascii() and token.isprintable() and token):
            raise KeyServiceError("there is no token for Vault", hint="set VAULT_TOKEN, or VAULT_TOKEN_FILE")
        return token

    def _request(
        self, path: str, body: Any, credentials: Credentials, token: str | None, *, stays_open: bool = False
    ) -> Any:
        """Returns the response to a POST, or to a GET if there is no body. Follows no redirect, which would get the
        token. `stays_open` shares the connection with the next such request."""
        import http.client
        import ssl

        where, authority = f"Vault at {self.host}:{self.port}", credentials.get("VAULT_CACERT")
        authority_text = credentials.get("VAULT_CACERT_BYTES")
        headers = {"X-Vault-Token": token} if token else {}
        if namespace := credentials.get("VAULT_NAMESPACE"):
            headers["X-Vault-Namespace"] = namespace
        way = (repr(self), authority, authority_text)
        # A firewall may have dropped a kept connection without a word, so half of the time is left for a new one.
        patience = self.timeout / 2

        def ask(connection: http.client.HTTPConnection) -> tuple[int, bytes]:
            is_kept, began = False, time.monotonic()
            try:
                method, content = ("GET", None) if body is None else ("POST", json.dumps(body))
                connection.request(method, f"/v1/{path}", content, headers)
                response = connection.getresponse()
                text = response.read(_MAX_RESPONSE)
                is_prompt = time.monotonic() - began < patience
                if stays_open and is_prompt and response.status == http.client.OK and response.isclosed():
                    is_kept = _connections.setdefault(way, connection) is connection
                return response.status, text
            finally:
                if not is_kept:
                    connection.close()

        try:
            answered = None
            if stays_open and (earlier := _connections.pop(way, None)) and earlier.sock:
                with contextlib.suppress(OSError, http.client.HTTPException):  # Vault may have closed it
                    earlier.sock.settimeout(patience)
                    answered = ask(earlier)
            status, text = answered or ask(self._connection(authority, authority_text))
        except (OSError, TypeError, http.client.HTTPException) as error:  # TypeError: `cadata` is not ASCII
            hint = "set VAULT_CACERT to its authority's file" if isinstance(error, ssl.SSLError) else None
            raise KeyServiceError(f"{where} cannot be reached: {one_line(error)}", hint=hint) from None
        if status == http.client.NO_CONTENT:
            return None
        try:
            answer = json.loads(text)
            if status == http.client.OK:
                return answer
            reason = one_line(" ".join(" ".join(answer["errors"]).split()))
        except (ValueError, LookupError, TypeError):
            reason = f"status {status}"
        hint = None
        if status == http.client.FORBIDDEN:
            hint = f"the token must be valid, and may need `{'read' if body is None else 'update'}` on {path}"
        elif _OLD_VERSION.search(reason):
            hint = (
                "the node uses an earlier version of the key, so lower min_decryption_version and "
                f"min_encryption_version in {self.mount}/keys/{self.key}/config again"
            )
        raise KeyServiceError(f"{where} refuses {path}: {reason}", hint=hint)

    def _connection(self, authority: str | None, authority_text: str | None) -> HTTPConnection:
        import http.client
        import ssl

        if _LOOPBACK.fullmatch(self.host) and not (authority or authority_text):
            return http.client.HTTPConnection(self.host, self.port, timeout=self.timeout)
        context = ssl.create_default_context(cafile=authority or None, cadata=authority_text or None)
        # Accept the same authorities as Vault's own client. Python's defaults differ between versions.
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        return http.client.HTTPSConnection(self.host, self.port, timeout=self.timeout, context=context)
