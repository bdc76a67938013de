"""Restarts running nodes one after the other, after changes of the spec and for upgrades."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path

from quorumkit import __version__
from quorumkit.errors import NodeError, NotRunningError, QuorumkitError, UsageError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.health import NOT_READY, causes_in
from quorumkit.model.network import node_name
from quorumkit.model.node_record import ClientBuild
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_edits import Edits, edits_of
from quorumkit.operations.governance.validators import load_seats
from quorumkit.operations.governance.voting import in_order
from quorumkit.operations.waiting import SYNC_TIMEOUT
from quorumkit.platforms.compose.project import Project
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.reporting import Progress

OUTDATED_PROGRAM = "a newer Quorumkit"
"""Restart reason of nodes whose node program is of another build than this code."""

_POLL = 0.5  # seconds between two looks at validators that are away

_OF_ALL = {"consensus", "genesis"}
"""Parts of the spec that all nodes must change together, as they affect the validity of blocks."""

_OF_THE_PROGRAM = {"ports", "gateway", OUTDATED_PROGRAM}
"""Reasons that concern the node program, which runs all nodes of this machine."""


@dataclass(frozen=True)
class NeededRestart:
    """Running nodes that do not match the spec, and need a restart."""

    nodes: Sequence[str]
    reasons: Sequence[str]
    """Fields of the spec that were edited, by dotted path; or `OUTDATED_PROGRAM`."""
    at_once: bool
    """Whether all nodes must stop before they start again."""

    def __str__(self) -> str:
        needs = "needs" if len(self.nodes) == 1 else "need"
        return f"{', '.join(self.nodes)} {needs} a restart for {', '.join(self.reasons)}"

    def to_json(self, *, done: bool) -> dict[str, object]:
        return asdict(self) | {"done": done}


def needed_restart(
    directory: NetworkDirectory, spec: NetworkSpec, statuses: Sequence[NodeStatus]
) -> NeededRestart | None:
    """Returns the restart that changes of the spec need; None if all nodes match the spec."""
    if spec.runtime == "kubernetes":  # the cluster restarts pods when their release changes
        return None
    edits = edits_of(directory.state, spec)
    # A container's image comes from the spec, so its restart does not update Quorumkit.
    earlier = [OUTDATED_PROGRAM] if spec.runtime == "process" else []
    credentials = Project(directory, spec).changed_credentials() if spec.runtime == "compose" else {}
    reasons = {
        status.name: _edits_since(status.configured, edits)
        + (earlier if _is_of_other_build(status) else [])
        + [f"another {variable}" for variable in credentials.get(status.name, ())]
        for status in statuses
        if status.started
    }
    needed = {name: fields for name, fields in reasons.items() if fields}
    if not needed:
        return None
    every = [*dict.fromkeys(field for fields in needed.values() for field in fields)]
    together = _OF_ALL | (_OF_THE_PROGRAM if spec.runtime == "process" else set())
    at_once = any(field.split(".")[0] in together for field in every)
    return NeededRestart([*needed], every, at_once)


def _is_of_other_build(status: NodeStatus) -> bool:
    return (
        status.configured is None
        or status.version not in ("", __version__)
        or status.configured < _last_source_change()
    )


def _last_source_change() -> float:
    """Returns when this code was last edited; 0 for a release, whose version says enough."""
    if ".dev" not in __version__:
        return 0.0
    package = Path(__file__).parents[1]
    return max(path.stat().st_mtime for kind in ("py", "go") for path in package.rglob(f"*.{kind}"))


def _edits_since(configured: float | None, edits: Edits) -> list[str]:
    """Returns the edited fields; none for nodes older than 0.3.0, which do not report when they were configured."""
    return [] if configured is None else edits.since(configured)


def check_certificates(directory: NetworkDirectory, spec: NetworkSpec, names: Sequence[str]) -> None:
    """Checks that nodes have the files for TLS, before a restart stops nodes that could not start again.

    Raises:
        UsageError: a file is missing.
    """
    if (tls := spec.rpc.tls) is None or (spec.runtime, spec.identities) == ("compose", "exchanged"):  # in volumes
        return
    for file in (tls.certificate, tls.key):
        if spec.runtime != "process" and Path(file).is_absolute():  # a path inside the container
            continue
        for name in names:
            if not (path := directory.node(name) / file).is_file():
                raise UsageError(
                    f"rpc.tls: {path} is missing, so no node was restarted",
                    hint="put the certificate and its key there, and run the command again: docs/how-to/tls.md",
                )


async def restart_in_turn(
    network: OpenNetwork, names: Sequence[str], progress: Progress, timeout: float | None = None
) -> bool:
    """Restarts these nodes with their current clients, from the last to the first, each when the others are in sync.
    `timeout` is in seconds, for each node. Returns whether blocks paused meanwhile.

    Raises:
        NodeError: blocks would stop without a node, or a node did not start again.
        NotRunningError: see `OpenNetwork.builds`.
    """
    builds, stood_still = await network.builds(), False
    for name in reversed(names):
        rolling = Rolling(network, builds, builds[name], progress, timeout=timeout or SYNC_TIMEOUT, word="restarting")
        await rolling.run([name], begins=lambda name: None, settled=lambda: None)
        stood_still |= rolling.stood_still
    return stood_still


# Moves nodes to another client build one after the other, so that blocks continue.


class PutBackError(NodeError):
    """A node did not start with the new build, and runs its old build again."""


class Rolling:
    """Moves the nodes of a network to another build, one after the other."""

    def __init__(
        self,
        network: OpenNetwork,
        builds: Mapping[str, ClientBuild],
        wanted: ClientBuild,
        progress: Progress,
        *,
        timeout: float,
        word: str = "upgrading",
    ) -> None:
        """`builds` are the nodes' current builds; `timeout` is in seconds, for each node to be in sync again; `word` is
        the verb in progress messages."""
        self._network = network
        self._builds = builds
        self._wanted = wanted
        self._progress = progress
        self._timeout = timeout
        self._word = word
        self._last: NodeStatus | None = None
        """The last status of the node that was restarted last."""
        self.stood_still = False
        """Whether blocks stop while a validator restarts, as there are too few."""

    async def run(self, names: Sequence[str], *, begins: Callable[[str], None], settled: Callable[[], None]) -> None:
        """Moves these nodes to the new build, in this order. Calls `begins` before each node's change, and `settled`
        once the first node is in sync.

        Raises:
            NodeError: blocks would stop without a node, or a node did not start with the new build (PutBackError).
            QuorumkitError: the platform does not respond.
        """
        for place, name in enumerate(names):
            await self._wait_until_expendable(name)
            pause = " (blocks pause meanwhile)" if self.stood_still else ""
            self._progress(f"{self._word}: {name}{pause}", place, len(names))
            begins(name)
            await self._move(name)
            if place == 0:
                settled()

    async def _move(self, name: str) -> None:
        """Moves one node, and restores its old build if it is not in sync in time.

        Raises:
            PutBackError: the old build was restored.
        """
        try:
            await self._network.platform.restart([name], self._wanted)
            failure = await self._sync_problem(name)
            if failure is None:
                await self._check_runs(name)
                return
        except asyncio.CancelledError:  # Ctrl-C
            self._progress(f"interrupted: restoring the client of {name}")
            await self._network.platform.restart([name], self._builds[name])
            raise
        except QuorumkitError as error:
            if self._builds[name] == self._wanted:
                raise
            failure = error.message
        if self._builds[name] == self._wanted:
            raise self._not_in_sync(name, failure)
        self._progress(f"restoring the previous client: {name} did not start")
        await self._network.platform.restart([name], self._builds[name])
        client = self._wanted.title(self._network.spec.engine.kind)
        hint = f"see `quorumkit logs {name}`"
        if still := await self._sync_problem(name):
            raise NodeError(
                f"{name} started neither with {client} ({failure}) nor with its previous client ({still})", hint=hint
            )
        raise PutBackError(
            f"{name} did not start with {client} ({failure}); its previous client is running again", hint=hint
        )

    def _not_in_sync(self, name: str, failure: str) -> NodeError:
        """Returns the error for a restart without another client. It has the cause, if the node knows one."""
        if not (self._last and self._last.started):
            return NodeError(f"{name} did not start again: {failure}", hint=f"see `quorumkit logs {name}`")
        cause = next((each for _, each in causes_in([self._last]) if each.code != NOT_READY), None)
        what = "reaches no other node" if self._last.expected_peers and not self._last.peers else "is not in sync"
        return NodeError(
            f"{name} runs again, but {what} after {self._timeout:g} s: {cause.text if cause else failure}",
            hint=(cause and cause.remedy) or f"see `quorumkit logs {name}`",
        )

    async def _check_runs(self, name: str) -> None:
        now = (await self._network.builds()).get(name)
        if now is None or not now.is_same(self._wanted):
            raise NodeError("the node was restarted, but runs a different client than requested")

    async def _wait_until_expendable(self, name: str) -> None:
        """Waits until enough other validators are in sync for blocks to continue without this node. In a small network,
        waits until all others are in sync.

        Raises:
            NodeError: too few validators are in sync in time.
        """
        network = self._network
        if not network.controls_all and not (await network.status())[0].ready:
            return  # blocks are made without it already
        others = (await load_seats(network)).stopping([name])
        # An expelled member keeps its seat if it is one of the last four, and never returns.
        gone = {node_name(ordinal) for status in await network.status() for ordinal in status.expelled}
        deadline = time.monotonic() + self._timeout
        while name in others.holders and not others.makes_blocks and (away := others.absent - gone - {name}):
            if time.monotonic() >= deadline:
                labels = [network.label(each) for each in sorted(away, key=in_order)]
                command = f"logs {labels[0]}" if away <= {*network.own} else "validators"
                raise NodeError(
                    f"{network.label(name)} cannot be restarted now: {', '.join(labels)} not in sync, so blocks "
                    "would stop",
                    hint=f"see `quorumkit {command}`; run the same command again to continue",
                )
            await asyncio.sleep(min(_POLL, self._timeout))
            others = (await load_seats(network)).stopping([name])
        self.stood_still |= name in others.holders and not others.makes_blocks

    async def _sync_problem(self, name: str) -> str | None:
        """Waits until the node is in sync. Returns None then, or the problem after the time limit."""
        last: NodeStatus | None = None

        def is_decided(statuses: Sequence[NodeStatus]) -> bool:
            nonlocal last
            last = next(status for status in statuses if status.name == name)
            return last.ready or last.state == "failed"

        await self._wait_for(is_decided)
        self._last = last
        if last is None:
            return "it reported nothing"
        return None if last.ready else last.error or f"{last.state} for {self._timeout:g} s"

    async def _wait_for(self, condition: Callable[[Sequence[NodeStatus]], bool]) -> bool:
        """Whether the nodes' statuses meet a condition in time."""
        with contextlib.suppress(NotRunningError):
            return await self._network.until(condition, timeout=self._timeout)
        return False
