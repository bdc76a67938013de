"""Runs docker, kubectl and other commands, and explains their errors."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import re
import shutil
import subprocess
from asyncio.subprocess import DEVNULL, PIPE, Process
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import Any

from quorumkit.errors import RuntimeUnavailableError
from quorumkit.util.reporting import Progress

COMMAND_TIMEOUT = 120.0
QUICK_TIMEOUT = 15.0
"""Seconds for a quick query while a user waits."""
_PULL_TIMEOUT = 1800.0


def docker(*arguments: str, timeout: float = COMMAND_TIMEOUT, directory: Path | None = None) -> str:
    """Runs a docker command and returns its standard output.

    Raises:
        RuntimeUnavailableError: docker is missing, unreachable or reported an error; the message quotes docker.
    """
    return run(["docker", *arguments], timeout=timeout, directory=directory)


def run(
    command: Sequence[str], *, timeout: float = COMMAND_TIMEOUT, directory: Path | None = None, merged: bool = False
) -> str:
    """Like `docker`, for any command. `merged` adds standard error to the output."""
    try:
        answer = subprocess.run(
            command,
            encoding="utf-8",
            errors="replace",
            timeout=timeout,
            check=False,
            cwd=directory,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT if merged else subprocess.PIPE,
        )
    except FileNotFoundError:
        raise not_on_path(command[0]) from None
    except subprocess.TimeoutExpired:
        raise RuntimeUnavailableError(
            f"{' '.join(command[:3])}: no answer in {timeout:g} s", hint="check the Docker daemon"
        ) from None
    if answer.returncode != 0:
        raise refusal(command, answer.stderr or answer.stdout)
    return answer.stdout


def inspect_image(image: str) -> dict[str, Any] | None:
    """The output of `docker image inspect`; None if the container engine does not have the image.

    Raises:
        RuntimeUnavailableError: the container engine is not reachable.
    """
    try:
        found: dict[str, Any] = json.loads(docker("image", "inspect", image))[0]
    except RuntimeUnavailableError as error:
        if error.message == _IMAGE_MISSING:
            return None
        raise
    return found


def ensure_image(image: str, progress: Progress, *, called: str, missing: str, hint: str) -> dict[str, Any]:
    """Pulls an image if the container engine does not have it, and returns the output of `inspect_image`. `called`
    names the image in messages, `missing` says that it is missing, and `hint` what to do if it cannot be pulled.

    Raises:
        RuntimeUnavailableError: the image is not available.
    """
    found = inspect_image(image)
    if found is None:
        progress(f"pulling {called}")
        try:
            docker("pull", "--quiet", image, timeout=_PULL_TIMEOUT)
        except RuntimeUnavailableError as error:
            raise RuntimeUnavailableError(f"{missing}, and could not be pulled: {error.message}", hint=hint) from None
        found = json.loads(docker("image", "inspect", image))[0]
    return found


_IMAGE_MISSING = "the node image is missing"
_KNOWN_ERRORS = (
    (
        # client/request.go, doRequest
        r"permission denied while trying to connect|docker\.sock.*permission denied",
        "no permission to use the Docker daemon's socket",
        "add yourself to the `docker` group and log in again, or use rootless Docker or Podman",
    ),
    (
        # client/errors.go, errConnectionFailed; the last text is that of Docker 29
        r"cannot connect to the docker daemon|is the docker daemon running|failed to connect to the docker API",
        "the Docker daemon is not running, or DOCKER_HOST points elsewhere",
        "start it: systemctl start docker. Without root, start your user's `docker` or `podman.socket`, and set "
        "DOCKER_HOST to its socket",
    ),
    (
        # libnetwork/ipamapi/contract.go, ErrPoolOverlap
        r"pool overlaps with other one",
        "the network's subnet is in use by another Docker network",
        "`docker network ls` shows them; change compose.subnet in quorumkit.yaml, then `quorumkit init`",
    ),
    (
        # daemon/images/image.go, ErrImageDoesNotExist; distribution/errors.go, notFoundError; the last is Podman's
        r"no such image|pull access denied|manifest unknown|manifest for .* not found|image not known",
        _IMAGE_MISSING,
        "build it: quorumkit image build --dir DIR",
    ),
    (
        # libnetwork/portallocator/portallocator.go, ErrPortAlreadyAllocated; errno 98 (EADDRINUSE)
        r"port is already allocated|address already in use",
        "a port is in use: {line}",
        "run quorumkit down, then quorumkit up: it chooses other ports for nodes. "
        "For the gateway and the dashboard, change ports.gateway and ports.dashboard",
    ),
    (
        # github.com/docker/compose/issues/11742
        r"KeyError: 'ContainerConfig'",
        "docker-compose 1.29 cannot recreate containers on this version of Docker",
        "install the Compose plugin (docker-compose-plugin), and run the command again",
    ),
)
"""Docker's errors that users can resolve: pattern, message and hint. A failed command always exits with code 1, and
only its text has the reason. Paths are those of github.com/moby/moby."""


def refusal(command: Sequence[str], output: str) -> RuntimeUnavailableError:
    """Explains the output of a failed docker command: the error, and a hint if the cause is known."""
    lines = [line.strip() for line in output.splitlines() if line.strip()]
    text = next(
        (line for line in reversed(lines) if "error" in line.lower()), lines[-1] if lines else "no reason given"
    )
    for pattern, message, hint in _KNOWN_ERRORS:
        if re.search(pattern, output, re.IGNORECASE):
            return RuntimeUnavailableError(message.replace("{line}", text), hint=hint)
    return RuntimeUnavailableError(f"{' '.join(command[:2])}: {text}")


@cache
def compose_command() -> tuple[str, ...]:
    """Finds `docker compose` (v2, the plugin), or else the standalone `docker-compose`.

    Raises:
        RuntimeUnavailableError: neither is installed.
    """
    if shutil.which("docker"):
        answer = subprocess.run(["docker", "compose", "version"], capture_output=True, check=False)
        if answer.returncode == 0:
            return ("docker", "compose")
    if shutil.which("docker-compose"):
        return ("docker-compose",)
    missing = "Docker is not on PATH" if not shutil.which("docker") else "Docker has no Compose plugin"
    raise RuntimeUnavailableError(missing, hint=_INSTALL["docker"])


# Environment variables through which users can pass secrets to a command.


MNEMONIC = "QUORUMKIT_MNEMONIC"
"""The mnemonic of developer accounts (BIP-39)."""
PASSPHRASE = "QUORUMKIT_PASSPHRASE"  # noqa: S105 - a variable's name
"""The passphrase of a backup."""


def without_secrets(environment: Mapping[str, str]) -> dict[str, str]:
    """The environment for programs that outlive the command. They do not need these secrets, and other processes may be
    able to read their environment."""
    return {name: value for name, value in environment.items() if name not in (MNEMONIC, PASSPHRASE)}


# Asynchronous commands. Every started command is ended by its caller.


_INSTALL = {
    "kubectl": "install kubectl: https://kubernetes.io/docs/tasks/tools/",
    "helm": "install Helm: https://helm.sh/docs/intro/install/",
    "docker": "install Docker Engine with the Compose plugin (docker-compose-plugin), or Podman with podman-docker and "
    "docker-compose 2 or newer",
}


async def start(
    command: Sequence[str],
    *,
    stdin: int = DEVNULL,
    stdout: int = PIPE,
    stderr: int = PIPE,
    directory: Path | None = None,
    variables: Mapping[str, str] | None = None,
) -> Process:
    """Starts a command, with `variables` in addition to this process's environment. The caller must call `end`.

    Raises:
        RuntimeUnavailableError: the program is not installed.
    """
    environment = {**os.environ, **variables} if variables else None
    try:
        return await asyncio.create_subprocess_exec(
            *command, stdin=stdin, stdout=stdout, stderr=stderr, cwd=directory, env=environment
        )
    except OSError:
        raise not_on_path(command[0]) from None


async def end(process: Process) -> None:
    """Terminates a command if it still runs, and waits until it has exited."""
    if process.returncode is None:
        with contextlib.suppress(ProcessLookupError):
            process.terminate()
        await process.wait()


@contextlib.asynccontextmanager
async def running(process: Process) -> AsyncIterator[Process]:
    """Terminates a command from `start` at the end of the block, if it still runs."""
    try:
        yield process
    finally:
        await end(process)


async def output_of(
    command: Sequence[str],
    *,
    stdin: bytes | None = None,
    directory: Path | None = None,
    explain: Callable[[Sequence[str], str], RuntimeUnavailableError] = refusal,
) -> str:
    """Runs a command and returns its standard output. Ctrl-C ends it. `explain` converts its error output to an error.

    Raises:
        RuntimeUnavailableError: the command is missing or failed.
    """
    async with running(await start(command, stdin=DEVNULL if stdin is None else PIPE, directory=directory)) as process:
        output, errors = await process.communicate(stdin)
    if process.returncode != 0:
        raise explain(command, errors.decode("utf-8", "replace"))
    return output.decode("utf-8", "replace")


def not_on_path(program: str) -> RuntimeUnavailableError:
    return RuntimeUnavailableError(f"{program} is not on PATH", hint=_INSTALL.get(program, "see `quorumkit doctor`"))


def reason_in(stderr: bytes) -> str:
    """The error of a failed command: the last line that it wrote to standard error."""
    lines = [
        line
        for line in stderr.decode("utf-8", "replace").strip().splitlines()
        if not line.startswith("command terminated with")  # added by `kubectl exec`, after the command's own output
    ]
    return lines[-1] if lines else "no reason given"
