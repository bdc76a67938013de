"""Commands and containers of one Compose project."""

from __future__ import annotations

import asyncio
import contextlib
import json
import re
from asyncio.subprocess import DEVNULL
from collections.abc import AsyncGenerator, Callable, Collection, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from filelock import FileLock, Timeout
from ruamel.yaml.error import YAMLError

from quorumkit.errors import PortError, RuntimeUnavailableError, UsageError
from quorumkit.model.directory import NetworkDirectory, not_running
from quorumkit.model.node_record import ClientBuild
from quorumkit.model.node_status import FAILED_AFTER
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_file import SPEC_NAME
from quorumkit.platforms.base import LOCK_POLL, Unit
from quorumkit.platforms.compose.credentials import can_keep, held, renewed
from quorumkit.platforms.compose.render import AGREED_FIELD, passed_variables, project_name
from quorumkit.platforms.image import engine_version
from quorumkit.platforms.subnets import Subnet, choose_subnet, clash, host_subnets, room
from quorumkit.util.commands import compose_command, docker, refusal, run, running, start
from quorumkit.util.files import cache_directory

Container = dict[str, Any]
"""Output of `docker inspect` for one container."""

_RUNNING = {"running", "restarting"}
_NODE = re.compile(r"node\d+")


class Project:
    """The Compose project of a network directory."""

    def __init__(self, directory: NetworkDirectory, spec: NetworkSpec) -> None:
        self.directory = directory.path
        self.name = project_name(spec)
        self._file, self._spec = directory.compose, spec

    def command(self) -> list[str]:
        """Returns the Compose command for this project, whatever COMPOSE_FILE and COMPOSE_PROJECT_NAME the user has
        set."""
        return [*compose_command(), "--project-name", self.name, "--file", self._file.name]

    def is_written(self) -> bool:
        return self._file.exists()

    def read(self) -> Any:
        """Parses the rendered project. Raises OSError or YAMLError."""
        from ruamel.yaml import YAML

        return YAML(typ="safe", pure=True).load(self._file.read_text(encoding="utf-8"))

    def image(self) -> str | None:
        """Returns the node image of the rendered project; None if there is no valid project."""

        try:
            return str(self.read()["x-node"]["image"])
        except (OSError, ValueError, LookupError, TypeError, YAMLError):
            return None

    def published_ports(self, names: Sequence[str]) -> list[int]:
        """Returns the published JSON-RPC ports of the first nodes in `names`, up to the first node that the rendered
        project does not have; none if there is no valid project."""
        ports: list[int] = []
        with contextlib.suppress(OSError, ValueError, LookupError, TypeError, YAMLError):
            services = self.read()["services"]
            for name in names:
                ports.append(int(services[name]["ports"][0].split(":")[-2]))  # noqa: PERF401 - stops at a new node
        return ports

    def agreed_nodes(self) -> int | None:
        """Returns the number of nodes that agreed on the genesis, by the rendered project; None if there is no valid
        project. A project without the number has only such nodes."""
        with contextlib.suppress(OSError, LookupError, TypeError, ValueError, YAMLError):
            project = self.read()
            nodes = [name for name in project["services"] if _NODE.fullmatch(name)]
            return int(project.get(AGREED_FIELD) or len(nodes))
        return None

    async def run(
        self,
        *arguments: str,
        on_line: Callable[[str], None] = lambda line: None,
        credentials: Mapping[str, str] | None = None,
    ) -> None:
        """Runs a Compose command; Ctrl-C ends it. Passes each line of its error output to `on_line`. `credentials`
        replace all of those in this process's environment that containers get.

        Raises:
            RuntimeUnavailableError: the command failed; the message has its error output.
        """
        command = [*await asyncio.to_thread(self.command), *arguments]
        hidden = passed_variables(self._spec) if credentials is not None else []
        unset = [word for name in hidden if name not in (credentials or ()) for word in ("-u", name)]
        whole = ["env", *unset, *command] if unset else command
        lines: list[str] = []
        async with running(
            await start(whole, stdout=DEVNULL, directory=self.directory, variables=credentials)
        ) as process:
            assert process.stderr is not None
            async for line in process.stderr:
                lines.append(line.decode("utf-8", "replace"))
                on_line(lines[-1])
            await process.wait()
        if process.returncode != 0:
            raise refusal(command, "".join(lines))

    async def up(
        self,
        *options: str,
        services: Sequence[str] = (),
        renew: Collection[str] = (),
        on_line: Callable[[str], None] = lambda line: None,
    ) -> None:
        """Creates and starts these services, or all. Running nodes keep their credentials, except those in `renew`.

        Raises:
            UsageError: the node image cannot use the key service.
            RuntimeUnavailableError: see `run`.
        """
        up = ("up", "--detach", "--no-build", *options)
        if not passed_variables(self._spec):
            return await self.run(*up, *services, on_line=on_line)
        keys = self._spec.keys.model_dump(exclude_none=True) if self._spec.keys else {}
        field = next((name for name, address in keys.items() if address.startswith("pkcs11:")), None)
        if field and not self._spec.compose.image:
            raise UsageError(
                f"keys.{field}: the node image has no libraries for PKCS#11",
                hint="add python-pkcs11 and your token's library in an image of your own, and set compose.image",
            )
        every = services or [*self.read()["services"]]
        by_node = await asyncio.to_thread(self._credentials, [*filter(_NODE.fullmatch, every)], renew)
        distinct = [dict(values) for values in dict.fromkeys(frozenset(each.items()) for each in by_node.values())]
        if len(distinct) == 1:
            return await self.run(*up, *services, on_line=on_line, credentials=distinct[0])
        # One command has one environment. The last one also starts the services that are no nodes.
        for credentials in distinct:
            group = [name for name in every if by_node.get(name, distinct[-1]) == credentials]
            await self.run(*dict.fromkeys([*up, "--no-deps"]), *group, on_line=on_line, credentials=credentials)
        return None

    def _credentials(self, names: Sequence[str], renew: Collection[str]) -> dict[str, dict[str, str]]:
        """Returns the credentials for these nodes. A new node gets those of another one that this command lacks."""
        spec, containers = self._spec, self._node_containers()
        of_others = next((held(spec, each) for each in containers.values()), {})

        def of(name: str) -> dict[str, str]:
            if (container := containers.get(name)) is None:
                return renewed(spec, of_others)
            keeps = name not in renew and is_running(container) and can_keep(spec, container)
            return held(spec, container) if keeps else renewed(spec, held(spec, container))

        return {name: of(name) for name in names}

    def changed_credentials(self) -> dict[str, list[str]]:
        """Returns the variables for which this command has other values than a running node, by node."""
        found = {}
        for name, container in self._node_containers().items() if passed_variables(self._spec) else ():
            present = held(self._spec, container)
            changed = [key for key, value in renewed(self._spec, present).items() if present.get(key) != value]
            if changed and is_running(container):
                found[name] = changed
        return found

    def _node_containers(self) -> dict[str, Container]:
        return {name: container for name, container in self.containers().items() if _NODE.fullmatch(name)}

    def containers(self) -> dict[str, Container]:
        """Returns the project's containers by service, for both versions of Compose.

        Raises:
            RuntimeUnavailableError: Docker does not answer; or the project of another directory has this name.
        """
        listed = docker("ps", "--all", "--quiet", "--filter", f"label=com.docker.compose.project={self.name}")
        if not listed.split():
            return {}
        containers = {}
        for container in json.loads(docker("inspect", *listed.split())):
            labels = container["Config"]["Labels"]
            folder = Path(labels.get("com.docker.compose.project.working_dir", ""))
            if folder.resolve() != self.directory.resolve():
                raise RuntimeUnavailableError(
                    f"another Compose project is named {self.name}, in {folder}",
                    hint=f"stop that project, or give this network another name in {SPEC_NAME}",
                )
            containers[labels["com.docker.compose.service"]] = container
        return containers

    def containers_if_any(self) -> dict[str, Container]:
        """Returns the same as `containers`, but nothing if Docker does not answer: `init` also works without Docker."""
        try:
            return self.containers()
        except RuntimeUnavailableError:
            return {}

    async def has_containers(self) -> bool:
        return bool(await asyncio.to_thread(self.containers))

    async def check_up(self) -> None:
        """Checks that the project has containers.

        Raises:
            NotRunningError: there are none.
        """
        if not await self.has_containers():
            raise not_running(NetworkDirectory(self.directory))


def is_running(container: Container | None) -> bool:
    """Returns whether the container runs or is about to."""
    return container is not None and container["State"]["Status"] in _RUNNING


# The state of a container.


_PYTHON_ERROR = re.compile(r"[A-Z]\w*(Error|Exception): ")


def unit_of(container: Container) -> Unit:
    """Returns the unit of a container. Reads the log only if the container has exited before."""
    state, restarts = container["State"], int(container.get("RestartCount", 0))
    unit = Unit("stopped", restarts=restarts)
    if is_running(container):
        running, settings = state["Status"] == "running", container["Config"]
        build = ClientBuild(
            engine_version(settings["Labels"]) or "", image=settings["Image"], digest=container["Image"]
        )
        host = str(container["Config"]["Labels"]["com.docker.compose.service"]) if state["Running"] else None
        error = _last_error(container["Id"]) if restarts or not running else None
        unit = Unit("starting" if running else "restarting", error, restarts, build, host)
        if restarts >= FAILED_AFTER:
            error = error or f"its container exited {restarts} times without an error message"
            return replace(unit, state="failed", error=error)
    elif state["Status"] == "exited" and state["ExitCode"] not in (0, 137, 143):
        return replace(unit, state="failed", error=_last_error(container["Id"]))
    elif state.get("Error"):
        return replace(unit, state="failed", error=state["Error"])
    return unit


def _last_error(container: str) -> str | None:
    """Returns the last warning or error in a container's log, if there is one."""
    with contextlib.suppress(RuntimeUnavailableError):
        lines = run(["docker", "logs", "--tail", "20", container], merged=True).splitlines()
        for line in reversed(lines):
            if line.startswith(("error: ", "WARN ", "Fatal: ")) or _PYTHON_ERROR.match(line):
                return line.removeprefix("error: ")
    return None


# The subnet of a Compose project whose containers have fixed addresses.


class ProjectSubnet:
    """Subnet of one project, chosen only once."""

    def __init__(self, project: Project, spec: NetworkSpec) -> None:
        self._project = project
        self._spec = spec
        self._chosen: str | None = None

    def choose(self) -> str:
        """Returns the spec's subnet, or the project's existing subnet, or a free one."""
        if self._spec.compose.subnet:
            return self._spec.compose.subnet
        if self._chosen is None:
            with contextlib.suppress(OSError, ValueError, KeyError, IndexError, TypeError, YAMLError):
                existing = self._rendered()
                usable = bool(self._project.containers_if_any()) or self._overlapping(existing) is None
                if room(existing) >= self._spec.containers and usable:
                    self._chosen = existing
        if self._chosen is None:
            in_use = [*host_subnets(), *docker_subnets().values()]
            self._chosen = choose_subnet(self._project.directory, self._spec.containers, in_use)
        return self._chosen

    def check(self) -> None:
        """Checks that nothing else uses the subnet, before Compose creates the project's network.

        Raises:
            PortError: the subnet is in use.
        """
        subnet = self._rendered()
        overlapping = self._overlapping(subnet)
        if overlapping is not None:
            again = "run `quorumkit up` again: it chooses another subnet"
            change_spec = f"set another compose.subnet in {SPEC_NAME}, then run `quorumkit up` again"
            raise PortError(
                f"compose.subnet: {subnet} overlaps {overlapping}, which this machine uses already",
                hint=change_spec if self._spec.compose.subnet else again,
            )

    def _overlapping(self, subnet: str) -> Subnet | None:
        """Returns the first network on this machine that overlaps the subnet, except the project's own network."""
        taken = docker_subnets()
        own = f"{self._project.name}_quorum"
        others = [network for name, network in taken.items() if name != own]
        routes = host_subnets()
        if own in taken:  # the project's network from an earlier start has a route on this machine too
            routes = [route for route in routes if route != Subnet(subnet)]
        return clash(subnet, [*others, *routes])

    def _rendered(self) -> str:
        """Returns the subnet in the rendered project."""
        return str(self._project.read()["networks"]["quorum"]["ipam"]["config"][0]["subnet"])


def docker_subnets() -> dict[str, Subnet]:
    """Returns the IPv4 subnets of Docker's networks, by the networks' names; none if there is no Docker."""
    with contextlib.suppress(RuntimeUnavailableError):
        names = docker("network", "ls", "--quiet").split()
        if names:
            networks = json.loads(docker("network", "inspect", *names))
            return {
                network.get("Name") or network["name"]: Subnet(subnet)
                for network in networks
                for subnet in _subnets_of(network)
                if subnet and ":" not in subnet
            }
    return {}


def _subnets_of(network: Mapping[str, Any]) -> list[str | None]:
    if "IPAM" in network:
        return [each.get("Subnet") for each in network["IPAM"]["Config"] or ()]
    return [each["subnet"] for each in network.get("subnets") or ()]  # the format of Podman's own command


# Compose identifies projects by name only, and two networks may have the same name.


@contextlib.asynccontextmanager
async def project_lock(project: str) -> AsyncGenerator[None]:
    """Prevents two commands from starting projects of the same name at the same time: the second one then finds the
    first one's containers."""
    path = cache_directory() / "projects" / f"{project}.lock"
    path.parent.mkdir(parents=True, exist_ok=True)
    lock = FileLock(path, thread_local=False)
    while not lock.is_locked:
        with contextlib.suppress(Timeout):
            lock.acquire(blocking=False)
            break
        await asyncio.sleep(LOCK_POLL)
    try:
        yield
    finally:
        lock.release()
