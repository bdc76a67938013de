"""A repair takes CometBFT's log away, and with it a vote that the chain needs."""

import json

import pytest

from quorumkit.engines.bft.keys import SIGNED
from support.networks import eventually, quorumkit

pytestmark = [pytest.mark.network, pytest.mark.slow]


def test_validator_that_has_lost_a_needed_vote_names_the_way_on(bft, new_network):
    network = new_network()
    network.up("-n", "2")
    network.on_node("node stop", "node1", "--yes")
    eventually(lambda: "have given" in str(network.reported()["node2"]["figures"].get("waits_for")), "it votes alone")
    network.down()
    # Whichever step it was stopped at, it now has signed later ones, of which no log knows.
    record = network.node(2) / SIGNED
    record.write_text(json.dumps(json.loads(record.read_text()) | {"round": 1, "step": 3}))
    for number in (1, 2):
        (network.node(number) / "cometbft/data/cs.wal/wal").unlink()

    halted = quorumkit("up", network.path)
    assert halted.code and "has given and lost. Run `quorumkit validators resume -d " in halted.err
    network.on_node("validators resume")
    network.up()
    network.assert_invariants()
