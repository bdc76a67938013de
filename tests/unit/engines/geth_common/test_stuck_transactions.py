"""A node names the transactions that have waited much longer than a block takes."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from quorumkit.engines.geth_common import stuck_transactions
from quorumkit.engines.geth_common.stuck_transactions import publish_stuck_transactions
from quorumkit.engines.node_files import record_of
from quorumkit.model.health import problems_of
from quorumkit.model.node_status import NodeStatus, lacks_private_details, stuck_words, without_private_details
from quorumkit.util.tasks import background_tasks
from support.json_rpc_socket import json_rpc_socket
from support.samples import planned, spec_of
from support.waiting import until

pytestmark = pytest.mark.virtual_time

HASH, SENDER = "0x" + "ab" * 32, "0x" + "cd" * 20


async def test_stuck_transactions_are_named_until_they_move(tmp_path, monkeypatch):
    monkeypatch.setattr(stuck_transactions, "_STUCK_POLL", 0.01)
    network = planned(spec_of(1, consensus={"kind": "bft", "period": 15}))
    record, figures, waits = record_of(network, network.node(1)), {}, set()
    one = {"hash": HASH, "from": SENDER, "since": 3723, "state": "pending"}
    stuck = [one | {"state": "waiting", "waitsForNonce": "0xa"}, one | {"reason": "it offers 0 wei"}, one, one]

    def outbox(wait):
        waits.add(wait)
        return {"count": 9, "stuck": stuck}

    async with (
        json_rpc_socket(tmp_path / record.engine_profile.ipc, quorumkit_outbox=outbox),
        background_tasks(publish_stuck_transactions(tmp_path, record, SimpleNamespace(publish=figures.__setitem__))),
    ):
        await until(lambda: figures)
        status = NodeStatus(name="node1", state="running", figures=dict(figures))
        stuck.clear()
        await until(lambda: figures == {"stuck_accounts": 0, "stuck_transactions": None})

    start = f"{HASH} of {SENDER} since 01:02:03 UTC"
    causes = ("waits for the account's nonce 10", "it offers 0 wei", "no block has taken it")
    named = "; ".join(f"{start} ({each})" for each in causes)
    assert stuck_words(status) == [f"transactions are stuck: {named}; and more"]
    assert (waits, status.figures["stuck_accounts"]) == ({150}, 4)
    status.problems = problems_of(status)
    hidden = without_private_details(status)
    assert lacks_private_details(hidden)
    assert not [each for each in (SENDER, "nonce") if each in str(hidden.to_json())]
