"""Verification, with nodes that give wrong answers."""

from __future__ import annotations

from collections.abc import AsyncGenerator
from functools import partial

import pytest
from eth_utils.crypto import keccak

from quorumkit.errors import RpcError, WaitTimeoutError
from quorumkit.ethereum.accounts import contract_address
from quorumkit.ethereum.contracts import storage_contract
from quorumkit.operations.verify import Verification, verify
from quorumkit.util.reporting import silent
from support.fake_platform import FakePlatform
from support.fake_storage_node import CONTRACT, SENDER, Chain, FakeNode, hash_of
from support.samples import planned, spec_of

pytestmark = pytest.mark.virtual_time


async def run(*nodes: FakeNode | RpcError, timeout: float = 5) -> Verification:
    def connect(node: FakeNode | RpcError) -> FakeNode:
        if isinstance(node, RpcError):
            raise node
        return node

    network = FakePlatform(planned(spec_of(len(nodes))), running=True)
    network.clients = {f"node{n}": partial(connect, node) for n, node in enumerate(nodes, start=1)}
    result = await verify(network.open(), silent, timeout=timeout)
    assert all(node.closed for node in nodes if isinstance(node, FakeNode))
    return result


async def test_nodes_that_agree_are_verified() -> None:
    chain = Chain()
    answer = (await run(FakeNode(chain), FakeNode(chain), FakeNode(chain))).to_json()
    seconds = answer.pop("seconds")
    assert seconds >= 0
    assert answer == {
        "ok": True,
        "contract": CONTRACT,
        "value": 42,
        "reads": {"node1": 42, "node2": 42, "node3": 42},
        "block": 5,
        "block_hash": hash_of(5),
        "hashes_equal": True,
        "errors": {},
    }


async def test_transaction_deploys_the_contract_with_its_value() -> None:
    chain = Chain()
    await run(FakeNode(chain))
    (create,) = chain.sent
    assert create["from"] == SENDER
    assert create["data"] == storage_contract().bytecode + f"{42:064x}"
    assert "to" not in create
    assert "nonce" not in create  # others may send from the account at the same time


@pytest.mark.parametrize("value", [41, 0, -1, 2**256 - 1])
async def test_different_value_fails(value: int) -> None:
    chain = Chain()
    answer = await run(FakeNode(chain), FakeNode(chain, value=value))
    assert answer.ok is False
    assert answer.reads == {"node1": 42, "node2": max(value, 0)}
    assert answer.hashes_equal is True


async def test_different_block_fails() -> None:
    chain = Chain()
    answer = await run(FakeNode(chain), FakeNode(chain, fork="other"), timeout=0.2)
    assert answer.ok is False
    assert answer.hashes_equal is False
    assert answer.reads == {"node1": 42, "node2": 42}


async def test_unreachable_node_fails() -> None:
    chain = Chain()
    answer = await run(FakeNode(chain), RpcError("node2: not reachable"), FakeNode(chain))
    assert answer.ok is False
    assert answer.reads == {"node1": 42, "node2": None, "node3": 42}
    assert answer.errors == {"node2": "node2: not reachable"}
    assert answer.block == 5


@pytest.mark.parametrize("method", ["eth_getBlockByNumber", "eth_call"])
async def test_node_lost_during_verification_fails(method: str) -> None:
    chain = Chain()
    answer = await run(FakeNode(chain), FakeNode(chain, broken=method))
    assert answer.ok is False
    assert answer.reads == {"node1": 42, "node2": None}
    assert list(answer.errors) == ["node2"]


async def test_lagging_node_does_not_hide_the_other_results() -> None:
    chain = Chain()
    answer = await run(FakeNode(chain), FakeNode(chain, heights=(2, 3)), FakeNode(chain), timeout=0.2)
    assert answer.ok is False
    assert answer.reads == {"node1": 42, "node2": None, "node3": 42}


async def test_node_with_a_reorganised_block_is_waited_for() -> None:
    """A chain that is shorter and heavier makes the height fall."""

    class Falling(FakeNode):
        async def heads(self) -> AsyncGenerator[int]:
            for reported, height in ((6, 3), (6, 6)):
                self.height = height
                yield reported

    chain = Chain()
    answer = await run(FakeNode(chain), Falling(chain))
    assert answer.ok is True


async def test_without_the_first_node_there_is_nothing_to_verify() -> None:
    with pytest.raises(RpcError, match="node1, which is to send the transaction: node1: not reachable"):
        await run(RpcError("node1: not reachable"), FakeNode(Chain()))


async def test_first_node_without_an_account_is_reported() -> None:
    with pytest.raises(RpcError, match="has no account"):
        await run(FakeNode(Chain(), accounts=()))


async def test_failed_transaction_is_reported() -> None:
    with pytest.raises(RpcError, match="failed in its block"):
        await run(FakeNode(Chain(), status="0x0"))


async def test_missing_blocks_are_reported() -> None:
    with pytest.raises(WaitTimeoutError, match="did not get into a block within") as caught:
        await run(FakeNode(Chain(), heights=(3,)), timeout=0.1)
    assert caught.value.hint == "blocks may have stopped: see its log and its peers"


@pytest.mark.parametrize(
    ("nonce", "address"),
    [
        (0, "0xcd234a471b72ba2f1ccf0a70fcaba648a5eecd8d"),
        (1, "0x343c43a37d37dff08ae8c4a11544c718abb4fcf8"),
        (2, "0xf778b86fa74e846c4f0a1fbd1335fe81c00a0c91"),
        (3, "0xfffd933a0bc612844eaf0c6fe3e5b8e9b6c1d19c"),
    ],
)
def test_contracts_address_follows_from_sender_and_nonce(nonce: int, address: str) -> None:
    assert contract_address(SENDER, nonce) == address


@pytest.mark.parametrize("nonce", [0, 1, 127, 128, 255, 256, 65535, 2**32])
def test_contract_address_matches_the_reference(nonce: int) -> None:
    import rlp  # type: ignore[import-untyped]

    expected = keccak(rlp.encode([bytes.fromhex(SENDER[2:]), nonce]))[12:].hex()
    assert contract_address(SENDER, nonce) == "0x" + expected
