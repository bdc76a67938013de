"""Measures the memory of the node program, beside that of its Clique clients.

    .venv/bin/python benchmarks/memory.py [--settle 20] [--rounds 1] [1 5 25]

Each size is a network that has made blocks for --settle seconds. PSS divides shared pages among the processes, so the
figures can be added; RSS counts them in each process.
"""

from __future__ import annotations

import json
import tempfile
import time
from pathlib import Path

import psutil

from measuring import Table, options, quorumkit, rounds_of, spread
from quorumkit.node.control import INFO_NAME
from support.clique import CLIQUE

MIB = 2**20


def main() -> None:
    parser = options(__doc__, rounds=1)
    parser.add_argument("sizes", type=int, nargs="*", default=[1, 5, 25])
    parser.add_argument("--settle", type=float, default=20, help="seconds to run before it is read")
    arguments = parser.parse_args()
    sizes, settle = ([1], 1.0) if arguments.quick else (arguments.sizes, arguments.settle)
    rounds = rounds_of(arguments)
    table = Table("nodes", "rounds", "RSS", "PSS", "of a core", "PSS of each client", "`up --verify`")
    with tempfile.TemporaryDirectory(prefix="qk") as folder:
        for nodes in sizes:
            seen = [measure(nodes, settle, Path(folder) / f"{nodes}-{number}") for number in range(rounds)]
            rss, pss, processor, clients, seconds = (list(column) for column in zip(*seen, strict=True))
            table.row(
                nodes,
                rounds,
                spread(rss, " MiB"),
                spread(pss, " MiB"),
                spread(processor, " %"),
                spread([each / nodes for each in clients], " MiB"),
                spread(seconds, " s"),
            )


def measure(nodes: int, settle: float, directory: Path) -> tuple[float, float, float, float, float]:
    """The node program's resident and proportional memory, its share of a core, the clients' memory, and how long the
    network took to start."""
    try:
        began = time.monotonic()
        quorumkit("up", directory, *CLIQUE, "-n", str(nodes), "--verify", "--json")
        seconds = time.monotonic() - began
        time.sleep(settle)
        supervisor = psutil.Process(json.loads((directory / ".state" / INFO_NAME).read_bytes())["pid"])
        ours = supervisor.memory_full_info()
        clients = [child.memory_full_info() for child in supervisor.children(recursive=True)]
        processor = supervisor.cpu_percent(min(settle, 5))
        return ours.rss / MIB, ours.pss / MIB, processor, sum(client.pss for client in clients) / MIB, seconds
    finally:
        if directory.exists():
            quorumkit("destroy", directory, "--yes")


if __name__ == "__main__":
    main()
