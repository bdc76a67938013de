"""Describes the Go programs that Quorumkit builds, and reads their source."""

from __future__ import annotations

import platform
import sys
from collections.abc import Iterator
from dataclasses import dataclass, replace
from importlib.resources import files
from importlib.resources.abc import Traversable
from pathlib import Path

from quorumkit.util.files import cache_directory

EARLIER_SUMS = "go.sum.earlier"
"""File beside go.sum with the checksums of earlier versions that networks still run. `go mod tidy` would remove them
from go.sum."""
GO_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
"""Go's and Docker's names of processors, by the names that Linux and Python wheels use."""


@dataclass(frozen=True)
class GoProfile:
    """A CPU profile in a Go module, for which the compiler optimises. Programs built with the same profile share
    compiled packages."""

    module: str
    file: str
    """Path in the module."""
    pins: str
    """The Python package with a `go.mod` and `go.sum` that pin the module."""


@dataclass(frozen=True)
class GoProgram:
    """A Go program with the exact source that it is built from."""

    name: str
    """File name of the program."""
    title: str
    """Name of the program in messages."""
    version: str
    """`module` pins the version that Quorumkit ships, and all its dependencies; see `require_version` for others."""
    package: str
    """Go import path of the program."""
    module: str
    """Python package with `go.mod`, `go.sum` and a Go file that imports `package`."""
    packages: int
    """Number of packages that a build with an empty cache compiles, including the standard library."""
    room: int
    """Disk space that a build with empty caches needed, in bytes."""
    oldest_go: tuple[int, int]
    """Oldest version of Go that can build the program."""
    ldflags: str = "-s -w"
    faster_with_c: bool = False
    """Whether some parts have a faster C version, which is used if there is a C compiler."""
    packages_after_client: int | None = None
    """Number of packages left to compile after its client has been built; None for a client itself."""
    profile: GoProfile | None = None
    source: str | None = None
    """Python package with the program's Go files, for programs that belong to Quorumkit; `package` is `.` then."""
    machine: str | None = None
    """Processor of the Linux system that the program is cross-compiled for; None if it is built for this machine."""

    def for_linux(self, machine: str) -> GoProgram:
        """Returns the same program for Linux on that processor, such as `aarch64`."""
        return replace(self, machine=None if is_this_machine(machine) else machine)

    @property
    def go_module(self) -> str:
        """Path of the Go module that has the program."""
        return self.package.partition("/cmd/")[0]

    @property
    def path(self) -> Path:
        """Path of the built program in the cache."""
        return program_path(self.name, self.version, machine=self.machine)


def program_path(name: str, version: str, sha256: str = "", *, machine: str | None = None) -> Path:
    """Returns the path of a program in the cache. The path of a program built here has no digest, so that the program
    is found whatever flags it was built with."""
    build = f"-{sha256[:12]}" if sha256 else ""
    folder = f"engines-linux-{machine}" if machine else "engines"
    return cache_directory() / folder / f"{name}-{version}{build}" / name


def is_this_machine(machine: str) -> bool:
    """Returns whether this machine is Linux on that processor."""
    return sys.platform == "linux" and platform.machine() == machine


def source_of(program: GoProgram) -> dict[str, bytes]:
    """Returns the source files of a program by their path, without the modules that they import."""
    found = {each.name: each.read_bytes() for each in files(program.module).iterdir() if each.name[:3] == "go."}
    return found | dict(_go_files(files(program.source or program.module)))


def write_source(program: GoProgram, folder: Path) -> None:
    """Writes the source files of a program into `folder`, where Go can build and test them."""
    source = source_of(program)
    source["go.sum"] += source.pop(EARLIER_SUMS, b"")
    for name, content in source.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(content)


def _go_files(folder: Traversable, path: str = "") -> Iterator[tuple[str, bytes]]:
    for each in folder.iterdir():
        if each.is_dir():
            yield from _go_files(each, f"{path}{each.name}/")
        elif each.name.endswith(".go"):
            yield path + each.name, each.read_bytes()
