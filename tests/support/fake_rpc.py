"""A connection to a client that answers from a table."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import AsyncGenerator
from typing import Any, Self

from quorumkit.errors import RpcError


def refusal(message: str, code: int = -32000) -> RpcError:
    """Returns the error that a client's refusal becomes."""
    error = RpcError(message)
    error.code = code
    return error


class FakeRpc:
    """Implements `Rpc`. An answer is a result, an error to raise, or a function of the parameters."""

    def __init__(self, **answers: Any) -> None:
        self.answers = answers
        self.calls: list[tuple[Any, ...]] = []

    async def call(self, method: str, *params: Any, timeout: float = 10) -> Any:
        self.calls.append((method, *params))
        await asyncio.sleep(0)
        answer = self.answers.get(method, refusal(f"the method {method} does not exist", -32601))
        if isinstance(answer, Exception):
            raise answer
        return answer(*params) if callable(answer) else answer

    async def heads(self) -> AsyncGenerator[int]:
        for number in itertools.count(1):
            yield number
            await asyncio.sleep(0.001)

    async def close(self) -> None:
        pass

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exc: object) -> None:
        await self.close()
