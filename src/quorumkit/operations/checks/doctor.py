"""Checks this machine for missing programs and resources."""

from __future__ import annotations

import asyncio
import contextlib
import ctypes
import json
import os
import platform
import re
import resource
import shutil
import sys
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from urllib.parse import urlsplit

from ruamel.yaml import YAML
from ruamel.yaml.error import YAMLError

from quorumkit.engines.base import installer_of
from quorumkit.errors import QuorumkitError, RuntimeUnavailableError
from quorumkit.model.directory import NetworkDirectory, not_running
from quorumkit.model.directory_owner import user_name
from quorumkit.model.engine import all_engine_profiles, engine_profile, kinds
from quorumkit.model.health import clock_problem
from quorumkit.model.node_directory import NODE_VARIABLE, NodeDirectory
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_edits import with_last_runtime
from quorumkit.operations.network import load_network
from quorumkit.platforms.container_engine import NO_LIMITS, ContainerEngine, ask_engine
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.files import cache_directory
from quorumkit.util.reporting import Finding

_CLIENT_VARIABLE = "QUORUMKIT_ENGINE_BINARY"
_OPEN_FILES_PER_NODE = 200
_MEMORY_PER_NODE = 300  # MiB
_OTHER_ROOM = 500_000_000
"""Free disk space to leave after building a client, in bytes."""
_NOT_SYNCHRONISED = 5
"""`TIME_ERROR` in linux/timex.h."""
_CLUSTER_TIMEOUT = 10.0  # seconds
_SERVICE_ACCOUNT = "/var/run/secrets/kubernetes.io/serviceaccount/token"
"""With this file, kubectl in a pod needs no kubeconfig."""
_LINGERING = Path("/var/lib/systemd/linger")
"""Has a file for each user whose services run without a login."""
OLDEST_KUBERNETES = (1, 28)
OLDEST_COMPOSE = (1, 29)


def look_at_network(directory: NetworkDirectory) -> tuple[OpenNetwork, list[NodeStatus]]:
    """Returns a running network and its statuses.

    Raises:
        NotRunningError: all nodes are stopped.
        QuorumkitError: see `load_network` and `OpenNetwork.status`.
    """
    spec = with_last_runtime(directory.state, directory.read_spec())
    if spec.runtime == "kubernetes" and not isinstance(directory, NodeDirectory):
        _require_cluster(spec.kubernetes.context)
    network = load_network(directory)
    statuses = asyncio.run(network.status())
    if all(status.state == "stopped" for status in statuses):
        raise not_running(directory)
    return network, statuses


def run_checks(statuses: Sequence[NodeStatus] = (), *, only_for: NetworkSpec | None = None) -> list[Finding]:
    """Runs all checks, or those of one network's engine and runtime; changes nothing. Compares the clock with the
    chain's time in the `statuses`."""
    kinds = [(each.kind, each.consensus[0]) for each in all_engine_profiles()]
    runtimes = {"compose", "kubernetes"}
    if only_for:
        kinds, runtimes = [(only_for.engine.kind, only_for.consensus.kind)], {only_for.runtime}
    if os.environ.get(NODE_VARIABLE) and (client := os.environ.get(_CLIENT_VARIABLE)):
        # The node image has its clients, builds nothing, and starts no other nodes.
        found = [_python(), _client_of_image(Path(client), kinds), _memory_of_container(), _open_files()]
        return [*_untested(), *found, *_clock(statuses)]
    engines = _worst_of_each(finding for each in kinds for finding in installer_of(*each).findings())
    return [
        *_untested(),
        *(_python(), *engines, _java(), _disk(), _memory(), _open_files(), *_clock(statuses)),
        *(_containers(only_for) if runtimes & {"compose", "kubernetes"} else ()),  # Docker builds the pods' image too
        *(_kubernetes(only_for.kubernetes.context if only_for else None) if "kubernetes" in runtimes else ()),
    ]


def _client_of_image(client: Path, kinds: Iterable[tuple[str, str]]) -> Finding:
    """Checks that the image's client and its helper programs suit one of these engines."""
    problems = []
    for kind, consensus in kinds:
        installer = installer_of(kind, consensus)
        try:
            if installer.find(version := installer.version_of(client), override=client):
                return Finding(f"{kind} {version}", "ok", f"in the image, at {client}")
            problems.append(f"{client} lacks its helper programs")
        except QuorumkitError as error:
            problems.append(error.message)
    return Finding("client", "missing", problems[0], "build the image with `quorumkit image build`")


def _worst_of_each(findings: Iterable[Finding]) -> list[Finding]:
    """Keeps the worst finding for each subject, as engines may need different versions of one program."""
    ranks = {"ok": 0, "note": 1, "missing": 2}
    worst: dict[str, Finding] = {}
    for finding in findings:
        before = worst.setdefault(finding.subject, finding)
        if ranks[finding.verdict] > ranks[before.verdict]:
            worst[finding.subject] = finding
    return list(worst.values())


def _untested() -> list[Finding]:
    return [Finding(subject, "note", text, advice) for subject, text, advice in untested()]


def _python() -> Finding:
    return Finding("python", "ok", f"{platform.python_version()} at {sys.executable}")


def _java() -> Finding:
    """Checks Java, which only Tessera needs, and only as a process."""
    java = shutil.which("java")
    if java is None:
        return Finding(
            "java",
            "note",
            "no `java` on PATH: Tessera runs with Compose only",
            "the builtin transaction manager needs no Java",
        )
    tessera = shutil.which("tessera")
    return Finding("java", "ok", f"{java}, and {tessera}" if tessera else f"{java}; no `tessera` on PATH")


def _disk() -> Finding:
    cache = cache_directory()
    place = next(folder for folder in (cache, *cache.parents) if folder.exists())
    free = shutil.disk_usage(place).free
    text = f"{free / 1e9:.1f} GB free for the cache at {cache}"
    builds = {
        f"{each.kind} for {' or '.join(each.consensus)}": room
        for each in all_engine_profiles()
        if (room := installer_of(each.kind, each.consensus[0]).build_room)
    }
    if free < _OTHER_ROOM + max(builds.values(), default=0):
        takes = [f"building {kind} takes {room / 1e9:.1f} GB" for kind, room in builds.items()]
        return Finding("disk", "note", text, "; ".join([*takes, "set QUORUMKIT_CACHE to use another disk"]))
    return Finding("disk", "ok", text)


def _memory() -> Finding:
    import psutil

    from quorumkit.util.control_groups import container_limit

    free = min(psutil.virtual_memory().available, container_limit() or sys.maxsize) // 2**20
    nodes = free // _MEMORY_PER_NODE
    text = f"{free / 1024:.1f} GiB available: room for about {nodes} nodes"
    return Finding("memory", "ok", text) if nodes >= 5 else Finding("memory", "note", text, "start fewer nodes")


def _memory_of_container() -> Finding:
    import psutil

    from quorumkit.util.control_groups import container_limit

    limit, machine = container_limit(), psutil.virtual_memory()
    if limit is None or limit >= machine.total:
        return Finding("memory", "ok", f"no limit for this container; {machine.available / 2**30:.1f} GiB available")
    text = f"this container may use {limit / 2**30:.1f} GiB"
    if limit < _MEMORY_PER_NODE * 2**20:
        return Finding("memory", "note", text, f"raise its limit: a node needs {_MEMORY_PER_NODE} MiB or more")
    return Finding("memory", "ok", text)


def _open_files() -> Finding:
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    text = f"{soft} open files allowed per process (at most {hard})"
    if hard < _OPEN_FILES_PER_NODE:
        return Finding("open files", "missing", text, "raise it: ulimit -n 4096")
    return Finding("open files", "ok", f"{text}, {os.cpu_count()} processors")


def _clock(statuses: Sequence[NodeStatus]) -> list[Finding]:
    """Checks whether the clock is synchronised, by the kernel (adjtimex(2)) and by the network's nodes."""
    if problem := next(filter(None, map(clock_problem, statuses)), None):
        return [Finding("clock", "note", problem.text, problem.remedy)]
    if platform.system() != "Linux":
        return []
    # A structure of zeros only reads the state. It has 208 bytes on 64-bit systems.
    if ctypes.CDLL(None).adjtimex(ctypes.create_string_buffer(512)) == _NOT_SYNCHRONISED:
        advice = "block times follow the validators' clocks: have the machine follow NTP (timedatectl set-ntp true)"
        return [Finding("clock", "note", "not synchronised with a time server", advice)]
    return [Finding("clock", "ok", "synchronised with a time server")]


def _containers(spec: NetworkSpec | None = None) -> list[Finding]:
    """Checks the needs of the `compose` runtime. Findings are notes, as processes do not need them, unless the engine
    cannot run the containers of this network."""
    from quorumkit.util.commands import QUICK_TIMEOUT

    try:
        engine = ask_engine(timeout=QUICK_TIMEOUT)
    except RuntimeUnavailableError as error:
        return [Finding("docker", "note", f"{error.message}: no `compose` runtime", error.hint), _compose()]
    return [_container_engine(engine, spec), *_container_notes(engine), _compose(), _image(), *_proxy()]


def _container_engine(engine: ContainerEngine, spec: NetworkSpec | None) -> Finding:
    try:
        if spec and spec.runtime == "compose":
            engine.check(spec)
    except RuntimeUnavailableError as error:
        return Finding("docker", "missing", error.message, error.hint)
    if spec is None and not engine.has_host_network:
        return Finding(
            "docker", "note", f"{engine} answers, but cannot run a member's node", "give members the runtime `process`"
        )
    return Finding("docker", "ok", f"{engine} answers")


def _container_notes(engine: ContainerEngine) -> Iterable[Finding]:
    if not engine.enforces_limits:
        yield Finding("container limits", "note", *NO_LIMITS)
    if engine.is_rootless and not engine.is_in_virtual_machine and not (_LINGERING / user_name(os.getuid())).exists():
        yield Finding("logout", "note", "systemd stops your containers when you log out", "loginctl enable-linger")
    if engine.is_podman:
        advice = "run `up` for each network after a reboot"
        yield Finding("podman", "note", "it has no daemon that starts the containers after a reboot", advice)


def _proxy() -> list[Finding]:
    name = unreachable_proxy(os.environ)
    if name is None:
        return []
    text = f"{name} is on this machine's loopback, which an image build cannot reach"
    return [
        Finding(
            "proxy",
            "note",
            text,
            "use an address of the proxy that containers can reach, such as that of Docker's bridge",
        )
    ]


def _compose() -> Finding:
    from quorumkit.util.commands import QUICK_TIMEOUT, compose_command, run

    try:
        command = compose_command()
        version = run([*command, "version", "--short"], timeout=QUICK_TIMEOUT).strip().removeprefix("v")
    except RuntimeUnavailableError as error:
        return Finding("compose", "note", f"{error.message}: no `compose` runtime", error.hint)
    text = f"{version}, as `{' '.join(command)}`"
    numbers = tuple(int(number) for number in re.findall(r"\d+", version)[:2])
    if numbers < OLDEST_COMPOSE:
        return Finding("compose", "note", f"{text}: too old", "install the docker-compose-plugin package")
    if numbers < (2,):
        text += ": cannot recreate containers on current engines, as upgrades need"
        return Finding("compose", "note", text, "install the docker-compose-plugin package")
    return Finding("compose", "ok", text)


def _image() -> Finding:
    from quorumkit.platforms.image import find_image, image_tag, inputs_digest

    kind = kinds()[0]
    version = engine_profile(kind).default_version
    tag = image_tag(kind, version)
    image = find_image(tag)
    if image is None:
        return Finding(
            "node image", "note", f"{tag} is not built yet", "`quorumkit up` builds it, or `quorumkit image build`"
        )
    text = f"{tag}, {image.size / 1e6:.0f} MB"
    binary = installer_of(kind).find(version)
    if binary and image.inputs != inputs_digest(binary, image.base):
        return Finding("node image", "note", f"{text}, built from other sources", "`quorumkit up` builds it again")
    return Finding("node image", "ok", text)


def _require_cluster(context: str | None) -> None:
    """Raises `RuntimeUnavailableError` unless a cluster is configured. Without one, kubectl would ask whatever listens
    on localhost:8080. `context` is the one that the spec selects."""
    if os.environ.get("KUBERNETES_SERVICE_HOST") and Path(_SERVICE_ACCOUNT).exists():
        return
    for path in (os.environ.get("KUBECONFIG") or f"{os.environ.get('HOME', '')}/.kube/config").split(os.pathsep):
        with contextlib.suppress(OSError, ValueError, YAMLError):
            config = YAML(typ="safe", pure=True).load(Path(path).read_bytes())
            if isinstance(config, dict) and (context or config.get("current-context")):
                return
    raise RuntimeUnavailableError(
        "no kubeconfig selects a cluster", hint="set KUBECONFIG, or run `kubectl config use-context NAME`"
    )


def _kubernetes(context: str | None) -> list[Finding]:
    """Checks the needs of the `kubernetes` runtime. Findings are notes only, as other runtimes do not need them."""
    from quorumkit.platforms.kubernetes.cluster import Cluster, run

    async def ask() -> tuple[str, str]:
        async with asyncio.timeout(_CLUSTER_TIMEOUT):
            helm = await run(["helm", "version", "--template={{.Version}}"])
            answer = json.loads(await run(Cluster(context=context, namespace=None).kubectl("version", "--output=json")))
            return helm.strip(), str(answer["serverVersion"]["gitVersion"])

    try:
        _require_cluster(context)
        helm, version = asyncio.run(ask())
    except RuntimeUnavailableError as error:
        return [Finding("kubernetes", "note", f"{error.message}: no `kubernetes` runtime", error.hint)]
    except (TimeoutError, ValueError, LookupError, TypeError):
        return [
            Finding(
                "kubernetes", "note", "the cluster does not answer: no `kubernetes` runtime", "kubectl cluster-info"
            )
        ]
    text = f"{version} answers, Helm {helm}"
    if tuple(int(number) for number in re.findall(r"\d+", version)[:2]) < OLDEST_KUBERNETES:
        oldest = ".".join(map(str, OLDEST_KUBERNETES))
        return [Finding("kubernetes", "note", f"{text}: too old for the chart", f"it needs {oldest} or newer")]
    major = re.match(r"v?(\d+)\.", helm)
    if major and int(major[1]) not in HELM:
        tested = " and ".join(map(str, HELM))
        return [
            Finding("kubernetes", "note", f"{text}: not tested", f"tested with Helm {tested}; other versions may work")
        ]
    return [Finding("kubernetes", "ok", text)]


# Tested machines and versions, so that `doctor` can report differences. Update these lists after testing more.


MACHINES = ("x86_64",)
NEWEST_PYTHON = (3, 14)
"""Newest version with which the unit tests and a network on processes ran; containers and pods ran with 3.11."""

HELM = (3, 4)
"""Major versions tested with a cluster: 3.19 and 4.3."""

_PROXIES = ("HTTP_PROXY", "HTTPS_PROXY", "http_proxy", "https_proxy")
_HERE = ("localhost", "127.0.0.1", "::1")


def untested() -> list[tuple[str, str, str]]:
    """Returns untested properties of this machine: subject, value, and advice."""
    found = []
    machine = platform.machine()
    if sys.platform != "linux":
        found.append(("system", f"{sys.platform}: not tested", "a Mac is for development only"))
    if machine not in MACHINES:
        built = " and ".join(dict.fromkeys(each.kind for each in all_engine_profiles() if not each.comes_in_image))
        advice = "everything that is downloaded exists for aarch64 too" if machine in ("aarch64", "arm64") else None
        found.append(("machine", f"{machine}: not tested", advice or f"building {built} needs your own Go compiler"))
    if sys.version_info[:2] > NEWEST_PYTHON:
        newest = ".".join(map(str, NEWEST_PYTHON))
        found.append(
            ("python", f"{platform.python_version()}: newer than the newest tested ({newest})", "it may well work")
        )
    return found


def unreachable_proxy(environment: Mapping[str, str]) -> str | None:
    """Returns the variable with a proxy on this machine's loopback, which an image build cannot reach."""
    for name in _PROXIES:
        value = environment.get(name, "")
        place = urlsplit(value if "//" in value else f"//{value}")
        if place.hostname in _HERE:
            return name
    return None
