"""The virtual clock of the unit tests."""

from __future__ import annotations

import asyncio
import socket
import time

import pytest

from support.virtual_time import VirtualClock


@pytest.mark.virtual_time
def test_long_pause_takes_no_time():
    began = time.monotonic()
    asyncio.run(asyncio.sleep(86_400))
    assert time.monotonic() - began == pytest.approx(86_400, abs=0.01)


@pytest.mark.virtual_time
async def test_slow_code_and_slow_threads_meet_a_short_limit():
    async with asyncio.timeout(0.001):
        time.sleep(0.01)  # noqa: ASYNC251
        await asyncio.to_thread(time.sleep, 0.01)


@pytest.mark.virtual_time
async def test_data_on_a_socket_arrives_before_the_clock_moves():
    near, far = socket.socketpair()
    reader, writer = await asyncio.open_connection(sock=near)
    with far:
        asyncio.get_running_loop().call_later(60, far.send, b"x")
        assert await asyncio.wait_for(reader.read(1), 60.001) == b"x"
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(reader.read(1), 3600)
    writer.close()


@pytest.mark.virtual_time
async def test_loop_that_never_waits_reaches_its_limit():
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0.001):
            while True:  # noqa: ASYNC110
                await asyncio.sleep(0)


def test_process_is_refused_and_the_real_clock_returns():
    clock = VirtualClock()
    with pytest.MonkeyPatch.context() as patch:
        clock.install(patch)
        kept = time.monotonic
        asyncio.run(asyncio.sleep(86_400))
        with pytest.raises(RuntimeError, match="does not wait for processes"):
            asyncio.run(asyncio.create_subprocess_exec("true"))
    assert clock.misuses
    assert time.monotonic() <= kept() <= time.monotonic()
