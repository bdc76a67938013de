"""A fake client on whose chain the storage contract is deployed in block 5."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable
from typing import Any, Self

from eth_utils.crypto import keccak

from quorumkit.errors import RpcError
from quorumkit.ethereum.contracts import storage_contract
from quorumkit.operations.verify import VALUE

SENDER = "0x6ac7ea33f8831ea9dcc53393aaa88b25a785dbf0"
CONTRACT = "0xcd234a471b72ba2f1ccf0a70fcaba648a5eecd8d"
DEPLOYED = "0x" + "d1" * 32


def hash_of(number: int, fork: str = "main") -> str:
    return "0x" + keccak(text=f"{fork} {number}").hex()


class Chain:
    """One chain that all nodes share: the transaction is in block 5."""

    def __init__(self) -> None:
        self.sent: list[dict[str, Any]] = []


class FakeNode:
    """A client; its fields say what is wrong with it."""

    def __init__(
        self,
        chain: Chain,
        *,
        value: int = VALUE,
        fork: str = "main",
        heights: tuple[int, ...] = (3, 4, 5, 6),
        broken: str | None = None,
        status: str = "0x1",
        accounts: tuple[str, ...] = (SENDER,),
    ) -> None:
        self.chain, self.value, self.fork, self.heights = chain, value, fork, heights
        self.broken, self.status, self.accounts = broken, status, accounts
        self.closed = False
        self.height = heights[0]

    async def call(self, method: str, *params: Any, timeout: float = 10) -> Any:
        if method == self.broken:
            raise RpcError(f"node: {method}: connection lost")
        answer: Callable[..., Any] = getattr(self, method)
        return answer(*params)

    def eth_accounts(self) -> list[str]:
        return list(self.accounts)

    def quorumkit_transactionStatus(self, transaction: str) -> dict[str, str]:
        return {"state": "pending"}

    def quorumkit_accountRoles(self, account: str) -> None:
        """The network has no account permissions."""

    def eth_gasPrice(self) -> str:
        return hex(1000)

    def eth_chainId(self) -> str:
        return hex(1337)

    def eth_blockNumber(self) -> str:
        return hex(self.height)

    def eth_getBalance(self, account: str, block: str) -> str:
        return hex(10**21)

    def eth_getTransactionCount(self, account: str, block: str) -> str:
        return "0x0"

    def txpool_contentFrom(self, account: str) -> dict[str, Any]:
        return {"pending": {}, "queued": {}}

    def eth_sendTransaction(self, transaction: dict[str, Any]) -> str:
        self.chain.sent.append(transaction)
        return DEPLOYED

    def eth_getTransactionReceipt(self, hash_: str) -> dict[str, Any] | None:
        if self.height < 5:
            return None
        return {
            "contractAddress": CONTRACT,
            "blockNumber": hex(5),
            "blockHash": hash_of(5, self.fork),
            "status": self.status,
            "transactionHash": hash_,
        }

    def eth_getBlockByNumber(self, number: str, full: bool) -> dict[str, Any] | None:
        return {"hash": hash_of(int(number, 16), self.fork)} if int(number, 16) <= self.height else None

    def eth_call(self, transaction: dict[str, Any], block: Any) -> str:
        assert transaction == {"to": CONTRACT, "data": storage_contract().get_data()}
        assert block == {"blockHash": hash_of(5, self.fork)}
        return hex(self.value) if self.value >= 0 else "0x"

    async def heads(self) -> AsyncGenerator[int]:
        for height in self.heights:
            self.height = height
            yield height
            await asyncio.sleep(0)
        while True:
            await asyncio.sleep(0.01)
            yield self.heights[-1]

    async def close(self) -> None:
        self.closed = True

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exc: object) -> None:
        await self.close()
