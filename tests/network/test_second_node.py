"""The guide to a second node, with its commands, its settings and its haproxy.cfg."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import json
import re
import subprocess
import time
import urllib.error
import urllib.request
from urllib.parse import urlsplit

import aiohttp
import pytest

from quorumkit.engines.bft.rejoining import PATIENCE
from quorumkit.ethereum.accounts import AccountKey, Transaction, sign
from support import tutorial
from support.members import back_up, running_members, waiting_for
from support.networks import TIMEOUT, RunningNetwork, destroy, eventually, kill_all, quorumkit
from support.paths import ROOT
from support.ports import free_ports
from support.private_client import GAS, Client
from support.private_contracts import problem_of
from support.required import require

pytestmark = [pytest.mark.network, pytest.mark.usefixtures("bft")]

PAGE = ROOT / "docs/how-to/second-node.md"
COUNTER = json.loads((ROOT / "tests/data/Counter.json").read_text())["bytecode"]["object"]
ADD_ONE, TOTAL = bytes.fromhex(f"1003e2d2{1:064x}"), "0x2ddbd13a"
CHAIN_ID = "2178055972741012"
"""That of the group on the page."""
BOTH = ["bank", "standby"]
OUTAGE = 10.0
"""Seconds within which the application must be served again."""


class RefusedError(Exception):
    """A request has failed."""


class Application:
    """Counts in a private contract, by the guide's rules for applications. It never hides an older answer."""

    def __init__(self, session, url, contract):
        self.session, self.url, self.contract, self.key = session, url, contract, AccountKey.fresh()
        self.receipts, self.events, self.subscriptions = [], {}, 0
        self.writing = asyncio.Lock()
        self.catching_up = 0.0
        """The time since which a returning node has only waited for its last blocks."""

    async def ask_once(self, method, *params, url=None):
        request = {"jsonrpc": "2.0", "id": 1, "method": method, "params": params}
        try:
            async with self.session.post(url or self.url, json=request, raise_for_status=True) as response:
                answer = await response.json()
        except aiohttp.ClientError as error:
            raise RefusedError(error) from None
        if "error" in answer:
            raise RefusedError(answer["error"])
        return answer["result"]

    async def ask(self, method, *params):
        async with asyncio.timeout(OUTAGE):
            while True:
                with contextlib.suppress(RefusedError):
                    return await self.ask_once(method, *params)
                await asyncio.sleep(0.01)

    async def write(self):
        chain_id = int(await self.ask("eth_chainId"), 16)
        first = int(await self.ask("eth_getTransactionCount", self.key.account, "latest"), 16)
        for nonce in itertools.count(first):
            fields = {"to": bytes.fromhex(self.contract[2:]), "value": 0, "data": ADD_ONE, "gas_price": 0}
            signed = sign(Transaction(chain_id, nonce, GAS, **fields), self.key)
            async with self.writing:
                while not (receipt := await self.ask("eth_getTransactionReceipt", signed.hash)):
                    with contextlib.suppress(RefusedError):
                        await self.ask_once("eth_sendRawTransaction", signed.raw)
                    await asyncio.sleep(0.1)
                assert receipt["status"] == "0x1", receipt
                self.receipts.append(receipt)

    async def read(self):
        block = total = 0
        while True:
            if receipts := self.receipts[-1:]:
                block, total = max(block, int(receipts[0]["blockNumber"], 16)), max(total, len(self.receipts))
            new_block = int(await self.ask("eth_blockNumber"), 16)
            new_total = int(await self.ask("eth_call", {"to": self.contract, "data": TOTAL}), 16)
            assert new_block >= block and new_total >= total
            block, total = new_block, new_total
            for receipt in receipts:
                assert await self.ask("eth_getTransactionReceipt", receipt["transactionHash"]) == receipt
            await asyncio.sleep(0.05)

    async def listen(self):
        query, block = {"address": self.contract}, await self.ask("eth_blockNumber")
        while True:
            with contextlib.suppress(aiohttp.ClientError, TypeError):  # TypeError: closed before the first answer
                async with self.session.ws_connect(self.url) as socket:
                    request = {"jsonrpc": "2.0", "id": 1, "method": "eth_subscribe", "params": ["logs", query]}
                    await socket.send_json(request)
                    assert "result" in await socket.receive_json()
                    self.subscriptions += 1
                    for log in await self.ask("eth_getLogs", query | {"fromBlock": block}):
                        block = self.note(log)
                    async for message in socket:
                        block = self.note(message.json()["params"]["result"])
            await asyncio.sleep(0.1)

    def note(self, log):
        assert self.events.setdefault(int(log["data"], 16), log) == log
        return log["blockNumber"]

    async def written(self, count):
        """Waits until so many more writes have their receipts and their events."""
        goal = len(self.receipts) + count
        await until(lambda: len(self.receipts) >= goal and goal in self.events)

    async def assert_complete_at(self, url):
        total = await self.ask_once("eth_call", {"to": self.contract, "data": TOTAL}, url=url)
        assert int(total, 16) == len(self.receipts)
        for receipt in reversed(self.receipts):
            assert await self.ask_once("eth_getTransactionReceipt", receipt["transactionHash"], url=url) == receipt

    async def is_ready(self, url):
        with contextlib.suppress(aiohttp.ClientError):
            async with self.session.get(url, headers={"Host": "localhost"}) as response:
                if not response.ok and "catching up" not in await response.text():
                    self.catching_up = time.monotonic()
                return response.ok
        return False


async def until(condition):
    async with asyncio.timeout(TIMEOUT):
        while not condition():  # noqa: ASYNC110
            await asyncio.sleep(0.02)


def get(url):
    try:
        with urllib.request.urlopen(url, timeout=TIMEOUT) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read().decode()


def blocks_of_page(language, replacements):
    text = PAGE.read_text()
    for old, new in replacements.items():
        text = text.replace(old, new)
    return re.findall(rf"```{language}\n(.*?)```", text, re.DOTALL)


def approve(start, *members):
    """Approves as the printed command does, which names no directory."""
    for member in members:
        with contextlib.chdir(member.path.parent):
            done = quorumkit("votes", "approve", waiting_for(member, start))
        assert done.code in (0, 3), done


@contextlib.contextmanager
def running_haproxy(folder, replacements):
    """Runs the guide's file, and yields the log."""
    (text,) = blocks_of_page("haproxy", replacements)
    (config := folder / "haproxy.cfg").write_text(text)
    log = folder / "haproxy.log"
    with log.open("w") as output, subprocess.Popen(["haproxy", "-db", "-f", config], stderr=output) as haproxy:
        try:
            yield log
        finally:
            haproxy.kill()


class Balanced:
    """Four validators, of which the bank has followed the guide."""

    def __init__(self, folder, stack):
        self.bank, self.insurer, self.carrier, _ = stack.enter_context(running_members(folder, 4))
        self.standby = RunningNetwork(folder / "standby/ledger")
        stack.callback(destroy, self.standby.path)
        self.bank.on_node("validators add", "insurer")
        for name, voter in (("carrier", self.insurer), ("auditor", self.carrier)):
            self.bank.on_node("validators add", name, code=3)
            approve(f"add-{name}", voter)
        group = Client(self.bank.run("connect", "--private-for", "insurer", "--json").json["group_url"])
        self.contract = group.receipt(group.send(data=COUNTER))["contractAddress"]
        self.chain_id = group.url.rpartition("/")[2]
        self.hosts = {"bank": urlsplit(group.url).hostname, "standby": f"{tutorial.SUBNET}.62", "balancer": "127.0.0.1"}
        self.rpc, self.health = map(str, free_ports(2))
        self.here = {"10.0.0.10": "127.0.0.1", "10.0.0.11": self.hosts["bank"], "10.0.0.12": self.hosts["standby"]}
        self.here |= {"8545": self.rpc, "9545": self.health, CHAIN_ID: self.chain_id}
        self._follow_guide(folder, stack)

    def _follow_guide(self, folder, stack):
        def follow(first, end):
            tutorial.follow(first, end, folder, self.here, PAGE)

        def key_in(name):
            return re.search(r"qk_\w+", (folder / "mail" / name).read_text())[0]

        for name in ("mail", "standby"):
            (folder / name).mkdir()
        inserted, added, own = blocks_of_page("yaml", self.here)
        spec = self.bank.path / "quorumkit.yaml"
        spec.write_text(spec.read_text().replace("\nmember:\n", f"\nmember:\n{inserted}") + added)
        (folder / "standby/own.yaml").write_text(own)
        follow("Open both nodes to the balancer", "Set up HAProxy")
        approve("parties-", self.insurer, self.standby)
        follow("Set up HAProxy", "See that it works")
        self.key, self.here["qk_…"] = key_in("key"), key_in("haproxy-key")
        follow("See that it works", "What can go wrong")
        self._log = stack.enter_context(running_haproxy(folder, self.here))

    def url(self, name, chain_id=None):
        return f"http://{self.hosts[name]}:{self.rpc}/private/group/{chain_id or self.chain_id}"

    def check(self, name, chain_id=None):
        return get(f"{self.url(name, chain_id)}?ready&key={self.here['qk_…']}")

    def readyz(self, name):
        return get(f"http://{self.hosts[name]}:{self.health}/readyz")

    def is_up(self, backend, name):
        return ["UP", *re.findall(rf"Server {backend}/{name} is (UP|DOWN)", self._log.read_text())][-1] == "UP"

    def until_up(self, **backends):
        """Waits until HAProxy uses exactly these nodes in each backend."""
        for backend, names in backends.items():
            eventually(
                lambda backend=backend, names=names: [name for name in BOTH if self.is_up(backend, name)] == names,
                f"the backend {backend} with {names}",
            )


@pytest.fixture(scope="module")
def net(bft, tmp_path_factory):
    require("haproxy")
    with contextlib.ExitStack() as stack:
        yield Balanced(tmp_path_factory.mktemp("guide"), stack)


def test_application_continues_while_each_node_is_killed_in_turn(net):
    bank, standby, insurer = net.bank, net.standby, net.insurer

    async def kill_and_return(application, name, node):
        await application.written(2)
        subscriptions, killed = application.subscriptions, time.monotonic()
        await asyncio.to_thread(kill_all, node.path)
        await until(lambda: application.subscriptions > subscriptions)  # so this node was in use
        await application.written(1)
        print(f"{name}: served again after {(outage := time.monotonic() - killed):.1f} s")
        assert outage < OUTAGE
        await application.written(4)
        async with application.writing:  # so that the node has missed exactly the known writes
            starting = asyncio.create_task(asyncio.to_thread(node.up))
            while not await application.is_ready(f"http://{net.hosts[name]}:{net.health}/readyz"):  # noqa: ASYNC110
                await asyncio.sleep(0.01)
            assert time.monotonic() - application.catching_up < PATIENCE / 2, "it has waited for no reason"
            await application.assert_complete_at(net.url(name))
        await until(lambda: net.is_up("group", name) and net.is_up("nodes", name))
        await starting
        await application.written(1)
        assert application.subscriptions == subscriptions + 1, "the application stays with the other node"
        accounts = await asyncio.gather(*(application.ask_once("quorumkit_markerAccount") for _ in range(300)))
        assert all(each == accounts[0] for each in accounts), "requests at once go to one node too"

    async def run():
        headers = {"Host": "ledger.bank.example", "Authorization": f"Bearer {net.key}"}
        async with aiohttp.ClientSession(headers=headers) as session, asyncio.TaskGroup() as tasks:
            application = Application(session, net.url("balancer"), net.contract)
            loops = [tasks.create_task(each()) for each in (application.listen, application.write, application.read)]
            async with asyncio.timeout(3 * TIMEOUT):
                await kill_and_return(application, "bank", bank)
                await kill_and_return(application, "standby", standby)
            async with application.writing:
                await until(lambda: len(application.receipts) in application.events)
                await application.assert_complete_at(application.url)
                logs = [entry for receipt in application.receipts for entry in receipt["logs"]]
                assert application.events == dict(enumerate(logs, 1))
                for loop in loops:
                    loop.cancel()

    asyncio.run(run())
    for member in (bank, standby, insurer):
        assert member.on_node("private list", "--json").json["contracts"][0]["state"] == "active"


def test_group_that_one_node_lacks_or_has_paused_leaves_the_other_groups_alone(net, tmp_path):
    theirs = Client(net.carrier.run("connect", "--private-for", "bank-standby", "--json").json["group_url"])
    chain_id, contract = theirs.url.rpartition("/")[2], theirs.receipt(theirs.send(data=COUNTER))["contractAddress"]
    eventually(lambda: net.check("standby", chain_id) == (200, "ready\n"), "the second node has the group")
    assert (net.check("bank", chain_id), net.readyz("bank")[0]) == ((503, "unknown\n"), 200)
    address = f"{tutorial.SUBNET}.60"
    with running_haproxy(tmp_path, net.here | {"10.0.0.10": address, CHAIN_ID: chain_id}) as log:
        eventually(lambda: "Server group/bank is DOWN" in log.read_text(), "HAProxy avoids the first node")
        balanced = Client(f"http://{address}:{net.rpc}/private/group/{chain_id}?key={net.key}")
        assert balanced("eth_chainId") == hex(int(chain_id))

    restore = back_up(net.standby, tmp_path / "backup")
    theirs.receipt(theirs.send(to=contract, data="0x" + ADD_ONE.hex()))
    net.carrier.down()
    net.standby.down()
    restore()
    net.standby.up()
    problem_of(net.standby, "group_held")
    assert (net.check("standby", chain_id), net.check("standby")) == ((503, "paused\n"), (200, "ready\n"))
    assert net.readyz("standby")[0] == 200
    net.until_up(nodes=BOTH, group=BOTH)
    net.carrier.up()
    eventually(lambda: net.check("standby", chain_id)[0] == 200, "the payload")


def test_balancer_avoids_a_node_with_refused_keys_until_it_is_repaired(net, tmp_path):
    standby, balanced = net.standby, Client(f"{net.url('balancer')}?key={net.key}")

    def total():
        return int(balanced("eth_call", {"to": net.contract, "data": TOTAL}), 16)

    def approve_new_key(*members):
        """Answers all changes, as the second node may have another test's group too."""

        def is_finished():
            for member in members:
                for each in member.on_node("votes", "--json").json["decisions"]:
                    if each["waits_for"] and not each["id"].startswith("rotate-"):
                        assert quorumkit("votes", "approve", each["id"], "-d", member.path).code in (0, 3)
            return quorumkit("keys", "rotate", "--key", "tm", "-d", standby.path).code == 0

        eventually(is_finished, "the approvals")
        net.until_up(nodes=BOTH, group=BOTH)

    before, restore = total(), back_up(standby, tmp_path / "backup")
    standby.on_node("keys rotate --key tm", code=3)
    net.until_up(group=[], nodes=BOTH)
    assert [net.check(name) for name in BOTH] == [(503, "blocked\n")] * 2
    assert total() == before
    approve_new_key(net.bank, net.insurer, net.carrier)

    standby.down()
    restore()
    assert "the other members refuse its keys" in quorumkit("up", standby.path).err
    standby.on_node("node repair", "bank-standby", "private-state", "--yes")
    code, text = net.readyz("standby")
    assert code == 503 and re.search("running, .*; the other members refuse its keys", text), text
    assert not any(net.is_up(backend, "standby") for backend in ("nodes", "group"))
    assert (net.check("bank")[0], total()) == (200, before)

    standby.on_node("keys rotate --key tm --again", code=3)
    net.until_up(nodes=BOTH, group=[])
    assert (net.check("bank"), net.check("standby")) == ((503, "blocked\n"), (503, "unknown\n"))
    approve_new_key(net.bank, net.insurer, net.carrier, standby)
    own = Client(f"{net.url('standby')}?key={net.key}")
    assert int(own("eth_call", {"to": net.contract, "data": TOTAL}), 16) == before
