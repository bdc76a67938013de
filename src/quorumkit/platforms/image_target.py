"""Finds the processor that the node image is built for, and installs the clients for it.

The Docker engine may run on another system or processor than this program: in a virtual machine on macOS, or on another
host.
"""

from __future__ import annotations

import os
from pathlib import Path

from quorumkit.engines.base import Binary
from quorumkit.engines.binaries import GoInstaller, installer_for
from quorumkit.engines.go_program import GO_ARCHITECTURES, is_this_machine
from quorumkit.errors import EngineError, RuntimeUnavailableError
from quorumkit.model.spec import NetworkSpec
from quorumkit.platforms.container_engine import ContainerEngine, ask_engine
from quorumkit.util.reporting import Progress

_MACHINES = {architecture: machine for machine, architecture in GO_ARCHITECTURES.items()}


def image_machine(engine: ContainerEngine | None = None) -> str:
    """Returns the processor that Docker builds images for, such as `aarch64`. Asks the engine unless it is given.

    Raises:
        RuntimeUnavailableError: the Docker engine does not answer, or does not run Linux containers.
    """
    platform = os.environ.get("DOCKER_DEFAULT_PLATFORM") or (engine or ask_engine()).platform
    system, _, rest = platform.strip().lower().partition("/")
    architecture = rest.partition("/")[0]
    if system != "linux" or not architecture:
        raise RuntimeUnavailableError(
            f"Docker builds images for {platform.strip()}, and the node image needs a platform such as linux/amd64",
            hint="switch Docker to Linux containers, and check DOCKER_DEFAULT_PLATFORM",
        )
    return _MACHINES.get(architecture, architecture)


def install_clients(spec: NetworkSpec, machine: str, override: Path | None, progress: Progress) -> Binary:
    """Returns the spec's client and its helper programs for Linux on that processor. `override` is a client that the
    user selected.

    Raises:
        EngineError: the client is not available for that processor.
    """
    engine = spec.engine
    installer = installer_for(spec)
    if not is_this_machine(machine):
        # A selected or copied client is checked by running it here, so it cannot be a program for another machine.
        selected = override or next((each for each in engine.cometbft if "/" in each), None)
        if selected or not isinstance(installer, GoInstaller):
            raise EngineError(
                f"{selected or engine.kind}: cannot go into an image for Linux on {machine}, which this machine is not",
                hint=f"build the image on Linux on {machine}; only clients built from source can be cross-compiled",
            )
        installer = installer.for_linux(machine)
    return installer.install(engine.version, override=override, image=engine.image, progress=progress)
