"""Starts a network and waits until it is complete."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from quorumkit.engines.node_files import client_of
from quorumkit.errors import NodeError, QuorumkitError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.network import node_name, node_names
from quorumkit.model.node_directory import NodeDirectory
from quorumkit.model.node_record import RECORD_NAME
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_file import SPEC_NAME
from quorumkit.model.versions import FIRST_COMETBFT
from quorumkit.operations.bootstrap import check_spec, start_exchange
from quorumkit.operations.lifecycle.cometbft_choice import missing_versions
from quorumkit.operations.lifecycle.copies import reserve_start
from quorumkit.operations.lifecycle.create import check_runtime, lost_nodes, write_network, write_spec
from quorumkit.operations.lifecycle.pins import check_programs
from quorumkit.operations.lifecycle.restart import NeededRestart, needed_restart
from quorumkit.operations.lifecycle.url_changes import UrlChange, changed_urls, recorded_urls
from quorumkit.operations.waiting import startup_timeout, wait_for_gateway, wait_until_complete
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.platforms.ports import claimed_ports
from quorumkit.platforms.single_node import SingleNodePlatform
from quorumkit.util.files import discard_if_damaged
from quorumkit.util.reporting import Progress, silent

if TYPE_CHECKING:
    from quorumkit.operations.verify import Verification


@dataclass(frozen=True)
class StartResult:
    """Result of a start, once the network is complete."""

    statuses: list[NodeStatus]
    verification: Verification | None = None
    changed: list[str] = field(default_factory=list)
    """A line for each program that differs from the last start or from the spec."""
    moved: list[UrlChange] = field(default_factory=list)
    """JSON-RPC URLs that changed since the last run."""
    restart: NeededRestart | None = None
    """The restart that running nodes need, if any."""


@claimed_ports()
def start_network(
    network: OpenNetwork,
    progress: Progress,
    *,
    verify: bool = False,
    timeout: float | None = None,
    notify: Callable[[str], None] = lambda note: None,
    restarts: bool = False,
) -> StartResult:
    """Starts a network. Returns when every node is connected to all its peers and blocks advance. Safe for a running
    network. Ctrl-C stops what this call started.

    Synchronous, because it may build a client, which Ctrl-C must end at once. For `timeout` see
    `wait_until_complete`. In a stopped network, a lost observer gets new keys, which `notify` is told. If the caller
    `restarts` the nodes that need it, a member's node need not be in sync before, as the restart may be its remedy.

    Raises:
        CorruptFileError: a validator's directory is lost, or an observer's while the network runs.
        NodeError: a node cannot run, or a copy of this directory runs.
        WaitTimeoutError: the network was not complete in time.
        QuorumkitError: see `generate`, `start_exchange` and `Platform.install`.
    """
    try:
        return _start(network, progress, verify=verify, timeout=timeout, notify=notify, restarts=restarts)
    except NodeError:
        # A new node learns from its peers which CometBFT the network runs, and fails if that is not built yet.
        if missing_versions(network.spec, network.directory, network.binary) != [FIRST_COMETBFT]:
            raise
    if isinstance(network.directory, NodeDirectory):  # its start installs nothing while the node program runs
        network.platform.install(progress)
    return _start(network, progress, verify=verify, timeout=timeout, notify=notify, restarts=restarts)


def _start(
    network: OpenNetwork,
    progress: Progress,
    *,
    verify: bool,
    timeout: float | None,
    notify: Callable[[str], None],
    restarts: bool,
) -> StartResult:
    directory, spec = network.directory, network.spec
    if isinstance(directory, NodeDirectory):
        return _start_single_node(network, progress, timeout, verify=verify)
    _discard_damaged_files(directory, spec)
    had_blocks = _has_blocks(directory, spec)
    before = recorded_urls(directory) if directory.exists() else {}
    if directory.exists():
        reserve_start(directory)
    check_runtime(network)
    if spec.link.port and not (directory.exists() and directory.is_made()):
        from quorumkit.operations.lifecycle.link import check_founder

        check_founder(spec)
    is_generated = spec.identities == "generated"
    (write_spec if is_generated else check_spec)(directory, spec)
    lost = lost_nodes(directory, spec) if is_generated else []
    network.platform.install(progress)
    if is_generated:  # after the install, as the nodes' records keep the client's version as the network's default
        # `node replace` needs a running network, so a lost observer must not keep a stopped one from starting.
        write_network(network, progress, renews_observers=bool(lost) and not asyncio.run(network.is_running()))
    for name in lost:
        notify(_new_keys_note(network, name))
    is_new = not directory.exists()
    changed = [] if is_new else check_programs(network)

    async def start() -> tuple[list[NodeStatus], NeededRestart | None, Verification | None]:
        started = False
        try:
            if is_generated:
                started = await network.platform.start(None, progress)
            else:
                started = await start_exchange(network, progress, timeout or startup_timeout(spec.nodes.total))
            if is_new:
                check_programs(network)  # records their digests
            if restarts and not started and not network.controls_all:
                statuses = await network.status()
                if restart := needed_restart(directory, spec, statuses):
                    return statuses, restart, None
            return await _complete(network, progress, timeout, verify=verify, had_blocks=had_blocks)
        except asyncio.CancelledError:  # Ctrl-C
            if started:
                progress("interrupted: stopping what was started")
                await network.platform.stop(None, progress)
            raise

    # A single asyncio.run: it would lose a Ctrl-C in the last step of a coroutine.
    work = start()
    try:
        statuses, restart, verification = asyncio.run(work)
    finally:
        work.close()  # prevents Python's warning if Ctrl-C came before the event loop ran
    changed += outdated_nodes(directory, spec, statuses) or _notes_on_containers(network)
    changed += undenied_pods(directory, spec, statuses)
    return StartResult(statuses, verification, changed, changed_urls(before, statuses, spec), restart)


def _discard_damaged_files(directory: NetworkDirectory, spec: NetworkSpec) -> None:
    """Deletes the damaged files that this start writes again, as a start at boot has no operator. A member's genesis
    stays, as it also shows that the member has founded its network."""
    if directory.exists():
        records = [directory.node(name) / RECORD_NAME for name in node_names(spec)]
        for path in [*records, *([directory.genesis] if spec.identities == "generated" else [])]:
            discard_if_damaged(path)


def _start_single_node(network: OpenNetwork, progress: Progress, timeout: float | None, *, verify: bool) -> StartResult:
    """Starts the node in a node's own directory. Its node program writes all its files."""
    if not asyncio.run(network.is_running()):
        reserve_start(network.directory)
    asyncio.run(network.platform.start(None, progress))
    statuses, restart, verification = asyncio.run(_complete(network, progress, timeout, verify=verify, had_blocks=True))
    if restart and isinstance(network.platform, SingleNodePlatform) and (manager := network.platform.manager()):
        return StartResult(statuses, verification, [f"{restart}, which only {manager[0]} can do"])
    return StartResult(statuses, verification, restart=restart)


def _new_keys_note(network: OpenNetwork, name: str) -> str:
    note = f"{name}: its directory was gone, so it has new keys and a new account"
    if network.spec.transaction_manager is None:
        return note
    return f"{note}; if it had private contracts, run: quorumkit node replace {name}"


def _has_blocks(directory: NetworkDirectory, spec: NetworkSpec) -> bool:
    """Whether the nodes may have run before. Containers can have their chains elsewhere."""
    if spec.runtime != "process":
        return directory.exists()
    return any((directory.node(name) / spec.engine_profile.chain).exists() for name in node_names(spec))


def undenied_pods(directory: NetworkDirectory, spec: NetworkSpec, statuses: Sequence[NodeStatus]) -> list[str]:
    """Reports connected pods that the spec lists as denied. Pods learn of a denial only from `members deny`."""
    denied = {*map(node_name, spec.nodes.denied)} if spec.runtime == "kubernetes" else set()
    return [
        f"{status.name} is in nodes.denied, but still has peers, as pods do not read that field: "
        f"quorumkit members deny {status.name}"
        for status in statuses
        if status.name in denied and status.peers
    ]


def outdated_nodes(directory: NetworkDirectory, spec: NetworkSpec, statuses: Sequence[NodeStatus]) -> list[str]:
    """Reports running nodes with another client version than in the spec, as `up` does not upgrade them."""
    others = {status.name: status.build.version for status in statuses if status.build}
    others = {name: version for name, version in others.items() if version != spec.engine.version}
    if not others:
        chosen = client_of(spec).cometbft
        names = ", ".join(status.name for status in statuses if status.build and status.build.cometbft != chosen)
        return [f"{names}: engine.cometbft has changed: quorumkit upgrade"] if names else []
    versions = " and ".join(sorted(set(others.values())))
    return [
        f"{', '.join(others)}: still {spec.engine.kind} {versions}, but {SPEC_NAME} says {spec.engine.version}: "
        f"quorumkit upgrade"
    ]


def _notes_on_containers(network: OpenNetwork) -> list[str]:
    if network.spec.runtime != "compose":
        return []
    from quorumkit.platforms.compose.platform import ComposePlatform

    platform = network.platform
    if not isinstance(platform, ComposePlatform):
        return []
    names = ", ".join(sorted(asyncio.run(platform.with_other_image())))
    outdated = [f"{names}: still the previous image; to change one node at a time: quorumkit upgrade"] if names else []
    return [*outdated, *platform.ignored_limits()]


async def _complete(
    network: OpenNetwork, progress: Progress, timeout: float | None, *, verify: bool, had_blocks: bool
) -> tuple[list[NodeStatus], NeededRestart | None, Verification | None]:
    """Waits until the network is complete. In a new network, verification starts as soon as all clients answer, so that
    its transaction can be in the first block. In another, a restarted client may first have to get its last blocks
    again, and until then, its accounts' nonces are old."""
    from quorumkit.operations.verify import verify_network

    answering = asyncio.Event()

    async def verify_early() -> Verification:
        await answering.wait()
        limit = timeout or startup_timeout(len(network.plan.nodes))
        return await verify_network(network, silent, limit, starting=True)

    verification = asyncio.create_task(verify_early()) if verify else None
    try:
        statuses = await wait_until_complete(
            network, progress, timeout=timeout, answering=None if had_blocks else answering
        )
        answering.set()
        restart = needed_restart(network.directory, network.spec, statuses)
        if not (restart and restart.at_once):  # a gateway that the spec got after the start comes with the restart
            await wait_for_gateway(network.spec)
        if verification is None:
            return statuses, restart, None
        progress("reading a contract from every node")
        try:
            return statuses, restart, await verification
        except QuorumkitError as error:
            if restart:
                raise NodeError(
                    f"the network runs, but could not be verified: {restart}",
                    hint="quorumkit up --verify --restart",
                ) from error
            raise
    finally:
        if verification is not None:
            verification.cancel()
            await asyncio.gather(verification, return_exceptions=True)
