"""Clients send in every way while nodes are killed, roles change and the chain forks.

At the end each hash is in a block or has a reason, no refused transaction is in a block, and no account is blocked.
QUORUMKIT_TRANSACTIONS sets the least number of transactions, and QUORUMKIT_SEED the choices of the clients.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import os
import random
from collections import Counter
from dataclasses import dataclass, field, replace

import aiohttp
import pytest

from quorumkit.errors import RpcError
from quorumkit.ethereum.accounts import AccountKey, Transaction, sign
from quorumkit.ethereum.rpc import HttpRpc, IpcRpc, result_of
from support.networks import RunningNetwork, eventually, processes_of

pytestmark = [pytest.mark.network, pytest.mark.usefixtures("bft")]

COUNT = int(os.environ.get("QUORUMKIT_TRANSACTIONS", "400"))
SEED = int(os.environ.get("QUORUMKIT_SEED", "1"))
CLIENTS, NODES, GAS = 8, (1, 2, 3), 500_000
POOL = 64 if COUNT < 5000 else 256
NO_VERDICT = ("does not answer", "timed out", "context canceled", "was sent, but", "wasn't processed", "was dropped")
"""Errors that leave open whether the transaction is on its way."""


@dataclass
class Model:
    """What the nodes have promised."""

    network: RunningNetwork
    nodes: dict[int, HttpRpc]
    urls: dict[int, str]
    accepted: dict[str, int] = field(default_factory=dict)
    """The node that returned each hash."""
    refused: set[bytes] = field(default_factory=set)
    """The data of the refused transactions; each transaction has its own."""
    refused_privately: set[str] = field(default_factory=set)
    ways: Counter[str] = field(default_factory=Counter)
    numbers: itertools.count = field(default_factory=itertools.count)

    @property
    def sent(self):
        return len(self.accepted) + len(self.refused)

    def new_data(self):
        return b"\xfe" + next(self.numbers).to_bytes(7, "big")  # as code, it uses all its gas

    def note(self, node, data, answer):
        """Records an answer, and returns whether it is a hash."""
        if not isinstance(answer, RpcError):
            self.accepted[answer] = node
        elif answer.code is not None and not any(text in answer.message for text in NO_VERDICT):
            self.refused.add(data)
        return not isinstance(answer, RpcError)


async def answer_of(request):
    try:
        return await request
    except RpcError as error:
        return error


class Client:
    """Sends from one account, mostly through one node. Each method that begins with `send` is one way to do that."""

    def __init__(self, model, key, chance):
        self.model, self.key, self.chance = model, key, chance
        self.node = self.home = chance.choice(NODES)
        self.private_url = HttpRpc(f"{model.urls[self.home]}/private/node1,node2,node3")

    @property
    def rpc(self):
        return self.model.nodes[self.node]

    async def run(self, is_ahead):
        async with self.private_url:
            while True:
                way = self.chance.choice([*WAYS, *["send_batch"] * 3])
                self.node = self.home if self.chance.random() < 0.9 else self.chance.choice(NODES)
                before = self.model.sent
                with contextlib.suppress(RpcError, aiohttp.ClientError, TypeError):  # the node is away
                    await getattr(self, way)()
                    self.model.ways[way] += 1
                if is_ahead() or self.model.sent == before:
                    await asyncio.sleep(0.5)

    async def next_transaction(self, key=None, rpc=None, **fields):
        key = key or self.key
        nonce = int(await (rpc or self.rpc).call("eth_getTransactionCount", key.account, "pending"), 16)
        return replace(Transaction(1337, nonce, GAS, key.address, 0, self.model.new_data(), gas_price=0), **fields)

    def another(self, transaction, **fields):
        return replace(transaction, data=self.model.new_data(), **fields)

    async def submit(self, transaction, *, key=None, rpc=None):
        raw = sign(transaction, key or self.key).raw
        answer = await answer_of((rpc or self.rpc).call("eth_sendRawTransaction", raw, timeout=40))
        return self.model.note(self.node, transaction.data, answer)

    async def send_single(self):
        await self.submit(await self.next_transaction())

    async def send_batch(self):
        first = await self.next_transaction()
        batch = [self.another(first, nonce=first.nonce + each) for each in range(self.chance.randint(2, POOL // 4))]
        answers = await self.rpc.batch(
            "eth_sendRawTransaction", [[sign(one, self.key).raw] for one in batch], timeout=40
        )
        for transaction, answer in zip(batch, answers, strict=True):
            self.model.note(self.node, transaction.data, answer)

    async def send_over_socket(self):
        async with await IpcRpc.connect(self.model.network.node(self.node) / "data/geth.ipc") as socket:
            await self.submit(await self.next_transaction(), rpc=socket)

    async def send_over_websocket(self):
        transaction = await self.next_transaction()
        request = {"jsonrpc": "2.0", "id": 1, "method": "eth_sendRawTransaction"}
        async with aiohttp.ClientSession() as session, session.ws_connect(self.model.urls[self.node]) as socket:
            await socket.send_json(request | {"params": [sign(transaction, self.key).raw]})
            response = await socket.receive_json()
        try:
            answer = result_of(response, "eth_sendRawTransaction", "WebSocket")
        except RpcError as error:
            answer = error
        self.model.note(self.node, transaction.data, answer)

    async def send_over_graphql(self):
        transaction = await self.next_transaction()
        query = {"query": f'mutation {{sendRawTransaction(data: "{sign(transaction, self.key).raw}")}}'}
        async with (
            aiohttp.ClientSession() as session,
            session.post(f"{self.model.urls[self.node]}/graphql", json=query) as response,
        ):
            answer = await response.json()
        if errors := answer.get("errors"):
            refusal = RpcError(errors[0]["message"])
            refusal.code = -32000
            self.model.note(self.node, transaction.data, refusal)
        else:
            self.model.note(self.node, transaction.data, answer["data"]["sendRawTransaction"])

    async def send_and_wait(self):
        transaction = await self.next_transaction()
        signed = sign(transaction, self.key)
        answer = await answer_of(self.rpc.call("eth_sendRawTransactionSync", signed.raw, 100, timeout=40))
        is_sent = not isinstance(answer, RpcError) or answer.code == 4
        self.model.note(self.node, transaction.data, signed.hash if is_sent else answer)

    async def send_after_a_gap(self):
        transaction = await self.next_transaction()
        await self.submit(replace(transaction, nonce=transaction.nonce + self.chance.randint(1, 3)))

    async def send_replacement(self):
        transaction = await self.next_transaction()
        await self.submit(transaction)
        self.node = self.chance.choice(NODES)
        await self.submit(self.another(transaction, gas_price=self.chance.randint(0, 2)))

    async def send_from_new_account(self):
        key = AccountKey.fresh()
        first = await self.next_transaction(key)
        if await self.submit(first, key=key):
            await self.submit(self.another(first, nonce=1), key=key)

    async def send_with_wrong_gas(self):
        fields = self.chance.choice([{"gas": 10_000}, {"gas": 16_000_000, "to": b""}])
        assert not await self.submit(await self.next_transaction(**fields)), f"accepted with {fields}"

    async def send_with_gas_for_osaka_only(self):
        transaction = await self.next_transaction(gas=21_000 + 40 * 508)
        nonce = transaction.nonce + self.chance.choice([0, 5])
        await self.submit(replace(transaction, nonce=nonce, data=transaction.data + b"\x01" * 500))

    async def send_from_the_nodes_account(self):
        rpc, more = self.chance.choice([(self.rpc, {}), (self.rpc, {"privateFor": ["node1"]}), (self.private_url, {})])
        node = self.home if rpc is self.private_url else self.node
        [account], data = await rpc.call("eth_accounts"), self.model.new_data()
        fields = {"from": account, "to": account, "gas": hex(GAS), "data": f"0x{data.hex()}", **more}
        self.model.note(node, data, await answer_of(rpc.call("eth_sendTransaction", fields, timeout=40)))

    async def send_again_with_a_price(self):
        [account], data = await self.rpc.call("eth_accounts"), self.model.new_data()
        nonce = await self.rpc.call("eth_getTransactionCount", account, "pending")
        fields = {"from": account, "to": account, "nonce": nonce, "gas": hex(GAS), "data": f"0x{data.hex()}"}
        if self.model.note(self.node, data, await answer_of(self.rpc.call("eth_sendTransaction", fields, timeout=40))):
            self.model.accepted[await self.rpc.call("eth_resend", fields, "0x1", timeout=40)] = self.node

    async def send_filled_marker(self):
        call = await self.next_transaction()
        fields = {"from": self.key.account, "to": self.key.account, "nonce": hex(call.nonce), "gas": hex(GAS)}
        private = {"privateFor": ["node1"]}
        marker = (await self.rpc.call("eth_fillTransaction", fields | private | {"data": f"0x{call.data.hex()}"}))["tx"]
        call = replace(call, to=bytes.fromhex(marker["to"][2:]), data=bytes.fromhex(marker["input"][2:]))
        request = self.rpc.call("eth_sendRawPrivateTransaction", sign(call, self.key).raw, private, timeout=40)
        self.model.note(self.node, call.data, await answer_of(request))

    async def send_at_the_private_url(self):
        self.node, chain_id = self.home, int(await self.private_url.call("eth_chainId"), 16)
        transaction = await self.next_transaction(rpc=self.private_url, chain_id=chain_id)
        await self.submit(transaction, rpc=self.private_url)
        if transaction.data in self.model.refused:
            self.model.refused_privately.add(sign(transaction, self.key).hash)


WAYS = sorted(name for name in dir(Client) if name.startswith("send"))


def disturbances(network, keys, chance):
    """Returns what happens to the network, in order."""

    def kill(name):
        def run():
            found = [each for each in processes_of(network.path) if each.name() == name]
            victim = chance.choice(found)
            victim.kill()

            def is_noticed():
                return all(victim.pid not in node["processes"].values() for node in network.reported().values())

            eventually(is_noticed, "the node program to notice the end of the process")

        return run

    def kill_everything():
        for process in processes_of(network.path):
            with contextlib.suppress(Exception):  # it has ended with its parent
                process.kill()
        network.up()

    def command(*words):
        def run():
            eventually(network.complete, "all nodes", pause=0.2)
            network.on_node(*words)

        return run

    allowed = [
        word for each in ("node1", "node2", "node3", *(key.account for key in keys)) for word in ("--allow", each)
    ]
    kills = [kill("geth"), kill("quorumkit-rpc"), kill_everything] * (1 + COUNT // 4000)
    steps = [
        command("permissions enable", *allowed),
        command("permissions revoke", keys[0].account),
        command("permissions grant", keys[0].account),
        command("permissions disable"),
        command("rules set", "--fork", "amsterdam"),
    ]
    for each in kills:
        steps.insert(chance.randint(0, len(steps)), each)
    return steps


async def send_while_disturbed(model, keys, chance):
    steps, allowed = disturbances(model.network, keys, chance), 0
    async with asyncio.TaskGroup() as tasks:
        clients = [Client(model, key, random.Random(chance.random())) for key in keys]
        running = [tasks.create_task(each.run(lambda: model.sent > allowed)) for each in clients]
        for number, step in enumerate([*steps, lambda: None], start=1):
            allowed = COUNT * (number + 1) // (len(steps) + 1)
            async with asyncio.timeout(120 + COUNT / 20):
                while model.sent < COUNT * number // (len(steps) + 1):  # noqa: ASYNC110
                    await asyncio.sleep(0.1)
            print(f"step {number} of {len(steps) + 1} after {model.sent} transactions", flush=True)
            await asyncio.to_thread(step)
        for task in running:
            task.cancel()


async def statuses_of(model, hashes):
    found = {}
    for node, rpc in model.nodes.items():
        own = [each for each in hashes if model.accepted[each] == node]
        for first in range(0, len(own), 500):
            some = own[first : first + 500]
            answers = await rpc.batch("quorumkit_transactionStatus", [[each] for each in some], timeout=60)
            found |= dict(zip(some, answers, strict=True))
    return found


async def send_transfer(model, node, account, keys, nonce):
    """Returns the hash of a transfer, or None if the node refuses it."""
    with contextlib.suppress(RpcError):
        if key := next((key for key in keys if key.account.lower() == account.lower()), None):
            transfer = Transaction(1337, nonce, GAS, key.address, 0, model.new_data(), gas_price=0)
            return await model.nodes[node].call("eth_sendRawTransaction", sign(transfer, key).raw, timeout=40)
        fields = {"from": account, "to": account, "nonce": hex(nonce), "gas": hex(GAS)}
        return await model.nodes[node].call("eth_sendTransaction", fields, timeout=40)


async def settle(model, keys):
    """Sends the nonces that transactions wait for, until each is in a block or dropped. Returns their states."""
    final, deadline = {}, asyncio.get_running_loop().time() + 120 + COUNT / 100
    while left := await statuses_of(model, model.accepted.keys() - final.keys()):
        final |= {name: each for name, each in left.items() if each["state"] in ("included", "dropped")}
        assert asyncio.get_running_loop().time() < deadline, [*left.values()][:5]
        waiting = {
            (model.accepted[name], each["from"], each.get("waitsForNonce"))
            for name, each in left.items()
            if "from" in each
        }
        for node, account, nonce in waiting:
            if nonce:
                await send_transfer(model, node, account, keys, int(nonce, 16))
        await asyncio.sleep(0.5)
    return final


async def check(model, keys):
    final = await settle(model, keys)
    first = model.nodes[1]
    assert all(each["reason"] for each in final.values() if each["state"] == "dropped")

    senders = [(1, key.account) for key in keys] + [(n, (await model.nodes[n].call("eth_accounts"))[0]) for n in NODES]
    last = {}
    for node, account in senders:
        nonce = int(await model.nodes[node].call("eth_getTransactionCount", account, "pending"), 16)
        last[await send_transfer(model, node, account, keys, nonce)] = node
    assert None not in last, "an account is blocked"
    model.accepted |= last
    after = await settle(model, keys)
    assert {after[each]["state"] for each in last} == {"included"}

    for number in range(int(await first.call("eth_blockNumber"), 16) + 1):
        block = await first.call("eth_getBlockByNumber", hex(number), True)
        assert not {bytes.fromhex(each["input"][2:]) for each in block["transactions"]} & model.refused
    assert not [each for each in model.refused_privately if await first.call("eth_getTransactionReceipt", each)]
    return Counter(
        " ".join(word for word in each.get("reason", "included").split()[:5] if word.isalpha())
        for each in final.values()
    )


def test_each_hash_ends_in_a_block_or_with_a_reason(new_network):
    network, chance, keys = new_network(), random.Random(SEED), [AccountKey.fresh() for _ in range(CLIENTS)]
    network.path.mkdir()
    (network.path / "quorumkit.yaml").write_text(f"""\
name: bank
nodes: {{validators: 2, observers: 1}}
consensus: {{empty_blocks: false}}
transaction_manager: {{}}
rpc: {{ws: {{enabled: true}}}}
genesis: {{gas_limit: 30000000, alloc: {{{", ".join(f'"{key.account}": {10**18}' for key in keys)}}}}}
engine:
  client_arguments: [--graphql, --txpool.globalslots={POOL}, --txpool.accountslots=16, --txpool.globalqueue={POOL}]
""")
    urls = {number: node["rpc_url"] for number, node in zip(NODES, network.up(), strict=True)}

    async def run():
        async with contextlib.AsyncExitStack() as stack:
            nodes = {number: await stack.enter_async_context(HttpRpc(url)) for number, url in urls.items()}
            model = Model(network, nodes, urls)
            await send_while_disturbed(model, keys, chance)
            await asyncio.to_thread(network.up)
            outcomes = await check(model, keys)
        print(
            f"seed {SEED}: {len(model.accepted)} accepted, {len(model.refused)} refused", outcomes, model.ways, sep="\n"
        )
        assert outcomes["included"] > model.sent // 5
        assert sorted(model.ways) == WAYS, "each way has reached a node"

    asyncio.run(run())
    network.assert_invariants()
