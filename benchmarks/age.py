"""Measures what grows with the age of a private network, at two sizes that are a factor of ten apart.

    .venv/bin/python benchmarks/age.py [--blocks 100000] [--contracts 200000] [--cache 128]

The first table is about a long chain. The larger network has --blocks empty blocks, which are added without consensus,
and a private contract for each 50 blocks. At the end it gets ten new accounts for each block. It has one validator, and
a party that was away for all blocks. The second table is about two parties with --contracts private contracts from a
factory, which get a third party. A size of 0 skips its table.

Times are processor time, so that they say little about waiting. Clients get the limit for memory that they have in a
container of 1.5 GiB. A ratio near 1 means that age does not matter. Each figure also goes to stderr as soon as it is
known. --quick measures one short chain, and neither adds nor restores a node.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import resource
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from statistics import median
from typing import Any

import psutil

from measuring import Table, options, process_megabytes, processor_seconds, quorumkit, ratios, rounds_of, spread
from quorumkit.engines.base import installer_of
from quorumkit.errors import RpcError
from quorumkit.ethereum.rpc import IpcRpc
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.engine import engine_profile
from quorumkit.node.memory import CLIENTS_SHARE
from quorumkit.util.reporting import silent
from support.networks import RunningNetwork, destroy, eventually
from support.old_chain import SPEC, grow_old

_LOGGER = "0x635f5fa0005f526004601cf3"
"""Creates a contract that writes a log at each call."""
_FUNDER = "0x6101905b5f5f5f5f60018530015af1506001900380600357"
"""Code of a creation that sends 1 wei to each of the `_FUNDED` addresses after its own."""
_FUNDED = 400
_FACTORY = "0x601d8060095f395ff36760015f5560015ff35f5260fa5b600860185ff0506001900380600d57"
"""Creates a contract that creates `_MADE` contracts at each call, each with one slot."""
_MADE = 250
_GAS = hex(16_000_000)
_CONTAINER = 1536 * 2**20
_PATIENCE = 3600.0  # seconds
_QUIET = 0.2
"""Share of a processor below which the nodes count as idle; three nodes at rest use about 0.08."""
_BATCH = 50
_CALLS = 20
_BLOCKS_A_YEAR = 365 * 24 * 60
"""With a block every minute."""

Figures = Iterator[tuple[str, float]]
"""Rows of a table with their values, in the order in which they are measured."""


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

    def peak_with_program(self, network: RunningNetwork) -> int:
        """Returns the peak memory in MB together with that of the node program, which a container has too."""
        return self.peak_megabytes + process_megabytes(network.supervisor.pid, "VmHWM")


def processes_in(node: Path) -> list[psutil.Process]:
    return [each for each in psutil.process_iter(["cwd"]) if each.info["cwd"] == str(node)]


@contextlib.contextmanager
def watched(node: Path) -> Iterator[Usage]:
    """Follows the processes of a node that starts inside the block."""
    usage, done = Usage(), threading.Event()

    def follow() -> None:
        while not done.wait(0.5):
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


def wait_for(check: Callable[[], Any], what: str) -> Any:
    return eventually(check, what, timeout=_PATIENCE, pause=0.2)


def command_seconds(*arguments: str | Path) -> float:
    """Runs one of our commands, and returns its own processor time."""
    before = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    quorumkit(*arguments)
    return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before


def send(network: RunningNetwork, count: int, **fields: Any) -> Any:
    """Sends equal transactions from node1, and returns the last receipt."""
    transaction = {"from": network.reported()["node1"]["account"], **fields}

    async def send_batch(size: int) -> Any:
        async with await IpcRpc.connect(network.node(1) / "data/geth.ipc") as rpc:
            return [await rpc.call("eth_sendTransaction", transaction, timeout=_PATIENCE) for _ in range(size)][-1]

    for first in range(0, count, _BATCH):
        last = asyncio.run(send_batch(min(_BATCH, count - first)))
        receipt = wait_for(partial(network.ask, 1, "eth_getTransactionReceipt", last), "a receipt")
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


def measure_chain(network: RunningNetwork, blocks: int, *, quick: bool) -> Figures:
    binary = installer_of("geth", "bft").install(engine_profile("geth", "bft").default_version, progress=silent)
    private = {"privateFor": [network.up()[1]["tm_key"]]}
    contract = send(network, blocks // 50, data=_LOGGER, **private)["contractAddress"]
    before = chain_size(network.node(1))
    grow_old(network, binary, blocks, present=[1], away=2)
    per_block = (chain_size(network.node(1)) - before) / blocks
    yield "disk a year with a block every minute, GB", per_block * _BLOCKS_A_YEAR / 1e9

    with watched(network.node(2)) as usage:
        quorumkit("up", network.path)
        wait_until_usable(network, 2, contract)
    yield "a node executes the chain: blocks for each second of geth", blocks / usage.seconds("geth")
    yield "written for each block, KB", usage.written() / blocks / 1e3
    yield "its peak memory, MB", usage.peak_with_program(network)

    seconds = used_so_far(network.node(1)).seconds("quorumkit-rpc")
    for _ in range(_CALLS):
        send(network, 1, to=contract, data="0x01", **private)
    seconds = used_so_far(network.node(1)).seconds("quorumkit-rpc") - seconds
    yield "`quorumkit-rpc` for a block with a private transaction, ms", 1000 * seconds / _CALLS
    yield "`eth_getLogs` from block 0, ms", median(query_milliseconds(network, contract) for _ in range(5))

    if not quick:
        yield from measure_copies(network, contract)
    network.on_node("node stop", "node2", "--yes")
    send(network, 10 * blocks // _FUNDED, data=_FUNDER, value=hex(_FUNDED), gas=_GAS)
    yield "peak memory while accounts are added, MB", used_so_far(network.node(1)).peak_with_program(network)


def wait_until_usable(network: RunningNetwork, number: int, contract: str) -> None:
    """Waits until a party serves a private contract, which it refuses while it is behind."""

    def has_code() -> bool:
        with contextlib.suppress(RpcError):
            return bool(network.ask(number, "eth_getCode", contract, "latest") != "0x")
        return False

    wait_for(has_code, "the private contract")


def measure_copies(network: RunningNetwork, contract: str) -> Figures:
    with watched(network.node(3)) as added:
        copying = command_seconds("node", "add", "--dir", network.path)
    yield "a new node starts from a copy, s", copying + added.seconds()
    network.on_node("node remove", "node3")
    backup, restored = network.path.with_name("backup"), RunningNetwork(network.path.with_name("restored"))
    network.down()
    quorumkit("backup", network.path, "--to", backup)
    yield "`restore` of two nodes, s", command_seconds("restore", backup, restored.path)
    try:
        with watched(restored.node(2)) as party:
            quorumkit("up", restored.path)
            wait_until_usable(restored, 2, contract)
    finally:
        destroy(restored.path)
    yield "then a party can use its private contracts, s", party.seconds()
    quorumkit("up", network.path)


def measure_contracts(network: RunningNetwork, contracts: int) -> Figures:
    private = {"privateFor": [network.up()[1]["tm_key"]]}
    factory = send(network, 1, data=_FACTORY, **private)["contractAddress"]
    send(network, contracts // _MADE, to=factory, data="0x01", gas=_GAS, **private)
    wait_until_quiet(network)
    yield "`private list`, s", seconds_of_all(network, "private", "list")

    network.on_node("node stop", "node2", "--yes")
    written = used_so_far(network.node(1)).written()
    with watched(network.node(2)) as started:
        quorumkit("up", network.path)
        wait_until_quiet(network)
    yield "a party starts again, s", started.seconds()
    written = started.written() + used_so_far(network.node(1)).written() - written
    yield "written by both parties meanwhile, MB", written / 1e6

    seconds = seconds_of_all(network, "private", "add-party", "node3", "--parties", "node1,node2")
    yield "`private add-party` for all contracts, s", seconds
    if (found := sum(group["contracts"] for group in network.ask(3, "quorumkit_privateGroups"))) != contracts + 1:
        raise SystemExit(f"the new party has {found} contracts instead of {contracts + 1}")
    peaks = (used_so_far(network.node(number)).peak_with_program(network) for number in (1, 2, 3))
    yield "peak memory of a party, MB", max(peaks)


def seconds_of_all(network: RunningNetwork, *command: str) -> float:
    """Runs a command on a network, and returns the processor time of the command and of all nodes."""
    directory = NetworkDirectory(network.path)
    before = processor_seconds(directory)
    return command_seconds(*command, "--dir", network.path) + processor_seconds(directory) - before


def wait_until_quiet(network: RunningNetwork) -> None:
    """Waits until the nodes have finished their work in the background, such as comparing digests."""

    def is_quiet() -> bool:
        before = processor_seconds(NetworkDirectory(network.path))
        time.sleep(3)
        return processor_seconds(NetworkDirectory(network.path)) - before < _QUIET * 3

    wait_for(is_quiet, "a quiet network")


def print_table(
    measure: Callable[[RunningNetwork, int], Figures], spec: str, sizes: Sequence[int], unit: str, rounds: int
) -> None:
    """Measures a new network for each size and round."""
    rows: dict[str, dict[int, list[float]]] = {}
    for size in sorted([*sizes] * rounds):
        with tempfile.TemporaryDirectory(prefix="qk") as folder:
            network = RunningNetwork(Path(folder).resolve() / "bank")
            network.path.mkdir()
            (network.path / "quorumkit.yaml").write_text(spec)
            try:
                for row, value in measure(network, size):
                    print(f"{size:,} {unit}: {row}: {spread([value])}", file=sys.stderr, flush=True)
                    rows.setdefault(row, {}).setdefault(size, []).append(value)
            finally:
                destroy(network.path)
    table = Table("", *(f"{size:,} {unit}" for size in sizes), "ratio")
    for row, by_size in rows.items():
        figures = [*by_size.values()]
        table.row(row, *map(spread, figures), ratios(figures[-1], figures[0]) if all(figures[0]) else "-")


def main() -> None:
    parser = options(__doc__, rounds=1)
    parser.add_argument("--blocks", type=int, default=100_000, help="length of the longer chain (default: 100000)")
    parser.add_argument("--contracts", type=int, default=200_000, help="most private contracts (default: 200000)")
    parser.add_argument("--cache", type=int, help="engine.cache in MB (default: that of the spec)")
    arguments = parser.parse_args()
    if arguments.contracts % (10 * _MADE):
        parser.error(f"--contracts must be a multiple of {10 * _MADE}")
    os.environ["QUORUMKIT_PASSPHRASE"] = "a passphrase for a benchmark"
    os.environ.setdefault("GOMEMLIMIT", str(int(_CONTAINER * CLIENTS_SHARE)))
    engine = f"engine: {{cache: {arguments.cache}}}\n" if arguments.cache else ""
    rounds = rounds_of(arguments)
    if blocks := arguments.blocks:
        sizes = [200] if arguments.quick else [blocks // 10, blocks]
        spec = SPEC.format(validators=1, observers=1) + engine
        print_table(partial(measure_chain, quick=arguments.quick), spec, sizes, "blocks", rounds)
    if (contracts := arguments.contracts) and not arguments.quick:
        spec = SPEC.format(validators=1, observers=2) + engine
        print_table(measure_contracts, spec, [contracts // 10, contracts], "contracts", rounds)


if __name__ == "__main__":
    main()
