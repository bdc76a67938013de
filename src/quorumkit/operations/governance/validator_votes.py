"""Votes validators in and out: `quorumkit validators add` and `remove`.

Candidates are voted on one after the other, each with only as many votes as needed. Votes that wait for other operators
stay open. If a vote is refused or interrupted, the votes cast are withdrawn. After a kill, the same command finishes
the vote, and the opposite command undoes it.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncGenerator, Collection, Sequence
from dataclasses import asdict, dataclass
from typing import Any

from quorumkit.engines.base import ValidatorSet
from quorumkit.errors import NotRunningError, QuorumkitError, RpcError, WaitTimeoutError
from quorumkit.ethereum.accounts import TRANSFER_GAS
from quorumkit.ethereum.rpc import Rpc
from quorumkit.model.consensus import consensus_of
from quorumkit.model.decision_ids import ADD_VALIDATOR, CHANGE_KEY, REMOVE_VALIDATOR
from quorumkit.operations.admission import rejoin_member_list
from quorumkit.operations.governance.rules_votes import has_rules
from quorumkit.operations.governance.validators import Candidate, ValidatorOverview, preview_change
from quorumkit.operations.governance.voting import Decision, Motion, Tally, decide, short
from quorumkit.operations.senders import choose_sender
from quorumkit.operations.waiting import SYNC_TIMEOUT, wait_until_synced
from quorumkit.platforms.handle import Nodes
from quorumkit.util.reporting import Progress

_VOTE_TIMEOUT, _PERIODS_WITHIN = 3.0, 1.0
"""Seconds, and block periods per validator, to wait for a vote to appear in a block before another validator is asked.
With some consensus kinds a vote appears only in the next block that its voter proposes."""

_NEXT_BLOCKS_TIMEOUT = 15.0
"""Seconds, plus five block periods, in which further blocks must appear."""

_FURTHER_BLOCKS = 3
"""Blocks to wait for after a change: it may take effect only two blocks later."""
_RETRY_DELAY = 1.0  # seconds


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
    open: Decision | None = None
    """The decision, if it waits for other operators."""

    @property
    def outcome(self) -> str:
        """Describes the result."""
        if self.open:
            return f"{self.node}: the vote is open, and waits for {', '.join(self.open.missing)}"
        if not self.changed:
            return f"{self.node}: {'is already a validator' if self.validates else 'is not a validator'}"
        what = "validator" if self.validates else "no longer a validator"
        votes = f", by the votes of {', '.join(self.voters)}" if self.voters else ""
        return f"{self.node}: {what} as of block {self.block}{votes}"

    def to_json(self) -> dict[str, Any]:
        return asdict(self)


async def change_validators(
    nodes: Nodes,
    candidates: Sequence[Candidate],
    progress: Progress,
    *,
    admits: bool,
    force: bool = False,
    wait: bool = False,
    timeout: float | None = None,
    stay: bool = True,
) -> list[Change]:
    """Votes all candidates in, or out. Returns when each change is in effect and blocks continue, or, without `wait`,
    when it lacks only the votes of other operators. `timeout` is in seconds, for each candidate. Nodes that are voted
    out continue as observers. They therefore rejoin the member list, if there is one, unless `stay` is False.

    Raises:
        NodeError: see `preview_change` and `decide`.
        WaitTimeoutError: the change did not take effect in time, or no blocks followed it.
        NotRunningError, RpcError: see `load_validators`.
    """
    distinct = list({candidate.address: candidate for candidate in candidates}.values())
    before, _ = await preview_change(nodes, distinct, admits=admits, force=force)
    # With some consensus kinds each validator votes only in the next block that it proposes.
    timeout = timeout or 30.0 + 3.0 * nodes.spec.consensus.period * (len(nodes.members) + 2)
    changes: list[Change] = []
    for candidate in distinct:
        if changes:  # others may have changed the validators meanwhile
            before, _ = await preview_change(nodes, [candidate], admits=admits, force=force)
        motion = ValidatorMotion(nodes, before, candidate, admits=admits)
        changes.append(change := await _vote_on(nodes, motion, progress, wait=wait, timeout=timeout))
        is_out = change.changed or before.states.get(candidate.name) == "removed"  # such as by a killed command
        if stay and not admits and is_out and candidate.name in nodes.own:
            with contextlib.suppress(NotRunningError):  # its status says how it can return
                await keep_as_observer(nodes, candidate.name, progress)
    return changes


async def keep_as_observer(nodes: Nodes, name: str, progress: Progress) -> None:
    """Makes a node rejoin the member list, if there is one. Restarts it if it runs, and waits until it is in sync.

    Raises:
        QuorumkitError: the node program does not respond, or the node is not in sync in time.
    """
    if not await rejoin_member_list(nodes, name):
        return
    if any(status.name == name and status.state != "stopped" for status in await nodes.status()):
        await nodes.call(name, "node_restart", [name])
        await wait_until_synced(nodes, name, progress)


async def _vote_on(nodes: Nodes, motion: ValidatorMotion, progress: Progress, *, wait: bool, timeout: float) -> Change:
    """Holds the vote on one candidate."""
    name, admits = motion.candidate.label, motion.admits
    if motion.last_tally.passed:
        await motion.withdraw(motion.witnesses)  # a killed command may have left votes for or against the candidate
        return Change(name, admits, changed=False, block=motion.chain.block)
    try:
        async with asyncio.timeout(timeout):
            decision = await decide(motion, progress, wait=wait)
    except TimeoutError:
        decision = motion.decision(motion.last_tally)
        raise WaitTimeoutError(
            f"{name}: not voted {'in' if admits else 'out'} after {timeout:g} s; a change needs {decision.needed} "
            f"votes, and has {len(decision.approved)}",
            hint=f"the vote stays open: other operators run `votes approve {motion.id}`, and "
            f"`quorumkit votes decline {motion.id}` withdraws yours",
        ) from None
    except (asyncio.CancelledError, QuorumkitError) as error:
        progress(f"{'failed' if isinstance(error, QuorumkitError) else 'interrupted'}: withdrawing the votes")
        await motion.withdraw(motion.asked)
        raise
    block = motion.chain.block
    if not decision.passed:
        return Change(name, not admits, changed=False, block=block, voters=decision.voted, open=decision)
    await motion.withdraw(motion.asked)
    result = "has its new key" if motion.candidate.changes_key else f"is voted {'in' if admits else 'out'}"
    progress(f"{name} {result} since block {block}: waiting for further blocks")
    seconds = _NEXT_BLOCKS_TIMEOUT + 5.0 * nodes.spec.consensus.period
    if motion.candidate.changes_key:  # its node restarts with the key, and blocks pause if they need its vote
        seconds += SYNC_TIMEOUT
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(seconds), contextlib.aclosing(new_blocks(nodes, motion.witnesses)) as heads:
            async for head in heads:
                if head >= block + _FURTHER_BLOCKS:
                    return Change(name, admits, changed=True, block=block, voters=decision.voted)
    outcome, hint = f"voted {'in' if admits else 'out'}", "blocks need more running validators"
    if motion.candidate.changes_key:
        outcome, hint = "got its new key", f"the vote has passed, and blocks may wait until {name} signs with that key"
    raise WaitTimeoutError(
        f"{name}: {outcome} at block {block}, but fewer than {_FURTHER_BLOCKS} blocks followed in {seconds:g} s",
        hint=f"see `quorumkit status`: {hint}",
    )


class ValidatorMotion(Motion):
    """A motion to make a candidate a validator, or to remove it."""

    kind = "validators"

    def __init__(self, nodes: Nodes, overview: ValidatorOverview, candidate: Candidate, *, admits: bool) -> None:
        self._key = candidate.keys.get(overview.chain.key_name or "") if admits else None
        name = overview.name_of(candidate.address) if candidate.address in overview.names else short(candidate.address)
        if candidate.changes_key:
            name, subject = f"{CHANGE_KEY}{name}-{short(self._key or '')}", f"give {name} the validator key {self._key}"
        elif admits:
            name, subject = ADD_VALIDATOR + name, f"make {candidate.label} a validator"
        else:
            name, subject = REMOVE_VALIDATOR + name, f"remove the validator {candidate.label}"
        super().__init__(name, subject, lambda voter: overview.aliases.get(voter, voter))
        self.patience = _VOTE_TIMEOUT + _PERIODS_WITHIN * nodes.spec.consensus.period * (
            len(overview.chain.addresses) + 2
        )
        self.candidate, self.admits = candidate, admits
        self.chain: ValidatorSet = overview.chain
        """The validators at the last tally."""
        self.asked: set[str] = set()
        self.witnesses = sorted(overview.witnesses, key=candidate.name.__eq__)
        """This operator's running nodes; the candidate last."""
        self._nodes, self._overview = nodes, overview

    @property
    def last_tally(self) -> Tally:
        chain, overview = self.chain, self._overview
        voters = {one: overview.names.get(one) or overview.name_of(one) for one in chain.addresses}
        approving = chain.voters_for(self.candidate.address, admits=self.admits, key=self._key)
        has_key = not self.candidate.changes_key or chain.key_of(self.candidate.address) == self._key
        return Tally(
            voters=[name for address, name in voters.items() if address not in overview.former],
            approved=[name for address, name in voters.items() if address in approving],
            needed=chain.needed,
            own=[name for name in self.witnesses if name in voters.values()],
            passed=(self.candidate.address in chain.addresses) == self.admits and has_key,
        )

    async def tally(self) -> Tally:
        failure: QuorumkitError = RpcError("no running node to ask for the validators")
        for name in self.witnesses:
            try:
                self.chain = await self._nodes.at(name).validators()
            except QuorumkitError as error:
                failure = error
            else:
                return self.last_tally
        raise failure

    async def tallies(self) -> AsyncGenerator[Tally]:
        yield await self.tally()
        async with contextlib.aclosing(new_blocks(self._nodes, self.witnesses)) as heads:
            async for _ in heads:
                yield await self.tally()

    async def approve(self, name: str) -> None:
        self.asked.add(name)
        await self._nodes.at(name).propose(self.candidate.address, self.candidate.keys, admits=self.admits)

    async def decline(self, tally: Tally) -> None:
        for error in (await self.withdraw([name for name in tally.own if name in tally.approved])).values():
            raise error

    async def withdraw(self, names: Collection[str]) -> dict[str, QuorumkitError]:
        """Withdraws the votes of these nodes, and returns the failures. With some consensus kinds, old votes would
        otherwise count at the next change."""
        nodes, address = self._nodes, self.candidate.address
        return (await nodes.each(lambda name: nodes.at(name).propose(address, {}, admits=None), names)).failures


async def new_blocks(nodes: Nodes, names: Sequence[str]) -> AsyncGenerator[int]:
    """Yields new heights from the first of these nodes that answers, and repeats the last one after a second without a
    new block. Causes blocks on a chain that makes none while it is idle."""
    consensus = nodes.spec.consensus
    on_demand = consensus_of(consensus.kind).blocks_on_demand(consensus)
    patience = 0.0 if on_demand else consensus.period + 0.5 if has_rules(nodes.spec) else float("inf")
    while True:
        for name in names:
            with contextlib.suppress(RpcError, NotRunningError):
                async with await nodes.connect(nodes.node(name)) as rpc, contextlib.aclosing(rpc.heads()) as heads:
                    last, since = -1, 0.0
                    async for number in heads:
                        if number != last:
                            last, since = number, time.monotonic()
                        elif time.monotonic() - since >= patience:
                            await _nudge(nodes, rpc, name)
                            since = time.monotonic()
                        yield number
        await asyncio.sleep(_RETRY_DELAY)


async def _nudge(nodes: Nodes, rpc: Rpc, name: str) -> None:
    """Sends a transaction that changes nothing."""
    try:
        sender = await choose_sender({name: rpc}, name)
        await sender.send(to=sender.address, data="0x", gas=TRANSFER_GAS)
    except RpcError:
        with contextlib.suppress(QuorumkitError):  # a validator without roles may still call the rules contract
            await nodes.at(name).change_rules("touch")
