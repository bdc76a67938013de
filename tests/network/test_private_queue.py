"""A private URL keeps what it has accepted from a busy sender."""

import asyncio

import aiohttp
import pytest

from quorumkit.errors import RpcError
from quorumkit.ethereum.accounts import AccountKey, Transaction, sign
from quorumkit.ethereum.rpc import HttpRpc
from support import counter
from support.key_services import program_service
from support.networks import brought_up, eventually, kill_all, without_blocks
from support.private_client import Client, clients_of

pytestmark = pytest.mark.network


@pytest.fixture(scope="module")
def network(bft, tmp_path_factory):
    with brought_up(tmp_path_factory.mktemp("queue") / "mynet", "-n", "1", "--observers", "2", "--private") as network:
        yield network


class Sender:
    """A new key with a new counter, in the group of node2 and node3."""

    def __init__(self, network):
        _, node, other = clients_of(network)
        path = node("quorumkit_privateGroup", ["node3"])["path"]
        self.node, self.group, self.other = node, Client(node.url + path), Client(other.url + path)
        self.key, self.contract = AccountKey.fresh(), counter.deploy(self.group)
        self.chain_id, self.first = int(self.group("eth_chainId"), 16), self.group.nonce(self.key.account)

    def sign(self, number, **fields):
        return counter.signed_add(self.key, self.chain_id, self.first + number, **{"contract": self.contract} | fields)

    def send(self, number, **fields):
        return self.group("eth_sendRawTransaction", self.sign(number, **fields).raw)

    def send_batch(self, signed):
        async def send():
            async with HttpRpc(self.group.url) as rpc:
                return await rpc.batch("eth_sendRawTransaction", [[each.raw] for each in signed])

        assert asyncio.run(send()) == [each.hash for each in signed]

    def status(self, sent):
        return self.group("quorumkit_transactionStatus", sent)

    def total_after(self, sent):
        self.group.receipt(sent)
        return counter.total(self.group, self.contract)


@pytest.fixture
def sender(network):
    return Sender(network)


def test_batch_may_have_its_nonces_in_any_order(sender):
    sender.send_batch([sender.sign(number) for number in (*range(10, 20), *range(10))])
    assert sender.total_after(sender.sign(19).hash) == 20


def test_separate_requests_at_once_get_one_marker_each(sender):
    signed, markers = [sender.sign(number) for number in range(500)], sender.node("quorumkit_markerAccount")["address"]
    before = sender.node.nonce(markers)

    async def send():
        async with HttpRpc(sender.group.url) as rpc:
            await asyncio.gather(*(rpc.call("eth_sendRawTransaction", each.raw) for each in signed))

    asyncio.run(send())
    assert sender.total_after(signed[-1].hash) == sender.node.nonce(markers) - before == 500


def test_burst_does_not_use_up_the_private_gas_of_a_block(sender):
    burning = sender.group.receipt(sender.group.send(data="0x60fe5f5360015ff3"))["contractAddress"]  # INVALID
    signed = [*(sender.sign(number, contract=burning, gas=16_000_000) for number in range(16)), sender.sign(16)]
    sender.send_batch(signed)
    assert sender.total_after(signed[-1].hash) == 1
    assert {sender.group.receipt(each.hash)["gasUsed"] for each in signed[:-1]} == {hex(16_000_000)}


def test_transaction_that_can_never_run_has_a_reason_and_frees_its_nonce(sender):
    unfit, later = sender.send(1, contract=counter.deploy(sender.node)), sender.send(2)
    assert sender.status(later)["waitsForNonce"] == hex(sender.first)
    assert [each["hash"] for each in sender.node("quorumkit_outbox", 0)["stuck"]] == [unfit]

    sender.send(0)

    eventually(lambda: sender.status(unfit)["state"] == "dropped", "the end of the second transaction")
    assert "is a public contract" in sender.status(unfit)["reason"]
    assert sender.group.nonce(sender.key.account) == sender.first + 1
    sender.send(1)
    assert sender.total_after(later) == 3


def test_transaction_past_a_limit_is_refused(sender):
    with pytest.raises(RpcError, match=r"nonce too high.*nothing was sent"):
        sender.send(4096)
    message = Transaction(sender.chain_id, sender.first + 1, 16_000_000, sender.key.address, 0, bytes(1000 << 10))
    with pytest.raises(RpcError, match=r"oversized data.*nothing was sent"):
        sender.group("eth_sendRawTransaction", sign(message, sender.key).raw)
    assert sender.total_after(sender.send(0, note=bytes(999 << 10), gas=16_000_000)) == 1


def test_stop_answers_the_requests_that_wait_and_keeps_their_transactions(network, sender):
    signed = [sender.sign(number) for number in range(1, 31)]

    async def send_and_stop():
        async with aiohttp.ClientSession() as session:

            async def send(raw):
                request = {"jsonrpc": "2.0", "id": 1, "method": "eth_sendRawTransactionSync", "params": [raw, 60_000]}
                return await (await session.post(sender.group.url, json=request)).json()

            def stop():
                eventually(lambda: {sender.status(each.hash)["state"] for each in signed} == {"waiting"}, "all")
                network.on_node("node stop node2")

            return (await asyncio.gather(asyncio.to_thread(stop), *(send(each.raw) for each in signed)))[1:]

    answers = asyncio.run(send_and_stop())
    network.up()

    message = "the node is stopping, and has stored the transaction"
    assert [each["error"] for each in answers] == [{"code": 4, "message": message, "data": t.hash} for t in signed]
    sender.send(0)
    assert sender.total_after(signed[-1].hash) == 31


def test_queue_is_secret_and_outlasts_a_seal_and_a_crash(network, sender, tmp_path):
    secret, rival = b"a deal that waits for an earlier nonce", sender.sign(0, note=b"at node3")
    eventually(lambda: sender.other("eth_getCode", sender.contract, "latest") != "0x", "the contract on node3")
    with without_blocks(network):
        rivals = [(sender.group, sender.send(0)), (sender.other, sender.other("eth_sendRawTransaction", rival.raw))]
        waiting = sender.send(2, note=secret)
        stored = b"".join(path.read_bytes() for path in (network.node(2) / "data/transactions").iterdir())
    assert not [each for each in (secret, secret.hex().encode(), sender.key.account[2:].encode()) if each in stored]

    def states():
        found = (party("quorumkit_transactionStatus", sent) for party, sent in rivals)
        return sorted((each["state"], each.get("reason")) for each in found)

    expected = [("dropped", f"another transaction with the nonce {sender.first} is in a block"), ("included", None)]
    eventually(lambda: states() == expected, "the winner and the loser")
    network.on_node("keys seal", "--with", program_service(tmp_path / "key-service"))
    kill_all(network.path)
    network.up()

    assert states() == expected
    assert not (network.node(2) / "data/transactions/queue.secret").exists()
    sender.send(1)
    assert sender.total_after(waiting) == 3
