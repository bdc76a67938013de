"""The cost of API keys and of account permissions.

    .venv/bin/python benchmarks/access.py [--rounds 5] [--seconds 2] [--count 5000]

Keys: `wrk` sends `eth_getBalance` over 16 connections to one node with a key and to one node without, in turn.
Permissions: a burst of transfers on four validators, with permissions switched on and off in turn.
"""

from __future__ import annotations

import asyncio
import json
import shutil
from pathlib import Path

from load import run_load
from measuring import QUORUMKIT, Table, options, quorumkit, ratios, rounds_of, run, running_network, skip, spread
from quorumkit import open_network
from quorumkit.loadtest.send import Load
from rpc import per_second

_REQUEST = {"jsonrpc": "2.0", "id": 1, "method": "eth_getBalance", "params": ["0x" + "00" * 20, "latest"]}


def requests_a_second(rounds: int, seconds: int) -> list[list[float]]:
    """Returns the rates with and without a key, for each round."""
    with (
        running_network("bft", "rpc: {api_keys: true}", validators=1) as keyed,
        running_network("bft", validators=1) as plain,
    ):
        key = json.loads(run(*QUORUMKIT, "api-key", "add", "bench", "--json", "--dir", keyed.path))["key"]
        script = Path(keyed.state, "request.lua")
        script.write_text(
            f'wrk.method = "POST"\nwrk.headers["Content-Type"] = "application/json"\n'
            f'wrk.headers["Authorization"] = "Bearer {key}"\nwrk.body = [==[{json.dumps(_REQUEST)}]==]\n'
        )
        urls = [open_network(directory.path).nodes[0].rpc_url for directory in (keyed, plain)]
        return [[per_second(url, script, 16, seconds) for url in urls] for _ in range(rounds)]


def transfers_a_second(rounds: int, count: int, validators: int) -> list[list[float]]:
    """Returns the rates with and without permissions, for each round."""
    with running_network("bft", validators=validators) as directory:

        def measure(switch: str) -> float:
            quorumkit("permissions", switch, "--dir", directory.path)
            return asyncio.run(run_load(directory, Load(rate=None, burst=count, accounts=50, timeout=60.0))).rate

        return [[measure("enable"), measure("disable")] for _ in range(rounds)]


def main() -> None:
    parser = options(__doc__, rounds=5)
    parser.add_argument("--seconds", type=int, default=2, help="of each round of requests")
    parser.add_argument("--count", type=int, default=5000, help="transfers in each burst")
    arguments = parser.parse_args()
    if shutil.which("wrk") is None:
        skip("wrk is not on PATH")
    rounds = rounds_of(arguments)
    seconds, count, validators = (1, 100, 1) if arguments.quick else (arguments.seconds, arguments.count, 4)
    table = Table("a second", "without", "with", "ratio")
    for name, pairs in (
        ("requests, API key", requests_a_second(rounds, seconds)),
        ("transfers, account permissions", transfers_a_second(rounds, count, validators)),
    ):
        checked, unchecked = zip(*pairs, strict=True)
        table.row(name, spread(unchecked), spread(checked), ratios(checked, unchecked))


if __name__ == "__main__":
    main()
