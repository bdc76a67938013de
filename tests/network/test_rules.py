"""The gas limit of a running network changes by vote."""

from __future__ import annotations

import pytest

from support.networks import eventually

pytestmark = [pytest.mark.network, pytest.mark.usefixtures("bft")]

GENESIS_LIMIT, VOTED = 1_000_000_000, 1_002_500_000


def test_blocks_follow_the_voted_gas_limit_also_after_a_restart(new_network):
    network = new_network()
    network.up("-n", "2")

    def limits(count):
        """Returns the gas limits of the next blocks."""
        first = network.height() + 1
        eventually(lambda: network.height() >= first + count, "more blocks", pause=0.2)
        headers = [network.ask(1, "eth_getHeaderByNumber", hex(number)) for number in range(first, first + count)]
        return [int(header["gasLimit"], 16) for header in headers]

    assert network.on_node("rules").out == "fork: osaka\ngas limit: 1,000,000,000\n"
    assert "is not between" in network.on_node("rules set", "--gas-limit", "21000", code=2).err

    alone = network.on_node("rules set", "--gas-limit", str(VOTED), "--through", network.node(1), "--json", code=3).json
    assert (alone["gas_limit"], alone["voted_gas_limit"]) == (GENESIS_LIMIT, None)
    assert network.on_node("rules", "--json").json["votes"] == [{"gas_limit": VOTED, "voters": ["node1"]}]

    assert network.on_node("rules set", "--gas-limit", str(VOTED), "--through", network.node(2), "--json").json[
        "passed"
    ]
    assert limits(4)[-1] == VOTED
    assert network.on_node("rules set", "--gas-limit", str(VOTED), "--json").json["voted"] == []

    network.down()
    network.up()
    assert limits(3) == [VOTED] * 3
