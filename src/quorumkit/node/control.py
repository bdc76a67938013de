"""The node program's control socket, and the file that describes a running node program.

The control socket serves JSON-RPC 2.0, one message per line, on a unix socket that only its owner can open.
`model/control_methods.py` lists the methods.
"""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import json
import traceback
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

from quorumkit.errors import METHOD_NOT_FOUND, QuorumkitError
from quorumkit.util.files import to_json, write_atomic
from quorumkit.util.unix_sockets import bound_socket

if TYPE_CHECKING:
    from quorumkit.model.control_methods import ControlMethod

_MAX_REQUEST = 4 * 2**20
"""Limit for one request, in bytes. A request may contain the environment of the operator's shell."""

SOCKET_NAME = "control.sock"
_NOTIFY_INTERVAL = 0.02  # seconds; changes within this time are sent as one notification

Methods = Mapping["ControlMethod", Callable[..., Any]]
"""The methods by name: functions or coroutine functions."""


async def answer_to(request: Mapping[str, Any], methods: Methods) -> dict[str, Any]:
    """Calls the requested method and returns the answer: the request's `id`, with `result` or `error`."""
    answer: dict[str, Any] = {"id": request.get("id")}
    method = methods.get(cast("ControlMethod", str(request["method"])))
    try:
        if method is None:
            answer["error"] = {"code": METHOD_NOT_FOUND, "message": f"no method {request['method']}"}
        else:
            result = method(*request.get("params", []))
            answer["result"] = await result if inspect.isawaitable(result) else result
    except (TypeError, ValueError) as error:
        answer["error"] = {"code": -32602, "message": str(error)}
    except QuorumkitError as error:
        answer["error"] = {"code": -32000, "message": error.message}
        if error.hint:
            answer["error"]["data"] = {"hint": error.hint}
    except Exception as error:
        # Answer immediately instead of letting the caller run into its timeout.
        traceback.print_exc()
        answer["error"] = {"code": -32603, "message": f"the node program failed: {type(error).__name__}: {error}"}
    return answer


class ControlServer:
    """Serves the control socket of one node program."""

    def __init__(self, path: Path, methods: Methods, next_change: Callable[[], asyncio.Event]) -> None:
        """`status_subscribe` sends the result of `node_status` now and after each change. `next_change` returns the
        event that is set at the next change."""
        self._path = path
        self._methods = methods
        self._next_change = next_change
        self._server: asyncio.Server | None = None
        self._connections: set[asyncio.Task[None]] = set()

    async def listen(self) -> None:
        """Opens the socket. Replaces the socket of a killed node program; the caller holds the lock."""
        self._path.unlink(missing_ok=True)
        self._server = await asyncio.start_unix_server(self._serve, sock=bound_socket(self._path), limit=_MAX_REQUEST)

    async def close(self) -> None:
        if self._server is not None:
            self._server.close()
        for connection in self._connections:
            connection.cancel()
        await asyncio.gather(*self._connections, return_exceptions=True)
        self._path.unlink(missing_ok=True)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._connections.add(task)
        watchers: list[asyncio.Task[None]] = []
        requests: set[asyncio.Task[None]] = set()
        try:
            while line := await reader.readline():
                request = json.loads(line)
                if request["method"] == "status_subscribe":
                    self._send(writer, {"id": request.get("id"), "result": "status"})
                    watchers.append(asyncio.create_task(self._watch(writer)))
                else:
                    answering = asyncio.create_task(self._answer(request, writer))
                    requests.add(answering)
                    answering.add_done_callback(requests.discard)
        except (OSError, ValueError, KeyError, TypeError, RecursionError, asyncio.CancelledError):
            pass  # the client disconnected or sent garbage, or the program ends
        finally:
            for watcher in [*watchers, *requests]:
                watcher.cancel()
            writer.close()
            self._connections.discard(task)

    async def _answer(self, request: dict[str, Any], writer: asyncio.StreamWriter) -> None:
        answer = await answer_to(request, self._methods)
        with contextlib.suppress(OSError):
            self._send(writer, answer)
            await writer.drain()

    async def _watch(self, writer: asyncio.StreamWriter) -> None:
        # Closing the connection shows the client that no more changes follow.
        with contextlib.closing(writer), contextlib.suppress(OSError):
            while True:
                change = self._next_change()  # before reading the status, so that no change is missed
                params = {"subscription": "status", "result": self._methods["node_status"]()}
                self._send(writer, {"method": "status_subscription", "params": params})
                await writer.drain()
                await change.wait()
                await asyncio.sleep(_NOTIFY_INTERVAL)

    @staticmethod
    def _send(writer: asyncio.StreamWriter, message: dict[str, Any]) -> None:
        writer.write(json.dumps({"jsonrpc": "2.0", **message}).encode() + b"\n")


HEALTH_PORT_VARIABLE = "QUORUMKIT_HEALTH_PORT"
"""Environment variable of HAProxy with the node program's health port, from which HAProxy learns which nodes are
ready."""


# The file in the state directory by which later commands find a node program, or clean up after it.


INFO_NAME = "supervisor.json"
LOCK_NAME = "supervisor.lock"


def write_info(state: Path, info: dict[str, Any]) -> None:
    """Raises OSError if the file cannot be written."""
    write_atomic(state / INFO_NAME, to_json(info), mode=0o600, durable=False)


def read_info(state: Path) -> dict[str, Any] | None:
    """Reads what the node program of a state directory wrote about itself; None if the file is missing, or damaged
    by a loss of power."""
    path = state / INFO_NAME
    try:
        value = json.loads(path.read_bytes())
        if not isinstance(value["pid"], int) or not isinstance(value["created"], float | int):
            raise TypeError("pid")
    except (FileNotFoundError, ValueError, KeyError, TypeError):
        return None
    return dict(value)


REMOTE_PATH = "/control"
"""HTTP path of the remote control (`node.http_api`)."""
