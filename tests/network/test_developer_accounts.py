"""Developer accounts, the faucet and well-known contracts, on a real chain."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from eth_account import Account

from quorumkit.ethereum.contracts import predeploys
from support.networks import RunningNetwork, eventually

pytestmark = pytest.mark.network

SOMEBODY = "0x70997970C51812dc3A010C7d01b50e0d17dc79C8"
ETHER = 10**18
CHAIN_ID = "0x3408e470"
"""Multicall3's `getChainId()`."""


def test_new_network_has_accounts_faucet_and_predeploys(new_network: Callable[[str], RunningNetwork]) -> None:
    network = new_network("mynet")
    network.up("-n", "1")
    first, *others = network.on_node("accounts", "--json", "--show-keys").json["accounts"]
    assert [one["balance_wei"] for one in (first, *others)] == [str(10_000 * ETHER)] * 10

    transfer = {"to": SOMEBODY, "value": ETHER, "nonce": 0, "gas": 21_000, "gasPrice": 10**9, "chainId": 1337}
    raw = Account.sign_transaction(transfer, first["private_key"]).raw_transaction
    sent = network.ask_http(1, "eth_sendRawTransaction", "0x" + raw.hex())
    eventually(lambda: network.ask_http(1, "eth_getTransactionReceipt", sent), "a developer's transaction in a block")

    # The faucet pays from the node's account, or from a developer account if the node lacks the ether or has just sent.
    for ether, whose, total in [
        (2, {"node1's account", "a developer account"}, 3),
        (2, {"node1's account", "a developer account"}, 5),
        (5000, {"a developer account"}, 5005),
    ]:
        gift = network.on_node("faucet", SOMEBODY, str(ether), "ether", "--json").json
        assert gift["whose"] in whose
        assert gift["balance"] == str(total * ETHER)

    call = {"to": predeploys()["multicall3"].address, "data": CHAIN_ID}
    assert int(network.ask_http(1, "eth_call", call, "latest"), 16) == 1337
