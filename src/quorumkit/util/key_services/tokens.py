"""Tokens behind a PKCS#11 library, with addresses as in RFC 7512."""

from __future__ import annotations

import base64
import contextlib
import os
import re
import threading
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Literal
from urllib.parse import unquote, unquote_to_bytes

from quorumkit.errors import KeyServiceError
from quorumkit.util.credentials import WRONG_PIN, Credentials, is_started_by_systemd
from quorumkit.util.key_services.common import ED25519_BYTES, TIMEOUT, encoded, file_text, parse_options
from quorumkit.util.key_services.softhsm import turn_at
from quorumkit.util.reporting import one_line

_IV_BYTES = 16
_KEY_WRAP = "keywrap:"
"""Marks a secret that the token has wrapped as a key (RFC 3394), and not encrypted as data."""
_TOKEN_LOCK = threading.Lock()
"""A login holds for all sessions of a process, so one request runs at a time."""
_WRONG_PINS: set[tuple[str, str]] = set()
"""Tokens and the PINs that they have refused. A token locks itself after a few wrong PINs, so none is tried twice."""
_sessions: dict[tuple[str, str, str | None], _Login] = {}
"""The session that is logged in, by library, token and PIN. Only that of a signature stays open, for the next one."""

_VENDOR_DEFINED = 0x80000000
_LUNA_EDWARDS, _LUNA_EDDSA = _VENDOR_DEFINED + 0x12, _VENDOR_DEFINED + 0xC03
"""The numbers of CKK_EC_EDWARDS and CKM_EDDSA in the headers of Thales Luna, which differ from the standard's."""
_NOT_PERMITTED = " 0x68"
"""The end of python-pkcs11's message for CKR_KEY_FUNCTION_NOT_PERMITTED, for which it has no class."""
_ALLOW_SIGNING = "allow it with the device's own tool, or create a key that may sign"
_CHECK_LIBRARY = (
    "check that the device is attached, and the settings and variables of its library, which a node reads only when it "
    "starts after `down`"
)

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


class UnitPinError(WrongPinError):
    """A token refuses the PIN of a systemd unit. The exit code keeps systemd from trying it again and again."""

    exit_code = WRONG_PIN


@dataclass
class _Login:
    """An open session."""

    session: Any
    signers: dict[tuple[str | None, bytes | None], Callable[[bytes], bytes]] = field(default_factory=dict)
    """The keys that it has found, by label and id. A search takes several requests to the device."""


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
        with self._login(credentials) as login:
            from pkcs11 import Attribute

            point = bytes(self._only_key(login.session, "PUBLIC_KEY")[Attribute.EC_POINT])
        if point[:-ED25519_BYTES] not in (b"", bytes([4, ED25519_BYTES])):  # bare, or an octet string of DER
            raise self._key_error("its curve is not ed25519")
        return point[-ED25519_BYTES:], None

    def sign(self, message: bytes, version: int | None, credentials: Credentials, timeout: float = TIMEOUT) -> bytes:
        def attempt() -> bytes:
            with self._login(credentials, stays_open=True) as login:
                if (name := (self.label, self.id)) not in login.signers:
                    login.signers[name] = self._signer(login.session)
                return login.signers[name](message)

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

    def library_and_pin(self, credentials: Credentials) -> tuple[str, str | None]:
        """Returns all that a login takes from the address and the credentials. Raises KeyServiceError."""
        module = self.options.get("module-path") or credentials.get("QUORUMKIT_PKCS11_MODULE")
        if not module:
            hint = "add ?module-path=LIBRARY to the address, or set QUORUMKIT_PKCS11_MODULE"
            raise KeyServiceError("the token's library is not named", hint=hint)
        source = self.options.get("pin-source", "").removeprefix("file:")
        return module, file_text(unquote(source), "the PIN") if source else credentials.get("QUORUMKIT_PKCS11_PIN")

    def _require(self, key: Any, *uses: str) -> None:
        from pkcs11 import Attribute

        if not all(key[Attribute[use]] for use in uses):
            hint = "it must allow encrypt and decrypt, or wrap and unwrap"
            raise KeyServiceError(f"the key in the token {self._name} does not allow this use", hint=hint)

    def _signer(self, session: Any) -> Callable[[bytes], bytes]:
        """Finds the private key, and returns a function that signs with it."""
        from pkcs11 import Attribute, FunctionRejected, Mechanism, MechanismInvalid, PKCS11Error

        key, mechanism = self._only_key(session, "PRIVATE_KEY"), Mechanism.EDDSA
        if not hasattr(key, "sign"):  # python-pkcs11 has read CKA_SIGN
            raise self._key_error("it may not sign, as its attribute CKA_SIGN is false", _ALLOW_SIGNING)
        if key[Attribute.KEY_TYPE] == _LUNA_EDWARDS and _LUNA_EDDSA in session.token.slot.get_mechanisms():
            mechanism = int.__new__(Mechanism, _LUNA_EDDSA)  # python-pkcs11 takes only this type, which lacks it
            mechanism._name_, mechanism._value_ = "LUNA_EDDSA", _LUNA_EDDSA

        def sign(message: bytes) -> bytes:
            try:
                return bytes(key.sign(message, mechanism=mechanism))
            except MechanismInvalid:
                raise self._lacks_eddsa() from None
            except PKCS11Error as error:
                if isinstance(error, FunctionRejected) or str(error).endswith(_NOT_PERMITTED):
                    raise self._key_error("it may not sign, or not for this user", _ALLOW_SIGNING) from None
                raise

        return sign

    @contextlib.contextmanager
    def _key(self, credentials: Credentials) -> Iterator[Any]:
        """Logs in, and yields the AES key."""
        with self._login(credentials) as login:
            yield self._only_key(login.session, "SECRET_KEY")

    @contextlib.contextmanager
    def _login(self, credentials: Credentials, *, stays_open: bool = False) -> Iterator[_Login]:
        """Yields an open session. Turns the library's errors, also inside the block, into KeyServiceError."""
        try:
            import pkcs11
        except ImportError:
            hint = "pip install 'quorumkit[pkcs11]'; a container needs an image of your own with it"
            raise KeyServiceError("PKCS#11 needs python-pkcs11", hint=hint) from None

        module, pin = self.library_and_pin(credentials)
        with _TOKEN_LOCK, contextlib.ExitStack() as turn:
            if (self._name, pin) in _WRONG_PINS:
                raise self._wrong_pin()
            name = module, self._name, pin
            if must_log_in := not (stays_open and name in _sessions):
                turn.enter_context(turn_at(module))
            library = self._library(module)
            try:
                if must_log_in:
                    _log_out()
                    _sessions[name] = _Login(self._open(self._token(library), pin))
                yield _sessions[name]
            except (KeyServiceError, RuntimeError, OSError) as error:  # RuntimeError includes the library's errors
                _log_out()
                with contextlib.suppress(pkcs11.PKCS11Error):
                    library.finalize()  # so that the next attempt sees a token or a key that was added meanwhile
                if isinstance(error, KeyServiceError):
                    raise
                raise self._key_error(_in_words(error), "see the log of the device or its library") from None
            finally:
                if not stays_open:
                    _log_out()

    def _library(self, module: str) -> Any:
        import pkcs11

        try:
            return pkcs11.lib(module)
        except (RuntimeError, OSError) as error:
            message = f"the token {self._name} is not available, as its library does not start: {_in_words(error)}"
            raise KeyServiceError(message, hint=_CHECK_LIBRARY) from None

    def _token(self, library: Any) -> Any:
        """Returns the one token that the address selects."""
        found = [
            token
            for token in library.get_tokens()
            if all(str(_SELECTORS[name](library, token)).strip() == value for name, value in self.selectors.items())
        ]
        if not found:
            message = f"the token {self._name} is not available: no tokens match the address"
            raise KeyServiceError(message, hint=_CHECK_LIBRARY)
        if len(found) > 1:
            hint = "select one with serial=NUMBER or slot-id=NUMBER"
            raise KeyServiceError(f"the token {self._name}: {len(found)} tokens match the address", hint=hint)
        return found[0]

    def _open(self, token: Any, pin: str | None) -> Any:
        """Opens a session, and logs in if the token needs that and this process may."""
        import pkcs11
        from pkcs11.attributes import AttributeMapper, handle_ulong

        mapper = AttributeMapper()
        mapper.register_handler(pkcs11.Attribute.KEY_TYPE, *handle_ulong)  # the default fails for a vendor's types
        if not token.flags & pkcs11.TokenFlag.LOGIN_REQUIRED:  # an nShield refuses every login to such a token
            return token.open(attribute_mapper=mapper)
        if not pin:
            raise KeyServiceError(f"there is no PIN for the token {self._name}", hint="set QUORUMKIT_PKCS11_PIN")
        has_failed = token.flags & (pkcs11.TokenFlag.USER_PIN_COUNT_LOW | pkcs11.TokenFlag.USER_PIN_FINAL_TRY)
        if has_failed and unattended.is_set():
            raise KeyServiceError(
                f"the last login to the token {self._name} has failed, and further ones could lock it",
                hint="log in once with the right PIN: with `quorumkit up` where the node runs, or the token's own tool",
            )
        try:
            return token.open(user_pin=pin, attribute_mapper=mapper)
        except (pkcs11.PinIncorrect, pkcs11.PinLenRange, pkcs11.PinInvalid, pkcs11.ArgumentsBad):
            # ArgumentsBad is a YubiHSM's answer to a PIN of the wrong length.
            _WRONG_PINS.add((self._name, pin))
            raise self._wrong_pin() from None

    def _only_key(self, session: Any, kind: Literal["SECRET_KEY", "PUBLIC_KEY", "PRIVATE_KEY"]) -> Any:
        from pkcs11 import Attribute, KeyType, Mechanism, ObjectClass

        is_aes = kind == "SECRET_KEY"
        wanted: dict[Any, Any] = {
            Attribute.CLASS: ObjectClass[kind],
            Attribute.LABEL: self.label,
            Attribute.ID: self.id,
        }
        wanted[Attribute.KEY_TYPE] = KeyType.AES if is_aes else None  # a YubiHSM finds no Edwards key by its type
        found = [*session.get_objects({name: value for name, value in wanted.items() if value is not None})]
        if not is_aes:
            found = [key for key in found if key[Attribute.KEY_TYPE] in (KeyType.EC_EDWARDS, _LUNA_EDWARDS)]
            if not found and {Mechanism.EDDSA, _LUNA_EDDSA}.isdisjoint(session.token.slot.get_mechanisms()):
                raise self._lacks_eddsa()
        if len(found) != 1:
            raise self._key_error(f"{len(found) or 'no'} {'AES' if is_aes else 'ed25519'} keys match the address")
        return found[0]

    def _key_error(self, reason: str, hint: str | None = None) -> KeyServiceError:
        key = self.label or (self.id or b"").hex()
        return KeyServiceError(f"the token {self._name}, key {key}: {reason}", hint=hint)

    def _lacks_eddsa(self) -> KeyServiceError:
        return KeyServiceError(
            f"the token {self._name} does not sign with ed25519 (CKM_EDDSA)",
            hint="some devices do so only outside FIPS mode. If the service has another way, use command:PROGRAM",
        )

    def _wrong_pin(self) -> WrongPinError:
        place = self.options.get("pin-source", "").removeprefix("file:") or "QUORUMKIT_PKCS11_PIN"
        hint = f"put the right PIN into {unquote(place)}, and take care, as a few wrong ones can lock the token"
        kind = UnitPinError if is_started_by_systemd() else WrongPinError
        return kind(f"the token {self._name} refuses the PIN", hint=hint)


def _in_words(error: Exception) -> str:
    """Returns an error of the library. Most have only a name, such as `DeviceRemoved`."""
    words = re.sub(r"(?<=[a-z])(?=[A-Z])", " ", type(error).__name__).lower()
    return one_line(str(error)) or f'it reports "{words}"'


def _log_out() -> None:
    from pkcs11 import PKCS11Error

    while _sessions:
        with contextlib.suppress(PKCS11Error):  # the token is gone
            _sessions.popitem()[1].session.close()
