"""A fake chain with votes about validators, for nodes of a `FakePlatform`."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable
from typing import Any, Self, cast

from quorumkit.engines.base import Validator, ValidatorSet, Vote
from quorumkit.errors import RpcError
from quorumkit.ethereum.rpc import Rpc
from quorumkit.model.consensus import consensus_of
from support.fake_platform import FakePlatform


class Chain:
    """A chain with contract-style votes. A vote is in the next block, which is made when a caller waits."""

    def __init__(self, platform: FakePlatform, validators: int) -> None:
        known_by = consensus_of(platform.plan.spec.consensus.kind).validator_address
        self.addresses = {known_by(node.identity).lower(): node.name for node in platform.plan.nodes}
        self.of = {name: address for address, name in self.addresses.items()}
        self.validators = [*self.addresses][:validators]
        self.votes: dict[tuple[str, str], bool] = {}
        self.sent: list[tuple[str, str, bool | None]] = []
        self.height = 7
        self.refuses: dict[str, str] = {}
        """Why nodes cannot vote, by name."""
        self.deaf: set[str] = set()
        """Nodes whose votes are never mined."""
        self.passes_over = 0
        """The number of changes that are skipped although they have enough votes."""
        self.ends_at: int | None = None
        self.when_block: Callable[[], None] = lambda: None
        platform.answers |= {"node_validators": self.report_validators, "node_propose": self.propose}
        platform.clients = dict.fromkeys(self.of, lambda: cast("Rpc", Client(self)))

    @property
    def names(self) -> list[str]:
        return [self.addresses.get(address, address) for address in self.validators]

    @property
    def needed(self) -> int:
        return len(self.validators) // 2 + 1

    def report_validators(self, name: str, asked: str, blocks: int) -> dict[str, Any]:
        assert name == asked
        made = [Validator(address, 0, proposed=blocks, signed=blocks) for address in self.validators]
        votes = tuple(Vote(voter, about, admits) for (voter, about), admits in self.votes.items())
        return ValidatorSet(self.height, tuple(made), votes, self.needed, blocks).to_json()

    def propose(self, name: str, asked: str, about: str, keys: dict[str, str], admits: bool | None) -> None:
        if admits is not None and name in self.refuses:
            raise RpcError(self.refuses[name])
        self.sent.append((name, about, admits))

    def next_block(self) -> int:
        self.when_block()
        if self.height == self.ends_at:
            return self.height
        self.height += 1
        for name, about, admits in self.sent:
            self.votes.pop((self.of[name], about), None)
            if admits is not None and admits != (about in self.validators) and name not in self.deaf:
                self.votes[self.of[name], about] = admits
                self._count(about, admits)
        self.sent.clear()
        return self.height

    def _count(self, about: str, admits: bool) -> None:
        if [vote for (_, other), vote in self.votes.items() if other == about].count(admits) < self.needed:
            return
        if self.passes_over:
            self.passes_over -= 1
            return
        (self.validators.append if admits else self.validators.remove)(about)
        self.votes = {key: vote for key, vote in self.votes.items() if key[1] != about}


class Client:
    """A client of any node."""

    def __init__(self, chain: Chain) -> None:
        self._chain = chain

    async def heads(self) -> AsyncGenerator[int]:
        while True:
            await asyncio.sleep(0)
            yield self._chain.next_block()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exc: object) -> None: ...
