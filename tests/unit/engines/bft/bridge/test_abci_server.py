"""The ABCI socket server, as CometBFT uses it."""

from __future__ import annotations

import asyncio
import contextlib
import stat
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from quorumkit.engines.bft.bridge import abci_pb2 as abci
from quorumkit.engines.bft.bridge.abci_server import Handler, Server, WireError, framed
from quorumkit.errors import NodeError, QuorumkitError
from quorumkit.util.unix_sockets import short_socket_path

pytestmark = pytest.mark.virtual_time


class Client:
    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer = reader, writer

    @classmethod
    async def connect(cls, path: Path) -> Client:
        with short_socket_path(path) as name:
            return cls(*await asyncio.open_unix_connection(name))

    def send(self, **request: Any) -> None:
        self.writer.write(framed(abci.Request(**request)))

    async def answer(self) -> abci.Response:
        length = shift = 0
        while True:
            byte = (await self.reader.readexactly(1))[0]
            length |= (byte & 0x7F) << shift
            shift += 7
            if byte < 0x80:
                break
        return abci.Response.FromString(await self.reader.readexactly(length))


@contextlib.asynccontextmanager
async def serving(path: Path, handlers: dict[str, Handler]) -> AsyncIterator[tuple[Server, Client, list[str]]]:
    messages: list[str] = []
    server = Server(handlers, log=lambda level, text: messages.append(f"{level} {text}"))
    await server.listen(path)
    client = await Client.connect(path)
    try:
        async with asyncio.timeout(10):
            yield server, client, messages
    finally:
        client.writer.close()
        await server.close()


async def test_responses_keep_the_request_order(tmp_path: Path) -> None:
    async def query(request: abci.RequestQuery) -> abci.ResponseQuery:
        await asyncio.sleep(0.02 if request.path == "slow" else 0)
        return abci.ResponseQuery(value=request.path.encode())

    async with serving(tmp_path / "abci.sock", {"query": query}) as (_, client, _output):
        client.send(query={"path": "slow"})
        client.send(query={"path": "quick"})
        client.send(flush={})
        client.send(echo={"message": "x" * 1000})
        assert (await client.answer()).query.value == b"slow"
        assert (await client.answer()).query.value == b"quick"
        assert (await client.answer()).WhichOneof("value") == "flush"
        assert (await client.answer()).echo.message == "x" * 1000


async def test_one_connection_does_not_wait_for_another(tmp_path: Path) -> None:
    release = asyncio.Event()

    async def info(_: abci.RequestInfo) -> abci.ResponseInfo:
        await release.wait()
        return abci.ResponseInfo()

    async with serving(tmp_path / "abci.sock", {"info": info}) as (_, client, _output):
        client.send(info={})
        other = await Client.connect(tmp_path / "abci.sock")
        other.send(echo={"message": "there"})
        assert (await other.answer()).echo.message == "there"
        release.set()
        assert (await client.answer()).WhichOneof("value") == "info"
        other.writer.close()


async def test_flood_on_one_connection_does_not_starve_the_others(tmp_path: Path) -> None:
    """A hostile member's mempool flood once halted a network, because no other request was answered."""
    maximum = 20_000

    checked = 0

    async def check_tx(_: abci.RequestCheckTx) -> abci.ResponseCheckTx:
        nonlocal checked
        checked += 1
        if checked == 1:
            consensus.send(commit={})
        return abci.ResponseCheckTx(code=1)

    async def commit(_: abci.RequestCommit) -> abci.ResponseCommit:
        return abci.ResponseCommit(retain_height=checked)

    handlers: dict[str, Handler] = {"check_tx": check_tx, "commit": commit}
    async with serving(tmp_path / "abci.sock", handlers) as (_, mempool, _output):
        consensus = await Client.connect(tmp_path / "abci.sock")
        mempool.writer.write(framed(abci.Request(check_tx=abci.RequestCheckTx(tx=b"12345678"))) * maximum)
        assert 0 < (await consensus.answer()).commit.retain_height < maximum / 10
        for _ in range(maximum):
            assert (await mempool.answer()).check_tx.code == 1
        consensus.writer.close()


async def test_large_request_is_read_completely(tmp_path: Path) -> None:
    async def process_proposal(request: abci.RequestProcessProposal) -> abci.ResponseProcessProposal:
        answers = abci.ResponseProcessProposal
        return answers(status=answers.ACCEPT if list(request.txs) == [large] else answers.REJECT)

    large = bytes(range(256)) * 12_000
    async with serving(tmp_path / "abci.sock", {"process_proposal": process_proposal}) as (_, client, _output):
        client.send(process_proposal={"txs": [large]})
        client.send(flush={})
        assert (await client.answer()).process_proposal.status == abci.ResponseProcessProposal.ACCEPT
        assert (await client.answer()).WhichOneof("value") == "flush"


@pytest.mark.parametrize("error", [NodeError("the disk is full"), RuntimeError("the disk is full")])
async def test_failed_request_stops_the_bridge_with_its_reason(tmp_path: Path, error: Exception) -> None:
    async def commit(_: abci.RequestCommit) -> abci.ResponseCommit:
        raise error

    async with serving(tmp_path / "abci.sock", {"commit": commit}) as (server, client, messages):
        client.send(commit={})
        assert "the disk is full" in (await client.answer()).exception.error
        with pytest.raises(QuorumkitError, match="the disk is full"):
            await server.wait()
        assert "ERROR" in messages[0]


@pytest.mark.parametrize(
    ("sent", "expected"),
    [
        (b"\x05\xff\xff\xff\xff\xff", "invalid ABCI request"),
        (b"\xff\xff\xff\xff\x0f", "more than"),
        (b"\x80" * 20, "more than"),
        (b"\x00", "unsupported request"),
    ],
)
async def test_invalid_abci_stops_the_bridge(tmp_path: Path, sent: bytes, expected: str) -> None:
    async with serving(tmp_path / "abci.sock", {}) as (server, client, _):
        client.writer.write(sent)
        with pytest.raises(WireError, match=expected):
            await server.wait()


async def test_disconnect_within_a_message_is_not_a_failure(tmp_path: Path) -> None:
    async with serving(tmp_path / "abci.sock", {}) as (server, client, messages):
        client.writer.write(b"\x20half")
        client.writer.close()
        other = await Client.connect(tmp_path / "abci.sock")
        other.send(echo={"message": "anew"})
        assert (await other.answer()).echo.message == "anew"
        other.writer.close()
        assert not messages
        waiting = asyncio.ensure_future(server.wait())
        await asyncio.sleep(0)
        assert not waiting.done()
        waiting.cancel()


async def test_socket_is_private_and_replaces_a_stale_socket(tmp_path: Path) -> None:
    path = tmp_path.joinpath(*["a-directory-with-a-long-name"] * 6, "abci.sock")
    path.parent.mkdir(parents=True)
    path.write_text("left by a killed one")

    async with serving(path, {}) as (_, client, _output):
        assert stat.S_IMODE(path.stat().st_mode) == 0o600
        client.send(echo={"message": "deep"})
        assert (await client.answer()).echo.message == "deep"
    assert not path.exists()


async def test_listen_failure_is_reported(tmp_path: Path) -> None:
    server = Server({}, log=lambda level, text: None)
    with pytest.raises(WireError, match="cannot listen"):
        await server.listen(tmp_path / "nowhere" / "abci.sock")
    await server.close()
