"""Compares validators whose keys are in a slow device with validators that have them in files or in a fast one.

    .venv/bin/python benchmarks/device.py [--rounds 3] [--milliseconds 50] [--only latency|turns]

`latency` starts a network of four validators of each kind in each round, and sends 20 transfers a second. `turns`
counts the blocks that one of four validators proposes while its device is fast, and while it needs 250 ms. The device
is a server in this process that answers like Vault, after the given time.
"""

from __future__ import annotations

import argparse
import asyncio
import base64
import contextlib
import json
import os
import sys
import threading
import time
from collections import defaultdict
from collections.abc import Mapping
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from nacl.signing import SigningKey

from load import run_load
from measuring import Table, options, ratios, rounds_of, running_network, spread
from quorumkit.engines.geth_common.engine import GethEngine
from quorumkit.ethereum.rpc import IpcRpc
from quorumkit.loadtest.send import Load
from quorumkit.model.node_record import read_record

_VALIDATORS = 4


def device(seconds: Mapping[str, float]) -> ThreadingHTTPServer:
    """Returns a running server that has a key for every name, and needs the `seconds` of that name to sign."""
    keys: defaultdict[str, SigningKey] = defaultdict(SigningKey.generate)

    class Transit(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            versions = {"1": {"public_key": base64.b64encode(bytes(self.key().verify_key)).decode()}}
            self.answer(type="ed25519", derived=False, latest_version=1, keys=versions, expire_time=None, orphan=True)

        def do_POST(self) -> None:
            message = base64.b64decode(json.loads(self.rfile.read(int(self.headers["Content-Length"])))["input"])
            time.sleep(seconds[self.path.rpartition("/")[2]])
            self.answer(signature=base64.b64encode(self.key().sign(message).signature).decode())

        def key(self) -> SigningKey:
            return keys[self.path.rpartition("/")[2]]

        def answer(self, **data: Any) -> None:
            self.send_response(200)
            self.end_headers()
            self.wfile.write(json.dumps({"data": data}).encode())

        def log_message(self, *arguments: Any) -> None:
            pass

    server = ThreadingHTTPServer(("127.0.0.1", 0), Transit)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server


def final_within(spec: str, load: Load) -> float:
    with running_network("bft", spec) as directory:
        result = asyncio.run(run_load(directory, load))
    if result.lost:
        sys.exit("transactions did not get into blocks")
    return result.latency.p95


def spec_with(seconds: Mapping[str, float]) -> str:
    return f"keys: {{validator: 'vault://127.0.0.1:{device(seconds).server_port}/transit/{{node}}'}}"


def latency(arguments: argparse.Namespace) -> None:
    milliseconds = arguments.milliseconds or 50
    load = Load(rate=20.0, seconds=2.0 if arguments.quick else 30.0, timeout=60.0)
    spec = spec_with(defaultdict(lambda: milliseconds / 1000))
    rounds = [(final_within("", load), final_within(spec, load)) for _ in range(rounds_of(arguments))]
    files, devices = zip(*rounds, strict=True)
    table = Table(f"rounds: {len(rounds)}", "keys in files", f"{milliseconds:g} ms for a signature", "ratio")
    table.row("95 % final", spread(files, " s"), spread(devices, " s"), ratios(devices, files))


async def own_blocks(node: Path, turns: int) -> tuple[int, float]:
    """Returns how many blocks a validator proposes in its next turns, and the seconds from one block to the next."""
    async with await IpcRpc.connect(node / GethEngine.ipc) as geth, contextlib.aclosing(geth.heads()) as heads:
        first = await anext(heads) + _VALIDATORS  # until then, the node may not have noticed a change of its device
        async for head in heads:
            if head >= first + turns * _VALIDATORS:
                break
        numbers = range(first, first + turns * _VALIDATORS + 1)
        blocks = [await geth.call("eth_getBlockByNumber", hex(number), False) for number in numbers]
    own = sum(block["miner"] == read_record(node).identity.account.lower() for block in blocks[1:])
    return own, (int(blocks[-1]["timestamp"], 16) - int(blocks[0]["timestamp"], 16)) / (len(blocks) - 1)


def turns(arguments: argparse.Namespace) -> None:
    seconds, count = defaultdict[str, float](float), 1 if arguments.quick else 12
    with running_network("bft", spec_with(seconds), validators=_VALIDATORS) as directory:
        table = Table("one validator's signature", "its blocks", "time between blocks", "load of the machine")
        for milliseconds in [0, arguments.milliseconds or 250] * rounds_of(arguments):
            seconds["node1"] = milliseconds / 1000
            own, pace = asyncio.run(own_blocks(directory.node("node1"), count))
            table.row(f"{milliseconds:g} ms", f"{own} in {count} turns", f"{pace:.2f} s", f"{os.getloadavg()[0]:.1f}")


def main() -> None:
    parser = options(__doc__, rounds=3)
    parser.add_argument("--milliseconds", type=float, help="time for a signature (default: 50, and 250 for turns)")
    parser.add_argument("--only", choices=["latency", "turns"], help="measure only this")
    arguments = parser.parse_args()
    os.environ["VAULT_TOKEN"] = "any"
    for measure in (latency, turns):
        if arguments.only in (None, measure.__name__):
            measure(arguments)


if __name__ == "__main__":
    main()
