"""The probes of a node's stores. They send no transaction, and each reads a bounded piece after the last one."""

from __future__ import annotations

import asyncio
import contextlib
import json
import time
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from quorumkit.duties.database_files import INDEXES, index_damage, survey
from quorumkit.engines.storage import keeper_of
from quorumkit.engines.transaction_managers import TM_SOCKET
from quorumkit.errors import QuorumkitError
from quorumkit.ethereum.rpc import IpcRpc, expecting
from quorumkit.membership.start_check import check_start
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.health import label_of
from quorumkit.model.problems import Problem
from quorumkit.model.stores import PAYLOADS_LOST, StoreName, for_node, repair_command
from quorumkit.node.node import Node
from quorumkit.node.prepare import read_genesis
from quorumkit.platforms.identities import check_network_files
from quorumkit.util.files import to_json, write_atomic
from quorumkit.util.reporting import one_line
from quorumkit.util.unix_sockets import unix_http_get

_POSITIONS = Path("data/probes.json")
_TIMEOUT = 120.0  # seconds
_THOROUGH = 2.0
"""Seconds after which a thorough probe begins no further piece."""
_FILE_BYTES, _BLOCK_BYTES = 4 * 2**20, 256 * 2**10
"""Bytes that a probe reads on average. After a larger file or block, the next probes read nothing."""

_CHECK_DISK = "check that its disk has room, and is not mounted read-only"


@dataclass
class _Positions:
    """The next block, file and history segment to read. They stay at damage, so that a restart does not hide it."""

    block: int = 0
    file: str = ""
    segment: int = 0


class Probes:
    """See `Duty.probe` for the methods."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._at = _Positions()
        with contextlib.suppress(OSError, ValueError, TypeError, KeyError):
            stored = json.loads((node.directory / _POSITIONS).read_bytes())
            self._at = _Positions(abs(int(stored["block"])), str(stored["file"]), int(stored.get("segment", 0)) % 2**32)
        self._file_debt = self._block_debt = self._history_debt = 0
        self._first_block: int | None = None
        network = NetworkDirectory(node.directory.parent.parent)
        self._network = network if network.nodes == node.directory.parent and network.exists() else None
        self._checked: object = None

    async def payloads(self, thorough: bool) -> list[Problem]:
        if all(store.name != "payloads" for store in self._node.upkeep.storage.stores):
            return []
        target = "/health?thorough" if thorough else "/health"
        _, body = await unix_http_get(self._node.directory / TM_SOCKET, target, timeout=_TIMEOUT)
        with expecting("the transaction manager"):
            answer = json.loads(body)
            if answer["damage"]:
                return [self._damaged("payloads", answer["damage"])]
            failure = answer["failure"]
        if (lost := self._node.directory / PAYLOADS_LOST).exists():
            async with await self._server() as rpc:
                groups = await rpc.call("quorumkit_privateGroups") or ()
            if any(len(group["parties"]) == 1 for group in groups):
                text = "its payload store was lost, and with it the history of private contracts without another party"
                command = repair_command(label_of(self._node.status), "payloads")
                return [Problem("store_damaged", text, f"restore a backup; or, to go on without it, {command}")]
            lost.unlink(missing_ok=True)
        return [Problem("store_fails", f"its payload store {failure}", _CHECK_DISK)] if failure else []

    async def past(self, thorough: bool) -> list[Problem]:
        self._block_debt = 0 if thorough else max(0, self._block_debt - _BLOCK_BYTES)
        if self._block_debt or keeper_of(self._node.record) is None or not (first := await self._read_first_block()):
            return []
        self._at.block, self._block_debt, damage = await self._read_on(
            "quorumkit_checkBlocks", self._at.block, first, thorough=thorough
        )
        return [self._damaged("chain", damage)] if damage else []

    async def history(self, thorough: bool) -> list[Problem]:
        self._history_debt = 0 if thorough else max(0, self._history_debt - _FILE_BYTES)
        if self._history_debt or keeper_of(self._node.record) is None or await self._read_first_block() == 1:
            return []
        self._at.segment, self._history_debt, damage = await self._read_on(
            "quorumkit_checkHistory", self._at.segment, thorough=thorough
        )
        return [self._damaged(store, sign) for store, sign in (damage or {}).items()]

    async def _read_on(self, method: str, position: int, *arguments: int, thorough: bool) -> tuple[int, int, Any]:
        """Checks one piece, or if `thorough` all for which there is time. Returns the next position, the bytes that
        later probes must make up for, and any damage."""
        deadline, ends = time.monotonic() + _THOROUGH, 0 if position else 1
        async with await self._server() as rpc:
            while ends < 2 and time.monotonic() < deadline:
                verdict = await rpc.call(method, position, *arguments, timeout=_TIMEOUT)
                position = verdict["next"]
                if damage := verdict.get("damage"):
                    return position, 0, damage
                if not thorough:
                    return position, verdict["bytes"], None
                ends += not position
        return position, 0, None

    async def _read_first_block(self) -> int | None:
        if self._first_block is None:
            with contextlib.suppress(QuorumkitError, OSError):  # `start` reports it
                self._first_block = (await asyncio.to_thread(read_genesis, self._node.directory)).first_block
        return self._first_block

    async def databases(self, thorough: bool) -> list[Problem]:
        node = self._node
        if keeper_of(node.record) is None:
            return []
        found = await asyncio.to_thread(survey, node.directory, node.upkeep.storage, [*node.status.processes.values()])
        if found.damage:
            return [self._damaged(store, sign) for store, sign in found.damage.items()]
        self._file_debt = 0 if thorough else max(0, self._file_debt - _FILE_BYTES)
        deadline = time.monotonic() + _THOROUGH
        async with await self._server() as rpc:
            for file in sorted(found.files, key=lambda each: (each.path < self._at.file, each.path)):
                self._at.file = file.path
                if self._file_debt >= _FILE_BYTES or time.monotonic() > deadline:
                    break
                if file.path.endswith(INDEXES):
                    damage = await asyncio.to_thread(index_damage, node.directory / file.path)
                else:
                    damage = await rpc.call("quorumkit_checkFile", file.path, file.size, timeout=_TIMEOUT)
                if damage:
                    return [self._damaged(file.store, f"{file.path}: {damage}")]
                self._file_debt += 0 if thorough else file.size
        return []

    async def start(self, thorough: bool) -> list[Problem]:
        node = self._node
        node.upkeep.keep_configuration()
        try:
            await asyncio.to_thread(check_start, node.directory)
            await asyncio.to_thread(node.check_programs)
            await asyncio.to_thread(self._check_network)
            await asyncio.to_thread(self._save)
        except QuorumkitError as error:
            remedy = for_node(error.hint or "correct that, or restore a backup", label_of(node.status))
            return [Problem("cannot_restart", f"it could not start again ({error.message})", remedy)]
        except OSError as error:
            return [Problem("store_fails", f"its directory cannot be written ({error.strerror})", _CHECK_DISK)]
        return []

    def _check_network(self) -> None:
        """Checks the network's directory after each change, as a spec with many accounts takes long to read."""
        if self._network is not None:
            versions = {each: each.stat().st_ctime_ns for each in self._network.path.iterdir() if each.is_file()}
            if versions != self._checked:
                check_network_files(self._network)
                self._checked = versions

    def _save(self) -> None:
        write_atomic(self._node.directory / _POSITIONS, to_json(asdict(self._at)), durable=False)

    async def _server(self) -> IpcRpc:
        socket = self._node.directory / self._node.record.engine_profile.ipc
        return await IpcRpc.connect(socket, where="the JSON-RPC server")

    def _damaged(self, store: StoreName, sign: str) -> Problem:
        with contextlib.suppress(OSError):
            self._save()
        [remedy] = (
            each.remedy(label_of(self._node.status)) for each in self._node.upkeep.storage.stores if each.name == store
        )
        return Problem("store_damaged", f"its store `{store}` is damaged ({one_line(sign, max_length=200)})", remedy)
