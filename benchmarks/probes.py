"""Measures the processor time of a node's probes, after load has filled its chain and its payload store.

    .venv/bin/python benchmarks/probes.py [--rounds 100]

This process runs each probe as the node program does, but without the pauses. Its own time and that of the node's
processes are added, and divided by the probe's interval. The reference is the whole node while its chain sleeps.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

from measuring import Table, options, processes_of, processor_seconds, quorumkit, rounds_of, running_network
from quorumkit.duties.extension import INTERVAL
from quorumkit.duties.probes import Probes
from quorumkit.engines.base import engine_of, installer_of
from quorumkit.engines.process_spec import ProcessSpec
from quorumkit.model.directory import NetworkDirectory
from quorumkit.node.liveness import PROBE_INTERVAL, until_answered
from quorumkit.node.log import Sinks
from quorumkit.node.node import Node
from quorumkit.node.prepare import companion_parts


def main() -> None:
    parser = options(__doc__, rounds=100)
    arguments = parser.parse_args()
    seconds = 1 if arguments.quick else 30
    with running_network("bft", "transaction_manager: {}", validators=1, observers=1) as directory:
        for kind, rate in (("erc20", "500"), ("private", "200")):
            quorumkit("load", directory.path, "--kind", kind, "--rate", rate, "--seconds", str(seconds))
        quorumkit("rules", "set", "--empty-block-period", "600", "--dir", directory.path)
        asyncio.run(measure(directory, rounds_of(arguments), seconds))


async def measure(directory: NetworkDirectory, rounds: int, rest: float) -> None:
    node = Node(directory.node("node1"), override=None, log=Sinks(None).sink("node1", alone=True), changed=lambda: None)
    node.load()
    own = (each for each in processes_of(directory)[1:] if Path(each.cwd()) == node.directory)
    node.status.processes = {each.name(): each.pid for each in own}
    probes = Probes(node)

    async def cost(work: Callable[[], Awaitable[object]], times: int) -> float:
        before = processor_seconds(directory) + time.process_time()
        for _ in range(times):
            assert not await work()
        return (processor_seconds(directory) + time.process_time() - before) / times

    await asyncio.sleep(rest)
    idle = await cost(partial(asyncio.sleep, rest), 1) / rest / 2
    duties = {
        each.__name__: (partial(each, False), INTERVAL)
        for each in (probes.payloads, probes.past, probes.databases, probes.start)
    }
    table, total = Table("probe", "processor time", "of a core", "of an idle node"), 0.0
    for name, (work, interval) in (*duties.items(), ("connections", (connections_of(node), PROBE_INTERVAL))):
        await work()
        seconds = await cost(work, rounds)
        total += (share := seconds / interval)
        table.row(name, f"{seconds * 1000:.1f} ms", f"{share:.3%}", f"{share / max(idle, 1e-6):.2f}")
    table.row("all", "", f"{total:.3%}", f"{total / max(idle, 1e-6):.2f}")


def connections_of(node: Node) -> Callable[[], Awaitable[None]]:
    record = node.record
    binary = installer_of(record.engine.kind, record.consensus.kind).find(record.engine.version)
    assert binary is not None
    parts = [*engine_of(record).processes(binary, record), *companion_parts(record, node.directory, override=None)]

    async def probe() -> None:
        for part in parts:
            if isinstance(part, ProcessSpec) and part.liveness:
                await until_answered(node.directory, part.liveness)

    return probe


if __name__ == "__main__":
    main()
