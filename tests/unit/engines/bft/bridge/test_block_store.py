"""Reading decided blocks from CometBFT's socket."""

from __future__ import annotations

import base64
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web

from quorumkit.engines.bft.bridge.engine_api import BEACON_ROOT, Payload, beacon_root
from quorumkit.engines.bft.bridge.recovery import CometBlockStore
from quorumkit.errors import RpcError


def decoded(data: bytes) -> Payload:
    return Payload({"blockHash": data.decode("ascii"), BEACON_ROOT: beacon_root(1)})


async def read_hashes(socket: Path, answers: dict[str, Any], first: int, last: int) -> list[str]:
    async def answer(request: web.Request) -> web.Response:
        asked_for = await request.json()
        assert asked_for["method"] == "block"
        return web.json_response(answers[asked_for["params"]["height"]] | {"jsonrpc": "2.0", "id": asked_for["id"]})

    app = web.Application()
    app.router.add_post("/", answer)
    runner = web.AppRunner(app)
    await runner.setup()
    await web.UnixSite(runner, str(socket)).start()
    try:
        return [payload.hash async for payload in CometBlockStore(socket, decoded).payloads(first, last)]
    finally:
        await runner.cleanup()


def block(*transactions: bytes) -> dict[str, Any]:
    txs = [base64.b64encode(transaction).decode() for transaction in transactions]
    return {"result": {"block_id": {}, "block": {"header": {}, "data": {"txs": txs or None}}}}


async def test_payloads_come_in_order_and_empty_heights_are_skipped(tmp_path: Path) -> None:
    answers = {"3": block(b"0x03"), "4": block(), "5": block(b"0x05")}
    assert await read_hashes(tmp_path / "rpc.sock", answers, 3, 5) == ["0x03", "0x05"]


@pytest.mark.parametrize(
    ("answer", "words"),
    [
        (
            {"error": {"code": -32603, "message": "Internal error", "data": "height 3 is not available"}},
            "Internal error",
        ),
        ({"result": {"block": None}}, "not in the database"),
        ({"result": {}}, "unexpected answer"),
        (block("ü".encode()), "not a payload"),
        ({"result": {"block": {"data": {"txs": ["!"]}}}}, "not a payload"),
    ],
)
async def test_missing_or_invalid_block_is_an_error(tmp_path: Path, answer: dict[str, Any], words: str) -> None:
    with pytest.raises(RpcError, match=words):
        await read_hashes(tmp_path / "rpc.sock", {"3": answer}, 3, 3)


async def test_unreachable_cometbft_is_an_error(tmp_path: Path) -> None:
    with pytest.raises(RpcError, match="CometBFT: block"):
        async for _ in CometBlockStore(tmp_path / "rpc.sock", decoded).payloads(1, 2):
            pass
