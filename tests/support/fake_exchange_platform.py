"""A fake platform whose nodes agree on their identities when the test says so."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from quorumkit.model.network import Network
from quorumkit.model.node_status import NodeStatus, of_spec
from quorumkit.platforms.base import Unit
from quorumkit.platforms.storage import Inventory
from quorumkit.util.reporting import Progress
from support.fake_platform import FakePlatform


class ExchangingPlatform(FakePlatform):
    """`plan` is the network to be agreed on. Only its endpoints and names are used."""

    def __init__(self, plan: Network) -> None:
        super().__init__(plan)
        self.statuses: dict[str, NodeStatus] = {}
        """Current reports of the nodes, by name. Nodes without a report are stopped."""
        self.runs = False
        self.lost: list[str] = []
        """The nodes whose disks are gone."""
        self.on_start: Callable[[], object] = lambda: None
        self.on_look: Callable[[int], object] = lambda count: None
        """Called before each poll with the number of polls so far. May change `statuses` or raise."""
        self.looks = 0

    async def check(self) -> Inventory:
        self.calls.append("check")
        return Inventory(self.lost, running=self.runs)

    async def units(self) -> Mapping[str, Unit]:
        return {"node1": Unit("unknown")} if self.runs else {}

    async def start(self, names: Sequence[str] | None, progress: Progress) -> bool:
        was_running, self.runs = self.runs, True
        self.calls.append("start" if names is None else ("start", *names))
        self.on_start()
        try:
            await asyncio.sleep(0)
        except asyncio.CancelledError:
            if not was_running:
                progress("interrupted: stopping what was started")
                await self.stop(None, progress)
            raise
        return not was_running

    async def stop(self, names: Sequence[str] | None, progress: Progress, **_: Any) -> bool:
        was_running, self.runs = self.runs, False
        self.statuses.clear()
        self.calls.append("stop")
        return was_running

    async def report(self) -> list[NodeStatus]:
        self.on_look(self.looks)
        self.looks += 1
        return [self.statuses.get(each.name, each) for each in of_spec(self.spec)]
