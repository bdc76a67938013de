"""Explanations for errors of the container engine."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from quorumkit.errors import RuntimeUnavailableError
from quorumkit.util.commands import compose_command, inspect_image, refusal, run

SEEN = [
    (
        "failed to connect to the docker API at unix:///nowhere.sock; check if the path is correct and if the daemon "
        "is running: dial unix /nowhere.sock: connect: no such file or directory",
        "daemon is not running",
        "podman.socket",
    ),
    ("Error: inspecting object: quorumkit/node:1: image not known", "image is missing", "quorumkit image build"),
    ("KeyError: 'ContainerConfig'", "1.29 cannot recreate", "docker-compose-plugin"),
    (
        "permission denied while trying to connect to the Docker daemon socket at unix:///var/run/docker.sock: Get "
        '"http://%2Fvar%2Frun%2Fdocker.sock/v1.41/containers/json": dial unix /var/run/docker.sock: connect: '
        "permission denied",
        "no permission",
        "`docker` group",
    ),
    (
        "Cannot connect to the Docker daemon at unix:///nowhere.sock. Is the docker daemon running?",
        "daemon is not running",
        "systemctl start docker",
    ),
    (
        "failed to create network x_quorum: Error response from daemon: Pool overlaps with other one on this address "
        "space",
        "subnet is in use",
        "compose.subnet",
    ),
    ("Error response from daemon: No such image: quorumkit/node:1", "image is missing", "quorumkit image build"),
    (
        "Error response from daemon: pull access denied for quorumkit/node, repository does not exist",
        "image is missing",
        "quorumkit image build",
    ),
    (
        "Error response from daemon: driver failed programming external connectivity on endpoint x: Bind for "
        "127.0.0.1:8545 failed: port is already allocated",
        "127.0.0.1:8545",
        "other ports",
    ),
    (
        "Error starting userland proxy: listen tcp4 127.0.0.1:8545: bind: address already in use",
        "127.0.0.1:8545",
        "other ports",
    ),
]


@pytest.mark.parametrize(("expected", "message", "hint"), SEEN)
def test_known_error_gets_a_hint(expected: str, message: str, hint: str) -> None:
    error = refusal(["docker", "compose", "up"], f" Network x  Creating\n{expected}\n")
    assert message in error.message
    assert error.hint is not None and hint in error.hint
    assert "\n" not in error.message


def test_unknown_error_quotes_its_last_line() -> None:
    error = refusal(["docker", "compose", "up"], "Container x  Creating\nError: odd thing\nContainer y  Created\n")
    assert error.message == "docker compose: Error: odd thing"
    assert refusal(["docker", "ps"], "").message == "docker ps: no reason given"


def test_only_an_image_that_does_not_exist_is_missing(programs: Callable[..., None]) -> None:
    programs("docker", "echo 'Error response from daemon: No such image: x:1' >&2; exit 1")
    assert inspect_image("x:1") is None
    programs("docker", "echo 'error getting credentials: missing helper' >&2; exit 1")
    with pytest.raises(RuntimeUnavailableError, match="missing helper"):
        inspect_image("x:1")


def test_missing_command() -> None:
    with pytest.raises(RuntimeUnavailableError, match="no-such-docker is not on PATH") as error:
        run(["no-such-docker", "ps"])
    assert "quorumkit doctor" in str(error.value.hint)


def test_hanging_command() -> None:
    with pytest.raises(RuntimeUnavailableError, match=r"sleep 60: no answer in 0\.1 s"):
        run(["sleep", "60"], timeout=0.1)


def test_failed_command_is_quoted() -> None:
    with pytest.raises(RuntimeUnavailableError, match="daemon is not running"):
        run(["sh", "-c", "echo 'Cannot connect to the Docker daemon at x' >&2; exit 1"])


def test_plugin_is_preferred(programs: Callable[..., None]) -> None:
    programs("docker", "exit 0")
    programs("docker-compose", "exit 0")
    assert compose_command() == ("docker", "compose")


def test_standalone_compose_is_the_fallback(programs: Callable[..., None]) -> None:
    programs("docker", "exit 1")
    programs("docker-compose", "exit 0")
    assert compose_command() == ("docker-compose",)


@pytest.mark.parametrize(("names", "message"), [([], "Docker is not on PATH"), (["docker"], "no Compose plugin")])
def test_missing_compose_is_reported(names: list[str], message: str, programs: Callable[..., None]) -> None:
    for name in names:
        programs(name, 1)
    with pytest.raises(RuntimeUnavailableError, match=message) as error:
        compose_command()
    assert "docker-compose-plugin" in str(error.value.hint) and "1.29" not in str(error.value.hint)
