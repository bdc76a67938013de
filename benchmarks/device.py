"""Compares validators whose keys are in a slow device with validators that have them in files.

    .venv/bin/python benchmarks/device.py [--rounds 3] [--milliseconds 50]

Each round starts a network of four validators of each kind, and sends 20 transfers a second. The device is a server in
this process that answers like Vault, after the given time.
"""

from __future__ import annotations

import asyncio
import base64
import json
import os
import sys
import threading
import time
from collections import defaultdict
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from nacl.signing import SigningKey

from load import run_load
from measuring import Table, options, ratios, rounds_of, running_network, spread
from quorumkit.loadtest.send import Load


def device(seconds: float) -> ThreadingHTTPServer:
    """Returns a running server that has a key for every name."""
    keys: defaultdict[str, SigningKey] = defaultdict(SigningKey.generate)

    class Transit(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            versions = {"1": {"public_key": base64.b64encode(bytes(self.key().verify_key)).decode()}}
            self.answer(type="ed25519", derived=False, latest_version=1, keys=versions, expire_time=None)

        def do_POST(self) -> None:
            message = base64.b64decode(json.loads(self.rfile.read(int(self.headers["Content-Length"])))["input"])
            time.sleep(seconds)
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


def main() -> None:
    parser = options(__doc__, rounds=3)
    parser.add_argument("--milliseconds", type=float, default=50, help="time for a signature (default: 50)")
    arguments = parser.parse_args()
    load = Load(rate=20.0, seconds=2.0 if arguments.quick else 30.0, timeout=60.0)
    os.environ["VAULT_TOKEN"] = "any"
    port = device(arguments.milliseconds / 1000).server_port
    spec = f"keys: {{validator: 'vault://127.0.0.1:{port}/transit/{{node}}'}}"
    rounds = [(final_within("", load), final_within(spec, load)) for _ in range(rounds_of(arguments))]
    files, devices = zip(*rounds, strict=True)
    table = Table(f"rounds: {len(rounds)}", "keys in files", f"{arguments.milliseconds:g} ms for a signature", "ratio")
    table.row("95 % final", spread(files, " s"), spread(devices, " s"), ratios(devices, files))


if __name__ == "__main__":
    main()
