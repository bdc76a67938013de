"""A node's seal: the data key that encrypts its key files, wrapped by a key service and optionally for an age key."""

from __future__ import annotations

import base64
import contextlib
import hashlib
import os
import re
from collections.abc import Iterator
from contextvars import ContextVar
from pathlib import Path
from typing import Annotated, Any, Literal

from pydantic import AfterValidator, Field, ValidationError, model_validator

from quorumkit.errors import CorruptFileError, KeyServiceError, NewerFormatError, UsageError
from quorumkit.model.recipients import EXAMPLE, NOT_YOURS
from quorumkit.model.values import StrictModel
from quorumkit.util.credentials import Credentials, updated
from quorumkit.util.files import SECRET_MODE, read_json, sync_directory, to_json, write_atomic

SEAL_NAME = "seal.json"
NODE_PLACEHOLDER = "{node}"
"""Stands for a node's name in the address of a validator key."""
_KEY_BYTES = 32
_IF_SET = Field(exclude_if=lambda value: value is None)
_RESTORE = "restore it from a backup: without it no sealed key of the node can be read"


def checked_service(address: str) -> str:
    """Raises ValueError unless the text is the address of a key service."""
    from quorumkit.util.key_services import key_service

    key_service(address)
    return address


def checked_device(address: str) -> str:
    """Raises ValueError unless the text is the address of a validator key."""
    checked_service(address.replace(NODE_PLACEHOLDER, "node1"))
    return address


def checked_recipient(text: str) -> str:
    """Raises ValueError unless the text is a public key of age."""
    import pyrage

    try:
        pyrage.x25519.Recipient.from_str(text)
    except pyrage.RecipientError:
        raise ValueError("not a public key of age, which begins with age1") from None
    return text


class KeysSpec(StrictModel):
    """Protects the keys of each node with a key service. Only with bft. See docs/how-to/seal-keys.md and
    docs/how-to/sign-in-an-hsm.md."""

    seal: Annotated[str, AfterValidator(checked_service)] | None = None
    """The key service that seals them from the first start on: `vault://HOST/transit/KEY`, `pkcs11:token=…;object=…` or
    `command:PROGRAM`."""
    offline: Annotated[str, AfterValidator(checked_recipient)] | None = None
    """The public half of an age key (`age1…`) that opens the node's keys too, if the service's key is lost."""
    validator: Annotated[Annotated[str, AfterValidator(checked_device)] | None, _IF_SET] = None
    """The ed25519 key with which a new node votes, and which never leaves its service; written like `seal`. `{node}`
    stands for the node's name, such as `node1`. An existing node moves there with `keys rotate`."""

    @model_validator(mode="after")
    def _check_service(self) -> KeysSpec:
        if not self.seal and (self.offline or not self.validator):
            raise ValueError("offline needs seal" if self.offline else "needs seal or validator")
        return self

    @property
    def services(self) -> list[str]:
        """The addresses in this section."""
        return [address for address in (self.seal, self.validator) if address]

    def device_of(self, node: str) -> str | None:
        """Returns the address of that node's validator key."""
        return self.validator and self.validator.replace(NODE_PLACEHOLDER, node)


def if_sealing(keys: KeysSpec | None) -> KeysSpec | None:
    """Returns the section if it asks for a seal."""
    return keys if keys and keys.seal else None


class Seal(StrictModel):
    """The content of `seal.json`."""

    format: Literal[1] = 1
    id: str
    """A digest of the data key, which also marks the files that it encrypts."""
    service: str
    wrapped: str
    offline: str | None = None
    """The public age key for `wrapped_offline`."""
    wrapped_offline: str | None = None

    @property
    def key_version(self) -> int | None:
        """The version of Vault's key that has wrapped the data key; None for other services."""
        return int(found[1]) if (found := re.match(r"vault:v(\d+):", self.wrapped)) else None


_data_keys: dict[str, bytes] = {}
"""The data keys that this process has unwrapped, by id. So a running node does not depend on its service."""
_unwrapped: set[tuple[str, str]] = set()
"""The services and wrapped keys from which it has got them."""
_given: dict[str, str] = {}
_on_trial: ContextVar[Credentials | None] = ContextVar("credentials", default=None)


def give_credentials(credentials: Credentials) -> None:
    """Replaces values of this process's environment for the key services, without passing them to its children."""
    _given.update(merged := updated(_given, credentials))
    for name in _given.keys() - merged.keys():
        del _given[name]


@contextlib.contextmanager
def using_credentials(credentials: Credentials) -> Iterator[None]:
    """Replaces this process's credentials inside the block, in the calling thread only."""
    before = _on_trial.set(credentials)
    try:
        yield
    finally:
        _on_trial.reset(before)


def own_credentials() -> dict[str, str]:
    """Returns this process's environment for the key services. A program may read any variable of it."""
    return dict(_on_trial.get() or updated(os.environ, _given))


def read_seal(directory: Path) -> Seal | None:
    """Returns the seal of a node; None if it has none.

    Raises:
        CorruptFileError, NewerFormatError: the file cannot be used.
    """
    path = directory / SEAL_NAME
    try:
        value: Any = read_json(path, what="seal", hint=_RESTORE)
        if isinstance(value, dict) and isinstance(value.get("format"), int) and value["format"] > 1:
            raise NewerFormatError(f"{path}: written by a newer Quorumkit", hint="install that version")
        return Seal.model_validate(value)
    except FileNotFoundError:
        return None
    except ValidationError:
        raise CorruptFileError(f"{path}: not a seal", hint=_RESTORE) from None


def data_key(seal: Seal) -> bytes:
    """Returns the data key. The first call of a process blocks while it asks the service.

    Raises:
        KeyServiceError: the service does not unwrap it.
    """
    if seal.id not in _data_keys:
        _data_keys[seal.id] = unwrap(seal)
    return _data_keys[seal.id]


def is_open(seal: Seal) -> bool:
    """Whether this process has the data key."""
    return seal.id in _data_keys


def check_still_opens(seal: Seal) -> None:
    """Asks the service again if the seal's file has changed since this process opened it. See `unwrap`."""
    if is_open(seal) and (seal.service, seal.wrapped) not in _unwrapped:
        unwrap(seal)


def open_offline(seal: Seal, identities: str) -> None:
    """Unwraps the data key with the text of an age key file, in place of the service.

    Raises:
        UsageError: the seal has no offline key, or another one.
    """
    import pyrage

    if seal.wrapped_offline is None:
        raise UsageError("--identity: the keys were sealed without an offline key")
    with contextlib.suppress(pyrage.IdentityError, pyrage.DecryptError, ValueError):
        lines = [line.strip() for line in identities.splitlines() if line.strip().upper().startswith("AGE-SECRET-KEY-")]
        key = pyrage.decrypt(base64.b64decode(seal.wrapped_offline), [*map(pyrage.x25519.Identity.from_str, lines)])
        if _id_of(key) == seal.id:
            _data_keys[seal.id] = key
            return
    raise UsageError(f"--identity: the file does not have the private half of {seal.offline}")


def write_seal(directory: Path, wanted: KeysSpec) -> Seal:
    """Creates a node's seal, or wraps its data key anew, with the newest version of the service's key. An offline key
    stays unless `wanted` has another. Writes only after the service has shown that it also unwraps.

    Raises:
        KeyServiceError: the old or the new service fails; nothing has changed.
    """
    from quorumkit.util.key_services import key_service

    assert wanted.seal
    present = read_seal(directory)
    if wanted.offline == EXAMPLE != (present and present.offline):
        raise UsageError(f"the offline key: {NOT_YOURS}", hint="create a key pair with age-keygen")
    offline = wanted.offline or (present.offline if present else None)
    key = data_key(present) if present else os.urandom(_KEY_BYTES)
    seal = Seal(
        id=_id_of(key),
        service=wanted.seal,
        wrapped=key_service(wanted.seal).wrap(key, own_credentials()),
        offline=offline,
        wrapped_offline=_wrapped_offline(key, offline) if offline else None,
    )
    _data_keys[seal.id] = unwrap(seal)
    write_atomic(directory / SEAL_NAME, to_json(seal.model_dump()), mode=SECRET_MODE)
    sync_directory(directory)  # before any key depends on it
    return seal


def unwrap(seal: Seal) -> bytes:
    """Asks the service for the data key, as a start does. Raises KeyServiceError or CorruptFileError."""
    from quorumkit.util.key_services import key_service

    try:
        key = key_service(seal.service).unwrap(seal.wrapped, own_credentials())
    except ValueError:
        raise CorruptFileError(f"{SEAL_NAME}: its service or its wrapped key is damaged", hint=_RESTORE) from None
    if _id_of(key) != seal.id:
        raise KeyServiceError(f"{seal.service} does not return the key that it has wrapped")
    _unwrapped.add((seal.service, seal.wrapped))
    return key


def _wrapped_offline(key: bytes, recipient: str) -> str:
    import pyrage

    return base64.b64encode(pyrage.encrypt(key, [pyrage.x25519.Recipient.from_str(recipient)])).decode()


def _id_of(key: bytes) -> str:
    return hashlib.sha256(b"quorumkit seal" + key).hexdigest()[:32]
