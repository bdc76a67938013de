"""Real geth and CometBFT with the bridge between them: pace, hostile proposers, strangers, blocks on demand."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import statistics
import time
from collections.abc import Callable
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest
from eth_account import Account

from quorumkit.engines.base import Binary
from quorumkit.engines.bft.bridge import abci_pb2 as abci
from quorumkit.engines.bft.bridge import mempool, proposal
from quorumkit.engines.bft.bridge.application import Application
from quorumkit.engines.bft.bridge.block_size import BlockSize
from quorumkit.engines.bft.bridge.proposal import Instant
from quorumkit.ethereum.accounts import TRANSFER_GAS, AccountKey, Transaction, sign
from support.bft_geth import CHAIN_ID, FUNDED
from support.bft_network import BftNetwork, BftNode
from support.waiting import until

pytestmark = pytest.mark.network

STEADY_BLOCKS = 10


@pytest.fixture(scope="module")
def binaries(bft: Binary) -> dict[str, Any]:
    return {"geth": bft.path, "cometbft": bft.helpers["cometbft"].path}


Rubbish = Callable[[abci.ResponsePrepareProposal], None]


class Tampered(Application):
    """An application that behaves correctly until the test tampers with it."""

    made: dict[str, Tampered] = {}  # noqa: RUF012

    def __init__(self, *args: Any, fee_recipient: str, **kwargs: Any) -> None:
        super().__init__(*args, fee_recipient=fee_recipient, now=self._wrong, **kwargs)
        self.clock_is_off_by = 0.0
        self.rubbish: list[Rubbish] = []
        """Corruptions for its next proposals."""
        self.made[fee_recipient] = self

    def _wrong(self) -> Instant:
        return Instant(time.time() + self.clock_is_off_by, time.clock_gettime(time.CLOCK_BOOTTIME))

    async def prepare_proposal(self, request: abci.RequestPrepareProposal) -> abci.ResponsePrepareProposal:
        answer = await super().prepare_proposal(request)
        if self.rubbish and answer.txs:
            self.rubbish.pop(0)(answer)
        return answer


def with_fields(**changes: str) -> Rubbish:
    def spoil(answer: abci.ResponsePrepareProposal) -> None:
        payload = proposal.decode_proposal(answer.txs[0])
        answer.txs[0] = proposal.encode_proposal(dataclasses.replace(payload, fields={**payload.fields, **changes}))

    return spoil


def twice(answer: abci.ResponsePrepareProposal) -> None:
    answer.txs.append(answer.txs[0])


def none(answer: abci.ResponsePrepareProposal) -> None:
    del answer.txs[:]


RUBBISH = {
    "INVALID": with_fields(stateRoot="0x" + "00" * 32),
    "too late": with_fields(timestamp=hex(2**40)),
    "2 payloads": twice,
    "0 payloads": none,
}
"""Corruptions, by the error that the other validators log."""


def tampered(node: BftNode) -> Tampered:
    return Tampered.made[node.settings.fee_recipient]


async def released(node: BftNode, count: int) -> list[float]:
    """Returns the arrival times of that many blocks."""
    number, times = await node.number(), []
    for index in range(number + 1, number + 1 + count):
        await node.reached(index, 10)
        times.append(time.monotonic())
    return times


async def test_pace_is_kept_and_invalid_proposals_are_outvoted(binaries: dict[str, Any], tmp_path: Path) -> None:
    network = BftNetwork(tmp_path, **binaries, validators=4, observers=1)
    hostile, wrong, *_ = network.nodes
    for node in (hostile, wrong):
        node.application = Tampered
    async with network:
        await network.nodes[-1].reached(3)
        times = await released(hostile, STEADY_BLOCKS)
        # Benchmarks measure the precision. Here the machine may be busy, and blocks may be seen late.
        assert 0.9 < statistics.median(after - before for before, after in pairwise(times)) < 3, times
        block = await hostile.block()
        assert abs(int(block["timestamp"], 16) - time.time()) < 10

        before = await hostile.number()
        tampered(wrong).clock_is_off_by = 30.0
        tampered(hostile).rubbish = list(RUBBISH.values())
        heard: set[str] = set()

        async def all_refused() -> bool:
            message = " ".join(line for node in network.validators for line in node.messages)
            heard.update(words for words in RUBBISH if words in message)
            return len(heard) == len(RUBBISH)

        await until(all_refused, what="rubbish is refused")
        after = await hostile.number()
        assert after - before >= 3 * (len(RUBBISH) - 1)  # the three others in between
        proposers = {(await hostile.block(index))["miner"] for index in range(before + 2, after + 1)}
        assert hostile.settings.fee_recipient not in proposers
        assert wrong.settings.fee_recipient in proposers
        block = await hostile.block()
        assert abs(int(block["timestamp"], 16) - time.time()) < 10
        for node in network.nodes:
            await node.reached(after)
            assert (await node.block(after))["hash"] == (await hostile.block(after))["hash"]
        await stranger_is_refused(network)


async def stranger_is_refused(network: BftNetwork) -> None:
    unknown = BftNode(network, "stranger")
    unknown.write_files([network.nodes[0]])
    try:
        await unknown.start()

        async def logged() -> bool:
            return any("unknown peer" in line and unknown.node_id in line for line in network.nodes[0].messages)

        await until(logged, what="an unknown peer is rejected")
        assert (await network.nodes[0].consensus("net_info"))["n_peers"] == str(len(network.nodes) - 1)
        assert await unknown.number() == 0
    finally:
        await unknown.kill()


def test_on_demand_transaction_is_final_at_once_after_idling(binaries: dict[str, Any], tmp_path: Path) -> None:
    account = Account.from_key(FUNDED.secret)

    async def run() -> None:
        network = BftNetwork(tmp_path, **binaries, validators=4, observers=1, empty_blocks=False)
        took = []
        async with network:
            for node in network.nodes:
                await until(lambda node=node: connected(node, 4), what="all are connected")  # type: ignore[misc]
            for nonce, node in enumerate((*network.nodes, *network.nodes[:2])):
                await until(lambda: idle(network), what="nothing is to be done")
                raw = account.sign_transaction(
                    {
                        "nonce": nonce,
                        "to": "0x" + "11" * 20,
                        "value": 1,
                        "gas": 21_000,
                        "gasPrice": 0,
                        "chainId": CHAIN_ID,
                    }
                ).raw_transaction
                since = time.monotonic()
                await node.call("eth_sendRawTransaction", "0x" + raw.hex().removeprefix("0x"))
                await node.reached(nonce + 1)
                took.append(time.monotonic() - since)
            # Other load adds to the time, so check that the quickest transaction waited for no period.
            assert min(took) < 0.9, took
            # Nothing but the transactions made blocks.
            for node in network.nodes:
                await node.reached(len(took))
            assert [await node.number() for node in network.nodes] == [len(took)] * 5

    asyncio.run(run())


async def test_proposer_without_gossip_makes_no_empty_block_after_a_full_block(
    bft: Binary, binaries: dict[str, Any], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(BlockSize, "limit", mempool.BUSY_BLOCK * TRANSFER_GAS)
    # A full block empties the others' pools, and the machine may be busy.
    relay = mempool.RelaySettings(max_sent=mempool.BUSY_BLOCK, request_timeout=30.0)
    key, server = AccountKey.fresh(), bft.helpers["quorumkit-rpc"].path
    network = BftNetwork(tmp_path, **binaries, server=server, alloc={key.account: {"balance": "0x1"}})
    network.config["mempool"] = {"broadcast": True}
    network.write_files()
    for node in network.nodes:
        node.geth.peers, node.settings = [], dataclasses.replace(node.settings, relay=relay)
    holder, count = network.nodes[0], 6 * mempool.BUSY_BLOCK
    transfers = [sign(Transaction(CHAIN_ID, nonce, TRANSFER_GAS, key.address, 0, b""), key) for nonce in range(count)]

    async def all_are_included() -> bool:
        return await holder.call("eth_getTransactionCount", key.account, "latest") == hex(count)

    try:
        await network.start(*network.nodes)
        await holder.reached(2)
        for transfer in [*transfers[1:], transfers[0]]:  # none can run before all have arrived
            await holder.call("eth_sendRawTransaction", transfer.raw)
        await until(all_are_included, timeout=120)
        last = await holder.call("eth_getTransactionByHash", transfers[-1].hash)
        sizes = [len((await holder.block(n))["transactions"]) for n in range(int(last["blockNumber"], 16) + 1)]
    finally:
        await network.stop()

    after_busy_blocks = [after for before, after in pairwise(sizes) if before >= mempool.BUSY_BLOCK]
    assert after_busy_blocks
    assert 0 not in after_busy_blocks, sizes


async def test_batch_takes_one_share_of_each_block_and_others_pass_it(
    bft: Binary, binaries: dict[str, Any], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    share, count = 20, 160
    monkeypatch.setattr(BlockSize, "expected", share * TRANSFER_GAS)
    keys = batch_key, *light_keys = [AccountKey.fresh() for _ in range(3)]
    alloc = {key.account: {"balance": "0x1"} for key in keys}
    network = BftNetwork(tmp_path, **binaries, server=bft.helpers["quorumkit-rpc"].path, validators=2, alloc=alloc)
    busy, batch = network.nodes[0], list[str]()

    def transfer(key: AccountKey, nonce: int) -> str:
        return sign(Transaction(CHAIN_ID, nonce, TRANSFER_GAS, key.address, 0, b""), key).raw

    async def send_batch() -> None:
        for nonce in range(count):
            batch.append(await busy.send(transfer(batch_key, nonce)))

    async def block_of(name: str) -> int:
        async def found() -> str | None:
            return (await busy.call("eth_getTransactionByHash", name) or {}).get("blockNumber")

        await until(found, timeout=120)
        return int(await found(), 16)

    async with network, asyncio.TaskGroup() as tasks:
        await until(lambda: connected(busy, 1), what="the nodes are connected")
        await busy.reached(await busy.number() + 3)
        sending = tasks.create_task(send_batch())
        await until(lambda: len(batch) >= share)
        light = [await node.send(transfer(key, 0)) for node, key in zip(network.nodes, light_keys, strict=True)]
        await sending
        last = await block_of(batch[-1])
        sizes = [len((await busy.block(number))["transactions"]) for number in range(last + 1)]
        assert max(sizes) <= 2 * share + len(light), sizes
        assert max([await block_of(name) for name in light]) < last, sizes


async def connected(node: BftNode, peers: int) -> bool:
    with contextlib.suppress(OSError):  # CometBFT's socket is not there at once
        found = await node.consensus("net_info")
        return int(await node.call("net_peerCount"), 16) == peers and found["n_peers"] == str(peers)
    return False


async def idle(network: BftNetwork) -> bool:
    """Returns whether the last block is a period old and all nodes have decided the empty height after it."""
    blocks = [await node.block() for node in network.nodes]
    heights = [node.figures.get("height", 0) for node in network.nodes]
    last = int(blocks[0]["parentBeaconBlockRoot"], 16) if blocks[0]["number"] != "0x0" else 0
    return min(heights) > last and time.time() - int(blocks[0]["timestamp"], 16) > 2
