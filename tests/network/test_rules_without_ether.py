"""The first vote on the rules does not depend on the ether of any one member."""

from __future__ import annotations

import json
import shutil

import pytest

from quorumkit.engines.bft.bridge.grant import GRANT_REQUEST, withdrawal
from quorumkit.engines.bft.rules import rules_contract
from support.networks import eventually

pytestmark = [pytest.mark.network, pytest.mark.usefixtures("bft")]

CHAIN_ID = 4711


def start(network, **fields):
    network.path.mkdir()
    (network.path / "quorumkit.yaml").write_text(json.dumps({"name": "ledger", "chain_id": CHAIN_ID, **fields}))
    network.up()


def withdrawals(network, number):
    blocks = range(network.height(number) + 1)
    return [
        each for one in blocks for each in network.ask(number, "eth_getBlockByNumber", hex(one), False)["withdrawals"]
    ]


def test_node_with_ether_deploys_the_contract_once_a_vote_would_depend_on_it(new_network):
    network = new_network()
    start(network, nodes={"validators": 1, "observers": 1})

    def is_deployed():
        return network.ask(2, "eth_getCode", rules_contract.address(CHAIN_ID), "latest") != "0x"

    assert not is_deployed()
    network.on_node("validators add node2")
    eventually(is_deployed, "the rules contract")
    assert withdrawals(network, 2) == []


@pytest.mark.parametrize(
    ("consensus", "fork"),
    [
        pytest.param({"empty_blocks": False}, "osaka", id="on-demand"),
        pytest.param({"empty_block_period": 600}, "amsterdam", id="sleeping-amsterdam", marks=pytest.mark.slow),
    ],
)
def test_validators_without_ether_get_the_contract_through_one_grant(new_network, consensus, fork):
    network = new_network()
    genesis = {"node_balance": 0, "fork": fork}
    start(network, nodes={"validators": 2}, consensus=consensus, genesis=genesis, transaction_manager={})

    network.on_node("rules set", "--gas-limit", "800000000")

    request = network.node(1) / GRANT_REQUEST
    request.touch()
    eventually(lambda: network.verify() and not request.exists(), "node1 to propose after a second request")
    grant = withdrawal(rules_contract.deployment(CHAIN_ID).sender)
    assert withdrawals(network, 1) == [grant]

    network.down()
    shutil.rmtree(network.node(2) / "data/geth/chaindata")  # geth gets the blocks again from CometBFT's store
    network.up()
    network.verify()
    assert withdrawals(network, 2) == [grant]
