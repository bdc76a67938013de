"""Reads the private contracts of nodes, with their parties and the changes of parties."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Collection, Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from typing import Any, Literal

from quorumkit.errors import NodeError, RpcError, UsageError
from quorumkit.ethereum.contracts import MARK, MARK_SLOT
from quorumkit.ethereum.hashing import checksum_address
from quorumkit.ethereum.rpc import IpcRpc, Rpc, expecting, quantity
from quorumkit.model.directory import not_running
from quorumkit.model.engine import EngineProfile
from quorumkit.model.node_status import CATCHING_UP
from quorumkit.model.spec import NetworkSpec
from quorumkit.node.control import METHOD_NOT_FOUND
from quorumkit.operations.verify import always_parties
from quorumkit.platforms.nodes import OpenNetwork

_STATES = ("stopped", "behind", "blocked", "active", "left")
"""States of a contract on a node. If nodes differ, the first state in this order is shown."""
_CONCURRENT_READS = 32


@dataclass(frozen=True)
class Party:
    """Key of a transaction manager, and the node that has or had it."""

    key: str
    name: str | None = None
    membership: Literal["member", "denied", "former"] = "former"

    def __str__(self) -> str:
        if self.name is None:
            return self.key
        return self.name + {"member": "", "denied": " (denied)", "former": " (former key)"}[self.membership]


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


@dataclass(frozen=True)
class PrivateNodes:
    """Connections to the nodes that a command acts for."""

    connections: Mapping[str, Rpc]
    keys: Mapping[str, str]
    """TM public keys by node, including the unreachable nodes."""
    unreachable: Mapping[str, str]
    """Errors by node."""
    always_for: Sequence[str] = ()
    """Names of the parties of every new contract."""
    option: str = ""
    """Option that selects these nodes, for commands in hints."""
    behind: Collection[str] = ()
    """Nodes whose statuses said at the start that they are fetching payloads."""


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

    def to_json(self) -> dict[str, Any]:
        return {
            "contracts": [asdict(contract) for contract in self.contracts.values()],
            "changes": [asdict(proposal) for proposal in self.pending],
            "unreachable": dict(self.unreachable),
        }

    @property
    def pending(self) -> list[Proposal]:
        """Changes that have not taken effect on all parties, and still can."""
        return [each for each in self.proposals.values() if each.state in ("open", "approved")]

    def parties_of(self, keys: Iterable[str]) -> tuple[Party, ...]:
        """Returns the parties with these keys, in the order of their names."""
        return _parties_of(self.parties, keys)


def can_change_parties(spec: NetworkSpec) -> bool:
    """Whether a network has private contracts whose parties Quorumkit can list and change."""
    return spec.transaction_manager is not None and _supports_changes(spec.engine_profile)


def _supports_changes(profile: EngineProfile) -> bool:
    return profile.private_transactions is not None and profile.private_transactions.party_changes


def _check_support(name: str, profile: EngineProfile, *, has_manager: bool) -> None:
    if not has_manager:
        raise UsageError(f"{name} has no private transactions", hint="see docs/how-to/private-transactions.md")
    if not _supports_changes(profile):
        raise UsageError(
            f"{name}: {profile.kind} does not list private contracts or their parties",
            hint="add parties with quorumExtension.extendContract in `quorumkit console`",
        )


@contextlib.asynccontextmanager
async def nodes_of(network: OpenNetwork, only: str | None = None) -> AsyncIterator[PrivateNodes]:
    """Connects to the members of a network, or to the node `only`.

    Raises:
        UsageError: there is no such node, or the network cannot list private contracts.
        NotRunningError: the network does not run.
    """
    spec = network.spec
    _check_support(spec.name, spec.engine_profile, has_manager=spec.transaction_manager is not None)
    chosen = [network.node(only)] if only else network.plan.members
    if not await network.is_running():
        raise not_running(network.directory, spec.name)
    keys = {node.name: node.identity.tm_key for node in chosen if node.identity.tm_key}
    behind = [status.name for status in await network.status() if status.figures.get(CATCHING_UP)]
    async with network.connections(node.name for node in chosen) as found:
        yield PrivateNodes(found.answers, keys, found.reasons, always_parties(spec), network.option, behind)


async def list_contracts(network: OpenNetwork, node: str | None = None) -> Overview:
    """Returns the private contracts of all members of a network, or of one node. Raises the errors of `nodes_of` and
    `load_overview`."""
    async with nodes_of(network, node) as nodes:
        return await load_overview(nodes)


async def load_overview(nodes: PrivateNodes) -> Overview:
    """Asks the nodes for their contracts. If nodes differ, the parties are those of the most current node.

    Raises:
        NodeError: no node answers.
    """
    answers: dict[str, _Answers] = {}
    unreachable = dict(nodes.unreachable)

    async def ask(name: str, rpc: Rpc) -> None:
        try:
            answers[name] = await _ask(name, rpc, is_behind=name in nodes.behind)
        except RpcError as error:
            outdated = f"{name} runs an earlier Quorumkit, which cannot list private contracts"
            unreachable[name] = outdated if error.code == METHOD_NOT_FOUND else error.message

    await asyncio.gather(*(ask(name, rpc) for name, rpc in nodes.connections.items()))
    if not answers:
        raise NodeError(next(iter(unreachable.values())), hint="see `quorumkit status`; `up --restart` updates nodes")
    order = sorted(answers, key=lambda name: (answers[name].is_behind, -answers[name].block, len(name), name))
    with expecting("private contracts"):
        return _combine({name: answers[name] for name in order}, unreachable)


async def label_contracts(nodes: PrivateNodes, overview: Overview) -> Overview:
    """Labels the contracts that `verify` has created. A contract that no node can read now gets no label."""
    reads = asyncio.Semaphore(_CONCURRENT_READS)

    async def labelled(contract: Contract) -> Contract:
        for name in contract.nodes:
            with contextlib.suppress(RpcError):
                async with reads:
                    word = await nodes.connections[name].call("eth_getStorageAt", contract.address, MARK_SLOT, "latest")
                return replace(contract, label="verify") if word == MARK else contract
        return contract

    contracts = await asyncio.gather(*map(labelled, overview.contracts.values()))
    return replace(overview, contracts={contract.address: contract for contract in contracts})


async def members_seen_by(rpc: Rpc) -> list[Party]:
    """Returns the present and former members that a node knows."""
    members = await rpc.call("quorumkit_privateMembers")
    with expecting("quorumkit_privateMembers"):
        return [
            Party(
                one["key"], one["name"] or None, "member" if one["member"] else "denied" if one["denied"] else "former"
            )
            for one in members
        ]


@dataclass(frozen=True)
class _Answers:
    """One node's answers."""

    members: list[Party]
    contracts: list[dict[str, Any]]
    proposals: list[dict[str, Any]]
    block: int
    is_behind: bool


async def _ask(name: str, rpc: Rpc, *, is_behind: bool) -> _Answers:
    members = await members_seen_by(rpc)
    proposals = await rpc.call("quorumkit_partyChanges")
    contracts = await rpc.call("quorumkit_privateContracts")
    block = quantity(await rpc.call("eth_blockNumber"), "eth_blockNumber", name)
    if isinstance(rpc, IpcRpc):  # only the socket has this method, whose answer is more recent than the node's status
        with expecting(name):
            is_behind = bool((await rpc.call("quorumkit_privateStatus")).get("behind"))
    return _Answers(members, contracts, proposals, block, is_behind)


def _combine(answers: Mapping[str, _Answers], unreachable: Mapping[str, str]) -> Overview:
    """Combines the answers of nodes, of which the first is the most current."""
    known: dict[str, Party] = {}
    copies: dict[str, dict[str, dict[str, Any]]] = {}
    proposals: dict[str, dict[str, Any]] = {}
    for name, answer in answers.items():
        known |= {each.key: each for each in answer.members if each.key not in known or not known[each.key].name}
        for contract in answer.contracts:
            is_behind = answer.is_behind and contract["state"] == "active"
            copy = contract | {"state": "behind"} if is_behind else contract
            copies.setdefault(contract["address"], {})[name] = copy
        for proposal in answer.proposals:
            if proposal["address"] not in proposals or proposal["state"] == "approved":
                proposals[proposal["address"]] = proposal
    contracts = [_contract(known, copies[address]) for address in sorted(copies, key=str.lower)]
    return Overview(
        {contract.address: contract for contract in contracts},
        {with_checksum(address): _proposal(known, proposal) for address, proposal in proposals.items()},
        known,
        unreachable,
    )


def _contract(known: Mapping[str, Party], copies: Mapping[str, dict[str, Any]]) -> Contract:
    current = min(copies.values(), key=lambda copy: copy["state"] == "left")
    states = {name: copies[name]["state"] for name in sorted(copies, key=lambda name: (len(name), name))}
    return Contract(
        with_checksum(current["address"]),
        _parties_of(known, current["parties"]),
        _parties_of(known, current["mandatory"] or ()),
        min(states.values(), key=_STATES.index),
        states,
    )


def _proposal(known: Mapping[str, Party], answer: dict[str, Any]) -> Proposal:
    after = keys_after(answer["parties"], answer["add"] or (), answer["remove"] or (), answer["replace"] or {})
    return Proposal(
        with_checksum(answer["address"]),
        tuple(map(with_checksum, answer["contracts"])),
        _parties_of(known, answer["parties"]),
        _parties_of(known, after),
        _parties_of(known, answer["missing"] or ()),
        answer["state"],
    )


def _parties_of(known: Mapping[str, Party], keys: Iterable[str]) -> tuple[Party, ...]:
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
