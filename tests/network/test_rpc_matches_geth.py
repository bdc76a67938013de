"""Sends the same requests to a node's port and to geth's own socket, and compares the responses.

Each request is about a token contract. geth gets it for a public token, and the port for the public token and for a
private token with the same history. docs/reference/json-rpc.md lists the intended differences.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import re
import socket
from dataclasses import dataclass
from pathlib import Path

import aiohttp
import pytest
from eth_account import Account
from eth_utils import keccak, to_checksum_address

from quorumkit.ethereum.contracts import token_contract
from quorumkit.model.node_record import read_record
from quorumkit.util.unix_sockets import short_socket_path
from support.networks import TIMEOUT, brought_up, eventually

pytestmark = pytest.mark.network

PAGE = Path(__file__).parents[2] / "docs/reference/json-rpc.md"
RANGE_LIMIT = 12
RECIPIENT = "0x" + "b0" * 20
TRANSFER_EVENT = "0x" + keccak(text="Transfer(address,address,uint256)").hex()
UNKNOWN_HASH = "0x" + "11" * 32
POSITION_FIELDS = {"transactionHash", "transactionIndex", "logIndex", "blockHash", "blockNumber", "blockTimestamp"}
"""Fields of logs and receipts that differ between two transactions."""


def word(value):
    return f"{int(value, 16) if isinstance(value, str) else value:064x}"


def calldata(signature, *arguments):
    return "0x" + keccak(text=signature)[:4].hex() + "".join(map(word, arguments))


def request(method, *params, id=1):
    return {"jsonrpc": "2.0", "id": id, "method": method, "params": list(params)}


@dataclass
class Token:
    address: str
    receipts: list
    """Of the creation, a transfer, and a transfer that reverted."""


class Node:
    def __init__(self, network):
        self.network = network
        self.url = read_record(network.node(1)).endpoints.rpc_url
        self.account = self.call("eth_accounts")[0]
        creation = {"data": token_contract([bytes.fromhex(self.account[2:])])}
        created = self.send_both(lambda _: creation)
        addresses = [receipt["contractAddress"] for receipt in created]
        moved = self.send_both(lambda n: {"to": addresses[n], "data": transfer(7)})
        failed = self.send_both(lambda n: {"to": addresses[n], "data": transfer(10**30)})
        self.public, self.private = (Token(addresses[n], [created[n], moved[n], failed[n]]) for n in (0, 1))

    def call(self, method, *params):
        return self.network.ask_http(1, method, *params)

    def send_both(self, fields):
        """Sends a public and a private transaction, and returns their receipts."""
        hashes = [
            self.call("eth_sendTransaction", {"from": self.account, "gas": hex(2_000_000), **fields(n), **privacy})
            for n, privacy in enumerate([{}, {"privateFor": []}])
        ]
        return [eventually(lambda each=hash_: self.call("eth_getTransactionReceipt", each), hash_) for hash_ in hashes]

    def ask_geth(self, messages):
        with short_socket_path(self.network.node(1) / "data/client.ipc") as path, socket.socket(socket.AF_UNIX) as geth:
            geth.settimeout(TIMEOUT)
            geth.connect(str(path))
            lines = geth.makefile("rb")
            return [json.loads(geth.sendall(json.dumps(message).encode()) or lines.readline()) for message in messages]

    def ask_port(self, messages, transport="http"):
        async def ask():
            async with aiohttp.ClientSession() as session:
                if transport == "websocket":
                    async with session.ws_connect(self.url) as ws:
                        return [await ws.send_json(message) or await ws.receive_json() for message in messages]
                if transport == "batch":
                    return await (await session.post(self.url, json=messages)).json()
                return [await (await session.post(self.url, json=message)).json() for message in messages]

        return asyncio.run(ask())


def transfer(amount):
    return calldata("transfer(address,uint256)", RECIPIENT, amount)


@pytest.fixture(scope="module")
def node(bft, tmp_path_factory):
    path = tmp_path_factory.mktemp("n") / "bank"
    path.mkdir()
    (path / "quorumkit.yaml").write_text(
        "name: bank\nnodes: {validators: 1}\nconsensus: {kind: bft}\ntransaction_manager: {}\nrpc: {developer: true}\n"
        f"genesis: {{free_gas: true}}\nengine: {{client_arguments: [--graphql, --rpc.rangelimit={RANGE_LIMIT}]}}\n"
    )
    with brought_up(path) as network:
        yield Node(network)


def requests_about(node, token):
    """Returns good and bad requests by name, with every optional parameter."""
    created, moved, _ = token.receipts
    first, last = (int(receipt["blockNumber"], 16) for receipt in (created, moved))
    blocks = {
        "omitted": [],
        "null": [None],
        "before the creation": [hex(first - 1)],
        "at the creation": [hex(first)],
        "by hash": [moved["blockHash"]],
        "number object": [{"blockNumber": hex(last)}],
        "hash object": [{"blockHash": moved["blockHash"], "requireCanonical": True}],
        "future": ["0xffffff"],
        "unknown hash": [UNKNOWN_HASH],
        "decimal": [5],
        "nonsense": ["newest"],
        "extra parameters": ["latest", None, None, None, None],
        **{tag: [tag] for tag in ("latest", "pending", "safe", "finalized", "earliest")},
    }
    to = {"to": token.address}
    balance = to | {"data": calldata("balanceOf(address)", RECIPIENT)}
    send = to | {"from": node.account, "data": transfer(1)}
    calls = {
        "input": to | {"input": balance["data"]},
        "input and data": balance | {"input": balance["data"]},
        "input differs from data": balance | {"input": "0x00"},
        "null fields": balance | dict.fromkeys(["from", "gas", "gasPrice", "value", "nonce"]),
        "zero value": balance | {"value": "0x0", "gasPrice": "0x0"},
        "access list": balance | {"accessList": []},
        "other chain": balance | {"chainId": "0x99"},
        "two kinds of price": balance | {"gasPrice": "0x1", "maxFeePerGas": "0x1"},
        "no data": to,
        "odd data": to | {"data": "0x123"},
        "gas as a number": balance | {"gas": 100_000},
        "write": send,
        "revert": send | {"data": transfer(10**30)},
        "unknown function": to | {"data": "0x12345678"},
        "below the intrinsic gas": send | {"gas": "0x100"},
        "out of gas": send | {"gas": hex(23_000)},
    }
    address = {"address": token.address}
    span = address | {"fromBlock": hex(first), "toBlock": hex(last)}
    queries = {
        "range": span,
        "list of addresses": span | {"address": [token.address, RECIPIENT]},
        "topic": span | {"topics": [TRANSFER_EVENT]},
        "wildcards": span | {"topics": [None, [], ["0x" + word(RECIPIENT)]]},
        "other topic": span | {"topics": [UNKNOWN_HASH]},
        "too many topics": span | {"topics": [None] * 5},
        "too many addresses": span | {"address": [token.address] * 1001},
        "block hash": address | {"blockHash": moved["blockHash"]},
        "block hash with a range": span | {"blockHash": moved["blockHash"]},
        "unknown block hash": address | {"blockHash": UNKNOWN_HASH},
        "reversed range": span | {"fromBlock": hex(last), "toBlock": hex(first)},
        "future end": span | {"toBlock": "0xffffff"},
        "pending": span | {"toBlock": "pending"},
        "from latest to a number": span | {"fromBlock": "latest"},
        "short address": span | {"address": "0x12"},
    }
    slots = ["0x0", "0x" + keccak(hexstr=word(RECIPIENT) + word(0)).hex(), "0", "0x", "0xzz", "0x" + "0" * 66, 0]
    overrides = {token.address: {"stateDiff": {slots[1]: "0x" + word(99)}}}
    return {
        **{f"eth_call, block {name}": request("eth_call", balance, *block) for name, block in blocks.items()},
        **{f"eth_getCode, block {name}": request("eth_getCode", token.address, *b) for name, b in blocks.items()},
        **{
            f"eth_getStorageAt, block {name}": request("eth_getStorageAt", token.address, slots[1], *block)
            for name, block in blocks.items()
        },
        **{f"eth_getStorageAt, slot {s!r}": request("eth_getStorageAt", token.address, s, "latest") for s in slots},
        "eth_getStorageAt, no slot": request("eth_getStorageAt", token.address),
        **{f"eth_call, {name}": request("eth_call", call, "latest") for name, call in calls.items()},
        "eth_call, empty overrides": request("eth_call", balance, "latest", {}, {}),
        "eth_estimateGas, revert": request("eth_estimateGas", calls["revert"]),
        "eth_estimateGas, future block": request("eth_estimateGas", send, "0xffffff"),
        **{f"eth_getLogs, {name}": request("eth_getLogs", query) for name, query in queries.items()},
        "eth_getLogs, extra parameter": request("eth_getLogs", span, 1),
        **{
            f"eth_newFilter, {name}": request("eth_newFilter", queries[name])
            for name in ("too many topics", "reversed range", "pending", "short address")
        },
        "eth_getFilterChanges, unknown": request("eth_getFilterChanges", "0x1"),
        "eth_uninstallFilter, unknown": request("eth_uninstallFilter", "0x1"),
        "eth_unsubscribe, unknown": request("eth_unsubscribe", "0x1"),
        "eth_getTransactionReceipt, unknown": request("eth_getTransactionReceipt", UNKNOWN_HASH),
        "eth_getTransactionReceipt, no hash": request("eth_getTransactionReceipt"),
        "eth_getTransactionReceipt, short hash": request("eth_getTransactionReceipt", "0x12"),
        "eth_getTransactionReceipt, extra parameter": request("eth_getTransactionReceipt", UNKNOWN_HASH, 1),
        "eth_getBlockReceipts, no block": request("eth_getBlockReceipts"),
        "eth_getBlockReceipts, future": request("eth_getBlockReceipts", "0xffffff"),
        "eth_getBalance": request("eth_getBalance", token.address, "latest"),
        "eth_getTransactionCount": request("eth_getTransactionCount", token.address, "latest"),
        "eth_sendRawTransaction, not a transaction": request("eth_sendRawTransaction", "0x1234"),
        "unknown method": request("eth_unknown"),
        "named parameters": request("eth_call") | {"params": balance},
        "eth_call, changed slot": request("eth_call", balance, "latest", overrides),
        "eth_call, other storage": request("eth_call", balance, "latest", {token.address: {"state": {}}}),
        "eth_call, other code": request("eth_call", balance, "latest", {token.address: {"code": "0x60075f5260205ff3"}}),
        "private-overrides: block": request("eth_call", balance, "latest", None, {"number": "0x99"}),
        "private-value: call": request("eth_call", send | {"value": "0x1"}, "latest"),
        "private-estimate: write": request("eth_estimateGas", send),
        "public-state-only: access list": request("eth_createAccessList", send, hex(last)),
        "public-state-only: simulation": request(
            "eth_simulateV1", {"blockStateCalls": [{"calls": [balance]}]}, hex(last)
        ),
        "public-state-only: proof": request("eth_getProof", token.address, [slots[1]], hex(last)),
    }


def comparable(response, token):
    """Returns a response without the token's address and the positions of its transactions."""
    text = re.sub(token.address[2:], "TOKEN", json.dumps(response), flags=re.IGNORECASE)
    return json.loads(text, object_hook=lambda fields: {k: v for k, v in fields.items() if k not in POSITION_FIELDS})


def differences(names, expected, found):
    return {name: (a, b) for name, a, b in zip(names, expected, found, strict=True) if a != b}


def describe(found):
    return "\n".join(f"{name}\n  geth: {a!s:.250}\n  port: {b!s:.250}" for name, (a, b) in found.items())


def documented_ids():
    differences = PAGE.read_text().partition("## Differences from geth")[2].partition("\n## ")[0]
    return set(re.findall(r"^\| `([a-z-]+)` \|", differences, re.MULTILINE))


@pytest.mark.parametrize("transport", ["http", "batch", "websocket"])
def test_public_contract_matches_geth(node, transport):
    requests = requests_about(node, node.public)
    messages = list(requests.values())
    found = differences(requests, node.ask_geth(messages), node.ask_port(messages, transport))
    assert not found, describe(found)


def test_private_contract_matches_public_contract(node):
    public, private = requests_about(node, node.public), requests_about(node, node.private)
    expected = [comparable(each, node.public) for each in node.ask_geth(list(public.values()))]
    responses = [comparable(each, node.private) for each in node.ask_port(list(private.values()))]
    found = differences(public, expected, responses)
    unlisted = {name: pair for name, pair in found.items() if name.partition(":")[0] not in documented_ids()}
    assert not unlisted, describe(unlisted)


def test_private_receipts_match_public_receipts(node):
    for public, private in zip(node.public.receipts, node.private.receipts, strict=True):
        for field in ("status", "gasUsed", "from", "to", "contractAddress", "logs", "type", "effectiveGasPrice"):
            assert comparable(private[field], node.private) == comparable(public[field], node.public), field


def test_gas_of_receipts_adds_up(node):
    for number in {receipt["blockNumber"] for receipt in node.private.receipts}:
        receipts = node.call("eth_getBlockReceipts", number)
        assert receipts == [node.call("eth_getTransactionReceipt", receipt["transactionHash"]) for receipt in receipts]
        paid = [int(receipt.get("publicGasUsed", receipt["gasUsed"]), 16) for receipt in receipts]
        assert sum(paid) == int(node.call("eth_getBlockByNumber", number, False)["gasUsed"], 16)
        before = [int(receipt["cumulativeGasUsed"], 16) - int(receipt["gasUsed"], 16) for receipt in receipts]
        assert before == list(itertools.accumulate([0, *paid[:-1]]))


def test_subscription_errors_match_geth(node):
    queries = [
        {"fromBlock": "0x5", "toBlock": "0x2"},
        {"fromBlock": "latest", "toBlock": "0x2"},
        {"toBlock": "pending"},
        {"topics": [None] * 5},
        {"address": "0x12"},
        {"address": [RECIPIENT] * 1001},
    ]
    params = [[], ["logs"], ["unknown"], [1], ["newHeads", 1], ["logs", {}, 1], *(["logs", each] for each in queries)]
    messages = [request("eth_subscribe", *each) for each in params]
    expected = node.ask_geth(messages)
    assert all("error" in each for each in expected)
    assert node.ask_port(messages, "websocket") == expected
    assert node.ask_port([messages], "websocket") == [expected]


def signed(node, **fields):
    defaults = {"nonce": 0, "gas": 100_000, "gasPrice": 0, "chainId": int(node.call("eth_chainId"), 16)}
    transaction = {name: value for name, value in (defaults | fields).items() if value is not None}
    return Account.create().sign_transaction(transaction).raw_transaction.to_0x_hex()


def test_listed_differences_in_sending(node):
    private, recipient = to_checksum_address(node.private.address), to_checksum_address(RECIPIENT)
    fill = {"from": node.account, "to": RECIPIENT, "gas": "0x5208"}
    # The request, and whether the port accepts it. geth does the opposite.
    cases = {
        "private-fields": (request("eth_fillTransaction", fill | {"privacyGroupId": "x"}), False),
        "public-to-private": (request("eth_sendRawTransaction", signed(node, to=private)), False),
        "zero-price": (request("eth_fillTransaction", fill | {"gasPrice": "0x0"}), True),
        "unprotected": (request("eth_sendRawTransaction", signed(node, to=recipient, chainId=None)), False),
    }
    for name, (message, accepted) in cases.items():
        assert ("result" in node.ask_port([message])[0]) is accepted, name
        assert ("result" in node.ask_geth([message])[0]) is not accepted, name
    (blob,) = node.ask_port([request("eth_sendRawTransaction", "0x03f8")])
    assert "no blob transactions" in blob["error"]["message"]
    in_reads = {name.partition(":")[0] for name in requests_about(node, node.public) if ":" in name}
    assert documented_ids() == {*cases, "blobs", *in_reads}


def test_graphql_sends_with_the_same_checks(node):
    def send(raw):
        async def post():
            query = {"query": "mutation($raw: Bytes!) { sendRawTransaction(data: $raw) }", "variables": {"raw": raw}}
            async with aiohttp.ClientSession() as session, session.post(node.url + "/graphql", json=query) as response:
                return await response.json()

        return asyncio.run(post())

    private, recipient = to_checksum_address(node.private.address), to_checksum_address(RECIPIENT)
    assert "private" in send(signed(node, to=private))["errors"][0]["message"]
    assert "replay-protected" in send(signed(node, to=recipient, chainId=None))["errors"][0]["message"]
    sent = send(signed(node, to=recipient))["data"]["sendRawTransaction"]
    assert eventually(lambda: node.call("eth_getTransactionReceipt", sent), "the receipt")["status"] == "0x1"


def test_filter_survives_the_range_limit(node):
    addresses = [node.public.address, node.private.address]
    log_filter = node.call("eth_newFilter", {"address": addresses})
    start = node.network.height()
    node.send_both(lambda n: {"to": addresses[n], "data": calldata("approve(address,uint256)", RECIPIENT, 1)})
    eventually(lambda: node.network.height() > start + RANGE_LIMIT + 1, "more blocks than the limit")
    assert [log["address"] for log in node.call("eth_getFilterChanges", log_filter)] == addresses
    too_long = request("eth_getLogs", {"address": addresses, "fromBlock": hex(start)})
    assert node.ask_port([too_long]) == node.ask_geth([too_long])
