"""Warnings about private contracts, and what the health port shows of them."""

from __future__ import annotations

import json
import re

from prometheus_client import CollectorRegistry, generate_latest

from quorumkit.model.node_status import NodeStatus, lacks_private_details, private_words, without_private_details
from quorumkit.node.metrics import NodeMetrics
from quorumkit.platforms import nodes

CONTRACT = "0x" + "c0" * 20
KEY = "k" * 43 + "="


def with_stopped_contract() -> NodeStatus:
    figures = {
        "stopped_private_contracts": {CONTRACT: 70},
        "disagreeing_parties": {CONTRACT: KEY},
        "private_problem": f"{CONTRACT} of {KEY} cannot be read",
    }
    return NodeStatus("node1", figures=figures)


def test_health_port_hides_stopped_contracts_and_their_parties():
    status = with_stopped_contract()
    registry = CollectorRegistry()
    registry.register(NodeMetrics("bank", lambda: [status]))
    hidden = without_private_details(status)
    shown = json.dumps(hidden.to_json()) + generate_latest(registry).decode()
    assert CONTRACT not in shown
    assert KEY not in shown
    assert re.search(r'quorumkit_stopped_private_contracts{.*of="#1".*} 70', shown)
    assert private_words(hidden, {})[0].endswith("at block 70 differs from that of another party")
    assert status == with_stopped_contract()


async def test_status_of_a_container_gets_the_details_from_its_node_program(monkeypatch):
    async def call_program(_, name, method):
        assert (name, method) == ("node1", "node_status")
        return [with_stopped_contract().to_json()]

    monkeypatch.setattr(nodes, "call_program", call_program)
    status = without_private_details(with_stopped_contract())
    assert lacks_private_details(status)
    await nodes._add_private_details(None, status)
    assert status.figures == with_stopped_contract().figures


def test_node_that_may_be_behind_is_reported_unless_it_is_denied():
    status = NodeStatus("node1", figures={"private_catching_up": 1, "private_comparison_problem": "node3 (timeout)"})
    assert [text.partition(":")[0] for text in private_words(status, {})] == ["private contracts may be behind"] * 2
    assert private_words(status, {})[1].endswith("could not compare with node3 (timeout)")
    denied = NodeStatus("node1", state="removed", figures={"private_comparison_problem": "node3 (403)"})
    assert private_words(denied, {}) == []
