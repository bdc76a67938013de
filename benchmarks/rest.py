"""Measures what nodes use at rest, and what the log index costs and gains on a long chain.

    .venv/bin/python benchmarks/rest.py [--seconds 30] [--blocks 1000000] [--rounds 1]

The first table is of four `bft` validators that make an empty block each second. The second is of one geth and its
JSON-RPC server without consensus, after --blocks blocks of which every 1000th has a log. Its reference is geth's own
log index, which is measured on at most 30,000 blocks, as it writes more with each block. On a longer chain the system
contracts record no blocks, so that the chain is built in minutes; its disk writes lack those of the state.
"""

from __future__ import annotations

import asyncio
import tempfile
import time
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path
from statistics import median

import psutil

from measuring import Table, options, processes_of, rounds_of, running_network, spread
from quorumkit.engines.base import installer_of
from quorumkit.ethereum.rpc import Rpc
from quorumkit.model.engine import engine_profile
from quorumkit.util.reporting import silent
from support.long_chain import long_chain, topic

_NODES = 4
_LOG_EVERY = 1000
_MAX_REFERENCE_BLOCKS = 30_000
_QUERY_TIMEOUT = 600.0  # seconds
_IDLE_SECONDS = 2.0
_WARM_UP_BLOCKS = 135
"""geth writes a block's state to the disk only 128 blocks later."""


def written(processes: Sequence[psutil.Process]) -> int:
    """Returns the bytes that the processes have sent to the disk."""
    return sum(process.io_counters().write_bytes for process in processes)


def measure_network(warm_up: float, seconds: float, rounds: int) -> None:
    found: dict[str, list[tuple[float, float, float]]] = defaultdict(list)
    with running_network("bft") as directory:
        program, *clients = processes_of(directory)
        groups = {name: [each for each in clients if each.name() == name] for name in map(psutil.Process.name, clients)}
        groups |= {"node program": [program], "all": [program, *clients]}
        time.sleep(warm_up)
        for _ in range(rounds):
            before = {name: (_processor_time(group), written(group)) for name, group in groups.items()}
            time.sleep(seconds)
            for name, group in groups.items():
                memory = sum(process.memory_full_info().pss for process in group) / 1e6
                share = 100 * (_processor_time(group) - before[name][0]) / seconds
                writes = (written(group) - before[name][1]) / seconds / 1e3
                found[name].append((memory / _NODES, share / _NODES, writes / _NODES))
    table = Table("for each of four nodes", "memory (PSS)", "of a core", "disk writes")
    for name, figures in found.items():
        table.row(name, *map(spread, zip(*figures, strict=True), (" MB", " %", " KB/s")))


def _processor_time(processes: Sequence[psutil.Process]) -> float:
    return sum(sum(process.cpu_times()[:2]) for process in processes)


async def seconds_until_idle(processes: Sequence[psutil.Process]) -> float:
    """Waits until the processes have built the index and compacted their databases."""
    began = time.monotonic()
    while True:
        elapsed, used = time.monotonic() - began, _processor_time(processes)
        await asyncio.sleep(_IDLE_SECONDS)
        if _processor_time(processes) - used < 0.05 * _IDLE_SECONDS:
            return elapsed


async def query_time(rpc: Rpc, expected: int, *topics: str) -> float:
    """Returns the milliseconds of a query for logs in all blocks."""
    began = time.perf_counter()
    logs = await rpc.call("eth_getLogs", {"fromBlock": "0x0", "topics": topics}, timeout=_QUERY_TIMEOUT)
    if len(logs) != expected:
        raise SystemExit(f"eth_getLogs returned {len(logs)} logs instead of {expected}")
    return 1000 * (time.perf_counter() - began)


async def measure_long_chain(blocks: int, seconds: float, *, geth_index: bool) -> list[str]:
    binary = installer_of("geth", "bft").install(engine_profile("geth", "bft").default_version, progress=silent)
    with tempfile.TemporaryDirectory(prefix="qk") as folder:
        async with long_chain(
            binary,
            Path(folder),
            blocks,
            log_every=_LOG_EVERY,
            geth_index=geth_index,
            block_history=blocks <= _MAX_REFERENCE_BLOCKS,
        ) as chain:
            processes = [psutil.Process(pid) for pid in chain.pids]
            indexing = await seconds_until_idle(processes)
            await chain.add_empty_blocks(_WARM_UP_BLOCKS)
            await seconds_until_idle(processes)
            before, began = written(processes), time.monotonic()
            while time.monotonic() - began < seconds:
                await chain.add_empty_blocks(1)
                await asyncio.sleep(1)
            writes = (written(processes) - before) / (time.monotonic() - began) / 1e3
            one = median([await query_time(chain.server, 1, topic(_LOG_EVERY)) for _ in range(5)])
            every = median([await query_time(chain.server, blocks // _LOG_EVERY) for _ in range(5)])
    return [f"{indexing:.0f} s", spread([writes], " KB/s"), spread([one], " ms"), spread([every], " ms")]


def main() -> None:
    parser = options(__doc__, rounds=1)
    parser.add_argument("--seconds", type=float, default=30.0, help="duration of a measurement (default: 30)")
    parser.add_argument("--blocks", type=int, default=1_000_000, help="length of the long chain (default: 1000000)")
    arguments = parser.parse_args()
    seconds, blocks = (1.0, _LOG_EVERY) if arguments.quick else (arguments.seconds, max(arguments.blocks, _LOG_EVERY))
    measure_network(0 if arguments.quick else _WARM_UP_BLOCKS, seconds, rounds_of(arguments))
    table = Table("log index", "blocks", "first indexing", "disk writes", "`eth_getLogs` of one topic", "of all logs")
    short = min(blocks, _MAX_REFERENCE_BLOCKS)
    for geth_index, length in dict.fromkeys([(True, short), (False, short), (False, blocks)]):
        figures = asyncio.run(measure_long_chain(length, seconds, geth_index=geth_index))
        table.row("geth's" if geth_index else "Quorumkit's", f"{length:,}", *figures)


if __name__ == "__main__":
    main()
