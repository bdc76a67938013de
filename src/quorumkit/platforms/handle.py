"""`Nodes`, the handle through which commands find, ask and wait for nodes."""

from __future__ import annotations

import asyncio
import contextlib
from abc import ABC, abstractmethod
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from quorumkit.engines.base import ChainComparison, ValidatorSet
from quorumkit.errors import QuorumkitError, UsageError, is_unknown_method
from quorumkit.ethereum.rpc import Rpc, connect_when_up, expecting
from quorumkit.model.api_keys import ApiKey
from quorumkit.model.consensus import consensus_of
from quorumkit.model.members import Member
from quorumkit.model.network import Network, Node, node_name
from quorumkit.model.node_status import NodeStatus, SyncProgress
from quorumkit.model.roster import ChainReading, Roster, derive_roster
from quorumkit.model.rules import ForkSupport, RulesState
from quorumkit.model.spec import NetworkSpec
from quorumkit.util.reporting import Progress, silent

if TYPE_CHECKING:
    from quorumkit.model.control_methods import ControlMethod

T = TypeVar("T")


class Nodes(ABC):
    """All members of a network, and the way to the nodes that this operator controls.

    `plan` and the statuses have only the operator's own nodes. The owner of a whole network directory is the operator
    of all nodes. `OpenNetwork` reaches nodes through a directory, and `UrlNodes` over HTTP; nodes of which
    only URLs are known have neither `spec` nor `plan`.
    """

    spec: NetworkSpec
    plan: Network

    @abstractmethod
    async def status(self) -> list[NodeStatus]:
        """Returns the current status of every own node, by ordinal."""

    @abstractmethod
    def watch(self) -> AsyncGenerator[list[NodeStatus]]:
        """Yields the status of every own node, first at once and then at each change."""

    @abstractmethod
    async def connect(self, node: Node) -> Rpc:
        """Connects to the JSON-RPC of a node's client.

        Raises:
            RpcError: the client cannot be reached.
        """

    @abstractmethod
    async def call(self, name: str, method: ControlMethod, *params: Any) -> Any:
        """Calls a method of the node program that runs the node `name` (node/control.py).

        Raises:
            NotRunningError, RpcError: the node program does not run, cannot be reached, or refuses.
        """

    # Who is in the network.

    @property
    def members(self) -> tuple[Member, ...]:
        """All members by ordinal, including those of other operators and those that are denied. They are
        read from files, so no node needs to run; `roster` adds what only the chain knows."""
        denied = self.spec.nodes.denied
        return tuple(
            Member(node.ordinal, node.identity, own=True, denied=node.ordinal in denied) for node in self.plan.nodes
        )

    async def roster(self, statuses: Sequence[NodeStatus]) -> Roster:
        """Returns `members` with the seats and expulsions that the node with the newest block knows. `statuses` are
        from `status`. The roster has no seats if no node answers."""
        seats = {}
        for status in sorted((each for each in statuses if each.started), key=lambda each: -(each.block or 0)):
            with contextlib.suppress(QuorumkitError):
                seats = {one.address: one.key or "" for one in (await self.at(status.name).validators()).validators}
                break
        members, consensus = self.members, consensus_of(self.spec.consensus.kind)
        expelled = frozenset(each.ordinal for each in members if each.expelled).union(*(s.expelled for s in statuses))
        return derive_roster(members, ChainReading(seats, expelled), consensus.quorum)

    @property
    def own(self) -> list[str]:
        """Names of the nodes that this operator controls, without those that are denied."""
        return [node.name for node in self.plan.members]

    @property
    def tm_keys(self) -> dict[str, str]:
        """The TM public keys of those among `own` that have a transaction manager."""
        return {node.name: node.identity.tm_key for node in self.plan.members if node.identity.tm_key}

    @property
    def always_for(self) -> Sequence[str]:
        """Names of the nodes that are parties of every private contract."""
        named = self.spec.transaction_manager.always_for if self.spec.transaction_manager else ()
        return [next((member.name for member in self.members if member.is_called(text)), text) for text in named]

    @property
    def controls_all(self) -> bool:
        """Whether these are all nodes of the network, and not one member's node."""
        return self.spec.member is None

    def member(self, text: str) -> Member:
        """Finds a member by its alias, name or number: `insurer`, `node2` or `2`.

        Raises:
            UsageError: there is no such member.
        """
        members = self.members
        if found := next((member for member in members if member.is_called(text)), None):
            return found
        raise no_such_node(self.spec.name, text, [member.label for member in members])

    def node(self, text: str) -> Node:
        """Finds one of this operator's nodes, like `member`.

        Raises:
            UsageError: there is no such member, or another operator controls it.
        """
        member = self.member(text)
        if not member.own:
            own = ", ".join(self.label(node.name) for node in self.plan.nodes)
            raise UsageError(
                f"{member.label} cannot be reached from here: this command controls only {own}",
                hint=f"leave {member.label} out, or have its operator run the command",
            )
        return self.plan.node(member.ordinal)

    def chosen(self, texts: Iterable[str]) -> list[str]:
        """Returns the names of the nodes that a user named, each once; all of this operator's nodes if none is named.
        Raises the errors of `node`."""
        return [*dict.fromkeys(node.name for node in [*map(self.node, texts)] or self.plan.nodes)]

    def label(self, name: str) -> str:
        """Returns the name to show to users for a node: its member's alias, if it has one."""
        return next((member.label for member in self.members if member.name == name), name)

    def require_all(self, command: str, why: str) -> None:
        """Refuses a command that a single member cannot run. `why` continues the sentence "needs all nodes, as".

        Raises:
            UsageError: other operators control some nodes.
        """
        if not self.controls_all:
            raise UsageError(
                f"`{command}` needs all nodes of a network, as {why}; this directory has one member's node",
                hint="run it in a directory that has all nodes, such as a test network from `up -n 4`",
            )

    # Asking and waiting.

    def at(self, name: str) -> NodeCalls:
        """Returns the methods of the node program for one node."""
        return NodeCalls(self, name)

    async def each(self, work: Callable[[str], Awaitable[T]], names: Iterable[str] | None = None) -> Answers[T]:
        """Runs `work` for all these nodes at the same time, by default for `own`, and collects the failures."""
        return await ask_each(work, self.own if names is None else names)

    async def client(self, name: str) -> Rpc:
        """Connects like `connect`, to the node with that name."""
        return await self.connect(self.plan.node(int(name.removeprefix("node"))))

    @contextlib.asynccontextmanager
    async def connections(
        self, names: Iterable[str] | None = None, *, wait: float | None = None
    ) -> AsyncIterator[Connections]:
        """Connects to the clients of these nodes, by default of `own`, for the length of a `with` block. Waits up to
        `wait` seconds for clients that are starting."""
        async with contextlib.AsyncExitStack() as stack:

            async def reach(name: str) -> Rpc:
                connect = partial(self.client, name)
                opening = connect() if wait is None else connect_when_up(connect, timeout=wait)
                return await stack.enter_async_context(await opening)

            found = await self.each(reach, names)
            yield Connections(found.answers, found.failures, nodes=self)

    async def until(
        self, condition: Callable[[Sequence[NodeStatus]], bool], *, timeout: float, progress: Progress = silent
    ) -> bool:
        """Waits until the nodes' statuses meet a condition. Returns False after `timeout` seconds, counted from the
        last progress of a node that catches up. `progress` is told about such a node.

        Raises:
            NotRunningError: the network does not run, or has stopped.
        """
        syncing = SyncProgress()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout) as end, contextlib.aclosing(self.watch()) as changes:
                async for statuses in changes:
                    if condition(statuses):
                        return True
                    if syncing.has_advanced(statuses):
                        end.reschedule(asyncio.get_running_loop().time() + timeout)
                        if syncing.text:
                            progress(syncing.text)
        return False


def no_such_node(network: str, text: str, names: Sequence[str]) -> UsageError:
    """Returns the error for a name that is none of the network's `names`."""
    is_range = len(names) > 1 and [*names] == [node_name(ordinal + 1) for ordinal in range(len(names))]
    shown = f"{names[0]} to {names[-1]}" if is_range else ", ".join(names)
    return UsageError(f"no node {text!r} in {network}", hint=f"its nodes are {shown}")


@dataclass(frozen=True)
class Answers(Generic[T]):
    """Answers of several nodes, and the errors of the others. Both are by name, in the order of the request."""

    answers: dict[str, T] = field(default_factory=dict)
    failures: dict[str, QuorumkitError] = field(default_factory=dict)

    @property
    def reasons(self) -> dict[str, str]:
        """The messages of the failures."""
        return {name: error.message for name, error in self.failures.items()}

    @property
    def errors(self) -> dict[str, QuorumkitError]:
        """The failures, except those of nodes that only lack the method, as earlier releases do."""
        return {name: error for name, error in self.failures.items() if not is_unknown_method(error)}

    def of_all(self) -> dict[str, T]:
        """Returns the answers, or raises the first failure."""
        for error in self.failures.values():
            raise error
        return self.answers


@dataclass(frozen=True, kw_only=True)
class Connections(Answers[Rpc]):
    """Open connections to the clients of some of `nodes`."""

    nodes: Nodes

    async def each(self, work: Callable[[str, Rpc], Awaitable[T]]) -> Answers[T]:
        """Runs `work` with all connections at the same time, and collects the failures."""
        return await ask_each(lambda name: work(name, self.answers[name]), self.answers)


async def ask_each(work: Callable[[str], Awaitable[T]], names: Iterable[str]) -> Answers[T]:
    """Runs `work` for all names at the same time. Raises an error that is not Quorumkit's once all have ended."""
    names, found = [*names], Answers[T]()
    for name, result in zip(names, await asyncio.gather(*map(work, names), return_exceptions=True), strict=True):
        if isinstance(result, QuorumkitError):
            found.failures[name] = result
        elif isinstance(result, BaseException):
            raise result
        else:
            found.answers[name] = result
    return found


@dataclass(frozen=True)
class NodeCalls:
    """The methods of a node program for one node; docs/reference/nodes.md describes them. All raise the errors of
    `Nodes.call`."""

    nodes: Nodes
    name: str

    async def ask(self, method: ControlMethod, *params: Any) -> Any:
        """Calls a method whose first parameter is the node's name."""
        return await self.nodes.call(self.name, method, self.name, *params)

    async def validators(self, blocks: int = 0) -> ValidatorSet:
        answer = await self.ask("node_validators", blocks)
        with expecting(self.name):
            return ValidatorSet.from_json(answer)

    async def propose(self, candidate: str, keys: Mapping[str, str], *, admits: bool | None) -> None:
        await self.ask("node_propose", candidate, dict(keys), admits)

    async def rules(self) -> RulesState:
        return RulesState.from_json(await self.ask("node_rules"))

    async def fork_support(self) -> list[ForkSupport]:
        return [ForkSupport(**each) for each in await self.ask("node_fork_support")]

    async def compare_chains(self) -> ChainComparison | None:
        answer = await self.ask("node_compare_chains")
        return None if answer is None else ChainComparison(**answer)

    async def change_rules(self, action: str, arguments: Sequence[Any] = ()) -> int:
        return int(await self.ask("node_change_rules", action, arguments))

    async def resume_voting(self, *, force: bool, dry_run: bool) -> int | None:
        height: int | None = await self.ask("node_resume_voting", force, dry_run)
        return height

    async def api_keys(self, add: Sequence[ApiKey] = (), remove: Sequence[str] = ()) -> list[ApiKey]:
        return [*map(ApiKey.from_json, await self.ask("node_api_keys", [key.to_json() for key in add], remove))]
