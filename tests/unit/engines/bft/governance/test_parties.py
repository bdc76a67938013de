"""A node's problems with the parties of its private contracts."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from quorumkit.engines.bft.governance.parties import PartyWatch
from quorumkit.ethereum.contracts import MARK
from support.fake_rpc import FakeRpc


@pytest.mark.parametrize(
    ("party", "word", "missing", "expected"),
    [
        ("port", "0x0", ["port"], []),
        ("port", "0x0", ["own"], ["decision_waits"]),
        ("gone", "0x0", [], ["contracts_blocked"]),
        ("gone", MARK, [], []),
    ],
)
async def test_blocked_contracts_and_waiting_changes_are_problems(party, word, missing, expected):
    rpc = FakeRpc(
        quorumkit_privateMembers=[{"key": key, "member": key != "gone"} for key in ("own", "port", "gone")],
        quorumkit_privateGroups=[{"parties": ["own", party]}],
        quorumkit_partyChanges=[{"state": "open", "missing": missing}],
        quorumkit_privateContracts=lambda page: [] if page["after"] else [{"address": "0x1", "state": "blocked"}],
        eth_getStorageAt=word,
    )
    watch = PartyWatch(SimpleNamespace(name="node1", aliases={"node1": "bank"}, identity=SimpleNamespace(tm_key="own")))
    for _ in range(2):
        assert [each.code for each in await watch.problems(rpc)] == expected
    assert sum(method == "eth_getStorageAt" for method, *_ in rpc.calls) == (party == "gone")
