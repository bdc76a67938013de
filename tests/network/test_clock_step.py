"""A clock that is set back while a block is committed does not stop the chain."""

from __future__ import annotations

import json
import time

import psutil
import pytest

from quorumkit.engines.bft.committed import COMMITTED_FILE
from quorumkit.faults.linux import shift_clock
from support.networks import eventually

pytestmark = [pytest.mark.network, pytest.mark.usefixtures("bft")]


def test_blocks_continue_after_the_clock_is_set_back_during_a_commit(new_network):
    network = new_network()
    network.up("-n", "1")
    pids = network.reported()["node1"]["processes"]
    geth, committed = psutil.Process(pids["geth"]), network.node(1) / COMMITTED_FILE

    def hold_a_commit():
        """Stops geth after the bridge has noted a block. Returns whether that was before geth had it as its head."""
        before = committed.read_bytes()
        eventually(lambda: committed.read_bytes() != before, "a commit", pause=0)
        geth.suspend()
        noted = json.loads(committed.read_bytes())["height"]
        time.sleep(0.2)  # lets the bridge finish, if geth had answered
        if network.reported()["node1"]["figures"]["height"] < noted:
            return True
        geth.resume()
        return False

    eventually(hold_a_commit, "geth is held during a commit")
    shift_clock(pids["cometbft"], -3600)
    geth.resume()
    height = network.height()

    def has_new_blocks():
        node = network.reported()["node1"]
        return node["state"] == "running" and node["block"] > height + 2

    eventually(has_new_blocks, "new blocks", timeout=45)
    logs = "".join(log.read_text() for log in (network.path / ".state").rglob("*.log"))
    assert "CometBFT has stayed in the step 'new height'" in logs
