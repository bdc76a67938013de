"""A node's keys: generates, writes, loads and checks them."""

from __future__ import annotations

import contextlib
import json
import os
import re
import secrets
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Protocol

from pydantic import Field

from quorumkit.errors import CorruptFileError, NodeError
from quorumkit.ethereum import secp256k1
from quorumkit.ethereum.hashing import address_of, checksum_address
from quorumkit.ethereum.keystores import (
    account_in,
    decrypt_key,
    encrypt_key,
    find_account,
    has_keystore,
    keystore_files,
)
from quorumkit.model import key_files
from quorumkit.model.key_files import read_key, sealed_public_half, write_key
from quorumkit.util.files import private_directory, write_atomic, write_new

if TYPE_CHECKING:
    from quorumkit.model.tm_keys import KeyPair


NODEKEY = key_files.NODEKEY
KEYSTORE = Path("data/keystore")
PASSWORD = Path("password")
TM_KEY = Path("tm/tm.key")
TM_PUBLIC_KEY = Path("tm/tm.pub")
UNUSED_TM_KEY = Path("tm/unused")
"""Copy of a public key that was generated for this node. It shows that the node has no private past, and so needs no
payloads without tags. The node deletes it at its first start (rpc/internal/private/ledger/tags_only.go)."""

_RESTORE = "restore it from a backup; Quorumkit never replaces the keys of an existing node"
_UNLOCK = "move it out of the directory, and give it to `up` or `join` with --tm-key and --password-file"


def write_secrets(directory: Path, secrets: NodeSecrets, *, staged: bool = False) -> None:
    """Writes a new node's keys into its directory: files 0600, directories 0700.

    In a `staged` directory the files are not written atomically. The caller must flush them to disk (`sync_trees`)
    before it renames the directory to its final name.

    Raises:
        FileExistsError: the directory already contains keys; nothing was changed.
    """
    paths = [directory / path for path in (NODEKEY, PASSWORD, *secrets.further)]
    if any(path.exists() for path in paths) or any((directory / KEYSTORE).glob("*")):
        raise FileExistsError(f"{directory} already contains keys")
    files = {_keystore_path(secrets): json.dumps(secrets.keystore).encode(), **_other_files(secrets)}
    _write_files(directory, files, write_new if staged else write_atomic)


def complete_secrets(directory: Path, *, transaction_manager: bool, further: ExtraKeys | None) -> PublicIdentity:
    """Generates the keys that a node lacks before its first start, and returns its identity. Keeps every file that is
    there, from the user or from an interrupted call: a keystore is the node's account if `password` decrypts it.

    Raises:
        CorruptFileError: a key that is there is invalid, or the password decrypts none of the keystores.
    """
    password = _given_password(directory)
    secrets = generate_secrets(further=further, password=password)
    files = {path: content for path, content in _other_files(secrets).items() if not os.path.lexists(directory / path)}
    if password is not None and has_keystore(directory / KEYSTORE):
        _check_given_account(directory)
    else:  # before the password: one without its keystore would look like a mistake of the user
        files = {_keystore_path(secrets): json.dumps(secrets.keystore).encode(), **files}
    if transaction_manager:
        add_tm_key(private_directory(directory))
    _write_files(directory, files, write_atomic)
    return load_identity(directory, further)


def write_own_keys(directory: Path, accounts: Sequence[bytes], tm_key: KeyPair | None) -> None:
    """Writes keys that a new node is to keep (see `complete_secrets`). The first account becomes the node's own, as
    the name of its keystore is the first."""
    password, files = generate_secrets().password, tm_key_files(tm_key) if tm_key else {}
    for number, key in enumerate(accounts):
        address = account_of(key).removeprefix("0x")
        keystore = encrypt_key(key, password, address=address)
        files[KEYSTORE / f"{number:04}--{address}"] = json.dumps(keystore).encode()
    if accounts:  # last, so that an interrupted call writes the keystores again
        files[PASSWORD] = password.encode() + b"\n"
    if files:
        _write_files(private_directory(directory), files, write_atomic)


def account_of(key: bytes) -> str:
    """Returns the address of a private key, in lower case. Raises ValueError."""
    return f"0x{address_of(secp256k1.public_key(key)).hex()}"


def load_account_keys(directory: Path) -> list[bytes]:
    """Decrypts all keystores of a node that its password opens: its own account, and those that its member brought."""
    password, keys = read_key(directory / PASSWORD).strip(), []
    for path in keystore_files(directory / KEYSTORE):
        with contextlib.suppress(ValueError, OSError, RecursionError):
            keys.append(decrypt_key(json.loads(read_key(path)), password))
    return keys


def _given_password(directory: Path) -> str | None:
    try:
        return read_key(directory / PASSWORD).strip().decode()
    except FileNotFoundError:
        return None
    except UnicodeDecodeError:
        raise CorruptFileError(f"{directory / PASSWORD}: not UTF-8 text", hint="save it as UTF-8") from None


def _check_given_account(directory: Path) -> None:
    try:
        load_account_key(directory, f"0x{_read_address(directory)}")
    except (CorruptFileError, NodeError) as error:
        hint = f"put the keystore's password into `{PASSWORD}`; or move that file away, and the node gets a new account"
        raise CorruptFileError(error.message, hint=hint) from None


def _keystore_path(secrets: NodeSecrets) -> Path:
    return KEYSTORE / f"UTC--{datetime.now(UTC):%Y-%m-%dT%H-%M-%S.%f000Z}--{secrets.keystore['address']}"


def _other_files(secrets: NodeSecrets) -> dict[Path, bytes]:
    """Returns a node's secret files except its keystore. The nodekey is the last, as it shows that all are there."""
    tm_key = _new_tm_key_files(secrets.tm_key) if secrets.tm_key else {}
    password = secrets.password.encode() + b"\n"
    return {PASSWORD: password, **tm_key, **secrets.further, NODEKEY: secrets.nodekey.hex().encode()}


def _write_files(directory: Path, files: Mapping[Path, bytes], write: Callable[..., None]) -> None:
    """Writes secret files in their order, in private directories."""
    for folder in sorted({folder for path in files for folder in path.parents}):
        private_directory(directory / folder)
    for path, content in files.items():
        write_key(directory / path, content, write)


def tm_key_files(pair: KeyPair) -> dict[Path, bytes]:
    """Returns the two files of a TM key, by path below the node's directory."""
    from quorumkit.model.tm_keys import encode_private_key

    # No line end: Tessera reads the whole file as the key (com.quorum.tessera.config FilesystemKeyPair).
    return {TM_KEY: encode_private_key(pair.private), TM_PUBLIC_KEY: pair.public_base64.encode()}


def _new_tm_key_files(pair: KeyPair) -> dict[Path, bytes]:
    return {UNUSED_TM_KEY: pair.public_base64.encode(), **tm_key_files(pair)}


def add_tm_key(directory: Path) -> None:
    """Generates a TM key for a node that has none. Keeps a key from the user or from an earlier call, and adds its
    public half if that is missing.

    Raises:
        CorruptFileError: the private key that is there cannot be read.
    """
    from quorumkit.model.tm_keys import TmKeyError, generate_key_pair, pair_of_private_key

    if (directory / TM_PUBLIC_KEY).exists():
        return
    has_key = (directory / TM_KEY).exists() and (directory / TM_KEY).stat().st_size > 0
    try:
        pair = pair_of_private_key(directory / TM_KEY) if has_key else generate_key_pair()
    except TmKeyError as error:
        hint = _UNLOCK if "is locked" in error.message else "move it away, and the node gets a new key"
        raise CorruptFileError(error.message, hint=hint) from None
    files = {TM_PUBLIC_KEY: tm_key_files(pair)[TM_PUBLIC_KEY]} if has_key else _new_tm_key_files(pair)
    _write_files(directory, files, write_atomic)


def load_identity(directory: Path, further: ExtraKeys | None = None) -> PublicIdentity:
    """Derives a node's public identity from the keys in its directory. `further` are the keys that only this client
    needs.

    Raises:
        CorruptFileError: a key is missing, unreadable or invalid.
    """
    return PublicIdentity(
        enode_key=_read_enode_key(directory),
        account=checksum_address(_read_address(directory)),
        tm_key=_read_tm_key(directory),
        further_keys=dict(further.read(directory)) if further else {},
    )


def check_identity(directory: Path, identity: PublicIdentity, further: ExtraKeys | None = None) -> None:
    """Checks that the keys in a node's directory match `identity`; `further` as in `load_identity`.

    Raises:
        CorruptFileError: a key is missing, unreadable, invalid or belongs to another node.
    """
    if _read_enode_key(directory) != identity.enode_key:
        raise CorruptFileError(f"{directory / NODEKEY}: does not match the enode of this node", hint=_RESTORE)
    _read_address(directory, identity.account)
    if identity.tm_key is not None and _read_tm_key(directory) != identity.tm_key:
        raise CorruptFileError(
            f"{directory / TM_PUBLIC_KEY}: does not match the TM public key in the node file", hint=_RESTORE
        )
    if further is not None and (found := dict(further.read(directory))) != dict(identity.further_keys):
        name = next(name for name in further.names if found.get(name) != identity.further_keys.get(name))
        raise CorruptFileError(f"{directory}: its key `{name}` does not match the node file", hint=_RESTORE)


def load_account_key(directory: Path, account: str) -> bytes:
    """Decrypts the private key of the node's account: 32 bytes. Slow by design (`decrypt_key`).

    Raises:
        CorruptFileError: the keystore or its password is missing or unreadable.
        NodeError: the password is wrong, or the keystore contains another account's key.
    """
    try:
        key = decrypt_key(*load_keystore(directory, account))
        found = account_of(key)
    except (ValueError, OSError) as error:
        raise NodeError(
            f"{directory / KEYSTORE}: cannot decrypt the keystore of {account}: {error}",
            hint="restore the node's `password` file from a backup",
        ) from None
    if found != account.lower():
        raise NodeError(f"{directory / KEYSTORE}: does not contain the key of {account}", hint=_RESTORE)
    return key


def load_keystore(directory: Path, account: str) -> tuple[dict[str, Any], bytes]:
    """Returns the keystore of an account, and the node's password. Raises the errors of `load_account_key`."""
    address = _read_address(directory, account)
    path = next(path for path in keystore_files(directory / KEYSTORE) if account_in(path) == address)
    return json.loads(read_key(path)), read_key(directory / PASSWORD).strip()


def _read_tm_key(directory: Path) -> str | None:
    """The TM public key, checked against its private key; None if the node has none."""
    if not (directory / TM_KEY).exists() and not (directory / TM_PUBLIC_KEY).exists():
        return None
    from quorumkit.model.tm_keys import TmKeyError, load_key_pair

    if public := sealed_public_half(directory / TM_KEY):
        return public
    try:
        return load_key_pair(directory / TM_PUBLIC_KEY, directory / TM_KEY).public_base64
    except TmKeyError as error:
        raise CorruptFileError(error.message, hint=_UNLOCK if "is locked" in error.message else _RESTORE) from None


def _read_enode_key(directory: Path) -> str:
    path = directory / NODEKEY
    try:
        return sealed_public_half(path) or enode_key_of(bytes.fromhex(read_key(path).decode("ascii").strip()))
    except FileNotFoundError:
        raise CorruptFileError(f"{path}: the nodekey is missing", hint=_RESTORE) from None
    except ValueError:
        raise CorruptFileError(f"{path}: not a nodekey (64 hexadecimal digits)", hint=_RESTORE) from None


def _read_address(directory: Path, account: str | None = None) -> str:
    """The node's account as 40 lower-case hexadecimal digits. If `account` is given, the keystore must contain that
    account."""
    password = directory / PASSWORD
    if not password.is_file():
        raise CorruptFileError(f"{password}: the keystore's password is missing", hint=_RESTORE)
    return find_account(directory / KEYSTORE, account, password, hint=_RESTORE)


# Identities and secrets of a node, and their generation in memory.


_ENODE_KEY = re.compile(r"[0-9a-f]{128}")


@dataclass(frozen=True)
class PublicIdentity:
    """A node's public keys, by which other nodes identify it."""

    enode_key: Annotated[str, Field(pattern=r"^[0-9a-f]{128}$")]
    """The nodekey's public key: 64 bytes in hex (an uncompressed secp256k1 point without its 0x04)."""
    account: Annotated[str, Field(pattern=r"^0x[0-9a-fA-F]{40}$")]
    """The account with which the node seals blocks and sends transactions: an address with EIP-55 checksum."""
    tm_key: str | None = None
    """The transaction manager's public key in base64; None if the node has none."""
    further_keys: Mapping[str, Annotated[str, Field(pattern=r"^[0-9a-f]{1,128}$")]] = field(
        default_factory=dict, hash=False
    )
    """Public halves of the client's extra keys in hex, by name (`ExtraKeys`)."""

    @property
    def node_address(self) -> str:
        """The nodekey's address, by which some consensus kinds identify a validator."""
        return checksum_address(address_of(bytes.fromhex(self.enode_key)).hex())

    def __post_init__(self) -> None:
        if not _ENODE_KEY.fullmatch(self.enode_key):
            raise ValueError(f"not a public key of 64 bytes in hex: {self.enode_key!r}")


@dataclass(frozen=True)
class NewKeys:
    """New extra keys of a node."""

    files: Mapping[Path, bytes] = field(repr=False)
    """The secret key files, by path below the node's directory."""
    public: Mapping[str, str]
    """The public halves in hex, by name."""


class ExtraKeys(Protocol):
    """The keys that a client needs in addition to the nodekey, the account and the transaction manager's key."""

    names: tuple[str, ...]

    def in_device(self, address: str) -> ExtraKeys:
        """Returns the same keys, except that `make` takes the validator key at that address of a key service."""
        ...

    def make(self) -> NewKeys:
        """Generates new keys from the operating system's randomness.

        Raises:
            KeyServiceError: the device fails, or has a key of the wrong kind.
        """
        ...

    def read(self, directory: Path) -> Mapping[str, str]:
        """The public halves of the keys in a node's directory, in hex, by name.

        Raises:
            CorruptFileError: a key is missing, unreadable or invalid.
        """
        ...

    def prove(self, directory: Path, message: bytes) -> Mapping[str, str]:
        """Signs a message with each key in a node's directory; returns the proofs in hex, by name.

        Raises:
            CorruptFileError: see `read`.
            KeyServiceError: a key's device fails, and has not signed this message before.
        """
        ...

    def is_proven(self, key: str, message: bytes, proof: str) -> bool:
        """Whether the proof was made with the private half of `key`."""
        ...


@dataclass(frozen=True)
class NodeSecrets:
    """A new node's secrets. They are excluded from `repr`, and so from logs and tracebacks."""

    nodekey: bytes = field(repr=False)
    """The devp2p private key, 32 bytes."""
    keystore: dict[str, Any] = field(repr=False)
    """The account's encrypted key (Web3 Secret Storage v3)."""
    password: str = field(repr=False)
    """The password of `keystore`: 256 random bits in URL-safe base64."""
    identity: PublicIdentity
    tm_key: KeyPair | None = field(default=None, repr=False)
    further: Mapping[Path, bytes] = field(default_factory=dict, repr=False)
    """Files of the client's extra keys, by path below the node's directory."""


def generate_secrets(
    *, transaction_manager: bool = False, further: ExtraKeys | None = None, password: str | None = None
) -> NodeSecrets:
    """Generates new keys from the operating system's randomness, and a password unless one is given. Thread-safe."""
    tm_key = None
    if transaction_manager:
        from quorumkit.model.tm_keys import generate_key_pair

        tm_key = generate_key_pair()

    nodekey = secp256k1.new_private_key()
    account = secp256k1.new_private_key()
    password = secrets.token_urlsafe(32) if password is None else password
    made = further.make() if further else None
    address = address_of(secp256k1.public_key(account)).hex()
    return NodeSecrets(
        nodekey=nodekey,
        keystore=encrypt_key(account, password, address=address),
        password=password,
        identity=PublicIdentity(
            enode_key=enode_key_of(nodekey),
            account=checksum_address(address),
            tm_key=tm_key.public_base64 if tm_key else None,
            further_keys=made.public if made else {},
        ),
        tm_key=tm_key,
        further=made.files if made else {},
    )


def key_message(enode_key: str) -> bytes:
    """Returns the message that a node's further keys sign to prove that they belong to its nodekey."""
    return f"quorumkit further key 1\n{enode_key}".encode()


def enode_key_of(nodekey: bytes) -> str:
    """The public key of a nodekey, as in an enode URL.

    Raises:
        ValueError: the nodekey is not a secp256k1 private key of 32 bytes.
    """
    if len(nodekey) != 32:  # geth refuses a shorter key, which `public_key` would pad
        raise ValueError(f"{len(nodekey)} bytes")
    return secp256k1.public_key(nodekey).hex()
