"""Measures a busy sender at a group's URL against the plain URL, and all ways of sending against an earlier release.

    .venv/bin/python benchmarks/sending.py [--rounds 5] [--count 500] [--earlier COMMIT]

Each round starts four validators for each release. One key signs --count calls beforehand, and sends them through
node1. The time runs until the last one has its receipt. Meanwhile another member sends ten transfers a second.
"""

from __future__ import annotations

import asyncio
import itertools
import os
import time
from collections import defaultdict
from collections.abc import Iterator
from statistics import mean
from unittest import mock

from load import PRIVATE_SPECS, run_beside_light_loads, run_load
from measuring import Table, options, ratios, rounds_of, running_network, spread
from quorumkit.ethereum.accounts import AccountKey
from quorumkit.ethereum.rpc import HttpRpc
from quorumkit.loadtest.send import Load
from quorumkit.util.tasks import background_tasks
from support import counter
from support.networks import RunningNetwork
from support.private_client import Client, clients_of
from support.releases import PREVIOUS, release_environment

_BATCH = 100
_IN_BATCHES, _AT_ONCE = f"in batches of {_BATCH}", "in separate requests at once"


async def _await_receipt(rpc: HttpRpc, sent: str) -> None:
    async with asyncio.timeout(120):
        while True:
            if await rpc.call("eth_getTransactionReceipt", sent):
                return
            await asyncio.sleep(0.05)


async def _send(url: str, raws: list[str], way: str, other_url: str, other_account: str) -> tuple[float, float]:
    """Returns the seconds until the last receipt, and the mean time of the other member's transfers meanwhile."""
    transfers: list[asyncio.Task[float]] = []
    async with HttpRpc(url) as rpc, HttpRpc(other_url) as other:

        async def transfer() -> float:
            due, fields = time.monotonic(), {"from": other_account, "to": other_account, "gas": hex(21_000)}
            await _await_receipt(other, await other.call("eth_sendTransaction", fields))
            return time.monotonic() - due

        async def keep_transferring() -> None:
            while True:
                transfers.append(asyncio.create_task(transfer()))
                await asyncio.sleep(0.1)

        began = time.monotonic()
        async with background_tasks(keep_transferring()):
            if way == _AT_ONCE:
                hashes = await asyncio.gather(*(rpc.call("eth_sendRawTransaction", raw) for raw in raws))
            else:
                for first in range(0, len(raws), _BATCH):
                    hashes = await rpc.batch("eth_sendRawTransaction", [[raw] for raw in raws[first : first + _BATCH]])
            await _await_receipt(rpc, hashes[-1])
        return time.monotonic() - began, mean(await asyncio.gather(*transfers))


def _measure_sender(client: Client, other: Client, way: str, count: int) -> tuple[float, float]:
    key, contract = AccountKey.fresh(), counter.deploy(client)
    chain_id, nonce = int(client("eth_chainId"), 16), client.nonce(key.account)
    first, *raws = (counter.signed_add(key, chain_id, nonce + each, contract).raw for each in range(count + 1))
    client.receipt(client("eth_sendRawTransaction", first))  # geth takes one transaction at a time from a new account
    times = asyncio.run(_send(client.url, raws, way, other.url, other.account))
    if counter.total(client, contract) != count + 1:
        raise SystemExit(f"not all transactions have run at {client.url}")
    return times


def _run_round(release: str | None, count: int) -> Iterator[tuple[str, float]]:
    """Yields the figures of one network by their titles."""
    with (
        mock.patch.dict(os.environ, release_environment(release)),
        running_network("bft", PRIVATE_SPECS["bft"]) as directory,
    ):
        node, _, other, _ = clients_of(RunningNetwork(directory.path))
        group = Client(node.url + node("quorumkit_privateGroup", ["node2"])["path"])
        for way in [_IN_BATCHES] if release else [_IN_BATCHES, _AT_ONCE]:  # an earlier release may refuse most of those
            for name, client in (("the plain URL", node), ("a group's URL", group)):
                seconds, delay = _measure_sender(client, other, way, count)
                yield f"{name}, {way}, s", seconds
                yield f"another member's transfer during those at {name}, {way}, s", delay
        calls = Load(rate=None, burst=4 * count, kind="private", timeout=120.0)
        yield f"{calls.burst:,} calls with `privateFor`, a second", asyncio.run(run_load(directory, calls)).rate
        batch = Load(rate=None, burst=10 * count, accounts=count, to=("node1",), timeout=120.0)
        runs = asyncio.run(run_beside_light_loads(directory, batch))
        yield f"{batch.burst:,} public transfers, a second", runs["batch"].rate
        yield "95 % of another member's transfers during those, s", runs["other node"].latency.p95


def main() -> None:
    parser = options(__doc__, rounds=5)
    parser.add_argument("--count", type=int, default=500, help="transactions of the key (default: 500)")
    parser.add_argument("--earlier", default=PREVIOUS, help=f"commit to compare with (default: {PREVIOUS})")
    arguments = parser.parse_args()
    count = 20 if arguments.quick else arguments.count
    figures: dict[str | None, dict[str, list[float]]] = {None: defaultdict(list), arguments.earlier: defaultdict(list)}
    for _, release in itertools.product(range(rounds_of(arguments)), figures):
        for title, value in _run_round(release, count):
            figures[release][title].append(value)
    now, earlier = figures.values()
    table = Table(f"{count} calls of one key", "a group's URL", "the plain URL", "ratio")
    for way in (_IN_BATCHES, _AT_ONCE):
        group, plain = now[f"a group's URL, {way}, s"], now[f"the plain URL, {way}, s"]
        table.row(way, spread(group, " s"), spread(plain, " s"), ratios(group, plain))
    table = Table("figure", "now", arguments.earlier, "ratio")
    for title, before in earlier.items():
        table.row(title, spread(now[title]), spread(before), ratios(now[title], before))


if __name__ == "__main__":
    main()
