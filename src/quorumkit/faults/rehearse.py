"""Injects random faults under load, and writes a report."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import json
import random
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from html import escape
from pathlib import Path
from statistics import median
from typing import Any

from quorumkit.errors import NodeError, QuorumkitError, RpcError, WaitTimeoutError
from quorumkit.ethereum.accounts import TRANSFER_GAS, AccountKey, Transaction, sign
from quorumkit.ethereum.contracts import storage_contract
from quorumkit.ethereum.rpc import Rpc, expecting
from quorumkit.faults.fault import Fault, Kind
from quorumkit.faults.inject import heal, hold_fault, put_fault
from quorumkit.model.consensus import consensus_of
from quorumkit.model.network import Network, Node
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.problems import Invariant
from quorumkit.operations.checks.check import INVARIANTS, Checker, Violation
from quorumkit.operations.governance.permissions import enforces_roles
from quorumkit.operations.network import connect_as_user
from quorumkit.operations.privacy.private_contracts import can_change_parties, list_contracts
from quorumkit.operations.senders import DEPLOY_GAS, own_account
from quorumkit.operations.waiting import startup_timeout, wait_until_complete
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.files import private_directory
from quorumkit.util.reporting import Curve, Progress, chart, page, table
from quorumkit.util.systems import is_linux

RATE = 4.0
"""Transactions per second."""

_MIN_DURATION, _MAX_DURATION = 1.0, 10.0
"""Shortest and longest duration of a fault, in seconds."""

_POLL_INTERVAL = 0.5  # seconds
_MAX_AHEAD = 30  # seconds
_LATEST = 800
"""Maximum latency to add, in milliseconds."""

_ALWAYS: tuple[Kind, ...] = ("kill", "pause", "disk-full")
"""Faults that need no trial."""

_TRIALS: Mapping[tuple[Kind, ...], Fault] = {
    ("partition", "loss", "delay"): Fault("loss", seconds=0.1, percent=1),
    ("clock",): Fault("clock", seconds=0.1, ahead=1),
}
"""Short test faults that show whether the system supports these kinds."""


@dataclass(frozen=True)
class PlannedFault:
    """Fault of one round, and its nodes."""

    fault: Fault
    nodes: tuple[str, ...]

    @property
    def words(self) -> str:
        about = f" ({', '.join(self.fault.processes)})" if self.fault.processes else ""
        lasting = f" for {self.fault.seconds:g} s" if self.fault.seconds else ""
        return f"{self.fault.kind} {', '.join(self.nodes)}{about}{lasting}"


@dataclass
class Round:
    """The outcome of one round; field names are those of the history."""

    round: int
    kind: Kind
    fault: str
    """Description of the fault."""
    healed_after: float | None = None
    """Seconds from the fault's end until all nodes had a new block and all their peers."""
    block: int | None = None
    transactions: int | None = None
    """Number of acknowledged transactions in blocks since the first round."""
    breaches: list[Violation] = field(default_factory=list)

    def to_json(self) -> dict[str, Any]:
        return vars(self) | {"breaches": [violation.to_json() for violation in self.breaches]}


@dataclass
class Rehearsal:
    """The outcome of all rounds."""

    seed: int
    history: Path
    rate: float = RATE
    rounds: list[Round] = field(default_factory=list)
    left_out: list[str] = field(default_factory=list)
    """Reasons for skipped kinds of faults."""

    @property
    def ok(self) -> bool:
        return not any(each.breaches for each in self.rounds)

    def to_json(self) -> dict[str, Any]:
        return {
            "ok": self.ok,
            "seed": self.seed,
            "history": str(self.history),
            "left_out": self.left_out,
            "rounds": [each.to_json() for each in self.rounds],
        }


def plan_faults(
    seed: int, rounds: int, nodes: Sequence[str], processes: Sequence[str], kinds: Sequence[Kind]
) -> list[PlannedFault]:
    """Plans the faults of all rounds. The same arguments give the same faults.

    Most faults affect few nodes, some all nodes: then blocks stop until healing, but nothing may be lost.
    """
    chance = random.Random(seed)  # noqa: S311 - must be repeatable
    planned = []
    for _ in range(rounds):
        kind = chance.choice([each for each in kinds if each != "partition" or len(nodes) > 1])
        maximum = len(nodes) - (kind == "partition")
        count = maximum if chance.random() < 0.2 else chance.randint(1, max(1, maximum // 2))
        if kind == "lost-private-data":  # one party must keep each payload, and the fault lasts until it has recovered
            planned.append(PlannedFault(Fault(kind), (chance.choice(list(nodes)),)))
            continue
        chosen = tuple(sorted(chance.sample(list(nodes), count), key=list(nodes).index))
        alone = kind in _ALWAYS and len(processes) > 1 and chance.random() < 0.4
        seconds: float | None = round(chance.uniform(_MIN_DURATION, _MAX_DURATION), 1)
        if kind == "kill" and (alone or chance.random() < 0.5):
            seconds = None  # restarted at once
        planned.append(
            PlannedFault(
                Fault(
                    kind,
                    (chance.choice(list(processes)),) if alone else (),
                    seconds,
                    percent=float(chance.randrange(10, 60)) if kind == "loss" else 100.0,
                    late=chance.randrange(50, _LATEST) if kind == "delay" else 0,
                    ahead=chance.choice([-1, 1]) * chance.randint(2, _MAX_AHEAD) if kind == "clock" else 0,
                ),
                chosen,
            )
        )
    return planned


async def rehearse(
    network: OpenNetwork,
    progress: Progress,
    *,
    seed: int,
    rounds: int,
    rate: float = RATE,
    report: Callable[[Round], None] = lambda each: None,
) -> Rehearsal:
    """Runs the rounds. Stops at the first failed check, and leaves the network as it is. Calls `report` after each
    round. If cancelled, heals the current fault.

    Raises:
        NotRunningError, NodeError: the network does not run, or a check fails before the first round.
    """
    checker = Checker(network)
    before = await checker.check(progress, timeout=startup_timeout(len(network.plan.nodes)))
    if not before.ok:
        raise NodeError(
            f"{network.spec.name}: the check before the first round failed: {before.breaches[0].text}",
            hint="quorumkit check",
        )
    history = private_directory(network.directory.state) / f"rehearsal-{seed}.jsonl"
    result = Rehearsal(seed, history, rate)
    statuses = await network.status()
    kinds = [*_ALWAYS]
    kind = network.spec.consensus.kind
    if not consensus_of(kind).survives_full_disk:
        kinds.remove("disk-full")
        result.left_out.append(f"disk-full: a {kind} member may have to be added to the cluster again after it")
    elif network.spec.runtime == "process" and not is_linux():  # a trial would end the node's client
        kinds.remove("disk-full")
        result.left_out.append("the fault disk-full runs only on Linux")
    for more, trial in _TRIALS.items():
        try:
            await put_fault(network, trial, [network.plan.nodes[0].name])
            kinds += more
        except (RpcError, NodeError) as error:
            result.left_out.append(error.message)
    if can_change_parties(network.spec):
        try:
            await list_contracts(network)
            kinds.append("lost-private-data")
        except NodeError as error:
            result.left_out.append(f"lost-private-data: {error.message}")
    names = [node.name for node in network.plan.nodes]
    plan = plan_faults(seed, rounds, names, [*statuses[0].processes], kinds)
    background_load = BackgroundLoad(network, rate, has_roles=await enforces_roles(network))
    load = asyncio.create_task(background_load.run())
    try:
        with history.open("w", encoding="utf-8") as file:
            for number, planned in enumerate(plan, start=1):
                progress(f"round {number} of {rounds}: {planned.words}")
                each = await _round(number, planned, network, checker, background_load, progress)
                result.rounds.append(each)
                file.write(json.dumps(each.to_json()) + "\n")
                file.flush()
                report(each)
                if each.breaches:
                    break
    finally:
        load.cancel()
        await asyncio.wait([load])
    return result


async def _round(
    number: int,
    planned: PlannedFault,
    network: OpenNetwork,
    checker: Checker,
    background_load: BackgroundLoad,
    progress: Progress,
) -> Round:
    result = Round(number, planned.fault.kind, planned.words)
    timeout = startup_timeout(len(network.plan.nodes))
    if planned.fault.kind == "lost-private-data":
        result.breaches += await _lose_private_data(network, planned, progress, timeout)
        if result.breaches:
            return result
        began = time.monotonic()
    elif planned.fault.seconds is None:
        killed = await _processes(network, planned)
        await put_fault(network, planned.fault, planned.nodes)
        began = time.monotonic()
        await _wait_for_restart(network, killed, timeout)
    else:
        await hold_fault(network, planned.fault, planned.nodes, progress)
        began = time.monotonic()
    try:
        highest = max(status.block or 0 for status in await network.status())
        await wait_until_complete(network, progress, timeout=timeout)
        await _wait_for_new_blocks(network, highest, timeout)
    except (WaitTimeoutError, NodeError) as error:
        result.breaches.append(Violation("peers", error.message))
        return result
    result.healed_after = round(time.monotonic() - began, 1)
    taken = background_load.drain()
    all_were_full = planned.fault.kind == "disk-full" and len(planned.nodes) == len(network.plan.nodes)
    if network.spec.engine_profile.keeps_when_all_disks_are_full or not all_were_full:
        checker.acknowledged(taken)
    checked = await checker.check(progress, timeout=timeout)
    result.block, result.transactions, result.breaches = checked.block, checked.transactions, checked.breaches
    return result


async def _lose_private_data(
    network: OpenNetwork, planned: PlannedFault, progress: Progress, timeout: float
) -> list[Violation]:
    """Hides a node's private stores until it has all shared contracts back from the other parties. The parties compare
    the contracts' states themselves."""
    (name,) = planned.nodes
    missing: set[str] = set()

    async def active() -> set[str]:
        contracts = (await list_contracts(network, name)).contracts.values()
        return {each.address for each in contracts if each.state == "active" and len(each.parties) > 1}

    try:
        shared = missing = await active()
        await put_fault(network, replace(planned.fault, seconds=2 * timeout), planned.nodes)
        deadline = time.monotonic() + timeout
        while missing and time.monotonic() < deadline:
            progress(f"{name} fetches its private contracts", len(shared) - len(missing), len(shared))
            await asyncio.sleep(_POLL_INTERVAL)
            with contextlib.suppress(NodeError):  # it is starting
                missing = shared - await active()
    finally:
        await heal(network, planned.nodes)
    if not missing:
        return []
    text = f"{name} did not get {len(missing)} private contracts back in {timeout:g} s, such as {min(missing)}"
    return [Violation("private", text, planned.nodes)]


async def _processes(network: OpenNetwork, planned: PlannedFault) -> dict[str, dict[str, int]]:
    """Returns the ids of the affected processes, by node and name."""
    return {
        status.name: {name: pid for name, pid in status.processes.items() if name in planned.fault.processes}
        if planned.fault.processes
        else dict(status.processes)
        for status in await network.status()
        if status.name in planned.nodes
    }


async def _wait_for_restart(network: OpenNetwork, killed: Mapping[str, Mapping[str, int]], timeout: float) -> None:
    """Waits until new processes have replaced the killed ones, or `timeout` is over. A node's status does not change
    until its last process has ended."""

    def are_others(statuses: Sequence[NodeStatus]) -> bool:
        now = {status.name: status.processes for status in statuses}
        return all(now[name].get(process, pid) != pid for name, pids in killed.items() for process, pid in pids.items())

    await network.until(are_others, timeout=timeout)


async def _wait_for_new_blocks(network: OpenNetwork, highest: int, timeout: float) -> None:
    """Waits until all nodes have a block above `highest`.

    Raises:
        WaitTimeoutError: a node has no new block in time.
    """

    def have_one(statuses: Sequence[NodeStatus]) -> bool:
        return all((status.block or 0) > highest for status in statuses)

    if not await network.until(have_one, timeout=timeout):
        raise WaitTimeoutError(f"no new block after number {highest} on all nodes in {timeout:g} s")


# Writes a rehearsal as one HTML page.


_PROMISES: dict[Invariant, str] = {
    "blocks": "No height has two final blocks",
    "heights": "No final block has disappeared",
    "transactions": "Every transaction that a node acknowledged is in a block",
    "private": "The parties of private contracts have the same state, and nobody else has it",
    "validators": "All nodes count the same validators",
    "peers": "All nodes run and are connected to all peers",
    "clocks": "The nodes' clocks agree",
    "health": "No node reports another problem",
}


def page_of(network: Network, rehearsal: Rehearsal, again: str) -> str:
    """Returns the page; `again` is the command that repeats the rehearsal."""
    spec, rounds = network.spec, rehearsal.rounds
    about = (
        f"{len(network.nodes)} nodes, {spec.engine.kind} {spec.engine.version}, {spec.consensus.kind}; "
        f"{len(rounds)} rounds with seed {rehearsal.seed}, and {rehearsal.rate:g} transactions per second"
    )
    recovered = [(float(each.round), each.healed_after) for each in rounds if each.healed_after is not None]
    parts = [
        f"<p><strong>{escape(_verdict(rehearsal))}</strong></p>",
        f"<p>To repeat: <code>{escape(again)}</code></p>",
        chart("Seconds to recover, by round", [Curve("until all had a new block", recovered)], unit=""),
        _kinds(rounds),
        _promises(rounds, has_private=any(node.identity.tm_key for node in network.nodes)),
        *(f"<p>Skipped: {escape(reason)}</p>" for reason in rehearsal.left_out),
        _history(rounds),
        *(_violation(violation) for violation in rounds[-1].breaches),
    ]
    return page(f"Rehearsal of {spec.name}", about, parts)


def _verdict(rehearsal: Rehearsal) -> str:
    last = rehearsal.rounds[-1]
    if not rehearsal.ok:
        return f"Round {last.round} failed, and the network was left as it was: {last.fault}."
    return (
        f"Nothing was lost: all checks passed after each round, up to block {last.block} with {last.transactions} "
        "transactions."
    )


def _kinds(rounds: list[Round]) -> str:
    """Table of recovery times for each kind of fault."""
    rows = []
    for kind in dict.fromkeys(each.kind for each in rounds):
        of_kind = [each for each in rounds if each.kind == kind]
        took = [each.healed_after for each in of_kind if each.healed_after is not None]
        figures = [f"{median(took):.1f}", f"{max(took):.1f}"] if took else ["–", "–"]
        rows.append([kind, str(len(of_kind)), *figures])
    return table("Seconds to recover", ["fault", "rounds", "typical", "longest"], rows)


def _promises(rounds: list[Round], *, has_private: bool) -> str:
    broken = {violation.invariant for each in rounds for violation in each.breaches}
    rows = [
        [_PROMISES[name], "failed" if name in broken else "passed"]
        for name in INVARIANTS
        if has_private or name != "private"
    ]
    return table("Checks after each round", ["", ""], rows)


def _history(rounds: list[Round]) -> str:
    rows = [
        [
            f"{each.round}. {each.fault}",
            *("–" if value is None else f"{value:g}" for value in (each.healed_after, each.block, each.transactions)),
        ]
        for each in rounds
    ]
    return table("History", ["fault", "seconds to recover", "block", "transactions so far"], rows)


def _violation(violation: Violation) -> str:
    """Describes a violation, with each node's block hash."""
    hashes = "".join(f"<br>{escape(name)} has <code>{escape(found)}</code>" for name, found in violation.hashes.items())
    return f"<p>{escape(violation.invariant)}: {escape(violation.text)}{hashes}</p>"


# Sends a light load through all responding nodes, so that lost transactions are noticed.


_ANSWER_TIMEOUT = 2.0  # seconds
_VALUE = 42
"""Content of the private contracts."""


class BackgroundLoad:
    """Sends one transaction after the other, each through the next node.

    If gas is free, each transaction has its own account, so that it does not depend on a lost one. It is sent by the
    public URL, like users' transactions, as geth accepts transactions on its own socket until it ends. If gas is not
    free, or accounts need roles, the nodes' accounts send.
    """

    def __init__(self, network: OpenNetwork, rate: float, *, has_roles: bool = False) -> None:
        """`rate` is in transactions per second. `has_roles`: the network has account permissions."""
        self._network = network
        self._uses_new_keys = network.spec.gas_is_free and not has_roles
        as_user = partial(connect_as_user, network)
        self._connect: Callable[[Node], Awaitable[Rpc]] = as_user if self._uses_new_keys else network.connect
        self._pause = 1 / rate
        self._connections: dict[str, Rpc] = {}
        self._acknowledged: list[str] = []
        self._is_private_next = False

    def drain(self) -> list[str]:
        """Returns the hashes of transactions that nodes acknowledged since the last call."""
        taken, self._acknowledged = self._acknowledged, []
        return taken

    async def run(self) -> None:
        """Sends until it is cancelled."""
        sending: set[asyncio.Task[None]] = set()
        try:
            for node in itertools.cycle(self._network.plan.nodes):
                if len(sending) < len(self._network.plan.nodes):  # limits requests to nodes that do not answer
                    task = asyncio.create_task(self._send(node))
                    sending.add(task)
                    task.add_done_callback(sending.discard)
                await asyncio.sleep(self._pause)
        finally:
            for task in sending:
                task.cancel()
            await asyncio.gather(*sending, return_exceptions=True)
            for rpc in self._connections.values():
                await rpc.close()

    async def _send(self, node: Node) -> None:
        """Sends a transaction through a node, if it answers. Closes failed connections."""
        rpc = self._connections.pop(node.name, None)
        try:
            if rpc is None:
                rpc = await self._connect(node)
            self._acknowledged.append(await (self._sent_privately(rpc, node) or self._sent(rpc)))
            if self._connections.setdefault(node.name, rpc) is rpc:
                rpc = None
        except QuorumkitError:
            pass
        finally:
            if rpc is not None:
                await rpc.close()

    def _sent_privately(self, rpc: Rpc, node: Node) -> Awaitable[str] | None:
        """Returns every second transaction of a network that recovers private payloads after all faults."""
        support = self._network.spec.engine_profile.private_transactions
        parties = [
            each.identity.tm_key for each in self._network.plan.members if each is not node and each.identity.tm_key
        ]
        self._is_private_next = not self._is_private_next
        if not (self._is_private_next and self._uses_new_keys and support and support.takes_late_payloads):
            return None
        return self._create_private_contract(rpc, parties[0]) if parties else None

    async def _create_private_contract(self, rpc: Rpc, party: str) -> str:
        key, chain_id = AccountKey.fresh(), self._network.spec.chain_id
        request = {
            "from": key.account,
            "nonce": "0x0",
            "gas": hex(DEPLOY_GAS),
            "data": storage_contract().deploy_data(_VALUE),
            "privateFor": [party],
        }
        answer = await rpc.call("eth_fillTransaction", request, timeout=_ANSWER_TIMEOUT)
        with expecting("eth_fillTransaction"):
            to, data = (bytes.fromhex(answer["tx"][name][2:]) for name in ("to", "input"))
            one = Transaction(chain_id, 0, int(answer["tx"]["gas"], 16), to, 0, data, gas_price=0)
        return str(await rpc.call("eth_sendRawTransaction", sign(one, key).raw, timeout=_ANSWER_TIMEOUT))

    async def _sent(self, rpc: Rpc) -> str:
        if self._uses_new_keys:
            key = AccountKey.fresh()
            one = Transaction(self._network.spec.chain_id, 0, TRANSFER_GAS, key.address, 0, b"", gas_price=0)
            return str(await rpc.call("eth_sendRawTransaction", sign(one, key).raw, timeout=_ANSWER_TIMEOUT))
        account = await own_account(rpc)
        transaction = {"from": account, "to": account, "gas": hex(TRANSFER_GAS)}
        return str(await rpc.call("eth_sendTransaction", transaction, timeout=_ANSWER_TIMEOUT))
