"""Changes one key of a node: the node program's part of `quorumkit keys rotate`.

Private keys are created and used only here. A new key first waits beside the old one, while the validators vote. The
node switches to a new validator key by itself, as soon as consensus expects it, because other operators may cast the
last vote days later. It switches to other keys when the command says so.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import time
from collections.abc import Callable
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol, get_args

from quorumkit.engines.base import RulesKeeper, driver_of
from quorumkit.errors import CorruptFileError, KeyServiceError, NodeError, QuorumkitError
from quorumkit.ethereum.keystores import keystore_files
from quorumkit.model.device_key import device_keys
from quorumkit.model.engine import engine_module, engine_package
from quorumkit.model.key_files import read_key, write_key
from quorumkit.model.node_keys import (
    KEYSTORE,
    NODEKEY,
    PASSWORD,
    TM_KEY,
    TM_PUBLIC_KEY,
    NewKeys,
    PublicIdentity,
    generate_secrets,
    tm_key_files,
)
from quorumkit.model.node_record import RECORD_NAME, NodeRecord, read_record, record_bytes
from quorumkit.model.rotation import IN_FILE, VALIDATOR_CHANGES, KeyKind, Rotation
from quorumkit.model.tm_keys import former_key_name, generate_key_pair
from quorumkit.node.key_service import with_offered
from quorumkit.util.credentials import Credentials
from quorumkit.util.files import read_json, sync_directory, to_json, write_atomic

if TYPE_CHECKING:
    from quorumkit.ethereum.rpc import Rpc
    from quorumkit.model.control_methods import ControlMethod
    from quorumkit.node.control import Methods
    from quorumkit.node.node import Node
    from quorumkit.node.program import Extension

STATE = "rotation.json"
_FINISHED = "rotated-{}.json"
"""The last finished rotation of each key."""
_REPEAT_WITHIN = 24 * 3600.0  # seconds
_POLL = 0.5  # seconds
_OWN, _NEXT, _RETIRED = "00--", "next--", "retired--"
"""Starts of the names of keystores. The node's own account is the first by name."""


class EngineRotation(Protocol):
    """The engine's part of a rotation: the module `rotation` of an engine whose rules change by vote."""

    def files(self, key: KeyKind) -> list[Path]:
        """Returns the client's own key files that change with that key."""
        ...

    def make(self, key: KeyKind, device: str | None = None) -> NewKeys:
        """Generates the content of these files. `device` is the address of the new validator key."""
        ...

    def store_proofs(self, directory: Path, new: PublicIdentity) -> None:
        """Has a device prove now that its key belongs to the new identity, as it may be away during the switch."""
        ...

    async def is_due(self, directory: Path, old: PublicIdentity, new: PublicIdentity) -> bool:
        """Returns whether consensus expects the signatures of the new identity, and no longer those of the old."""
        ...

    async def move_ether(self, rpc: Rpc, directory: Path, record: NodeRecord, to: str, percent: int) -> int:
        """Sends that share of the node's ether, less the fee, and returns the amount in wei."""
        ...


def read_rotation(directory: Path) -> Rotation | None:
    """Returns a node's unfinished rotation, if it has one.

    Raises:
        CorruptFileError: its file is damaged.
    """
    path, hint = directory / STATE, "restore it from a backup; or remove it, if no vote for the new key has passed"
    try:
        return Rotation.from_json(read_json(path, what="state of a key rotation", hint=hint))
    except FileNotFoundError:
        return None
    except (KeyError, TypeError, ValueError):
        raise CorruptFileError(f"{path}: not the state of a key rotation", hint=hint) from None


def new_engine_keys(directory: Path, key: KeyKind, place: str | None) -> tuple[NewKeys, str | None]:
    """Returns the client's new keys without storing them, and the device of a new validator key. That is `place`, or
    else the device of the present key, or else that of the spec.

    Raises:
        KeyServiceError: the device fails, or its key is of the wrong kind.
        NodeError: the key in the device is not a new one; or the engine cannot change keys.
    """
    record, device = read_record(directory), None
    if key in VALIDATOR_CHANGES and place != IN_FILE:
        present = (each.address for each in device_keys(directory) if each.public.hex() in _keys_of(record.identity))
        device = place or next(present, None) or (record.keys.device_of(record.name) if record.keys else None)
    made = _engine(record).make(key, device)
    taken = {*_keys_of(record.identity), *(each for peer in record.peers for each in peer.further_keys.values())}
    for kind in VALIDATOR_CHANGES:
        with contextlib.suppress(OSError, KeyError, TypeError, ValueError):
            taken |= _keys_of(Rotation.from_json(json.loads((directory / _FINISHED.format(kind)).read_bytes())).old)
    if not taken.isdisjoint(made.public.values()):
        raise NodeError(
            f"the key in {device} is not new: this node or another one has used it",
            hint="create a key there and name it with --with, or rotate it in Vault; `--with file` leaves the device",
        )
    return made, device


def _keys_of(identity: PublicIdentity) -> set[str]:
    return {*identity.further_keys.values()}


def prepare(directory: Path, key: KeyKind, *, stolen: bool, place: str | None = None) -> Rotation:
    """Creates a new key beside the old one. Returns an unfinished rotation of that key instead, if there is one.

    Raises:
        NodeError: see `Rotation.check_continues` and `new_engine_keys`.
    """
    if rotation := read_rotation(directory):
        rotation.check_continues(key, stolen=stolen, place=place)
        return rotation
    record = read_record(directory)
    (made, device), old = new_engine_keys(directory, key, place), record.identity
    files = {_next(path): content for path, content in made.files.items()}
    new = replace(old, further_keys={**old.further_keys, **made.public})
    secrets = generate_secrets(password=read_key(directory / PASSWORD).strip().decode())
    if key == "node":
        files[_next(NODEKEY)] = secrets.nodekey.hex().encode()
        new = replace(new, enode_key=secrets.identity.enode_key)
    elif key == "tm":
        pair = generate_key_pair()
        files |= {_next(path): content for path, content in tm_key_files(pair).items()}
        new = replace(new, tm_key=pair.public_base64)
    elif key == "account":
        files[_keystore(_NEXT, secrets.identity)] = json.dumps(secrets.keystore).encode()
        new = replace(new, account=secrets.identity.account)
    for path, content in files.items():
        write_key(directory / path, content)
        sync_directory((directory / path).parent)  # before anybody votes for the key
    try:
        _engine(record).store_proofs(directory, new)
    except KeyServiceError:
        for path in files:
            (directory / path).unlink()
        raise
    return _store(directory, Rotation(key, stolen, old, new, device=device))


def switch_files(directory: Path, rotation: Rotation) -> Rotation:
    """Puts the new keys in the place of the old ones, in a node that is stopped. Can be repeated after a kill. The old
    account's keystore stays, as contracts may know its address, and so does the old TM key, for its payloads."""
    rotation, record = _store(directory, replace(rotation, stage="switching")), read_record(directory)
    renames = [(_next(path), path) for path in _replaced_files(record, rotation.key)]
    if rotation.key == "account":
        old = [path for path in keystore_files(directory / KEYSTORE) if path.name.startswith(_OWN)]
        own = _keystore(_OWN, rotation.new)
        renames += [(path, KEYSTORE / path.name.replace(_OWN, _RETIRED, 1)) for path in old if path.name != own.name]
        renames.append((_keystore(_NEXT, rotation.new), own))
    elif rotation.key == "tm" and (directory / _next(TM_KEY)).exists():
        renames.insert(0, (TM_KEY, TM_KEY.with_name(former_key_name(str(rotation.old.tm_key)))))
    for source, target in renames:
        with contextlib.suppress(FileNotFoundError):  # renamed before the kill
            (directory / source).replace(directory / target)
        sync_directory((directory / target).parent)
    node = replace(record.node, identity=rotation.new)
    write_atomic(directory / RECORD_NAME, record_bytes(record.model_copy(update={"node": node})))
    return _store(directory, replace(rotation, stage="switched"))


def forget(directory: Path) -> None:
    """Ends a rotation, and deletes the keys that it has not put in place. Keeps a keystore, which may hold ether."""
    if rotation := read_rotation(directory):
        if rotation.stage == "switched":
            finished = rotation.to_json() | {"ended": time.time()}
            write_atomic(directory / _FINISHED.format(rotation.key), to_json(finished))
        (directory / STATE).unlink()
        for path in _replaced_files(read_record(directory), rotation.key):
            (directory / _next(path)).unlink(missing_ok=True)


def just_finished(directory: Path, key: KeyKind) -> Rotation | None:
    """Returns the rotation of that key that ended so recently that a further one is probably a repeated command."""
    with contextlib.suppress(OSError, KeyError, TypeError, ValueError):
        stored = json.loads((directory / _FINISHED.format(key)).read_bytes())
        if 0 <= time.time() - stored["ended"] < _REPEAT_WITHIN:
            return Rotation.from_json(stored)
    return None


def _store(directory: Path, rotation: Rotation) -> Rotation:
    write_atomic(directory / STATE, to_json(rotation.to_json()))
    return rotation


def _replaced_files(record: NodeRecord, key: KeyKind) -> list[Path]:
    return [*_engine(record).files(key), *{"node": [NODEKEY], "tm": [TM_KEY, TM_PUBLIC_KEY]}.get(key, [])]


def _next(path: Path) -> Path:
    """Returns the path of a key that waits to replace this one. `key_files` counts it as a key too."""
    return path.with_name(f"{path.stem}.next{path.suffix}")


def _keystore(start: str, identity: PublicIdentity) -> Path:
    return KEYSTORE / f"{start}{identity.account[2:].lower()}"


def _engine(record: NodeRecord) -> EngineRotation:
    if not isinstance(driver_of(record.engine.kind, record.consensus.kind), RulesKeeper):
        raise NodeError(f"a node with consensus kind {record.consensus.kind} cannot change single keys")
    rotation: EngineRotation = engine_module(
        engine_package(record.engine.kind, record.consensus.kind), "rotation"
    ).ROTATION
    return rotation


class KeyRotation:
    """Extension of the node program. It must be attached before an extension that reads the keys."""

    def __init__(self) -> None:
        self.exchange: Extension | None = None
        """The identity exchange, which tells the other members, if the node has one."""
        self._exchange_methods: Methods = {}
        self._waiting: set[Node] = set()
        """The nodes whose new validator key waits for consensus."""
        self._has_work = asyncio.Event()
        self._lock = asyncio.Lock()

    def attach(self, node: Node) -> None:
        with contextlib.suppress(QuorumkitError, OSError):  # the node's start reports keys that do not fit
            rotation = read_rotation(node.directory)
            if rotation and rotation.stage == "switching":
                switch_files(node.directory, rotation)
                node.load()
            self._watch(node, rotation)

    def methods(self, node_of: Callable[[str], Node]) -> Methods:
        self._exchange_methods = self.exchange.methods(node_of) if self.exchange else {}

        async def rotation(name: str) -> Any:
            found = read_rotation(node_of(name).directory)
            return found and found.to_json()

        async def finished_rotation(name: str, key: KeyKind) -> Any:
            found = just_finished(node_of(name).directory, key) if key in get_args(KeyKind) else None
            return found and found.to_json()

        async def check_device(name: str, key: KeyKind, place: str | None, offered: Credentials) -> str | None:
            trial = partial(new_engine_keys, node_of(name).directory, key, place)
            return (await asyncio.to_thread(with_offered, offered, trial))[1]

        async def prepare_keys(name: str, key: KeyKind, stolen: bool, place: str | None = None) -> Any:
            node = node_of(name)
            async with self._lock:
                return (await self._prepare(node, key, place, stolen=stolen)).to_json()

        async def switch_keys(name: str) -> None:
            await asyncio.shield(self._switch(node_of(name)))  # even if the caller disconnects

        async def move_ether(name: str, percent: int) -> int:
            node = node_of(name)
            found, record = read_rotation(node.directory), node.record
            if found is None or found.stage != "prepared":
                return 0
            async with await driver_of(record.engine.kind, record.consensus.kind).connect(
                node.directory, record
            ) as rpc:
                return await _engine(record).move_ether(rpc, node.directory, record, found.new.account, percent)

        async def end_rotation(name: str) -> None:
            async with self._lock:
                forget(node_of(name).directory)

        return {
            "node_has_exchange": lambda name: self.exchange is not None,
            "node_rotation": rotation,
            "node_finished_rotation": finished_rotation,
            "node_check_device": check_device,
            "node_prepare_keys": prepare_keys,
            "node_switch_keys": switch_keys,
            "node_move_ether": move_ether,
            "node_end_rotation": end_rotation,
        }

    async def run(self) -> None:
        while True:
            await self._has_work.wait()
            await asyncio.sleep(_POLL)
            for node in [*self._waiting]:
                with contextlib.suppress(QuorumkitError, OSError):  # the node is stopped, or starts
                    await self._switch_if_due(node)
            if not self._waiting:
                self._has_work.clear()

    async def _prepare(self, node: Node, key: KeyKind, place: str | None, *, stolen: bool) -> Rotation:
        before = read_rotation(node.directory)
        rotation = await asyncio.to_thread(prepare, node.directory, key, stolen=stolen, place=place)
        try:
            if rotation.stage == "prepared":
                await self._tell_exchange("node_announce_keys", node.status.name, asdict(rotation.new), rotation.stolen)
        except QuorumkitError:
            if before is None:  # the other members could not follow
                forget(node.directory)
            raise
        self._watch(node, rotation)
        node.keys_changed()
        return rotation

    def _watch(self, node: Node, rotation: Rotation | None) -> None:
        if rotation and (rotation.key, rotation.stage) == ("validator", "prepared"):
            self._waiting.add(node)
            self._has_work.set()

    async def _switch_if_due(self, node: Node) -> None:
        rotation = read_rotation(node.directory)
        if rotation is None or (rotation.key, rotation.stage) != ("validator", "prepared"):
            self._waiting.discard(node)
        elif await _engine(node.record).is_due(node.directory, rotation.old, rotation.new):
            await self._switch(node)

    async def _switch(self, node: Node) -> None:
        """Restarts a node with its new key."""
        async with self._lock:
            rotation, name = read_rotation(node.directory), node.status.name
            if rotation is None or rotation.stage == "switched":
                return
            node.log("INFO", f"{name} restarts with its new {rotation.key} key")
            try:
                await node.stop()
                switch_files(node.directory, rotation)
                await self._tell_exchange("node_apply_keys", name)
            finally:
                node.start()

    async def _tell_exchange(self, method: ControlMethod, *params: Any) -> None:
        if call := self._exchange_methods.get(method):
            await call(*params)
