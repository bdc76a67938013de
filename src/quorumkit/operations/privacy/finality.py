"""The operator's answers when private results are at stake: votes to void lost payloads, and acknowledged incidents."""

from __future__ import annotations

import re
import time
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from quorumkit.errors import NodeError, UsageError
from quorumkit.ethereum.rpc import expecting
from quorumkit.model.problems import HELD_SECONDS
from quorumkit.operations.governance.voting import Motion, Tally, decide, short
from quorumkit.operations.privacy.private import TIMEOUT, call_party, fund_voters, time_limit, wait_for_success
from quorumkit.operations.privacy.private_contracts import (
    Party,
    can_change_parties,
    listed,
    members_seen_by,
    nodes_of,
    parties_with,
)
from quorumkit.platforms.handle import Connections
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.reporting import Progress, silent

_STATUS = "quorumkit_privateStatus"
_VOIDED = "the parties have voted to go on without"  # reasonVoided in rpc/internal/private

_Hold = Mapping[str, Any]
"""An entry of `held` in a node's private status."""


async def private_status(network: OpenNetwork, name: str) -> Mapping[str, Any]:
    """Returns what a node reports about its private groups; nothing if its engine has none.

    Raises:
        NotRunningError, RpcError: the node does not answer.
    """
    if not can_change_parties(network.spec):
        return {}
    async with nodes_of(network, name) as clients:
        status: Mapping[str, Any] = await clients.of_all()[name].call(_STATUS)
        return status


class VoidMotion(Motion):
    """The vote of a group's parties to go on without payloads that none of them supplies."""

    kind = "void"
    final = True
    patience = TIMEOUT  # a node that has voted is never asked again

    def __init__(self, clients: Connections, holds: Mapping[str, _Hold], known: Mapping[str, Party]) -> None:
        """`holds` has this operator's nodes that wait for the payloads, and `known` all members by key."""
        hold = min(holds.values(), key=lambda each: each["since"])
        self._clients, self._hold, self._own = clients, hold, [*holds]
        self._voted: set[str] = set()
        self._parties = parties_with(known, hold["parties"])
        self._names = {party.key: party.name or party.key for party in (*self._parties, *known.values())}
        sender = known.get(hold["sender"]) or f"the account {hold['account']}"
        more = f" and {hold['count'] - 1} more" if hold["count"] > 1 else ""
        subject = (
            f"void the private transaction {hold['transaction']} of {sender}{more}, so that the group of "
            f"{listed(self._parties)} goes on"
        )
        if further := hold.get("further"):
            subject += f"; it also voids {', '.join(further)}{' and others' * (len(further) < hold['count'] - 1)}"
        if others := hold.get("otherGroups"):
            subject += f"; the vote is also cast in {others} more group{'s' * (others > 1)} with a party that has left"
        self.warnings = tuple(_void_warnings(holds.values(), known))
        labels = {party.name: party.alias for party in self._parties}
        super().__init__(f"void-{short(hold['id'])}", subject, lambda name: labels.get(name) or name)

    def last_tally(self, *, passed: bool = False) -> Tally:
        approved, missing = ({self._names[key] for key in self._hold[field]} for field in ("approved", "missing"))
        voters = sorted(approved | missing)
        return Tally(voters, voters if passed else approved, len(voters), self._own, passed)

    async def tally(self) -> Tally:
        for name in self._own:
            for hold in (await call_party(self._clients, name, _STATUS))["held"]:
                if hold["id"] == self._hold["id"]:
                    self._hold = hold
                    return self.last_tally()
                if (hold["transaction"], hold["parties"]) == (self._hold["transaction"], self._hold["parties"]):
                    raise NodeError("the decision has changed meanwhile", hint="see `quorumkit votes`")
        if self._hold["cause"] != "state":  # such a hand-over waits for no payload
            await self._check_voided()
        return self.last_tally(passed=True)

    async def _check_voided(self) -> None:
        """Raises NodeError unless it was the vote that has ended the wait for a payload."""
        if self._hold.get("isRecord"):  # it has no private receipt, so only the votes can tell
            if {self._names[key] for key in self._hold["missing"]} - self._voted:
                raise NodeError("the group no longer waits: the payload has arrived, or the others have just voted")
            return
        receipt = await call_party(self._clients, self._own[0], "eth_getTransactionReceipt", self._hold["transaction"])
        if receipt and _VOIDED not in (receipt.get("reason") or ""):
            raise NodeError("the payload has arrived, so nothing was voided, and the group goes on")

    async def approve(self, name: str, *, approves: bool = True) -> None:
        transaction = await call_party(self._clients, name, "quorumkit_voidPrivate", self._hold["id"], approves)
        await wait_for_success(self._clients, name, transaction)
        self._voted = self._voted | {name} if approves else self._voted - {name}

    async def decline(self, tally: Tally) -> None:
        async with time_limit(self._clients, "the vote"):
            for name in tally.own:
                await self.approve(name, approves=False)

    async def approve_all(self, progress: Progress) -> None:
        """Votes for all of this operator's nodes. Raises the errors of `decide`, and WaitTimeoutError."""
        async with time_limit(self._clients, "the vote"):
            await fund_voters(self._clients, self._parties)
            progress("voting to void the transaction")
            await decide(self, silent)


def _void_warnings(holds: Collection[_Hold], known: Mapping[str, Party]) -> Iterator[str]:
    """Yields what a vote risks on the nodes with these holds. Earlier releases do not say what they have served."""
    served = {hold.get("hasServed") for hold in holds}
    change = f"the group's results from block {min(hold['block'] for hold in holds)} on change"
    if True in served:
        effect = f"this undoes a result that your node has served, and {change}"
    elif None in served:
        effect = f"if a payload was lost after it had run, {change}"
    else:
        effect = "this undoes no result that your node has served, unless the node was restored from a backup since"
    yield f"{effect}; approve only if no party can return with the payload, also from a backup"
    for party in parties_with(known, {key for hold in holds for key in hold.get("absent", ())}):
        advice = "; if it is honest, allow it first" if party.membership == "denied" else ""
        yield f"{party} is not asked, so it may keep other results than yours{advice}"
    for party in parties_with(known, {key for hold in holds for key in hold.get("notAsked", ())}):
        yield f"{party} has a new key and is not asked, so it may get other results; let it vote first"


async def void_motions(clients: Connections) -> list[VoidMotion]:
    """Returns a motion for each group that has waited for a payload unusually long, or on which a party has voted.

    Raises:
        RpcError: no node answers.
    """
    found = await clients.each(lambda _, rpc: rpc.call(_STATUS))
    if found.errors and not found.answers:
        raise next(iter(found.errors.values()))
    by_id: dict[str, dict[str, _Hold]] = {}
    motions = []
    with expecting(_STATUS):
        for name, status in found.answers.items():
            for hold in status.get("held") or ():
                if hold["canVoid"]:
                    by_id.setdefault(hold["id"], {})[name] = hold
        for holds in by_id.values():
            name, hold = min(holds.items(), key=lambda each: each[1]["since"])
            if hold["approved"] or time.time() - hold["since"] >= HELD_SECONDS:
                known = {party.key: party for party in await members_seen_by(clients.answers[name])}
                motions.append(VoidMotion(clients, holds, known))
    return motions


@dataclass(frozen=True)
class Incident:
    """Something that another party has done, as one node has noted it."""

    node: str
    id: str
    text: str


async def acknowledge(clients: Connections, name: str) -> list[Incident]:
    """Ends an incident on all of this operator's nodes, and returns what it has ended. `name` is the id that `status`
    shows.

    Raises:
        UsageError: the id is malformed, or the nodes have only other incidents.
        RpcError: no node that answers has the incident, and another does not answer.
    """
    wanted = short(name.strip().lower())
    if not re.fullmatch(r"[0-9a-f]{12}", wanted):
        raise UsageError(f"{name!r} is not the id of an incident", hint="`quorumkit status` shows the whole command")
    found = await clients.each(lambda _, rpc: rpc.call(_STATUS))
    with expecting(_STATUS):
        incidents = [
            Incident(node, each["id"], each["text"])
            for node, status in found.answers.items()
            for each in status.get("incidents") or ()
        ]
    chosen = [each for each in incidents if short(each.id) == wanted]
    if not chosen and (errors := clients.errors | found.errors):
        raise next(iter(errors.values()))
    if incidents and not chosen:
        others = ", ".join(sorted({short(each.id) for each in incidents}))
        raise UsageError(f"no open incident has the id {wanted}", hint=f"the open ones are {others}")
    for each in chosen:
        await call_party(clients, each.node, "quorumkit_acknowledgeIncident", each.id)
    return chosen
