"""A unix socket that answers JSON-RPC with the functions that a test gives it."""

from __future__ import annotations

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

from quorumkit.errors import RpcError
from quorumkit.util.unix_sockets import short_socket_path


@contextlib.asynccontextmanager
async def json_rpc_socket(path: Path, **methods: Callable[..., Any]) -> AsyncIterator[Callable[[Any], None]]:
    """Serves the methods, which may raise an RpcError. Yields a function that sends an event of the subscription 0x1 to
    all clients."""
    writers: list[asyncio.StreamWriter] = []

    def write(writer: asyncio.StreamWriter, **message: Any) -> None:
        writer.write(json.dumps({"jsonrpc": "2.0", **message}).encode() + b"\n")

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writers.append(writer)
        while line := await reader.readline():
            request = json.loads(line)
            try:
                write(writer, id=request["id"], result=methods[request["method"]](*request["params"]))
            except RpcError as error:
                write(writer, id=request["id"], error={"code": -32000, "message": error.message})
        writer.close()

    def notify(event: Any) -> None:
        for writer in writers:
            write(writer, method="eth_subscription", params={"subscription": "0x1", "result": event})

    path.parent.mkdir(parents=True, exist_ok=True)
    with short_socket_path(path) as name:
        server = await asyncio.start_unix_server(serve, name)
    try:
        async with asyncio.timeout(20):
            yield notify
    finally:
        server.close()
        for writer in writers:
            writer.transport.abort()
        path.unlink(missing_ok=True)
