"""Public requests a second through a node's JSON-RPC port, against the HTTP server of the same geth.

    .venv/bin/python benchmarks/rpc.py [--seconds 2] [--rounds 7] [--connections 1 16 64] [--blocks 20000]

One `bft` node with private transactions runs; geth opens its own port on loopback for the comparison. `wrk` sends to
both ports in turn, from the same processors.

The second table compares an indexer's backfill at a group's URL with one at the plain URL of a network without private
transactions, by the nodes' processor time. It reads a few blocks again and again, so geth answers from its caches, and
the port's share is as large as it can be.
"""

from __future__ import annotations

import asyncio
import json
import re
import shutil
import sys
from itertools import cycle
from pathlib import Path
from statistics import median
from typing import Any

from measuring import Table, options, processor_seconds, ratios, rounds_of, run, running_network, skip, spread
from quorumkit import open_network
from quorumkit.engines.bft.paths import GETH_IPC
from quorumkit.ethereum.accounts import AccountKey, Transaction, sign
from quorumkit.ethereum.contracts import storage_contract
from quorumkit.ethereum.rpc import HttpRpc, IpcRpc, found_at_head
from quorumkit.model.directory import NetworkDirectory
from support.ports import free_ports

_BATCH = 100


async def prepare(node: Path, url: str, port: int) -> dict[str, Any]:
    """Opens geth's own port and creates a contract. Returns the messages to send, by name."""
    storage = storage_contract()
    async with await IpcRpc.connect(node / GETH_IPC) as geth, HttpRpc(url) as server:
        await geth.call("admin_startHTTP", "127.0.0.1", port, "", "eth", "localhost")
        [account] = await geth.call("eth_accounts")
        sent = await geth.call("eth_sendTransaction", {"from": account, "data": storage.deploy_data(42)})
        receipt = await found_at_head(geth, lambda _: geth.call("eth_getTransactionReceipt", sent))
        contract = receipt["contractAddress"]
        sent = await geth.call("eth_sendTransaction", {"from": account, "to": contract, "data": storage.set_data(43)})
        receipt = await found_at_head(geth, lambda _: geth.call("eth_getTransactionReceipt", sent))
        calls = {
            "eth_getBalance": [account, "latest"],
            "eth_call": [{"to": contract, "data": storage.get_data()}, "latest"],
            "eth_getTransactionReceipt": [sent],
            "eth_getBlockByNumber": [receipt["blockNumber"], True],
        }
        messages: dict[str, Any] = {}
        for method, params in calls.items():
            if await server.call(method, *params) != await geth.call(method, *params):
                sys.exit(f"{method}: the node's port and geth answer differently")
            messages[f"`{method}`"] = {"jsonrpc": "2.0", "id": 1, "method": method, "params": params}
    return messages | {f"batch of {_BATCH} `eth_call`": [messages["`eth_call`"] | {"id": n} for n in range(_BATCH)]}


def per_second(url: str, script: Path, connections: int, seconds: int) -> float:
    """Returns the HTTP requests a second that a port answers."""
    printed = run("wrk", "-t1", f"-c{connections}", f"-d{seconds}s", "--timeout=30s", "-s", script, url)
    found = re.search(r"Requests/sec: +([\d.]+)", printed)
    if found is None or "Non-2xx" in printed or "Socket errors" in printed:
        sys.exit(printed)
    return float(found[1])


class Backfill:
    """An indexer's requests at one URL, where a user's key has called a contract in a few blocks."""

    def __init__(self, directory: NetworkDirectory, url: str) -> None:
        self._directory, self._url = directory, url
        self._contract, self._called = asyncio.run(self._call_contract())

    def seconds(self, blocks: int, distance: int) -> float:
        """Returns the node's processor time for this many blocks, of which one in `distance` has a call."""
        before = processor_seconds(self._directory)
        asyncio.run(self._read(blocks, distance))
        return processor_seconds(self._directory) - before

    async def _call_contract(self) -> tuple[str, list[str]]:
        storage, key = storage_contract(), AccountKey.fresh()
        async with HttpRpc(self._url) as rpc:
            chain_id = int(await rpc.call("eth_chainId"), 16)

            async def send(to: str, data: str) -> Any:
                nonce = int(await rpc.call("eth_getTransactionCount", key.account, "pending"), 16)
                unsigned = Transaction(chain_id, nonce, 1_000_000, bytes.fromhex(to[2:]), 0, bytes.fromhex(data[2:]))
                return await rpc.call("eth_sendRawTransactionSync", sign(unsigned, key).raw, 20_000)

            contract = (await send("0x", storage.deploy_data(0)))["contractAddress"]
            return contract, [(await send(contract, storage.set_data(value)))["blockNumber"] for value in (1, 2)]

    async def _read(self, blocks: int, distance: int) -> None:
        """Reads each block, and the receipts and logs of those with a call."""
        called = cycle(self._called)
        async with HttpRpc(self._url) as rpc:
            for _ in range(blocks // _BATCH):
                filled = [next(called) for _ in range(_BATCH // distance)]
                numbers = filled + ["0x0"] * (_BATCH - len(filled))
                query = {"address": self._contract, "fromBlock": filled[0], "toBlock": filled[0]}
                answers = [
                    *await rpc.batch("eth_getBlockByNumber", [[number, True] for number in numbers]),
                    *await rpc.batch("eth_getBlockReceipts", [[number] for number in filled]),
                    await rpc.call("eth_getLogs", query),
                ]
                if not all(answer and isinstance(answer, list | dict) for answer in answers):
                    sys.exit(f"{self._url}: a request of the backfill failed")


def compare_backfills(private: NetworkDirectory, blocks: int, rounds: int) -> None:
    """Prints the table of backfills."""

    async def group_url(url: str) -> str:
        async with HttpRpc(url) as rpc:
            return url + str((await rpc.call("quorumkit_privateGroup", []))["path"])

    at_group = Backfill(private, asyncio.run(group_url(open_network(private.path).nodes[0].rpc_url)))
    with running_network("bft", validators=1) as public:
        at_plain = Backfill(public, open_network(public.path).nodes[0].rpc_url)
        table = Table("backfill", "without private transactions, s for a million blocks", "at a group's URL, ratio")
        for name, distance in (("a call in one block of 50", 50), ("a call in every block", 1)):
            pairs = [[each.seconds(blocks, distance) for each in (at_group, at_plain)] for _ in range(rounds)]
            ours, reference = zip(*pairs, strict=True)
            table.row(name, spread([each * 1_000_000 / blocks for each in reference]), ratios(ours, reference))


def main() -> None:
    parser = options(__doc__, rounds=7)
    parser.add_argument("--seconds", type=int, default=2, help="of each round, for each port")
    parser.add_argument("--connections", type=int, nargs="+", default=[1, 16, 64], help="clients that send at once")
    parser.add_argument("--blocks", type=int, default=20_000, help="of each round of the backfill, at least 2000")
    arguments = parser.parse_args()
    if shutil.which("wrk") is None:
        skip("wrk is not on PATH")
    seconds, counts = (1, [16]) if arguments.quick else (arguments.seconds, arguments.connections)
    with running_network("bft", "transaction_manager: {}", validators=1) as directory:
        [port] = free_ports(1)
        urls = open_network(directory.path).nodes[0].rpc_url, f"http://127.0.0.1:{port}"
        messages = asyncio.run(prepare(directory.node("node1"), urls[0], port))
        script = directory.state / "request.lua"
        table = Table("request", f"geth alone, {counts[-1]} clients", *(f"clients: {count}" for count in counts))
        for name, message in messages.items():
            header = 'wrk.method = "POST"\nwrk.headers["Content-Type"] = "application/json"'
            script.write_text(f"{header}\nwrk.body = [==[{json.dumps(message)}]==]\n", encoding="utf-8")
            cells = []
            for count in counts:
                pairs = [[per_second(url, script, count, seconds) for url in urls] for _ in range(rounds_of(arguments))]
                ours, alone = zip(*pairs, strict=True)
                cells.append(ratios(ours, alone))
            table.row(name, f"{median(alone):.0f}/s", *cells)
        compare_backfills(directory, 2000 if arguments.quick else max(arguments.blocks, 2000), rounds_of(arguments))


if __name__ == "__main__":
    main()
