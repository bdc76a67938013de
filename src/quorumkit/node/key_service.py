"""Keeps sealed nodes able to start: asks their key service regularly, renews Vault's token, and takes new credentials.

A running node does not need its service, so a fault would otherwise show only at the next start, on all nodes at once.
The same checks probe the device of a validator key, which an idle chain would not show to be broken.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import os
import time
from collections import defaultdict
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, TypeVar

from quorumkit.errors import CorruptFileError, KeyServiceError, QuorumkitError
from quorumkit.model.device_key import DeviceKey, device_keys
from quorumkit.model.health import label_of
from quorumkit.model.problems import DEVICE_FAILS, Problem
from quorumkit.model.seal import give_credentials, is_open, own_credentials, read_seal, unwrap, using_credentials
from quorumkit.node.control import Methods
from quorumkit.node.log import restart_on_error
from quorumkit.node.node import Node
from quorumkit.node.sealing import SERVICE_FAILS, TOKEN_EXPIRES, WAITING, manage_keys
from quorumkit.util.credentials import UNIT_MARK, Credentials, updated
from quorumkit.util.key_services import key_service
from quorumkit.util.key_services.tokens import Token, unattended
from quorumkit.util.key_services.vault import Lease, Vault
from quorumkit.util.tasks import wait_for_event

_PAUSE, _PAUSE_AFTER_FAILURE = 60.0, 10.0
"""Seconds between two checks."""
_DEVICE_PAUSE = 10.0
"""Seconds between two probes of a validator key's device."""
_SLOW, _SLOW_TRIES = 0.3, 3
"""Seconds for a signature from which blocks are slower, and how many in a row must take so long."""
_NOTICE = 7 * 86400
"""Seconds before a token's end from which the node warns."""
_PATIENCE = 5.0
"""Seconds for which a command waits for a check. The check continues after that."""

_T = TypeVar("_T")


@dataclass(frozen=True)
class _Outlook:
    """The outlook for a node's next start, and the seconds until the next check; None if no check is needed."""

    problem: Problem | None = None
    pause: float | None = None


class KeyServiceWatch:
    """An `Extension` of the node program. It also carries out `quorumkit keys`."""

    def __init__(self) -> None:
        unattended.set()
        # systemd names the process that it has started: this one, or the `up` that has started this one.
        self._by_systemd = os.environ.get(UNIT_MARK) in (str(os.getpid()), str(os.getppid()))
        self._of_unit: Credentials | None = None
        """The unit's environment, if its `up` has run again since this program started."""
        self._refused: dict[Node, Problem] = {}
        """The problem that a node would have with the last credentials that it was offered."""
        self._attached: asyncio.Queue[Node] = asyncio.Queue()
        self._outlooks: dict[Node, _Outlook] = {}
        self._wake: dict[Node, asyncio.Event] = {}
        self._checking: defaultdict[Node, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._offers: set[asyncio.Task[None]] = set()

    def attach(self, node: Node) -> None:
        self._outlooks[node], self._wake[node] = _Outlook(), asyncio.Event()

        def begin() -> None:
            if self._outlooks[node].pause is None:  # a node has opened its seal when its first process starts
                self._wake[node].set()

        node.processes_changed.append(begin)
        node.keys_changed = self._wake[node].set
        self._attached.put_nowait(node)

    def methods(self, node_of: Callable[[str], Node]) -> Methods:
        async def own_keys(name: str, request: Mapping[str, Any]) -> dict[str, Any]:
            """See `manage_keys`."""
            node = node_of(name)
            found = await asyncio.to_thread(manage_keys, node.directory, node.wanted_seal, request)
            if request["action"] == "seal" and found["stores_in_clear"]:
                node.restart_for_keys()  # each program encrypts its store when it starts
            if request["action"] != "list":
                await self._offer(request.get("credentials") or {}, [node])
            return found

        async def credentials(offered: Credentials) -> None:
            if UNIT_MARK in offered:
                self._of_unit = offered
            await self._offer(offered, [*self._outlooks])

        return {"node_keys": own_keys, "node_credentials": credentials}

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            while True:
                node = await self._attached.get()
                watch = functools.partial(self._watch, node)
                tasks.create_task(restart_on_error(watch, "the check of its key service", node.reporter))

    async def _watch(self, node: Node) -> None:
        while True:
            await wait_for_event(self._wake[node], self._outlooks[node].pause)
            self._wake[node].clear()
            await self._check(node)

    def _manager(self, node: Node) -> str | None:
        """Returns what starts a node with an environment of its own, whatever a command has passed since."""
        return "systemd unit" if self._by_systemd else "container" if node.directory == Path("/node") else None

    async def _check(self, node: Node) -> None:
        manager = self._manager(node)
        async with self._checking[node]:  # a slow check would otherwise overwrite the result of a later one
            credentials = own_credentials()
            at_start = (self._of_unit or dict(os.environ)) if manager else credentials
            outlook = await asyncio.to_thread(_look_ahead, node.directory, credentials, _remedy(manager), at_start)
        if outlook.problem != self._outlooks[node].problem:
            self._refused.pop(node, None)
            if outlook.problem:
                node.log("WARN", f"{node.status.name}: {outlook.problem}")
        self._outlooks[node] = outlook
        self._report(node)

    def _report(self, node: Node) -> None:
        problem, refused = self._outlooks[node].problem, self._refused.get(node)
        if problem and refused and refused.text != problem.text:
            reason = refused.text.removeprefix(problem.text.partition(": ")[0] + ": ")  # the same words come first
            text = f"{problem.text}. With the credentials of the last command: {reason}"
            problem = replace(problem, text=text, remedy=refused.remedy)
        node.problems.set("key service", [each for each in (problem, _key_outside_device(node)) if each])

    async def _offer(self, offered: Credentials, nodes: list[Node]) -> None:
        task = asyncio.create_task(self._take_if_needed(offered, nodes))
        self._offers.add(task)
        task.add_done_callback(self._offers.discard)
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(asyncio.shield(task), _PATIENCE)

    async def _take_if_needed(self, offered: Credentials, nodes: list[Node]) -> None:
        """Takes credentials if a node waits, or if they solve its problem. Good ones stay, so that the short-lived
        token in an administrator's shell does not replace the node's."""
        for node in nodes:
            await self._check(node)
            outlook = self._outlooks[node]
            if outlook.problem and offered:
                candidate, remedy = updated(own_credentials(), offered), _remedy(self._manager(node))
                trial = (await asyncio.to_thread(_look_ahead, node.directory, candidate, remedy)).problem
                self._refused.pop(node, None)
                if trial is None or (trial.warning and not outlook.problem.warning):
                    give_credentials(offered)
                    await self._check(node)
                else:
                    self._refused[node] = trial
                    self._report(node)
            elif (node.status.error or "").startswith(WAITING) and (outlook.pause is None or not node.has_record):
                give_credentials(offered)
            self._wake[node].set()  # the pause may have changed


def with_offered(offered: Credentials, work: Callable[[], _T]) -> _T:
    """Does work that needs a new service. Takes a command's credentials if the node's own fail and these do not."""
    try:
        return work()
    except KeyServiceError:
        if not offered:
            raise
    with using_credentials(updated(own_credentials(), offered)):
        result = work()
    give_credentials(offered)
    return result


def _key_outside_device(node: Node) -> Problem | None:
    with contextlib.suppress(QuorumkitError):
        wanted = node.wanted_seal and node.wanted_seal.device_of(node.record.name)
        if wanted and not device_keys(node.directory):
            remedy = f"run `quorumkit keys rotate {label_of(node.status)} --key validator`, or remove keys.validator"
            return Problem("key_not_in_device", f"its validator key is on its disk, and not in {wanted}", remedy)
    return None


def _look_ahead(
    directory: Path, credentials: Credentials, remedy: str, at_start: Credentials | None = None
) -> _Outlook:
    """Checks all services of a node, and returns the worst problem. `at_start` are the credentials that its next start
    will have, if they are not the present ones."""
    found, at_start = [], credentials if at_start is None else at_start
    with contextlib.suppress(CorruptFileError):  # the probe of the node's files reports it
        for key in device_keys(directory):
            found.append(now := _try_device(key, credentials, remedy))
            if at_start != credentials and not (now.problem and not now.problem.warning):
                found.append(_try_device_at_start(key, credentials, at_start, remedy))
    found.append(_try_seal(directory, at_start, remedy))
    problems = [each.problem for each in found if each.problem]
    pause = min((each.pause for each in found if each.pause is not None), default=None)
    return _Outlook(min(problems, key=lambda problem: problem.warning, default=None), pause)


def _try_device(key: DeviceKey, credentials: Credentials, remedy: str) -> _Outlook:
    def is_slow() -> bool:
        began = time.monotonic()
        key.probe()
        return time.monotonic() - began > _SLOW

    try:
        with using_credentials(credentials):
            is_always_slow = all(is_slow() for _ in range(_SLOW_TRIES))
    except KeyServiceError as error:
        advice = [error.hint, "the node votes again by itself once the device signs", remedy]
        text = f"its validator key in {key.address} cannot sign: {error.message}"
        return _Outlook(Problem(DEVICE_FAILS, text, "; ".join(filter(None, advice))), _PAUSE_AFTER_FAILURE)
    token = _renew_token(key.address, credentials, remedy, "it cannot vote after that")
    text = f"its validator key in {key.address} needs over {_SLOW:g} s for a signature, which slows blocks"
    slow = Problem("device_slow", text, "check the device's load, and the way to it") if is_always_slow else None
    return _Outlook(token.problem or slow, min(token.pause or _DEVICE_PAUSE, _DEVICE_PAUSE))


def _try_device_at_start(key: DeviceKey, credentials: Credentials, at_start: Credentials, remedy: str) -> _Outlook:
    """Checks that a device which signs with a command's credentials will also sign with those of the next start."""
    try:
        if not isinstance(service := key_service(key.address), Token):
            with using_credentials(at_start):
                key.probe()
        elif service.library_and_pin(at_start) != service.library_and_pin(credentials):
            # A trial would end the session that signs, and a wrong PIN would prevent the next login.
            raise KeyServiceError("that start has another library or PIN, or none")
    except KeyServiceError as error:
        text = f"after its next start, its validator key in {key.address} could not sign: {error.message}"
        problem = Problem(SERVICE_FAILS, text, "; ".join(filter(None, [error.hint, remedy])))
        return _Outlook(problem, _PAUSE_AFTER_FAILURE)
    return _renew_token(key.address, at_start, remedy, "it cannot vote after a later start")


def _try_seal(directory: Path, credentials: Credentials, remedy: str) -> _Outlook:
    """Does what a node's next start would do. A node that has not opened its seal yet reports the reason itself."""
    try:
        if (seal := read_seal(directory)) is None or not is_open(seal):
            return _Outlook()
        with using_credentials(credentials):
            unwrap(seal)
    except QuorumkitError as error:
        advice = [error.hint, remedy if isinstance(error, KeyServiceError) else None]
        text = f"its next start would fail, as it cannot open its keys: {error.message}"
        return _Outlook(Problem(SERVICE_FAILS, text, "; ".join(filter(None, advice))), _PAUSE_AFTER_FAILURE)
    return _renew_token(seal.service, credentials, remedy, "its next start after that would fail")


def _renew_token(address: str, credentials: Credentials, remedy: str, effect: str) -> _Outlook:
    try:
        lease = service.renew(credentials) if isinstance(service := key_service(address), Vault) else None
    except KeyServiceError as error:
        text = f"its token for Vault may expire, as it cannot be renewed: {error.message}"
        return _Outlook(Problem(TOKEN_EXPIRES, text, error.hint or ""), _PAUSE_AFTER_FAILURE)
    if lease is None:
        return _Outlook(None, _PAUSE)
    return _Outlook(_expiry(lease, credentials, remedy, effect), min(_PAUSE, max(lease.left / 4, 0.5)))


def _expiry(lease: Lease, credentials: Credentials, remedy: str, effect: str) -> Problem | None:
    # An agent may replace the token in a file, which it does late in the token's life.
    notice = _NOTICE if credentials.get("VAULT_TOKEN") else min(_NOTICE, lease.whole / 4)
    if lease.at_most <= notice:
        day = time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime(time.time() + lease.at_most))
        text = f"its token for Vault expires at {day}, and {effect}"
    elif lease.has_parent:
        text = f"its token for Vault ends together with the login that has created it, and {effect}"
    else:
        return None
    return Problem(TOKEN_EXPIRES, text, f"create one with `vault token create -orphan -period=768h`; {remedy}")


def _remedy(manager: str | None) -> str:
    if manager == "container":
        return "new credentials go into `quorumkit up --restart`, or into the pod's Secret before its restart"
    if manager:  # systemd stops nothing when it restarts a unit that has failed
        return f"put new credentials into its {manager}'s EnvironmentFile, run `quorumkit down`, and restart the unit"
    return "give new credentials to `quorumkit up`, after `quorumkit down` if a library's own variables have changed"
