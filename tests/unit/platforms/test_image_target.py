"""The node image gets clients for the Docker engine's system and processor."""

from __future__ import annotations

import os
import platform
import sys
from pathlib import Path

import pytest

from quorumkit.errors import EngineError, RuntimeUnavailableError
from quorumkit.model.spec_file import parse_spec
from quorumkit.platforms import image_target
from quorumkit.platforms.container_engine import ContainerEngine
from quorumkit.util.reporting import silent

SPEC = parse_spec({"name": "bank"})
FAKE_GO = """#!/bin/sh
test "$1" = env && echo go1.26.8 && exit
test "$1" = mod && exit
test "$1" = list && echo "$3 v0.40.0" && exit
while test "$1" != -o; do shift; done
echo "$GOOS/$GOARCH cgo=$CGO_ENABLED cc=$CC" > "$2"
"""


@pytest.fixture(autouse=True)
def programs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The only folder on PATH. Its `go` writes the target of a build into the built program."""
    folder = tmp_path / "bin"
    folder.mkdir()
    (folder / "go").write_text(FAKE_GO)
    (folder / "go").chmod(0o755)
    monkeypatch.setenv("PATH", str(folder))
    monkeypatch.setenv("QUORUMKIT_CACHE", str(tmp_path / "cache"))
    for name in os.environ.keys() & {"GOOS", "GOARCH", "CC", "DOCKER_DEFAULT_PLATFORM"}:
        monkeypatch.delenv(name)
    monkeypatch.setattr(platform, "machine", lambda: "x86_64")
    return folder


def targets(machine: str) -> set[str]:
    binary = image_target.install_clients(SPEC, machine, None, silent)
    return {each.path.read_text().strip() for each in (binary, *binary.helpers.values())}


@pytest.mark.parametrize(("engine", "machine"), [("linux/amd64", "x86_64"), ("linux/arm64", "aarch64")])
def test_machine_is_that_of_the_docker_engine(engine: str, machine: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(image_target, "ask_engine", lambda: ContainerEngine(platform=engine))
    assert image_target.image_machine() == machine


def test_default_platform_takes_precedence(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DOCKER_DEFAULT_PLATFORM", "linux/arm64/v8")
    assert image_target.image_machine() == "aarch64"


def test_windows_containers_are_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(image_target, "ask_engine", lambda: ContainerEngine(platform="windows/amd64"))
    with pytest.raises(RuntimeUnavailableError, match="windows/amd64"):
        image_target.image_machine()


def test_cross_compiled_clients_are_cached_apart_from_native_clients() -> None:
    assert targets("aarch64") == {"linux/arm64 cgo=0 cc=aarch64-linux-gnu-gcc"}
    assert targets("x86_64") == {"/ cgo=0 cc="}
    assert targets("aarch64") == {"linux/arm64 cgo=0 cc=aarch64-linux-gnu-gcc"}


def test_cross_compiler_for_c_is_used(programs: Path) -> None:
    (programs / "aarch64-linux-gnu-gcc").write_text("#!/bin/sh\n")
    (programs / "aarch64-linux-gnu-gcc").chmod(0o755)
    assert "linux/arm64 cgo=1 cc=aarch64-linux-gnu-gcc" in targets("aarch64")


def test_macos_builds_for_linux_on_the_same_processor(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "platform", "darwin")
    assert targets("x86_64") == {"linux/amd64 cgo=0 cc=x86_64-linux-gnu-gcc"}


def test_clients_that_cannot_be_cross_compiled_are_refused(programs: Path) -> None:
    goquorum = parse_spec({"name": "bank", "engine": {"kind": "goquorum"}})
    for spec, override in ((SPEC, programs / "geth"), (goquorum, None)):
        with pytest.raises(EngineError, match="cannot go into an image for Linux on aarch64"):
            image_target.install_clients(spec, "aarch64", override, silent)
