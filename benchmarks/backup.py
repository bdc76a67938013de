"""Bytes a second of `quorumkit backup` and `restore`, against `tar | zstd` of the same tree and back.

    .venv/bin/python benchmarks/backup.py [--rounds 5] [200 1000]

The sizes are those of a chain, in MB, of which half cannot be compressed. The reference has zstd's level and threads
from ours. What it does not do: a digest of each file, encryption, and on the way back reading everything before
anything has its name.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from statistics import median

import pyrage

from measuring import Load, Table, options, ratios, rounds_of, skip
from quorumkit.backup.backup import back_up
from quorumkit.backup.file import DecryptionKeys, key_for_recipients
from quorumkit.backup.restore import restore_network
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.spec_file import parse_spec
from quorumkit.operations.create import generate
from quorumkit.platforms.base import open_platform
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.reporting import silent

MEGABYTE = 1_000_000
FILE = 8 * MEGABYTE


def network(place: Path, size: int) -> NetworkDirectory:
    """Of one node that does not run, with a chain of so many bytes."""
    directory = NetworkDirectory(place / "bank")
    spec = parse_spec({"name": "bank", "nodes": {"validators": 1}})
    generate(directory, spec, open_platform(directory, spec).endpoints, silent)
    chain = directory.node("node1") / "data/geth/chaindata"
    chain.mkdir(parents=True)
    for number in range(size // FILE):
        with (chain / f"{number:06}.sst").open("wb") as file:
            for _ in range(FILE // 8000):
                file.write(os.urandom(4000) + bytes(range(250)) * 16)
    return directory


def timed(work: Callable[[], object]) -> float:
    """Seconds, with all that was written on the disk."""
    began = time.perf_counter()
    work()
    os.sync()
    return time.perf_counter() - began


def shell(command: str, *arguments: Path) -> None:
    subprocess.run(["bash", "-o", "pipefail", "-c", command, "bash", *arguments], check=True)


def measure(place: Path, size: int, rounds: int, load: Load) -> list[list[float]]:
    """Seconds of each round, of the reference and ours there, and of the reference and ours back."""
    os.environ["QUORUMKIT_CACHE"] = str(place / "cache")  # the register of ports is kept there
    directory = network(place, size * MEGABYTE)
    key = pyrage.x25519.Identity.generate()
    (place / "key").write_text(str(key))
    lock, opening = key_for_recipients([str(key.to_public())]), DecryptionKeys(lambda: "", [place / "key"])
    packed, backup = place / "bank.tar.zst", place / "bank.backup"
    unpacked, restored = place / "unpacked", NetworkDirectory(place / "restored")
    running = OpenNetwork(directory, directory.read_spec())
    threads = min(os.cpu_count() or 1, 4)
    works: list[Callable[[], object]] = [
        lambda: shell(f'tar c -C "$1" . | zstd -q -3 -T{threads} -o "$2"', directory.path, packed),
        lambda: back_up(running, backup, lock, silent),
        lambda: shell('mkdir "$2" && zstd -q -d -c "$1" | tar x -C "$2"', packed, unpacked),
        lambda: restore_network(backup, opening, restored, silent),
    ]
    seconds: list[list[float]] = [[] for _ in works]
    for _ in range(rounds):
        for times, work in zip(seconds, works, strict=True):
            times.append(timed(work))
        load.note()
        for made in (packed, backup):
            made.unlink()
        for tree in (unpacked, restored.path):
            shutil.rmtree(tree)
    return seconds


def main() -> None:
    parser = options(__doc__, rounds=5)
    parser.add_argument("sizes", type=int, nargs="*", default=[200, 1000])
    arguments = parser.parse_args()
    if missing := [program for program in ("tar", "zstd") if shutil.which(program) is None]:
        skip(f"{missing[0]} is not on PATH")
    table = Table(
        "MB",
        "rounds",
        "load",
        "`tar \\| zstd`",
        "`backup`",
        "times as long",
        "`zstd -d \\| tar x`",
        "`restore`",
        "times as long",
    )
    for size in [16] if arguments.quick else arguments.sizes:
        load = Load()
        with tempfile.TemporaryDirectory() as folder:
            there, ours_there, back, ours_back = measure(Path(folder), size, rounds_of(arguments), load)
        table.row(
            size,
            len(there),
            load,
            speed(size, there),
            speed(size, ours_there),
            ratios(ours_there, there),
            speed(size, back),
            speed(size, ours_back),
            ratios(ours_back, back),
        )


def speed(size: int, seconds: list[float]) -> str:
    return f"{size / median(seconds):.0f} MB/s"


if __name__ == "__main__":
    main()
