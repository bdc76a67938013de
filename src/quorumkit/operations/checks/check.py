"""Checks that a network is consistent: one chain, nothing lost, peers, clocks."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import json
import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from typing import Any, get_args

from quorumkit.errors import NodeError, RpcError
from quorumkit.ethereum.rpc import Rpc, expecting, quantity
from quorumkit.model.consensus import consensus_of
from quorumkit.model.health import (
    BLOCKED,
    NOT_READY,
    PEERS_MISSING,
    PRIVATE,
    causes_in,
    label_of,
    problems_in,
)
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.problems import KINDS, Invariant
from quorumkit.operations.other_chains import OtherChains, compare_with_others, connect_back
from quorumkit.operations.privacy.private_contracts import blocked_contracts, can_change_parties, counted, listed
from quorumkit.operations.verify import PrivateVerification, verify_private
from quorumkit.platforms.handle import Connections
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.files import private_directory, to_json, write_atomic
from quorumkit.util.reporting import Progress
from quorumkit.util.tasks import poll

TIMEOUT = 10.0
"""Seconds to wait for problems that may pass, such as a missing peer."""

_ANSWER_TIMEOUT = 5.0
_RETRY_DELAY = 0.5
_WATCH_INTERVAL = 2.0
_CLOCKS_INTERVAL = 60.0  # seconds
_PORTS_INTERVAL = 600.0  # seconds
_BATCH_SIZE = 200
_NAMED = 3
_PRIVATE_VALUE = 42
_PRIVATE_TIMEOUT = 30.0  # seconds


@dataclass
class Checked:
    """Result of a check; field names are those of `check --json`."""

    block: int | None = None
    """Height up to which all responding nodes have the same final blocks."""
    hash: str | None = None
    nodes: dict[str, int | None] = field(default_factory=dict)
    """Last final block of each node; None if a node does not answer."""
    transactions: int | None = None
    """Number of acknowledged transactions in blocks; None if none were listed."""
    breaches: list[Violation] = field(default_factory=list)
    others: OtherChains | None = None
    """The comparison with other operators' nodes; None in a directory with all nodes."""
    warnings: list[str] = field(default_factory=list)
    """The nodes' problems with which all still works."""

    @property
    def ok(self) -> bool:
        return not self.breaches

    @property
    def is_broken(self) -> bool:
        """Whether a violation can never pass, such as a fork."""
        return any(violation.for_good for violation in self.breaches)

    def to_json(self) -> dict[str, Any]:
        return {
            "ok": self.ok,
            "block": self.block,
            "hash": self.hash,
            "nodes": self.nodes,
            "transactions": self.transactions,
            "breaches": [violation.to_json() for violation in self.breaches],
            **({"others": asdict(self.others)} if self.others else {}),
            **({"warnings": self.warnings} if self.warnings else {}),
        }


@dataclass
class _Noted:
    """Final blocks seen at earlier checks of the chain with this genesis."""

    genesis: str = ""
    block: int = 0
    hash: str = ""
    nodes: dict[str, int] = field(default_factory=dict)
    """Last final block of each node."""


class Checker:
    """Checks one network repeatedly. Records final blocks in the network directory, to notice if one disappears."""

    def __init__(self, network: OpenNetwork, transactions: Iterable[str] = ()) -> None:
        """`transactions` are the hashes of acknowledged transactions."""
        self._network = network
        self._path = network.directory.last_check
        self._awaited = dict.fromkeys(transactions)
        self._found: int | None = 0 if self._awaited else None
        self._noted = self._read()
        self._clocks: Violation | None = None
        self._clocks_at = float("-inf")
        self._ports_at = self._probed_at = float("-inf")
        self._untried: str | None = None
        self._private_is_checked = False

    def acknowledged(self, transactions: Iterable[str]) -> None:
        """Adds hashes of acknowledged transactions."""
        self._awaited |= dict.fromkeys(transactions)
        self._found = self._found or 0

    async def check(self, progress: Progress, timeout: float = TIMEOUT) -> Checked:
        """Repeats the check until it passes, finds a permanent violation, or `timeout` seconds are over.

        Raises:
            NotRunningError: the network does not run.
        """
        deadline = time.monotonic() + timeout
        checks = poll(self.look, every=_RETRY_DELAY)
        while not ((checked := await anext(checks)).ok or checked.is_broken or time.monotonic() >= deadline):
            progress(f"checking: {checked.breaches[0].text}")
        return checked

    async def watch(self) -> AsyncGenerator[Checked]:
        """Repeats the check and yields each result; ends after a permanent violation."""
        async for checked in poll(self.look, every=_WATCH_INTERVAL):
            yield checked
            if checked.is_broken:
                return

    async def look(self) -> Checked:
        """Checks everything once.

        Raises:
            NotRunningError: the network does not run.
        """
        await self._network.require_running()
        untried, _ = await asyncio.gather(self._try_ports(), self._probe())
        checked = Checked(nodes=dict.fromkeys(self._network.own), transactions=self._found)
        async with self._network.connections() as found:
            connections = found.answers
            statuses, _ = await asyncio.gather(self._network.status(), self._look_at_blocks(checked, found))
            if self._awaited and connections:
                await self._look_for_transactions(checked, connections)
            if not self._network.controls_all:
                await self._look_at_others(checked, untried)
            checked.breaches += peers_missing(statuses)
            silent = {status.name for status in statuses if status.complete} - {
                name for name, final in checked.nodes.items() if final is not None
            }
            checked.breaches += [
                Violation("peers", f"{name}: its client does not answer", (name,)) for name in sorted(silent)
            ]
            checked.breaches += violations_in(statuses, whole=self._network.controls_all)
            problems = causes_in(statuses)
            checked.warnings = [f"{label_of(each)}: {problem}" for each, problem in problems if problem.warning]
            checked.breaches += filter(None, [validators_differ(statuses), await self._look_at_clocks(statuses)])
            if checked.ok:
                await self._look_at_private_state(checked, connections)
            # A node that the others refuse does not learn of their new keys, and would blame them.
            is_outdated = any(status.refusal for status in statuses)
            if can_change_parties(self._network.spec) and not is_outdated:
                ready = {status.name for status in statuses if status.ready} - silent  # the others are reported above
                asked = {name: rpc for name, rpc in connections.items() if name in ready}
                checked.breaches += await private_blocked(replace(found, answers=asked))
        return checked

    async def _look_at_blocks(self, checked: Checked, clients: Connections) -> None:
        """Checks that there is one chain, and that it still has all final blocks."""
        spec = self._network.spec
        newest = consensus_of(spec.consensus.kind).replaceable_blocks(spec.nodes.validators)

        async def final_of(name: str, rpc: Rpc) -> int:
            answer = await rpc.call("eth_blockNumber", timeout=_ANSWER_TIMEOUT)
            return max(0, quantity(answer, "eth_blockNumber", name) - newest)

        async def hash_at(name: str, height: int) -> str | None:
            if spec.genesis.first_block > max(height, 1):  # nodes differ in whether they have the old chain's history
                return spec.genesis.previous_hash or "0x"
            with expecting(f"{name}: eth_getBlockByNumber"):
                found = await clients.answers[name].call("eth_getBlockByNumber", hex(height), False)
                return str(found["hash"]) if found else None

        finals = (await clients.each(final_of)).answers
        checked.nodes |= finals
        if not finals:
            return
        try:
            fork = await find_fork(finals, hash_at)
            if fork is not None:
                checked.breaches.append(fork)
                return
            lowest, highest = min(finals, key=finals.__getitem__), max(finals, key=finals.__getitem__)
            checked.block, checked.hash = finals[lowest], await hash_at(lowest, finals[lowest])
            genesis = await hash_at(lowest, 0) or ""
            if self._noted.genesis != genesis:
                self._noted = _Noted(genesis)
            fallen = await self._fallen(finals, highest, hash_at)
            checked.breaches += fallen
            if not fallen:
                self._note(finals, finals[highest], await hash_at(highest, finals[highest]) or "")
        except RpcError as error:
            checked.breaches.append(Violation("blocks", f"not compared: {error.message}"))

    async def _probe(self) -> None:
        """Has the nodes probe their stores now. A node that does not answer is reported for that."""
        if time.monotonic() - self._probed_at > _PORTS_INTERVAL:
            self._probed_at = time.monotonic()
            await self._network.each(lambda name: self._network.call(name, "node_probe", name))

    async def _try_ports(self) -> str | None:
        """See `connect_back`. Runs rarely, as the node itself follows a port that was closed."""
        if not self._network.controls_all and time.monotonic() - self._ports_at > _PORTS_INTERVAL:
            self._ports_at, self._untried = time.monotonic(), await connect_back(self._network)
        return self._untried

    async def _look_at_others(self, checked: Checked, untried: str | None) -> None:
        """Compares a member's chain with the other members', and notes what a member cannot check."""
        others = checked.others = await compare_with_others(self._network)
        checked.breaches += [
            Violation(
                "blocks", f"{name} has decided another block at consensus height {height}", (name,), for_good=True
            )
            for name, height in others.different.items()
        ]
        if untried:
            others.not_checked.append(f"that this node's ports are open: {untried}")
        if self._network.tm_keys:
            others.not_checked.append("that only parties can read a private contract: that needs the others' nodes")

    async def _fallen(self, finals: Mapping[str, int], highest: str, hash_at: Callable[..., Any]) -> list[Violation]:
        """Finds blocks that were final at an earlier check and have disappeared."""
        noted = self._noted
        if finals[highest] >= noted.block:
            now = await hash_at(highest, noted.block)
            if noted.hash and now != noted.hash:
                text = f"block {noted.block} was final as {noted.hash}, and is another one now"
                return [Violation("heights", text, for_good=True, block=noted.block, hashes={highest: str(now)})]
        elif len(finals) == len(self._network.plan.members):
            text = f"block {noted.block} was final, and no node has more than {finals[highest]} now"
            return [Violation("heights", text, block=noted.block)]
        return [
            Violation("heights", f"{name} had block {before}, and is at {finals[name]} now", (name,), block=before)
            for name, before in noted.nodes.items()
            if name in finals and finals[name] < before
        ]

    async def _look_for_transactions(self, checked: Checked, connections: Mapping[str, Rpc]) -> None:
        """Looks for acknowledged transactions on the node with the most blocks. A found transaction is not checked
        again, as its block is final."""
        answering = {name: final for name, final in checked.nodes.items() if final is not None}
        if not answering:
            return
        name = max(answering, key=answering.__getitem__)

        async def is_in_block(hash_: str) -> bool:
            receipt = await connections[name].call("eth_getTransactionReceipt", hash_)
            with expecting(f"{name}: eth_getTransactionReceipt"):
                return receipt is not None and int(receipt["blockNumber"], 16) <= answering[name]

        left = list(self._awaited)
        with contextlib.suppress(RpcError):  # asked again at the next check
            for first in range(0, len(left), _BATCH_SIZE):
                some = left[first : first + _BATCH_SIZE]
                for hash_, found in zip(some, await asyncio.gather(*map(is_in_block, some)), strict=True):
                    if found:
                        del self._awaited[hash_]
                        self._found = (self._found or 0) + 1
        checked.transactions = self._found
        if self._awaited:
            missing = [*self._awaited]
            named = ", ".join(missing[:_NAMED]) + (" …" if len(missing) > _NAMED else "")
            text = f"{len(missing)} of {len(missing) + (self._found or 0)} acknowledged are in no final block: {named}"
            checked.breaches.append(Violation("transactions", text))

    async def _look_at_clocks(self, statuses: Sequence[NodeStatus]) -> Violation | None:
        """Compares the nodes' clocks. Runs rarely, as containers and pods need a command for each answer."""
        if time.monotonic() - self._clocks_at < _CLOCKS_INTERVAL:
            return self._clocks

        async def offset(name: str) -> tuple[float, float]:
            before = time.time()
            clock = float(await self._network.call(name, "supervisor_clock"))
            return clock - time.time(), clock - before

        found = await self._network.each(offset)
        for status in statuses:
            if status.ready and (error := found.errors.get(status.name)):
                return Violation("clocks", f"not compared: {error.message}", (status.name,))
        self._clocks = clocks_apart(found.answers)
        self._clocks_at = time.monotonic()
        return self._clocks

    async def _look_at_private_state(self, checked: Checked, connections: Mapping[str, Rpc]) -> None:
        """Checks private state with a private contract of two nodes. Runs once, when all other checks pass."""
        keys = self._network.tm_keys
        if self._private_is_checked or len(keys) < 2:
            return
        try:
            async with asyncio.timeout(_PRIVATE_TIMEOUT):
                found = await verify_private(connections, keys, _PRIVATE_VALUE, self._network.always_for)
                violation = private_not_kept(found)
        except (RpcError, TimeoutError) as error:  # a node failed meanwhile, which the next check reports
            violation = Violation("private", f"not checked: {getattr(error, 'message', 'no node answers')}")
        self._private_is_checked = violation is None
        checked.breaches += [violation] if violation else []

    def _read(self) -> _Noted:
        """Reads the recorded blocks; ignores a damaged file."""
        try:
            return _Noted(**json.loads(self._path.read_bytes()))
        except (OSError, ValueError, TypeError):
            return _Noted()

    def _note(self, finals: Mapping[str, int], block: int, hash_: str) -> None:
        noted = self._noted
        if block > noted.block:
            noted.block, noted.hash = block, hash_
        noted.nodes |= finals
        private_directory(self._path.parent)
        write_atomic(self._path, to_json(vars(noted)), durable=False)


# The invariants. These functions are pure, except for reading blocks.


INVARIANTS: tuple[Invariant, ...] = get_args(Invariant)

CLOCKS_APART = 5.0
"""Allowed difference between nodes' clocks, in seconds. Consensus tolerates more, but not certificates and logs."""

HashAt = Callable[[str, int], Awaitable[str | None]]
"""Returns the hash of a node's block at a height, or None."""


@dataclass(frozen=True)
class Violation:
    """Violated invariant."""

    invariant: Invariant
    text: str
    """Description with the nodes' names."""
    nodes: tuple[str, ...] = ()
    """Affected nodes; empty if all are."""
    for_good: bool = False
    """Whether the violation is permanent, so that waiting does not help."""
    block: int | None = None
    """Height of the affected block."""
    hashes: Mapping[str, str] = field(default_factory=dict)
    """Block hash at this height, by node."""

    def to_json(self) -> dict[str, Any]:
        return asdict(self)


async def find_fork(finals: Mapping[str, int], hash_at: HashAt) -> Violation | None:
    """Finds the first height at which two nodes have different final blocks. `finals` are the heights of the nodes'
    last final blocks.

    A block's hash commits to all earlier blocks. So comparing each node with the next higher one, at the lower node's
    last final block, compares all blocks of all nodes.
    """
    names = sorted(finals, key=lambda name: finals[name])
    for lower, higher in itertools.pairwise(names):
        at = finals[lower]
        if await hash_at(lower, at) == await hash_at(higher, at):
            continue
        same, differs = -1, at
        while differs - same > 1:
            middle = (same + differs) // 2
            if await hash_at(lower, middle) == await hash_at(higher, middle):
                same = middle
            else:
                differs = middle
        hashes = {name: await hash_at(name, differs) for name in names if finals[name] >= differs}
        return Violation(
            "blocks",
            f"two final blocks at height {differs}",
            for_good=True,
            block=differs,
            hashes={name: found for name, found in hashes.items() if found},
        )
    return None


def peers_missing(statuses: Sequence[NodeStatus]) -> list[Violation]:
    """Nodes that are not running with all their peers, unless their problems name the member that is absent."""
    named = {status.name for status, problem in problems_in(statuses) if problem.code in KINDS[PEERS_MISSING].hidden_by}
    waiting = {status.name for status, problem in problems_in(statuses) if problem.code == NOT_READY}
    explained = waiting - {status.name for status, problem in causes_in(statuses) if problem.code == NOT_READY}
    return [
        Violation("peers", status.line(label_of(status)), (status.name,), block=status.block)
        for status in statuses
        if not status.complete and status.state != "removed" and not (status.ready and status.name in named)
        if status.name not in explained
    ]


def validators_differ(statuses: Sequence[NodeStatus]) -> Violation | None:
    """Whether synced nodes count different numbers of validators."""
    counts = {status.name: status.figures.get("validators") for status in statuses if status.ready}
    known = {name: count for name, count in counts.items() if count is not None}
    if len(set(known.values())) <= 1:
        return None
    return Violation("validators", "; ".join(f"{name} counts {count} validators" for name, count in known.items()))


def clocks_apart(offsets: Mapping[str, tuple[float, float]]) -> Violation | None:
    """Whether two nodes' clocks differ too much. `offsets` are the minimum and maximum by which each clock is ahead of
    this machine's, in seconds; the range is the duration of the request."""
    if not offsets:
        return None
    slow = min(offsets, key=lambda name: offsets[name][1])
    fast = max(offsets, key=lambda name: offsets[name][0])
    apart = offsets[fast][0] - offsets[slow][1]
    if apart <= CLOCKS_APART:
        return None
    return Violation("clocks", f"the clock of {fast} is {apart:.1f} s ahead of that of {slow}", (fast, slow))


def violations_in(statuses: Sequence[NodeStatus], *, whole: bool = True) -> list[Violation]:
    """Returns the nodes' problems, except warnings and what `peers_missing` finds. In a `whole` network, the operator
    has removed nodes on purpose; a single member must learn that it was removed."""
    return [
        Violation(
            problem.kind.invariant,
            f"{label_of(status)}: {problem}",
            (status.name,),
            block=status.figures.get("private_block") if problem.code == PRIVATE else None,
        )
        for status, problem in causes_in(statuses)
        if not problem.warning
        and problem.code != BLOCKED  # `private_blocked` names the contracts, also for earlier releases
        and (not whole if status.state == "removed" else problem.code not in (NOT_READY, PEERS_MISSING))
    ]


async def private_blocked(clients: Connections) -> list[Violation]:
    """Finds private contracts that take no transactions, because one of their parties is no member any more."""
    try:
        blocked = await blocked_contracts(clients)
    except (NodeError, RpcError) as error:
        return [Violation("private", f"not checked for blocked contracts: {error.message}")]
    if not blocked:
        return []
    departed = dict.fromkeys(party for each in blocked for party in each.parties if party.membership != "member")
    text = (
        f"{counted(blocked)} blocked by {listed(departed)}: allow the party again, or use `private "
        "remove-party` or `replace-party`"
    )
    return [Violation("private", text, tuple(dict.fromkeys(name for each in blocked for name in each.nodes)))]


def private_not_kept(found: PrivateVerification) -> Violation | None:
    """Whether a node that is not a party can read a private contract, or a party cannot."""
    if found.ok:
        return None
    what = f"a private contract of {' and '.join(found.parties)}"
    unknown_peers = tuple(
        name
        for name in found.reads
        if name not in found.parties and (found.reads[name] is not None or found.payloads[name])
    )
    if unknown_peers:
        return Violation("private", f"{', '.join(unknown_peers)} can read {what}", unknown_peers, for_good=True)
    lacking = tuple(name for name in found.parties if found.reads[name] is None or not found.payloads[name])
    return Violation("private", f"{', '.join(lacking)} cannot read {what}", lacking)
