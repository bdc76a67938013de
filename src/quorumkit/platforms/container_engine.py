"""Asks the container engine what it is, and says what a network cannot do on it.

The command `docker` may lead to Docker Engine or to Podman, either of which may run without root, or in a virtual
machine. With the package podman-docker, the command is Podman's own, and describes the engine in another format.
"""

from __future__ import annotations

import json
import platform
import re
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from quorumkit.errors import RuntimeUnavailableError
from quorumkit.model.spec import NetworkSpec
from quorumkit.util.commands import COMMAND_TIMEOUT, docker

_ROOTLESS_HOST_NETWORK = (29, 5)
"""Before this version, the "host" network of rootless Docker is a private one, which nobody else can reach."""

NO_LIMITS = (
    "the container engine ignores compose.memory and compose.pids",
    "it needs the memory controller of control groups; without root, those of version 2",
)
"""Text and advice for an engine that enforces no limits."""


@dataclass(frozen=True)
class ContainerEngine:
    """Properties of a container engine. The defaults are those of Docker Engine as root."""

    product: str = "Docker"
    version: str = ""
    platform: str = ""
    """System and processor, such as `linux/amd64`."""
    is_rootless: bool = False
    is_in_virtual_machine: bool = False
    needs_labels: bool = False
    """Whether SELinux may keep a container from mounted files that have no label for containers."""
    enforces_limits: bool = True

    def __str__(self) -> str:
        return f"{'rootless ' if self.is_rootless else ''}{self.product} {self.version}".rstrip()

    @property
    def is_podman(self) -> bool:
        return self.product == "Podman"

    @property
    def has_host_network(self) -> bool:
        """Whether a container can use this machine's addresses and ports."""
        is_old = tuple(map(int, re.findall(r"\d+", self.version)[:2])) < _ROOTLESS_HOST_NETWORK
        return not self.is_in_virtual_machine and not (self.is_rootless and not self.is_podman and is_old)

    def user_for(self, owner: tuple[int, int]) -> str:
        """Returns UID:GID for a container that uses the files of this user and group. A rootless engine shows its user
        as user 0, who has no more rights on this machine for it."""
        return "0:0" if self.is_rootless else "{}:{}".format(*owner)

    def check(self, spec: NetworkSpec) -> None:
        """Raises `RuntimeUnavailableError` if the engine cannot run this network."""
        if spec.member and not self.has_host_network:
            raise RuntimeUnavailableError(
                f"a member's container needs this machine's network, which {self} cannot give it",
                hint="use the runtime `process`; or, on Linux, Podman, Docker as root, or rootless Docker from 29.5 on",
            )
        if self.is_in_virtual_machine and spec.identities == "generated":
            raise RuntimeUnavailableError(
                f"{self} runs in a virtual machine, so the nodes cannot have their sockets in the network's directory",
                hint="use the runtime `process`, or create a network with --exchange, whose nodes have volumes",
            )


def ask_engine(*, timeout: float = COMMAND_TIMEOUT) -> ContainerEngine:
    """Returns the engine that the command `docker` leads to.

    Raises:
        RuntimeUnavailableError: the engine does not answer.
    """

    def ask(question: str) -> Any:
        return json.loads(docker(question, "--format={{json .}}", timeout=timeout))

    try:
        # `version` comes first, because some releases of `info` succeed without an engine.
        version, info = ask("version"), ask("info")
        return _from_podman_command(info) if "host" in info else _from_docker_command(version["Server"], info)
    except (ValueError, LookupError, TypeError):
        raise RuntimeUnavailableError(
            "docker info: the answer is neither Docker's nor Podman's", hint="check what `docker info` prints"
        ) from None


def expected_engine() -> ContainerEngine:
    """Returns the same as `ask_engine`, or this system's usual engine if none answers: `init` works without Docker."""
    try:
        return ask_engine()
    except RuntimeUnavailableError:
        return ContainerEngine(is_in_virtual_machine=sys.platform != "linux")


def _from_docker_command(server: dict[str, Any], info: dict[str, Any]) -> ContainerEngine:
    is_podman = any(each["Name"] == "Podman Engine" for each in server.get("Components") or ())
    is_desktop = info["OperatingSystem"].startswith("Docker Desktop")
    # Podman 4.3 lists neither `rootless` nor `selinux` here. It ignores labels on a machine without SELinux.
    options = {option.partition(",")[0].removeprefix("name=") for option in info.get("SecurityOptions") or ()}
    is_rootless = "rootless" in options or (is_podman and _belongs_to_a_user(Path(info["DockerRootDir"])))
    return ContainerEngine(
        "Podman" if is_podman else "Docker Desktop's engine" if is_desktop else "Docker",
        server["Version"],
        f"{server['Os']}/{server['Arch']}",
        is_rootless=is_rootless,
        # In WSL, Docker Desktop shares our kernel, and with it our sockets.
        is_in_virtual_machine=sys.platform != "linux" or (is_desktop and info["KernelVersion"] != platform.release()),
        needs_labels=is_podman or "selinux" in options,
        enforces_limits=info["MemoryLimit"] and not (is_rootless and info.get("CgroupVersion") == "1"),
    )


def _from_podman_command(info: dict[str, Any]) -> ContainerEngine:
    host = info["host"]
    return ContainerEngine(
        "Podman",
        info["version"]["Version"],
        f"{host['os']}/{host['arch']}",
        is_rootless=host["security"]["rootless"],
        is_in_virtual_machine=sys.platform != "linux",
        needs_labels=True,
        enforces_limits="memory" in (host["cgroupControllers"] or ()),
    )


def _belongs_to_a_user(storage: Path) -> bool:
    try:
        return storage.stat().st_uid != 0
    except OSError:
        return False
