"""Nodes that are reached over HTTP, without their network directory.

The node programs serve their status to everybody, and calls to those who have their operator's key (`node.http_api`).
"""

from __future__ import annotations

import asyncio
import json
import re
import time
from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from dataclasses import replace
from functools import cache, partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar
from urllib.parse import urlsplit

from quorumkit.errors import NotRunningError, RpcError, UsageError
from quorumkit.ethereum.rpc import HttpRpc, Rpc, bounded_body, parse_answer
from quorumkit.model.consensus import consensus_of
from quorumkit.model.network import Node
from quorumkit.model.node_status import NodeStatus, fault_words
from quorumkit.node.control import REMOTE_PATH
from quorumkit.platforms.base import CALL_TIMEOUT, PODS_POLL, STATUS_TIMEOUT
from quorumkit.platforms.handle import Nodes
from quorumkit.platforms.ports import HEALTH_PORT, REMOTE_PORT, RPC_PORT
from quorumkit.util.addresses import Endpoint, shown_urls
from quorumkit.util.reporting import one_line
from quorumkit.util.tasks import background_tasks, poll

if TYPE_CHECKING:
    from pydantic import TypeAdapter

    from quorumkit.model.control_methods import ControlMethod

T = TypeVar("T")

_MAX_SIZE = 2**20  # bytes of a response


class UrlNodes(Nodes):
    """Nodes at URLs. A node is named by its JSON-RPC URL without secrets, and also by the name that it reports."""

    def __init__(
        self,
        urls: Sequence[str],
        health_urls: Sequence[str] = (),
        always_for: Sequence[str] = (),
        *,
        names: Sequence[str] = (),
    ) -> None:
        """`health_urls` are those of the node programs, in the order of `urls`; without them there are no statuses.
        `always_for` are some of `urls`. `names` are the nodes' names, if they are known.

        Raises:
            UsageError: see `check_urls`.
        """
        check_urls(urls, health_urls)
        if not set(always_for) <= set(urls):
            raise UsageError("--always-for: not one of the URLs of --rpc", hint="repeat the node's URL exactly")
        self._rpc = dict(zip(names or shown_urls(urls).values(), urls, strict=True))
        self._health = {name: url.rstrip("/") for name, url in zip(self._rpc, health_urls, strict=False)}
        self._always_for = [name for name, url in self._rpc.items() if url in always_for]
        self.reported: dict[str, NodeStatus] = {}
        """The last status of each node that has ever answered."""
        self.errors: dict[str, str | None] = {}
        """The error of the last request for each node's status; None if it succeeded."""

    @property
    def own(self) -> list[str]:
        return [*self._rpc]

    @property
    def tm_keys(self) -> dict[str, str]:
        return {name: status.tm_key for name, status in self.reported.items() if status.tm_key}

    @property
    def always_for(self) -> Sequence[str]:
        return self._always_for

    async def status(self) -> list[NodeStatus]:
        await self.each(self._ask, self._health)
        return self._merged()

    async def watch(self) -> AsyncGenerator[list[NodeStatus]]:
        """Asks each node in a task of its own, so that one that does not answer delays no other."""
        asked = asyncio.Event()

        async def follow(name: str) -> None:
            async for _ in poll(partial(self._ask, name), every=PODS_POLL):
                if len(self.errors) == len(self._health):
                    asked.set()

        async def look() -> list[NodeStatus]:
            await asked.wait()
            asked.clear()
            return self._merged()

        async with background_tasks(*map(follow, self._health)):
            async for statuses in poll(look, every=0, changes_only=True):
                yield statuses

    async def _ask(self, name: str) -> None:
        """Notes a node's status. If its program runs several nodes, the JSON-RPC port selects the node."""
        url, port = self._health[name], port_of(self._rpc[name])
        try:
            statuses = await _get(f"{url}/status", read_status)
            found = [status for status in statuses if len(statuses) == 1 or port_of(status.rpc_url) == port]
            if not found:
                raise RpcError(f"none of its {len(statuses)} nodes has the JSON-RPC port {port}")
            self.reported[name], self.errors[name] = found[0], None
        except RpcError as error:
            shown = shown_urls([url])[url]
            self.errors[name] = f"{shown}: {error.message.replace(url, shown)}"

    def _merged(self) -> list[NodeStatus]:
        return merge_statuses([(name, self.reported.get(name), not self.errors[name]) for name in self._health])

    def _find(self, name: str) -> str:
        """Returns the name among `own` of the node that has or reports this name."""
        found = name if name in self._rpc else next((at for at, one in self.reported.items() if one.name == name), None)
        if found is None:
            raise RpcError(f"{name}: has not answered yet")
        return found

    async def client(self, name: str) -> Rpc:
        return HttpRpc(self._rpc[self._find(name)], where=name)

    async def connect(self, node: Node) -> Rpc:
        return await self.client(node.name)

    async def call(self, name: str, method: ControlMethod, *params: Any) -> Any:
        """Reads the validators, which is all that a node program tells without its operator's key."""
        if method == "node_validators":
            for answer in await _get(f"{self._health[self._find(name)]}/validators", dict):
                return answer
        raise RpcError(f"{name}: {method} is not served at its URL")


class RemoteNodes(UrlNodes):
    """The pods of a release, called with their operators' keys. Set `spec` and `plan` before a vote."""

    def __init__(self, hosts: Mapping[str, str], keys: Path) -> None:
        """`hosts` are host names by node name. `keys` is a directory with one key file for each node, named after the
        first label of its host name."""
        urls = ([f"http://{Endpoint(host, port)}" for host in hosts.values()] for port in (RPC_PORT, HEALTH_PORT))
        super().__init__(*urls, names=[*hosts])
        self._hosts, self._keys = hosts, keys

    async def call(self, name: str, method: ControlMethod, *params: Any) -> Any:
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


async def _get(url: str, read: Callable[[Any], T]) -> list[T]:
    """Returns a node program's response, with an item for each of its nodes, which `read` has parsed.

    Raises:
        RpcError: the program does not answer, or answers something else.
    """
    import aiohttp

    try:
        # Containers may exchange their addresses when they restart: a reused connection would then reach another node.
        async with aiohttp.request("GET", url, timeout=aiohttp.ClientTimeout(total=STATUS_TIMEOUT)) as response:
            return [*map(read, parse_answer(await bounded_body(response, _MAX_SIZE)))]
    except (aiohttp.ClientError, OSError, ValueError, TypeError, AttributeError, LookupError) as error:
        raise RpcError(str(error) or type(error).__name__) from None


def merge_statuses(nodes: Sequence[tuple[str, NodeStatus | None, bool]]) -> list[NodeStatus]:
    """Returns the statuses of all nodes, by ordinal. `nodes` has the URL, last known status, and whether it is current.

    A node that has never answered counts as a validator if the chain has more validators than are known.
    """
    known = [status for _, status, _ in nodes if status is not None]
    validators = max((int(status.figures.get("validators") or 0) for status in known), default=0)
    missing = validators - sum(status.role == "validator" for status in known)
    statuses = []
    for place, status, answers in nodes:
        if status is None:
            role = "validator" if missing > 0 else "observer"
            missing -= 1
            statuses.append(NodeStatus(place, ordinal=len(nodes), role=role, state="unknown"))
        else:
            gone = replace(status, state="unknown", peers=None, error=None, trouble=None, figures={})
            statuses.append(status if answers else gone)
    return sorted(statuses, key=lambda status: status.ordinal)


def check_urls(urls: Sequence[str], health_urls: Sequence[str]) -> None:
    """Checks the values of `--rpc` and `--health`.

    Raises:
        UsageError: a value is no URL, or there are `health_urls`, but not one for each node.
    """
    # One program may run all nodes of a machine.
    is_one_program = len(set(health_urls)) == 1 and len({url.rpartition(":")[0] for url in urls}) == 1
    for option, given, port in (
        ("--rpc", urls, 8545),
        ("--health", health_urls[:1] if is_one_program else health_urls, 9545),
    ):
        wrong = [url for url in given if not re.match(r"https?://[^/]", url)]
        if wrong or len(set(given)) != len(given):
            raise UsageError(
                f"{option}: {wrong[0]!r} is not a URL" if wrong else f"{option}: a URL was given twice",
                hint=f"for example {option} http://node1:{port} {option} http://node2:{port}",
            )
    if health_urls and len(health_urls) != len(urls):
        raise UsageError(
            f"--health: {len(health_urls)} URLs for {len(urls)} of --rpc",
            hint="give one for each, in the same order, or none",
        )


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
