"""Measures `quorumkit backup` and `restore`, against `tar | zstd` of the same files and back.

    .venv/bin/python benchmarks/backup.py [--rounds 5] [100 1000]

A size is the chain's, in MB; half of it cannot be compressed. The reference has the same zstd level and threads. It
does not hash or encrypt the files, and does not check them before it restores them.

With SeaweedFS (`weed`, or QUORUMKIT_WEED) a second table has scheduled backups to S3, against `tar | zstd` with the
library's own upload in parts to the same store.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from statistics import median

import obstore
import psutil
import pyrage

from measuring import Table, options, ratios, rounds_of, skip
from quorumkit.backup.backup import back_up
from quorumkit.backup.file import DecryptionKeys, key_for_recipients
from quorumkit.backup.job import make_scheduled_backup
from quorumkit.backup.restore import restore_network
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.spec_file import parse_spec
from quorumkit.operations.lifecycle.create import generate
from quorumkit.platforms.base import open_platform
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.reporting import silent
from support.object_store import WEED, ObjectStore, running_store

MEGABYTE = 1_000_000
FILE = 8 * MEGABYTE
THREADS = min(os.cpu_count() or 1, 4)


def network(place: Path, size: int, **fields: object) -> NetworkDirectory:
    """Creates a stopped network of one node, with a chain of `size` bytes."""
    os.environ["QUORUMKIT_CACHE"] = str(place / "cache")  # the register of ports is kept there
    directory = NetworkDirectory(place / "bank")
    spec = parse_spec({"name": "bank", "nodes": {"validators": 1}, **fields})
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
    directory = network(place, size * MEGABYTE)
    key = pyrage.x25519.Identity.generate()
    (place / "key").write_text(str(key))
    lock, opening = key_for_recipients([str(key.to_public())]), DecryptionKeys(lambda: "", [place / "key"])
    packed, backup = place / "bank.tar.zst", place / "bank.backup"
    unpacked, restored = place / "unpacked", NetworkDirectory(place / "restored")
    running = OpenNetwork(directory, directory.read_spec())
    works: list[Callable[[], object]] = [
        lambda: shell(f'tar c -C "$1" . | zstd -q -3 -T{THREADS} -o "$2"', directory.path, packed),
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


def upload_with_tar(directory: Path, store: ObjectStore) -> None:
    command = ["bash", "-o", "pipefail", "-c", f'tar c -C "$1" . | zstd -q -3 -T{THREADS}', "bash", str(directory)]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as pack:
        assert pack.stdout
        with obstore.open_writer(store.client, "bank.tar.zst") as upload:
            shutil.copyfileobj(pack.stdout, upload, MEGABYTE)
    assert pack.returncode == 0


def peak_memory(node: Path) -> int:
    """Returns the most bytes of memory that the process of a scheduled backup holds."""
    peak = 0
    with psutil.Popen([sys.executable, "-m", "quorumkit.backup.job", str(node)], stdout=subprocess.DEVNULL) as job:
        while job.poll() is None:
            with contextlib.suppress(psutil.NoSuchProcess):
                peak = max(peak, job.memory_info().rss)
            time.sleep(0.01)
    assert job.returncode == 0
    return peak


def measure_store(place: Path, size: int, rounds: int) -> tuple[list[float], list[float], int]:
    """Returns the seconds of each round for `tar` and for a scheduled backup, and the memory of the latter."""
    with running_store(place / "store") as store:
        os.environ.update(store.environment)
        recipient = str(pyrage.x25519.Identity.generate().to_public())
        directory = network(place, size * MEGABYTE, backup={"to": store.address, "keep": 1, "recipients": [recipient]})
        node, pack, backup = directory.node("node1"), [], []
        memory = peak_memory(node)
        for _ in range(rounds):
            os.sync()
            pack.append(timed(lambda: upload_with_tar(directory.path, store)))
            backup.append(timed(lambda: make_scheduled_backup(node)))
        return pack, backup, memory


def main() -> None:
    parser = options(__doc__, rounds=5)
    parser.add_argument("sizes", type=int, nargs="*", default=[100, 1000])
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
    sizes = [16] if arguments.quick else arguments.sizes
    for size in sizes:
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
    if not WEED:
        return
    table = Table("MB", "rounds", "`tar \\| zstd` to S3", "scheduled backup to S3", "ratio of time", "memory")
    for size in sizes:
        with tempfile.TemporaryDirectory() as folder:
            pack, backup, memory = measure_store(Path(folder), size, rounds_of(arguments))
        row = (speed(size, pack), speed(size, backup), ratios(backup, pack), f"{memory // MEGABYTE} MB")
        table.row(size, len(pack), *row)


def speed(size: int, seconds: list[float]) -> str:
    return f"{size / median(seconds):.0f} MB/s"


if __name__ == "__main__":
    main()
