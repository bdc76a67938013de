"""Carries out the validators' decisions to expel members.

The decision is one parameter of the rules contract. Each node reads it from its own chain, so it also reaches nodes
that were away or join later. What follows needs no operator: validators vote the member out as validator and as admin,
and admins revoke its other roles. The node then notes the member in its roster, and the exchange refuses it.
The same happens to the validators that a recovery has removed.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from quorumkit.engines.base import ClientEvents
from quorumkit.engines.bft.cometbft import CometRpc
from quorumkit.engines.bft.governance.reading import (
    GovernanceReader,
    Reading,
    call_at,
    seats_at,
    with_roles,
)
from quorumkit.engines.bft.governance.rules_client import change_rules
from quorumkit.engines.bft.peers import peer_names_of
from quorumkit.engines.bft.recovered_chain import lost_validators
from quorumkit.engines.bft.rules import rules_contract
from quorumkit.engines.bft.validators.validator_contract import NO_KEY
from quorumkit.errors import QuorumkitError, RpcError
from quorumkit.ethereum.rpc import Rpc, expecting
from quorumkit.model.consensus import consensus_of
from quorumkit.model.network import node_name
from quorumkit.model.node_record import NodeRecord
from quorumkit.model.problems import Problem
from quorumkit.model.rules import ADMIN, RESTART_TURN, RulesState, expelled_in

_POLL = 2.0  # seconds
_FIRST_TURN, _TURNS = 2, 16  # of restarts, each of `RESTART_TURN` seconds
_HANDOVER_BLOCKS = 3
"""Blocks for which a validator that was voted out keeps its peers: consensus needs its signature for two more."""

VoteOut = Callable[[str], Awaitable[None]]
"""Votes, as this node, to remove the validator with that account."""


class Expulsions:
    """Follows the expulsions on one node's chain."""

    def __init__(self, directory: Path, record: NodeRecord, report: ClientEvents, comet: CometRpc) -> None:
        self._directory, self._report, self._comet = directory, report, comet
        self._own = record.identity.account.lower()
        self._lost = lost_validators(directory)
        self._refused = {*filter(None, self._lost.values())}
        self._ever_peers: dict[str, str] = {}
        """Names of all nodes that were peers since CometBFT started, by id."""
        self._restart_at: float | None = None
        self._problem: str | None = None
        self.update_record(record)

    def update_record(self, record: NodeRecord) -> None:
        self._record = record
        self._ever_peers |= peer_names_of(record)

    async def follow(self, reader: GovernanceReader, vote_out: VoteOut) -> None:
        """Runs until it is cancelled."""
        if self._refused:
            self._report.on_expelled(self._refused)
        while True:
            with contextlib.suppress(RpcError), expecting("the expulsions"):  # a client is busy, or stops
                await self.look(reader, vote_out)
            await asyncio.sleep(_POLL)

    async def look(self, reader: GovernanceReader, vote_out: VoteOut) -> None:
        """Publishes the members to refuse, and takes this node's next step, if it has one. A step that fails is logged
        once, and tried again."""
        await self._end_connections()
        reading = await reader.latest()
        expelled = expelled_in(reading.rules.parameters)
        if new := {ordinal: account for ordinal, account in expelled.items() if ordinal not in self._refused}:
            before = await seats_at(reader.rpc, max(0, reading.rules.block - _HANDOVER_BLOCKS))
            needed = {*before, *reading.seats} if self._can_leave(reading) else before.keys() - reading.seats.keys()
            self._refused |= {ordinal for ordinal, account in new.items() if account not in needed}
            try:
                await self._end_connections()  # first, so that the expulsion never looks complete before it is
            finally:
                self._report.on_expelled(self._refused)
        for account in () if self._record.public else (*expelled.values(), *self._lost):
            if self._must_vote_out(reading, account):
                await self._attempt(vote_out(account))
                reading = await reader.latest()
            if step := await self._role_step(reader.rpc, reading.rules, account):
                await self._attempt(change_rules(reader.rpc, self._directory, self._record, *step))
                reading = await reader.latest()

    async def _attempt(self, step: Awaitable[object]) -> None:
        try:
            await step
            await asyncio.sleep(self._record.consensus.period)  # lets a vote reach a block
        except QuorumkitError as error:
            if error.message != self._problem:
                self._report.log("WARN", f"cannot carry out the expulsion of a member yet: {error.message}")
            self._problem = error.message

    def _can_leave(self, reading: Reading) -> bool:
        return len(reading.seats) != consensus_of(self._record.consensus.kind).protected_size

    def _must_vote_out(self, reading: Reading, account: str) -> bool:
        """Returns whether this node has not voted the validator out, or must repeat its vote, as all votes that were
        needed came in a block with another change."""
        if not {account, self._own} <= reading.seats.keys() or not self._can_leave(reading):
            return False
        voters = [vote.voter for vote in reading.seat_votes if (vote.account, vote.key) == (account, NO_KEY)]
        return self._own not in voters or 2 * len(voters) > len(reading.seats)

    async def _role_step(self, rpc: Rpc, rules: RulesState, account: str) -> tuple[str, Sequence[Any]] | None:
        roles_of = rules_contract.call("rolesOf", int(account, 16))
        if not rules.deployed or not int(await call_at(rpc, rules.block, rules.address, roles_of), 16):
            return None
        return role_step(replace(await with_roles(rpc, rules), lost=self._lost), self._own, account)

    async def _end_connections(self) -> None:
        """Restarts the node if it is still connected to an expelled node, or to a replaced key, as CometBFT checks a
        peer only when it connects, and cannot be told to drop one. An expelled node goes first, which spares the others
        their turns."""
        record, names = self._record, {*map(node_name, self._refused)}
        peers = peer_names_of(record)
        gone = {each: name for each, name in self._ever_peers.items() if each not in peers}
        former = {each for each, name in gone.items() if {name, record.name} & names or name in peers.values()}
        unwanted = former | {each for each, name in peers.items() if name in names}
        connected = unwanted and {
            str(peer["node_info"]["id"]) for peer in (await self._comet.call("net_info"))["peers"]
        }
        staying = () if record.name in names else sorted({self._ever_peers[each] for each in unwanted & connected})
        problems = [_still_connected(record.aliases.get(name, name), is_expelled=name in names) for name in staying]
        self._report.on_problems("expulsions", problems)
        if not former & connected:
            self._restart_at = None
        elif self._restart_at is None:
            turn = 0 if record.name in names else _FIRST_TURN + record.ordinal % _TURNS
            self._restart_at = time.monotonic() + RESTART_TURN * turn
        elif time.monotonic() >= self._restart_at:
            self._report.refuse("only a restart ends the connections of an expelled member, or of a replaced key")


def _still_connected(member: str, *, is_expelled: bool) -> Problem:
    who = f"the expelled {member}" if is_expelled else f"a node with a former key of {member}"
    remedy = "this node restarts within three minutes to end that"
    if is_expelled:  # a directory with generated keys changes its nodes' peers only through the command
        remedy += f"; if it does not, repeat `quorumkit members expel {member}`"
    return Problem("still_connected", f"{who} is still connected, and gets new blocks", remedy, member, warning=True)


def role_step(state: RulesState, own: str, account: str) -> tuple[str, Sequence[Any]] | None:
    """Returns the next call of the rules contract by which the node with the account `own` helps to leave an expelled
    account without roles; None if it can do nothing now. Pure."""
    roles = state.roles.get(account, [])
    if {*roles} - {"admin"} and own in state.admins:
        return "revoke", [[account], ["send", "deploy"]]
    if "admin" not in roles or own not in state.validators:
        return None
    heir = state.heir_of([*state.expelled.values(), *state.lost])
    name, value = (f"{ADMIN}{heir}", 1) if heir else (f"{ADMIN}{account}", 0)
    voters = [vote.voter for vote in state.votes if (vote.name, vote.value) == (name, value)]
    return None if own in voters and len(voters) < state.needed else ("vote", [name, value])
