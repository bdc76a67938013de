"""Reads the private contracts of nodes, with their parties and the changes of parties."""

from __future__ import annotations

import asyncio
import contextlib
import sys
from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from typing import Any, Literal

from quorumkit.errors import NodeError, RpcError, UsageError, is_unknown_method
from quorumkit.ethereum.contracts import MARK, MARK_SLOT
from quorumkit.ethereum.hashing import checksum_address
from quorumkit.ethereum.rpc import Rpc, expecting, quantity
from quorumkit.model.node_status import CATCHING_UP, NodeStatus
from quorumkit.model.spec import NetworkSpec
from quorumkit.platforms.handle import Connections
from quorumkit.platforms.nodes import OpenNetwork

_STATES = ("stopped", "held", "behind", "blocked", "waiting", "active", "left")
"""States of a contract on a node. If nodes differ, the first state in this order is shown."""
_CONCURRENT_READS = 32
_PER_REQUEST = 10_000  # contracts; all at once could exceed the size of a response
SLOW_CALL = 120.0
"""Seconds for a request that visits all contracts of a node."""
_NAMED = 10  # contracts that a message lists


@dataclass(frozen=True)
class Party:
    """Key of a transaction manager, and the node that has or had it."""

    key: str
    name: str | None = None
    membership: Literal["member", "denied", "former"] = "former"
    alias: str | None = None
    """Name that the member has chosen."""

    def __str__(self) -> str:
        if self.name is None:
            return self.key
        note = {"member": "", "denied": " (denied)", "former": " (former key)"}[self.membership]
        return (self.alias or self.name) + note


@dataclass(frozen=True)
class Contract:
    """Private contract, as the nodes know it."""

    address: str
    parties: tuple[Party, ...]
    mandatory: tuple[Party, ...]
    """Parties that can be replaced, but not removed."""
    state: str
    nodes: Mapping[str, str]
    """State on each node that has the contract."""
    label: Literal["verify"] | None = None
    """`verify` for a contract that `verify` or `check` has created; only `label_contracts` sets it."""
    chain_id: int | None = None
    """Chain id of its group; None if the nodes have left it, or run a release that does not tell."""
    unreachable: tuple[Party, ...] = ()
    """Parties that do not answer, so that the contract is `waiting`: it takes no transactions."""
    final: bool = False
    """Whether all these nodes know that no party can change its results any more."""

    @property
    def path(self) -> str | None:
        """Path of the private URL that follows the parties of its group."""
        return None if self.chain_id is None else group_path(self.chain_id)


def group_path(chain_id: int) -> str:
    """Returns the path of the private URL that follows the parties of a group."""
    return f"/private/group/{chain_id}"


@dataclass(frozen=True)
class Group:
    """The contracts with the same parties, which wallets see as one chain."""

    chain_id: int
    path: str
    parties: tuple[Party, ...]
    contracts: tuple[str, ...]
    final: bool = False
    """Whether these nodes know that no party can change its results any more."""


@dataclass(frozen=True)
class GroupAfter:
    """Group that contracts belong to after a change of their parties."""

    chain_id: int | None
    """None on a node that leaves the contracts, and so cannot know it."""
    path: str | None
    keeps_chain_id: bool

    @staticmethod
    def read(answer: Mapping[str, Any]) -> GroupAfter | None:
        """Reads it from a node's description of a change. Earlier releases have none."""
        if not (group := answer.get("group")):
            return None
        return GroupAfter(_number(group["chainId"]), group.get("path"), bool(group["keepsChainId"]))


def warnings_of(answer: Mapping[str, Any]) -> tuple[str, ...]:
    """Returns the warnings in a node's description of a change: about linked contracts, and about chain ids."""
    linked = (each["message"] for each in answer.get("warnings") or ())
    return (*linked, *(answer.get("group") or {}).get("warnings", ()))


def _number(text: str | None) -> int | None:
    return None if text is None else int(text, 16)


@dataclass(frozen=True)
class Proposal:
    """Proposed change of the parties of contracts."""

    address: str
    contracts: tuple[str, ...]
    before: tuple[Party, ...]
    after: tuple[Party, ...]
    missing: tuple[Party, ...]
    """Parties that have not approved yet."""
    state: str
    """`open`; `approved` while a new party waits for the state; `done`; `declined`; or `void` if the contracts' parties
    changed in another way."""
    group: GroupAfter | None = None
    """None unless the change is open."""
    warnings: tuple[str, ...] = ()
    notice: bool = False
    """Whether the other parties have made the change without a node here, which was no member then."""


@dataclass(frozen=True)
class NotFinal:
    """Group in which a party can still change earlier results, by delivering a payload late."""

    parties: tuple[Party, ...]
    outdated: tuple[Party, ...]
    """Parties that must upgrade."""
    text: str


@dataclass(frozen=True)
class NodePast:
    """What limits the finality of all of a node's groups."""

    earlier_payloads: Literal["never", "taken", "accepted", "unknown"] = "unknown"
    """Whether the node has run payloads of earlier releases. It is `accepted` for as long as the node would run a new
    one, and `unknown` if its release does not tell."""
    lost_blocks: tuple[tuple[int, int | None], ...] = ()
    """The first and last blocks of each span whose private results a restore has lost. The last is None until the node
    has a new TM key."""

    @staticmethod
    def read(status: Mapping[str, Any]) -> NodePast:
        """Reads it from an answer to `quorumkit_privateStatus`."""
        lost = tuple((each["first"], each["last"]) for each in status.get("lostBlocks") or ())
        if status.get("tagsOnly") is False:
            return NodePast("accepted", lost)
        if "hadUntagged" not in status:
            return NodePast("unknown", lost)
        return NodePast("taken" if status["hadUntagged"] else "never", lost)


@dataclass(frozen=True)
class Page:
    """Part of the list of contracts, which is sorted by address."""

    after: str | None = None
    limit: int | None = None


@dataclass(frozen=True)
class Overview:
    """Private contracts of some nodes."""

    contracts: Mapping[str, Contract]
    """By address, with checksum."""
    proposals: Mapping[str, Proposal]
    parties: Mapping[str, Party]
    """All keys that the nodes know, by key."""
    unreachable: Mapping[str, str]
    """Errors of the nodes whose contracts are missing, by node."""
    next: str | None = None
    """Address after which the next page begins; None if no contracts follow."""
    all_groups: tuple[Group, ...] = ()
    """Groups without their contracts, for a page that may have no contract of some groups."""
    not_final: tuple[NotFinal, ...] = ()
    paused: tuple[str, ...] = ()
    """A sentence for each group that is paused on a node, which may therefore lack some of its contracts."""
    nodes: Mapping[str, NodePast] = field(default_factory=dict)

    def to_json(self) -> dict[str, Any]:
        return {
            "contracts": [asdict(contract) for contract in self.contracts.values()],
            "groups": [asdict(group) for group in self.groups],
            "changes": [asdict(proposal) for proposal in self.pending],
            "unreachable": dict(self.unreachable),
            "not_final": [asdict(group) for group in self.not_final],
            "paused": [*self.paused],
            "nodes": {name: asdict(past) for name, past in self.nodes.items()},
            "next": self.next,
        }

    @property
    def groups(self) -> list[Group]:
        """Groups that have contracts, in the order of their parties' names."""
        members: dict[int, list[Contract]] = {}
        for contract in self.contracts.values():
            if contract.chain_id is not None:
                members.setdefault(contract.chain_id, []).append(contract)
        groups = (
            Group(chain_id, group_path(chain_id), contracts[0].parties, tuple(each.address for each in contracts))
            for chain_id, contracts in members.items()
        )
        others = (group for group in self.all_groups if group.chain_id not in members)
        marked = (replace(group, final=self._is_final(group)) for group in (*groups, *others))
        return sorted(marked, key=lambda group: listed(group.parties))

    def _is_final(self, group: Group) -> bool:
        is_named = any({*each.parties} == {*group.parties} for each in self.not_final)
        return not is_named and all(self.contracts[address].final for address in group.contracts)

    @property
    def pending(self) -> list[Proposal]:
        """Changes that have not taken effect on all parties, and still can."""
        return [each for each in self.proposals.values() if each.state in ("open", "approved")]

    def parties_of(self, keys: Iterable[str]) -> tuple[Party, ...]:
        """Returns the parties with these keys, in the order of their names."""
        return parties_with(self.parties, keys)


def can_change_parties(spec: NetworkSpec) -> bool:
    """Whether a network has private contracts whose parties Quorumkit can list and change."""
    private = spec.engine_profile.private_transactions
    return spec.transaction_manager is not None and private is not None and private.party_changes


@contextlib.asynccontextmanager
async def nodes_of(network: OpenNetwork, only: str | None = None) -> AsyncIterator[Connections]:
    """Connects to this operator's nodes, or to the node `only`, for a command about private contracts.

    Raises:
        UsageError: there is no such node, or the network cannot list private contracts.
        NotRunningError: the network does not run.
    """
    spec = network.spec
    if spec.transaction_manager is None:
        raise UsageError(f"{spec.name} has no private transactions", hint="see docs/how-to/private-transactions.md")
    if not can_change_parties(spec):
        raise UsageError(
            f"{spec.name}: {spec.engine_profile.kind} does not list private contracts or their parties",
            hint="add parties with quorumExtension.extendContract in `quorumkit console`",
        )
    names = network.chosen([only]) if only else None
    await network.require_running()
    async with network.connections(names) as clients:
        yield clients


async def list_contracts(network: OpenNetwork, node: str | None = None) -> Overview:
    """Returns the private contracts of all members of a network, or of one node. Raises the errors of `nodes_of` and
    `load_overview`."""
    async with nodes_of(network, node) as clients:
        return await load_overview(clients)


async def load_overview(
    clients: Connections, statuses: Sequence[NodeStatus] | None = None, page: Page | None = None
) -> Overview:
    """Asks the nodes for their contracts, and for their `statuses` unless the caller has them. If nodes differ, the
    parties are those of the most current node. With a `page`, changes that have ended may be left out.

    Raises:
        NodeError: no node answers.
    """
    statuses = await clients.nodes.status() if statuses is None else statuses
    behind = {status.name for status in statuses if status.figures.get(CATCHING_UP)}
    found = await clients.each(lambda name, rpc: _ask(name, rpc, page, is_behind=name in behind))
    answers, unreachable = found.answers, clients.reasons | found.reasons
    for name, error in found.failures.items():
        if is_unknown_method(error):
            unreachable[name] = f"{name} runs an earlier Quorumkit, which cannot list private contracts"
    if not answers:
        name, reason = next(iter(unreachable.items()))
        is_earlier = name in found.failures and is_unknown_method(found.failures[name])
        hint = "run `quorumkit up --restart`, which updates it" if is_earlier else "see `quorumkit status`"
        raise NodeError(reason, hint=hint) from found.failures.get(name)
    for name in (status.name for status in statuses if status.refusal):
        if name in answers and answers[name].paused:  # one group can wait under each set of parties that it has had
            cause = f"on {name}, private contracts are paused, as the other members refuse its keys"
            answers[name] = replace(answers[name], paused=[f"{cause}; see `quorumkit status`"])
    order = sorted(answers, key=lambda name: (answers[name].is_behind, -answers[name].block, len(name), name))
    with expecting("private contracts"):
        overview = _combine({name: answers[name] for name in order}, unreachable)
        return _only_page(overview, page.limit if page else None, answers.values())


def _only_page(overview: Overview, limit: int | None, answers: Iterable[_Answers]) -> Overview:
    """Keeps the first contracts of those that the nodes have listed, and adds the groups of the others."""
    groups = {
        chain_id: Group(chain_id, group_path(chain_id), overview.parties_of(each["parties"]), ())
        for answer in answers
        for each in answer.groups
        if (chain_id := _number(each.get("chainId"))) is not None
    }
    contracts = dict([*overview.contracts.items()][:limit])
    last = next(reversed(contracts)) if len(contracts) < len(overview.contracts) else None
    return replace(overview, contracts=contracts, next=last, all_groups=tuple(groups.values()))


async def label_contracts(clients: Connections, overview: Overview) -> Overview:
    """Labels the contracts that `verify` has created. A contract that no node can read now gets no label."""
    reads = asyncio.Semaphore(_CONCURRENT_READS)

    async def labelled(contract: Contract) -> Contract:
        for name in contract.nodes:
            with contextlib.suppress(RpcError):
                async with reads:
                    word = await clients.answers[name].call("eth_getStorageAt", contract.address, MARK_SLOT, "latest")
                return replace(contract, label="verify") if word == MARK else contract
        return contract

    contracts = await asyncio.gather(*map(labelled, overview.contracts.values()))
    return replace(overview, contracts={contract.address: contract for contract in contracts})


async def blocked_contracts(clients: Connections) -> list[Contract]:
    """Returns the contracts that take no transactions because a party is no member, apart from those of `verify`. Lists
    no contracts unless a group has such a party.

    Raises:
        NodeError, RpcError: a node cannot tell, and not because it runs an earlier release.
    """

    async def has_some(name: str, rpc: Rpc) -> bool:
        with expecting(name):
            members = {each.key for each in await members_seen_by(rpc) if each.membership == "member"}
            return any({*group["parties"]} - members for group in await rpc.call("quorumkit_privateGroups"))

    found = await clients.each(has_some)
    for error in found.errors.values():
        raise error
    if not (holders := {name: clients.answers[name] for name, has in found.answers.items() if has}):
        return []
    overview = await load_overview(replace(clients, answers=holders), ())
    blocked = {address: each for address, each in overview.contracts.items() if each.state == "blocked"}
    labelled = await label_contracts(clients, replace(overview, contracts=blocked))
    return [contract for contract in labelled.contracts.values() if contract.label is None]


def counted(contracts: Sequence[Contract]) -> str:
    """Describes contracts for a message, with the first addresses."""
    addresses = first_of([contract.address for contract in contracts])
    return f"{len(contracts)} private contract{'s' if len(contracts) > 1 else ''} ({addresses})"


def first_of(addresses: Sequence[str]) -> str:
    """Joins the first addresses, and counts the others."""
    more = f" and {len(addresses) - _NAMED} more" if len(addresses) > _NAMED else ""
    return ", ".join(addresses[:_NAMED]) + more


async def members_seen_by(rpc: Rpc) -> list[Party]:
    """Returns the present and former members that a node knows."""
    members = await rpc.call("quorumkit_privateMembers")
    with expecting("quorumkit_privateMembers"):
        return [
            Party(
                one["key"],
                one["name"] or None,
                "member" if one["member"] else "denied" if one["denied"] else "former",
                one.get("alias") or None,
            )
            for one in members
        ]


@dataclass(frozen=True)
class _Answers:
    """One node's answers."""

    members: list[Party]
    contracts: list[dict[str, Any]]
    proposals: list[dict[str, Any]]
    groups: list[dict[str, Any]]
    """Empty if all contracts were asked for."""
    block: int
    is_behind: bool
    not_final: list[dict[str, Any]]
    paused: list[str]
    past: NodePast


async def _ask(name: str, rpc: Rpc, page: Page | None, *, is_behind: bool) -> _Answers:
    members = await members_seen_by(rpc)
    proposals = await rpc.call("quorumkit_partyChanges", {"pending": page is not None}, timeout=SLOW_CALL)
    page, groups = page or Page(), []
    with expecting(name):
        # One more than the limit shows whether another page follows.
        contracts = await _contracts_of(rpc, page.after, page.limit + 1 if page.limit else sys.maxsize)
    if page.after or page.limit:
        try:
            groups = await rpc.call("quorumkit_privateGroups", timeout=SLOW_CALL)
        except RpcError as error:
            if not is_unknown_method(error):  # earlier releases have no groups
                raise
    block = quantity(await rpc.call("eth_blockNumber"), "eth_blockNumber", name)
    try:
        status = await rpc.call("quorumkit_privateStatus")  # more recent than the node's status
    except RpcError as error:
        if not is_unknown_method(error):  # earlier releases have it only on the socket
            raise
        return _Answers(members, contracts, proposals, groups, block, is_behind, [], [], NodePast())
    with expecting(name):
        is_behind, not_final = bool(status.get("behind")), status.get("notFinal") or []
        paused = [f"on {name}, {hold['text']}" for hold in status.get("held") or ()]
        return _Answers(
            members, contracts, proposals, groups, block, is_behind, not_final, paused, NodePast.read(status)
        )


async def _contracts_of(rpc: Rpc, after: str | None, count: int) -> list[dict[str, Any]]:
    """Returns a node's first contracts after an address. Earlier releases ignore the page, and answer with all."""
    found: list[dict[str, Any]] = []
    while len(found) < count:
        limit = min(count - len(found), _PER_REQUEST)
        answer = await rpc.call("quorumkit_privateContracts", {"after": after, "limit": limit}, timeout=SLOW_CALL)
        following = [each for each in answer if each["address"].lower() > (after or "").lower()]
        found += following
        if len(following) != limit:
            break
        after = found[-1]["address"]
    return found[:count]


def _combine(answers: Mapping[str, _Answers], unreachable: Mapping[str, str]) -> Overview:
    """Combines the answers of nodes, of which the first is the most current."""
    known: dict[str, Party] = {}
    copies: dict[str, dict[str, dict[str, Any]]] = {}
    proposals: dict[str, dict[str, Any]] = {}
    warnings: dict[str, dict[str, None]] = {}
    for name, answer in answers.items():
        known |= {each.key: each for each in answer.members if each.key not in known or not known[each.key].name}
        for contract in answer.contracts:
            state = contract["state"]
            if state == "active":
                state = "behind" if answer.is_behind else "waiting" if contract.get("unreachable") else state
            copies.setdefault(contract["address"], {})[name] = contract | {"state": state}
        for proposal in answer.proposals:
            is_open_notice = proposal.get("notice") and proposal["state"] == "open"
            if proposal["address"] not in proposals or proposal["state"] == "approved" or is_open_notice:
                proposals[proposal["address"]] = proposal
            # Each node warns about the contracts that it has.
            warnings.setdefault(proposal["address"], {}).update(dict.fromkeys(warnings_of(proposal)))
    contracts = [_contract(known, copies[address]) for address in sorted(copies, key=str.lower)]
    not_final = {tuple(each["parties"]): each for answer in answers.values() for each in answer.not_final}
    return Overview(
        {contract.address: contract for contract in contracts},
        {with_checksum(address): _proposal(known, each, warnings[address]) for address, each in proposals.items()},
        known,
        unreachable,
        paused=tuple(text for answer in answers.values() for text in answer.paused),
        nodes={name: answers[name].past for name in sorted(answers, key=lambda name: (len(name), name))},
        not_final=tuple(
            NotFinal(parties_with(known, keys), parties_with(known, each["outdated"]), each["text"])
            for keys, each in not_final.items()
        ),
    )


def _contract(known: Mapping[str, Party], copies: Mapping[str, dict[str, Any]]) -> Contract:
    current = min(copies.values(), key=lambda copy: copy["state"] == "left")
    states = {name: copies[name]["state"] for name in sorted(copies, key=lambda name: (len(name), name))}
    return Contract(
        with_checksum(current["address"]),
        parties_with(known, current["parties"]),
        parties_with(known, current["mandatory"] or ()),
        min(states.values(), key=_STATES.index),
        states,
        final=all(copy.get("final") for copy in (current, *(c for c in copies.values() if c["state"] != "left"))),
        chain_id=_number(current.get("chainId")),
        unreachable=parties_with(known, {key for copy in copies.values() for key in copy.get("unreachable") or ()}),
    )


def _proposal(known: Mapping[str, Party], answer: dict[str, Any], warnings: Iterable[str]) -> Proposal:
    after = keys_after(answer["parties"], answer["add"] or (), answer["remove"] or (), answer["replace"] or {})
    return Proposal(
        with_checksum(answer["address"]),
        tuple(map(with_checksum, answer["contracts"])),
        parties_with(known, answer["parties"]),
        parties_with(known, after),
        parties_with(known, answer["missing"] or ()),
        answer["state"],
        GroupAfter.read(answer),
        tuple(warnings),
        bool(answer.get("notice")),
    )


def parties_with(known: Mapping[str, Party], keys: Iterable[str]) -> tuple[Party, ...]:
    """Returns the parties with these keys, in the order of their names."""
    parties = [known.get(key) or Party(key) for key in keys]
    return tuple(sorted(parties, key=lambda each: (len(each.name or each.key), each.name or "", each.key)))


def keys_after(keys: Iterable[str], add: Iterable[str], remove: Iterable[str], replace: Mapping[str, str]) -> set[str]:
    """Returns the keys of a contract's parties after a change."""
    return {*keys, *add, *replace.values()} - {*remove, *replace}


def with_checksum(address: str) -> str:
    """Returns an address in 0x-hex with its EIP-55 checksum."""
    return checksum_address(address[2:].lower())


def listed(parties: Iterable[Party]) -> str:
    """Joins the names of parties."""
    return ", ".join(map(str, parties))
