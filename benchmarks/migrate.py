"""Time and peak memory of `quorumkit migrate`, against GoQuorum's own dump of the same state.

    QUORUMKIT_GOQUORUM=/path/to/geth .venv/bin/python benchmarks/migrate.py [--contracts 1000] [SLOTS…]

Each size is a network of two nodes with SLOTS public and SLOTS private slots, in `--contracts` public and as many
private contracts. Both nodes are parties. Memory is that of the command, without the nodes. The reference only reads:
`debug_dumpBlock` of the public state, and of each node's private state.
"""

from __future__ import annotations

import asyncio
import json
import os
import socket
import subprocess
import sys
import time

from measuring import (
    QUORUMKIT,
    Load,
    Table,
    engines_here,
    options,
    quorumkit,
    ratios,
    rounds_of,
    running_network,
    skip,
    spread,
)
from quorumkit.ethereum.rpc import IpcRpc
from quorumkit.model.directory import NetworkDirectory
from quorumkit.util.unix_sockets import short_socket_path

GAS_LIMIT = 700_000_000
IN_FLIGHT = 50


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


def migrate(old: NetworkDirectory) -> tuple[float, int]:
    """Returns the seconds and peak megabytes of a migration."""
    new = old.path.with_name("new")
    started = time.monotonic()
    try:
        process = subprocess.Popen([*QUORUMKIT, "migrate", old.path, new], stdout=subprocess.DEVNULL)
        _, status, usage = os.wait4(process.pid, 0)
        if status:
            sys.exit("the migration failed")
        return time.monotonic() - started, usage.ru_maxrss // 1024
    finally:
        if NetworkDirectory(new).exists():
            quorumkit("destroy", new, "--yes")


def main() -> None:
    parser = options(__doc__, rounds=1)
    parser.add_argument("--contracts", type=int, default=1000, help="public contracts, and private contracts")
    parser.add_argument("--public", type=int, help="public slots, if not as many as private slots")
    parser.add_argument("slots", type=int, nargs="*", default=[100_000, 1_000_000])
    arguments = parser.parse_args()
    if "goquorum" not in engines_here():
        skip("QUORUMKIT_GOQUORUM names no GoQuorum binary")
    contracts, sizes = (10, [1000]) if arguments.quick else (arguments.contracts, arguments.slots)
    table = Table("public slots", "private slots", "contracts", "`migrate`", "ratio to the dump", "peak MB", "load")
    for slots in sizes:
        public = slots if arguments.public is None else arguments.public
        with running_network("goquorum", f"genesis: {{gas_limit: {GAS_LIMIT}}}", validators=1, observers=1) as old:
            asyncio.run(fill(old, contracts, public, slots))
            load = Load()
            rounds = [(dump_seconds(old), *migrate(old)) for _ in range(rounds_of(arguments))]
        reference, seconds, memory = zip(*rounds, strict=True)
        table.row(public, slots, contracts, spread(seconds, " s"), ratios(seconds, reference), max(memory), load)


if __name__ == "__main__":
    main()
