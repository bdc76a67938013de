"""A ledger with a past, and the answers that its nodes must still give after a migration.

tests/data/migration/history has the files and answers of node1 of such a QBFT network, from GoQuorum 24.4.1, and the
answers of node3, which is no party. Its key protects nothing. The histories define format 1, so write them again only
to another folder:

    QUORUMKIT_GOQUORUM=/path/to/geth PYTHONPATH=tests python -m support.old_history FOLDER
"""

import asyncio
import gzip
import json
import shutil
import sys
import tempfile
from pathlib import Path

from quorumkit.errors import RpcError
from quorumkit.ethereum.rpc import HttpRpc
from quorumkit.model.node_record import read_record
from support.chain_views import MARKER, bloom_of
from support.consortium_migration import old_consortium
from support.migration import EXPORTS, deploy, key, send
from support.networks import eventually, quorumkit
from support.private_client import Client

RECORDED = EXPORTS / "history"
PUBLIC, PRIVATE = RECORDED / "public.history", RECORDED / "ours.history"
SECRET = "0x" + "5ec2e7" * 10 + "0000"
LOGGER = "0x601180600b6000396000f3" + "36600557fe5b" + "3360003560006000a2" + "0000"
"""Logs the first word of its call data and its caller as topics, and fails without data."""


def client_of(network, number, path=""):
    return Client(read_record(network.node(number)).endpoints.rpc_url + path)


def write_private_past(old):
    """Has node1 and node2 use a private contract: with and without markers, with a failure, and before a public log in
    one block. Returns the public and the private contract."""
    public, private = deploy(old, 1, None, LOGGER), deploy(old, 1, [2], LOGGER)
    node, parties = client_of(old, 1), {"privateFor": [key(old, 2)]}

    def shares_a_block():
        sent = [node.send(to=private, data=SECRET, **parties), node.send(to=public, data="0x01")]
        sent += [node.send(to=private, data=SECRET, **parties), node.send(to=public, data="0x02")]
        blocks = [node.receipt(each)["blockNumber"] for each in sent]
        return blocks[0] == blocks[1] or blocks[2] == blocks[3]

    eventually(shares_a_block, "a block with a private and a public log")
    assert node.receipt(node.send(data="0xfe", **parties))["status"] == "0x0"
    assert node.receipt(node.send(to=public))["status"] == "0x0"
    send(old, 2, [1], to=private, data=SECRET)
    return public, private


def answers_of(url, last):
    """Returns method, parameters and result of all that a reader can ask about the blocks up to a number."""
    answers = []

    async def read():
        async with HttpRpc(url) as rpc:

            async def ask(method, *params):
                try:
                    result = await rpc.call(method, *params)
                except RpcError as error:  # a fault of GoQuorum: the logs of a block with other parties' marker
                    if method != "eth_getLogs" or "could not find receipt" not in error.message:
                        raise
                    logs = [log for each in answers if each[0].endswith("Receipt") for log in each[2]["logs"]]
                    result = [log for log in logs if params[0].get("blockHash") in (None, log["blockHash"])]
                answers.append([method, [*params], result])
                return result

            for number in map(hex, range(last + 1)):
                await _ask_about_block(ask, await ask("eth_getBlockByNumber", number, True))
            blocks = {"fromBlock": "earliest", "toBlock": hex(last)}
            for address in sorted({log["address"] for log in await ask("eth_getLogs", blocks)}):
                await ask("eth_getLogs", blocks | {"address": address})
            await ask("eth_getLogs", blocks | {"topics": [SECRET]})

    asyncio.run(read())
    return answers


async def _ask_about_block(ask, block):
    await ask("eth_getBlockByHash", block["hash"], False)
    await ask("eth_getBlockTransactionCountByNumber", block["number"])
    for each in block["transactions"]:
        await ask("eth_getTransactionByBlockHashAndIndex", block["hash"], each["transactionIndex"])
        for method in ("eth_getTransactionByHash", "eth_getRawTransactionByHash", "eth_getTransactionReceipt"):
            await ask(method, each["hash"])
        if each["v"] in ("0x25", "0x26") or each["to"] == MARKER:
            await ask("eth_getQuorumPayload", each["input"])
        if each["to"] == MARKER and (inner := await ask("eth_getPrivateTransactionByHash", each["hash"])):
            await ask("eth_getPrivateTransactionReceipt", each["hash"])
            await ask("eth_getQuorumPayload", inner["input"])
    await ask("eth_getLogs", {"blockHash": block["hash"]})


def assert_same_answers(url, answers):
    """Blocks differ in three ways: their bloom has the private logs too, their time is in seconds, and they have the
    validators' signatures that the exporting node had."""
    logs = {params[0].get("blockHash"): result for method, params, result in answers if method == "eth_getLogs"}

    async def compare():
        async with HttpRpc(url) as rpc:
            for method, params, before in answers:
                if url.endswith("/public") and ("Private" in method or "Payload" in method):
                    continue
                now, changes = await rpc.call(method, *params), {}
                if method.startswith("eth_getBlockBy"):
                    changes = {name: now[name] for name in ("extraData", "size")}
                    changes["logsBloom"] = bloom_of(logs[before["hash"]])
                    if (time := int(before["timestamp"], 16)) > 10**12:
                        changes |= {"timestamp": hex(time // 10**9), "timestampNano": hex(time)}
                assert now == (before | changes if changes else before), (url, method, params, now, before)

    asyncio.run(compare())


def recorded():
    """Returns the last block, the two contracts, and the answers of the `party` and the `outsider`."""
    return json.loads(gzip.decompress((RECORDED / "answers.json.gz").read_bytes()))


def _record(old, folder):
    public, private = write_private_past(old)
    last, source = old.height(1), ("--rpc", old.node(1) / "data/geth.ipc")
    state, ours = ("state", "--height", str(last), "--output"), folder / PRIVATE.name
    for words in (
        ("history", "--output", folder / PUBLIC.name, "--private-output", ours),
        (*state, folder / "public.state"),
        (*state, folder / "ours.state", "--private", "--tm", old.node(1) / "tm/tm.ipc", "--history", ours),
    ):
        result = quorumkit("export", *words, *source)
        assert result.code == 0, result.err
        print(result.out, end="")
    shutil.copyfile(old.node(1) / "tm/tm.key", folder / "tm.key")
    facts = {"last": last, "public": public, "private": private}
    facts |= {name: answers_of(client_of(old, number).url, last) for name, number in (("party", 1), ("outsider", 3))}
    (folder / "answers.json.gz").write_bytes(gzip.compress(json.dumps(facts, separators=(",", ":")).encode(), mtime=0))


if __name__ == "__main__":
    Path(sys.argv[1]).mkdir()
    with tempfile.TemporaryDirectory() as temporary, old_consortium(Path(temporary) / "old", "qbft") as network:
        _record(network, Path(sys.argv[1]))
