"""Tokens behind a PKCS#11 library, with addresses as in RFC 7512."""

from __future__ import annotations

import base64
import contextlib
import os
import re
import threading
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Literal
from urllib.parse import unquote, unquote_to_bytes

from quorumkit.errors import KeyServiceError
from quorumkit.util.credentials import Credentials
from quorumkit.util.key_services.common import ED25519_BYTES, encoded, file_text, parse_options
from quorumkit.util.reporting import one_line

_IV_BYTES = 16
_KEY_WRAP = "keywrap:"
"""Marks a secret that the token has wrapped as a key (RFC 3394), and not encrypted as data."""
_TOKEN_LOCK = threading.Lock()
"""A login holds for all sessions of a process, so one request runs at a time."""
_WRONG_PINS: set[tuple[str, str]] = set()
"""Tokens and the PINs that they have refused. A token locks itself after a few wrong PINs, so none is tried twice."""
_sessions: dict[tuple[str, str, str], Any] = {}
"""The session that is logged in, by library, token and PIN. Only that of a signature stays open, for the next one."""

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
        names = parse_options(path, ("object", "id", "type", *_SELECTORS), separator=";")
        selectors = {name: value for name, value in names.items() if name in _SELECTORS}
        if not (any(selectors.values()) and (names.get("object") or names.get("id"))):
            raise ValueError("a PKCS#11 key is written as 'pkcs11:token=LABEL;object=LABEL', in quotes for the shell")
        id_ = unquote_to_bytes(found[1]) if (found := re.search(r"(?:^|;)id=([^;]+)", path)) else None  # not text
        return cls(selectors, names.get("object") or None, id_, parse_options(query, ("module-path", "pin-source")))

    @property
    def _name(self) -> str:
        return self.selectors.get("token") or ";".join(f"{name}={value}" for name, value in self.selectors.items())

    def wrap(self, secret: bytes, credentials: Credentials) -> str:
        with self._key(credentials) as key:
            from pkcs11 import Attribute, KeyType, ObjectClass

            if key[Attribute.ENCRYPT] and key[Attribute.DECRYPT]:
                iv = os.urandom(_IV_BYTES)  # for CKM_AES_CBC_PAD; the seal checks the unwrapped secret itself
                return encoded(iv + key.encrypt(secret, mechanism_param=iv))
            self._require(key, "WRAP", "UNWRAP")
            kind = {Attribute.CLASS: ObjectClass.SECRET_KEY, Attribute.KEY_TYPE: KeyType.GENERIC_SECRET}
            temporary = key.session.create_object(kind | {Attribute.VALUE: secret, Attribute.EXTRACTABLE: True})
            return _KEY_WRAP + encoded(key.wrap_key(temporary))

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
            if point[:-ED25519_BYTES] not in (b"", bytes([4, ED25519_BYTES])):  # bare, or an octet string of DER
                raise NoSuchKey("its curve is not ed25519")
            return point[-ED25519_BYTES:], None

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
        pin = file_text(unquote(source), "the PIN") if source else credentials.get("QUORUMKIT_PKCS11_PIN")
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
