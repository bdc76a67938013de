"""Options, networks and output that all benchmarks share. A benchmark prints tables for README.md."""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from statistics import median
from typing import NoReturn

import psutil

from quorumkit.model.directory import NetworkDirectory
from quorumkit.node.control import INFO_NAME

ROOT = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT / "tests"))  # for `support`, which the tests share with benchmarks

QUORUMKIT = [sys.executable, "-P", "-m", "quorumkit"]
_GOQUORUM = os.environ.get("QUORUMKIT_GOQUORUM")

ENGINES = {
    "bft": "consensus: {kind: bft}",
    "clique": "consensus: {kind: clique}",
    "goquorum": f"engine: {{kind: goquorum, binary: '{_GOQUORUM}'}}\nconsensus: {{kind: qbft}}",
}
"""Spec of each engine. The first engine is compared with the others."""

SKIPPED = "skipped: "
"""Start of the line that a benchmark prints if it cannot run on this machine."""


def options(doc: str | None, *, rounds: int) -> argparse.ArgumentParser:
    """The options that every benchmark has."""
    parser = argparse.ArgumentParser(description=doc, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, help=f"number of measurements of each figure (default: {rounds})")
    parser.add_argument(
        "--quick",
        action="store_true",
        help="one round of the smallest size, to see that the benchmark works",
    )
    parser.set_defaults(usual_rounds=rounds)
    return parser


def rounds_of(arguments: argparse.Namespace) -> int:
    """Returns the number of rounds."""
    if arguments.rounds is not None:
        return int(arguments.rounds)
    return 1 if arguments.quick else int(arguments.usual_rounds)


def skip(why: str) -> NoReturn:
    """Ends a benchmark that lacks something here; that is no failure."""
    print(f"{SKIPPED}{why}")
    sys.exit(0)


def run(*command: str | Path, cwd: Path | None = None, input: str | None = None) -> str:
    """Runs a command, and returns its output. Ends the benchmark if it fails."""
    words = [str(word) for word in command]
    done = subprocess.run(words, cwd=cwd, input=input, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        sys.exit(f"{' '.join(words)}: exit code {done.returncode}\n{done.stdout}{done.stderr}")
    return done.stdout


def quorumkit(*arguments: str | Path) -> None:
    """Runs one of our commands."""
    run(*QUORUMKIT, *arguments)


def engines_here() -> list[str]:
    """Returns the engines that can run: GoQuorum only if QUORUMKIT_GOQUORUM names its binary."""
    return [engine for engine in ENGINES if engine != "goquorum" or _GOQUORUM]


@contextmanager
def running_network(
    engine: str, more: str = "", *, validators: int = 4, observers: int = 0
) -> Iterator[NetworkDirectory]:
    """A verified network, with `more` in its spec. It is stopped in the end, and removed if nothing failed."""
    directory = Path(tempfile.mkdtemp(prefix="quorumkit-bench-")) / f"bench-{engine}"
    directory.mkdir()
    nodes = f"{{validators: {validators}, observers: {observers}}}"
    spec = f"name: bench-{engine}\nnodes: {nodes}\n{ENGINES[engine]}\n{more}\n"
    (directory / "quorumkit.yaml").write_text(spec, encoding="utf-8")
    try:
        quorumkit("up", directory, "--verify", "--json")
        yield NetworkDirectory(directory)
    finally:
        quorumkit("down", directory)
    shutil.rmtree(directory.parent)


def processes_of(directory: NetworkDirectory) -> list[psutil.Process]:
    """Returns the node program of a running network, and all processes of its nodes."""
    (info,) = directory.path.glob(f"**/.state/{INFO_NAME}")  # a member's node has a folder of its own
    program = psutil.Process(json.loads(info.read_bytes())["pid"])
    return [program, *program.children(recursive=True)]


def processor_seconds(directory: NetworkDirectory) -> float:
    """Returns the processor time that the processes of a running network have used."""
    total = 0.0
    for process in processes_of(directory):
        with contextlib.suppress(psutil.NoSuchProcess):
            times = process.cpu_times()
            total += times.user + times.system
    return total


def process_megabytes(pid: int, field: str) -> int:
    """Returns a size in /proc/PID/status, such as `VmHWM`, the peak memory; 0 if the process has just ended."""
    found = re.search(rf"{field}:\s*(\d+)", Path(f"/proc/{pid}/status").read_text(encoding="utf-8"))
    return int(found[1]) // 1024 if found else 0


class Table:
    """A table of README.md, printed row by row."""

    def __init__(self, *columns: str) -> None:
        print()
        self.row(*columns)
        self.row(*["---"] * len(columns))

    def row(self, *cells: object) -> None:
        """Prints one row."""
        print("| " + " | ".join(map(str, cells)) + " |", flush=True)


def spread(values: Sequence[float], unit: str = "") -> str:
    """Median and range."""
    middle = f"{_short(median(values))}{unit}"
    return middle if len(values) == 1 else f"{middle} ({_short(min(values))}–{_short(max(values))})"


def ratios(ours: Sequence[float], reference: Sequence[float]) -> str:
    """Returns the median and range of the ratios of each round."""
    return spread([one / other for one, other in zip(ours, reference, strict=True)])


def machine() -> str:
    """Describes the machine and the commit."""
    memory = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / 2**30
    version = ".".join(map(str, sys.version_info[:3]))
    return f"Measured on {os.cpu_count()} cores with {memory:.0f} GiB, Linux, Python {version}, at commit {commit()}."


@cache
def commit() -> str:
    """Returns the measured commit, with a `+` if code has changed since."""
    try:
        name = _git("rev-parse", "--short", "HEAD")
        return f"{name}+" if _git("status", "--porcelain", "--untracked-files=no", "--", ":!*.md") else name
    except (OSError, subprocess.CalledProcessError):
        return "unknown"


def _git(*arguments: str) -> str:
    done = subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True, text=True, check=True)
    return done.stdout.strip()


def _short(value: float) -> str:
    """Rounds to about three digits. Counts stay whole numbers."""
    if float(value).is_integer():
        return str(int(value))
    for digits, below in ((3, 0.1), (2, 10), (1, 100)):
        if value < below:
            return f"{value:.{digits}f}"
    return f"{value:.0f}"
