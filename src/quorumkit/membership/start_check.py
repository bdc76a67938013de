"""Checks whether a node could start from a directory without losing anything.

Backups count only if they pass this check. It uses the readers of the start, and leaves out the files that a start
writes again, such as the clients' configuration.
"""

from __future__ import annotations

import contextlib
import hashlib
import sqlite3
import sys
from pathlib import Path

from quorumkit.engines.base import engine_of
from quorumkit.engines.storage import storage_of
from quorumkit.engines.transaction_managers import manager_of
from quorumkit.errors import CorruptFileError, NodeError
from quorumkit.membership.membership import Membership
from quorumkit.membership.store import ExchangeStore
from quorumkit.model.api_keys import read_keys
from quorumkit.model.genesis_state import GENESIS_MARKER
from quorumkit.model.key_files import PAYLOADS_KEY, PRIVATE_STATE_KEY, check_sealed_key, is_sealed, key_files
from quorumkit.model.network import node_name
from quorumkit.model.node_keys import PASSWORD, check_identity, load_account_key, load_identity, load_keystore
from quorumkit.model.node_record import NodeRecord, read_record
from quorumkit.model.seal import check_still_opens, is_open, read_seal
from quorumkit.model.stores import ANY_NODE, DAMAGE_FOUND, HISTORY, PRIVATE_HISTORY, repair_command
from quorumkit.node.prepare import must_create_chain, read_genesis
from quorumkit.node.rotation import read_rotation
from quorumkit.util.files import is_whole_secret
from quorumkit.util.manifests import database_damage
from quorumkit.util.reporting import one_line

PAYLOADS = Path("tm/payloads.sqlite")
PRIVATE_STATE, SERVED_RESULTS = Path("data/private"), Path("data/private.served")

_RESTORE = "restore it from a backup"
_SQLITE = b"SQLite format 3\0"
_USER_VERSION, _ENCRYPTED = slice(60, 64), 2
_SECRET_BYTES = 32
_SHORT_MANIFEST = 1 << 17  # bytes

_decrypted: set[bytes] = set()
"""Digests of the keystores and passwords that fit, as decrypting a user's keystore takes a second."""


def check_start(directory: Path, *, chain: bool = True, thorough: bool = False) -> None:
    """Checks the files of a node, which may be running. Blocks for some milliseconds, and changes no data.

    `thorough` also reads the whole payload store, and long manifests of the chain, and heeds the damage that the
    node's probes have found. Sealed keys are decrypted only if this process has opened their seal, so the files cannot
    make it run a program.

    Raises:
        QuorumkitError: the first reason against a start, which names the file.
    """
    try:
        record = read_record(directory)
        _check_keys(directory, record)
        _check_members(directory, record)
        read_keys(directory)
        _check_payloads(directory, record, thorough=thorough)
        if thorough and (found := directory / DAMAGE_FOUND).exists():
            raise CorruptFileError(f"{directory}: {one_line(found.read_text('utf-8', 'replace'), max_length=500)}")
        for database in (PRIVATE_STATE, SERVED_RESULTS):
            _check_database(directory, database, record, thorough=thorough)
        _check_history(directory)
        if chain:
            _check_chain(directory, record, thorough=thorough)
        else:
            read_genesis(directory)
    except OSError as error:
        raise CorruptFileError(f"{error.filename or directory}: {error.strerror or error}", hint=_RESTORE) from None


def _check_keys(directory: Path, record: NodeRecord) -> None:
    if seal := read_seal(directory):
        check_still_opens(seal)
    for _, path in key_files(directory):
        check_sealed_key(path)
    further = engine_of(record).further_keys
    if read_rotation(directory):  # the record follows the key files a moment later
        load_identity(directory, further)
        return
    check_identity(directory, record.identity, further)
    if seal is None or is_open(seal):
        digest = hashlib.sha256(repr(load_keystore(directory, record.identity.account)).encode()).digest()
        if digest not in _decrypted:
            try:
                load_account_key(directory, record.identity.account)
            except NodeError as error:
                raise CorruptFileError(error.message, hint=error.hint) from None
            _decrypted.add(digest)
    elif not (directory / PASSWORD).stat().st_size:
        raise _lost(directory / PASSWORD)


def _check_members(directory: Path, record: NodeRecord) -> None:
    store = ExchangeStore(directory)
    commitment, joined, lock = store.read_commitment(), store.read_joined(), store.read_lock()
    if lock is None:
        if commitment or joined or store.members_path.exists():
            raise _lost(store.lock_path)
        return
    founders = {node_name(each.document.ordinal) for each in lock.documents}
    if not store.members_path.exists() and {record.name, *(peer.name for peer in record.peers)} - founders:
        raise _lost(store.members_path)
    store.read_members(Membership(lock, validators=len(founders)), latest=sys.maxsize)
    store.read_new_keys()
    store.read_denied()
    if joined and not is_whole_secret(store.secret_path):
        raise _lost(store.secret_path)


def _check_chain(directory: Path, record: NodeRecord, *, thorough: bool) -> None:
    engine, genesis = engine_of(record), read_genesis(directory)
    if not (directory / GENESIS_MARKER).exists():
        return  # the first start creates the chain
    if not engine.has_chain(directory):
        raise CorruptFileError(
            f"{directory / engine.chain}: the chain is missing",
            hint="restart the node, which then gets it from its peers; or restore a backup",
        )
    must_create_chain(directory, engine, record, genesis)
    for database in dict.fromkeys([engine.chain, *engine.backup_rules(record.consensus.kind).shared]):
        _check_database(directory, database, record, thorough=thorough)


def _check_history(directory: Path) -> None:
    for store in (HISTORY, PRIVATE_HISTORY):
        file, added = (directory / path for path in store.paths)
        if added.exists() and not (file.exists() and file.stat().st_size):
            raise CorruptFileError(_lost(file).message, hint=store.remedy(ANY_NODE))


def _check_database(directory: Path, database: Path, record: NodeRecord, *, thorough: bool) -> None:
    max_size = sys.maxsize if thorough else _SHORT_MANIFEST
    if (directory / database / "ENCRYPTED").exists():
        max_size = 0  # only the names of its files can be read
    if damage := database_damage(directory / database, max_size=max_size):
        store = storage_of(record).store_of(database)
        hint = repair_command(ANY_NODE, store.name) if store else _RESTORE
        raise CorruptFileError(f"{directory / database}: {damage}", hint=hint)


def _check_payloads(directory: Path, record: NodeRecord, *, thorough: bool) -> None:
    """A start would create an empty store, and only the payloads that have another party would come back."""
    if record.tm is None or record.tm.kind != "builtin":
        return
    manager, path = manager_of(record.tm.kind), directory / PAYLOADS
    if (config := directory / manager.config).exists():
        manager.keep(config.read_bytes(), b"", source=config)
    support = record.engine_profile.private_transactions
    has_run = (directory / (PRIVATE_STATE if support and support.rpc_server else GENESIS_MARKER)).exists()
    if not has_run and not path.exists():
        return
    header = b""
    with contextlib.suppress(FileNotFoundError), path.open("rb") as file:
        header = file.read(100)
    if not header.startswith(_SQLITE):
        raise _lost(path)
    if int.from_bytes(header[_USER_VERSION]) == _ENCRYPTED or (directory / PAYLOADS_KEY).exists():
        _check_secret(directory / PAYLOADS_KEY)
    if (directory / PRIVATE_STATE / "ENCRYPTED").exists():
        _check_secret(directory / PRIVATE_STATE_KEY)
    if thorough and (damage := _damage_in(path)):
        hint = repair_command(record.name, "payloads")
        raise CorruptFileError(f"{path}: the payload store is damaged ({damage})", hint=hint)


def _check_secret(path: Path) -> None:
    with contextlib.suppress(FileNotFoundError, ValueError):
        if is_sealed(path) or len(bytes.fromhex(path.read_text("ascii"))) == _SECRET_BYTES:
            return
    raise _lost(path)


def _damage_in(store: Path) -> str | None:
    try:
        with contextlib.closing(sqlite3.connect(f"{store.absolute().as_uri()}?mode=ro", uri=True)) as reader:
            reader.execute("SELECT 1 FROM payload LIMIT 1").fetchall()  # a young store has its tables in its log only
            [result] = reader.execute("PRAGMA quick_check(1)").fetchone()
    except sqlite3.Error as error:
        return str(error)
    return None if result == "ok" else one_line(result.splitlines()[-1])


def _lost(path: Path) -> CorruptFileError:
    return CorruptFileError(f"{path}: {'damaged' if path.exists() else 'missing'}", hint=_RESTORE)
