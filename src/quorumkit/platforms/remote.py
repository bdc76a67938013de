"""Nodes that are reached over HTTP by host name, without their network directory.

The node programs serve their status to everybody, and calls to those who have their operator's key (`node.http_api`).
"""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import AsyncGenerator, Callable, Mapping
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any, Self, TypeVar
from urllib.parse import urlsplit

from quorumkit.errors import NotRunningError, RpcError
from quorumkit.ethereum.rpc import HttpRpc, Rpc, bounded_body, parse_answer
from quorumkit.model.consensus import consensus_of
from quorumkit.model.network import Node
from quorumkit.model.node_status import NodeStatus, fault_words
from quorumkit.model.spec import NetworkSpec
from quorumkit.node.control import REMOTE_PATH
from quorumkit.platforms.base import CALL_TIMEOUT, PODS_POLL, STATUS_TIMEOUT
from quorumkit.platforms.handle import Nodes
from quorumkit.platforms.nodes import poll
from quorumkit.platforms.ports import HEALTH_PORT, REMOTE_PORT, RPC_PORT
from quorumkit.util.addresses import Endpoint
from quorumkit.util.reporting import one_line

if TYPE_CHECKING:
    import aiohttp
    from pydantic import TypeAdapter


class RemoteNodes(Nodes):
    """Nodes that are reached over HTTP. Set `plan` first, to the nodes to show and to call."""

    def __init__(self, hosts: Mapping[str, str], keys: Path) -> None:
        """Creates access to nodes. `hosts` are host names by node name. `keys` is a directory with one key file for
        each node, named after the first label of its host name."""
        self._hosts = hosts
        self._keys = keys

    @property
    def spec(self) -> NetworkSpec:  # type: ignore[override]
        return self.plan.spec

    async def look(self) -> dict[str, NodeStatus]:
        """Returns the statuses by node. They need no key. A node that does not answer is left out."""
        urls = [f"http://{Endpoint(host, HEALTH_PORT)}/status" for host in self._hosts.values()]
        async with HealthClient(timeout=STATUS_TIMEOUT) as programs:
            found = await asyncio.gather(*(programs.ask_if_there(url, read_status) for url in urls))
        return {name: status for name, status in zip(self._hosts, found, strict=True) if status is not None}

    async def status(self) -> list[NodeStatus]:
        found = await self.look()
        nodes = self.plan.nodes
        return [found.get(node.name) or NodeStatus(node.name, node.ordinal, state="stopped") for node in nodes]

    def watch(self) -> AsyncGenerator[list[NodeStatus]]:
        return poll(self.status, every=PODS_POLL)

    async def connect(self, node: Node) -> Rpc:
        return HttpRpc(f"http://{Endpoint(self._hosts[node.name], RPC_PORT)}", where=node.name)

    async def call(self, name: str, method: str, *params: Any) -> Any:
        import aiohttp

        from quorumkit.util.sealed_http import ANSWER_HEADER, open_answer, read_key, seal_request

        host = self._hosts[name]
        pod = host.partition(".")[0]
        keys = read_key(self._keys / pod)
        if keys is None:
            raise RpcError(f"{name}: {self._keys} has no key for {pod}")
        content = json.dumps({"method": method, "params": params}).encode()
        header, body, nonce = seal_request(keys, "POST", REMOTE_PATH, content, now=time.time())
        timeout = aiohttp.ClientTimeout(total=CALL_TIMEOUT)
        try:
            async with (
                aiohttp.ClientSession(timeout=timeout) as session,
                session.post(
                    f"http://{Endpoint(host, REMOTE_PORT)}{REMOTE_PATH}", data=body, headers={"Authorization": header}
                ) as response,
            ):
                sealed = await response.read()
                proof, status = response.headers.get(ANSWER_HEADER), response.status
        except (aiohttp.ClientError, TimeoutError, OSError) as error:
            raise NotRunningError(f"{name}: {pod} cannot be reached: {one_line(error or 'no answer')}") from None
        if status != 200:
            reason = one_line(sealed.decode("utf-8", "replace"))
            raise RpcError(f"{name}: {pod} rejected the operator's key: {reason}")
        answer = json.loads(open_answer(keys, status, nonce, proof, sealed, source=name))
        if "error" in answer:
            raise RpcError(f"{name}: {answer['error']['message']}")
        return answer["result"]


# Reads `/status` and `/validators` of node programs (`node.http_api`).


T = TypeVar("T")

_MAX_SIZE = 2**20  # bytes of a response


class HealthClient:
    """HTTP client for any number of node programs, each at its URL. An async context manager."""

    def __init__(self, *, timeout: float) -> None:
        """Creates a client. `timeout` is the limit for one response, in seconds."""
        self._timeout = timeout
        self._session: aiohttp.ClientSession | None = None

    async def __aenter__(self) -> Self:
        import aiohttp

        # Containers may exchange their addresses when they restart: a reused connection would then reach another node.
        connector = aiohttp.TCPConnector(use_dns_cache=False, force_close=True)
        self._session = aiohttp.ClientSession(connector=connector, timeout=aiohttp.ClientTimeout(total=self._timeout))
        return self

    async def __aexit__(self, *exc: object) -> None:
        if self._session is not None:
            await self._session.close()

    async def ask(self, url: str, read: Callable[[Any], T]) -> list[T]:
        """Returns the response at that URL, with an item for each of the program's nodes, which `read` has parsed.

        Raises:
            RpcError: the program does not answer, or answers something else.
        """
        import aiohttp

        assert self._session is not None
        try:
            async with self._session.get(url) as response:
                answers = parse_answer(await bounded_body(response, _MAX_SIZE))
            return [read(answer) for answer in answers]
        except (aiohttp.ClientError, OSError, ValueError, TypeError, AttributeError, LookupError) as error:
            raise RpcError(str(error) or type(error).__name__) from None

    async def ask_if_there(self, url: str, read: Callable[[Any], T]) -> T | None:
        """Returns the first item of `ask`, or None if there is no valid response."""
        try:
            return next(iter(await self.ask(url, read)), None)
        except RpcError:
            return None

    async def status_of(self, rpc_url: str, health_url: str) -> NodeStatus:
        """Returns the status of the node with that JSON-RPC URL. If the program runs several nodes, the URL's port
        selects the node.

        Raises:
            RpcError: see `ask`; or none of the program's nodes has that port.
        """
        statuses = await self.ask(f"{health_url.rstrip('/')}/status", read_status)
        if len(statuses) == 1:
            return statuses[0]
        for status in statuses:
            if port_of(status.rpc_url) == port_of(rpc_url):
                return status
        raise RpcError(f"none of its {len(statuses)} nodes has the JSON-RPC port {port_of(rpc_url)}")


def port_of(url: str) -> int | None:
    """Returns the port in a URL; None if it has no valid port."""
    try:
        return urlsplit(url).port
    except ValueError:
        return None


def read_status(value: Any) -> NodeStatus:
    """Parses a node's status from `/status`. The node program may belong to another, malicious member: a value of the
    wrong type is refused here, so that it cannot crash the code that shows or compares it.

    Raises:
        ValueError: the value is not a status.
    """
    status = _statuses().validate_python(value)
    if not isinstance(status.figures.get("validators") or 0, int):
        raise ValueError("validators is not a number")
    try:
        if status.consensus:  # empty before the nodes have agreed on it
            consensus_of(status.consensus)
        fault_words(status.faults)
    except (StopIteration, AttributeError, TypeError, OverflowError, OSError):
        raise ValueError("unknown consensus kind, or malformed faults") from None
    return status


@cache
def _statuses() -> TypeAdapter[NodeStatus]:
    from pydantic import TypeAdapter

    return TypeAdapter(NodeStatus)
