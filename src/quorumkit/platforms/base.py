"""The Platform interface, and the list of platforms."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Protocol

from quorumkit.engines.process_spec import STOP_TIMEOUT
from quorumkit.model.network import Network, NodeEndpoints
from quorumkit.model.node_directory import NodeDirectory
from quorumkit.model.node_record import ClientBuild
from quorumkit.model.node_status import State
from quorumkit.model.spec import NetworkSpec
from quorumkit.platforms.storage import Inside, Inventory
from quorumkit.util.reporting import Progress

if TYPE_CHECKING:
    from quorumkit.model.directory import NetworkDirectory


@dataclass(frozen=True)
class Command:
    """Command that replaces the current process (`exec`)."""

    arguments: list[str]
    directory: Path
    environment: dict[str, str] = field(default_factory=dict)
    """Variables to add to the user's environment."""
    failure: str | None = None
    """Line in the output that means failure although the command exits with 0. The user does not see this line."""


@dataclass(frozen=True)
class Tunnel:
    """Command that forwards a node's JSON-RPC to this machine, for nodes whose own URL cannot be reached from here."""

    command: Sequence[str]
    """Forwards for as long as it runs."""
    url: str
    """The node's JSON-RPC while the command runs."""


# The interface of a platform. `platforms.nodes.OpenNetwork` does everything else on top of it.


@dataclass(frozen=True)
class PlatformTerms:
    """Words for messages, and facts about a platform."""

    unit: str
    """Name of the unit that runs a node, such as `container`."""
    see: str
    """Command or file that shows why a node does not run."""
    poll_interval: float
    """Seconds between two requests for the nodes' status."""
    node_path: str | None = None
    """Path of a node's directory in its container, if the directory is also on this machine."""


@dataclass(frozen=True)
class Unit:
    """A node program, container or pod that runs one node."""

    state: State
    """unknown: it runs, and only its node program knows more."""
    error: str | None = None
    """Reason of a failure, in one line."""
    restarts: int = 0
    build: ClientBuild | None = None
    """The client that it runs, if the platform knows. The version may be empty."""
    host: str | None = None
    """Its address for the other units; None while it cannot be asked."""
    rpc_url: str = ""
    """The node's JSON-RPC for this machine, if the node itself does not know it."""


@dataclass(frozen=True)
class Storage:
    """A node's directory: either a path on this machine, or commands that see it at /node."""

    path: Path | None = None
    run: Inside | None = None
    follow_links: bool = False
    """Whether parts of the directory may be on other disks of this machine."""
    name: str = ""
    """Name of the volume or claim, for messages."""


@dataclass(frozen=True)
class Route:
    """The way from this machine to a node: the URL of its JSON-RPC, unless something is set here."""

    control_socket: Path | None = None
    """Socket of the node program."""
    client_socket: Path | None = None
    """Socket of the client (IPC)."""
    tunnel: Sequence[str] = ()
    """Command that forwards a local port, which is appended, to the client."""


class Platform(Protocol):
    """One network on one platform. `names` are names of nodes; None stands for all nodes."""

    @property
    def terms(self) -> PlatformTerms: ...

    # Prepare

    def install(self, progress: Progress | None) -> ClientBuild:
        """Installs the client or the node image, and returns its build. Without `progress`, only looks it up.
        Synchronous, so that Ctrl-C ends a build at once.

        Raises:
            EngineError, RuntimeUnavailableError: it is not available.
            NotRunningError: it is not installed yet.
        """
        ...

    def endpoints(self, present: Sequence[NodeEndpoints | None]) -> list[NodeEndpoints]:
        """Chooses every node's addresses and ports, by ordinal. Keeps those in `present` if they are still free.

        Raises:
            PortError: no port or subnet is free.
        """
        ...

    def needs_first_format(self) -> bool:
        """Returns whether a node program of Quorumkit 0.1.0 may read the nodes' records again (`record_bytes`)."""
        ...

    def write_files(self, network: Network | None) -> None:
        """Writes the platform's own files, such as compose.yaml. None: the nodes create their own keys."""
        ...

    # Look

    async def check(self) -> Inventory:
        """Checks that containers, volumes, releases and claims with this network's name belong to it. Returns whether
        the network runs, and which nodes lost their storage.

        Raises:
            NodeError: the storage of all known nodes is gone.
            RuntimeUnavailableError: the network's name is in use by another network.
        """
        ...

    async def units(self) -> Mapping[str, Unit]:
        """Returns the existing units by node. Takes one or two commands, however many nodes there are.

        Raises:
            RuntimeUnavailableError: see `check`.
        """
        ...

    # Run

    async def start(self, names: Sequence[str] | None, progress: Progress) -> bool:
        """Starts nodes that do not run, and returns without waiting for their clients. Returns whether nothing of the
        network ran before. If interrupted, stops the network in that case."""
        ...

    async def stop(self, names: Sequence[str] | None, progress: Progress, *, delete_storage: bool = False) -> bool:
        """Stops nodes and waits until they have stopped. Returns whether any of them ran. `delete_storage` permanently
        deletes what the platform stores outside the network directory."""
        ...

    async def restart(self, names: Sequence[str], build: ClientBuild | None = None) -> None:
        """Restarts nodes, with another build of the client if one is given. Then it also starts stopped nodes."""
        ...

    # Reach

    def command(
        self, name: str, arguments: Sequence[str], environment: Mapping[str, str], *, terminal: bool = False
    ) -> Command:
        """Returns a command that runs `arguments` in a node's directory, container or pod, with a terminal if
        requested."""
        ...

    def logs(self, names: Sequence[str], *, follow: bool, lines: int) -> Command:
        """Returns a command that prints the nodes' logs."""
        ...

    def route(self, name: str) -> Route:
        """Returns the way from this machine to the node program and the client."""
        ...

    def storage(
        self, names: Sequence[str], *, create: bool = False
    ) -> AbstractAsyncContextManager[Mapping[str, Storage]]:
        """Opens the directories of nodes, also of stopped ones, to read them. `create` creates missing ones, to write
        restored nodes to them.

        Raises:
            NodeError: a node's storage is gone.
        """
        ...


# The platforms. Each starts the node program in its own way.


_PLATFORMS = {
    "process": "quorumkit.platforms.processes:ProcessPlatform",
    "compose": "quorumkit.platforms.compose.platform:ComposePlatform",
    "compose member": "quorumkit.platforms.compose.member:MemberComposePlatform",
    "kubernetes": "quorumkit.platforms.kubernetes.platform:KubernetesPlatform",
    "node": "quorumkit.platforms.single_node:SingleNodePlatform",
}
"""Platform classes by the spec's `runtime`, and that of a single node's directory. Only the
class that is needed is imported."""


def open_platform(
    directory: NetworkDirectory, spec: NetworkSpec, *, binary: Path | None = None, tm_binary: Path | None = None
) -> Platform:
    """Returns the platform that the spec selects. `binary` is a client binary to use in place of the spec's client,
    `tm_binary` a transaction manager binary."""
    kind: str = "node" if isinstance(directory, NodeDirectory) else spec.runtime
    if kind == "compose" and spec.member:
        kind = "compose member"
    module, _, name = _PLATFORMS[kind].partition(":")
    programs = {"binary": binary, "tm_binary": tm_binary}
    if kind == "kubernetes":  # the image has the programs
        programs = {}
    elif kind != "process":
        del programs["tm_binary"]
    platform: Platform = getattr(import_module(module), name)(directory, spec, **programs)
    return platform


# Poll intervals and timeouts of the platforms, in seconds.


PROGRAMS_POLL = 0.2
"""Interval for polling node programs on this machine, over their sockets."""

CONTAINERS_POLL = 0.5
"""Interval for polling containers. One command polls them all."""

PODS_POLL = 1.0
"""Interval for polling pods through the cluster."""

REPLACED_PODS_POLL = 0.5
"""Interval for polling while deleted pods are replaced."""

CHART_POLL = 0.25
"""Interval for polling until the cluster has noticed a changed StatefulSet."""

RECONNECT = 0.1
"""Delay between attempts to connect to a node program in a container that is starting."""

CONTROL_TIMEOUT = 2 * STOP_TIMEOUT
"""Timeout for a call of a node program over its control socket."""

CONTROL_POLL = 0.02
"""Delay between attempts to connect to a node program on this machine."""

LOCK_POLL = 0.1
"""Delay between attempts to take a lock that another command holds."""

STATUS_TIMEOUT = 4
"""Timeout for a node program's status over HTTP. An integer."""

CALL_TIMEOUT = 150.0
"""Timeout for a call that a command in a container or pod forwards: the control socket's own timeout, and time for the
way there."""

PORT_FORWARD_TIMEOUT = 30.0
"""Timeout for a port-forward to a pod."""

HELPER_PODS_TIMEOUT = 180
"""Timeout for the start of helper pods, which give access to claims. An integer."""

PODS_STOP_TIMEOUT = 180
"""Timeout for the end of pods. An integer."""
