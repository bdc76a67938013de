"""Requests for private transactions, in all forms and over all transports, to nodes without them."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from typing import Any

import aiohttp

from quorumkit.util.unix_sockets import short_socket_path
from support.networks import RunningNetwork, eventually

SECRET = "5ec2e7" * 4
"""Long enough not to occur by chance among the hashes and signatures of a full block."""
_FIELDS = f'"from": "ACCOUNT", "gas": "0x30000", "data": "0x60{SECRET}"'
REQUESTS = [
    f'{{"jsonrpc": "2.0", "id": 7, "method": "{method}", "params": [{{{_FIELDS}, {field}}}]{more}}}'
    for method, field, more in (
        ("eth_sendTransaction", '"privateFor": ["no key"]', ""),
        ("eth_sendTransaction", '"PrivateFOR": ["no key"]', ""),
        ("eth_sendTransaction", '"privat\\u0065For": ["no key"]', ""),
        ("eth_send\\u0054ransaction", '"privateFor": ["no key"]', ""),
        ("eth_sendTransaction", '"privateFor": ["no key"], "privateFor": null', ""),
        ("eth_sendTransaction", '"privateFor": ["no key"]', ', "Method": "eth_blockNumber"'),
        ("eth_blockNumber", '"privateFor": ["no key"]', ', "method": "eth_sendTransaction"'),
        ("eth_sendTransaction", '"privateFor": ["no key"]', ', "Params": []'),
        ("eth_sendTransaction", '"privateFrom": "key"', ""),
        ("eth_sendTransaction", '"privacyFlag": 1', ""),
        ("eth_sendTransaction", '"mandatoryFor": ["no key"]', ""),
        ("eth_fillTransaction", '"privateFor": ["no key"]', ""),
        ("eth_signTransaction", '"privateFor": ["no key"]', ""),
        ("personal_sendTransaction", '"privateFor": ["no key"]', ""),
        ("eth_sendTransactionAsync", '"privateFor": ["no key"]', ""),
        ("eth_sendRawPrivateTransaction", '"privateFor": ["no key"]', ""),
    )
]


def nothing_private_is_published(network: RunningNetwork) -> None:
    """Sends each request to the first node, and checks that no secret reaches the chain."""
    url = network.status()["node1"]["rpc_url"]
    account = network.ask_http(1, "eth_accounts")[0]
    before, height = network.ask_http(1, "eth_getTransactionCount", account, "pending"), network.height()
    requests = [request.replace("ACCOUNT", account) for request in REQUESTS]

    async def ask() -> list[tuple[str, str]]:
        return [answer async for answer in _answers(network, url, requests)]

    answers = asyncio.run(ask())
    assert len(answers) == 6 * len(REQUESTS)
    for request, answer in answers:
        value = json.loads(answer)
        error = (value[0] if isinstance(value, list) else value).get("error", {})
        assert "nothing was sent" in error.get("message", ""), (request, answer)

    # The same request without private fields is sent, which shows that the others could have been.
    public = {"from": account, "gas": "0x30000", "data": "0x00"}
    sent = network.ask_http(1, "eth_sendTransaction", public)

    def included() -> list[dict[str, Any]]:
        """Returns the transactions since the first request, once the public one is among them. Clique can replace its
        latest blocks between two calls."""
        blocks = [network.ask(1, "eth_getBlockByNumber", hex(n), True) for n in range(height, network.height() + 1)]
        found = [transaction for block in blocks if block for transaction in block["transactions"]]
        return found if sent in [transaction["hash"] for transaction in found] else []

    def newly_counted() -> int:
        """Returns how many transactions of the account the chain has gained; 0 while its latest block is replaced."""
        return int(network.ask(1, "eth_getTransactionCount", account, "latest"), 16) - int(before, 16)

    transactions = eventually(included, "the public transaction")
    assert {transaction["nonce"] for transaction in transactions if transaction["hash"] == sent} == {before}
    assert eventually(newly_counted, "the account's nonce") == 1
    assert SECRET not in json.dumps(network.ask(1, "txpool_content"))
    assert SECRET not in json.dumps(transactions)


async def _answers(network: RunningNetwork, url: str, requests: list[str]) -> AsyncIterator[tuple[str, str]]:
    """Each request with its answers: alone and in a batch, over HTTP, WebSocket and the unix socket."""
    messages = [message for request in requests for message in (request, f"[{request}]")]
    headers: dict[str, Any] = {"Content-Type": "application/json"}
    async with aiohttp.ClientSession() as session:
        for message in messages:
            async with session.post(url, data=message, headers=headers) as answer:
                yield message, await answer.text()
        async with session.ws_connect(url) as socket:
            for message in messages:
                await socket.send_str(message)
                yield message, await socket.receive_str(timeout=20)
    with short_socket_path(network.node(1) / "data/geth.ipc") as path:
        reader, writer = await asyncio.open_unix_connection(path)
    for message in messages:
        writer.write(message.encode())
        yield message, (await asyncio.wait_for(reader.readline(), 20)).decode()
    writer.close()
