"""Time and peak memory of `quorumkit migrate`, against GoQuorum's own dump of the same state.

    QUORUMKIT_GOQUORUM=/path/to/geth .venv/bin/python benchmarks/migrate.py [--contracts 1000] [SLOTS…]

Each size is a raft network of two nodes with SLOTS public and SLOTS private slots, in `--contracts` public and as many
private contracts. Both nodes are parties. The reference only reads: `debug_dumpBlock` of the public state, and of each
node's private state. Processor time is that of the command, and of all old and new nodes together. Memory is the peak
of one process.

The second table has histories of `--transfers` token transfers. `--only` selects one of the tables.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import json
import os
import socket
import subprocess
import sys
import time
from dataclasses import dataclass, field
from pathlib import Path

import psutil

from measuring import (
    ENGINES,
    QUORUMKIT,
    Table,
    engines_here,
    options,
    process_megabytes,
    processes_of,
    processor_seconds,
    quorumkit,
    ratios,
    rounds_of,
    running_network,
    skip,
    spread,
)
from migrated_history import measure_histories
from quorumkit.ethereum.rpc import IpcRpc
from quorumkit.model.directory import NetworkDirectory
from quorumkit.util.unix_sockets import short_socket_path

GAS_LIMIT = 700_000_000
IN_FLIGHT = 100
SAMPLE_INTERVAL = 0.25  # seconds
KINDS = ("command", "node program", "`quorumkit-rpc`", "`geth init`")


def filling(slots: int) -> str:
    """Returns creation code that writes the contract's own address to slots 1 to `slots`."""
    return f"0x62{slots:06x}5b308155600190038060045750" + "60016000f3"


async def fill(old: NetworkDirectory, contracts: int, public: int, private: int) -> None:
    """Deploys the public and private contracts."""
    party = old.load().nodes[1].identity.tm_key
    async with await IpcRpc.connect(old.node("node1") / "data/geth.ipc") as rpc:
        (account,) = await rpc.call("eth_accounts")
        for slots, fields in ((public // contracts, {}), (private // contracts, {"privateFor": [party]})):
            transaction = {"from": account, "data": filling(slots), "gas": hex(100_000 + 21_000 * slots), **fields}
            for first in range(0, contracts if slots else 0, IN_FLIGHT):
                count = min(IN_FLIGHT, contracts - first)
                for sent in [await rpc.call("eth_sendTransaction", transaction, timeout=120) for _ in range(count)]:
                    while not (receipt := await rpc.call("eth_getTransactionReceipt", sent)):  # noqa: ASYNC110
                        await asyncio.sleep(0.1)
                    if receipt["status"] != "0x1":
                        sys.exit(f"a deployment failed: {receipt}")
    quorumkit("check", old.path, "--timeout", "600")


def dump_seconds(old: NetworkDirectory) -> float:
    """Returns the time that GoQuorum needs to dump the state."""
    started = time.monotonic()
    for name, kind in (("node1", "public"), ("node1", "private"), ("node2", "private")):
        request = {"jsonrpc": "2.0", "id": 1, "method": "debug_dumpBlock", "params": ["latest", kind]}
        with socket.socket(socket.AF_UNIX) as client, short_socket_path(old.node(name) / "data/geth.ipc") as path:
            client.connect(path)
            client.sendall(json.dumps(request).encode())
            while (chunk := client.recv(2**20)) and not chunk.endswith(b"\n"):
                pass
    return time.monotonic() - started


@dataclass
class Measurement:
    """The cost of one migration."""

    seconds: float = 0.0
    command_seconds: float = 0.0
    """Processor time of the command."""
    node_seconds: float = 0.0
    megabytes: dict[str, int] = field(default_factory=dict)
    """Peak memory by kind of process."""

    def note_memory(self, kind: str, pid: int) -> None:
        self.megabytes[kind] = max(self.megabytes.get(kind, 0), process_megabytes(pid, "VmHWM"))

    def note_nodes(self, new: NetworkDirectory) -> None:
        program, *others = processes_of(new)
        self.note_memory("node program", program.pid)
        for process in others:
            words = process.cmdline()
            if "init" in words[1:3]:  # a flag may come first
                self.note_memory("`geth init`", process.pid)
            elif words and Path(words[0]).name == "quorumkit-rpc":
                self.note_memory("`quorumkit-rpc`", process.pid)


def migrate(old: NetworkDirectory) -> Measurement:
    """Migrates the network, and removes the new one again."""
    new, found = NetworkDirectory(old.path.with_name("new")), Measurement()
    started, before = time.monotonic(), processor_seconds(old)
    try:
        pid = subprocess.Popen([*QUORUMKIT, "migrate", old.path, new.path, "--json"], stdout=subprocess.DEVNULL).pid
        while not (ended := os.wait4(pid, os.WNOHANG))[0]:
            # The nodes may not run yet, or a process may have just ended.
            with contextlib.suppress(OSError, ValueError, psutil.Error):
                found.note_memory("command", pid)
                found.note_nodes(new)
            time.sleep(SAMPLE_INTERVAL)
        _, status, usage = ended
        if status:
            sys.exit("the migration failed")
        found.seconds, found.command_seconds = time.monotonic() - started, usage.ru_utime + usage.ru_stime
        finished = processes_of(new)[0].cpu_times()  # has `geth init`
        found.node_seconds = processor_seconds(old) - before + processor_seconds(new)
        found.node_seconds += finished.children_user + finished.children_system
        return found
    finally:
        if new.exists():
            quorumkit("destroy", new.path, "--yes")


def main() -> None:
    parser = options(__doc__, rounds=1)
    parser.add_argument("--contracts", type=int, default=1000, help="public contracts, and private contracts")
    parser.add_argument("--public", type=int, help="public slots, if not as many as private slots")
    parser.add_argument("slots", type=int, nargs="*", default=[100_000, 1_000_000])
    parser.add_argument("--transfers", type=int, nargs="+", default=[50_000, 500_000], help="sizes of the histories")
    parser.add_argument("--only", choices=["state", "history"])
    arguments = parser.parse_args()
    if "goquorum" not in engines_here():
        skip("QUORUMKIT_GOQUORUM names no GoQuorum binary")
    # QBFT drops a block that takes longer than its period to build, so it might never take the large deployments.
    ENGINES["raft"] = ENGINES["goquorum"].replace("qbft", "raft")
    if arguments.only != "history":
        measure_states(arguments)
    if arguments.only != "state":
        measure_histories([200] if arguments.quick else arguments.transfers, rounds_of(arguments))


def measure_states(arguments: argparse.Namespace) -> None:
    """Prints a row for each number of slots."""
    contracts, sizes = (10, [1000]) if arguments.quick else (arguments.contracts, arguments.slots)
    times = ("`migrate`", "ratio to the dump", "processor: command", "nodes")
    table = Table("public + private slots", *times, f"peak MB: {KINDS[0]}", *KINDS[1:])
    for slots in sizes:
        public = slots if arguments.public is None else arguments.public
        with running_network("raft", f"genesis: {{gas_limit: {GAS_LIMIT}}}", validators=1, observers=1) as old:
            asyncio.run(fill(old, contracts, public, slots))
            dumps, rounds = zip(*((dump_seconds(old), migrate(old)) for _ in range(rounds_of(arguments))), strict=True)
        seconds = [each.seconds for each in rounds]
        table.row(
            f"{public:,} + {slots:,}",
            spread(seconds, " s"),
            ratios(seconds, dumps),
            spread([each.command_seconds for each in rounds], " s"),
            spread([each.node_seconds for each in rounds], " s"),
            *(max(each.megabytes.get(kind, 0) for each in rounds) or "–" for kind in KINDS),
        )


if __name__ == "__main__":
    main()
