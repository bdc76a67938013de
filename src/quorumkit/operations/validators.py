"""Shows validators, and votes them in and out.

Candidates are voted on one after the other, each with only as many votes as needed. The next vote starts when the
change is in effect and blocks continue. If a vote fails or is interrupted, the votes cast are withdrawn. After a kill,
the same command finishes the vote, and the opposite command undoes it.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Collection, Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from typing import Any

from quorumkit.engines.base import Validator, ValidatorSet, Vote
from quorumkit.errors import NodeError, NotRunningError, QuorumkitError, RpcError, UsageError, WaitTimeoutError
from quorumkit.ethereum.accounts import TRANSFER_GAS
from quorumkit.ethereum.hashing import checksum_address
from quorumkit.ethereum.rpc import Rpc, expecting
from quorumkit.model.consensus import consensus_of
from quorumkit.model.members import NO_ACCOUNT
from quorumkit.model.network import Network, Node, role_of
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.spec import NetworkSpec
from quorumkit.operations.admission import keep_as_observer
from quorumkit.operations.bootstrap import reported_identity
from quorumkit.operations.network import find_node
from quorumkit.operations.senders import choose_sender
from quorumkit.platforms.handle import Nodes
from quorumkit.platforms.ports import container_endpoints
from quorumkit.platforms.remote import RemoteNodes
from quorumkit.util.reporting import Progress

_VOTE_TIMEOUT, _PERIODS_WITHIN = 3.0, 1.0
"""Seconds, and block periods per validator, to wait for a vote to appear in a block before another validator is asked.
With some consensus kinds a vote appears only in the next block that its voter proposes."""

_NEXT_BLOCKS_TIMEOUT = 15.0
"""Seconds, plus five block periods, in which further blocks must appear."""

_FURTHER_BLOCKS = 3
"""Blocks to wait for after a change: it may take effect only two blocks later."""
_PROPOSE = "node_propose"
_ON_THE_WAY = frozenset({"starting", "waiting", "syncing", "restarting"})
"""States of a node that will soon run without help."""
_RETRY_DELAY = 1.0  # seconds
_DOWN = frozenset({"stopped", "exchanging", "admitting", "failed", "removed"})
"""States of a node that takes no part in consensus."""
START_VALIDATORS = "see `quorumkit status`, and start the stopped validators"
WITNESSED = 20
"""How many recent blocks show whether a validator runs whose node is unknown here."""


@dataclass(frozen=True)
class Change:
    """The outcome of the vote on one candidate."""

    node: str
    validates: bool
    changed: bool
    """Whether the vote changed anything."""
    block: int
    """First known block with the result."""
    voters: tuple[str, ...] = ()
    """Nodes that voted; empty if another command made the change."""

    @property
    def outcome(self) -> str:
        """Describes the result."""
        if not self.changed:
            return f"{self.node}: {'is already a validator' if self.validates else 'is not a validator'}"
        what = "validator" if self.validates else "no longer a validator"
        votes = f", by the votes of {', '.join(self.voters)}" if self.voters else ""
        return f"{self.node}: {what} as of block {self.block}{votes}"

    def to_json(self) -> dict[str, Any]:
        return asdict(self)


def vote_timeout(network: Network) -> float:
    """Default time limit of a vote, in seconds. With some consensus kinds each validator votes only in the next block
    that it proposes."""
    return 30.0 + 3.0 * network.spec.consensus.period * (network.spec.nodes.total + 2)


async def preview_change(
    network: Nodes, candidates: Sequence[Candidate], *, admits: bool, force: bool = False
) -> tuple[ValidatorOverview, ValidatorOverview]:
    """Returns the current validators, and those after the change. Changes nothing.

    Raises:
        NodeError: the change cannot succeed; or blocks would stop, or fewer validators could fail than now, which
            `force` allows.
        NotRunningError, RpcError: see `load_validators`.
    """
    before = await load_validators(network, blocks=WITNESSED)
    after = before
    for candidate in candidates:
        if (candidate.address in after.chain.addresses) == admits:
            continue
        which = "added" if admits else "removed"
        if not admits and len(after.chain.validators) == 1:
            raise NodeError(f"{candidate.name} is the last validator; without it no blocks are made")
        if reason := _missing_votes(after, candidate, admits=admits) or halt_reason(after):
            raise NodeError(f"{candidate.name} is not {which}: {reason}", hint=START_VALIDATORS)
        if reason := _size_limit(after, admits=admits):
            hint = (
                "remove a validator first" if admits else "add another validator first: quorumkit validators add NODE"
            )
            raise NodeError(f"{candidate.name} is not {which}: {reason}", hint=hint)
        reason = None if force else risk(after, candidate, admits=admits)
        if reason is not None:
            comes = admits and before.states.get(candidate.name) in _ON_THE_WAY
            wait = "try again when `quorumkit status` shows it running; " if comes else ""
            raise NodeError(f"{candidate.name} is not {which}: {reason}", hint=f"{wait}--force skips this check")
        after = after.changed(candidate, admits=admits)
    return before, after


async def change_validators(
    network: Nodes,
    candidates: Sequence[Candidate],
    progress: Progress,
    *,
    admits: bool,
    force: bool = False,
    timeout: float | None = None,
    stay: bool = True,
) -> list[Change]:
    """Votes all candidates in, or out. Returns when the change is in effect and blocks continue. `timeout` is in
    seconds, for each candidate. Nodes that are voted out continue as observers. With raft, they are therefore added
    to the cluster again, unless `stay` is False.

    Raises:
        NodeError: see `preview_change`; or the validators here are not enough, or not allowed, to decide.
        WaitTimeoutError: the change did not take effect in time, or no blocks followed it.
        NotRunningError, RpcError: see `load_validators`.
    """
    distinct = list({candidate.address: candidate for candidate in candidates}.values())
    before, _ = await preview_change(network, distinct, admits=admits, force=force)
    changes: list[Change] = []
    for candidate in distinct:
        if changes:  # others may have changed the validators meanwhile
            before, _ = await preview_change(network, [candidate], admits=admits, force=force)
        ballot = _Ballot(network, before, candidate, admits=admits, progress=progress)
        changes.append(change := await ballot.hold(timeout or vote_timeout(network.plan)))
        is_out = change.changed or before.states.get(candidate.name) == "removed"  # such as by a killed command
        if stay and not admits and is_out and candidate.name in [node.name for node in network.plan.members]:
            with contextlib.suppress(NotRunningError):  # its status says how it can return
                await keep_as_observer(network, candidate.name, progress)
    return changes


class _Ballot:
    """Vote on one candidate: asks validators to vote until the chain has decided."""

    def __init__(
        self,
        network: Nodes,
        validator_overview: ValidatorOverview,
        candidate: Candidate,
        *,
        admits: bool,
        progress: Progress,
    ) -> None:
        self._network = network
        self._validator_overview = validator_overview
        self._candidate = candidate
        self._admits = admits
        self._progress = progress
        self._asked: dict[str, float] = {}
        """When each node was last asked to vote, by its address."""
        self._refused: dict[str, str] = {}
        """Why nodes did not vote, by their address."""
        consensus = network.plan.spec.consensus
        self._on_demand = consensus_of(consensus.kind).blocks_on_demand(consensus)
        turns = len(validator_overview.chain.validators) + 2
        self._vote_counts_timeout = _VOTE_TIMEOUT + _PERIODS_WITHIN * consensus.period * turns
        self._further_blocks_timeout = _NEXT_BLOCKS_TIMEOUT + 5.0 * consensus.period
        self._what = f"{candidate.name} {'in' if admits else 'out'}"

    async def hold(self, timeout: float) -> Change:
        candidate, chain = self._candidate, self._validator_overview.chain
        if (candidate.address in chain.addresses) == self._admits:
            # A killed command may have left votes for or against the candidate.
            await self._withdraw(self._validator_overview.running)
            return Change(candidate.name, self._admits, changed=False, block=chain.block)
        try:
            block = await self._wait_for_decision(timeout)
        except asyncio.CancelledError:  # Ctrl-C
            self._progress("interrupted: withdrawing the votes")
            raise
        except QuorumkitError:
            # Another command may have just made the change, so that no more votes for it are possible.
            chain = await ask_any(self._network, self._witnesses)
            if (candidate.address in chain.addresses) != self._admits:
                raise
            block = chain.block
        finally:
            await self._withdraw([*self._asked])
        await self._wait_for_further_blocks(block)
        voters = tuple(
            self._validator_overview.name_of(address) for address in self._asked if address not in self._refused
        )
        return Change(candidate.name, self._admits, changed=True, block=block, voters=voters)

    async def _wait_for_decision(self, timeout: float) -> int:
        """Returns a block at which the change is in effect.

        Raises:
            WaitTimeoutError: the vote took too long.
            NodeError: see `_ask`.
        """
        try:
            async with asyncio.timeout(timeout):
                return await self._decided()
        except TimeoutError:
            votes = self._validator_overview.chain.needed
            raise WaitTimeoutError(
                f"{self._candidate.name}: not voted {'in' if self._admits else 'out'} after {timeout:g} s; a change "
                f"needs {votes} votes, and {len(self._asked) - len(self._refused)} were cast from here",
                hint="the votes were withdrawn. If other operators run validators, run this command on their side at "
                "the same time, with a longer --timeout",
            ) from None

    async def _decided(self) -> int:
        """Asks for votes at each new block; returns the block at which the change is in effect."""
        async with contextlib.aclosing(self._heads()) as heads:
            async for _ in heads:
                chain = await ask_any(self._network, self._witnesses)
                if (self._candidate.address in chain.addresses) == self._admits:
                    return chain.block
                votes = chain.voters_for(self._candidate.address, admits=self._admits)
                self._progress(f"voting {self._what}", len(votes), chain.needed)
                await self._ask(chain, votes)
        raise RpcError("no node reports new blocks any more")

    async def _ask(self, chain: ValidatorSet, votes: frozenset[str]) -> None:
        """Asks validators for the missing votes.

        Raises:
            NodeError: not enough validators can vote.
        """
        while True:
            now = asyncio.get_running_loop().time()
            recent = {address for address, when in self._asked.items() if now - when < self._vote_counts_timeout}
            expected = votes | (recent - self._refused.keys())
            missing = chain.needed - len(expected)
            if missing <= 0 and expected - votes:
                return
            # All votes are cast but without effect, such as after another change in the same block: repeat one vote.
            passed_over = recent if missing <= 0 else expected
            missing = max(1, missing)
            free = [
                one
                for one in self._validator_overview.running
                if one in chain.addresses
                and one in self._validator_overview.names
                and one not in {*passed_over, *self._refused}
            ]
            elsewhere = chain.addresses - self._validator_overview.names.keys() - votes
            if chain.needed > len(expected) + len(free) + len(elsewhere):
                can, reasons = len(expected) + len(free), [*self._refused.values()]
                raise NodeError(
                    f"{self._candidate.name}: a change needs {chain.needed} votes, but only {can} of "
                    f"{len(chain.addresses)} validators can vote{f': {reasons[0]}' if reasons else ''}",
                    hint=None if reasons else START_VALIDATORS,
                )
            # Ask the candidate itself last, and before it the validators whose votes had no effect.
            free.sort(key=lambda one: (one == self._candidate.address, self._asked.get(one, 0.0)))
            if not free:
                return
            if all(await asyncio.gather(*map(self._vote, free[:missing]))):
                return

    async def _vote(self, address: str) -> bool:
        """Asks one validator to vote. Returns whether it did."""
        name = self._validator_overview.names[address]
        self._asked[address] = asyncio.get_running_loop().time()
        try:
            await self._propose(name, self._admits)
        except QuorumkitError as error:
            self._refused[address] = error.message
            return False
        return True

    async def _withdraw(self, addresses: Sequence[str]) -> None:
        """Withdraws votes. With some consensus kinds, old votes would otherwise count at the next change."""
        names = [
            self._validator_overview.names[address]
            for address in addresses
            if address in self._validator_overview.names
        ]
        await asyncio.gather(*(self._propose(name, None) for name in names), return_exceptions=True)

    async def _propose(self, name: str, admits: bool | None) -> None:
        candidate = self._candidate
        await self._network.call(name, _PROPOSE, name, candidate.address, dict(candidate.keys), admits)

    async def _wait_for_further_blocks(self, block: int) -> None:
        """Waits for further blocks after a change.

        Raises:
            WaitTimeoutError: too few blocks followed.
        """
        wanted = block + _FURTHER_BLOCKS
        self._progress(f"{self._what} since block {block}: waiting for further blocks")
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self._further_blocks_timeout), contextlib.aclosing(self._heads()) as heads:
                async for head in heads:
                    if head >= wanted:
                        return
        raise WaitTimeoutError(
            f"{self._candidate.name}: voted {self._what.split()[-1]} at block {block}, but fewer than "
            f"{_FURTHER_BLOCKS} blocks followed in {self._further_blocks_timeout:g} s",
            hint="see `quorumkit status`: blocks need more running validators",
        )

    @property
    def _witnesses(self) -> list[str]:
        """Running nodes to ask for the chain's state; the candidate last."""
        running = [name for name, state in self._validator_overview.states.items() if state == "running"]
        return sorted(running, key=self._candidate.name.__eq__)

    async def _heads(self) -> AsyncGenerator[int]:
        """Yields new heights from any running node, and repeats the last one after a second without a new block."""
        nodes = {node.name: node for node in self._network.plan.nodes}
        while True:
            for name in self._witnesses:
                with contextlib.suppress(RpcError, NotRunningError):
                    async with (
                        await self._network.connect(nodes[name]) as rpc,
                        contextlib.aclosing(rpc.heads()) as heads,
                    ):
                        last = -1
                        async for number in heads:
                            if self._on_demand and number == last:
                                await _nudge(rpc, name)
                            last = number
                            yield number
            await asyncio.sleep(_RETRY_DELAY)


async def _nudge(rpc: Rpc, name: str) -> None:
    """Sends an empty transaction, for consensus kinds that make blocks only on demand."""
    with contextlib.suppress(RpcError):
        sender = await choose_sender({name: rpc}, name)
        await sender.send(to=sender.address, data="0x", gas=TRANSFER_GAS)


# Votes out validators before a scale-down removes the last nodes. The Helm chart's hook uses it; `members.remove_node`
# removes single nodes.


async def vote_out_last_nodes(
    nodes: RemoteNodes, spec: NetworkSpec, names: Sequence[str], progress: Progress
) -> list[Change]:
    """Votes out the validators among these nodes, the last node first.

    Raises:
        NodeError: blocks might stop without them; or a node that may be a validator does not answer.
        QuorumkitError: see `change_validators`.
    """
    found = await nodes.look()
    if all(name in found and found[name].role == "observer" for name in names):
        return []  # no votes or keys are needed
    known = {name: status for name, status in found.items() if status.account}
    planned = tuple(_node(spec, status) for status in known.values())
    nodes.plan = Network(spec, planned, genesis={}, genesis_validators=())
    validator_overview = await load_validators(nodes)
    silent = [name for name in names if name not in known]
    unnamed = validator_overview.chain.addresses - validator_overview.names.keys()
    if silent and unnamed:
        raise NodeError(
            f"{silent[0]} does not answer, but may be the validator {validator_overview.name_of(min(unnamed))}",
            hint="wait until it runs, or vote that address out, and try again",
        )
    candidates = [candidate_of(nodes.plan, name, admits=False) for name in reversed(names) if name in known]
    validators_to_remove = [one for one in candidates if one.address in validator_overview.chain.addresses]
    if not validators_to_remove:
        return []
    await _check(nodes, validators_to_remove)
    return await change_validators(nodes, validators_to_remove, progress, admits=False, stay=False)


async def _check(nodes: RemoteNodes, validators_to_remove: Sequence[Candidate]) -> None:
    """Checks the change, with a hint for users of the chart.

    Raises:
        NodeError: see `preview_change`.
    """
    try:
        await preview_change(nodes, validators_to_remove, admits=False)
    except NodeError as error:
        raise NodeError(error.message, hint="keep more nodes; or set force.scaleDown=true to skip the vote") from None


def _node(spec: NetworkSpec, status: NodeStatus) -> Node:
    """Builds a node with the fields that a vote needs. `RemoteNodes` knows its address."""
    endpoints = container_endpoints(spec, status.name, rpc_url=status.rpc_url, rpc_names=())
    return Node(status.ordinal, role_of(status.ordinal, spec), reported_identity(status), endpoints)


# Shows the validators, and judges whether blocks would continue after a change: `quorumkit validators`.


LAST_BLOCKS = 100
"""Number of blocks for which `quorumkit validators` counts proposals and signatures."""


@dataclass(frozen=True)
class Candidate:
    """Node or address to vote on."""

    name: str
    """The node's name, or its address if the node is unknown here."""
    address: str
    """See `engines.base`."""
    keys: Mapping[str, str] = field(default_factory=dict, hash=False)
    """Further public keys of the node, by name."""


@dataclass(frozen=True)
class ValidatorOverview:
    """Validators on the chain, and states of this network's nodes."""

    consensus: str
    chain: ValidatorSet
    names: Mapping[str, str]
    """Names of all nodes, by address."""
    states: Mapping[str, str]
    """States of all nodes, by name."""

    def name_of(self, address: str) -> str:
        """Returns the name of the node with this address, or the address if the node is unknown."""
        return self.names.get(address) or checksum_address(address[2:])

    def runs(self, address: str) -> bool:
        """Whether a validator is running. For unknown nodes, recent blocks show it."""
        if address in self.names:
            return self.states[self.names[address]] == "running"
        return any(one.address == address and (one.signed or one.proposed) for one in self.chain.validators)

    @property
    def running(self) -> list[str]:
        """Addresses of the running validators."""
        return [one.address for one in self.chain.validators if self.runs(one.address)]

    @property
    def quorum(self) -> int:
        """How many validators must run for blocks to continue."""
        return consensus_of(self.consensus).quorum(len(self.chain.validators))

    @property
    def tolerated(self) -> int:
        """How many validators may fail."""
        return consensus_of(self.consensus).tolerated_faults(len(self.chain.validators))

    @property
    def pending_votes(self) -> dict[tuple[str, bool], list[str]]:
        """Names of the voters for each pending change: a candidate, and whether it is to become a validator."""
        pending_votes: dict[tuple[str, bool], list[str]] = {}
        for vote in self.chain.votes:
            pending_votes.setdefault((self.name_of(vote.candidate), vote.admits), []).append(self.name_of(vote.voter))
        return {wish: sorted(voters, key=in_order) for wish, voters in pending_votes.items()}

    def changed(self, candidate: Candidate, *, admits: bool) -> ValidatorOverview:
        """Returns the overview after a change."""
        others = tuple(one for one in self.chain.validators if one.address != candidate.address)
        added = (Validator(candidate.address),) if admits else ()
        return replace(self, chain=replace(self.chain, validators=(*others, *added)))

    def to_json(self) -> dict[str, Any]:
        return {
            "consensus": self.consensus,
            "block": self.chain.block,
            "validators": [
                {
                    "node": self.names.get(one.address),
                    "address": checksum_address(one.address[2:]),
                    "running": self.runs(one.address),
                    "since": one.since,
                    "proposed": one.proposed,
                    "signed": one.signed,
                }
                for one in self.chain.validators
            ],
            "blocks": self.chain.blocks,
            "votes": [
                {"voter": self.name_of(vote.voter), "candidate": self.name_of(vote.candidate), "admits": vote.admits}
                for vote in self.chain.votes
            ],
            "votes_needed": self.chain.needed,
            "running": len(self.running),
            "quorum": self.quorum,
            "tolerated_faults": self.tolerated,
        }


def in_order(name: str) -> tuple[int, str]:
    """Sort key that puts node2 before node10."""
    return len(name), name


def risk(before: ValidatorOverview, candidate: Candidate, *, admits: bool) -> str | None:
    """Returns the reason if a change would probably harm the network; else None."""
    after = before.changed(candidate, admits=admits)
    count, runs = len(after.chain.validators), len(after.running)
    if admits and not before.runs(candidate.address):
        state = before.states.get(candidate.name, "not known here")
        return f"{candidate.name} is {state}, and a stopped validator counts against the quorum"
    if runs < after.quorum:
        return f"then {runs} of {count} validators would be running, but blocks need {after.quorum}"
    if after.tolerated < 1 <= before.tolerated:
        return f"with {count} validators none may fail; now {before.tolerated} may"
    return None


def halt_reason(overview: ValidatorOverview) -> str | None:
    """Returns the reason if too many validators are known to be down for any block; else None."""
    count = len(overview.chain.validators)
    up = sum(overview.states.get(overview.names.get(one, "")) not in _DOWN for one in overview.chain.addresses)
    return f"{up} of {count} validators are up, but blocks need {overview.quorum}" if up < overview.quorum else None


def _missing_votes(overview: ValidatorOverview, candidate: Candidate, *, admits: bool) -> str | None:
    """Returns the reason if a change cannot get enough votes, even if all other operators vote; else None."""
    chain = overview.chain
    voters = {*overview.running, *(chain.addresses - overview.names.keys())}
    voters |= chain.voters_for(candidate.address, admits=admits)
    if len(voters) >= chain.needed:
        return None
    return f"a change needs {chain.needed} votes, but only {len(voters)} of {len(chain.addresses)} validators can vote"


def _size_limit(overview: ValidatorOverview, *, admits: bool) -> str | None:
    """Returns the reason if the consensus kind allows no validator more, or no validator less; else None."""
    consensus, count = consensus_of(overview.consensus), len(overview.chain.validators)
    if admits and count == consensus.max_validators:
        return f"{consensus.kind} allows at most {count} validators"
    if not admits and count == consensus.protected_size:
        return f"with {count - 1} validators none may fail, so {consensus.kind} keeps at least {count}"
    return None


def replacement_obstacle(overview: ValidatorOverview, name: str, old: Collection[str]) -> str | None:
    """Returns the reason if the other validators cannot give the seat of the identities `old` to the node `name`, once
    that node runs with new keys; else None."""
    seated = [address for address, each in overview.names.items() if each == name and address not in old]
    newcomer = Candidate(name, seated[0] if seated else NO_ACCOUNT)
    lost = f"{name}'s old identity"
    overview = replace(
        overview,
        names={**overview.names, **dict.fromkeys(old, lost), newcomer.address: name},
        states={**overview.states, lost: "stopped", name: "running"},
    )
    if reason := halt_reason(overview):
        return reason
    if not old or newcomer.address in overview.chain.addresses:
        return None
    return (
        _missing_votes(overview, newcomer, admits=True)
        or _size_limit(overview, admits=True)
        or risk(overview, newcomer, admits=True)
    )


def candidate_of(network: Network, name: str, *, admits: bool) -> Candidate:
    """Finds a candidate by name, number or address. The address works even if the node is gone.

    Raises:
        UsageError: there is no such node.
    """
    consensus = consensus_of(network.spec.consensus.kind)
    addresses = {consensus.validator_address(node.identity).lower(): node.name for node in network.nodes}
    if name.lower().startswith("0x") and len(name) == 42:
        if name.lower() not in addresses:
            if admits:
                raise UsageError(f"{name}: not a node of {network.spec.name}", hint="name a running node")
            return Candidate(checksum_address(name[2:].lower()), name.lower())
        name = addresses[name.lower()]
    node = find_node(network, name)
    address = consensus.validator_address(node.identity).lower()
    if address == NO_ACCOUNT:
        raise UsageError(
            f"{node.name}: its record is lost, and with it its validator address",
            hint="`quorumkit validators` lists it without a name: remove it by its address, 0x…",
        )
    if admits and node.ordinal in network.spec.nodes.denied:
        raise UsageError(
            f"{node.name} is denied: no other node would receive its votes", hint=f"quorumkit members allow {node.name}"
        )
    return Candidate(node.name, address, dict(node.identity.further_keys))


async def load_validators(network: Nodes, *, blocks: int = 0) -> ValidatorOverview:
    """Loads the validators and pending votes from all running nodes, as some votes are not in a block yet. Also counts
    proposals and signatures of the last `blocks` blocks.

    Raises:
        NotRunningError: no node runs.
        RpcError: no node answers.
    """
    consensus = consensus_of(network.plan.spec.consensus.kind)
    statuses = await network.status()
    started = [status.name for status in statuses if status.started]
    if not started:
        raise NotRunningError(f"{network.plan.spec.name}: no node runs", hint="start it: quorumkit up")
    answers = await asyncio.gather(*(ask(network, name) for name in started), return_exceptions=True)
    sets = {name: answer for name, answer in zip(started, answers, strict=True) if isinstance(answer, ValidatorSet)}
    if not sets:
        raise next(answer for answer in answers if isinstance(answer, BaseException))
    if blocks:
        best = max(sets, key=lambda name: sets[name].block)
        sets[best] = await ask(network, best, blocks=blocks)
    names = {consensus.validator_address(node.identity).lower(): node.name for node in network.plan.nodes}
    return overview_from(network.plan.spec.consensus.kind, sets, statuses, names)


def overview_from(
    consensus: str, sets: Mapping[str, ValidatorSet], statuses: Sequence[NodeStatus], names: Mapping[str, str]
) -> ValidatorOverview:
    """Combines the nodes' answers: the validators of the node with the highest block, and the votes known to all.
    `names` as in `ValidatorOverview`."""
    chain = max(sets.values(), key=lambda each: each.block)
    return ValidatorOverview(
        consensus=consensus,
        chain=replace(chain, votes=_pending(chain, [vote for each in sets.values() for vote in each.votes])),
        names=names,
        states={status.name: status.state for status in statuses},
    )


async def ask(network: Nodes, name: str, *, blocks: int = 0) -> ValidatorSet:
    """Asks one node for the validators.

    Raises:
        RpcError, NotRunningError: the node does not answer.
    """
    answer = await network.call(name, "node_validators", name, blocks)
    with expecting(f"{name}: node_validators"):
        return ValidatorSet.from_json(answer)


async def ask_any(network: Nodes, names: Sequence[str]) -> ValidatorSet:
    """Asks the nodes in turn for the validators, and returns the first answer.

    Raises:
        QuorumkitError: no node answers.
    """
    failure: QuorumkitError = RpcError("no running node to ask for the validators")
    for name in names:
        try:
            return await ask(network, name)
        except QuorumkitError as error:
            failure = error
    raise failure


def _pending(chain: ValidatorSet, votes: Sequence[Vote]) -> tuple[Vote, ...]:
    """Returns the votes that are still open. Nodes at an earlier block may report votes that are settled by now."""
    return tuple(
        vote
        for vote in dict.fromkeys([*chain.votes, *votes])
        if vote.voter in chain.addresses and vote.admits != (vote.candidate in chain.addresses)
    )
