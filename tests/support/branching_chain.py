"""A fake chain for clients to serve, with blocks, transactions and reorganisations."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Sequence
from typing import Any, Self

from quorumkit.errors import RpcError

MINER = "0x" + f"{1:040x}"


def hash_of(number: int, branch: str = "a") -> str:
    return "0x" + branch * 8 + f"{number:056x}"


class BranchingChain:
    """A chain for `client` to serve. Tests may change its public attributes at any time."""

    def __init__(self, height: int = 0) -> None:
        self.branches = ["a"] * (height + 1)
        """The branch of each block, by number."""
        self.transactions: dict[int, list[dict[str, Any]]] = {}
        """By the number of their block."""
        self.receipts: dict[str, dict[str, Any]] = {}
        self.answers: dict[str, Any] = {}
        """Other responses, by method. An exception is raised, and a function is called with the parameters."""
        self.asked: list[tuple[Any, ...]] = []
        self.is_gone = False
        """Whether clients have stopped answering."""
        self.final: int | None = None

    @property
    def height(self) -> int:
        return len(self.branches) - 1

    def grow(self, count: int = 1, branch: str = "a") -> None:
        self.branches += [branch] * count

    def client(self) -> FakeClient:
        return FakeClient(self)

    def block(self, number: int) -> dict[str, Any]:
        return {
            "number": hex(number),
            "hash": hash_of(number, self.branches[number]),
            "parentHash": hash_of(number - 1, self.branches[number - 1]) if number else hash_of(0),
            "timestamp": hex(1_000_000 + number),
            "miner": MINER,
            "gasUsed": "0x0",
            "gasLimit": hex(10**9),
            "size": "0x200",
            "extraData": "0x",
            "stateRoot": hash_of(7),
            "baseFeePerGas": "0x0",
            "transactions": [each | {"blockNumber": hex(number)} for each in self.transactions.get(number, [])],
        }


class FakeClient:
    """See `Rpc`."""

    def __init__(self, chain: BranchingChain) -> None:
        self.chain = chain
        self.is_closed = False

    async def call(self, method: str, *params: Any, timeout: float = 10) -> Any:
        chain = self.chain
        if chain.is_gone:
            raise RpcError(f"node1: {method}: connection lost")
        chain.asked.append((method, *params))
        if method in chain.answers:
            if isinstance(chain.answers[method], Exception):
                raise chain.answers[method]
            return chain.answers[method](*params) if callable(chain.answers[method]) else chain.answers[method]
        answer = getattr(self, method, None)
        if answer is None:
            raise refused(f"the method {method} does not exist", -32601)
        return answer(*params)

    def eth_blockNumber(self) -> str:
        return hex(self.chain.height)

    def eth_getBlockByNumber(self, number: str, full: bool) -> Any:
        return self.chain.block(int(number, 16)) if int(number, 16) <= self.chain.height else None

    def eth_getTransactionByBlockHashAndIndex(self, name: str, place: str) -> Any:
        block = self.eth_getBlockByHash(name, True)
        return block and block["transactions"][int(place, 16)]

    def eth_getBlockByHash(self, name: str, full: bool) -> Any:
        blocks = map(self.chain.block, range(self.chain.height + 1))
        return next((block for block in blocks if block["hash"] == name), None)

    def eth_getHeaderByNumber(self, which: str) -> Any:
        assert which == "finalized"
        if self.chain.final is None:
            raise refused("finalized block not found", -39001)
        return self.chain.block(self.chain.final)

    def eth_getTransactionByHash(self, name: str) -> Any:
        return next((each for each in self._all() if each["hash"] == name), None)

    def eth_getTransactionReceipt(self, name: str) -> Any:
        return self.chain.receipts.get(name)

    async def heads(self) -> AsyncGenerator[int]:
        yield self.chain.height

    async def close(self) -> None:
        self.is_closed = True

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exc: object) -> None:
        await self.close()

    def _all(self) -> Sequence[dict[str, Any]]:
        return [each for those in self.chain.transactions.values() for each in those]


def refused(message: str, code: int, data: str | None = None) -> RpcError:
    """Returns a client's error response."""
    error = RpcError(f"node1: eth_call: {message}")
    error.code, error.data = code, data
    return error
