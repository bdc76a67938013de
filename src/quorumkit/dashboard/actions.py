"""Acts on nodes for the page. Actions need the token, and a confirmation if they would stop blocks."""

from __future__ import annotations

import asyncio
import hmac
from collections.abc import Mapping
from typing import Literal, get_args

from quorumkit.dashboard.view import DirectoryView
from quorumkit.errors import NodeError
from quorumkit.faults.fault import Fault
from quorumkit.faults.inject import heal, put_fault
from quorumkit.operations.governance.validator_votes import change_validators
from quorumkit.operations.governance.validators import (
    WITNESSED,
    candidate_of,
    load_seats,
    load_validators,
    risk,
    with_peer_states,
)
from quorumkit.operations.lifecycle.nodes import change_nodes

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
        """Cancels running actions, like Ctrl-C for a command."""
        tasks = [*self._tasks]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _do(self, action: Action, name: str, *, confirmed: bool) -> dict[str, str]:
        network = self._view.network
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
            if not confirmed and (reason := (await load_seats(network)).stop_warning(self.under_way)):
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
        if admits and candidate.name not in validator_overview.states:
            validator_overview = await with_peer_states(network, validator_overview)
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
