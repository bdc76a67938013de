"""The network's rules, in the page's format."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from quorumkit.dashboard.clients import Clients
from quorumkit.dashboard.decoding import rules_keeper
from quorumkit.dashboard.view import View
from quorumkit.model.rules import RulesState


async def load_rules(view: View, clients: Clients) -> RulesState | None:
    """Reads the rules from the chain; None if the network has no rules that change by vote.

    Raises:
        RpcError: no node answers.
    """
    keeper = rules_keeper(view.about)
    return None if keeper is None else await keeper.chain_rules(clients, view.about.chain_id)


def rules_summary(rules: RulesState, contracts: Iterable[str]) -> dict[str, Any]:
    """Returns the rules without the list of accounts, which can be long. `contracts` are the addresses of the
    network's own contracts."""
    return {
        "fork": rules.fork,
        "next_fork_time": rules.fork_time,
        "gas_limit": rules.gas_limit,
        "voted_gas_limit": rules.voted_gas_limit,
        "permissions": rules.has_permissions,
        "accounts_with_roles": len(rules.roles),
        "contracts": [each for each in contracts if rules.deployed or each != rules.address.lower()],
    }
