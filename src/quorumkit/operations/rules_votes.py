"""Reads the rules contract, and casts the votes of the validators that a command can reach."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from quorumkit.engines.base import RulesKeeper, driver_of
from quorumkit.errors import NodeError, NotRunningError, QuorumkitError, UsageError, WaitTimeoutError
from quorumkit.model.node_record import read_record
from quorumkit.model.rules import ForkSupport, RulesState
from quorumkit.operations.node_requests import ask_program
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.reporting import Progress

_SYNC_TIMEOUT = 60.0  # seconds for a node to get a block that another node has
_SYNC_POLL = 0.2  # seconds


@dataclass(frozen=True)
class Outcome:
    """The result of a vote."""

    passed: bool
    voted: Sequence[str]
    """The nodes that voted now."""
    state: RulesState
    """The rules after the votes."""


class Voters:
    """The nodes that a command can ask about the rules: those of a network directory, or a single node."""

    def __init__(self, accounts: Mapping[str, str], call: Callable[..., Awaitable[Any]]) -> None:
        """`accounts` are the nodes' accounts by name. `call` is like `OpenNetwork.call`."""
        self.accounts = {name: account.lower() for name, account in accounts.items()}
        self._call = call

    @classmethod
    def of_network(cls, network: OpenNetwork) -> Voters:
        """Raises:
        UsageError: the network's rules cannot change.
        """
        _check_engine(network.spec.engine.kind, network.spec.consensus.kind)
        return cls({node.name: node.identity.account for node in network.plan.members}, network.call)

    @classmethod
    def in_directory(cls, directory: Path) -> Voters:
        """Returns the running node in this directory, as in a node's container."""
        record = read_record(directory)
        _check_engine(record.engine.kind, record.consensus.kind)
        return cls(
            {record.name: record.identity.account}, lambda _, method, *args: ask_program(directory, method, args)
        )

    async def state_of(self, name: str, *, block: int = 0) -> RulesState:
        """Returns the rules as a node sees them, once it has that block."""
        deadline = asyncio.get_running_loop().time() + _SYNC_TIMEOUT
        while (state := RulesState.from_json(await self._call(name, "node_rules", name))).block < block:
            if asyncio.get_running_loop().time() > deadline:
                raise WaitTimeoutError(f"{name} has not reached block {block}", hint="see `quorumkit status`")
            await asyncio.sleep(_SYNC_POLL)
        return state

    async def states(self) -> tuple[dict[str, RulesState], dict[str, str]]:
        """Returns the rules as each node sees them, and why the other nodes do not answer.

        Raises:
            NotRunningError: no node answers.
        """
        states, failures = {}, {}
        results = await asyncio.gather(*map(self.state_of, self.accounts), return_exceptions=True)
        for name, result in zip(self.accounts, results, strict=True):
            if isinstance(result, QuorumkitError):
                failures[name] = result.message
            elif isinstance(result, BaseException):
                raise result
            else:
                states[name] = result
        if not states:
            raise NotRunningError(
                f"no node reports the rules: {next(iter(failures.values()))}",
                hint="start the network with this release: quorumkit up --restart",
            )
        return states, failures

    async def state(self) -> RulesState:
        """Returns the rules at the newest block that a node has."""
        return newest((await self.states())[0])

    async def require_feature(self, feature: str) -> RulesState:
        """Checks that every node supports a feature, and returns the rules.

        Raises:
            NodeError: a node does not answer, or lacks the feature.
        """
        states, failures = await self.states()
        failures |= {name: "its release or client lacks it" for name in states if feature not in states[name].features}
        if failures:
            name, reason = next(iter(failures.items()))
            raise NodeError(
                f"{name} may not support {feature}: {reason}",
                hint="run this release on all nodes (quorumkit up --restart); nothing was changed",
            )
        return newest(states)

    async def fork_support(self, name: str) -> list[ForkSupport]:
        """Returns whether a node and its peers can follow the next fork (`RulesKeeper.fork_support`)."""
        return [ForkSupport(**each) for each in await self._call(name, "node_fork_support", name)]

    async def change(self, name: str, action: str, *arguments: Any) -> RulesState:
        """Has a node call the rules contract (`RulesKeeper.change_rules`), and returns the rules afterwards."""
        return await self.state_of(name, block=await self._call(name, "node_change_rules", name, action, arguments))

    async def vote(
        self, action: str, arguments: Sequence[Any], *, is_done: Callable[[RulesState], bool], progress: Progress
    ) -> Outcome:
        """Casts as many votes as the change needs, if it is not in effect. Deploys the contract if it is missing.

        Raises:
            NodeError: none of these nodes is a validator that runs, or the contract refuses the vote.
        """
        states, _ = await self.states()
        state = newest(states)
        if is_done(state):
            return Outcome(True, (), state)
        # Exactly a majority votes: a further vote would stay open, and count towards a later change.
        voters = [name for name in states if self.accounts[name] in state.validators][: state.needed]
        if not voters:
            raise NodeError("no running validator can be asked to vote", hint="see `quorumkit validators`")
        if not state.deployed:
            progress("deploying the rules contract")
            state = await self.change(voters[0], "deploy")
        progress(f"voting as {', '.join(voters)}")
        await asyncio.gather(*(self.state_of(name, block=state.block) for name in voters))
        results = await asyncio.gather(*(self.change(name, action, *arguments) for name in voters))
        state = max(results, key=lambda result: result.block)
        await self.wait_for(state)
        return Outcome(is_done(state), voters, state)

    async def wait_for(self, state: RulesState) -> None:
        """Waits until the nodes that answer have these rules."""
        await asyncio.gather(
            *(self.state_of(name, block=state.block) for name in self.accounts), return_exceptions=True
        )

    async def set_parameter(self, name: str, value: int, progress: Progress) -> Outcome:
        """Votes to set a parameter."""
        return await self.vote(
            "vote", [name, value], is_done=lambda state: state.parameters.get(name, 0) == value, progress=progress
        )


def newest(states: Mapping[str, RulesState]) -> RulesState:
    """Returns the rules at the highest block."""
    return max(states.values(), key=lambda state: state.block)


def has_rules(engine: str, consensus: str) -> bool:
    """Returns whether the rules of such a network can change by vote."""
    return isinstance(driver_of(engine, consensus), RulesKeeper)


def _check_engine(engine: str, consensus: str) -> None:
    if not has_rules(engine, consensus):
        raise UsageError(
            f"a network with consensus kind {consensus} has no rules that change by vote",
            hint="use the default consensus kind",
        )
