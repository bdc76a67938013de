"""Adds, removes and replaces parties of private contracts.

One party proposes a change for contracts with the same parties, and the other voters approve it. If a command is
killed, running it again finds the open change and casts the missing approvals.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from functools import partial
from typing import Any

from quorumkit.errors import NodeError, RpcError, UsageError, WaitTimeoutError
from quorumkit.ethereum.accounts import FUNDING_GAS
from quorumkit.ethereum.client_errors import NONCE_TAKEN, NOT_READY, ONE_AT_A_TIME, is_one_of
from quorumkit.ethereum.rpc import Rpc, expecting, quantity
from quorumkit.ethereum.transaction_status import receipt_or_reason
from quorumkit.model.problems import HELD_SECONDS
from quorumkit.model.tm_keys import TmKeyError, format_public_key, parse_public_key
from quorumkit.model.values import account_address
from quorumkit.operations.governance.voting import Motion, Tally, decide, short
from quorumkit.operations.privacy.private_contracts import (
    SLOW_CALL,
    Contract,
    GroupAfter,
    Overview,
    Party,
    Proposal,
    keys_after,
    listed,
    load_overview,
    nodes_of,
    warnings_of,
    with_checksum,
)
from quorumkit.operations.privacy.trust import approval_warnings, new_key_warnings
from quorumkit.operations.senders import (
    DEPLOY_GAS,
    PRICE_MARGIN,
    balance_of,
    find_payer,
    own_account,
    wait_for_balance,
)
from quorumkit.platforms.handle import Connections, ask_each
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.reporting import Progress, silent
from quorumkit.util.tasks import retry, until

TIMEOUT = 180.0
"""Seconds that one change, or one part of a large change, may take."""
MAX_CONTRACTS = 10_000
"""Contracts in one proposal, which must fit into a transaction, and whose state a new party holds in memory."""
_PASSING = (*NOT_READY, *NONCE_TAKEN, *ONE_AT_A_TIME, "try again in a moment")  # the last: privateapi/blocks.go
_UNDER_WAY = ("open", "approved")
_RETRY_DELAY = 0.5  # seconds
_POLL_INTERVAL = 0.1  # seconds; a new party gets the state between two blocks, without a notification


@dataclass(frozen=True)
class Selection:
    """Contracts that a command changes. Without addresses and parties, all contracts that the change applies to."""

    addresses: Sequence[str] = ()
    parties: Sequence[str] = ()
    """Selects all contracts that have exactly these parties, by name or key."""
    keep_chain_id: bool | None = None
    """Whether the contracts take their group along; None leaves that to the proposing node."""


@dataclass(frozen=True)
class Request:
    """Keys to add, to remove, and to replace by their successors."""

    add: tuple[str, ...] = ()
    remove: tuple[str, ...] = ()
    replace: Mapping[str, str] = field(default_factory=dict)

    def applied_to(self, keys: Collection[str]) -> Request:
        """Returns the part of the request that changes these parties. A key whose successor is a party is removed."""
        remove = [key for key in self.remove if key in keys]
        successors: dict[str, str] = {}
        for old, new in self.replace.items():
            if old in keys and new in (*keys, *successors.values()):
                remove.append(old)
            elif old in keys:
                successors[old] = new
        return Request(tuple(key for key in self.add if key not in keys), tuple(remove), successors)


@dataclass(frozen=True)
class PartyChange:
    """Result of changing the parties of contracts that had the same parties."""

    contracts: tuple[str, ...]
    before: tuple[Party, ...]
    after: tuple[Party, ...]
    missing: tuple[Party, ...]
    """Parties of other operators that must still approve; the change is in effect if there are none."""
    address: str | None = None
    """Address of the change, for approvals; None if it was not proposed."""
    warnings: tuple[str, ...] = ()
    """Contracts that can no longer use another contract after the change, or that get another chain id, and whom
    an approval trusts."""
    group: GroupAfter | None = None

    @property
    def approval(self) -> str:
        """The command with which the missing parties approve the change."""
        return f"quorumkit votes approve {_id_of(self.address or '')}"

    def to_json(self) -> dict[str, Any]:
        return asdict(self)


_IF_DECLINED = "a node that declines its removal keeps its own copy, which can then differ from the others'"


def _id_of(address: str) -> str:
    return f"parties-{short(address)}"


async def add_party(
    network: OpenNetwork, party: str, contracts: Sequence[str], progress: Progress, *, dry_run: bool = False
) -> list[PartyChange]:
    """Adds a node, by name or key, to these contracts. Raises the errors of `change_parties`."""
    async with nodes_of(network) as clients:
        return await change_parties(clients, adding([party]), _by_address(contracts), progress, dry_run=dry_run)


async def remove_party(
    network: OpenNetwork, party: str, contracts: Sequence[str], progress: Progress, *, dry_run: bool = False
) -> list[PartyChange]:
    """Removes a node, by name or key, from these contracts. Raises the errors of `change_parties`."""
    async with nodes_of(network) as clients:
        return await change_parties(clients, removing([party]), _by_address(contracts), progress, dry_run=dry_run)


def _by_address(contracts: Sequence[str]) -> Selection:
    if not contracts:
        raise UsageError("no contract is named", hint="give at least one address")
    return Selection(contracts)


Intent = Callable[[Overview], Request]
"""Resolves the names of a command to keys. Raises UsageError."""


def adding(parties: Sequence[str]) -> Intent:
    """Adds members, by name or key."""
    return lambda overview: Request(add=tuple({_member(overview, text).key: None for text in parties}))


def removing(parties: Sequence[str]) -> Intent:
    """Removes present or former members, by name or key."""

    def request(overview: Overview) -> Request:
        return Request(remove=tuple({each.key: None for text in parties for each in _leaving(overview, text)}))

    return request


def replacing(parties: Sequence[str], successor: str | None = None) -> Intent:
    """Gives the places of parties to `successor`. By default, each node gets the places of its former keys."""

    def request(overview: Overview) -> Request:
        successors: dict[str, str] = {}
        for text in parties:
            new = _member(overview, successor or text)
            old = _leaving(overview, text) if successor else _find(overview, new.name or text)
            successors |= {each.key: new.key for each in old if each != new}
        return Request(replace=successors)

    return request


def _find(overview: Overview, text: str) -> list[Party]:
    """Returns the party with this key, or the present and former keys of the node with this name or number."""
    with contextlib.suppress(TmKeyError):
        return [*overview.parties_of([format_public_key(parse_public_key(text))])]
    name = f"node{text}" if text.isdecimal() else text.strip().lower()
    if found := [each for each in overview.parties.values() if name in (each.name, each.alias)]:
        return found
    members = overview.parties_of(key for key, each in overview.parties.items() if each.membership == "member")
    raise UsageError(f"{text!r} is neither a node nor a TM public key", hint=f"the members are {listed(members)}")


def _member(overview: Overview, text: str) -> Party:
    found = _find(overview, text)
    for party in found:
        if party.membership == "member":
            return party
    denied = [each.name for each in found if each.membership == "denied"]
    raise UsageError(
        f"{text} is {'denied' if denied else 'not a member'}, so it cannot become a party",
        hint=f"quorumkit members allow {denied[0]}" if denied else "`quorumkit members list` shows the members",
    )


def _leaving(overview: Overview, text: str) -> list[Party]:
    """Returns the keys that a name stands for. Refuses a name that stands for a present and a former party."""
    found = _find(overview, text)
    # A removed party's copy keeps the parties that the contract had then.
    in_use = {
        party for contract in overview.contracts.values() if contract.state != "left" for party in contract.parties
    }
    present = [each for each in found if each.membership != "former"]
    former = [each for each in found if each.membership == "former" and each in in_use]
    if present and former:
        raise UsageError(
            f"{text} has the key {present[0].key}, and contracts still have its former key {former[0].key}",
            hint="name the party by its key",
        )
    return found


def parse_address(text: str) -> str:
    """Returns the address of a contract or a change, with its checksum. Raises UsageError."""
    try:
        return with_checksum(account_address(text.strip()))
    except ValueError as error:
        raise UsageError(str(error)) from None


def _select(overview: Overview, selection: Selection) -> list[Contract]:
    addresses = [*dict.fromkeys(map(parse_address, selection.addresses))]
    if unknown := [address for address in addresses if address not in overview.contracts]:
        silent = f"; {', '.join(overview.unreachable)} did not answer" if overview.unreachable else ""
        raise UsageError(
            f"{unknown[0]} is not a private contract of the nodes here{silent}",
            hint="see the contracts, and changes to approve: quorumkit private list",
        )
    if addresses:
        return [overview.contracts[address] for address in addresses]
    wanted = {party.name or party.key for text in selection.parties for party in _find(overview, text)}
    return [
        contract
        for contract in overview.contracts.values()
        if contract.state != "left" and (not wanted or wanted == {each.name or each.key for each in contract.parties})
    ]


async def change_parties(
    clients: Connections,
    intent: Intent,
    selection: Selection,
    progress: Progress,
    *,
    dry_run: bool = False,
    notify: Callable[[str], None] | None = None,
) -> list[PartyChange]:
    """Changes the parties of contracts, with the approvals of `clients`. Returns when each change is in effect on these
    nodes, or waits only for other operators. Skips contracts that need no change. Checks all changes before it proposes
    the first; `dry_run` does nothing else. Otherwise `notify` gets their warnings at that point.

    Raises:
        UsageError: a party or contract is unknown, or a party must stay.
        NodeError: a voter does not run, or the parties refuse the change.
        WaitTimeoutError: a change did not take effect in time.
    """
    overview = await load_overview(clients)
    request, contracts = intent(overview), _select(overview, selection)
    steps = await plan_changes(clients, overview, request, contracts, selection.keep_chain_id)
    if dry_run:
        return [step.change for step in steps]
    for warning in (warning for step in steps for warning in step.change.warnings):
        if notify:
            notify(warning)
    changes = await carry_out(clients, steps, progress)
    async with time_limit(clients):
        # A killed command may have left a change whose new party still waits for the state.
        addresses = {contract.address for contract in contracts}
        for proposal in overview.pending:
            if proposal.state == "approved" and addresses & {*proposal.contracts}:
                await PartyMotion(clients, proposal.address, proposal.after).wait_for_effect()
    return changes


@dataclass(frozen=True)
class Step:
    """Checked change of contracts that have the same parties."""

    change: PartyChange
    proposer: str
    arguments: Mapping[str, Any]
    """Argument of `quorumkit_proposePartyChange`."""
    voters: tuple[Party, ...]


async def plan_changes(
    clients: Connections,
    overview: Overview,
    request: Request,
    contracts: Iterable[Contract],
    keep_chain_id: bool | None = None,
) -> list[Step]:
    """Groups contracts by their parties, and checks the change of each group. Raises like `change_parties`."""
    groups: dict[tuple[Party, ...], list[Contract]] = {}
    for contract in contracts:
        if request.applied_to([each.key for each in contract.parties]) != Request():
            groups.setdefault(contract.parties, []).append(contract)
    steps = [await _plan_change(clients, overview, request, group, keep_chain_id) for group in groups.values()]
    # If several groups get the same parties, the largest keeps its chain id, and the others join it.
    moving = (step.change for step in steps if step.change.group and step.change.group.keeps_chain_id)
    largest = {change.after: change for change in sorted(moving, key=lambda change: len(change.contracts))}
    for index, group in enumerate(groups.values()):
        host = largest.get(steps[index].change.after)
        if host and host.group and host is not steps[index].change:
            step = await _plan_change(clients, overview, request, group, keep_chain_id=False)
            steps[index] = replace(step, change=replace(step.change, group=replace(host.group, keeps_chain_id=False)))
    return [part for step in steps for part in _in_parts(step)]


def _in_parts(step: Step) -> list[Step]:
    """Splits a change that is too large for one proposal. The first part takes the group along."""
    contracts, group = step.change.contracts, step.change.group
    if len(contracts) <= MAX_CONTRACTS:
        return [step]
    parts = []
    for first in range(0, len(contracts), MAX_CONTRACTS):
        some = contracts[first : first + MAX_CONTRACTS]
        moves = {"keepChainId": group.keeps_chain_id and not first} if group else {}
        change = replace(step.change, contracts=some, warnings=() if first else step.change.warnings)
        parts.append(replace(step, change=change, arguments={**step.arguments, "contracts": some, **moves}))
    return parts


async def _plan_change(
    clients: Connections, overview: Overview, request: Request, group: Sequence[Contract], keep_chain_id: bool | None
) -> Step:
    before, addresses = group[0].parties, tuple(contract.address for contract in group)
    keys = [party.key for party in before]
    request = request.applied_to(keys)
    after = overview.parties_of(keys_after(keys, request.add, request.remove, request.replace))
    for party in {*before} - {*after}:
        if party.name in clients.nodes.always_for and party.membership != "former":
            raise UsageError(
                f"{party} must stay a party, as transaction_manager.always_for names it",
                hint="take it out of that field in quorumkit.yaml first",
            )
    if departed := [party for party in after if party.membership != "member"]:
        raise NodeError(
            f"{addresses[0]} has another party that is not a member: {listed(departed)}",
            hint="name all such parties in one command, or allow a denied node again",
        )
    for party in (*before, *after):
        if party.membership == "member" and party.name and party.name in overview.unreachable:
            raise NodeError(
                f"{party.name} must approve the change of {addresses[0]}, but: {overview.unreachable[party.name]}",
                hint=f"quorumkit node start {party.name}",
            )
    holders = [name for name in clients.answers if all(each.nodes.get(name, "left") != "left" for each in group)]
    if not holders:
        raise NodeError(f"{addresses[0]}: only its parties can change it: {listed(before)}")
    # Only a party that stays knows whether the new parties have a group already.
    staying = _connected(clients, after)
    proposer = min(holders, key=lambda name: (name not in staying, group[0].nodes[name] == "behind"))
    if proposer not in staying and any(each.parties == after for each in overview.groups):
        keep_chain_id = keep_chain_id or False
    arguments: dict[str, Any] = {"contracts": addresses}
    arguments |= {name: value for name, value in asdict(request).items() if value}
    if keep_chain_id or (keep_chain_id is not None and group[0].chain_id):  # earlier releases refuse this field
        arguments["keepChainId"] = keep_chain_id
    answer = await call_party(clients, proposer, "quorumkit_proposePartyChange", {**arguments, "dryRun": True})
    with expecting(proposer):
        voters = overview.parties_of(answer["voters"])
        warnings, group_after = warnings_of(answer), GroupAfter.read(answer)
    warnings += new_key_warnings(before, after, clients.nodes.tm_keys.values())
    missing = tuple(party for party in voters if party.key not in clients.nodes.tm_keys.values())
    return Step(
        PartyChange(addresses, before, after, missing, None, warnings, group_after), proposer, arguments, voters
    )


async def removal_warnings(clients: Connections, overview: Overview, name: str) -> tuple[str, ...]:
    """Returns the warnings for removing a node from its groups. Only a group whose other parties have contracts of
    their own can lose its chain id by that. The node itself need not run."""
    warnings: list[str] = []
    taken = {group.parties for group in overview.groups}
    for group in overview.groups:
        others = tuple(party for party in group.parties if party.name != name)
        if others != group.parties and others in taken and (asked := _connected(clients, others)):
            request = {"contracts": group.contracts, "remove": [each.key for each in {*group.parties} - {*others}]}
            with contextlib.suppress(NodeError):  # the change itself reports why it is refused
                answer = await call_party(clients, asked[0], "quorumkit_proposePartyChange", request | {"dryRun": True})
                warnings += warnings_of(answer)
    return tuple(warnings)


async def carry_out(clients: Connections, steps: Sequence[Step], progress: Progress) -> list[PartyChange]:
    """Proposes and approves changes concurrently. A failed change does not stop the others. Raises like
    `change_parties`."""
    if not steps:
        return []
    changes: list[PartyChange] = []
    groups: dict[str, list[Step]] = {}
    for step in steps:
        groups.setdefault(" ".join(party.key for party in step.change.before), []).append(step)

    async def run(parties: str) -> None:
        for step in groups[parties]:  # the parts of a large change, one after the other
            async with time_limit(clients):
                changes.append(await _propose_and_approve(clients, step))
            progress("changing the parties of private contracts", len(changes), len(steps))

    progress("changing the parties of private contracts", 0, len(steps))
    async with time_limit(clients):
        await fund_voters(clients, [party for step in steps for party in step.voters])
    (await ask_each(run, groups)).of_all()
    return sorted(changes, key=lambda change: change.contracts[0].lower())


async def propose(clients: Connections, name: str, method: str, *params: Any, **options: float) -> str:
    """Has a node propose a change, and returns the change's address once the node has run the proposal."""
    answer = await call_party(clients, name, method, *params, **options)
    with expecting(name):
        address, transaction = with_checksum(answer["address"]), answer["transaction"]
    await wait_for_success(clients, name, transaction)
    return address


async def _propose_and_approve(clients: Connections, step: Step) -> PartyChange:
    try:
        address = await propose(clients, step.proposer, "quorumkit_proposePartyChange", step.arguments)
        missing = await PartyMotion(clients, address, step.voters).approve_all()
    except NodeError:
        # Another command, or the transaction of a killed one, may have just made the same change.
        contracts = (await load_overview(clients)).contracts
        if any(each not in contracts or contracts[each].parties != step.change.after for each in step.change.contracts):
            raise
        return replace(step.change, missing=())
    return replace(step.change, address=address, missing=missing)


async def vote(
    clients: Connections,
    address: str,
    progress: Progress,
    *,
    approves: bool,
    dry_run: bool = False,
    confirm: Callable[[str, Sequence[str]], None] | None = None,
) -> PartyChange:
    """Approves an open change for all voters among `clients`, or declines it. It also corrects the answer to a notice.
    `confirm` gets the subject and the warnings before an approval that rests on trust in others.

    Raises:
        UsageError: the nodes know no such change.
        NodeError: the change has ended with the other outcome.
        WaitTimeoutError: the change did not take effect in time.
    """
    address = parse_address(address)
    overview = await load_overview(clients)
    proposal = overview.proposals.get(address)
    if proposal is None:
        raise UsageError(
            f"{address} is not a change that the nodes here vote on",
            hint="quorumkit private list",
        )
    is_reversed = proposal.state != "open" and approves != (proposal.state in ("approved", "done"))
    if is_reversed and not proposal.notice:
        raise _ended(address, proposal.state)
    missing = tuple(party for party in proposal.missing if approves and party.key not in clients.nodes.tm_keys.values())
    motion = PartyMotion.of(clients, proposal)
    warnings = (*proposal.warnings, *motion.warnings) if approves else (_IF_DECLINED,) if proposal.notice else ()
    change = PartyChange(
        proposal.contracts, proposal.before, proposal.after, missing, address, warnings, proposal.group
    )
    if dry_run or not (is_reversed or proposal.state in _UNDER_WAY):
        return change
    if confirm and approves and motion.warnings:
        confirm(motion.subject, warnings)
    progress("voting")
    async with time_limit(clients):
        if is_reversed:
            await _correct_answer(clients, proposal, approves=approves)
            return change
        if approves:
            await fund_voters(clients, [*{*proposal.before, *proposal.after}])
            return replace(change, missing=await motion.approve_all())
        await motion.decline(await motion.tally())
    return change


async def _correct_answer(clients: Connections, notice: Proposal, *, approves: bool) -> None:
    """Answers a notice again on the nodes that have it. A party that has left by its own consent has none."""
    for party in {*notice.before} - {*notice.after}:
        for name in _connected(clients, [party]):
            known = await call_party(clients, name, "quorumkit_partyChanges", {"progressOf": notice.address})
            if any(each["address"].lower() == notice.address.lower() for each in known):
                await fund_voters(clients, [party])
                await call_party(clients, name, "quorumkit_votePartyChange", notice.address, approves)


class PartyMotion(Motion):
    """A proposed change of parties, which all parties that are members must approve."""

    kind = "parties"
    patience = TIMEOUT  # a node that has voted is never asked again

    def __init__(self, clients: Connections, address: str, voters: Iterable[Party], subject: str = "") -> None:
        own = {key: name for name, key in clients.nodes.tm_keys.items()}
        self._voters = {own.get(party.key) or party.name or party.key: party for party in voters}
        super().__init__(_id_of(address), subject or "change the parties", self._party_label)
        self._clients, self._address = clients, address
        self._own = _connected(clients, self._voters.values())

    def _party_label(self, name: str) -> str:
        return str(self._voters[name])

    @classmethod
    def of(cls, clients: Connections, proposal: Proposal) -> PartyMotion:
        """Returns the motion of a change that a party has proposed."""
        parties = dict.fromkeys([*proposal.before, *proposal.after])
        voters = [party for party in parties if party.membership == "member"]
        contracts = proposal.contracts[0] if len(proposal.contracts) == 1 else f"{len(proposal.contracts)} contracts"
        subject = f"change the parties of {contracts} from {listed(proposal.before)} to {listed(proposal.after)}"
        if not proposal.before:
            subject = f"import {contracts} for {listed(proposal.after)} (`migrate` approves that)"
        if proposal.notice:
            voters, absent = [], listed(proposal.missing)
            subject += f", which the others have done without {absent}; approve if they had denied it, and only then"
            subject += f"; {_IF_DECLINED}"
        motion = cls(clients, proposal.address, [*voters, *proposal.missing], subject)
        motion.warnings = approval_warnings(proposal, clients.nodes.tm_keys.values())
        return motion

    async def tally(self) -> Tally:
        change = await self._wait(self._own[0], lambda _: True)
        return self.tally_at(change["state"], change["missing"] or ())

    def tally_at(self, state: str, missing: Collection[str]) -> Tally:
        """Counts the votes on a change in that state, which lacks the approvals of these keys."""
        if state in ("declined", "void"):
            raise _ended(self._address, state)
        approved = [name for name, party in self._voters.items() if party.key not in missing]
        return Tally([*self._voters], approved, len(self._voters), self._own, passed=state != "open")

    async def approve(self, name: str, *, approves: bool = True) -> None:
        if (await self._wait(name, lambda _: True))["state"] == "open":
            transaction = await call_party(self._clients, name, "quorumkit_votePartyChange", self._address, approves)
            await wait_for_success(self._clients, name, transaction)

    async def decline(self, tally: Tally) -> None:
        await fund_voters(self._clients, [self._voters[tally.own[0]]])
        await self.approve(tally.own[0], approves=False)

    async def approve_all(self) -> tuple[Party, ...]:
        """Approves for all connected voters. Returns the voters whose approvals are still missing; if there are none,
        the change is in effect."""
        decision = await decide(self, silent)
        if decision.passed:
            await self.wait_for_effect()
        return tuple(party for party in self._voters.values() if str(party) in decision.missing)

    async def wait_for_effect(self) -> None:
        """Waits until an approved change is done on all connected voters."""
        for name in self._own:
            while True:
                change = await self._wait(name, partial(_is_over, time.monotonic() + HELD_SECONDS))
                if change["state"] not in _UNDER_WAY:
                    break
                await self._check_not_held(name, change)
            if change["state"] != "done":
                raise _ended(self._address, change["state"])

    async def _check_not_held(self, name: str, change: Mapping[str, Any]) -> None:
        """Raises NodeError if the change waits for a lost payload, as that may need this operator's vote."""
        status = await call_party(self._clients, name, "quorumkit_privateStatus")
        with expecting(name):
            before = {*(change["parties"] or ())}
            after = keys_after(before, change["add"] or (), change["remove"] or (), change["replace"] or {})
            for hold in status.get("held") or ():
                is_lost = hold["cause"] == "payload" and time.time() - hold["since"] >= HELD_SECONDS
                if is_lost and {*hold["parties"]} in (before, after):
                    raise NodeError(
                        f"the change is approved, and takes effect when this has ended: {hold['text']}",
                        hint="see `quorumkit votes`, and then run the command again",
                    )

    async def _wait(self, name: str, condition: Callable[[dict[str, Any]], bool]) -> dict[str, Any]:
        """Returns the change once the node knows it, and it meets the condition."""

        async def look() -> dict[str, Any] | None:
            changes = await call_party(self._clients, name, "quorumkit_partyChanges", {"progressOf": self._address})
            with expecting(name):
                return next(
                    (c for c in changes if c["address"].lower() == self._address.lower() and condition(c)), None
                )

        return await until(look, every=_POLL_INTERVAL)


def _is_over(deadline: float, change: Mapping[str, Any]) -> bool:
    return change["state"] not in _UNDER_WAY or time.monotonic() > deadline


def _ended(address: str, state: str) -> NodeError:
    reasons = {"declined": "a party declined it", "void": "the contracts' parties have changed in another way"}
    return NodeError(f"the change {address} has ended: {reasons.get(state, 'all parties approved it')}")


def _connected(clients: Connections, parties: Iterable[Party]) -> list[str]:
    keys = {party.key for party in parties}
    return [name for name in clients.answers if clients.nodes.tm_keys.get(name) in keys]


async def call_party(clients: Connections, name: str, method: str, *params: Any, **options: float) -> Any:
    """Calls a node, and reports its refusal without the method's name. Waits while the node's account is busy: geth
    takes only one transaction from an account that has sent none yet. `options` are those of `Rpc.call`."""
    call = partial(clients.answers[name].call, method, *params, **{"timeout": SLOW_CALL} | options)
    try:
        return await retry(call, every=_RETRY_DELAY, when=lambda error: is_one_of(error, _PASSING))
    except RpcError as error:
        raise NodeError(error.message.replace(f"{method}: ", "", 1)) from None


async def wait_for_success(clients: Connections, name: str, transaction: str | None) -> None:
    """Waits until a node has run a transaction that it sent, if there is one."""
    if transaction is not None:
        rpc = clients.answers[name]
        receipt = await until(lambda: receipt_or_reason(rpc, transaction), every=_POLL_INTERVAL)
        if receipt.get("status") != "0x1":
            raise NodeError(f"{name}: the transaction {transaction} failed: {receipt.get('reason')}")


async def fund_voters(clients: Connections, voters: Sequence[Party]) -> None:
    """Sends ether for their votes to voters that lack it, such as observers, if gas has a price. A voter is listed once
    for each of its votes."""
    for name in _connected(clients, voters):
        rpc: Rpc = clients.answers[name]
        price = quantity(await rpc.call("eth_gasPrice"), "eth_gasPrice", name)
        if not price:
            return
        needed = PRICE_MARGIN * price * DEPLOY_GAS * sum(party.key == clients.nodes.tm_keys[name] for party in voters)
        account = await own_account(rpc)
        if await balance_of(rpc, account) < needed:
            payer = await find_payer(clients.answers, 2 * needed)
            if payer is None:
                raise NodeError(f"{name} has no ether to pay for its vote", hint=f"send ether to its account {account}")
            await payer.send(to=account, data="0x", gas=FUNDING_GAS, value=needed)
            await wait_for_balance(rpc, account, needed)


@contextlib.asynccontextmanager
async def time_limit(clients: Connections, what: str = "the change of parties") -> AsyncIterator[None]:
    try:
        async with asyncio.timeout(TIMEOUT):
            yield
    except TimeoutError:
        raise WaitTimeoutError(
            f"{what} has not taken effect after {TIMEOUT:g} s",
            hint="see `quorumkit status` and `quorumkit private list`; the same command continues",
        ) from None
