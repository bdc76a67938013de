"""Unexpected errors of the transaction manager: the log names their type and place, and never the data they quote."""

from __future__ import annotations

import asyncio
import re
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer, TestClient

from quorumkit.tm import __main__
from quorumkit.tm.api import Api
from quorumkit.tm.peer_http import describe
from quorumkit.tm.server import log_unhandled

PAYLOAD = "the price is 42"


def fail(*_: object, **__: object) -> None:
    raise ValueError(f"cannot handle {PAYLOAD}")


async def test_failed_request_logs_no_payload(caplog: pytest.LogCaptureFixture) -> None:
    async def handler(_: web.BaseRequest, body: bytes) -> web.Response:
        fail(body)
        return web.Response()

    async def ask() -> tuple[int, str]:
        api = Api(lambda _: None)
        api.route("POST", "/send", handler)
        async with TestClient(RawTestServer(api.handle)) as client:
            response = await client.post("/send", data=PAYLOAD)
            return response.status, await response.text()

    assert await ask() == (500, "internal error\n")
    assert PAYLOAD not in caplog.text
    assert re.fullmatch(r"POST /send: ValueError at api\.py:\d+ > .*test_secrets_in_logs\.py:\d+", caplog.messages[0])


async def test_unhandled_error_logs_no_payload(caplog: pytest.LogCaptureFixture) -> None:
    loop = asyncio.get_running_loop()
    loop.set_exception_handler(log_unhandled)
    loop.call_soon(fail, PAYLOAD)
    await asyncio.sleep(0)
    await asyncio.sleep(0)
    assert PAYLOAD not in caplog.text
    assert "unhandled error: ValueError at " in caplog.text


def test_fatal_error_prints_no_payload(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(__main__, "read_config", fail)
    assert __main__.main([str(tmp_path)]) == 1
    stderr = capsys.readouterr().err
    assert stderr.startswith("Error: ValueError at __main__.py:")
    assert PAYLOAD not in stderr


def test_peer_failure_is_described_without_data() -> None:
    assert describe(ValueError(PAYLOAD)) == "ValueError"
    assert describe(ConnectionResetError(104, "Connection reset by peer")) == "[Errno 104] Connection reset by peer"
