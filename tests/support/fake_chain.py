"""A fake chain that several nodes serve over HTTP. It accepts all transactions unchecked."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from typing import Any

import rlp  # type: ignore[import-untyped]
from aiohttp import web

from quorumkit.ethereum.hashing import keccak256

PERIOD = 0.05  # seconds


class FakeChain:
    """Mines all accepted transactions every 50 ms."""

    def __init__(self, *, chain_id: int = 1337, finality: bool = True) -> None:
        self.chain_id = chain_id
        self.finality = finality
        self.blocks: list[dict[str, Any]] = [_block(0, "0x0", [])]
        self.pool: list[str] = []
        self.taken: dict[str, list[str]] = {}
        """Transaction hashes, by the node that accepted them."""
        self.judge: Callable[[str, int], str | None] = lambda node, count: None
        """Returns a node's reason to refuse a transaction, given the number sent before it."""
        self.drops: Callable[[int], bool] = lambda count: False
        """Whether an accepted transaction is lost."""
        self.drop_reason: str | None = None
        """Reason that nodes give for a lost transaction; None if they lack the method, as GoQuorum does."""
        self.fails: Callable[[str, str], bool] = lambda node, method: False
        """Whether a node answers a batch of this method with an HTTP error."""
        self.delay = 0.0  # seconds before an answer
        self.payloads: dict[str, tuple[str, str]] = {}
        """The sender and content of each stored payload, by hash."""
        self.sealed: dict[str, dict[str, Any]] = {}
        """The other fields of those transactions."""
        self.shared: list[tuple[str, list[str], str, str]] = []
        """Private transactions: the accepting node, the parties, the recipient and the payload."""
        self.marker: str | None = None
        """The address that public transactions with payloads' hashes go to; None as with GoQuorum."""
        self._asked = 0

    def answer(self, node: str, method: str, params: list[Any]) -> Any:
        if method == "eth_chainId":
            return hex(self.chain_id)
        if method == "eth_gasPrice":
            return "0x0"
        if method == "eth_blockNumber":
            return hex(len(self.blocks) - 1)
        if method == "eth_getTransactionByHash":
            return {"hash": params[0]} if params[0] in self.pool else None
        if method == "quorumkit_transactionStatus":
            if self.drop_reason is None:
                raise ValueError("the method does not exist")
            if any(params[0] in block["transactions"] for block in self.blocks):
                return {"state": "included"}
            return {"state": "pending" if params[0] in self.pool else "dropped", "reason": self.drop_reason}
        if method == "eth_getHeaderByNumber":
            return self.blocks[-1] if self.finality else None
        if method == "eth_getBlockByNumber":
            number = len(self.blocks) - 1 if params[0] == "latest" else int(params[0], 16)
            return self.blocks[number] if number < len(self.blocks) else None
        if method == "eth_fillTransaction":
            to = self.marker or params[0].get("to")
            return {"tx": {"input": self._store(node, **params[0]), "to": to, "gas": "0x7530"}}
        if method == "eth_sendRawPrivateTransaction":
            self._share(node, *params)
        else:
            assert method == "eth_sendRawTransaction"
            if self.marker:
                self._mark(node, *params)
        self._asked += 1
        if reason := self.judge(node, self._asked - 1):
            raise ValueError(reason)
        hash_ = "0x" + keccak256(bytes.fromhex(params[0][2:])).hex()
        self.taken.setdefault(node, []).append(hash_)
        if not self.drops(self._asked - 1):
            self.pool.append(hash_)
        return hash_

    def _store(self, node: str, *, data: str, privateFor: list[str], **more: str) -> str:
        """Gives a payload to the node's transaction manager."""
        digest = "0x" + f"{len(self.payloads):0128x}"
        self.sealed[digest] = {"privateFor": privateFor, **more}
        self.payloads[digest] = node, data
        return digest

    def _share(self, node: str, raw: str, private: dict[str, list[str]]) -> None:
        """Handles a GoQuorum private transaction, which is marked and holds the hash of a stored payload."""
        _, price, _, to, _, digest, v, _, _ = rlp.decode(bytes.fromhex(raw[2:]))
        owner, data = self.payloads["0x" + digest.hex()]
        if owner != node or v[0] not in (37, 38) or price:
            raise ValueError("payload not found")
        self.shared.append((node, private["privateFor"], to.hex(), data))

    def _mark(self, node: str, raw: str) -> None:
        """Handles a marker transaction: an ordinary transaction with the nonce that the payload was sealed for."""
        nonce, _, gas, to, _, digest, v, _, _ = rlp.decode(bytes.fromhex(raw[2:]))
        owner, data = self.payloads["0x" + digest.hex()]
        sealed = self.sealed["0x" + digest.hex()]
        if owner != node or f"0x{to.hex()}" != self.marker or gas.hex() != "7530" or v[0] in (37, 38):
            raise ValueError("no marker")
        if int.from_bytes(nonce) != int(sealed["nonce"], 16):
            raise ValueError("another nonce")
        self.shared.append((node, sealed["privateFor"], sealed.get("to", "")[2:], data))

    def seal(self) -> None:
        """Mines the next block."""
        self.blocks.append(_block(len(self.blocks), self.blocks[-1]["hash"], self.pool))
        self.pool = []

    @contextlib.asynccontextmanager
    async def serving(self, nodes: list[str]) -> AsyncIterator[dict[str, str]]:
        """Serves and mines during the block. Yields the URLs by node."""
        app = web.Application()
        app.router.add_post("/{node}", self._serve)
        runner = web.AppRunner(app)
        await runner.setup()
        site = web.TCPSite(runner, "127.0.0.1", 0)
        await site.start()
        port = runner.addresses[0][1]
        sealing = asyncio.create_task(self._seal())
        try:
            yield {node: f"http://127.0.0.1:{port}/{node}" for node in nodes}
        finally:
            sealing.cancel()
            await asyncio.gather(sealing, return_exceptions=True)
            await runner.cleanup()

    async def _seal(self) -> None:
        while True:
            await asyncio.sleep(PERIOD)
            self.seal()

    async def _serve(self, request: web.Request) -> web.Response:
        asked = await request.json()
        if isinstance(asked, list):
            await asyncio.sleep(self.delay)
            if self.fails(request.match_info["node"], asked[0]["method"]):
                raise web.HTTPServiceUnavailable
            return web.json_response([self._one(request.match_info["node"], each) for each in asked])
        return web.json_response(self._one(request.match_info["node"], asked))

    def _one(self, node: str, asked: dict[str, Any]) -> dict[str, Any]:
        try:
            return {"id": asked["id"], "result": self.answer(node, asked["method"], asked["params"])}
        except ValueError as error:
            return {"id": asked["id"], "error": {"code": -32000, "message": str(error)}}


def _block(number: int, parent: str, transactions: list[str]) -> dict[str, Any]:
    hash_ = "0x" + keccak256(f"{number} {parent} {transactions}".encode()).hex()
    return {"number": hex(number), "hash": hash_, "parentHash": parent, "transactions": transactions}
