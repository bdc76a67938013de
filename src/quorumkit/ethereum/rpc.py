"""JSON-RPC clients for HTTP and for geth's IPC socket."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import json
import os
import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol, Self, TypeVar

from quorumkit.errors import RpcError
from quorumkit.util.addresses import shown_urls
from quorumkit.util.reporting import one_line
from quorumkit.util.tasks import retry
from quorumkit.util.unix_sockets import CALL_TIMEOUT, MAX_RESPONSE_SIZE, short_socket_path

if TYPE_CHECKING:
    import aiohttp


HEAD_IDLE = 1.0
"""Seconds without a new head after which `heads` repeats the last one."""

_PROGRAM_METHODS = ("node_", "supervisor_")
_MAX_QUANTITY_LENGTH = 2 + 64  # characters: 256 bits


class Rpc(Protocol):
    """A connection to one client. Use it as an async context manager, so that it is always closed."""

    async def call(self, method: str, *params: Any, timeout: float = CALL_TIMEOUT) -> Any:
        """Sends a request and returns its `result`.

        Raises:
            RpcError: the client answered with an error, or not at all.
        """
        ...

    def heads(self) -> AsyncGenerator[int]:
        """Yields the current block number, and then the number of each new head. Repeats the last number after a second
        without a new head, as some chains create blocks only on demand."""
        ...

    async def close(self) -> None: ...

    async def __aenter__(self) -> Self: ...

    async def __aexit__(self, *exc: object) -> None: ...


def parse_answer(text: bytes) -> Any:
    """Parses JSON.

    Raises:
        ValueError: the text is not JSON, or is nested too deeply.
    """
    try:
        return json.loads(text)
    except RecursionError:
        raise ValueError("nested too deeply") from None


def _subject(where: str, method: str) -> str:
    """Returns the start of an error about a call. It names a client's method, which users can look up, but not a
    method of the node program, which means nothing to them."""
    return where if method.startswith(_PROGRAM_METHODS) else f"{where}: {method}"


def result_of(answer: Any, method: str, where: str) -> Any:
    """The result in a JSON-RPC answer (specification, section 5). Raises RpcError if the answer contains an error."""
    subject = _subject(where, method)
    if not isinstance(answer, dict):
        raise RpcError(f"{subject}: not a JSON-RPC answer")
    if answer.get("error") is not None:
        error = answer["error"]
        fields = error if isinstance(error, dict) else {}
        message = one_line(fields.get("message", error), max_length=1000)
        code, data = fields.get("code"), fields.get("data")
        hint = data.get("hint") if subject == where and isinstance(data, dict) else None
        failure = RpcError(
            f"{subject}: {message.removeprefix(f'{subject}: ')}", hint=one_line(hint, max_length=1000) if hint else None
        )
        failure.code = code if isinstance(code, int) else 0
        failure.data = data if isinstance(data, str) else None
        raise failure
    return answer.get("result")


def quantity(value: Any, method: str, where: str) -> int:
    """Parses a JSON-RPC quantity: hexadecimal digits after 0x.

    Raises:
        RpcError: the value is not a quantity.
    """
    if isinstance(value, str) and len(value) <= _MAX_QUANTITY_LENGTH and value.startswith("0x"):
        with contextlib.suppress(ValueError):
            return int(value, 16)
    raise RpcError(f"{where}: {method}: {one_line(repr(value), max_length=80)} is not a quantity")


@contextlib.contextmanager
def expecting(what: str) -> Iterator[None]:
    """Turns errors from reading unexpected answers inside the block into an RpcError. `what` names the source of the
    answer.

    Raises:
        RpcError: an answer does not have the expected structure.
    """
    try:
        yield
    except (AttributeError, LookupError, TypeError, ValueError) as error:
        raise RpcError(f"{what}: unexpected answer ({one_line(error, max_length=80)})") from error


_MAX_WAITING = 10_000  # unread notifications per subscription
_MAX_EARLY = 100  # notifications whose subscription is not known yet
_YIELD_AFTER = 100  # messages after which other tasks can run


def _encoded(request: Any) -> bytes:
    return json.dumps(request).encode()


class IpcRpc:
    """A connection to a client's unix socket. Create it with `connect`."""

    def __init__(
        self,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        where: str,
        *,
        encode: Callable[[Any], bytes] = _encoded,
        decode: Callable[[bytes], Any] = parse_answer,
    ) -> None:
        self._encode = encode
        self._decode = decode
        self._reader = reader
        self._writer = writer
        self._where = where
        self._ids = itertools.count(1)
        self._pending: dict[int, asyncio.Future[Any]] = {}
        self._subscriptions: dict[str, asyncio.Queue[Any]] = {}
        # A notification can arrive before the caller has processed the answer with the subscription's id.
        self._early: dict[str, list[Any]] = {}
        self._ended: set[str] = set()
        """Cancelled subscriptions, for which the client may still send notifications."""
        self._closed = False
        self._receiver = asyncio.create_task(self._receive(), name=f"ipc {where}")

    @classmethod
    async def connect(
        cls,
        path: Path,
        *,
        where: str | None = None,
        encode: Callable[[Any], bytes] = _encoded,
        decode: Callable[[bytes], Any] = parse_answer,
    ) -> Self:
        """Connects to a socket. `where` names the client in errors. Callers that exchange megabytes can pass faster
        JSON functions than the standard library's; `decode` raises a ValueError for invalid JSON.

        Raises:
            RpcError: nothing listens on the socket.
        """
        where = where or str(path)
        try:
            with short_socket_path(path) as name:
                reader, writer = await asyncio.open_unix_connection(name, limit=MAX_RESPONSE_SIZE)
        except OSError as error:
            raise RpcError(f"{where}: not reachable over its socket ({error.strerror or error})") from None
        return cls(reader, writer, where, encode=encode, decode=decode)

    async def call(self, method: str, *params: Any, timeout: float = CALL_TIMEOUT) -> Any:
        request_id = next(self._ids)
        request = {"jsonrpc": "2.0", "id": request_id, "method": method, "params": list(params)}
        return result_of(await self._answer(request_id, request, method, timeout), method, self._where)

    async def _answer(self, request_id: int, request: Any, method: str, timeout: float) -> Any:
        """Sends a request, or a batch whose first id is `request_id`, and returns the answer."""
        subject = _subject(self._where, method)
        if self._closed:
            raise RpcError(f"{subject}: the connection is closed")
        future: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        self._pending[request_id] = future
        try:
            self._writer.write(self._encode(request) + b"\n")
            async with asyncio.timeout(timeout):
                await self._writer.drain()
                return await future
        except TimeoutError:
            raise RpcError(f"{subject}: no answer in {timeout:g} s") from None
        except OSError as error:
            raise RpcError(f"{subject}: connection lost ({error.strerror or error})") from None
        finally:
            self._pending.pop(request_id, None)
            if future.done() and not future.cancelled():
                future.exception()  # marks the exception as retrieved, even after another error

    async def call_each(
        self, method: str, several: Sequence[Sequence[Any]], *, timeout: float = CALL_TIMEOUT
    ) -> list[Any]:
        """Calls one method with several lists of parameters as a batch (JSON-RPC 2.0, section 6). Returns the results
        in order; a refused call's result is its RpcError.

        Raises:
            RpcError: the client did not answer.
        """
        if not several:
            return []
        first = next(self._ids)
        numbers = [first, *itertools.islice(self._ids, len(several) - 1)]
        requests = [
            {"jsonrpc": "2.0", "id": number, "method": method, "params": list(params)}
            for number, params in zip(numbers, several, strict=True)
        ]
        answers = await self._answer(first, requests, method, timeout)
        with expecting(f"{self._where}: {method}"):
            by_number = {answer["id"]: answer for answer in answers}
            return [_result_or_refusal(by_number[number], method, self._where) for number in numbers]

    async def subscribe(self, *params: Any, namespace: str = "eth", idle: float | None = None) -> AsyncGenerator[Any]:
        """Yields the notifications of a subscription (geth's pub/sub) until the connection ends. With `idle`, yields
        None after each `idle` seconds without a notification.

        Raises:
            RpcError: the client refused the subscription, or the connection was lost.
        """
        subscription = await self.call(f"{namespace}_subscribe", *params)
        if not isinstance(subscription, str):
            raise RpcError(f"{self._where}: {namespace}_subscribe: not a subscription")
        queue: asyncio.Queue[Any] = asyncio.Queue()
        for early in self._early.pop(subscription, []):
            queue.put_nowait(early)
        self._subscriptions[subscription] = queue
        if self._closed:
            queue.put_nowait(None)
        try:
            while True:
                try:
                    async with asyncio.timeout(idle):
                        item = await queue.get()
                except TimeoutError:
                    yield None
                    continue
                if item is None:
                    break
                yield item
            raise RpcError(f"{self._where}: connection lost")
        finally:
            self._subscriptions.pop(subscription, None)
            self._ended.add(subscription)

    async def heads(self) -> AsyncGenerator[int]:
        async with contextlib.aclosing(self.subscribe("newHeads", idle=HEAD_IDLE)) as heads:
            yield await self._head()
            async for head in heads:
                # geth answers a subscription shortly before it takes effect. A head that arrives in between is not
                # notified, and on chains with blocks on demand the next one may take long.
                number = head.get("number") if isinstance(head, dict) else head
                yield await self._head() if head is None else quantity(number, "newHeads", self._where)

    async def _head(self) -> int:
        return quantity(await self.call("eth_blockNumber"), "eth_blockNumber", self._where)

    @property
    def is_open(self) -> bool:
        """Whether the client has not closed the connection yet."""
        return not self._closed

    async def closed(self) -> None:
        """Waits until the client has closed the connection."""
        await asyncio.wait([self._receiver])

    async def close(self) -> None:
        self._receiver.cancel()
        await asyncio.wait([self._receiver])  # does not await the task itself, as the caller may be cancelled meanwhile
        self._writer.close()
        with contextlib.suppress(OSError):
            await self._writer.wait_closed()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exc: object) -> None:
        await self.close()

    async def _receive(self) -> None:
        """Reads messages until the connection is lost, or until the client sends invalid or excessive data. Then fails
        all pending requests."""
        received = 0
        try:
            while line := await self._reader.readline():
                self._dispatch(self._decode(line))
                del line  # a cancelled task keeps its variables until the next full garbage collection
                received += 1
                if received % _YIELD_AFTER == 0:
                    await asyncio.sleep(0)
        except (OSError, ValueError, TypeError):
            pass
        finally:
            self._closed = True
            self._early.clear()
            for future in self._pending.values():
                if not future.done():
                    future.set_exception(RpcError(f"{self._where}: connection lost"))
            for queue in self._subscriptions.values():
                queue.put_nowait(None)

    def _dispatch(self, message: Any) -> None:
        if isinstance(message, list) and message:
            # A batch of answers; the lowest id identifies its request.
            future = self._pending.get(min(int(answer.get("id", 0)) for answer in message if isinstance(answer, dict)))
            if future is not None and not future.done():
                future.set_result(message)
            return
        if not isinstance(message, dict):
            return
        if "id" in message:
            future = self._pending.get(message["id"])
            if future is not None and not future.done():
                future.set_result(message)
            return
        params = message.get("params")
        if not isinstance(params, dict) or "subscription" not in params:
            return
        subscription, result = params["subscription"], params.get("result")
        if not isinstance(subscription, str):
            raise ValueError("not a subscription")
        queue = self._subscriptions.get(subscription)
        if result is None or subscription in self._ended:
            pass  # None marks the end of the connection
        elif queue is not None:
            if queue.qsize() >= _MAX_WAITING:
                raise ValueError("too many unread notifications")
            queue.put_nowait(result)
        else:
            if sum(map(len, self._early.values())) >= _MAX_EARLY:
                raise ValueError("too many unknown notifications")
            self._early.setdefault(subscription, []).append(result)


def _result_or_refusal(answer: Any, method: str, where: str) -> Any:
    try:
        return result_of(answer, method, where)
    except RpcError as refusal:
        return refusal


# Queries that several callers need.


_T = TypeVar("_T")


class Client(Protocol):
    """A connection to one client, or to any of several clients."""

    async def call(self, method: str, *params: Any) -> Any:
        """See `Rpc.call`."""
        ...


async def final_block(client: Client) -> int | None:
    """The number of the newest finalized block; None if the chain has none.

    Raises:
        RpcError: the client does not answer.
    """
    try:
        header = await client.call("eth_getHeaderByNumber", "finalized")
    except RpcError as error:
        if error.code is None:
            raise
        return None
    with expecting("eth_getHeaderByNumber"):
        return int(header["number"], 16) if header else None


async def found_at_head(rpc: Rpc, check: Callable[[int], Awaitable[_T | None]]) -> _T:
    """Calls `check` with the current block number and at each new head, until it returns a value. Returns that value.

    Raises:
        RpcError: the connection was lost.
    """
    async with contextlib.aclosing(rpc.heads()) as heads:
        async for number in heads:
            if found := await check(number):
                return found
    raise RpcError("the node reports no more blocks")


# JSON-RPC over HTTP.


_HEAD_POLL = 0.1  # seconds; HTTP has no notifications
_RETRY_DELAY = 0.05  # seconds between two tries to reach a client that is starting


PRUNED_HISTORY = 4444
"""Error code of a node that lacks the blocks from before a migration."""
UNAUTHORIZED = 4100
"""Error code of a node that requires an API key, a right, or TLS."""

KeySource = Callable[[str | None], Awaitable[str | None]]
"""Returns the API key to try after a node has refused the given key, or a request without a key."""


async def key_from_environment(refused: str | None) -> str | None:
    """Returns the API key for nodes that are given by URL."""
    return os.environ.get("QUORUMKIT_API_KEY", "").strip() or os.environ.get("QUORUMKIT_OPERATOR_API_KEY") or None


class HttpRpc:
    """A connection to a client by URL. Sends an API key only if the node asks for it."""

    def __init__(self, url: str, *, where: str | None = None, key_source: KeySource = key_from_environment) -> None:
        self._url = url
        self._where = where or shown_urls([url])[url]
        self._ids = itertools.count(1)
        self._session: aiohttp.ClientSession | None = None
        self._key_source = key_source
        self._key: str | None = None

    async def call(self, method: str, *params: Any, timeout: float = CALL_TIMEOUT) -> Any:
        request = {"jsonrpc": "2.0", "id": next(self._ids), "method": method, "params": list(params)}
        return result_of(await self._post(request, method, timeout), method, self._where)

    async def batch(
        self, method: str, calls: Sequence[Sequence[Any]], *, timeout: float = CALL_TIMEOUT
    ) -> list[Any | RpcError]:
        """Sends many requests of one method as a batch (JSON-RPC 2.0, section 6); `calls` are their parameters. Returns
        the results in order; a refused call's result is its RpcError.

        Raises:
            RpcError: the client did not answer, or does not support batches.
        """
        requests = [
            {"jsonrpc": "2.0", "id": index, "method": method, "params": list(params)}
            for index, params in enumerate(calls)
        ]
        answers = await self._post(requests, method, timeout)
        if not isinstance(answers, list):
            result_of(answers, method, self._where)
            raise RpcError(f"{self._where}: {method}: the answer is not a batch")
        by_id = {answer.get("id"): answer for answer in answers if isinstance(answer, dict)}
        results: list[Any | RpcError] = []
        for index in range(len(requests)):
            try:
                results.append(result_of(by_id.get(index), method, self._where))
            except RpcError as error:
                results.append(error)
        return results

    async def _post(self, request: Any, method: str, timeout: float) -> Any:
        refused = self._key
        status, answer = await self._post_once(request, method, timeout)
        for _ in range(2):  # the source's first key may be from before the node's restart
            # Credentials in the URL are the user's choice.
            if status != 401 or "@" in self._url or (key := await self._key_source(refused)) in (None, refused):
                break
            self._key = refused = key
            status, answer = await self._post_once(request, method, timeout)
        return answer

    async def _post_once(self, request: Any, method: str, timeout: float) -> tuple[int, Any]:
        import aiohttp

        headers = {"Authorization": f"Bearer {self._key}"} if self._key else None
        if self._session is None:
            # A restarted container may have another address.
            self._session = aiohttp.ClientSession(connector=aiohttp.TCPConnector(use_dns_cache=False))
        try:
            async with self._session.post(
                self._url, json=request, headers=headers, timeout=aiohttp.ClientTimeout(total=timeout)
            ) as response:
                content = await bounded_body(response, MAX_RESPONSE_SIZE)
                return response.status, _json(content, response.status)
        except TimeoutError:
            raise RpcError(f"{self._where}: {method}: no answer in {timeout:g} s") from None
        except (aiohttp.ClientError, ValueError, OSError) as error:
            reason = one_line(error or type(error).__name__).replace(self._url, self._where)
            raise RpcError(f"{self._where}: {method}: {reason}") from None

    async def heads(self) -> AsyncGenerator[int]:
        last, yielded_at = -1, 0.0
        while True:
            number = quantity(await self.call("eth_blockNumber"), "eth_blockNumber", self._where)
            if number != last or time.monotonic() - yielded_at > HEAD_IDLE:
                last, yielded_at = number, time.monotonic()
                yield number
            await asyncio.sleep(_HEAD_POLL)

    async def close(self) -> None:
        if self._session is not None:
            await self._session.close()
            self._session = None

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exc: object) -> None:
        await self.close()


async def bounded_body(response: aiohttp.ClientResponse, maximum: int) -> bytes:
    """Reads the whole body of an answer.

    Raises:
        ValueError: the body has more than `maximum` bytes.
        aiohttp.ClientError, OSError: the connection failed.
    """
    content = bytearray()
    async for chunk in response.content.iter_any():
        content += chunk
        if len(content) > maximum:
            raise ValueError(f"an answer of more than {maximum} bytes")
    return bytes(content)


def _json(content: bytes, status: int) -> Any:
    try:
        return parse_answer(content)
    except ValueError:
        raise ValueError(f"not a JSON-RPC answer (HTTP status {status})") from None


async def connect_when_up(connect: Callable[[], Awaitable[Rpc]], *, timeout: float) -> Rpc:
    """Connects to a client that may still be starting.

    Raises:
        RpcError: the client did not answer within `timeout` seconds.
    """

    async def reach() -> Rpc:
        rpc = await connect()
        try:
            await rpc.call("eth_chainId")
        except BaseException as error:
            if not (isinstance(error, RpcError) and error.code == UNAUTHORIZED):  # a refusal is an answer too
                await rpc.close()
                raise
        return rpc

    return await retry(reach, every=_RETRY_DELAY, timeout=timeout)
