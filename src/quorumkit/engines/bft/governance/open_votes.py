"""Follows the open votes: their number, so that `status` need not ask a container or pod for them, and whether one of
them waits for this node's operator."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Collection, Mapping
from pathlib import Path

from quorumkit.engines.base import ClientEvents
from quorumkit.engines.bft.governance.rules_client import chain_rules
from quorumkit.engines.bft.rules import rules_contract
from quorumkit.engines.bft.validators import validator_contract
from quorumkit.errors import RpcError
from quorumkit.ethereum.rpc import Rpc, expecting
from quorumkit.model.decision_ids import ADD_VALIDATOR, CHANGE_KEY, REMOVE_VALIDATOR, rule_prefix
from quorumkit.model.declined import read_declined
from quorumkit.model.health import WAITING_DECISION
from quorumkit.model.node_record import NodeRecord
from quorumkit.model.rules import AMSTERDAM, OPEN_VOTES

_POLL = 5.0  # seconds

Motions = Mapping[tuple[str, str], set[str]]
"""The voters of each open motion, by the start of its id in `quorumkit votes` and by its content."""


async def publish_open_votes(rpc: Rpc, directory: Path, record: NodeRecord, report: ClientEvents) -> None:
    """Reads the votes again after new blocks, until it is cancelled."""
    own, read_at = record.identity.account.lower(), None
    motions: Motions = {}
    validators: Collection[str] = ()
    while True:
        with contextlib.suppress(RpcError):  # geth is busy, or still fetches the state
            if (head := await rpc.call("eth_blockNumber")) != read_at:
                motions, validators = await _read_motions(rpc, record.chain_id)
                report.publish(OPEN_VOTES, sum(map(len, motions.values())))
                read_at = head
        # The operator of all nodes casts all votes at once, so only a named member is ever waited for.
        is_asked = own in validators and record.name in record.aliases
        waits = is_asked and waits_for(own, motions, read_declined(directory))
        report.on_problems("votes", [WAITING_DECISION] if waits else [])
        await asyncio.sleep(_POLL)


def waits_for(own: str, motions: Motions, declined: Collection[str]) -> bool:
    """Returns whether a motion has neither this validator's vote nor one of the `declined` ids. Pure."""
    left = [*declined]
    for (start, _), voters in motions.items():
        if own not in voters:
            if (answer := next((each for each in left if each.startswith(start)), None)) is None:
                return True
            left.remove(answer)
    return False


async def _read_motions(rpc: Rpc, chain_id: int) -> tuple[Motions, Collection[str]]:
    """Returns the motions on validators and those that would change a rule, and the validators' accounts."""

    async def read(to: str, data: str) -> str:
        return str(await rpc.call("eth_call", {"to": to, "data": data}, "latest"))

    motions: dict[tuple[str, str], set[str]] = {}
    with expecting("the votes"):
        seats = validator_contract.read_validators(
            await read(validator_contract.ADDRESS, validator_contract.validators_call())
        )
        validators = {seat.account.lower() for seat in seats}
        for vote in validator_contract.read_votes(
            await read(validator_contract.ADDRESS, validator_contract.votes_call())
        ):
            admits = vote.key != validator_contract.NO_KEY
            start = (
                REMOVE_VALIDATOR if not admits else CHANGE_KEY if vote.account.lower() in validators else ADD_VALIDATOR
            )
            motions.setdefault((start, vote.account + vote.key.hex()), set()).add(vote.voter.lower())
        if rules_contract.read_rows(await read(rules_contract.address(chain_id), rules_contract.call("votes")), 4):
            rules = await chain_rules(rpc, chain_id)
            for each in rules.votes:
                is_void = each.name == AMSTERDAM and (rules.fork == AMSTERDAM or each.value <= rules.time)
                if not is_void and not rules.is_in_effect(each.name, each.value):
                    content = f"{each.name}={each.value}"
                    motions.setdefault((rule_prefix(each.name, each.value), content), set()).add(each.voter)
    return motions, validators
