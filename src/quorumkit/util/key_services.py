"""Services that wrap a small secret, or sign, with a key that never leaves them: Vault, a PKCS#11 token, a program."""

from __future__ import annotations

import base64
import binascii
import contextlib
import json
import os
import re
import shlex
import subprocess
import tempfile
import threading
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal, Protocol
from urllib.parse import parse_qsl, unquote, unquote_to_bytes, urlsplit

from quorumkit.errors import KeyServiceError
from quorumkit.util.credentials import OF_KEY_SERVICES, OF_PROGRAMS, Credentials, updated
from quorumkit.util.reporting import one_line

if TYPE_CHECKING:
    from http.client import HTTPConnection

TIMEOUT = 20.0
"""Seconds for one request to a service."""


class KeyService(Protocol):
    """A service with one key. All methods block, and raise KeyServiceError."""

    def wrap(self, secret: bytes, credentials: Credentials) -> str:
        """Encrypts a secret."""
        ...

    def unwrap(self, wrapped: str, credentials: Credentials) -> bytes:
        """Decrypts a result of `wrap`."""
        ...

    def public_key(self, credentials: Credentials) -> tuple[bytes, int | None]:
        """Returns the public half of an ed25519 key, and its newest version if the service has versions."""
        ...

    def sign(self, message: bytes, version: int | None, credentials: Credentials) -> bytes:
        """Signs with that version of an ed25519 key."""
        ...


def key_service(address: str) -> KeyService:
    """Returns the service that an address names. Connects to nothing.

    Raises:
        ValueError: the address is invalid. The message does not quote it, as it may have a credential by mistake.
    """
    kinds: dict[str, Callable[[str], KeyService]] = {"vault": Vault.at, "pkcs11": Token.at, "command": Program.at}
    if (kind := address.partition(":")[0]) not in kinds:
        raise ValueError("a key service is vault://HOST/transit/KEY, pkcs11:token=…;object=… or command:PROGRAM")
    return kinds[kind](address)


def for_container(credentials: Credentials) -> dict[str, str]:
    """Returns credentials with the contents of their files, which a container cannot read. Raises KeyServiceError."""
    found = {name: value for name, value in credentials.items() if value and name in (*OF_KEY_SERVICES, *OF_PROGRAMS)}
    for name, file in (("VAULT_TOKEN", "VAULT_TOKEN_FILE"), ("VAULT_CACERT_BYTES", "VAULT_CACERT")):
        if name not in found and credentials.get(file):
            found[name] = _file_text(credentials[file], file)
    return found


def _options(text: str, known: tuple[str, ...], *, separator: str = "&") -> dict[str, str]:
    found = dict(parse_qsl(text.replace("+", "%2B"), separator=separator, keep_blank_values=True))
    if unknown := [name for name in found if name not in known]:
        raise ValueError(f"{unknown[0]} is not allowed in this place of the address, only {', '.join(known)}")
    return found


def _file_text(path: str | Path, what: str) -> str:
    try:
        return Path(path).read_text(encoding="utf-8-sig").strip()
    except (OSError, UnicodeDecodeError) as error:
        raise KeyServiceError(f"{what} cannot be read from {path}: {getattr(error, 'strerror', error)}") from None


def _encoded(content: bytes) -> str:
    return base64.b64encode(content).decode()


# HashiCorp Vault and OpenBao: the transit engine.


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
        return cls(url.hostname, url.port or 8200, mount, key, _options(url.query, ("role", "auth")))

    def wrap(self, secret: bytes, credentials: Credentials) -> str:
        return self._transit("encrypt", {"plaintext": _encoded(secret)}, "ciphertext", credentials)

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
            body = {"input": _encoded(message), "key_version": version}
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
        body = {"role": self.options["role"], "jwt": _file_text(_POD_TOKEN, "the service account's token")}
        login = f"auth/{self.options.get('auth', 'kubernetes')}/login"
        return str(self._request(login, body, credentials, None)["auth"]["client_token"])

    def _revoke(self, token: str, credentials: Credentials) -> None:
        with contextlib.suppress(KeyServiceError):  # Vault would otherwise keep each token until it expires
            self._request("auth/token/revoke-self", {}, credentials, token)

    def _given_token(self, credentials: Credentials) -> str:
        token = credentials.get("VAULT_TOKEN", "").strip()
        if not token and (path := credentials.get("VAULT_TOKEN_FILE")):
            token = _file_text(path, "Vault's token")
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


# PKCS#11 (RFC 7512 for the address).


_IV_BYTES = 16
_KEY_WRAP = "keywrap:"
"""Marks a secret that the token has wrapped as a key (RFC 3394), and not encrypted as data."""
_TOKEN_LOCK = threading.Lock()
"""A login holds for all sessions of a process, so one request runs at a time."""
_WRONG_PINS: set[tuple[str, str]] = set()
"""Tokens and the PINs that they have refused. A token locks itself after a few wrong PINs, so none is tried twice."""
_sessions: dict[tuple[str, str, str], Any] = {}
"""The session that is logged in, by library, token and PIN. Only that of a signature stays open, for the next one."""
_ED25519_BYTES = 32

unattended = threading.Event()
"""Set in a node program, which does not log in to a token after a failed login: all nodes may have the wrong PIN."""

_SELECTORS: dict[str, Callable[[Any, Any], object]] = {
    "token": lambda _, token: token.label,
    "manufacturer": lambda _, token: token.manufacturer_id,
    "model": lambda _, token: token.model,
    "serial": lambda _, token: token.serial.decode(errors="replace"),
    "slot-id": lambda _, token: token.slot.slot_id,
    "slot-description": lambda _, token: token.slot.slot_description,
    "slot-manufacturer": lambda _, token: token.slot.manufacturer_id,
    "library-manufacturer": lambda library, _: library.manufacturer_id,
    "library-description": lambda library, _: library.library_description,
    "library-version": lambda library, _: "{}.{}".format(*library.library_version),
}
"""The attributes of an address that select a token, and their values for a library and one of its tokens."""


class WrongPinError(KeyServiceError):
    """A token refuses the PIN."""


@dataclass(frozen=True)
class Token:
    """`pkcs11:token=LABEL;object=LABEL`, an AES key or an ed25519 key pair, optionally with
    `?module-path=LIBRARY&pin-source=FILE`. The other attributes of RFC 7512 can select the token, and `id` the key."""

    selectors: Mapping[str, str]
    label: str | None
    id: bytes | None
    options: Mapping[str, str]

    @classmethod
    def at(cls, address: str) -> Token:
        path, _, query = address.removeprefix("pkcs11:").partition("?")
        names = _options(path, ("object", "id", "type", *_SELECTORS), separator=";")
        selectors = {name: value for name, value in names.items() if name in _SELECTORS}
        if not (any(selectors.values()) and (names.get("object") or names.get("id"))):
            raise ValueError("a PKCS#11 key is written as 'pkcs11:token=LABEL;object=LABEL', in quotes for the shell")
        id_ = unquote_to_bytes(found[1]) if (found := re.search(r"(?:^|;)id=([^;]+)", path)) else None  # not text
        return cls(selectors, names.get("object") or None, id_, _options(query, ("module-path", "pin-source")))

    @property
    def _name(self) -> str:
        return self.selectors.get("token") or ";".join(f"{name}={value}" for name, value in self.selectors.items())

    def wrap(self, secret: bytes, credentials: Credentials) -> str:
        with self._key(credentials) as key:
            from pkcs11 import Attribute, KeyType, ObjectClass

            if key[Attribute.ENCRYPT] and key[Attribute.DECRYPT]:
                iv = os.urandom(_IV_BYTES)  # for CKM_AES_CBC_PAD; the seal checks the unwrapped secret itself
                return _encoded(iv + key.encrypt(secret, mechanism_param=iv))
            self._require(key, "WRAP", "UNWRAP")
            kind = {Attribute.CLASS: ObjectClass.SECRET_KEY, Attribute.KEY_TYPE: KeyType.GENERIC_SECRET}
            temporary = key.session.create_object(kind | {Attribute.VALUE: secret, Attribute.EXTRACTABLE: True})
            return _KEY_WRAP + _encoded(key.wrap_key(temporary))

    def unwrap(self, wrapped: str, credentials: Credentials) -> bytes:
        content = base64.b64decode(wrapped.removeprefix(_KEY_WRAP))
        with self._key(credentials) as key:
            from pkcs11 import Attribute, KeyType, MechanismFlag, ObjectClass

            if not wrapped.startswith(_KEY_WRAP):
                self._require(key, "DECRYPT")
                return bytes(key.decrypt(content[_IV_BYTES:], mechanism_param=content[:_IV_BYTES]))
            self._require(key, "UNWRAP")
            temporary = key.unwrap_key(
                *(ObjectClass.SECRET_KEY, KeyType.GENERIC_SECRET, content),
                capabilities=MechanismFlag(0),
                template={Attribute.SENSITIVE: False, Attribute.EXTRACTABLE: True},
            )
            return bytes(temporary[Attribute.VALUE])

    def public_key(self, credentials: Credentials) -> tuple[bytes, int | None]:
        with self._session(credentials) as session:
            from pkcs11 import Attribute, NoSuchKey

            point = bytes(self._only_key(session, "PUBLIC_KEY")[Attribute.EC_POINT])
            if point[:-_ED25519_BYTES] not in (b"", bytes([4, _ED25519_BYTES])):  # bare, or an octet string of DER
                raise NoSuchKey("its curve is not ed25519")
            return point[-_ED25519_BYTES:], None

    def sign(self, message: bytes, version: int | None, credentials: Credentials) -> bytes:
        def attempt() -> bytes:
            with self._session(credentials, stays_open=True) as session:
                from pkcs11 import Mechanism

                return bytes(self._only_key(session, "PRIVATE_KEY").sign(message, mechanism=Mechanism.EDDSA))

        if _sessions:
            with contextlib.suppress(KeyServiceError):  # the token may have ended the session
                return attempt()
        return attempt()

    def log_in(self, credentials: Credentials) -> None:
        """Tries the PIN, if the token can be reached from here. A success lets node programs log in again.

        Raises:
            WrongPinError: the token refuses it.
        """
        try:
            with self._key(credentials):
                pass
        except WrongPinError:
            raise
        except KeyServiceError:
            pass  # the node reports it, if it has the same trouble

    def _require(self, key: Any, *uses: str) -> None:
        from pkcs11 import Attribute

        if not all(key[Attribute[use]] for use in uses):
            hint = "it must allow encrypt and decrypt, or wrap and unwrap"
            raise KeyServiceError(f"the key in the token {self._name} does not allow this use", hint=hint)

    @contextlib.contextmanager
    def _key(self, credentials: Credentials) -> Iterator[Any]:
        """Logs in, and yields the AES key."""
        with self._session(credentials) as session:
            yield self._only_key(session, "SECRET_KEY")

    @contextlib.contextmanager
    def _session(self, credentials: Credentials, *, stays_open: bool = False) -> Iterator[Any]:
        """Logs in. Turns the library's errors, also inside the block, into KeyServiceError."""
        try:
            import pkcs11
        except ImportError:
            hint = "pip install 'quorumkit[pkcs11]'; a container needs an image of your own with it"
            raise KeyServiceError("PKCS#11 needs python-pkcs11", hint=hint) from None

        module = self.options.get("module-path") or credentials.get("QUORUMKIT_PKCS11_MODULE")
        if not module:
            hint = "add ?module-path=LIBRARY to the address, or set QUORUMKIT_PKCS11_MODULE"
            raise KeyServiceError("the token's library is not named", hint=hint)
        source = self.options.get("pin-source", "").removeprefix("file:")
        pin = _file_text(unquote(source), "the PIN") if source else credentials.get("QUORUMKIT_PKCS11_PIN")
        if not pin:
            raise KeyServiceError(f"there is no PIN for the token {self._name}", hint="set QUORUMKIT_PKCS11_PIN")
        with _TOKEN_LOCK:
            library = None
            try:
                if (self._name, pin) not in _WRONG_PINS:
                    library, login = pkcs11.lib(module), (module, self._name, pin)
                    if not (stays_open and login in _sessions):
                        _log_out()
                        _sessions[login] = self._token(library).open(user_pin=pin)
                    try:
                        yield _sessions[login]
                    finally:
                        if not stays_open:
                            _log_out()
                    return
            except (pkcs11.PinIncorrect, pkcs11.PinLenRange, pkcs11.PinInvalid):
                _WRONG_PINS.add((self._name, pin))
            except (pkcs11.PKCS11Error, RuntimeError, OSError) as error:
                _log_out()
                if library is not None:
                    library.finalize()  # so that the next attempt sees a token that was attached meanwhile
                reason, key = one_line(str(error) or type(error).__name__), self.label or (self.id or b"").hex()
                raise KeyServiceError(f"the token {self._name}, key {key}: {reason}") from None
        raise WrongPinError(f"the token {self._name} refuses the PIN", hint="this PIN is not tried again")

    def _only_key(self, session: Any, kind: Literal["SECRET_KEY", "PUBLIC_KEY", "PRIVATE_KEY"]) -> Any:
        from pkcs11 import Attribute, KeyType, NoSuchKey, ObjectClass

        key_type, name = (KeyType.AES, "AES") if kind == "SECRET_KEY" else (KeyType.EC_EDWARDS, "ed25519")
        wanted: dict[Any, Any] = {Attribute.CLASS: ObjectClass[kind], Attribute.KEY_TYPE: key_type}
        wanted |= {Attribute.LABEL: self.label, Attribute.ID: self.id}
        found = [*session.get_objects({name: value for name, value in wanted.items() if value is not None})]
        if len(found) != 1:
            raise NoSuchKey(f"{len(found) or 'no'} {name} keys match the address")
        return found[0]

    def _token(self, library: Any) -> Any:
        """Returns the one token that the address selects, if this process may log in to it."""
        import pkcs11

        found = [
            token
            for token in library.get_tokens()
            if all(str(_SELECTORS[name](library, token)).strip() == value for name, value in self.selectors.items())
        ]
        if len(found) != 1:
            raise pkcs11.NoSuchToken(f"{len(found) or 'no'} tokens match the address")
        failed = pkcs11.TokenFlag.USER_PIN_COUNT_LOW | pkcs11.TokenFlag.USER_PIN_FINAL_TRY
        if unattended.is_set() and found[0].flags & failed:
            raise KeyServiceError(
                f"the last login to the token {self._name} has failed, and further ones could lock it",
                hint="log in once with the right PIN: with `quorumkit up` where the node runs, or the token's own tool",
            )
        return found[0]


def _log_out() -> None:
    from pkcs11 import PKCS11Error

    while _sessions:
        with contextlib.suppress(PKCS11Error):  # the token is gone
            _sessions.popitem()[1].close()


# Any other service.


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
        return self._run("wrap", _encoded(secret), credentials)

    def unwrap(self, wrapped: str, credentials: Credentials) -> bytes:
        return self._bytes_from("unwrap", wrapped, credentials)

    def public_key(self, credentials: Credentials) -> tuple[bytes, int | None]:
        if len(key := self._bytes_from("public-key", "", credentials).removeprefix(_ED25519_IN_DER)) != _ED25519_BYTES:
            raise KeyServiceError(f"{self.words[0]} public-key did not print an ed25519 key")
        return key, None

    def sign(self, message: bytes, version: int | None, credentials: Credentials) -> bytes:
        return self._bytes_from("sign", _encoded(message), credentials)

    def _bytes_from(self, action: str, line: str, credentials: Credentials) -> bytes:
        try:
            return base64.b64decode("".join(self._run(action, line, credentials).split()), validate=True)
        except ValueError:
            raise KeyServiceError(f"{self.words[0]} {action} did not print base64") from None

    def _run(self, action: str, line: str, credentials: Credentials) -> str:
        what = f"{self.words[0]} {action}"
        try:
            with _home_off_the_volume(credentials) as environment:
                done = subprocess.run(
                    [*self.words, action],
                    input=f"{line}\n".encode(),
                    env=environment,
                    capture_output=True,
                    timeout=TIMEOUT,
                    check=False,
                )
            if done.returncode:
                last = done.stderr.decode(errors="replace").strip().rpartition("\n")[2]
                raise KeyServiceError(f"{what} failed: {one_line(last) or f'exit code {done.returncode}'}")
            return done.stdout.decode(errors="replace").strip()
        except subprocess.TimeoutExpired:
            raise KeyServiceError(f"{what} did not end in {TIMEOUT:g} s") from None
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
