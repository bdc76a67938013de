"""A transaction that no block takes lets an idle chain sleep."""

from __future__ import annotations

import asyncio
import time

import pytest

from quorumkit.engines.bft.paths import GETH_IPC
from quorumkit.ethereum.rpc import IpcRpc
from support.networks import eventually

pytestmark = [pytest.mark.network, pytest.mark.usefixtures("bft")]

SPEC = "name: bank\nnodes: {validators: 1}\nconsensus: {empty_block_period: 1h}\n"
SPEC += "genesis: {base_fee: 7, gas_price: 1 gwei}\n"


def test_chain_sleeps_beside_a_transaction_that_no_block_takes(new_network):
    network = new_network()
    network.path.mkdir()
    (network.path / "quorumkit.yaml").write_text(SPEC)
    account = network.up()[0]["account"]

    async def ask_geth(method, *params):
        async with await IpcRpc.connect(network.node(1) / GETH_IPC) as geth:
            return await geth.call(method, *params)

    # The base fee, which never falls below 7 wei, leaves too small a tip. It goes straight to geth, as from a peer.
    asyncio.run(ask_geth("eth_sendTransaction", {"from": account, "to": account, "gasPrice": hex(10**9)}))

    def sleeps():
        height = network.height()
        time.sleep(6)
        return network.height() == height

    eventually(sleeps, "six seconds without a block", timeout=40)
    assert asyncio.run(ask_geth("txpool_status"))["pending"] == "0x1"
