"""Measures `quorumkit backup` and `restore`, against `tar | zstd` of the same files and back.

    .venv/bin/python benchmarks/backup.py [--rounds 5] [200 1000]

A size is the chain's, in MB; half of it cannot be compressed. The reference has the same zstd level and threads. It
does not hash or encrypt the files, and does not check them before it restores them.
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

from measuring import Table, options, ratios, rounds_of, skip
from quorumkit.backup.backup import back_up
from quorumkit.backup.file import DecryptionKeys, key_for_recipients
from quorumkit.backup.restore import restore_network
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.spec_file import parse_spec
from quorumkit.operations.lifecycle.create import generate
from quorumkit.platforms.base import open_platform
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.reporting import silent

MEGABYTE = 1_000_000
FILE = 8 * MEGABYTE


def network(place: Path, size: int) -> NetworkDirectory:
    """Creates a stopped network of one node, with a chain of `size` bytes."""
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
    """Returns the seconds until the work is done and its files are on the disk."""
    began = time.perf_counter()
    work()
    os.sync()
    return time.perf_counter() - began


def shell(command: str, *arguments: Path) -> None:
    subprocess.run(["bash", "-o", "pipefail", "-c", command, "bash", *arguments], check=True)


def measure(place: Path, size: int, rounds: int) -> list[list[float]]:
    """Returns the seconds of each round for `tar`, `backup`, `tar x` and `restore`."""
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
        "`tar \\| zstd`",
        "`backup`",
        "ratio of time",
        "`zstd -d \\| tar x`",
        "`restore`",
        "ratio of time",
    )
    for size in [16] if arguments.quick else arguments.sizes:
        with tempfile.TemporaryDirectory() as folder:
            pack, backup, unpack, restore = measure(Path(folder), size, rounds_of(arguments))
        table.row(
            size,
            len(pack),
            speed(size, pack),
            speed(size, backup),
            ratios(backup, pack),
            speed(size, unpack),
            speed(size, restore),
            ratios(restore, unpack),
        )


def speed(size: int, seconds: list[float]) -> str:
    return f"{size / median(seconds):.0f} MB/s"


if __name__ == "__main__":
    main()
