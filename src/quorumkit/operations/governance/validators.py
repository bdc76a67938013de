"""Shows the validators, and judges whether blocks would continue after a change: `quorumkit validators`."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from quorumkit.engines.base import Validator, ValidatorSet, Vote
from quorumkit.errors import NodeError, NotRunningError, QuorumkitError, RpcError, UsageError
from quorumkit.ethereum.hashing import checksum_address
from quorumkit.model.consensus import consensus_of
from quorumkit.model.members import NO_ACCOUNT, Member
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.rules import ForkSupport
from quorumkit.model.seats import Seats
from quorumkit.model.values import account_address
from quorumkit.operations.governance.voting import in_order, old_account
from quorumkit.platforms.handle import Nodes

_ON_THE_WAY = frozenset({"starting", "waiting", "syncing", "restarting"})
"""States of a node that will soon run without help."""
_DOWN = frozenset({"stopped", "exchanging", "admitting", "failed", "removed"})
"""States of a node that takes no part in consensus."""
_IN_SYNC = 5  # blocks that another operator's node may lack
START_VALIDATORS = "see `quorumkit status`, and start the stopped validators"
WITNESSED = 20
"""Number of recent blocks of which another operator's validator must have signed one, besides answering now."""
_LATEST = 5
"""The same if the validator cannot be asked, so that only the blocks show whether it runs."""
_SEATS_TIMEOUT = 20.0  # seconds for a node to report the validators, before a command that stops nodes goes on without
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
    alias: str | None = None
    changes_key: bool = False
    """Whether the node is a validator, and the vote is on its new key."""

    @property
    def label(self) -> str:
        """The name to show to users."""
        return self.alias or self.name


@dataclass(frozen=True)
class ValidatorOverview:
    """Validators on the chain, and states of this network's nodes."""

    consensus: str
    chain: ValidatorSet
    names: Mapping[str, str]
    """Names of all members' nodes, by address."""
    states: Mapping[str, str]
    """States of this operator's nodes, by name."""
    aliases: Mapping[str, str] = field(default_factory=dict)
    """The names that users know, by node."""
    peer_states: Mapping[str, str] = field(default_factory=dict)
    """States of other operators' nodes, if they were asked."""
    signing: frozenset[str] = frozenset()
    """Addresses of the other operators' validators that sign now, if they were asked."""
    silent: frozenset[str] = frozenset()
    """Own nodes that report their own seat as absent."""
    outdated: frozenset[str] = frozenset()
    """This operator's nodes whose seat has another key than they sign with."""
    former: Mapping[str, str] = field(default_factory=dict)
    """Names of the members' nodes, by the addresses that they had before their present ones."""
    refused: frozenset[str] = frozenset()
    """This operator's nodes that the others refuse, as they run with keys that were replaced."""

    def name_of(self, address: str) -> str:
        """Returns the name to show for the member with this address, or the address if the member is unknown."""
        if address not in self.names and (owner := self.former.get(address)):
            return old_account(self.aliases.get(owner, owner))
        name = self.names.get(address) or checksum_address(address[2:])
        return self.aliases.get(name, name)

    def _id_of(self, address: str) -> str:
        """Like `name_of`, but always a text that commands accept."""
        return self.name_of(address) if address in self.names else checksum_address(address[2:])

    def is_own(self, address: str) -> bool:
        """Whether this operator controls the node with that address."""
        return self.names.get(address) in self.states

    def state_of(self, name: str) -> str | None:
        """Returns the state of any member's node, if it is known."""
        return self.states.get(name) or self.peer_states.get(name)

    @property
    def witnesses(self) -> list[str]:
        """This operator's running nodes."""
        return [name for name, state in self.states.items() if state == "running"]

    def runs(self, address: str) -> bool:
        """Whether a validator signs now, or a candidate would."""
        name = self.names.get(address, "")
        if name in self.states:
            return self.states[name] == "running" and name not in self.outdated | self.silent
        if address in self.chain.addresses:
            return address in self.signing
        return self.peer_states.get(name) == "running"

    def holder(self, address: str) -> str:
        """Returns the name that `seats` has for an address."""
        return self.names.get(address, address)

    @property
    def seats(self) -> Seats:
        addresses = self.chain.addresses
        running = frozenset(self.holder(address) for address in addresses if self.runs(address))
        return Seats(self.consensus, frozenset(map(self.holder, addresses)), running)

    @property
    def quorum(self) -> int:
        return self.seats.quorum

    @property
    def tolerated(self) -> int:
        return self.seats.tolerated

    @property
    def pending_votes(self) -> dict[tuple[str, bool], list[str]]:
        """Names of the voters for each pending change: a candidate, and whether it is to become a validator."""
        pending_votes: dict[tuple[str, bool], list[str]] = {}
        for vote in self.chain.votes:
            pending_votes.setdefault((self.name_of(vote.candidate), vote.admits), []).append(self.name_of(vote.voter))
        return {change: sorted(voters, key=in_order) for change, voters in pending_votes.items()}

    def changed(self, candidate: Candidate, *, admits: bool) -> ValidatorOverview:
        """Returns the overview after a change."""
        others = tuple(one for one in self.chain.validators if one.address != candidate.address)
        added = (Validator(candidate.address),) if admits else ()
        signing = self.signing | ({candidate.address} if self.runs(candidate.address) else set())
        return replace(self, chain=replace(self.chain, validators=(*others, *added)), signing=signing)

    def to_json(self) -> dict[str, Any]:
        seats = self.seats
        return {
            "consensus": self.consensus,
            "block": self.chain.block,
            "validators": [
                {
                    "node": self.names.get(one.address),
                    "member": self.aliases.get(self.names.get(one.address, "")),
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
                {"voter": self._id_of(vote.voter), "candidate": self._id_of(vote.candidate), "admits": vote.admits}
                for vote in self.chain.votes
            ],
            "votes_needed": self.chain.needed,
            "running": len(seats.running),
            "quorum": seats.quorum,
            "tolerated_faults": seats.tolerated,
            "may_fail": seats.spare,
        }


async def preview_change(
    nodes: Nodes, candidates: Sequence[Candidate], *, admits: bool, force: bool = False
) -> tuple[ValidatorOverview, ValidatorOverview]:
    """Returns the current validators, and those after the change. Changes nothing.

    Raises:
        NodeError: the change cannot succeed; or blocks would stop, or fewer validators could fail than now, which
            `force` allows.
        NotRunningError, RpcError: see `load_validators`.
    """
    before = await load_validators(nodes, blocks=WITNESSED)
    if admits and not before.peer_states and any(candidate.name not in before.states for candidate in candidates):
        before = await with_peer_states(nodes, before)
    after = before
    for candidate in candidates:
        if (candidate.address in after.chain.addresses) == admits:
            continue
        which = "added" if admits else "removed"
        if not admits and len(after.chain.validators) == 1:
            raise NodeError(f"{candidate.label} is the last validator; without it no blocks are made")
        if reason := _missing_votes(after, candidate, admits=admits) or halt_reason(after):
            raise NodeError(f"{candidate.label} is not {which}: {reason}", hint=START_VALIDATORS)
        if reason := _size_limit(after, admits=admits):
            hint = (
                "remove a validator first" if admits else "add another validator first: quorumkit validators add NODE"
            )
            raise NodeError(f"{candidate.label} is not {which}: {reason}", hint=hint)
        reason = None if force else risk(after, candidate, admits=admits)
        if reason is not None:
            comes = admits and before.state_of(candidate.name) in _ON_THE_WAY
            wait = "try again when `quorumkit status` shows it running; " if comes else ""
            raise NodeError(f"{candidate.label} is not {which}: {reason}", hint=f"{wait}--force skips this check")
        after = after.changed(candidate, admits=admits)
    return before, after


def risk(before: ValidatorOverview, candidate: Candidate, *, admits: bool) -> str | None:
    """Returns the reason if a change would probably harm the network; else None."""
    now, after = before.seats, before.changed(candidate, admits=admits).seats
    if admits and not before.runs(candidate.address):
        state = before.state_of(candidate.name) or "not known to run"
        return f"{candidate.label} is {state}, and a stopped validator counts against the quorum"
    count = len(after.holders)
    if not after.makes_blocks:
        return f"then {len(after.running)} of {count} validators would be running, but blocks need {after.quorum}"
    if after.tolerated < 1 <= now.tolerated:
        return f"with {count} validators none may fail; now {now.tolerated} may"
    return None


def halt_reason(overview: ValidatorOverview) -> str | None:
    """Returns the reason if too many of this operator's validators are down for any block; else None."""
    seats = overview.seats
    seats = seats.starting([name for name in seats.holders if overview.states.get(name) not in _DOWN])
    if seats.makes_blocks:
        return None
    return f"{len(seats.running)} of {len(seats.holders)} validators are up, but blocks need {seats.quorum}"


def _missing_votes(overview: ValidatorOverview, candidate: Candidate, *, admits: bool) -> str | None:
    """Returns the reason if a change cannot get enough votes, even if all other operators vote; else None."""
    chain = overview.chain
    voters = {one for one in chain.addresses if not overview.is_own(one) or overview.names[one] in overview.witnesses}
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
    current = [address for address, each in overview.names.items() if each == name and address not in old]
    newcomer = Candidate(name, current[0] if current else NO_ACCOUNT)
    overview = replace(
        overview,
        names={**overview.names, **{address: address for address in old}, newcomer.address: name},
        states={**overview.states, **dict.fromkeys(old, "stopped"), name: "running"},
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


def address_of(nodes: Nodes, member: Member) -> str:
    """Returns the address by which votes name a member; `NO_ACCOUNT` if it is not known here."""
    return consensus_of(nodes.spec.consensus.kind).validator_address(member.identity).lower()


def old_addresses(nodes: Nodes, member: Member) -> frozenset[str]:
    """Returns the addresses by which votes named a member before its keys changed."""
    address = consensus_of(nodes.spec.consensus.kind).validator_address
    return frozenset(address(each).lower() for each in member.former) - {address_of(nodes, member)}


def candidate_of(nodes: Nodes, text: str, *, admits: bool) -> Candidate:
    """Finds a candidate by name, number or address. The address works even if the node is gone.

    Raises:
        UsageError: there is no such member.
    """
    if text.lower().startswith("0x") and len(text) == 42:
        try:
            address = account_address(text.lower()).lower()
        except ValueError as error:
            raise UsageError(str(error)) from None
        member = next((each for each in nodes.members if address_of(nodes, each) == address), None)
        if member is None and admits:
            raise UsageError(
                f"{text}: not a node of {nodes.spec.name} that is known here",
                hint="name a running node; `node vote` takes any address and key",
            )
        if member is None:
            owners = (old_account(each.label) for each in nodes.members if address in old_addresses(nodes, each))
            return Candidate(checksum_address(address[2:]), address, alias=next(owners, None))
    else:
        member = nodes.member(text)
    if address_of(nodes, member) == NO_ACCOUNT:
        raise UsageError(
            f"{member.label}: its node file is {'lost' if member.own else 'not here'}, so its address is unknown",
            hint="`quorumkit validators` lists it without a name: remove it by its address, 0x…",
        )
    if admits and member.denied:
        raise UsageError(
            f"{member.label} is denied: no other node would receive its votes",
            hint=f"quorumkit members allow {member.label}",
        )
    return Candidate(member.name, address_of(nodes, member), dict(member.identity.further_keys), member.alias)


async def load_validators(nodes: Nodes, *, blocks: int = 0) -> ValidatorOverview:
    """Loads the validators and pending votes from all of this operator's running nodes, as some votes are not in a
    block yet. With `blocks`, also counts the proposals and signatures of so many blocks, and finds out which of the
    other operators' validators sign now.

    Raises:
        NotRunningError: no node runs.
        RpcError: no node answers.
    """
    statuses = await nodes.status()
    started = [status.name for status in statuses if status.started]
    if not started:
        raise NotRunningError(f"{nodes.spec.name}: no node runs", hint="start it: quorumkit up")
    found = await nodes.each(lambda name: nodes.at(name).validators(), started)
    if not (sets := found.answers):
        raise found.failures[started[0]]
    best = max(sets, key=lambda name: sets[name].block)
    if blocks:
        sets[best] = await nodes.at(best).validators(blocks)
    overview = _overview_of(nodes, sets, statuses)
    return await _with_signers(nodes, overview, best, statuses) if blocks else overview


async def load_seats(nodes: Nodes) -> Seats:
    """Returns the chain's validators and which of them sign now, as the node with the newest block sees them. If it
    does not answer, only this operator's nodes are counted."""
    statuses = await nodes.status()
    if started := [status for status in statuses if status.started]:
        witness = max(started, key=lambda status: (status.ready, status.block or 0)).name
        with contextlib.suppress(NotRunningError, RpcError, TimeoutError):
            async with asyncio.timeout(_SEATS_TIMEOUT):
                overview = _overview_of(nodes, {witness: await nodes.at(witness).validators()}, statuses)
                return (await _with_signers(nodes, overview, witness, statuses)).seats
    return Seats.of(nodes.spec.consensus.kind, statuses)


def _overview_of(nodes: Nodes, sets: Mapping[str, ValidatorSet], statuses: Sequence[NodeStatus]) -> ValidatorOverview:
    members = nodes.members
    names = {address_of(nodes, member): member.name for member in members}
    aliases = {member.name: member.alias for member in members if member.alias}
    former = {address: member.name for member in members for address in old_addresses(nodes, member)}
    refused = frozenset(status.name for status in statuses if status.refusal)
    overview = overview_from(nodes.spec.consensus.kind, sets, statuses, names)
    return replace(overview, aliases=aliases, former=former, refused=refused)


async def _with_signers(
    nodes: Nodes, overview: ValidatorOverview, witness: str, statuses: Sequence[NodeStatus]
) -> ValidatorOverview:
    """Adds the other operators' validators that have signed a recent block and answer the node `witness` now. Blocks
    alone prove too little: on an idle chain they are minutes old."""
    others = {address for address in overview.chain.addresses if not overview.is_own(address)}
    if not others:
        return overview
    others -= {address for each in statuses if each.name == witness for address in each.absent_validators or ()}
    peers = await _ask_peers(nodes, witness)
    if peers is not None:
        overview = replace(overview, peer_states=_states_of(peers))
        answering = {peer.validator for peer in peers if overview.peer_states[peer.node] == "running"}
        # In a large network, a node is not connected to all members.
        asked = {peer.name for peer in nodes.plan.peers_of(nodes.node(witness))}
        far = {address_of(nodes, each) for each in nodes.members if not each.denied and each.name not in asked}
        others &= answering | far
    chain = overview.chain
    recent = max(_LATEST if peers is None else WITNESSED, len(chain.validators))  # some take turns to sign
    if chain.blocks != recent:
        chain = await nodes.at(witness).validators(recent)
    signers = {one.address for one in chain.validators if one.signed or one.proposed or not chain.blocks}
    if peers is not None:  # a new validator may have had no block to sign yet, and the next one may take a minute
        signers |= {one.address for one in chain.validators if one.since and chain.block - one.since < recent}
    return replace(overview, signing=frozenset(others & signers))


async def with_peer_states(nodes: Nodes, overview: ValidatorOverview) -> ValidatorOverview:
    """Adds the states of other operators' nodes, as far as a running node can ask them."""
    for name in overview.witnesses:
        if (peers := await _ask_peers(nodes, name)) is not None:
            return replace(overview, peer_states=_states_of(peers))
    return overview


async def _ask_peers(nodes: Nodes, name: str) -> list[ForkSupport] | None:
    """Returns the node and its peers that answer now; None if it cannot ask them."""
    with contextlib.suppress(QuorumkitError):  # only `bft` can, and only while its consensus client runs
        return await nodes.at(name).fork_support()
    return None


def _states_of(peers: Sequence[ForkSupport]) -> dict[str, str]:
    return {peer.node: "syncing" if (peer.behind or 0) > _IN_SYNC else "running" for peer in peers}


def overview_from(
    consensus: str, sets: Mapping[str, ValidatorSet], statuses: Sequence[NodeStatus], names: Mapping[str, str]
) -> ValidatorOverview:
    """Combines the nodes' answers: the validators of the node with the highest block, and the votes known to all.
    `names` as in `ValidatorOverview`."""
    chain = max(sets.values(), key=lambda each: each.block)
    keys = {names.get(one.address): one.key for one in chain.validators if one.key}
    own_keys = {status.name: status.further_keys.get(chain.key_name or "") for status in statuses}
    return ValidatorOverview(
        consensus=consensus,
        chain=replace(chain, votes=_pending(chain, [vote for each in sets.values() for vote in each.votes])),
        names=names,
        states={status.name: status.state for status in statuses},
        outdated=frozenset(name for name, key in own_keys.items() if key and keys.get(name, key) != key),
        silent=frozenset(each.name for each in statuses if each.account.lower() in (each.absent_validators or ())),
    )


def changes_key(chain: ValidatorSet, vote: Vote) -> bool:
    """Returns whether a vote is to give a validator another key."""
    return vote.admits and vote.key is not None and chain.key_of(vote.candidate) not in (None, vote.key)


def _pending(chain: ValidatorSet, votes: Sequence[Vote]) -> tuple[Vote, ...]:
    """Returns the votes that are still open. Nodes at an earlier block may report votes that are settled by now."""
    return tuple(
        vote
        for vote in dict.fromkeys([*chain.votes, *votes])
        if vote.voter in chain.addresses
        and (vote.admits != (vote.candidate in chain.addresses) or changes_key(chain, vote))
    )
