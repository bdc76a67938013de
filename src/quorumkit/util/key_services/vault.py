"""The transit engine of HashiCorp Vault and OpenBao."""

from __future__ import annotations

import base64
import binascii
import contextlib
import json
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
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


@dataclass(frozen=True)
class Lease:
    """The lifetime of a token of Vault, in seconds."""

    left: int
    whole: int
    is_final: bool
    """Whether no renewal extends it."""


@dataclass(frozen=True)
class Vault:
    """`vault://HOST[:PORT]/MOUNT/KEY`, optionally with `?role=ROLE` to log in with a pod's service account, at the
    mount `auth` (default: `kubernetes`)."""

    host: str
    port: int
    mount: str
    key: str
    options: Mapping[str, str]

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

    def sign(self, message: bytes, version: int | None, credentials: Credentials) -> bytes:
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
        """Renews the token if that is due, and returns its lifetime. Returns None for a token that never expires, and
        with a role, for which each request logs in anew."""
        if self.options.get("role"):
            return None
        token = self._given_token(credentials)
        with self._expecting_fields():
            found = self._request("auth/token/lookup-self", None, credentials, token)["data"]
            if not found["expire_time"]:
                return None
            left, whole, renewable = int(found["ttl"]), int(found["creation_ttl"]), found["renewable"]
            if renewable and left < whole * _RENEW_BELOW:
                left = int(self._request("auth/token/renew-self", {}, credentials, token)["auth"]["lease_duration"])
        return Lease(left, whole, is_final=not renewable or left < whole * _RENEW_BELOW)

    def _transit(self, action: str, body: dict[str, str], field: str, credentials: Credentials) -> str:
        with self._expecting_fields(), self._token(credentials) as token:
            return str(self._request(f"{self.mount}/{action}/{self.key}", body, credentials, token)["data"][field])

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

        def ask(connection: http.client.HTTPConnection) -> tuple[int, bytes]:
            is_kept = False
            try:
                method, content = ("GET", None) if body is None else ("POST", json.dumps(body))
                connection.request(method, f"/v1/{path}", content, headers)
                response = connection.getresponse()
                text = response.read(_MAX_RESPONSE)
                if stays_open and response.status == http.client.OK and response.isclosed():
                    is_kept = _connections.setdefault(way, connection) is connection
                return response.status, text
            finally:
                if not is_kept:
                    connection.close()

        try:
            answered = None
            if stays_open and (earlier := _connections.pop(way, None)):
                with contextlib.suppress(OSError, http.client.HTTPException):  # Vault may have closed it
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
        right = "read" if body is None else "update"
        hint = f"the token must be valid, and may need `{right}` on {path}" if status == http.client.FORBIDDEN else None
        raise KeyServiceError(f"{where} refuses {path}: {reason}", hint=hint)

    def _connection(self, authority: str | None, authority_text: str | None) -> HTTPConnection:
        import http.client
        import ssl

        if _LOOPBACK.fullmatch(self.host) and not (authority or authority_text):
            return http.client.HTTPConnection(self.host, self.port, timeout=TIMEOUT)
        context = ssl.create_default_context(cafile=authority or None, cadata=authority_text or None)
        # Accept the same authorities as Vault's own client. Python's defaults differ between versions.
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        return http.client.HTTPSConnection(self.host, self.port, timeout=TIMEOUT, context=context)
