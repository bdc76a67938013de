"""Verification of a private contract, with nodes that reveal it to non-parties."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable, Sequence
from typing import Any, cast

import pytest
from aiohttp import web

from quorumkit.errors import RpcError
from quorumkit.ethereum.contracts import MARK, MARK_SLOT, storage_contract
from quorumkit.ethereum.rpc import Rpc
from quorumkit.model.node_status import NodeStatus, State
from quorumkit.operations import verify
from quorumkit.operations.verify import PrivateVerification, verify_private, verify_urls
from quorumkit.platforms import remote
from quorumkit.util.reporting import silent
from support.evm import Evm
from support.fake_rpc import refusal

pytestmark = pytest.mark.virtual_time

KEYS = {"node1": "key1", "node2": "key2", "node3": "key3"}


class Network:
    """The shared chain: one private transaction, in block 5."""

    def __init__(self, *, refusals: int = 0, overlooked: int = 0) -> None:
        self.refusals, self.overlooked = refusals, overlooked
        self.sent: list[dict[str, Any]] = []


class Node:
    """A client. `reads` is its contract's value, or None if it has no contract."""

    def __init__(self, network: Network, *, reads: int | None = None, busy: bool = False, ends: bool = False) -> None:
        self.network, self.reads, self.busy, self.ends = network, reads, busy, ends

    async def call(self, method: str, *params: Any, timeout: float = 10) -> Any:
        answer: Callable[..., Any] = getattr(self, method)
        return answer(*params)

    def eth_accounts(self) -> list[str]:
        return ["0x" + "ab" * 20]

    def txpool_contentFrom(self, account: str) -> dict[str, Any]:
        return {"pending": {"1": {}} if self.busy else {}, "queued": {}}

    def eth_sendTransaction(self, transaction: dict[str, Any]) -> str:
        if self.network.refusals:
            self.network.refusals -= 1
            raise RpcError("Recipient not found for key")
        self.network.sent.append(transaction)
        return "0xaa"

    def eth_getTransactionReceipt(self, hash_: str) -> dict[str, Any] | None:
        if len(self.network.sent) <= self.network.overlooked:
            return None
        return {"blockNumber": hex(5), "contractAddress": "0xcc"}

    def eth_getTransactionByHash(self, hash_: str) -> dict[str, Any]:
        return {"input": "0xdigest"}

    def eth_call(self, transaction: dict[str, Any], block: str) -> str:
        assert (transaction["to"], block) == ("0xcc", hex(5))
        return "0x" if self.reads is None else hex(self.reads)

    def eth_getQuorumPayload(self, digest: str) -> str:
        assert digest == "0xdigest"
        if self.reads is None:
            raise refusal("no such payload")
        return "0x1234"

    async def heads(self) -> AsyncGenerator[int]:
        if self.ends:
            return
        for number in range(4, 20):
            yield number
            await asyncio.sleep(0)


async def verified(
    *reads: int | None, network: Network | None = None, always: Sequence[str] = (), **of_first: Any
) -> PrivateVerification:
    network = network or Network()
    nodes = {f"node{n}": Node(network, reads=read, **(of_first if n == 1 else {})) for n, read in enumerate(reads, 1)}
    return await verify_private(cast("dict[str, Rpc]", nodes), KEYS, 42, always)


async def test_only_parties_read_the_contract() -> None:
    network = Network()
    result = await verified(42, 42, None, network=network)
    assert result.ok
    assert (result.parties, result.reads) == (["node1", "node2"], {"node1": 42, "node2": 42, "node3": None})
    assert result.payloads == {"node1": True, "node2": True, "node3": False}
    (sent,) = network.sent
    assert (sent["privateFrom"], sent["privateFor"]) == ("key1", ["key2"])


async def test_contract_has_a_mark_that_a_users_storage_contract_lacks() -> None:
    network, evm, (probe, own) = Network(), Evm({}), ("0x" + "aa" * 20, "0x" + "bb" * 20)
    await verified(42, 42, None, network=network)
    evm.create(probe, network.sent[0]["data"])
    evm.create(own, storage_contract().deploy_data(42))
    assert [int(evm.read(each, storage_contract().get_data()), 16) for each in (probe, own)] == [42, 42]
    assert [evm.storage(each, MARK_SLOT) == MARK for each in (probe, own)] == [True, False]


async def test_parties_of_every_contract_read_it_too() -> None:
    assert (await verified(42, 42, 42, always=["node3"])).ok
    assert not (await verified(42, 42, None, always=["node3"])).ok


@pytest.mark.parametrize("reads", [(42, 42, 42), (42, None, None), (42, 41, None), (None, 42, None)])
async def test_any_other_result_fails(reads: tuple[int | None, ...]) -> None:
    assert not (await verified(*reads)).ok


async def test_busy_node_does_not_send() -> None:
    assert (await verified(None, 42, 42, busy=True)).parties == ["node2", "node3"]


async def test_caller_can_name_the_sender() -> None:
    nodes = {f"node{number}": Node(Network(), reads=read) for number, read in enumerate((None, 42, 42), start=1)}
    result = await verify_private(cast("dict[str, Rpc]", nodes), KEYS, 42, sender="node2")
    assert (result.ok, result.parties) == (True, ["node2", "node3"])


async def test_managers_are_given_time_to_hear_of_each_other(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(verify, "_RETRY_DELAY", 0.001)
    assert (await verified(42, 42, None, network=Network(refusals=3))).ok
    monkeypatch.setattr(verify, "_MANAGERS_TIMEOUT", 0.01)
    with pytest.raises(RpcError, match="Recipient not found"):
        await verified(42, 42, None, network=Network(refusals=10_000))


async def test_transaction_missed_by_the_minter_is_followed_by_another() -> None:
    network = Network(overlooked=1)
    assert (await verified(42, 42, None, network=network)).ok
    assert [("privateFor" in one) for one in network.sent] == [True, False]


async def test_node_that_sends_no_blocks_is_an_error() -> None:
    with pytest.raises(RpcError, match="reports no more blocks"):
        await verified(42, 42, None, ends=True)


@pytest.fixture
def only_keys(monkeypatch: pytest.MonkeyPatch) -> None:
    """Makes `verify_urls` return the TM public keys that it would verify with."""

    async def keys_of(nodes: remote.UrlNodes, *arguments: Any, **options: Any) -> dict[str, str]:
        return nodes.tm_keys

    monkeypatch.setattr(verify, "verify", keys_of)
    monkeypatch.setattr(remote, "PODS_POLL", 0.001)


async def asked(*states: State, timeout: float = 5, body: Any = None) -> list[str]:
    """Returns the answer of a node program that goes through these states."""

    left = list(states)

    async def status(request: web.Request) -> web.Response:
        state = left.pop(0) if len(left) > 1 else left[0]
        one = NodeStatus("node1", 1, state=state, tm_key="key1" if state == "running" else None)
        return web.json_response([one.to_json()] if body is None else body)

    application = web.Application()
    application.router.add_get("/status", status)
    runner = web.AppRunner(application)
    await runner.setup()
    site = web.TCPSite(runner, "127.0.0.1", 0)
    await site.start()
    host, port = runner.addresses[0][:2]
    try:
        url = f"http://{host}:{port}/"
        return [*(await verify_urls([url], [url], silent, timeout)).values()]
    finally:
        await runner.cleanup()


async def test_node_program_gives_its_managers_key_once_its_client_is_up(only_keys: None) -> None:
    assert await asked("starting", "starting", "running") == ["key1"]
    assert await asked("waiting") == []  # it has no transaction manager


@pytest.mark.parametrize("body", [None, [], {}, [1], "x"])
async def test_node_program_that_does_not_answer_is_an_error(body: Any, only_keys: None) -> None:
    with pytest.raises(RpcError, match="does not report it as started"):
        await asked("starting", timeout=0.05, body=body)
