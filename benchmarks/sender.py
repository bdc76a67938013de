"""Measures the sender of `quorumkit load` by itself, against a server that accepts every transaction.

    .venv/bin/python benchmarks/sender.py [--count 10000] [--seconds 10] [--rounds 3]

The reference is a bare loop that signs as many transfers and posts them over one connection.
"""

from __future__ import annotations

import asyncio
import itertools
import multiprocessing
import re
import time
from multiprocessing.connection import Connection

from measuring import Table, options, rounds_of, spread
from quorumkit.ethereum.accounts import AccountKey
from quorumkit.ethereum.rpc import HttpRpc
from quorumkit.loadtest.send import Load, Senders, Sending

_NODES = 4
_BATCH = 100
_LENGTH = re.compile(rb"content-length: *(\d+)", re.IGNORECASE)


class Sink(asyncio.Protocol):
    """A server that accepts every transaction of a batch."""

    def __init__(self) -> None:
        self._received = bytearray()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport

    def data_received(self, data: bytes) -> None:
        self._received += data
        end = self._received.find(b"\r\n\r\n")
        if end < 0:
            return
        length = _LENGTH.search(self._received)
        assert length is not None
        if len(self._received) < end + 4 + int(length[1]):
            return
        count = self._received.count(b'"id"', end)
        self._received.clear()
        body = b"[" + b",".join(b'{"id":%d,"result":"0x"}' % place for place in range(count)) + b"]"
        self._transport.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % len(body) + body)


def sink(port_pipe: Connection) -> None:
    async def serve() -> None:
        server = await asyncio.get_running_loop().create_server(Sink, "127.0.0.1", 0)
        port_pipe.send(server.sockets[0].getsockname()[1])
        await server.serve_forever()

    asyncio.run(serve())


async def sent(port: int, load: Load) -> tuple[float, float]:
    """Returns the seconds from the first signature to the last response, and the share of a core that was used."""
    keys = [AccountKey.fresh() for _ in range(load.accounts)]
    nodes = {f"node{number}": HttpRpc(f"http://127.0.0.1:{port}") for number in range(_NODES)}
    began, used = time.monotonic(), time.process_time()
    sending = Sending(nodes, Senders(1337, 0, keys).work(load, b""))
    await sending.sign_ahead()
    await sending.run(10.0)
    seconds, cpu = time.monotonic() - began, time.process_time() - used
    for rpc in nodes.values():
        await rpc.close()
    assert all(one.accepted is not None for one in sending.sent.values())
    return seconds, cpu / seconds


async def sent_barely(port: int, load: Load) -> float:
    """Returns the seconds that the reference needs for the same load."""
    work = Senders(1337, 0, [AccountKey.fresh() for _ in range(load.accounts)]).work(load, b"")
    began = time.monotonic()
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    while batch := list(itertools.islice(work, _BATCH)):
        requests = [
            f'{{"jsonrpc":"2.0","id":{place},"method":"eth_sendRawTransaction","params":["{one.raw}"]}}'
            for place, one in enumerate(batch)
        ]
        body = f"[{','.join(requests)}]".encode()
        writer.write(b"POST / HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n" % len(body) + body)
        head = await reader.readuntil(b"\r\n\r\n")
        length = _LENGTH.search(head)
        assert length is not None
        await reader.readexactly(int(length[1]))
    writer.close()
    return time.monotonic() - began


def measure_sender(count: int, seconds: float, rounds: int) -> None:
    here, there = multiprocessing.Pipe()
    server = multiprocessing.get_context("spawn").Process(target=sink, args=(there,), daemon=True)
    server.start()
    port = here.recv()
    burst = Load(rate=None, burst=count)
    ours, bare, shares = [], [], []
    for _ in range(rounds):
        bare.append(count / asyncio.run(sent_barely(port, burst)))
        ours.append(count / asyncio.run(sent(port, burst))[0])
        shares.append(100 * asyncio.run(sent(port, Load(rate=300.0, seconds=seconds)))[1])
    server.terminate()
    table = Table("rounds", "reference, a second", "`quorumkit load`, a second", "of a core at 300 a second")
    table.row(rounds, spread(bare), spread(ours), spread(shares, " %"))


def main() -> None:
    parser = options(__doc__, rounds=3)
    parser.add_argument("--count", type=int, default=10_000, help="transactions of a burst")
    parser.add_argument("--seconds", type=float, default=10.0, help="duration of the load at 300 a second")
    arguments = parser.parse_args()
    count, seconds = (200, 1.0) if arguments.quick else (arguments.count, arguments.seconds)
    measure_sender(count, seconds, rounds_of(arguments))


if __name__ == "__main__":
    main()
