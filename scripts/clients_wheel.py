"""Builds the wheel quorumkit-clients: geth for each consensus kind, CometBFT and the JSON-RPC server, ready to run.

    make clients                       # for this machine's processor, into dist
    make clients MACHINE=aarch64
    .venv/bin/python scripts/clients_wheel.py [--machine aarch64] [DIRECTORY]

Takes the programs from the user's cache, and compiles the missing programs. Needs Go and a C compiler; for another
processor Debian's cross-compiler, such as the packages gcc-aarch64-linux-gnu and libc6-dev-arm64-cross.
"""

from __future__ import annotations

import argparse
import json
import os
import platform
import re
import struct
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from quorumkit import __version__
from quorumkit.engines.base import Binary
from quorumkit.engines.bft.install import COMETS, GETH
from quorumkit.engines.binaries import CLIENTS_LIST, CLIENTS_PACKAGE, go_modules, packaged_name
from quorumkit.engines.clique.install import GETH as CLIQUE_GETH
from quorumkit.engines.geth_common.install import SERVER
from quorumkit.engines.go_build import build
from quorumkit.engines.go_cache import lacks_c, read_kept
from quorumkit.engines.go_flags import c_compiler, links_c
from quorumkit.engines.go_program import GO_ARCHITECTURES, GoProgram, write_source
from quorumkit.errors import EngineError
from quorumkit.util.files import to_json
from quorumkit.util.reporting import silent

ROOT = Path(__file__).resolve().parent.parent
VERSION = __version__.partition("+")[0]

PROGRAMS = {
    **{
        geth: ("GPL-3.0-or-later", f"https://github.com/ethereum/go-ethereum/tree/v{geth.version}, unmodified")
        for geth in (GETH, CLIQUE_GETH)
    },
    **{
        comet: ("Apache-2.0", f"https://github.com/cometbft/cometbft/tree/v{comet.version}, unmodified")
        for comet in COMETS
    },
    SERVER: (
        "MIT, with parts of go-ethereum: LGPL-3.0-or-later",
        f"`quorumkit/engines/rpc_module` in the package quorumkit {VERSION}",
    ),
}
"""Each program's licence, and the place of its source code."""

_LICENCE_FILE = re.compile(r"(licen[cs]e|copying|notice|patents|copyright)([.-].*)?", re.IGNORECASE)
_MACHINES = {62: "x86_64", 183: "aarch64"}
"""Machines by their number in an ELF header, as wheel tags name them."""
_INTERPRETER = 3
"""Type of the ELF program header that names the dynamic linker."""

_PROJECT = f"""\
[build-system]
requires = ["hatchling"]
build-backend = "hatchling.build"

[project]
name = "quorumkit-clients"
version = "{VERSION}"
description = "geth and CometBFT, ready to run for Quorumkit"
readme = "README.md"
license = "GPL-3.0-or-later AND LGPL-3.0-or-later AND Apache-2.0 AND MIT"
license-files = ["LICENSES.txt"]
requires-python = ">=3.11"

[tool.hatch.build.hooks.custom]
"""
_HOOK = """\
from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class TagHook(BuildHookInterface):
    def initialize(self, version, build_data):
        build_data |= {{"pure_python": False, "tag": "{tag}"}}
"""
_README = """\
# quorumkit-clients {version}

The clients that Quorumkit {version} runs, ready for Linux on {machine}. Install this package next to `quorumkit`, and
nothing has to be compiled.

{programs}

The programs were built with {go} and are linked statically, some with the GNU C library {libc}
(LGPL-2.1-or-later). Without this package Quorumkit builds them from the same source. `LICENSES.txt` has the licences of
all modules in them.

## Modules

Checksums are those of `go.sum`.
"""


@dataclass(frozen=True)
class SourceModule:
    """A Go module that a program was built from, in Go's module cache."""

    name: str
    """Path and version."""
    checksum: str
    """As in `go.sum`."""
    folder: Path


def build_clients(folder: Path, machine: str = platform.machine()) -> Path:
    """Builds the wheel for Linux on that processor into `folder`.

    Raises:
        EngineError: a program cannot be built, or not as it should be in the wheel.
        subprocess.CalledProcessError: Go or Hatchling failed.
    """
    programs = [program.for_linux(machine) for program in PROGRAMS]
    _check_c_compiler(programs[0])
    build(programs, silent)
    binaries = {program: _built(program.for_linux(machine)) for program in PROGRAMS}
    modules = {program: source_modules(program, binary.path) for program, binary in binaries.items()}
    with tempfile.TemporaryDirectory(prefix="quorumkit-clients-") as project:
        write_project(Path(project), binaries, modules, [*toolchain_licences(), *c_library_licences()])
        command = [sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", str(folder.absolute())]
        subprocess.run(command, cwd=project, check=True, stdout=subprocess.DEVNULL, timeout=600)
    (wheel,) = folder.glob(f"{CLIENTS_PACKAGE}-{VERSION}-*_{machine}.whl")
    return wheel


def _check_c_compiler(program: GoProgram) -> None:
    """Fails before a build that would take minutes and give slow programs."""
    with tempfile.TemporaryDirectory() as folder:
        if links_c(Path(folder), program.machine):
            return
    packages = "gcc and libc6-dev"
    if machine := program.machine:
        packages = f"gcc-{machine.replace('_', '-')}-linux-gnu and libc6-dev-{GO_ARCHITECTURES[machine]}-cross"
    raise EngineError(
        f"{c_compiler(program.machine)} is missing, or cannot link static programs", hint=f"install {packages}"
    )


def _built(program: GoProgram) -> Binary:
    """Returns the program that was built here, not one from an installed package."""
    binary = read_kept(program.path)
    if binary is None:
        raise EngineError(
            f"{program.title} is not in the cache", hint="try again without the package quorumkit-clients"
        )
    if lacks_c(program, binary):
        raise EngineError(
            f"{program.title} was built without a C compiler, so it is slow",
            hint=f"remove {binary.path.parent}, and try again",
        )
    return binary


def write_project(
    project: Path,
    binaries: Mapping[GoProgram, Binary],
    modules: Mapping[GoProgram, Sequence[SourceModule]],
    further_licences: Sequence[tuple[str, str]],
) -> None:
    """Writes what Hatchling makes the wheel from. `further_licences`: name and text of each.

    Raises:
        EngineError: a program needs shared libraries, or the programs are for different machines.
    """
    machines = {machine_of(binary.path) for binary in binaries.values()}
    if len(machines) != 1:
        raise EngineError(f"the programs are for different machines: {', '.join(sorted(machines))}")
    (machine,) = machines
    # They need no C library, so both kinds of Linux distributions are named.
    tag = f"py3-none-manylinux_2_17_{machine}.manylinux2014_{machine}.musllinux_1_1_{machine}"
    package = project / CLIENTS_PACKAGE
    (package / "bin").mkdir(parents=True)
    for program, binary in binaries.items():
        target = package / "bin" / packaged_name(program.name, program.version)
        target.write_bytes(binary.path.read_bytes())
        target.chmod(0o755)
    listed = {packaged_name(program.name, program.version): each.sha256 for program, each in binaries.items()}
    (package / CLIENTS_LIST).write_bytes(to_json({"version": VERSION, "programs": listed}))
    (package / "__init__.py").write_text('"""Clients for Quorumkit, in `bin`."""\n', encoding="utf-8")
    (project / "pyproject.toml").write_text(_PROJECT, encoding="utf-8")
    (project / "hatch_build.py").write_text(_HOOK.format(tag=tag), encoding="utf-8")
    (project / "README.md").write_text(_readme(binaries, modules, machine), encoding="utf-8")
    (project / "LICENSES.txt").write_text(_licences(modules, further_licences), encoding="utf-8")


def machine_of(program: Path) -> str:
    """Returns the machine that a static program is for.

    Raises:
        EngineError: it is no program for Linux on a known 64-bit machine, or needs shared libraries.
    """
    content = program.read_bytes()[:4096]
    if content[:6] != b"\x7fELF\x02\x01" or (number := struct.unpack_from("<H", content, 18)[0]) not in _MACHINES:
        raise EngineError(f"{program}: not a program for Linux on {' or '.join(_MACHINES.values())}")
    start, size, count = *struct.unpack_from("<Q", content, 32), *struct.unpack_from("<HH", content, 54)
    if any(struct.unpack_from("<I", content, start + size * each)[0] == _INTERPRETER for each in range(count)):
        raise EngineError(f"{program}: not static: it needs shared libraries that a user may lack")
    return _MACHINES[number]


def source_modules(program: GoProgram, binary: Path) -> list[SourceModule]:
    """Returns the modules that a program was built from, and fetches those that are missing in Go's module cache.

    Raises:
        subprocess.CalledProcessError: a module cannot be fetched, or is not the one that `go.sum` names.
    """
    linked = [f"{each.path}@{each.version}" for each in go_modules(binary) if each.version.startswith("v")]
    with tempfile.TemporaryDirectory() as folder:
        write_source(program, Path(folder))
        listed = _go("mod", "download", "-json", *linked, folder=folder)
    return [
        SourceModule(f"{each['Path']} {each['Version']}", each["Sum"], Path(each["Dir"])) for each in _documents(listed)
    ]


def _go(*arguments: str, folder: str | None = None) -> str:
    environment = os.environ | {"GOFLAGS": "-mod=readonly", "GOWORK": "off"}
    done = subprocess.run(["go", *arguments], cwd=folder, env=environment, check=True, capture_output=True, text=True)
    return done.stdout


def _documents(text: str) -> Iterator[dict[str, str]]:
    """Reads JSON objects that follow each other."""
    while text := text.lstrip():
        document, end = json.JSONDecoder().raw_decode(text)
        yield document
        text = text[end:]


def toolchain_licences() -> list[tuple[str, str]]:
    """Returns the licence of Go's standard library."""
    root = Path(_go("env", "GOROOT").strip())
    return [("Go's standard library", (root / "LICENSE").read_text(encoding="utf-8"))]


def c_library_licences() -> list[tuple[str, str]]:
    """Returns the licences of the C library, as Debian and Ubuntu have them."""
    paths = [Path("/usr/share/doc/libc6-dev/copyright"), Path("/usr/share/common-licenses/LGPL-2.1")]
    return [(f"GNU C library ({path.name})", path.read_text(encoding="utf-8")) for path in paths]


def _readme(
    binaries: Mapping[GoProgram, Binary], modules: Mapping[GoProgram, Sequence[SourceModule]], machine: str
) -> str:
    rows = ["| program | version | licence | source | SHA-256 |", "| --- | --- | --- | --- | --- |"]
    for program, binary in binaries.items():
        licence, source = PROGRAMS[program]
        rows.append(f"| `{program.name}` | {program.version} | {licence} | {source} | `{binary.sha256}` |")
    go = {each.version for binary in binaries.values() for each in go_modules(binary.path) if each.path == "stdlib"}
    text = _README.format(
        version=VERSION,
        machine=machine,
        programs="\n".join(rows),
        libc=platform.libc_ver()[1],
        go=" and ".join(f"Go {version}" for version in sorted(go)) or "Go",
    )
    for program, used in modules.items():
        lines = [f"    {module.name} {module.checksum}" for module in used]
        text += "\n".join(["", f"### {program.name} {program.version}", "", *lines, ""])
    return text


def _licences(modules: Mapping[GoProgram, Sequence[SourceModule]], further: Sequence[tuple[str, str]]) -> str:
    """Joins the licences: each text once, below the names of all that it applies to."""
    names: dict[str, list[str]] = {}
    for module in dict.fromkeys(each for used in modules.values() for each in used):
        found = [path for path in sorted(module.folder.rglob("*")) if _is_licence(path)]
        for path in found:
            text = path.read_text(encoding="utf-8", errors="replace").replace("\r\n", "\n")
            names.setdefault(text, []).append(f"{module.name}: {path.relative_to(module.folder)}")
        if not found:
            names.setdefault("The module has no licence file. Its source files name the licence.\n", []).append(
                module.name
            )
    for name, text in further:
        names.setdefault(text, []).append(name)
    line = "=" * 80
    return "\n".join("\n".join([line, *applies, line, "", text]) for text, applies in names.items())


def _is_licence(path: Path) -> bool:
    return _LICENCE_FILE.fullmatch(path.name) is not None and path.suffix != ".go" and path.is_file()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("directory", nargs="?", type=Path, default=ROOT / "dist")
    parser.add_argument("--machine", choices=sorted(GO_ARCHITECTURES), default=platform.machine())
    arguments = parser.parse_args()
    arguments.directory.mkdir(parents=True, exist_ok=True)
    try:
        wheel = build_clients(arguments.directory, arguments.machine)
    except EngineError as error:
        sys.exit(f"error: {error.message}\n{error.hint or ''}")
    print(f"{wheel}: {wheel.stat().st_size / 1e6:.0f} MB")


if __name__ == "__main__":
    main()
