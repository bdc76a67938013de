"""The exchange's view of its node's chain."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from quorumkit.engines.base import ValidatorSet
from quorumkit.errors import RpcError
from quorumkit.membership import node_chain
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.roster import Roster


async def test_client_is_asked_once_for_each_block_and_may_fail(monkeypatch: pytest.MonkeyPatch) -> None:
    status, asked = NodeStatus("node1"), []
    node: Any = SimpleNamespace(status=status, roster=SimpleNamespace(current=Roster()))

    async def validators_by(_: Any) -> dict[str, Any]:
        asked.append(status.block)
        if status.block == 8:
            raise RpcError("the client restarts")
        return ValidatorSet(7, (), (), 1).to_json()

    monkeypatch.setattr(node_chain, "validators_by", validators_by)
    monkeypatch.setattr(node_chain, "_MAX_AGE", 600)
    chain = node_chain.NodeChain(node)
    assert (await chain.validators(), chain.expelled()) == (None, frozenset())
    for status.block in (7, 7, 8):
        assert await chain.validators() == (7, frozenset())
    assert asked == [7, 8]
