"""The validators and the open decisions, in the page's format."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from quorumkit.dashboard.health import HealthSummary, Reason
from quorumkit.dashboard.view import View
from quorumkit.model.health import WAITING_DECISION
from quorumkit.model.rules import RulesState, describe_vote
from quorumkit.operations.governance.voting import Decision


async def load_votes(view: View) -> dict[str, Any]:
    """Returns the validators, and their pending votes about validators.

    Raises:
        QuorumkitError: no node answers.
    """
    overview = await view.validator_overview()
    return {
        "validators": len(overview.chain.validators),
        "nodes": sorted(filter(None, map(overview.names.get, overview.chain.addresses))),
        "quorum": overview.quorum,
        "tolerated": overview.tolerated,
        "needed": overview.chain.needed,
        "pending": [
            {"candidate": candidate, "admits": admits, "voters": voters}
            for (candidate, admits), voters in overview.pending_votes.items()
        ],
    }


def open_decisions(
    view: View, decisions: Sequence[Decision] | None, votes: Mapping[str, Any] | None, rules: RulesState | None
) -> list[dict[str, Any]]:
    """Returns the open decisions. Without the operator's list of `decisions`, these are the votes that the chain shows
    to everybody, and it is not known whose turn it is."""
    if decisions is not None:
        return [each.to_json() | {"command": f"quorumkit votes approve {each.id}"} for each in decisions]
    labels, names = view.labels, view.account_names

    def label(account: str) -> str:
        name = names.get(account, account)
        return labels.get(name, name)

    found = []
    for each in votes["pending"] if votes else ():
        subject = (
            f"make {each['candidate']} a validator" if each["admits"] else f"remove the validator {each['candidate']}"
        )
        found.append({"subject": subject, "approved": each["voters"], "needed": votes and votes["needed"]})
    if rules is not None:
        for name, value in dict.fromkeys((vote.name, vote.value) for vote in rules.votes):
            voters = [label(vote.voter) for vote in rules.votes if (vote.name, vote.value) == (name, value)]
            if not rules.is_in_effect(name, value):
                found.append({"subject": describe_vote(name, value, label), "approved": voters, "needed": rules.needed})
    return found


def with_waiting_decisions(health: HealthSummary, decisions: Sequence[Decision] | None) -> HealthSummary:
    """Names each decision that this operator has not answered, in place of the nodes' note that there is one."""
    waiting = [Reason(f"A decision waits for you: {each.subject}", ()) for each in decisions or () if each.waits_for]
    others = [reason for reason in health.reasons if reason.text != str(WAITING_DECISION)]
    return replace(health, reasons=(*others, *waiting)) if waiting else health
