"""The transaction pool of a fake geth, and transactions in geth's format."""

from __future__ import annotations

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator, Coroutine, Mapping
from pathlib import Path
from typing import Any

from eth_account import Account

from quorumkit.engines.bft.cometbft_files import GETH_IPC
from quorumkit.util.unix_sockets import short_socket_path

ALICE, BOB = Account.from_key(b"\x01" * 32), Account.from_key(b"\x02" * 32)
TO = "0x" + "11" * 20


def signed(nonce: int, account: Any = ALICE, **fields: Any) -> tuple[dict[str, Any], str]:
    """Returns a transaction in geth's JSON form (internal/ethapi, RPCTransaction) and in raw form."""
    asked: dict[str, Any] = {"chainId": 1337, "nonce": nonce, "gas": 21000, "value": 7, "data": "0x", "to": TO}
    asked |= fields if "maxFeePerGas" in fields else {"gasPrice": 0} | fields
    one = account.sign_transaction(asked)
    kind = 4 if "authorizationList" in asked else 2 if "maxFeePerGas" in asked else 1 if "accessList" in asked else 0
    reported = {name: hex(value) if type(value) is int else value for name, value in asked.items()}
    reported["input"] = reported.pop("data")
    reported |= {"hash": "0x" + one.hash.hex(), "from": account.address.lower(), "type": hex(kind)}
    reported |= {"v": hex(one.v), "r": hex(one.r), "s": hex(one.s), "to": asked.get("to")}
    return reported, "0x" + one.raw_transaction.hex()


def notification(fields: Mapping[str, Any]) -> bytes:
    params = {"subscription": "0x1", "result": fields}
    message = {"jsonrpc": "2.0", "method": "eth_subscription", "params": params}
    return json.dumps(message, separators=(",", ":")).encode() + b"\n"


@contextlib.asynccontextmanager
async def beside_pool(pool: Pool, work: Coroutine[Any, Any, None]) -> AsyncIterator[None]:
    """Runs that work beside the pool during the block, and checks that it ends only when cancelled."""
    await pool.start()
    task = asyncio.create_task(work)
    try:
        async with asyncio.timeout(20):
            yield
    finally:
        task.cancel()
        await asyncio.wait({task})
        await pool.end()
        assert task.cancelled()


class Pool:
    """The part of geth that concerns the pool."""

    def __init__(self, directory: Path) -> None:
        self.socket = directory / GETH_IPC
        self.socket.parent.mkdir(parents=True, exist_ok=True)
        self.pending: dict[str, tuple[dict[str, Any], str]] = {}
        self.queued: dict[str, tuple[dict[str, Any], str]] = {}
        self.nonces: dict[str, str] = {}
        self.blocks: list[list[str]] = []
        """The hashes of the transactions in each."""
        self.asked: set[str] = set()
        """The methods called."""
        self.refuses = False
        self.fetches = False
        self.offered: list[str] = []
        self.looked_for: set[str] = set()
        self.followed = asyncio.Event()
        self._followers: list[asyncio.StreamWriter] = []
        self._writers: list[asyncio.StreamWriter] = []
        self._server: asyncio.Server | None = None

    def take(self, *transactions: tuple[dict[str, Any], str], notify: bool = True) -> None:
        for reported, raw in transactions:
            self.pending[reported["hash"]] = (reported, raw)
            for follower in self._followers if notify else ():
                follower.write(notification(reported))

    def _content(self, show):
        content = {"pending": {}, "queued": {}}
        for name, which in (("pending", self.pending), ("queued", self.queued)):
            for reported, _ in which.values():
                content[name].setdefault(reported["from"], {})[reported["nonce"]] = show(reported)
        return content

    def answer(self, method: str, params: list[Any]) -> Any:
        self.asked.add(method)
        if method == "txpool_status":
            return {"pending": hex(len(self.pending)), "queued": hex(len(self.queued))}
        if method == "txpool_content":
            return self._content(dict)
        if method == "txpool_contentFrom":
            return {name: accounts.get(params[0], {}) for name, accounts in self._content(dict).items()}
        if method == "txpool_inspect":
            return self._content(lambda fields: f"{fields['to']}: 7 wei + {int(fields['gas'], 16)} gas \u00d7 0 wei")
        if method == "eth_syncing":
            return self.fetches and {"currentBlock": "0x1", "highestBlock": "0x2"}
        if method == "eth_blockNumber":
            return hex(len(self.blocks))
        if method == "eth_getBlockByNumber":
            return {"transactions": self.blocks[int(params[0], 16) - 1]}
        if method == "eth_getTransactionCount":
            next_nonce = int(self.nonces.get(params[0], "0x0"), 16)
            own = {int(reported["nonce"], 16) for reported, _ in self.pending.values() if reported["from"] == params[0]}
            while params[1] == "pending" and next_nonce in own:
                next_nonce += 1
            return hex(next_nonce)
        if method == "eth_getRawTransactionByHash":
            self.looked_for.add(params[0])
            return (self.pending | self.queued).get(params[0], ({}, "0x"))[1]
        assert method == "eth_sendRawTransaction"
        self.offered.append(params[0])
        return None if self.refuses else "0x1"

    def _answered(self, request: dict[str, Any]) -> dict[str, Any]:
        result = self.answer(request["method"], request["params"])
        answer = {"result": result} if result is not None else {"error": {"code": -32000, "message": "no"}}
        return {"jsonrpc": "2.0", "id": request["id"], **answer}

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._writers.append(writer)
        while line := await reader.readline():
            request = json.loads(line)
            if isinstance(request, list):
                answer: Any = [self._answered(one) for one in reversed(request)]
            elif request["method"] == "eth_subscribe":
                self._followers.append(writer)
                self.followed.set()
                answer = {"jsonrpc": "2.0", "id": request["id"], "result": "0x1"}
            else:
                answer = self._answered(request)
            writer.write(json.dumps(answer).encode() + b"\n")
        writer.close()

    async def start(self) -> None:
        self.followed.clear()
        with short_socket_path(self.socket) as name:
            self._server = await asyncio.start_unix_server(self._serve, name)

    async def shut_down_after(self, last: tuple[dict[str, Any], str]) -> None:
        """Simulates a shutdown just after acknowledging that transaction."""
        for writer in self._writers:
            if writer not in self._followers:
                writer.transport.abort()
        await asyncio.sleep(0.1)
        for follower in self._followers:
            follower.write(notification(last[0]))
            await follower.drain()
        await self.end()

    async def end(self) -> None:
        """Simulates a kill."""
        assert self._server is not None
        self._server.close()
        for writer in self._writers:
            writer.transport.abort()
        self._followers, self._writers, self.pending, self.queued = [], [], {}, {}
        self.socket.unlink(missing_ok=True)
