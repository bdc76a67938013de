"""The wheel quorumkit-clients, built from small fake programs."""

from __future__ import annotations

import json
import struct
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

import clients_wheel
from clients_wheel import PROGRAMS, SourceModule, machine_of, write_project
from quorumkit.engines.base import Binary
from quorumkit.engines.geth_common.install import SERVER
from quorumkit.errors import EngineError
from quorumkit.util.files import sha256_of

X86_64, ARM64 = 62, 183
LOADED, INTERPRETER = 1, 3


def elf(path: Path, machine: int = X86_64, segment: int = LOADED) -> Path:
    """Writes the beginning of a program for Linux, with one program header."""
    header = bytearray(b"\x7fELF\x02\x01".ljust(64, b"\0"))
    struct.pack_into("<H", header, 18, machine)
    struct.pack_into("<Q", header, 32, 64)
    struct.pack_into("<HH", header, 54, 56, 1)
    path.write_bytes(header + struct.pack("<I", segment).ljust(56, b"\0") + path.name.encode())
    return path


def project(folder: Path) -> None:
    """Writes a project with fake programs, each built from one module."""
    module = folder / "module"
    module.mkdir()
    (module / "COPYING").write_text("Copy it.\n")
    (module / "licences.go").write_text("no licence\n")
    binaries = {
        each: Binary(path := elf(folder / f"{each.name}-{each.version}"), each.version, sha256_of(path))
        for each in PROGRAMS
    }
    modules = {each: [SourceModule("example/module v1.2.3", "h1:abc=", module)] for each in PROGRAMS}
    write_project(folder / "project", binaries, modules, [("the C library", "Copy that, too.\n")])


def pack(folder: Path, target: str) -> Path:
    command = [sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", str(folder / target)]
    subprocess.run(command, cwd=folder / "project", check=True, capture_output=True)
    (wheel,) = (folder / target).glob("*.whl")
    return wheel


def test_wheel_has_executable_programs_and_their_licences(tmp_path: Path) -> None:
    project(tmp_path)
    wheel = pack(tmp_path, "one")
    machine = "manylinux_2_17_x86_64.manylinux2014_x86_64.musllinux_1_1_x86_64"
    assert wheel.name == f"quorumkit_clients-{clients_wheel.VERSION}-py3-none-{machine}.whl"
    with zipfile.ZipFile(wheel) as archive:
        listed = json.loads(archive.read("quorumkit_clients/programs.json"))["programs"]
        assert set(listed) == {
            "geth-1.17.12",
            "geth-1.13.15",
            "cometbft-0.40.0",
            "cometbft-0.40.1",
            f"quorumkit-rpc-{SERVER.version}",
        }
        for name, sha256 in listed.items():
            packed = f"quorumkit_clients/bin/{name}"
            (tmp_path / "unpacked").write_bytes(archive.read(packed))
            assert sha256_of(tmp_path / "unpacked") == sha256
            assert archive.getinfo(packed).external_attr >> 16 & 0o777 == 0o755
        information = f"quorumkit_clients-{clients_wheel.VERSION}.dist-info"
        about = archive.read(f"{information}/METADATA").decode()
        for version in ("1.17.12", "1.13.15"):
            assert f"https://github.com/ethereum/go-ethereum/tree/v{version}" in about
        assert about.count("example/module v1.2.3 h1:abc=") == 5
        licences = archive.read(f"{information}/licenses/LICENSES.txt").decode()
        assert licences.count("Copy it.") == licences.count("Copy that, too.") == 1
        assert "example/module v1.2.3: COPYING" in licences and "no licence" not in licences
    assert pack(tmp_path, "two").read_bytes() == wheel.read_bytes()


def test_program_that_needs_shared_libraries_or_another_system_is_refused(tmp_path: Path) -> None:
    assert machine_of(elf(tmp_path / "a", ARM64)) == "aarch64"
    with pytest.raises(EngineError, match="not static"):
        machine_of(elf(tmp_path / "a", segment=INTERPRETER))
    (tmp_path / "a").write_text("#!/bin/sh\n")
    with pytest.raises(EngineError, match="not a program for Linux"):
        machine_of(tmp_path / "a")
