"""Starts a network and waits until it is complete; detects changed programs."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING

from quorumkit.engines.base import installer_of
from quorumkit.engines.transaction_managers import manager_of
from quorumkit.errors import CorruptFileError, EngineError, NodeError, QuorumkitError, RpcError, RuntimeUnavailableError
from quorumkit.ethereum.rpc import connect_patiently
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.network import node_names
from quorumkit.model.node_record import RECORD_NAME
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.spec import NetworkSpec, gateway_url
from quorumkit.model.spec_file import SPEC_NAME
from quorumkit.operations.bootstrap import check_spec, start_exchange
from quorumkit.operations.create import check_runtime, write_network, write_spec
from quorumkit.operations.network import admit_newcomers, startup_timeout, wait_until_complete
from quorumkit.operations.restart import NeededRestart, needed_restart
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.platforms.ports import claimed_ports, open_reservations, port_holder, port_is_free
from quorumkit.platforms.storage import copies_among
from quorumkit.util.addresses import LOOPBACK, HttpUrl
from quorumkit.util.commands import docker
from quorumkit.util.files import read_json, sha256_of, to_json, write_atomic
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
    network: OpenNetwork, progress: Progress, *, verify: bool = False, timeout: float | None = None
) -> StartResult:
    """Starts a network. Returns when every node is connected to all its peers and blocks advance. Safe for a running
    network. Ctrl-C stops what this call started.

    Synchronous, because it may build a client, which Ctrl-C must end at once. For `timeout` see
    `wait_until_complete`.

    Raises:
        NodeError: a node cannot run, or a copy of this directory runs.
        WaitTimeoutError: the network was not complete in time.
        QuorumkitError: see `generate`, `start_exchange` and `Platform.install`.
    """
    directory, spec = network.directory, network.spec
    had_blocks = _has_blocks(directory, spec)
    before = recorded_urls(directory) if directory.exists() else {}
    if directory.exists():
        reserve_start(directory)
    check_runtime(network)
    is_generated = spec.identities == "generated"
    (write_spec if is_generated else check_spec)(directory, spec)
    network.platform.install(progress)
    if is_generated:  # after the install, as the nodes' records keep the client's version as the network's default
        write_network(network, progress)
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
    changed += outdated_nodes(directory, spec, statuses)
    return StartResult(statuses, verification, changed, changed_urls(before, statuses, spec), restart)


def _has_blocks(directory: NetworkDirectory, spec: NetworkSpec) -> bool:
    """Whether the nodes may have run before. Containers can have their chains elsewhere."""
    if spec.runtime != "process":
        return directory.exists()
    return any((directory.node(name) / spec.engine_profile.chain).exists() for name in node_names(spec))


def outdated_nodes(directory: NetworkDirectory, spec: NetworkSpec, statuses: Sequence[NodeStatus]) -> list[str]:
    """Reports running nodes with another client version than in the spec, as `up` does not upgrade them."""
    others = {status.name: status.build.version for status in statuses if status.build}
    others = {name: version for name, version in others.items() if version != spec.engine.version}
    if not others:
        return []
    versions = " and ".join(sorted(set(others.values())))
    return [
        f"{', '.join(others)}: still {spec.engine.kind} {versions}, but {SPEC_NAME} says {spec.engine.version}: "
        f"quorumkit upgrade{directory.as_argument}"
    ]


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
    admission = asyncio.create_task(admit_newcomers(network))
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
                    hint=f"quorumkit up --verify --restart{network.directory.as_argument}",
                ) from error
            raise
    finally:
        others = [task for task in (admission, verification) if task is not None]
        for task in others:
            task.cancel()
        await asyncio.gather(*others, return_exceptions=True)


# Copies of a network in other directories, with the same keys.
#
# Two nodes with the same key would double-sign, and their peers cannot tell them apart. So only one copy of a network
# may run. Volumes and claims that the copies share are not removed with one of them.


def reserve_start(directory: NetworkDirectory) -> None:
    """Reserves the start of this network for this process: no copy of it can start until the process has ended. After
    that, copies detect the running nodes themselves.

    Raises:
        NodeError: a copy of the network runs, or another process is about to start one.
    """
    with open_reservations(directory.path) as register:
        register.mine.starting = _own_stamp()
        starting = dict(register.starting)
    for copy in copies_among(directory, list(starting)):
        if _is_alive(starting[copy]) or asyncio.run(_is_running(copy)):
            raise NodeError(
                f"{directory.path}: has the same keys as {copy}, which is running",
                hint=f"stop it first: quorumkit down {copy}; or create a new network: quorumkit init ANOTHER_DIR",
            )


async def _is_running(path: Path) -> bool:
    directory = NetworkDirectory(path)
    # Ignore a copy whose state is unknown, such as when Docker is not available.
    with contextlib.suppress(QuorumkitError, OSError):
        return await OpenNetwork(directory, directory.read_spec()).is_running()
    return False


def _own_stamp() -> tuple[int, float]:
    import psutil

    return os.getpid(), psutil.Process().create_time()


def _is_alive(stamp: tuple[int, float] | None) -> bool:
    """Whether another process, which left this stamp, is still running."""
    import psutil

    if stamp is None or stamp == _own_stamp():
        return False
    with contextlib.suppress(psutil.Error):
        process = psutil.Process(stamp[0])
        return abs(process.create_time() - stamp[1]) < 1 and process.status() != psutil.STATUS_ZOMBIE
    return False


# Waits for the gateway, which answers once it has found a ready node.


_TIMEOUT = 30.0  # seconds


async def wait_for_gateway(spec: NetworkSpec) -> None:
    """Waits until the network's gateway answers, if it has one.

    Raises:
        NodeError: the gateway does not answer.
    """
    if url := gateway_url(spec):
        try:
            rpc = await connect_patiently(url, timeout=_TIMEOUT)
        except RpcError as error:
            raise NodeError(
                f"the nodes run, but their gateway does not answer: {error.message}",
                hint="see its log: `docker compose logs gateway`"
                if spec.runtime == "compose"
                else "see its log: .state/logs/gateway.log",
            ) from None
        await rpc.close()


# Finds changed JSON-RPC URLs. The user is told, as other programs may still use the old URLs.


@dataclass(frozen=True)
class UrlChange:
    """One node's URL, before and after."""

    node: str
    before: str
    after: str
    reason: str

    def to_json(self) -> dict[str, str]:
        return {"node": self.node, "before": self.before, "after": self.after, "reason": self.reason}


def recorded_urls(directory: NetworkDirectory) -> dict[str, str]:
    """Returns each node's URL at the last run, by name. Omits nodes without a record."""
    try:
        network = directory.load_available()
    except (QuorumkitError, OSError):
        return {}
    return {
        node.name: node.endpoints.rpc_url
        for node in network.nodes
        if (directory.node(node.name) / RECORD_NAME).exists()
    }


def changed_urls(before: Mapping[str, str], statuses: Sequence[NodeStatus], spec: NetworkSpec) -> list[UrlChange]:
    """Returns the changed URLs, with the reason if it is known."""
    changed = [status for status in statuses if before.get(status.name, status.rpc_url) != status.rpc_url]
    reason = _reason([before[status.name] for status in changed], spec) if changed else ""
    return [UrlChange(status.name, before[status.name], status.rpc_url, reason) for status in changed]


def describe_moves(moved: Sequence[UrlChange]) -> list[str]:
    """Describes changed URLs for the user."""
    if not moved:
        return []
    first = moved[0]
    others = f" (and {len(moved) - 1} more)" if len(moved) > 1 else ""
    return [f"RPC URLs changed: {first.node} had {first.before} and has {first.after}{others}: {first.reason}"]


def _reason(urls: Sequence[str], spec: NetworkSpec) -> str:
    if spec.ports.rpc is not None:
        return f"set by ports.rpc in {SPEC_NAME}"
    endpoints = [HttpUrl.parse(url).endpoint for url in urls]
    ports = [endpoint.port for endpoint in endpoints if endpoint.host == LOOPBACK]
    for port in ports:
        if not port_is_free(port):
            return f"port {port} is in use{port_holder(port)}"
    return "an old port was in use at the start" if ports else "set by the spec"


# Compares the digests of named binaries and images with those of the last start.


def check_programs(network: OpenNetwork, *, accept: bool = False) -> list[str]:
    """Compares the network's programs with those of the last start, and returns a line for each change. Call it when
    all programs are installed, before any node starts. `accept`: see `compare_digests`.

    Raises:
        EngineError: an image changed under its name.
    """
    directory, spec = network.directory, network.spec
    pins: dict[str, ProgramDigest] = {}
    if spec.runtime != "kubernetes":  # the cluster pulls images; kubernetes.image accepts a digest
        pins |= _client(directory, spec, network.binary) | _images(spec) | _manager(directory, spec, network.tm_binary)
    return compare_digests(directory.path, pins, accept=accept)


def _client(directory: NetworkDirectory, spec: NetworkSpec, binary: Path | None) -> dict[str, ProgramDigest]:
    named = binary or directory.engine_override(spec)
    if named is not None:
        return {"engine.binary": ProgramDigest(str(named), sha256_of(named), is_image=False)} if named.is_file() else {}
    installer = installer_of(spec.engine.kind, spec.consensus.kind)
    source = installer.source_image(spec.engine.version, spec.engine.image)
    if source is None:
        return {}  # built here from pinned sources
    found = installer.find(spec.engine.version, image=spec.engine.image)
    return {"engine.image": ProgramDigest(source, f"client sha256:{found.sha256}", is_image=True)} if found else {}


def _images(spec: NetworkSpec) -> dict[str, ProgramDigest]:
    """Digests of the images that containers run."""
    if spec.runtime != "compose":
        return {}
    names = {"compose.image": spec.compose.image}
    if spec.transaction_manager:
        manager = spec.transaction_manager
        names["transaction_manager.image"] = manager_of(manager.kind).image(manager)
    return {
        field: ProgramDigest(name, digest, is_image=True)
        for field, name in names.items()
        if name and (digest := _image_digest(name))
    }


def _manager(directory: NetworkDirectory, spec: NetworkSpec, binary: Path | None) -> dict[str, ProgramDigest]:
    named = binary or directory.manager_override(spec)
    if named is None or not named.is_file():
        return {}
    return {"transaction_manager.binary": ProgramDigest(str(named), sha256_of(named), is_image=False)}


def _image_digest(name: str) -> str | None:
    try:
        return str(json.loads(docker("image", "inspect", name))[0]["Id"])
    except RuntimeUnavailableError:
        return None  # the start itself reports the error


# Stores the digest of each named program and image at its first use, in the network directory.
#
# A publisher can move an image's tag, so a changed image is refused until the user accepts it. A program at a path
# belongs to the user, so a change is only reported.


PINS_NAME = "pins.json"
_FORMAT = 1


@dataclass(frozen=True)
class ProgramDigest:
    """A program or image with its current digest."""

    name: str
    """The image's name or the program's path."""
    digest: str
    is_image: bool
    """Whether it is an image, which its publisher can change."""


def compare_digests(directory: Path, current: Mapping[str, ProgramDigest], *, accept: bool = False) -> list[str]:
    """Compares the current programs, by spec field, with the recorded ones, and records new ones. Returns a line for
    each changed program. `accept` accepts all changes, as the user has just requested them.

    Raises:
        EngineError: an image changed under its name.
        CorruptFileError: the recorded digests are not readable.
    """
    path = directory / PINS_NAME
    known = _read(path)
    messages = []
    for spec_field, pin in current.items():
        before = known.get(spec_field)
        if before is None or before.name != pin.name or before.digest == pin.digest:
            continue
        if accept:
            continue
        if pin.is_image:
            raise EngineError(
                f"{spec_field}: {pin.name} is a different image than before: {pin.digest}, not {before.digest}",
                hint=f"to accept it, remove its entry from {path}; to pin an image, give its digest",
            )
        messages.append(
            f"{spec_field}: {pin.name} has changed since the last start: SHA-256 {pin.digest[:16]}…, "
            f"before {before.digest[:16]}…"
        )
    if changed := {**known, **current}:
        content = to_json({"format": _FORMAT, "pins": {field: asdict(pin) for field, pin in sorted(changed.items())}})
        if changed != known:
            write_atomic(path, content)
    return messages


def _read(path: Path) -> dict[str, ProgramDigest]:
    try:
        value = read_json(path, what="list of digests", hint="remove it to accept the current programs")
    except FileNotFoundError:
        return {}
    try:
        return {
            str(field): ProgramDigest(str(pin["name"]), str(pin["digest"]), bool(pin["is_image"]))
            for field, pin in value["pins"].items()
        }
    except (KeyError, TypeError, AttributeError):
        raise CorruptFileError(
            f"{path}: not a list of digests", hint="remove it to accept the current programs"
        ) from None
