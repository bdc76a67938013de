"""Snapshot of the network for all viewers, and actions on nodes.

Actions need the token, and a confirmation if they would stop blocks.
"""

from __future__ import annotations

import asyncio
import contextlib
import hmac
import json
import sys
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import asdict
from typing import Any, Literal, get_args

from quorumkit.dashboard.blocks import Blocks
from quorumkit.dashboard.changes import Reloaded
from quorumkit.dashboard.clients import Clients
from quorumkit.dashboard.decoding import network_contracts
from quorumkit.dashboard.groups import load_groups
from quorumkit.dashboard.health import HealthSummary, summarize_health, with_contract_problems, with_unreadable_chain
from quorumkit.dashboard.lookup import Lookup
from quorumkit.dashboard.rules import load_rules, load_votes, rules_summary
from quorumkit.dashboard.view import DirectoryView, View
from quorumkit.errors import NodeError
from quorumkit.ethereum.abi import Interfaces
from quorumkit.faults.fault import Fault
from quorumkit.faults.inject import heal, put_fault
from quorumkit.model.consensus import consensus_of
from quorumkit.model.members import NO_ACCOUNT, Member
from quorumkit.model.node_status import NodeStatus, fault_words
from quorumkit.node.log import ErrorReporter, restart_on_error
from quorumkit.operations.nodes import change_nodes, validators_up, would_stop_blocks
from quorumkit.operations.validator_votes import change_validators
from quorumkit.operations.validators import WITNESSED, candidate_of, load_validators, risk
from quorumkit.util.reporting import one_line
from quorumkit.util.tasks import background_tasks

Action = Literal["stop", "start", "restart", "pause", "heal", "admit", "expel"]
ACTIONS: tuple[Action, ...] = get_args(Action)

PAUSE = 30.0
"""Duration of a pause in seconds. It ends automatically."""

_WORDS: Mapping[Action, str] = {
    "stop": "stopping",
    "start": "starting",
    "restart": "restarting",
    "pause": "pausing",
    "heal": "healing",
    "admit": "voting it in",
    "expel": "voting it out",
}


class Actions:
    """Runs the actions that the page requests."""

    def __init__(self, view: DirectoryView, token: str) -> None:
        self._view = view
        self._token = token.encode()
        self._tasks: set[asyncio.Task[dict[str, str]]] = set()
        self.under_way: dict[str, str] = {}
        """Current actions, by node name."""

    def allows(self, token: str) -> bool:
        """Whether the token is right, compared in constant time."""
        return hmac.compare_digest(token.encode("utf-8", "replace"), self._token)

    async def do(self, action: Action, name: str, *, confirmed: bool) -> dict[str, str]:
        """Runs an action. Returns `done` with the result, or `confirm` with a warning if the user must confirm first.
        Continues if the caller is cancelled; only `close` ends it.

        Raises:
            QuorumkitError: the action fails, or another action on the node is running.
        """
        if action not in ("admit", "expel"):
            name = self._view.network.node(name).name
        if name in self.under_way:
            raise NodeError(f"{name}: busy ({self.under_way[name]})")
        self._show_progress(name, _WORDS[action])
        task = asyncio.create_task(self._do(action, name, confirmed=confirmed))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return await asyncio.shield(task)

    async def close(self) -> None:
        """Cancels running actions, like Ctrl-C for a command: votes are withdrawn."""
        tasks = [*self._tasks]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _do(self, action: Action, name: str, *, confirmed: bool) -> dict[str, str]:
        network, view = self._view.network, self._view
        try:
            match action:
                case "admit" | "expel":
                    return await self._vote(name, admits=action == "admit", confirmed=confirmed)
                case "heal":
                    healed = await heal(network, [name])
                    return {"done": f"{', '.join(healed) or name}: healed"}
                case "start":
                    await change_nodes("start", network, [name])
                    return {"done": f"{name}: started"}
            # Count nodes with running actions as stopped too.
            if not confirmed and (reason := would_stop_blocks(view.spec.consensus.kind, view.statuses, self.under_way)):
                return {"confirm": reason}
            if action == "pause":
                await put_fault(network, Fault("pause", seconds=PAUSE), [name])
                return {"done": f"{name}: paused for {PAUSE:g} s"}
            await change_nodes(action, network, [name])
            return {"done": f"{name}: {'stopped' if action == 'stop' else 'restarted'}"}
        finally:
            self.under_way.pop(name, None)
            self._view.changes.notify()

    async def _vote(self, name: str, *, admits: bool, confirmed: bool) -> dict[str, str]:
        network = self._view.network
        candidate = candidate_of(network, name, admits=admits)
        validator_overview = await load_validators(network, blocks=WITNESSED)
        changes = (candidate.address in validator_overview.chain.addresses) != admits
        if changes and not confirmed and (reason := risk(validator_overview, candidate, admits=admits)):
            return {"confirm": f"Careful: {reason}."}

        def progress(text: str, done: int | None = None, total: int | None = None) -> None:
            self._show_progress(name, text)

        (change,) = await change_validators(network, [candidate], progress, admits=admits, force=confirmed)
        return {"done": change.outcome}

    def _show_progress(self, name: str, text: str) -> None:
        self.under_way[name] = text
        self._view.changes.notify()


# Follows the nodes and the chain once for all viewers.


class LiveNetwork:
    """Current state of one network, kept up to date inside `following`."""

    def __init__(self, view: View, interfaces: Interfaces, actions: Actions | None = None) -> None:
        """`actions` runs actions on nodes; None for a read-only page."""
        self.changes = view.changes
        self._view = view
        self._clients = Clients(self._view)
        self.blocks = Blocks(self._view, self._clients)
        self._votes = Reloaded(self.changes, lambda: load_votes(view))
        self._rules = Reloaded(self.changes, lambda: load_rules(view, self._clients))
        self._groups = Reloaded(self.changes, lambda: load_groups(view))
        self.actions = actions
        self.lookup = Lookup(self._view, self._clients, self.blocks, interfaces, groups=self._groups, rules=self._rules)
        self._state = -1, b""

    def state(self) -> bytes:
        """Returns the state that pages receive at each change as JSON, created once for all viewers."""
        if self._state[0] != self.changes.count:
            self._state = self.changes.count, json.dumps(self._snapshot()).encode()
        return self._state[1]

    def _snapshot(self) -> dict[str, Any]:
        view, rules, groups = self._view, self._rules.current, self._groups.current
        about, statuses, unseen = view.about, view.statuses, view.unseen_validators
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
            "idle_period": next((status.idle_period for status in statuses if status.idle_period), None),
            "final": self.blocks.final,
            "names": view.account_names,
            "labels": view.labels,
            "others": [_other(each) for each in view.members if all(each.name != own.name for own in statuses)],
            "contracts": contracts,
            "votes": self._votes.current,
            "rules": rules and rules_summary(rules, contracts),
            "private": groups and groups.to_json(),
            "errors": {"rules": self._rules.error, "private": self._groups.error} if is_readable else {},
            "under_way": self.actions.under_way if self.actions else None,
            "lately": view.incidents.to_json(),
            "nodes": [] if view.trouble else [_node(status, statuses) for status in statuses],
        }

    def _health(self) -> HealthSummary:
        view, groups = self._view, self._groups.current
        if view.trouble is not None:
            return HealthSummary("off", "The status of the network is unknown", one_line(view.trouble))
        if not view.statuses:
            return HealthSummary("off", "Checking the nodes", "")
        health = summarize_health(view.about.consensus, view.statuses, view.unseen_validators, view.labels)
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


def _node(status: NodeStatus, all_of_them: Sequence[NodeStatus]) -> dict[str, Any]:
    highest = max((each.block or 0 for each in all_of_them), default=0)
    figures = status.figures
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
    }


def _other(member: Member) -> dict[str, Any]:
    """Returns what is known of a member whose node is not in view."""
    account = None if member.identity.account == NO_ACCOUNT else member.identity.account
    return {"name": member.name, "account": account, "tm_key": member.identity.tm_key, "denied": member.denied}
