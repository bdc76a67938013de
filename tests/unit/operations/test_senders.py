"""The sender of verification transactions. A node's account is used only while it is idle."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Mapping
from typing import Any, cast

import pytest
from eth_account import Account
from hypothesis import given
from hypothesis import strategies as st

from quorumkit.errors import RpcError
from quorumkit.ethereum.accounts import AccountKey, Transaction, sign
from quorumkit.ethereum.rpc import Rpc
from quorumkit.operations.senders import AccountSender, KeySender, choose_sender, first_free

GAS_PRICE = 1000
RICH = 10**21


class Node:
    """A client; its fields say how its account is used."""

    def __init__(self, number: int, *, price: int = GAS_PRICE, balance: int = RICH) -> None:
        self.account = f"0x{number:040x}"
        self.price, self.balance = price, balance
        self.waiting: dict[str, dict[str, Any]] = {"pending": {}, "queued": {}}
        self.sent_lately = 0
        self.height = 10
        self.sent: list[dict[str, Any]] = []
        self.raw: list[str] = []
        self.errors: list[str] = []
        self.without: set[str] = set()
        self.given: dict[str, int] = {}

    async def call(self, method: str, *params: Any, timeout: float = 10) -> Any:
        if method in self.without:
            raise RpcError(f"node: {method}: the method {method} does not exist/is not available")
        return getattr(self, method)(*params)

    def quorumkit_accountRoles(self, account: str) -> None:
        """The network has no account permissions."""

    def eth_gasPrice(self) -> str:
        return hex(self.price)

    def eth_chainId(self) -> str:
        return "0x539"

    def eth_accounts(self) -> list[str]:
        return [self.account]

    def eth_blockNumber(self) -> str:
        return hex(self.height)

    def eth_getBalance(self, account: str, block: str) -> str:
        return hex(self.balance if account == self.account else self.given.get(account, 0))

    def txpool_contentFrom(self, account: str) -> dict[str, Any]:
        return self.waiting

    def txpool_inspect(self) -> dict[str, Any]:
        return {
            part: {self.account.upper().replace("X", "x"): some} if some else {} for part, some in self.waiting.items()
        }

    def eth_getTransactionCount(self, account: str, block: str) -> str:
        if block == "pending":
            return hex(20 + len(self.waiting["pending"]))
        return hex(20 if block in ("latest", hex(self.height)) else 20 - self.sent_lately)

    def eth_sendTransaction(self, transaction: dict[str, Any]) -> str:
        self._fail()
        self.sent.append(transaction)
        return "0xd1"

    def eth_sendRawTransaction(self, raw: str) -> str:
        self._fail()
        self.raw.append(raw)
        return "0xe2"

    def _fail(self) -> None:
        if self.errors:
            raise RpcError(self.errors.pop(0))

    async def heads(self) -> AsyncGenerator[int]:
        while True:
            yield self.height
            await asyncio.sleep(0)


async def chosen(*nodes: Node) -> Any:
    return await choose_sender(connections(*nodes), "node1")


def connections(*nodes: Node) -> Mapping[str, Rpc]:
    return {f"node{number}": cast(Rpc, node) for number, node in enumerate(nodes, start=1)}


def busy(node: Node) -> Node:
    node.waiting["pending"] = {"20": {}}
    return node


def stuck(node: Node) -> Node:
    """Returns a node with a transaction that waits for an earlier nonce."""
    node.waiting["queued"] = {"21": {}}
    return node


def funding(funder: Node, node: Node) -> None:
    """Makes transfers from one node arrive at the other at once."""
    send = funder.eth_sendTransaction

    def sending(transaction: dict[str, Any]) -> str:
        node.given[transaction["to"]] = int(transaction["value"], 16)
        return send(transaction)

    funder.eth_sendTransaction = sending  # type: ignore[method-assign]


async def test_idle_account_sends_by_itself() -> None:
    sender = await chosen(Node(1), Node(2))
    assert isinstance(sender, AccountSender)
    assert sender.address == Node(1).account


@pytest.mark.parametrize(
    ("use", "without"),
    [
        (busy, set()),
        (stuck, set()),
        (busy, {"txpool_contentFrom"}),
        (stuck, {"txpool_contentFrom"}),
        (busy, {"txpool_contentFrom", "txpool_inspect"}),  # it does not expose its queue
    ],
)
async def test_account_in_use_is_left_alone(use: Any, without: set[str]) -> None:
    first, second, third = use(Node(1)), busy(Node(2)), Node(3)
    first.without = without
    funding(third, first)
    sender = await chosen(first, second, third)
    assert isinstance(sender, KeySender)
    assert first.sent == second.sent == []
    (given,) = third.sent
    assert given["to"] == sender.address
    assert int(given["value"], 16) == 1_000_000 * 2 * GAS_PRICE
    assert "nonce" not in given


async def test_recently_used_account_counts_as_busy() -> None:
    first, second = Node(1), Node(2)
    first.sent_lately = 1
    funding(second, first)
    assert isinstance(await chosen(first, second), KeySender)


async def test_empty_account_is_funded_by_another() -> None:
    observer, validator = Node(1, balance=0), Node(2)
    funding(validator, observer)
    assert isinstance(await chosen(observer, validator), KeySender)


async def test_free_gas_uses_no_existing_account() -> None:
    node = Node(1, price=0, balance=0)
    sender = await chosen(node)
    assert isinstance(sender, KeySender)
    assert await sender.send(to=None, data="0x00", gas=21_000) == "0xe2"
    assert node.sent == []
    assert len(node.raw) == 1


async def test_only_account_is_shared() -> None:
    assert isinstance(await chosen(busy(Node(1))), AccountSender)


async def test_lack_of_funds_is_reported() -> None:
    with pytest.raises(RpcError, match="node1: no node's account has enough ether") as caught:
        await chosen(Node(1, balance=0), Node(2, balance=5))
    assert "genesis.free_gas" in (caught.value.hint or "")


async def test_nonce_conflict_is_retried() -> None:
    """Other senders of this account get their nonces from the client too."""
    node = Node(1)
    node.errors = ["replacement transaction underpriced", "nonce too low: next nonce 3", "authentication needed: x"]
    hash_ = await AccountSender(cast(Rpc, node), node.account, node="node1").send(to=None, data="0x00", gas=1)
    assert hash_ == "0xd1"
    assert [set(sent) for sent in node.sent] == [{"from", "gas", "data", "value"}]


async def test_client_refusal_is_reported() -> None:
    node = Node(1)
    node.errors = ["exceeds block gas limit"]
    with pytest.raises(RpcError, match="exceeds block gas limit"):
        await AccountSender(cast(Rpc, node), node.account, node="node1").send(to=None, data="0x00", gas=1)


async def test_newly_funded_key_is_retried_until_the_pool_knows_it() -> None:
    node = Node(1)
    node.errors = ["insufficient funds for gas * price + value"] * 2
    sender = KeySender(cast(Rpc, node), AccountKey(b"\1" * 32), chain_id=1337, gas_price=1)
    assert await sender.send(to=None, data="0x00", gas=1) == "0xe2"


async def test_dropped_transaction_is_resent() -> None:
    node = Node(1, price=0)
    sender = KeySender(cast(Rpc, node), AccountKey(b"\1" * 32), chain_id=1337, gas_price=0)
    await sender.send(to=None, data="0x00", gas=1)
    node.errors = ["already known"]
    await sender.send_again()
    await sender.send_again()
    assert len(set(node.raw)) == 1
    assert len(node.raw) == 2


async def test_private_contract_is_sent_from_a_node_without_queued_transactions() -> None:
    assert await first_free(connections(stuck(Node(1)), Node(2))) == "node2"
    assert await first_free(connections(stuck(Node(1)), busy(Node(2)))) == "node1"


@given(
    secret=st.integers(1, 2**255).map(lambda number: number.to_bytes(32, "big")),
    chain_id=st.integers(1, 2**62),
    nonce=st.integers(0, 2**32),
    price=st.integers(0, 2**64),
    gas=st.integers(21_000, 2**40),
    to=st.sampled_from([0, 20]).flatmap(lambda size: st.binary(min_size=size, max_size=size)),
    data=st.binary(max_size=300),
    value=st.integers(0, 2**80),
)
def test_signed_transaction_matches_the_reference(
    secret: bytes, chain_id: int, nonce: int, price: int, gas: int, to: bytes, data: bytes, value: int
) -> None:
    key = AccountKey(secret)
    account = Account.from_key(secret)
    assert key.account == account.address.lower()
    fields = {"nonce": nonce, "gasPrice": price, "gas": gas, "value": value, "data": data, "chainId": chain_id}
    expected = account.sign_transaction(fields | ({"to": to} if to else {}))
    signed = sign(Transaction(chain_id, nonce, gas, to, value, data, gas_price=price), key)
    assert bytes.fromhex(signed.raw[2:]) == bytes(expected.raw_transaction)
    assert signed.hash == "0x" + expected.hash.hex()
