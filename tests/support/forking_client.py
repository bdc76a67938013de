"""A fake client whose chain can fork from the common chain."""

from __future__ import annotations

from collections.abc import AsyncGenerator
from typing import Any, Self

from quorumkit.errors import RpcError


class Client:
    """A client whose chain forks from the common chain at `fork_at`."""

    def __init__(self, height: int, *, fork_at: int = 10**9, mined: tuple[str, ...] = ()) -> None:
        self.height, self.fork_at, self.mined = height, fork_at, mined
        self.asked = 0

    async def call(self, method: str, *params: Any, timeout: float = 10) -> Any:
        self.asked += 1
        if self.height < 0:
            raise RpcError("it does not answer")
        match method:
            case "eth_blockNumber":
                return hex(self.height)
            case "eth_getBlockByNumber":
                number = int(params[0], 16)
                fork = "b" if number >= self.fork_at else "a"
                return {"hash": f"0x{fork}{number}"} if number <= self.height else None
            case "eth_getTransactionReceipt":
                return {"blockNumber": "0x1"} if params[0] in self.mined else None
        raise AssertionError(method)

    async def heads(self) -> AsyncGenerator[int]:
        yield self.height

    async def close(self) -> None:
        pass

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exc: object) -> None:
        pass
