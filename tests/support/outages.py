"""Sends private writes at a steady rate while another party is away. The tests and a benchmark share this."""

from __future__ import annotations

import asyncio
import functools
import time
from dataclasses import dataclass

from quorumkit.ethereum.rpc import HttpRpc
from quorumkit.util.tasks import until
from support import cells
from support.networks import TIMEOUT, eventually
from support.private_client import clients_of

RATE = 5
"""Private writes a second. As many public ones go with them."""
PARTIES = ["node2", "node3", "node4"]
OUTAGES = {"runs": 30, "restarts": 0, "hangs": 60, "is down": 180}
"""The seconds of each outage of node4."""


@dataclass
class Write:
    number: int
    receipt: dict
    seconds: float
    """From the request to the receipt."""


def disturb(network, outage, seconds):
    if outage == "hangs":
        network.on_node("fault pause", "node4", "--for", str(seconds))
    elif outage == "runs":
        time.sleep(seconds)
    else:
        network.on_node("node stop", "node4", "--yes")
        time.sleep(seconds)
        network.on_node("node start", "node4")


def write_during(network, outage, seconds):
    """Returns node1's private and public writes. Fails if one is refused, or has not run exactly once on each party."""
    sender, *others = clients_of(network)
    targets = [
        {"to": sender.receipt(sender.send(data=cells.CREATION, gas=cells.GAS, **more))["contractAddress"], **more}
        for more in ({"privateFor": PARTIES}, {})
    ]
    requests = [each | {"from": sender.account, "gas": hex(200_000)} for each in targets]
    writes = asyncio.run(_write_until(sender.url, requests, functools.partial(disturb, network, outage, seconds)))
    assert {each.receipt["status"] for each in writes} == {"0x1"}
    private = sorted(
        writes[::2], key=lambda each: [int(each.receipt[at], 16) for at in ("blockNumber", "transactionIndex")]
    )
    expected = functools.reduce(cells.after_write, (each.number for each in private), 0)
    eventually(network.complete, "the return of node4", pause=0.5)
    for party in (sender, *others):
        for each in private:
            assert party.receipt(each.receipt["transactionHash"]) == each.receipt
        assert int(party("eth_getStorageAt", targets[0]["to"], "0x0", "latest"), 16) == expected
    return private, writes[1::2]


async def _write_until(url, requests, disturbance):
    async with HttpRpc(url) as rpc:

        async def write(request, number):
            began = time.monotonic()
            sent = await rpc.call("eth_sendTransaction", request | {"data": cells.call("write", number)})
            async with asyncio.timeout(TIMEOUT):
                receipt = await until(lambda: rpc.call("eth_getTransactionReceipt", sent), every=0.1)
            return Write(number, receipt, time.monotonic() - began)

        disturbing, tasks = asyncio.create_task(asyncio.to_thread(disturbance)), []
        due = time.monotonic()
        while not disturbing.done():
            tasks += [asyncio.create_task(write(each, len(tasks) + 1)) for each in requests]
            due += 1 / RATE  # a fixed pause would lower the rate on a busy machine
            await asyncio.sleep(due - time.monotonic())
        await disturbing
        return await asyncio.gather(*tasks)
