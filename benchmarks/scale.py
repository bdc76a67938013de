"""Measures a node with a large state beside one with a tenth of it.

    .venv/bin/python benchmarks/scale.py [--accounts 1000000] [--slots 1000000] [--rounds 3]

A `bft` network of a validator and an observer grows to a tenth of the size, is measured, grows to the whole size, and
is measured again. Transactions create the accounts, and the slots of one private contract of both nodes. A size of 0
skips its table.

    block    processor time of a node for a block that adds 400 accounts or slots
    restart  `node stop` of the observer, and `up`
    joining  `node add`; for the private contract, until the observer has rebuilt its deleted private state
    memory   the processes of the validator (RSS), without the node program
    peak     the highest memory of these processes, while the state grew

geth keeps the changes of its last 128 blocks in memory. The accounts are measured once it has written them to the disk,
so that the figures show the cost of the state's size, not of its fast growth.
"""

from __future__ import annotations

import asyncio
import shutil
import time
from dataclasses import dataclass
from statistics import median
from typing import Any

from measuring import (
    Table,
    options,
    process_megabytes,
    processor_seconds,
    quorumkit,
    rounds_of,
    running_network,
    spread,
)
from quorumkit.engines.geth_common.json_rpc import PRIVATE_STATE
from quorumkit.ethereum.rpc import IpcRpc, found_at_head
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.node_record import read_record
from quorumkit.platforms.nodes import OpenNetwork

_PER_TRANSACTION = 400
_GAS = 16_000_000
_WINDOW = 50  # transactions that are sent before their receipts are awaited
_BLOCKS_IN_MEMORY = 130
_FIRST = 2**100  # the first address or slot

_PAY_ONE_WEI = "5f5f5f5f6001855ff150"  # CALL with a value of 1 to the address on the stack
_STORE_ONE = "60018155"  # SSTORE of 1 in the slot on the stack


def looping_contract(body: str) -> str:
    """Returns the creation code of a contract that runs `body` for each number from its first argument up to its
    second."""
    code = f"5f355b{body}600101806020351160025700"
    return f"0x60{len(code) // 2:02x}8060095f395ff3{code}"


@dataclass
class Growing:
    """A running network whose state grows."""

    directory: NetworkDirectory
    is_private: bool
    size: int = 0
    contract: str = ""

    async def connect(self, name: str) -> IpcRpc:
        return await IpcRpc.connect(self.directory.node(name) / "data/geth.ipc", where=name)

    async def send(self, transactions: list[dict[str, str]]) -> Any:
        """Sends transactions from the validator, and returns the last receipt."""
        common: dict[str, Any] = {"from": read_record(self.directory.node("node1")).identity.account, "gas": hex(_GAS)}
        if self.is_private:
            common["privateFor"] = [read_record(self.directory.node("node2")).identity.tm_key]
        async with await self.connect("node1") as rpc:
            hashes = [await rpc.call("eth_sendTransaction", common | each, timeout=120) for each in transactions]
            receipt = await found_at_head(rpc, lambda _: rpc.call("eth_getTransactionReceipt", hashes[-1], timeout=120))
        if receipt["status"] != "0x1":
            raise SystemExit(f"a transaction failed: {receipt}")
        return receipt

    async def grow(self, size: int) -> None:
        if not self.contract:
            code = looping_contract(_STORE_ONE if self.is_private else _PAY_ONE_WEI)
            self.contract = (await self.send([{"data": code}]))["contractAddress"]
        value = hex(0 if self.is_private else _PER_TRANSACTION)
        while self.size < size:
            starts = range(self.size, size, _PER_TRANSACTION)[:_WINDOW]
            data = [f"0x{_FIRST + start:064x}{_FIRST + start + _PER_TRANSACTION:064x}" for start in starts]
            await self.send([{"to": self.contract, "value": value, "data": each} for each in data])
            self.size = starts[-1] + _PER_TRANSACTION

    async def observer_has_the_state(self) -> None:
        last = _FIRST + self.size - 1
        call = (
            ["eth_getStorageAt", self.contract, hex(last)] if self.is_private else ["eth_getBalance", f"0x{last:040x}"]
        )
        async with await self.connect("node2") as rpc:

            async def has_it(_: int) -> bool | None:
                [answer] = await rpc.call_each(call[0], [(*call[1:], "latest")], timeout=600)
                return (isinstance(answer, str) and int(answer, 16) == 1) or None

            await found_at_head(rpc, has_it)

    def restart_observer(self, *, rebuild: bool = False) -> float:
        began = time.monotonic()
        quorumkit("node", "stop", "node2", "--dir", self.directory.path)
        if rebuild:
            shutil.rmtree(self.directory.node("node2") / PRIVATE_STATE)
        quorumkit("up", self.directory.path)
        asyncio.run(self.observer_has_the_state())
        return time.monotonic() - began

    def join(self) -> float:
        if self.is_private:
            return self.restart_observer(rebuild=True)
        began = time.monotonic()
        quorumkit("node", "add", "--dir", self.directory.path)
        seconds = time.monotonic() - began
        added = OpenNetwork(self.directory, self.directory.read_spec()).plan.nodes[-1].name
        quorumkit("node", "remove", added, "--dir", self.directory.path)
        return seconds

    def block_time(self) -> float:
        used = processor_seconds(self.directory)
        asyncio.run(self.grow(self.size + _PER_TRANSACTION))
        asyncio.run(self.observer_has_the_state())
        return 1000 * (processor_seconds(self.directory) - used) / 2

    def memory(self, field: str) -> float:
        """Returns the validator's megabytes, by a field of /proc/PID/status."""
        validator, *_ = asyncio.run(OpenNetwork(self.directory, self.directory.read_spec()).status())
        return sum(process_megabytes(pid, field) for pid in validator.processes.values())

    async def wait_for_blocks(self, count: int) -> None:
        async with await self.connect("node2") as rpc:
            last = int(await rpc.call("eth_blockNumber"), 16) + count

            async def is_reached(head: int) -> bool | None:
                return head >= last or None

            await found_at_head(rpc, is_reached)

    def measure(self, size: int, rounds: int, settle_blocks: int) -> list[list[float]]:
        """Grows to that size, and returns the results of each figure. Joining is measured once."""
        asyncio.run(self.grow(size))
        asyncio.run(self.observer_has_the_state())
        asyncio.run(self.wait_for_blocks(settle_blocks))
        blocks = [self.block_time() for _ in range(2 * rounds - 1)]
        restarts = [self.restart_observer() for _ in range(rounds)]
        return [blocks, restarts, [self.join()], [self.memory("VmRSS")], [self.memory("VmHWM")]]


def main() -> None:
    parser = options(__doc__, rounds=3)
    parser.add_argument("--accounts", type=int, default=1_000_000, help="public accounts (default: 1000000)")
    parser.add_argument("--slots", type=int, default=1_000_000, help="slots of a private contract (default: 1000000)")
    arguments = parser.parse_args()
    rounds = rounds_of(arguments)
    table = Table("state", "block", "restart", "joining", "memory", "peak")
    for what, size, is_private in (("accounts", arguments.accounts, False), ("private slots", arguments.slots, True)):
        if not size:
            continue
        sizes = [_PER_TRANSACTION] if arguments.quick else [max(size // 10, 1), size]
        more = "transaction_manager: {}" if is_private else ""
        settle_blocks = 0 if is_private or arguments.quick else _BLOCKS_IN_MEMORY
        with running_network("bft", more, validators=1, observers=1) as directory:
            network = Growing(directory, is_private)
            results = [network.measure(each, rounds, settle_blocks) for each in sizes]
        for each, figures in zip(sizes, results, strict=True):
            table.row(f"{each:,} {what}", *map(spread, figures, (" ms", " s", " s", " MB", " MB")))
        growth = (median(large) / median(small) for small, large in zip(results[0], results[-1], strict=True))
        table.row("… ratio", *(f"{each:.1f}" for each in growth))


if __name__ == "__main__":
    main()
