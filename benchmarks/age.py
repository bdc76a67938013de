"""Measures what grows with the age of a private network, at two sizes that are a factor of ten apart.

    .venv/bin/python benchmarks/age.py [--blocks 100000] [--cache 128]

The larger network has --blocks empty blocks, which are added without consensus, and a private contract for each 50
blocks. At the end it gets ten new accounts for each block. It has one validator, and a party that was away for all
blocks. Times are processor time, so that they say little about waiting. A ratio near 1 means that age does not matter.
--quick measures one small network, and neither adds nor restores a node.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import tempfile
import threading
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from statistics import median
from typing import Any

import psutil

from measuring import Table, options, process_megabytes, quorumkit, ratios, rounds_of, spread
from quorumkit.engines.base import installer_of
from quorumkit.ethereum.rpc import IpcRpc
from quorumkit.model.engine import engine_profile
from quorumkit.util.reporting import silent
from support.networks import RunningNetwork, destroy, eventually
from support.old_chain import SPEC, grow_old

_LOGGER = "0x635f5fa0005f526004601cf3"
"""Creates a contract that writes a log at each call."""
_FUNDER = "0x6101905b5f5f5f5f60018530015af1506001900380600357"
"""Code of a creation that sends 1 wei to each of the `_FUNDED` addresses after its own."""
_FUNDED = 400
_BATCH = 50
_CALLS = 20
_BLOCKS_A_YEAR = 365 * 24 * 60
"""With a block every minute."""


@dataclass
class Usage:
    """The resources used by one node's processes, including those that have ended."""

    by_process: dict[tuple[int, str], tuple[float, int]] = field(default_factory=dict)
    """Processor seconds and written bytes, by pid and name."""
    peak_megabytes: int = 0

    def look(self, processes: Sequence[psutil.Process]) -> None:
        peak = 0
        for process in processes:
            with contextlib.suppress(psutil.Error, OSError):
                used = sum(process.cpu_times()[:2]), process.io_counters().write_bytes
                self.by_process[process.pid, process.name()] = used
                peak += process_megabytes(process.pid, "VmHWM")
        self.peak_megabytes = max(self.peak_megabytes, peak)

    def seconds(self, name: str = "") -> float:
        return sum(used[0] for (_, each), used in self.by_process.items() if name in each)

    def written(self) -> int:
        return sum(used[1] for used in self.by_process.values())


def processes_in(node: Path) -> list[psutil.Process]:
    return [each for each in psutil.process_iter(["cwd"]) if each.info["cwd"] == str(node)]


@contextlib.contextmanager
def watched(node: Path) -> Iterator[Usage]:
    """Follows the processes of a node that starts inside the block."""
    usage, done = Usage(), threading.Event()

    def follow() -> None:
        while not done.wait(0.25):
            usage.look(processes_in(node))

    thread = threading.Thread(target=follow)
    thread.start()
    try:
        yield usage
    finally:
        done.set()
        thread.join()
    usage.look(processes_in(node))


def used_so_far(node: Path) -> Usage:
    usage = Usage()
    usage.look(processes_in(node))
    return usage


def send(network: RunningNetwork, count: int, **fields: Any) -> Any:
    """Sends equal transactions from node1, and returns the last receipt."""
    transaction = {"from": network.reported()["node1"]["account"], **fields}

    async def send_batch(size: int) -> Any:
        async with await IpcRpc.connect(network.node(1) / "data/geth.ipc") as rpc:
            return [await rpc.call("eth_sendTransaction", transaction) for _ in range(size)][-1]

    for first in range(0, count, _BATCH):
        last = asyncio.run(send_batch(min(_BATCH, count - first)))
        receipt = eventually(lambda last=last: network.ask(1, "eth_getTransactionReceipt", last), "a receipt")
    if receipt["status"] != "0x1":
        raise SystemExit(f"a transaction failed: {receipt}")
    return receipt


def chain_size(node: Path) -> int:
    """Returns the bytes of geth's database, without its write-ahead log, whose files are used again."""
    return sum(each.stat().st_size for each in (node / "data/geth/chaindata").rglob("*") if each.suffix != ".log")


def query_milliseconds(network: RunningNetwork, contract: str) -> float:
    began = time.perf_counter()
    if len(logs := network.ask(1, "eth_getLogs", {"fromBlock": "0x0", "address": contract})) != _CALLS:
        raise SystemExit(f"eth_getLogs returned {len(logs)} logs instead of {_CALLS}")
    return 1000 * (time.perf_counter() - began)


def measure(network: RunningNetwork, blocks: int, *, quick: bool) -> dict[str, float]:
    """Returns the figures of one size, by row."""
    binary = installer_of("geth", "bft").install(engine_profile("geth", "bft").default_version, progress=silent)
    private = {"privateFor": [network.up()[1]["tm_key"]]}
    contract = send(network, blocks // 50, data=_LOGGER, **private)["contractAddress"]
    before = chain_size(network.node(1))
    grow_old(network, binary, blocks, present=[1], away=2)
    per_block = (chain_size(network.node(1)) - before) / blocks
    found = {"disk a year with a block every minute, GB": per_block * _BLOCKS_A_YEAR / 1e9}

    with watched(network.node(2)) as usage:
        quorumkit("up", network.path)
    found["a node executes the chain: blocks for each second of geth"] = blocks / usage.seconds("geth")
    found["written for each block, KB"] = usage.written() / blocks / 1e3
    found["its peak memory, MB"] = usage.peak_megabytes

    seconds = used_so_far(network.node(1)).seconds("quorumkit-rpc")
    for _ in range(_CALLS):
        send(network, 1, to=contract, data="0x01", **private)
    seconds = used_so_far(network.node(1)).seconds("quorumkit-rpc") - seconds
    found["`quorumkit-rpc` for a block with a private transaction, ms"] = 1000 * seconds / _CALLS
    found["`eth_getLogs` from block 0, ms"] = median(query_milliseconds(network, contract) for _ in range(5))

    if not quick:
        found |= measure_copies(network, contract)
    network.on_node("node stop", "node2", "--yes")
    send(network, 10 * blocks // _FUNDED, data=_FUNDER, value=hex(_FUNDED), gas=hex(16_000_000))
    return found | {"peak memory while accounts are added, MB": used_so_far(network.node(1)).peak_megabytes}


def measure_copies(network: RunningNetwork, contract: str) -> dict[str, float]:
    with watched(network.node(3)) as added:
        network.on_node("node add")
    network.on_node("node remove", "node3")
    backup, restored = network.path.with_name("backup"), RunningNetwork(network.path.with_name("restored"))
    network.down()
    quorumkit("backup", network.path, "--to", backup)
    quorumkit("restore", backup, restored.path)
    try:
        with watched(restored.node(2)) as party:
            restored.up()
            eventually(lambda: restored.ask(2, "eth_getCode", contract, "latest") != "0x", "the private contract")
    finally:
        destroy(restored.path)
    network.up()
    return {
        "a new node starts from a copy, s": added.seconds(),
        "a party can use its private contracts after `restore`, s": party.seconds(),
    }


def measure_new_network(spec: str, blocks: int, *, quick: bool) -> dict[str, float]:
    with tempfile.TemporaryDirectory(prefix="qk") as folder:
        network = RunningNetwork(Path(folder).resolve() / "bank")
        network.path.mkdir()
        (network.path / "quorumkit.yaml").write_text(spec)
        try:
            return measure(network, blocks, quick=quick)
        finally:
            destroy(network.path)


def main() -> None:
    parser = options(__doc__, rounds=1)
    parser.add_argument("--blocks", type=int, default=100_000, help="size of the larger network (default: 100000)")
    parser.add_argument("--cache", type=int, help="engine.cache in MB (default: that of the spec)")
    arguments = parser.parse_args()
    os.environ["QUORUMKIT_PASSPHRASE"] = "a passphrase for a benchmark"
    sizes = [200] if arguments.quick else [arguments.blocks // 10, arguments.blocks]
    engine = f"engine: {{cache: {arguments.cache}}}\n" if arguments.cache else ""
    spec = SPEC.format(validators=1, observers=1) + engine
    rounds = range(rounds_of(arguments))
    results = [[measure_new_network(spec, blocks, quick=arguments.quick) for _ in rounds] for blocks in sizes]
    table = Table("", *(f"{blocks:,} blocks" for blocks in sizes), "ratio")
    for row in results[0][0]:
        figures = [[found[row] for found in of_size] for of_size in results]
        table.row(row, *map(spread, figures), ratios(figures[-1], figures[0]) if all(figures[0]) else "-")


if __name__ == "__main__":
    main()
