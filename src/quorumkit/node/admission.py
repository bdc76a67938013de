"""Extension of the node program for clients that keep their own list of members (`MemberList`). It holds back a node
until a member has admitted it, and admits other nodes."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Collection
from pathlib import Path

from quorumkit.engines.base import Driver, MemberList, MemberListKeeper, driver_of
from quorumkit.errors import NodeError
from quorumkit.node.control import Methods
from quorumkit.node.node import Node
from quorumkit.util.files import write_atomic
from quorumkit.util.tasks import run_in_thread

ADMISSION = Path("admission")
"""File in the node's directory with the answer of the member that added the node. It is empty after the members have
removed the node."""


class Admissions:
    """Gives each node its `Admission`, and adds the methods for it to the control socket."""

    def __init__(self) -> None:
        self._by_directory: dict[Path, Admission] = {}

    def attach(self, node: Node) -> None:
        self._by_directory[node.directory] = admission = Admission(node)
        node.start_hooks.append(admission)

    def of(self, node: Node) -> Admission:
        """Returns the admission of an attached node."""
        return self._by_directory[node.directory]

    def methods(self, node_of: Callable[[str], Node]) -> Methods:
        return {
            "node_admit": lambda name, enode: self.of(node_of(name)).admit(enode),
            "node_admitted": lambda name, admission: self.of(node_of(name)).admitted(admission),
            "node_dismissed": lambda name: self.of(node_of(name)).dismissed(),
        }

    async def run(self) -> None:
        await asyncio.Event().wait()


class Admission:
    """One node's place in the list of members. As a `StartHook`, it does nothing if the client keeps no such list."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._path = node.directory / ADMISSION
        self._received = asyncio.Event()
        self._missing = asyncio.Event()
        self._admitting = asyncio.Lock()

    async def may_start(self) -> bool:
        node, members = self._node, self._members
        if members is None or (answer := self._read()):
            return True
        if answer is not None:
            await run_in_thread(members.forget, node.directory)
        elif not members.needs_admission(node.record):
            return True
        self._received.clear()
        self._missing.set()
        who = "the node requests it" if node.gate else "`quorumkit up` requests it"
        return await node.wait_in_state("admitting", f"waiting for a member to admit it: {who}", self._received)

    def client_arguments(self) -> tuple[str, ...]:
        members = self._members
        return members.client_arguments(answer) if members and (answer := self._read()) else ()

    async def wait_until_admission_needed(self) -> None:
        """Waits until the node needs to be admitted by the members."""
        await self._missing.wait()

    async def admit(self, enode: str, replaced: Collection[str] | None = None) -> str:
        """Makes this node's client admit another node. See `MemberList.admit`.

        Raises:
            NodeError: this node cannot admit it, or not now; or another node has its place.
            RpcError: the client cannot be reached.
        """
        node, members = self._node, self._members
        if members is None:
            raise NodeError(f"{node.record.consensus.kind} keeps no list of members")
        async with self._admitting, await self._driver.connect(node.directory, node.record) as rpc:
            return await members.admit(rpc, enode, replaced)

    def admitted(self, admission: str) -> None:
        """Stores the answer of the member that added this node. From now on its client can start.

        Raises:
            OSError: the file cannot be written.
        """
        write_atomic(self._path, (admission + "\n").encode())
        self._missing.clear()
        self._received.set()

    def dismissed(self) -> None:
        """Notes that the members have removed this node. Before its next start the node deletes its membership, and
        waits until the members add it again.

        Raises:
            OSError: the file cannot be written.
        """
        write_atomic(self._path, b"")

    @property
    def _driver(self) -> Driver:
        return driver_of(self._node.record.engine.kind, self._node.record.consensus.kind)

    @property
    def _members(self) -> MemberList | None:
        driver = self._driver
        return driver.member_list(self._node.record) if isinstance(driver, MemberListKeeper) else None

    def _read(self) -> str | None:
        with contextlib.suppress(FileNotFoundError):
            return self._path.read_text(encoding="ascii").strip()
        return None
