"""The limits of the transaction pool, and the log index, with a real geth."""

from __future__ import annotations

import asyncio
import time

import pytest

from quorumkit.errors import RpcError
from quorumkit.ethereum.accounts import TRANSFER_GAS, AccountKey, Transaction, sign
from quorumkit.ethereum.rpc import IpcRpc
from support.long_chain import long_chain, topic
from support.networks import eventually
from support.waiting import until

pytestmark = [pytest.mark.network, pytest.mark.usefixtures("bft")]

SENDER = AccountKey.fresh()


async def test_indexed_queries_return_what_geth_finds_by_reading_every_block(bft, tmp_path):
    async with long_chain(bft, tmp_path, 1200, log_every=100) as chain:
        everything = await chain.geth.call("eth_getLogs", {"fromBlock": "0x0"})
        assert len(everything) == 12
        await chain.geth.call("debug_verbosity", 4)  # geth now logs the blocks that it reads

        async def reads_only_the_matching_block():
            before = (tmp_path / "geth.log").stat().st_size
            await chain.server.call("eth_getLogs", {"fromBlock": "0x0", "topics": [topic(300)]})
            await asyncio.sleep(0.2)
            return " begin=300 end=300" in " ".join((tmp_path / "geth.log").read_bytes()[before:].decode().split())

        await until(reads_only_the_matching_block, "the blocks are indexed")
        for criteria in (
            {},
            {"topics": [[topic(100), topic(1200), topic(7)]]},
            {"topics": [None, topic(100)]},
            {"address": everything[4]["address"], "toBlock": "finalized"},
            {"address": [log["address"] for log in everything[:3]], "topics": [topic(200)], "toBlock": hex(1100)},
        ):
            query = {"fromBlock": "earliest", **criteria}
            expected = await chain.geth.call("eth_getLogs", query)
            assert await chain.server.call("eth_getLogs", query) == expected
        created = await chain.server.call("eth_newFilter", {"fromBlock": "0x1"})
        assert await chain.server.call("eth_getFilterLogs", created) == everything
        with pytest.raises(RpcError, match="beyond current head"):
            await chain.server.call("eth_getLogs", {"fromBlock": "0x0", "toBlock": hex(5000)})


def transfer(nonce):
    return sign(Transaction(1337, nonce, TRANSFER_GAS, SENDER.address, 0, b"", gas_price=0), SENDER).raw


def start(network, *client_arguments):
    network.path.mkdir()
    spec = f"name: bank\nnodes: {{validators: 1}}\nengine: {{client_arguments: {list(client_arguments)}}}\n"
    (network.path / "quorumkit.yaml").write_text(spec)
    network.up()

    def send(nonce):
        return network.ask_http(1, "eth_sendRawTransaction", transfer(nonce))

    wait_for_receipt(network, send(0))
    return send


def wait_for_receipt(network, transaction):
    eventually(lambda: network.ask(1, "eth_getTransactionReceipt", transaction), "a receipt", pause=0.2)


def test_node_refuses_what_its_queue_would_drop_and_runs_all_that_it_accepted(new_network):
    network = new_network()
    send = start(network, "--txpool.globalqueue=16")
    accepted = []
    with pytest.raises(RpcError, match=r"txpool is full.*nothing was sent, retry"):
        for nonce in range(2, 40):
            accepted.append(send(nonce))
    assert 8 <= len(accepted) <= 16
    send(1)
    wait_for_receipt(network, accepted[-1])
    assert (network.node(1) / "data/log-index").is_dir()


def test_accepted_transaction_runs_although_peers_overflow_the_queue(new_network):
    network = new_network()
    send = start(network, "--txpool.globalqueue=16")

    async def send_as_a_peer(nonces):
        async with await IpcRpc.connect(network.node(1) / "data/client.ipc") as geth:
            await geth.call_each("eth_sendRawTransaction", [(transfer(nonce),) for nonce in nonces])

    accepted = send(18)
    asyncio.run(send_as_a_peer(range(2, 18)))
    eventually(lambda: network.ask(1, "eth_getTransactionByHash", accepted) is None, "the overflow", pause=0.05)
    time.sleep(2)  # the node looks at the queue twice a second

    send(1)

    wait_for_receipt(network, accepted)


@pytest.mark.slow
def test_transaction_that_geth_evicted_never_runs(new_network):
    network = new_network()
    send = start(network, "--txpool.lifetime=10s")
    gapped = send(2)
    eventually(lambda: network.ask(1, "eth_getTransactionByHash", gapped) is None, "eviction", pause=0.5)
    wait_for_receipt(network, send(1))
    eventually(lambda: "for a transaction with an earlier nonce" in network.last_words(), "expiry", pause=0.5)
    assert network.ask(1, "eth_getTransactionByHash", gapped) is None
