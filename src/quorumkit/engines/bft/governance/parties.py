"""Reports private contracts that have lost a party, and changes of parties that wait for this node's operator."""

from __future__ import annotations

import asyncio
import contextlib
from pathlib import Path

from quorumkit.engines.base import ClientEvents
from quorumkit.errors import RpcError
from quorumkit.ethereum.contracts import MARK, MARK_SLOT
from quorumkit.ethereum.rpc import IpcRpc, Rpc, expecting
from quorumkit.model.health import BLOCKED, WAITING_DECISION
from quorumkit.model.node_record import NodeRecord
from quorumkit.model.problems import Problem

_POLL = 4.0  # seconds
_PAGE = 1000  # contracts

# The health port shows problems to others, so this one names no party.
_BLOCKED = Problem(
    BLOCKED,
    "private contracts take no transactions, as a party has left or has a new key",
    "see `quorumkit votes` and `quorumkit private list`",
)


class PartyWatch:
    """Follows the parties of one node's private contracts."""

    def __init__(self, record: NodeRecord) -> None:
        self._record = record
        self._searched: object = None
        """The groups and changes at the last search, which reads all contracts, and is repeated only if they differ."""
        self._is_blocked = False

    async def follow(self, socket: Path, report: ClientEvents) -> None:
        """Runs until it is cancelled. `socket` is that of the JSON-RPC server."""
        while True:
            with contextlib.suppress(RpcError), expecting("the parties"):  # it starts, or the node is behind
                async with await IpcRpc.connect(socket, where="the JSON-RPC server") as rpc:
                    report.on_problems("parties", await self.problems(rpc))
            await asyncio.sleep(_POLL)

    async def problems(self, rpc: Rpc) -> list[Problem]:
        members = {each["key"] for each in await rpc.call("quorumkit_privateMembers") if each["member"]}
        groups = [each["parties"] for each in await rpc.call("quorumkit_privateGroups") or ()]
        incomplete = [parties for parties in groups if not members.issuperset(parties)]
        changes = await rpc.call("quorumkit_partyChanges", {"pending": not incomplete})
        if (incomplete, changes) != self._searched:
            self._is_blocked = bool(incomplete) and await _has_blocked_contract(rpc)
            self._searched = incomplete, changes
        record = self._record
        is_asked = any(each["state"] == "open" and record.identity.tm_key in each["missing"] for each in changes)
        # The operator of all nodes casts all votes at once, so only a named member is ever waited for.
        return [_BLOCKED] * self._is_blocked + [WAITING_DECISION] * (is_asked and record.name in record.aliases)


async def _has_blocked_contract(rpc: Rpc) -> bool:
    """Leaves out the contracts of `quorumkit verify`, which nobody needs."""
    after = None
    while page := await rpc.call("quorumkit_privateContracts", {"after": after, "limit": _PAGE}):
        for address in (each["address"] for each in page if each["state"] == "blocked"):
            if await rpc.call("eth_getStorageAt", address, MARK_SLOT, "latest") != MARK:
                return True
        after = page[-1]["address"]
    return False
