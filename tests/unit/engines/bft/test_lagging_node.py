"""A running node that takes part in consensus but is far behind."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest

from quorumkit.engines.bft.cometbft import CometRpc, CometStatus
from quorumkit.engines.bft.joining import sync as behind
from quorumkit.errors import RestartNeededError, RpcError
from quorumkit.model.consensus import ConsensusSpec
from quorumkit.model.node_record import PeerRecord
from quorumkit.util.addresses import Enode

pytestmark = pytest.mark.virtual_time


class Record:
    """The fields of a node record that this code reads."""

    consensus = ConsensusSpec()
    peers = tuple(
        PeerRecord(name=name, enode=Enode.parse(f"enode://{'ab' * 64}@{name}.example:30303?light=7001"))
        for name in ("a", "b", "c")
    )


def own(*, age: float = 900.0, fetches: bool = False) -> CometStatus:
    return CometStatus(chain_id="mynet", height=500, oldest=1, age=age, fetches=fetches, power=10)


@pytest.mark.parametrize(
    ("status", "others", "gets", "restarts"),
    [
        (own(), (1400, 1401, None), 1, True),
        (own(), (1400, 500, 500), 1, False),  # one peer lies or has forked
        (own(), (500, 500, 500), 1, False),  # blocks come on demand
        (own(), (None, None, None), 1, False),  # its connection is still down
        (own(fetches=True), (1400, 1400, 1400), 1, False),
        (own(age=1.0), (1400, 1400, 1400), 1, False),
        (None, (1400, 1400, 1400), 1, False),  # it is still starting
        (own(), (1400, 1400, 1400), 0, False),  # no peer sends blocks: a restart would only drop connections
    ],
)
async def test_lagging_node_is_restarted(
    status: CometStatus | None,
    others: tuple[int | None, ...],
    gets: int,
    restarts: bool,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    heights = {f"http://{name}.example:7001": height for name, height in zip("abc", others, strict=True)}
    looks = itertools.count(1)

    async def own_status(self: CometRpc) -> CometStatus:
        if status is None:
            raise RpcError("CometBFT: nobody listens")
        return status

    async def ask(url: str, method: str, params: Mapping[str, Any]) -> Any:
        if (height := heights[url]) is None:
            raise RpcError(f"{url}: no answer")
        sync = {"latest_block_height": str(height), "earliest_block_height": "1"}
        return {"node_info": {"network": "mynet"}, "sync_info": sync}

    async def none_needed(*_: Any, height: int) -> None:
        """Its peers have the next block."""

    monkeypatch.setattr(behind, "POLL_INTERVAL", 0.0)
    monkeypatch.setattr(behind, "state_sync_of", none_needed)
    monkeypatch.setattr(behind, "height_of", lambda directory: 500 + gets * next(looks))
    monkeypatch.setattr(CometRpc, "status", own_status)

    record: Any = Record()
    noticing = asyncio.create_task(behind.restart_when_behind(Path(), lambda: record, ask))
    await asyncio.wait([noticing], timeout=5 if restarts else 0.02)
    assert noticing.done() == restarts
    if restarts:
        with pytest.raises(RestartNeededError, match="the node is 900 blocks behind"):
            await noticing
    noticing.cancel()
