"""Follows the open votes: their number, so that `status` need not ask a container or pod for them, and whether one of
them waits for this node's operator."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Collection, Mapping
from pathlib import Path

from quorumkit.engines.base import ClientEvents
from quorumkit.engines.bft.governance.reading import (
    GovernanceReader,
    Reading,
    with_roles,
)
from quorumkit.engines.bft.validators import validator_contract
from quorumkit.errors import RpcError
from quorumkit.model.decision_ids import (
    ADD_VALIDATOR,
    CHANGE_KEY,
    REMOVE_VALIDATOR,
    has_prefix,
    have_ended,
    rule_prefix,
)
from quorumkit.model.declined import change_declined, read_declined
from quorumkit.model.health import WAITING_DECISION
from quorumkit.model.node_record import NodeRecord
from quorumkit.model.rules import OPEN_VOTES, RulesState

_POLL = 5.0  # seconds

Motions = Mapping[tuple[str, str], set[str]]
"""The voters of each open motion, by the start of its id in `quorumkit votes` and by its content."""


async def publish_open_votes(
    reader: GovernanceReader, directory: Path, record: NodeRecord, report: ClientEvents
) -> None:
    """Reads the votes again after new blocks, until it is cancelled. Forgets that the operator has declined a decision
    once it has ended, so that the same proposal waits for an answer if it comes again."""
    own, read_at = record.identity.account.lower(), None
    motions: Motions = {}
    validators: Collection[str] = ()
    while True:
        declined = read_declined(directory)  # before the votes, which may otherwise lack a decision that it names
        with contextlib.suppress(RpcError):  # geth is busy, or still fetches the state
            if (reading := await reader.latest()).block_hash != read_at:
                rules = await with_roles(reader.rpc, reading.rules) if reading.rules.votes else reading.rules
                motions, validators, read_at = _motions(reading, rules), reading.seats, reading.block_hash
                report.publish(OPEN_VOTES, sum(map(len, motions.values())))
            if ended := have_ended(declined, [start for start, _ in motions]):
                with contextlib.suppress(OSError):  # the status reports a full disk
                    change_declined(directory, remove=ended)
        # The operator of all nodes casts all votes at once, so only a named member is ever waited for.
        is_asked = own in validators and record.name in record.aliases
        waits = is_asked and waits_for(own, motions, declined)
        report.on_problems("votes", [WAITING_DECISION] if waits else [])
        await asyncio.sleep(_POLL)


def waits_for(own: str, motions: Motions, declined: Collection[str]) -> bool:
    """Returns whether a motion has neither this validator's vote nor one of the `declined` ids. Pure."""
    left = [*declined]
    for (start, _), voters in motions.items():
        if own not in voters:
            if (answer := next((each for each in left if has_prefix(each, start)), None)) is None:
                return True
            left.remove(answer)
    return False


def _motions(reading: Reading, rules: RulesState) -> Motions:
    """Returns the motions on validators, and those that would change a rule."""
    motions: dict[tuple[str, str], set[str]] = {}
    for vote in reading.seat_votes:
        admits = vote.key != validator_contract.NO_KEY
        start = REMOVE_VALIDATOR if not admits else CHANGE_KEY if vote.account in reading.seats else ADD_VALIDATOR
        motions.setdefault((start, vote.account + vote.key.hex()), set()).add(vote.voter)
    for change, voters in rules.open_changes.items():
        motions[rule_prefix(change.name, change.value), f"{change.name}={change.value}"] = {*voters}
    return motions
