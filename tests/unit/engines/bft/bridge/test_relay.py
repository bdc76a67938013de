"""The relay of transactions that blocks left out to the other nodes."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorumkit.engines.bft.bridge.mempool import (
    MARK,
    MAX_PACK_SIZE,
    Relay,
    RelaySettings,
    first_transaction,
    pack_transactions,
    request_after,
    unpack_transactions,
)
from quorumkit.util.tasks import background_tasks
from support.json_rpc_socket import json_rpc_socket
from support.waiting import until

pytestmark = pytest.mark.virtual_time

ALL = 10_000


@given(st.lists(st.binary(min_size=1, max_size=200_000), max_size=8))
def test_packs_hold_all_transactions_in_order(transactions: list[bytes]) -> None:
    made = list(pack_transactions(transactions))
    assert all(len(pack) <= MAX_PACK_SIZE for pack in made)
    assert [raw for pack in made for raw in unpack_transactions(pack, maximum=ALL) or ()] == transactions


def test_oversized_transaction_is_left_out() -> None:
    [pack] = pack_transactions([b"one", bytes(MAX_PACK_SIZE), b"two"])
    assert unpack_transactions(pack, maximum=ALL) == [b"one", b"two"]


@pytest.mark.parametrize(
    "data",
    [
        b"",
        MARK,
        bytes(8),
        b"txs2" + b"\0\0\0\1a",
        MARK + b"\0\0\0",
        MARK + b"\0\0\0\2a",
        MARK + b"\0\0\0\0",
        MARK + b"\xff\xff\xff\xffa",
        MARK + b"\0\0\0\1ab",
        (MARK + b"\0\0\0\1a").ljust(MAX_PACK_SIZE + 5, b"\0"),
    ],
)
def test_invalid_pack_is_empty(data: bytes) -> None:
    assert unpack_transactions(data, maximum=ALL) is None


class Node:
    """A relay between a fake JSON-RPC server and a fake CometBFT mempool."""

    def __init__(self, directory: Path, **changes: Any) -> None:
        self.socket = directory / "geth.ipc"
        self.packs: list[bytes] = []
        self.queries: list[dict] = []
        self.answers: list[dict] = []
        self.received: list[str] = []
        self.notices: list[str] = []
        self.arrived = asyncio.Event()
        settings = RelaySettings(spread=0.01, retry_delay=0.01, **changes)
        self.relay = Relay(
            self.socket, put=self._put, transaction=self.arrived.wait, now=lambda: 100.0, settings=settings
        )

    async def _put(self, data: bytes) -> None:
        self.packs.append(data)

    def _answer(self, query: dict) -> dict:
        self.queries.append(query)
        return self.answers.pop(0) if self.answers else {"transactions": [], "askAgain": False}

    def server(self):
        return json_rpc_socket(
            self.socket,
            quorumkit_transactionsToRelay=self._answer,
            quorumkit_takeRelayed=self.received.extend,
            quorumkit_replacementToRelay=lambda: self.notices.pop() if self.notices else None,
        )


@contextlib.asynccontextmanager
async def relaying(directory: Path, **changes: Any) -> AsyncIterator[Node]:
    node = Node(directory, **changes)
    async with node.server(), background_tasks(node.relay.run()):
        yield node


async def test_missed_transactions_are_relayed_within_the_limit_of_a_height(tmp_path: Path) -> None:

    async with relaying(tmp_path, max_sent=3) as node:
        node.answers += [{"transactions": raws, "askAgain": True} for raws in (["0x01", "0x02"], ["0x03"])]
        node.relay.decided(1, released=98.5, block_gas=7)
        await until(lambda: len(node.packs) == 2)
        assert [unpack_transactions(pack, maximum=ALL) for pack in node.packs] == [[b"\1", b"\2"], [b"\3"]]
        assert node.relay.accept(node.packs[0]), "CometBFT asks about its own, too"
        node.relay.decided(2, released=99.0, is_full=True, block_gas=8)
        await until(lambda: len(node.queries) == 3)

    assert node.queries == [
        {"after": "block", "limit": 3, "blockAge": 1.5, "blockGas": 7},
        {"after": "pause", "limit": 1, "blockGas": 7},
        {"after": "full block", "blockGas": 8},
    ]
    assert node.received == []


@pytest.mark.parametrize("is_behind", [False, True])
async def test_request_is_answered_after_a_full_block(tmp_path: Path, is_behind: bool) -> None:
    async with relaying(tmp_path) as node:
        node.relay.decided(1, released=99.0, is_full=True)
        await until(lambda: node.queries)
        assert node.relay.accept(request_after(2 if is_behind else 1))
        if is_behind:
            node.relay.decided(2, released=99.0, is_full=True)
        await until(lambda: node.queries[-1]["after"] == "request")


def test_request_for_another_height_is_refused(tmp_path: Path) -> None:
    relay = Node(tmp_path).relay
    relay.decided(5, released=99.0)
    assert [relay.accept(request_after(height)) for height in (4, 5, 6, 7)] == [False, True, True, False]


async def test_request_waits_for_the_first_transaction(tmp_path: Path) -> None:
    node = Node(tmp_path, request_timeout=600.0)
    node.relay.decided(5, released=99.0, is_full=True)
    request = asyncio.create_task(node.relay.request())
    await until(lambda: node.packs)
    assert (node.packs, request.done()) == ([request_after(5)], False)

    node.arrived.set()
    await until(request.done)


async def test_unanswered_request_ends(tmp_path: Path) -> None:
    node = Node(tmp_path, request_timeout=0.01)
    async with asyncio.timeout(30):
        await node.relay.request()
    assert node.packs == [request_after(0)]


async def test_received_transactions_go_to_the_server_at_bounded_cost(tmp_path: Path) -> None:
    async with relaying(tmp_path) as node:
        relay = node.relay
        [pack] = pack_transactions([b"one", b"two"])
        assert relay.accept(pack)
        assert not relay.accept(b"else")
        await until(lambda: node.received)
        assert node.received == ["0x" + raw.hex() for raw in (b"one", b"two")]

        [many] = pack_transactions([b"a"] * 1000)
        assert [relay.accept(many) for _ in range(3)] == [True, False, False]
        relay.decided(1, released=99.0)
        assert relay.accept(many)
        nonsense = MARK + b"\0\0\0\1a" * 5000
        assert not any(relay.accept(nonsense) for _ in range(10))
        assert not relay.accept(pack), "the limit for this height is reached"


async def test_relay_waits_for_a_restarting_server(tmp_path: Path) -> None:
    node = Node(tmp_path)
    [pack] = pack_transactions([b"one"])
    async with background_tasks(node.relay.run()):
        for _ in range(2):
            node.received.clear()
            async with node.server():
                await until(lambda: node.relay.accept(pack) and node.received)


async def test_replacement_is_relayed_without_a_block(tmp_path: Path) -> None:
    async with relaying(tmp_path) as node:
        node.notices.append("0x07")
        await until(lambda: node.packs)
    assert unpack_transactions(node.packs[0], maximum=ALL) == [b"\7"]


async def assert_ends_when_cancelled(task: asyncio.Task, *, after_turns: int) -> None:
    for _ in range(after_turns):
        await asyncio.sleep(0)
    if task.cancel():
        await until(task.done)
        assert task.cancelled()


@pytest.mark.parametrize("turns", range(12))
async def test_relay_can_be_cancelled_just_as_the_server_ends(tmp_path: Path, turns: int) -> None:
    """A node stops both at once if geth dies. A relay that stays delays the restart, and runs beside the next one."""
    node = Node(tmp_path)
    async with background_tasks(node.relay.run()) as (task,):
        async with node.server():
            node.relay.decided(1, released=99.0)
            await until(lambda: node.queries)
        await assert_ends_when_cancelled(task, after_turns=turns)


@pytest.mark.parametrize("turns", range(6))
async def test_wait_can_be_cancelled_just_as_a_transaction_arrives(tmp_path: Path, turns: int) -> None:
    subscriptions, arrived = [], asyncio.Event()
    async with (
        json_rpc_socket(tmp_path / "geth.ipc", eth_subscribe=lambda kind: subscriptions.append(kind) or "0x1"),
        background_tasks(first_transaction(tmp_path / "geth.ipc", arrived.wait)) as (task,),
    ):
        await until(lambda: subscriptions)
        arrived.set()
        await assert_ends_when_cancelled(task, after_turns=turns)
