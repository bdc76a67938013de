"""Each URL shows one consistent chain, whatever mix of public and private transactions its blocks have."""

import asyncio
import json
import random
import shutil
from contextlib import AsyncExitStack
from dataclasses import dataclass, field

import pytest

from quorumkit.engines.bft.paths import GETH_IPC
from quorumkit.ethereum.accounts import AccountKey, Transaction, sign
from quorumkit.ethereum.contracts import token_contract
from quorumkit.ethereum.rpc import HttpRpc, IpcRpc
from support.chain_views import MARKER, walk, websocket
from support.networks import brought_up, eventually, quorumkit
from support.ponder import FINALITY, install_ponder, running_ponder
from support.private_client import Client, clients_of

pytestmark = pytest.mark.network

SERVED = {"modules": ["eth", "net", "web3", "debug"]}
SPEC = {
    "name": "mynet",
    "nodes": {"validators": 1, "observers": 2},
    "transaction_manager": {},
    "rpc": {"http": SERVED, "ws": SERVED | {"enabled": True}, "dangerous_modules": ["debug"]},
}
GAS = 2_000_000
SEED = 7
ANY_LOG = "0x" + "ff" * 256
TOO_MUCH = 10**30


@pytest.fixture(scope="module")
def network(bft, tmp_path_factory):
    path = tmp_path_factory.mktemp("views")
    (path / "quorumkit.yaml").write_text(json.dumps(SPEC))
    with brought_up(path) as network:
        yield network


@pytest.fixture(scope="module")
def nodes(network):
    return clients_of(network)


def group_at(node, *others):
    """Returns a client of the URL of the group that a node has with other nodes."""
    return Client(node.url + node("quorumkit_privateGroup", others)["path"])


@dataclass
class Token:
    """An ERC-20 at one URL, and all that was sent there. A user's key and the node's account hold it."""

    client: Client
    key: AccountKey = field(default_factory=AccountKey.fresh)
    sent: dict = field(default_factory=dict)
    """Sender, recipient and data, by the hash that the sender got."""

    def __post_init__(self):
        self.chain_id, self.nonce = int(self.client("eth_chainId"), 16), self.client.nonce(self.key.account)
        holders = [bytes.fromhex(each[2:]) for each in (self.key.account, self.client.account)]
        creation = self.client.receipt(self.send("type 2", None, token_contract(holders)))
        self.address, self.first_block = creation["contractAddress"], int(creation["blockNumber"], 16)

    def send(self, way, to, data):
        if way == "node":
            sender, sent = self.client.account, self.client.send(to=to, data=data)
        else:
            fees = {"type 0": {"gas_price": 0}, "type 1": {"gas_price": 0, "access_list": ()}, "type 2": {}}[way]
            target = bytes.fromhex(to[2:]) if to else b""
            unsigned = Transaction(self.chain_id, self.nonce, GAS, target, 0, bytes.fromhex(data[2:]), **fees)
            sender, sent = self.key.account, self.client("eth_sendRawTransaction", sign(unsigned, self.key).raw)
            self.nonce += 1
        self.sent[sent] = (sender, to, data)
        return sent

    def transfer(self, way, amount):
        return self.send(way, self.address, f"0xa9059cbb{0xBEEF:064x}{amount:064x}")


@dataclass
class Traffic:
    """The blocks of a seeded mix of transactions, and the events that each URL pushed meanwhile."""

    tokens: dict
    urls: dict
    """The tokens whose transactions a URL shows as they were sent, and those whose events it has."""
    blocks: range = range(0)
    pushed: dict = field(default_factory=dict)

    def send(self):
        """Sends the transactions, and returns the last block with one."""
        chance = random.Random(SEED)
        ways = [(token, way) for token in self.tokens.values() for way in ("node", "type 0", "type 1", "type 2")]
        for _ in range(3):
            for token, way in chance.sample(ways, len(ways)):
                token.transfer(way, TOO_MUCH if chance.random() < 0.2 else chance.randrange(1, 1000))
            for token in self.tokens.values():
                token.send(chance.choice(("node", "type 2")), token.client.account, "0x1234")  # runs no code
            receipts = [token.client.receipt(sent) for token in self.tokens.values() for sent in token.sent]
        return max(int(receipt["blockNumber"], 16) for receipt in receipts)

    async def send_and_listen(self):
        async with AsyncExitStack() as stack:
            listeners = {}
            for url in self.urls:
                socket = await stack.enter_async_context(websocket(url))
                heads = await socket.call("eth_subscribe", "newHeads")
                listeners[url] = socket, heads, await socket.call("eth_subscribe", "logs", {})
            last = await asyncio.to_thread(self.send)
            self.blocks = range(1, last + 1)
            for url, (socket, heads, logs) in listeners.items():
                first = int((await socket.events(heads, 1))[0]["number"], 16)
                headers = await socket.events(heads, last + 1 - first)
                expected = await socket.call("eth_getLogs", {"fromBlock": hex(first), "toBlock": hex(last)})
                self.pushed[url] = headers, await socket.events(logs, len(expected))


@pytest.fixture(scope="module")
def traffic(nodes):
    """node1 is in two groups, node2 in one of them, and node3 in none."""
    first, second, third = nodes
    pair, alone = group_at(first, "node2"), group_at(first)
    tokens = {"public": Token(first), "pair": Token(pair), "alone": Token(alone)}
    for node in nodes:  # no creation's event may arrive after the subscriptions begin
        node.receipt(first.send(to=first.account))
    urls = {
        first.url: ({"public"}, {"public", "pair", "alone"}),
        f"{first.url}/ordered": ({"public"}, {"public", "pair", "alone"}),
        f"{first.url}/public": ({"public"}, {"public"}),
        pair.url: ({"public", "pair"}, {"public", "pair"}),
        f"{first.url}/private/node2": ({"public", "pair"}, {"public", "pair"}),
        alone.url: ({"public", "alone"}, {"public", "alone"}),
        second.url: ({"public"}, {"public", "pair"}),
        group_at(second, "node1").url: ({"public", "pair"}, {"public", "pair"}),
        third.url: ({"public"}, {"public"}),
        f"{third.url}/ordered": ({"public"}, {"public"}),
    }
    traffic = Traffic(tokens, urls)
    asyncio.run(traffic.send_and_listen())
    return traffic


@pytest.mark.parametrize("connect", [HttpRpc, websocket])
async def test_each_url_shows_one_consistent_chain(traffic, connect):
    for url, (shown, with_events) in traffic.urls.items():
        async with connect(url) as rpc:
            blocks = await walk(rpc, traffic.blocks)
        listed = {tx["hash"]: (tx["from"], tx["to"], tx["input"]) for block in blocks for tx in block["transactions"]}
        mixed = blocks[traffic.tokens["alone"].first_block - 1 :]  # both groups exist, and are final
        emitters = [{log["address"] for log in block["logs"]} for block in mixed]
        for logs in (block["logs"] for block in mixed if "/private/" in url or url.endswith("/ordered")):
            assert [int(log["logIndex"], 16) for log in logs] == list(range(len(logs)))
        assert max(map(len, emitters)) >= len(with_events), "the tokens share a block"
        for name, token in traffic.tokens.items():
            assert any(token.address in each for each in emitters) == (name in with_events), (url, name)
            if name in shown:
                assert token.sent.items() <= listed.items(), (url, name)
            else:
                assert {listed[sent][1] for sent in token.sent if sent in listed} == {MARKER}, (url, name)

        headers, logs = traffic.pushed[url]
        followed = blocks[-len(headers) :]
        assert logs == [log for block in followed for log in block["logs"]]
        for header, block in zip(headers, followed, strict=True):
            # The plain URL does not hold a header back until its private transactions have run.
            early = {"logsBloom": ANY_LOG} if header["logsBloom"] == ANY_LOG and "/private/" not in url else {}
            assert {name: value for name, value in header.items() if value is not None} == block["header"] | early


async def test_non_party_answers_as_geth_does(network, nodes, traffic):
    async with HttpRpc(nodes[2].url) as port, await IpcRpc.connect(network.node(3) / GETH_IPC) as geth:
        ours, its = await walk(port, traffic.blocks), await walk(geth, traffic.blocks)
    for receipt in (receipt for block in ours for receipt in block["receipts"] if receipt["status"] == "0x0"):
        del receipt["revertReason"]  # the port adds it to every failed public call
    assert ours == its


def test_blocks_count_a_groups_nonces_from_zero(traffic):
    token = traffic.tokens["pair"]
    blocks = [token.client("eth_getBlockByNumber", hex(number), True) for number in traffic.blocks]
    own = [tx for block in blocks for tx in block["transactions"] if tx["from"] == token.key.account]
    assert [int(tx["nonce"], 16) for tx in own] == list(range(len(own)))
    assert int(token.client("eth_getTransactionByHash", own[-1]["hash"])["nonce"], 16) == token.nonce - 1 > 2**52


def test_signed_hash_works_at_every_url_of_a_party(nodes, traffic):
    sent, (sender, _, data) = next(iter(traffic.tokens["pair"].sent.items()))
    for client in (nodes[0], nodes[1], traffic.tokens["alone"].client):
        transaction, receipt = client("eth_getTransactionByHash", sent), client.receipt(sent)
        assert (transaction["hash"], transaction["from"], transaction["input"]) == (sent, sender, data)
        assert {each["transactionHash"] for each in (receipt, *receipt["logs"])} == {sent}


def test_config_has_the_groups_chain_id(traffic):
    client = traffic.tokens["pair"].client
    assert client("eth_config")["current"]["chainId"] == client("eth_chainId")


@pytest.mark.slow
def test_ponder_reads_public_and_private_logs_of_a_block_at_the_ordered_url(nodes, traffic, tmp_path):
    """Ponder exits if it backfills a block whose logs are not numbered in the order of their transactions."""
    install_ponder(tmp_path)
    node, chain = nodes[0], {"id": traffic.tokens["public"].chain_id, "rpc": f"{nodes[0].url}/ordered"}
    first = traffic.tokens["alone"].first_block + 1  # after the creations
    chain |= {"startBlock": first, "onlyEvents": True}
    settings = {name: chain | {"address": token.address} for name, token in traffic.tokens.items()}
    while int(node("eth_blockNumber"), 16) <= traffic.blocks[-1] + FINALITY:
        node.receipt(node.send(to=node.account))
    logs = node("eth_getLogs", {"fromBlock": hex(first), "address": [each["address"] for each in settings.values()]})
    expected = sorted(log["transactionHash"] for log in logs)
    with running_ponder(tmp_path, settings) as rows:
        eventually(lambda: len(rows() or ()) >= len(expected), "all transfers in Ponder's table", pause=0.25)
        assert sorted(row[2] for row in rows()) == expected


def ponder_settings(tokens):
    settings = {}
    for name, token in tokens.items():
        chain = tokens["private"] if name == "beside" else token  # a public token in the group's chain entry
        settings[name] = {"id": chain.chain_id, "rpc": chain.client.url, "address": token.address}
        settings[name]["startBlock"] = token.first_block
    return settings


def test_ponder_indexes_a_public_and_a_private_token(network, nodes, tmp_path):
    """The tokens share blocks. Ponder backfills, and then follows through a restart and a change of parties."""
    install_ponder(tmp_path)  # first, or Ponder would have to trace each block of these minutes
    tokens = {"public": Token(nodes[1]), "private": Token(group_at(nodes[1])), "beside": Token(nodes[1])}
    expected = []

    def send_transfers():
        blocks = {name: set() for name in tokens}
        while not set.intersection(*blocks.values()):
            sent = {}
            for way in ("type 2", "node", "type 0", "node"):
                for name, token in tokens.items():
                    transfer = token.transfer(way, amount := len(expected) + 1)
                    sent[transfer], sender = name, token.sent[transfer][0]
                    expected.extend((name, kind, transfer, sender, token.address, amount) for kind in ("event", "call"))
            for transfer, name in sent.items():
                blocks[name].add(tokens[name].client.receipt(transfer)["blockNumber"])

    def assert_indexed():
        eventually(lambda: len(rows() or ()) >= len(expected), "all transfers in Ponder's table", pause=0.25)
        assert rows() == sorted(expected)

    send_transfers()
    final = network.height(2) + FINALITY
    while network.height(2) <= final:
        nodes[1].receipt(nodes[1].send(to=nodes[1].account))
    with running_ponder(tmp_path, ponder_settings(tokens)) as rows:
        assert_indexed()
        send_transfers()
        assert_indexed()
        network.on_node("node restart node2")
        send_transfers()
        network.on_node("private add-party node3 --parties node2")
        send_transfers()
        assert_indexed()

    first, last = tokens["private"].first_block, int(nodes[1]("eth_blockNumber"), 16)
    eventually(lambda: int(nodes[2]("eth_blockNumber"), 16) >= last, "the last block on the new party")

    async def walk_at(url):
        async with HttpRpc(url) as rpc:
            await walk(rpc, range(first, last + 1))

    for client in (nodes[1], tokens["private"].client, nodes[2], group_at(nodes[2], "node2")):
        asyncio.run(walk_at(client.url))


@pytest.mark.slow
def test_views_and_markers_continue_after_a_restore(bft, tmp_path):
    """First one party is restored, and then the whole network, which loses the transfers since the backup."""
    path, file, secret = tmp_path / "mynet", tmp_path / "backup", {"QUORUMKIT_PASSPHRASE": "correct horse"}
    path.mkdir()
    (path / "quorumkit.yaml").write_text(json.dumps(SPEC))

    def run(*words):
        result = quorumkit(*words, env=secret)
        assert result.code == 0, result.err

    async def hashes_at(url, last):
        async with HttpRpc(url) as rpc:
            await walk(rpc, range(last, last + 1))  # just after a start, geth cannot trace older blocks
            blocks = await rpc.batch("eth_getBlockByNumber", [[hex(number), False] for number in range(last + 1)])
            logs = await rpc.call("eth_getLogs", {"fromBlock": "0x0", "toBlock": hex(last)})
        assert logs
        assert all(log["transactionHash"] in blocks[int(log["blockNumber"], 16)]["transactions"] for log in logs)
        return {sent for block in blocks for sent in block["transactions"]}

    def transfer_and_walk(amount):
        sent = token.transfer("type 2", amount)
        assert token.client.receipt(sent)["status"] == "0x1"
        assert node("quorumkit_transactionStatus", sent)["from"] == marker_account
        last = int(other.receipt(sent)["blockNumber"], 16)
        asyncio.run(hashes_at(node.url, last))
        for client in (token.client, group_at(other, "node2")):
            assert token.sent.keys() <= asyncio.run(hashes_at(client.url, last))

    with brought_up(path) as network:
        other, node, _ = clients_of(network)
        token, marker_account = Token(group_at(node, "node1")), node("quorumkit_markerAccount")["address"]
        backed_up = token.nonce, dict(token.sent)
        run("backup", path, "--to", file)
        transfer_and_walk(1)
        network.on_node("node stop node2")
        shutil.rmtree(network.node(2))
        run("restore", file, path, "--node", "2")
        network.up()
        transfer_and_walk(2)
        network.down()
        run("restore", file, tmp_path / "copy")
    with brought_up(tmp_path / "copy") as network:
        other, node, _ = clients_of(network)
        token.client, (token.nonce, token.sent) = group_at(node, "node1"), backed_up
        transfer_and_walk(3)
