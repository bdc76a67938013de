"""Public requests a second through a node's JSON-RPC port, against the HTTP server of the same geth.

    .venv/bin/python benchmarks/rpc.py [--seconds 2] [--rounds 7] [--connections 1 16 64]

One `bft` node with private transactions runs; geth opens its own port on loopback for the comparison. `wrk` sends to
both ports in turn, from the same processors.
"""

from __future__ import annotations

import asyncio
import json
import re
import shutil
import sys
from pathlib import Path
from statistics import median
from typing import Any

from measuring import Table, options, ratios, rounds_of, run, running_network, skip
from quorumkit import open_network
from quorumkit.engines.bft.cometbft_files import GETH_IPC
from quorumkit.ethereum.contracts import storage_contract
from quorumkit.ethereum.rpc import HttpRpc, IpcRpc, found_at_head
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


def main() -> None:
    parser = options(__doc__, rounds=7)
    parser.add_argument("--seconds", type=int, default=2, help="of each round, for each port")
    parser.add_argument("--connections", type=int, nargs="+", default=[1, 16, 64], help="clients that send at once")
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


if __name__ == "__main__":
    main()
