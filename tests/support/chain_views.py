"""Reads a chain at one URL as an indexer does, and checks that all the answers agree with each other."""

from contextlib import asynccontextmanager
from itertools import count

import aiohttp

from quorumkit.ethereum.hashing import keccak256
from quorumkit.ethereum.rpc import result_of
from support.networks import TIMEOUT

MARKER = f"0x{0x7A:040x}"
CALLS = {"tracer": "callTracer"}


class WebSocket:
    """Calls methods one at a time, and keeps the events of subscriptions that arrive meanwhile."""

    def __init__(self, socket):
        self._socket, self._ids, self._events = socket, count(), {}

    async def call(self, method, *params):
        await self._socket.send_json({"jsonrpc": "2.0", "id": next(self._ids), "method": method, "params": params})
        while (answer := await self._receive()) is None:
            pass
        return result_of(answer, method, "WebSocket")

    async def events(self, subscription, amount):
        """Waits for the first events of a subscription, and returns them."""
        while len(self._events.get(subscription, ())) < amount:
            await self._receive()
        return self._events.get(subscription, [])[:amount]

    async def _receive(self):
        message = await self._socket.receive_json(timeout=TIMEOUT)
        if "id" in message:
            return message
        self._events.setdefault(message["params"]["subscription"], []).append(message["params"]["result"])
        return None


@asynccontextmanager
async def websocket(url):
    async with aiohttp.ClientSession() as session, session.ws_connect(url) as socket:
        yield WebSocket(socket)


def bloom_of(logs):
    """Returns the bloom of logs, as the Yellow Paper defines it."""
    bloom = 0
    for item in (item for log in logs for item in (log["address"], *log["topics"])):
        digest = keccak256(bytes.fromhex(item[2:]))
        for place in (0, 2, 4):
            bloom |= 1 << (int.from_bytes(digest[place : place + 2]) % 2048)
    return f"0x{bloom:0512x}"


async def walk(rpc, numbers):
    """Checks these blocks, and returns for each its header, transactions, receipts, logs and traces."""
    blocks = [await _checked_block(rpc, hex(number)) for number in numbers]
    headers = [block["header"] for block in blocks]
    assert [each["parentHash"] for each in headers[1:]] == [each["hash"] for each in headers[:-1]]
    logs = await rpc.call("eth_getLogs", {"fromBlock": hex(numbers[0]), "toBlock": hex(numbers[-1])})
    assert logs == [log for block in blocks for log in block["logs"]]
    return blocks


async def _checked_block(rpc, number):
    header = await rpc.call("eth_getHeaderByNumber", number)
    block = await rpc.call("eth_getBlockByNumber", number, True)
    block_hash, transactions = block["hash"], block["transactions"]
    hashes = [each["hash"] for each in transactions]
    assert header.items() <= block.items()
    assert await rpc.call("eth_getHeaderByHash", block_hash) == header
    assert await rpc.call("eth_getBlockByHash", block_hash, True) == block
    assert await rpc.call("eth_getBlockByHash", block_hash, False) == block | {"transactions": hashes}

    receipts = await rpc.call("eth_getBlockReceipts", number)
    traces = await rpc.call("debug_traceBlockByNumber", number, CALLS)
    assert [each["transactionHash"] for each in receipts] == hashes == [each["txHash"] for each in traces]
    assert await rpc.call("eth_getBlockReceipts", block_hash) == receipts
    assert await rpc.call("debug_traceBlockByHash", block_hash, CALLS) == traces

    logs = await rpc.call("eth_getLogs", {"blockHash": block_hash})
    assert logs == [log for receipt in receipts for log in receipt["logs"]]
    assert len({log["logIndex"] for log in logs}) == len(logs)
    is_group = int(await rpc.call("eth_chainId"), 16) >= 2**50
    assert block["logsBloom"] == bloom_of(logs)

    for index, (transaction, receipt, trace) in enumerate(zip(transactions, receipts, traces, strict=True)):
        place = {"blockHash": block_hash, "blockNumber": number, "transactionIndex": hex(index)}
        assert place.items() <= transaction.items()
        for each in (receipt, *receipt["logs"]):
            assert (place | {"transactionHash": transaction["hash"]}).items() <= each.items()
        await _check_transaction(rpc, transaction, receipt, trace["result"], is_group)
    return {"header": header, "transactions": transactions, "receipts": receipts, "logs": logs, "traces": traces}


async def _check_transaction(rpc, transaction, receipt, trace, is_group):
    sent, index = transaction["hash"], transaction["transactionIndex"]
    raw = await rpc.call("eth_getRawTransactionByHash", sent)
    assert f"0x{keccak256(bytes.fromhex(raw[2:])).hex()}" == sent
    assert await rpc.call("debug_getRawTransaction", sent) == raw
    for way, block in (("Hash", transaction["blockHash"]), ("Number", transaction["blockNumber"])):
        assert await rpc.call(f"eth_getTransactionByBlock{way}AndIndex", block, index) == transaction
        assert await rpc.call(f"eth_getRawTransactionByBlock{way}AndIndex", block, index) == raw
    # Only blocks count a group's nonces from 0, because indexers store them in 32 bits.
    assert int(transaction["nonce"], 16) < 2**31
    assert await rpc.call("eth_getTransactionByHash", sent) | {"nonce": transaction["nonce"]} == transaction

    by_hash = await rpc.call("eth_getTransactionReceipt", sent)
    if is_group and receipt["to"] == MARKER and "publicGasUsed" in by_hash:
        # A group's blocks have only the marker of another group's transaction. Whoever names it gets its real result.
        assert (receipt["logs"], receipt["gasUsed"]) == ([], by_hash["publicGasUsed"])
    else:
        assert by_hash == receipt
    assert receipt["logsBloom"] == bloom_of(receipt["logs"])
    assert (trace["from"], trace["input"]) == (transaction["from"], transaction["input"])
    assert trace["to"] == (transaction["to"] or receipt["contractAddress"])
    if transaction["to"] != MARKER:  # a party's receipt of a marker describes the private call, as in GoQuorum
        assert all(receipt[field] == transaction[field] for field in ("from", "to", "type"))
        assert ("error" in trace) == (receipt["status"] == "0x0")
