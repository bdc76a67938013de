"""asyncio helpers: background tasks, polling, retries, exponential back-off."""

from __future__ import annotations

import asyncio
import contextlib
import math
import random
import time
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Coroutine
from typing import Any, TypeVar

from quorumkit.errors import RpcError

T = TypeVar("T")


@contextlib.asynccontextmanager
async def background_tasks(*work: Coroutine[Any, Any, T]) -> AsyncIterator[list[asyncio.Task[T]]]:
    """Runs coroutines in the background for the length of the block, and cancels them at its end. Exceptions of tasks
    that the block does not await are ignored, so these coroutines must handle their own."""
    tasks = [asyncio.create_task(each) for each in work]
    try:
        yield tasks
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def until(look: Callable[[], Awaitable[T | None]], *, every: float = 0.2) -> T:
    """Returns the first result of `look` that is neither None nor False. `every` is in seconds. The caller sets a time
    limit with `asyncio.timeout`."""
    while (found := await look()) is None or found is False:  # noqa: ASYNC110 - others' state has no event
        await asyncio.sleep(every)
    return found


async def poll(look: Callable[[], Awaitable[T]], *, every: float, changes_only: bool = False) -> AsyncGenerator[T]:
    """Yields the result of `look`, first at once and then after each pause of `every` seconds."""
    last: object = object()
    while True:
        if (found := await look()) != last or not changes_only:
            yield (last := found)
        await asyncio.sleep(every)


async def retry(
    work: Callable[[], Awaitable[T]],
    *,
    every: float,
    timeout: float = math.inf,
    when: Callable[[RpcError], bool] = lambda _: True,
) -> T:
    """Repeats a request while it fails with an `RpcError` that `when` accepts. Raises the last error after `timeout`
    seconds."""
    deadline = time.monotonic() + timeout
    while True:
        try:
            return await work()
        except RpcError as error:
            if not when(error) or time.monotonic() >= deadline:
                raise
        await asyncio.sleep(every)


async def result_of(task: asyncio.Future[T]) -> T:
    """Waits for a task that goes on if the caller is cancelled. From Python 3.14 on, `asyncio.shield` would log the
    task's later exception even if other code handles it."""
    await asyncio.wait([task])
    return task.result()


async def run_in_thread(work: Callable[..., T], *arguments: Any) -> T:
    """Runs a function in a thread. Even if cancelled, returns only after the function has ended, as the next step may
    need the same files or undo the function's work."""
    working = asyncio.ensure_future(asyncio.to_thread(work, *arguments))
    try:
        return await asyncio.shield(working)
    except asyncio.CancelledError:
        await asyncio.wait([working])
        raise


async def run_until_first_exit(*work: Coroutine[Any, Any, None]) -> None:
    """Runs coroutines concurrently. When the first one ends, cancels the others and raises its exception, if any."""
    tasks = [asyncio.create_task(each) for each in work]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        for task in done:
            task.result()
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


# Exponential back-off.


class Backoff:
    """The delays between retries, in seconds. They double each time, up to `maximum`."""

    def __init__(self, first: float, maximum: float, *, spread: bool = False) -> None:
        """With `spread` each delay is randomly between 50 % and 150 % of its value, so that nodes that started together
        do not keep retrying at the same time."""
        self._first = first
        self._maximum = maximum
        self._spread = spread
        self.pause = first
        """The next delay."""

    def next(self) -> float:
        """Returns the delay before the next retry, and doubles the following one."""
        pause, self.pause = self.pause, min(self.pause * 2, self._maximum)
        return pause * random.uniform(0.5, 1.5) if self._spread else pause  # noqa: S311

    def start_over(self) -> None:
        """Resets the delay after a success."""
        self.pause = self._first


async def wait_for_event(event: asyncio.Event, seconds: float | None) -> bool:
    """Waits for an event for at most `seconds`. Returns whether the event was set. (`asyncio.wait_for` of Python 3.11
    loses a cancellation that arrives together with the event.)"""
    try:
        async with asyncio.timeout(seconds):
            await event.wait()
    except TimeoutError:
        return False
    return True
