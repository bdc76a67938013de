"""Services that wrap a small secret with a key that never leaves them: Vault, a PKCS#11 token, or any program."""

from __future__ import annotations

import base64
import json
import os
import re
import shlex
import subprocess
import threading
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol
from urllib.parse import parse_qsl, unquote, urlsplit

from quorumkit.errors import KeyServiceError
from quorumkit.util.reporting import one_line

TIMEOUT = 20.0
"""Seconds for one request to a service."""

VARIABLES = (
    *("VAULT_TOKEN", "VAULT_TOKEN_FILE", "VAULT_NAMESPACE", "VAULT_CACERT", "VAULT_CACERT_BYTES"),
    *("QUORUMKIT_PKCS11_MODULE", "QUORUMKIT_PKCS11_PIN"),
)
"""Environment variables with the services' credentials and local settings."""

FOR_CONTAINERS = ("VAULT_TOKEN", "VAULT_NAMESPACE", "VAULT_CACERT_BYTES", "QUORUMKIT_PKCS11_PIN")
"""Those of `VARIABLES` that name no file."""

Credentials = Mapping[str, str]
"""Values of `VARIABLES`."""


class KeyService(Protocol):
    """A service with one key. Both methods block, and raise KeyServiceError."""

    def wrap(self, secret: bytes, credentials: Credentials) -> str:
        """Encrypts a secret."""
        ...

    def unwrap(self, wrapped: str, credentials: Credentials) -> bytes:
        """Decrypts a result of `wrap`."""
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
    found = {name: value for name, value in credentials.items() if name in FOR_CONTAINERS}
    for name, file in (("VAULT_TOKEN", "VAULT_TOKEN_FILE"), ("VAULT_CACERT_BYTES", "VAULT_CACERT")):
        if name not in found and file in credentials:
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

    def _transit(self, action: str, body: dict[str, str], field: str, credentials: Credentials) -> str:
        headers = {"X-Vault-Token": self._token(credentials)}
        return self._post(f"{self.mount}/{action}/{self.key}", body, ("data", field), credentials, headers)

    def _token(self, credentials: Credentials) -> str:
        if role := self.options.get("role"):
            body = {"role": role, "jwt": _file_text(_POD_TOKEN, "the service account's token")}
            login = f"auth/{self.options.get('auth', 'kubernetes')}/login"
            return self._post(login, body, ("auth", "client_token"), credentials, {})
        token = credentials.get("VAULT_TOKEN", "").strip()
        if not token and (path := credentials.get("VAULT_TOKEN_FILE")):
            token = _file_text(path, "Vault's token")
        if not (token.isascii() and token.isprintable() and token):
            raise KeyServiceError("there is no token for Vault", hint="set VAULT_TOKEN, or VAULT_TOKEN_FILE")
        return token

    def _post(
        self, path: str, body: Any, field: tuple[str, str], credentials: Credentials, headers: dict[str, str]
    ) -> str:
        """Returns one field of the response. Follows no redirect, which would get the token."""
        import http.client
        import ssl

        where, authority = f"Vault at {self.host}:{self.port}", credentials.get("VAULT_CACERT")
        authority_text = credentials.get("VAULT_CACERT_BYTES")
        if namespace := credentials.get("VAULT_NAMESPACE"):
            headers = {**headers, "X-Vault-Namespace": namespace}
        try:
            if _LOOPBACK.fullmatch(self.host) and not (authority or authority_text):
                connection = http.client.HTTPConnection(self.host, self.port, timeout=TIMEOUT)
            else:
                context = ssl.create_default_context(cafile=authority or None, cadata=authority_text or None)
                # Accept the same authorities as Vault's own client. Python's defaults differ between versions.
                context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
                context.verify_flags &= ~ssl.VERIFY_X509_STRICT
                connection = http.client.HTTPSConnection(self.host, self.port, timeout=TIMEOUT, context=context)
            try:
                connection.request("POST", f"/v1/{path}", json.dumps(body), headers)
                response = connection.getresponse()
                status, text = response.status, response.read(_MAX_RESPONSE)
            finally:
                connection.close()
        except (OSError, TypeError, http.client.HTTPException) as error:  # TypeError: `cadata` is not ASCII
            hint = "set VAULT_CACERT to its authority's file" if isinstance(error, ssl.SSLError) else None
            raise KeyServiceError(f"{where} cannot be reached: {one_line(error)}", hint=hint) from None
        try:
            answer = json.loads(text)
            if status == http.client.OK:
                return str(answer[field[0]][field[1]])
            reason = one_line(" ".join(" ".join(answer["errors"]).split()))
        except (ValueError, LookupError, TypeError):
            reason = f"status {status}"
        hint = f"the token must be valid, and may need `update` on {path}" if status == http.client.FORBIDDEN else None
        raise KeyServiceError(f"{where} refuses {path}: {reason}", hint=hint)


# PKCS#11 (RFC 7512 for the address).


_IV_BYTES = 16
_TOKEN_LOCK = threading.Lock()
"""A login holds for all sessions of a process, so one request runs at a time."""
_WRONG_PINS: set[tuple[str, str]] = set()
"""Tokens and the PINs that they have refused. A token locks itself after a few wrong PINs, so none is tried twice."""


@dataclass(frozen=True)
class Token:
    """`pkcs11:token=LABEL;object=LABEL`, an AES key, optionally with `?module-path=LIBRARY&pin-source=FILE`."""

    token: str
    key: str
    options: Mapping[str, str]

    @classmethod
    def at(cls, address: str) -> Token:
        path, _, query = address.removeprefix("pkcs11:").partition("?")
        names = _options(path, ("token", "object", "type"), separator=";")
        if not (names.get("token") and names.get("object")):
            raise ValueError("a PKCS#11 key is written as 'pkcs11:token=LABEL;object=LABEL', in quotes for the shell")
        return cls(names["token"], names["object"], _options(query, ("module-path", "pin-source")))

    def wrap(self, secret: bytes, credentials: Credentials) -> str:
        # AES-CBC, which every token has. The seal checks the unwrapped secret itself.
        iv = os.urandom(_IV_BYTES)
        return _encoded(iv + self._use(lambda key: key.encrypt(secret, mechanism_param=iv), credentials))

    def unwrap(self, wrapped: str, credentials: Credentials) -> bytes:
        content = base64.b64decode(wrapped)
        return self._use(lambda key: key.decrypt(content[_IV_BYTES:], mechanism_param=content[:_IV_BYTES]), credentials)

    def _use(self, work: Callable[[Any], bytes], credentials: Credentials) -> bytes:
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
            raise KeyServiceError(f"there is no PIN for the token {self.token}", hint="set QUORUMKIT_PKCS11_PIN")
        with _TOKEN_LOCK:
            library = None
            try:
                if (self.token, pin) not in _WRONG_PINS:
                    library = pkcs11.lib(module)
                    with library.get_token(token_label=self.token).open(user_pin=pin) as session:
                        return bytes(work(session.get_key(key_type=pkcs11.KeyType.AES, label=self.key)))
            except (pkcs11.PinIncorrect, pkcs11.PinLenRange, pkcs11.PinInvalid):
                _WRONG_PINS.add((self.token, pin))
            except (pkcs11.PKCS11Error, RuntimeError, OSError) as error:
                if library is not None:
                    library.finalize()  # so that the next attempt sees a token that was attached meanwhile
                reason = one_line(str(error) or type(error).__name__)
                raise KeyServiceError(f"the token {self.token}, key {self.key}: {reason}") from None
        raise KeyServiceError(f"the token {self.token} refuses the PIN", hint="this PIN is not tried again")


# Any other service.


@dataclass(frozen=True)
class Program:
    """`command:PROGRAM [ARGUMENT…]`. With `wrap` as its last argument, the program reads the secret in base64 from
    standard input, and prints any text. With `unwrap` it reads that text, and prints the secret in base64."""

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
        try:
            return base64.b64decode("".join(self._run("unwrap", wrapped, credentials).split()), validate=True)
        except ValueError:
            raise KeyServiceError(f"{self.words[0]} unwrap did not print base64") from None

    def _run(self, action: str, line: str, credentials: Credentials) -> str:
        what = f"{self.words[0]} {action}"
        try:
            done = subprocess.run(
                [*self.words, action],
                input=f"{line}\n".encode(),
                env={**os.environ, **credentials},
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
