"""Lets a sole founder found its network only once.

Other nodes with an empty directory ask their peers, which know that the network exists. A sole founder asks nobody, so
it would found a second ledger with the same name, chain id and addresses.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING

from quorumkit.errors import NodeError, UsageError
from quorumkit.membership.founding_marks import Mark, mark_of
from quorumkit.membership.store import ExchangeStore
from quorumkit.model.node_keys import NODEKEY
from quorumkit.model.node_record import RECORD_NAME
from quorumkit.model.problems import Problem
from quorumkit.util.tasks import Backoff, background_tasks

if TYPE_CHECKING:
    from quorumkit.membership.exchange import IdentityExchange
    from quorumkit.node.control import Methods
    from quorumkit.node.node import Node

_REWRITE_INTERVAL = 60.0  # seconds
_RESTORE = "restore its backup with `quorumkit restore FILE DIR`, or in a pod with the chart's value `restore.from`"
_SOURCE = "founding"
_RISK = "would found a second ledger if it lost its directory"
_FIRST_PAUSE, _MAX_PAUSE = 0.5, 30.0  # seconds


@contextlib.contextmanager
def suspecting_loss(directory: Path) -> Iterator[None]:
    """Adds the way out for a lost directory to the errors of an invited node's first start. Such a node cannot know
    that it has been a member: it only finds its invitation gone or used."""
    is_empty = not any((directory / name).exists() for name in (NODEKEY, RECORD_NAME))
    try:
        yield
    except (UsageError, NodeError) as error:
        if is_empty and "invitation" in f"{error.message} {error.hint}":
            lost = f"{directory} is empty. If this node has been a member before, its data is lost: {_RESTORE}"
            error.hint = f"{lost}. Otherwise, {error.hint}" if error.hint else lost
        raise


class FoundOnce:
    """Extension of the node program that runs the exchange, unless that would found the network again. `option` is the
    value of `--founded`."""

    def __init__(self, exchange: IdentityExchange, option: str | None) -> None:
        self._exchange = exchange
        self._option = option

    def attach(self, node: Node) -> None:
        """Raises:
        UsageError: a setting is wrong.
        """
        self._exchange.attach(node)
        self._node, self._store = node, ExchangeStore(node.directory)
        self._mark = mark_of(self._option, node.directory) if self._option else None
        settings = self._exchange.settings
        founders = self._store.locked_nodes() or settings.spec.nodes.total
        if self._mark and founders > 1:
            raise UsageError(
                f"--founded: only for a node that founds a network alone, but this one has {founders} founders",
                hint="leave it out: a node that has lost its directory learns of the network from the others",
            )
        self._is_founder = founders == settings.ordinal == 1 and self._store.read_joined() is None

    def methods(self, node_of: Callable[[str], Node]) -> Methods:
        return self._exchange.methods(node_of)

    async def run(self) -> None:
        mark = self._mark if self._is_founder else None
        if mark is None:
            if self._is_founder and self._exchange.settings.spec.member:
                remedy = "set --founded (QUORUMKIT_FOUNDED, or the chart's value `founded`) to true"
                self._report(Problem("founding_unmarked", f"it {_RISK}", remedy))
            await self._exchange.run()
            return
        if not self._store.lock_path.exists():
            await self._until_unmarked(mark)
        async with background_tasks(self._write(mark)):
            await self._exchange.run()

    async def _until_unmarked(self, mark: Mark) -> None:
        """Returns if the node has never founded a network. Once it has seen the mark, it waits for the end of the node
        program, as a directory that somebody is filling must not be used before the copy is complete."""
        backoff = Backoff(_FIRST_PAUSE, _MAX_PAUSE)
        while True:
            try:
                if not await mark.exists():
                    self._node.problems.set(_SOURCE, [])
                    return
                break
            except NodeError as error:
                text = f"it cannot tell whether it has founded its network before, as {error.message}"
                self._wait(Problem("founding_unknown", text, f"fix that, or for a new network {mark.start_over}"))
            await asyncio.sleep(backoff.next())
        text = f"its data is lost: it has founded its network before, but {self._node.directory} is empty"
        self._wait(Problem("data_lost", text, f"{_RESTORE}. To found another network, {mark.start_over}"))
        await asyncio.Event().wait()

    async def _write(self, mark: Mark) -> None:
        """Writes the mark as soon as the network exists, and again and again, as a tool that replaces the chart's
        resources erases it. The node runs on if that fails."""
        assert self._node.gate is not None
        await self._node.gate.locked.wait()
        lock, backoff = self._store.read_lock(), Backoff(_FIRST_PAUSE, _MAX_PAUSE)
        assert lock is not None
        while True:
            try:
                await mark.write(lock.genesis)
            except NodeError as error:
                text = f"it cannot mark its network as founded, as {error.message}; it {_RISK}"
                self._report(Problem("founding_unmarked", text, "fix that, or set `founded` to true"))
                await asyncio.sleep(backoff.next())
            else:
                self._node.problems.set(_SOURCE, [])
                await asyncio.sleep(_REWRITE_INTERVAL)

    def _wait(self, problem: Problem) -> None:
        self._report(problem)
        self._node.set_waiting(str(problem))

    def _report(self, problem: Problem) -> None:
        if problem not in self._node.problems.all:
            self._node.log("WARN", f"{self._node.status.name}: {problem}")
        self._node.problems.set(_SOURCE, [problem])
