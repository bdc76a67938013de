"""Follows the nodes and the chain once for all viewers, and builds the state that pages receive."""

from __future__ import annotations

import contextlib
import json
import sys
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import asdict
from typing import Any

from quorumkit.dashboard.actions import Actions
from quorumkit.dashboard.blocks import Blocks
from quorumkit.dashboard.changes import Reloaded
from quorumkit.dashboard.clients import Clients
from quorumkit.dashboard.decoding import network_contracts
from quorumkit.dashboard.groups import load_groups
from quorumkit.dashboard.health import HealthSummary, summarize_health, with_contract_problems, with_unreadable_chain
from quorumkit.dashboard.lookup import Lookup
from quorumkit.dashboard.rules import load_rules, rules_summary
from quorumkit.dashboard.view import View
from quorumkit.dashboard.votes import load_votes, open_decisions, with_waiting_decisions
from quorumkit.ethereum.abi import Interfaces
from quorumkit.model.consensus import consensus_of
from quorumkit.model.members import NO_ACCOUNT, Member
from quorumkit.model.node_status import NodeStatus, fault_words
from quorumkit.model.software import nodes_by_software
from quorumkit.node.log import ErrorReporter, restart_on_error
from quorumkit.operations.lifecycle.nodes import validators_up
from quorumkit.util.reporting import one_line
from quorumkit.util.tasks import background_tasks


class LiveNetwork:
    """Current state of one network, kept up to date inside `following`."""

    def __init__(self, view: View, interfaces: Interfaces, actions: Actions | None = None) -> None:
        """`actions` runs actions on nodes; None for a read-only page."""
        self.changes = view.changes
        self.with_directory = view.with_directory
        self._view = view
        self._clients = Clients(self._view)
        self.blocks = Blocks(self._view, self._clients)
        self._votes = Reloaded(self.changes, lambda: load_votes(view))
        self._decisions = Reloaded(self.changes, view.decisions)
        self._rules = Reloaded(self.changes, lambda: load_rules(view, self._clients))
        self._groups = Reloaded(self.changes, lambda: load_groups(view))
        self.actions = actions
        self.lookup = Lookup(self._view, self._clients, self.blocks, interfaces, groups=self._groups, rules=self._rules)
        self._state = -1, b""

    def state(self) -> bytes:
        """Returns the state that pages receive at each change as JSON, created once for all viewers."""
        if self._state[0] != self.changes.count:
            self._state = self.changes.count, json.dumps(self.with_directory(self._snapshot())).encode()
        return self._state[1]

    def _snapshot(self) -> dict[str, Any]:
        view, rules, groups = self._view, self._rules.current, self._groups.current
        about, statuses, unseen, labels = view.about, view.statuses, view.unseen_validators, view.labels
        validators = unseen + sum(status.role == "validator" for status in statuses)
        contracts = {address: contract.name for address, (contract, _) in network_contracts(about).items()}
        is_readable = self.blocks.error is None and any(status.ready for status in statuses)  # else the banner says why
        return {
            "network": asdict(about),
            "wellbeing": asdict(self._health()),
            "validators": validators,
            "validators_up": len(validators_up(statuses)),
            "validators_unseen": unseen,
            "needed": consensus_of(about.consensus).quorum(validators) if validators else 0,
            "idle_period": view.idle_period,
            "final": self.blocks.final,
            "names": view.account_names,
            "labels": labels,
            "others": [_other(each) for each in view.members if all(each.name != own.name for own in statuses)],
            "contracts": contracts,
            "versions": [[one_line(str(each)), names] for each, names in nodes_by_software(statuses).items()],
            "votes": self._votes.current,
            "decisions": open_decisions(view, self._decisions.current, self._votes.current, rules),
            "rules": rules and rules_summary(rules, contracts),
            "private": groups and groups.to_json(),
            "errors": {"rules": self._rules.error, "private": self._groups.error} if is_readable else {},
            "under_way": self.actions.under_way if self.actions else None,
            "lately": view.incidents.to_json(),
            "nodes": [] if view.trouble else [_node(status, statuses, labels) for status in statuses],
        }

    def _health(self) -> HealthSummary:
        view, groups = self._view, self._groups.current
        if view.trouble is not None:
            return HealthSummary("off", "The status of the network is unknown", one_line(view.trouble))
        if not view.statuses:
            return HealthSummary("off", "Checking the nodes", "")
        health = summarize_health(view.about.consensus, view.statuses, view.unseen_validators, view.labels)
        health = with_waiting_decisions(health, self._decisions.current)
        if groups is not None:
            health = with_contract_problems(health, groups.headline(), groups.reasons())
        return health if self.blocks.error is None else with_unreadable_chain(health, self.blocks.error)

    def _note_trouble(self, text: str | None) -> None:
        """Shows an unexpected error to all viewers, before the next try."""
        self._view.trouble = text
        self.changes.notify()

    @contextlib.asynccontextmanager
    async def following(self) -> AsyncIterator[None]:
        """Keeps the state up to date inside the `with` block."""
        reporter = ErrorReporter(_StandardError(), self._note_trouble)
        try:
            async with background_tasks(
                restart_on_error(self._view.follow, "following the nodes", reporter),
                restart_on_error(self.blocks.follow, "following the blocks", reporter),
                restart_on_error(self._votes.follow, "following the votes", reporter),
                restart_on_error(self._decisions.follow, "following the decisions", reporter),
                restart_on_error(self._rules.follow, "following the rules", reporter),
                restart_on_error(self._groups.follow, "following the private contracts", reporter),
            ):
                yield
        finally:
            if self.actions:
                await self.actions.close()
            await self._clients.close()


class _StandardError:
    """See `LogSink`."""

    def line(self, text: str) -> None:
        print(text, file=sys.stderr, flush=True)

    def close(self) -> None:
        pass


def _node(status: NodeStatus, all_of_them: Sequence[NodeStatus], labels: Mapping[str, str]) -> dict[str, Any]:
    highest = max((each.block or 0 for each in all_of_them), default=0)
    figures, label = status.figures, labels.get(status.name, status.name)
    return {
        "name": status.name,
        "role": status.role,
        "state": status.state,
        "ready": status.ready,
        "block": status.block,
        "behind": None if status.block is None else highest - status.block,
        "peers": status.peers,
        "expected_peers": status.expected_peers,
        "connected_to": figures.get("connected_to"),
        "version": one_line(figures["client_version"]) if figures.get("client_version") else None,
        "memory": status.memory,
        "disk": status.disk and asdict(status.disk),
        "restarts": status.restarts,
        "pooled": figures.get("pooled_transactions"),
        "rpc_url": status.rpc_url,
        "api_keys": status.api_keys,
        "account": status.account,
        "enode": status.enode,
        "tm_key": status.tm_key,
        "faults": fault_words(status.faults) or None,
        "error": status.error and one_line(status.error),
        "trouble": status.trouble and one_line(status.trouble),
        "commands": [f"quorumkit logs -f {label}", f"quorumkit console {label}", f"quorumkit node restart {label}"],
    }


def _other(member: Member) -> dict[str, Any]:
    """Returns what is known of a member whose node is not in view."""
    account = None if member.identity.account == NO_ACCOUNT else member.identity.account
    return {"name": member.name, "account": account, "tm_key": member.identity.tm_key, "denied": member.denied}
