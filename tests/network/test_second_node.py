"""The guide to a second node, with its commands, its settings and its haproxy.cfg."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import json
import re
import subprocess
import time

import aiohttp
import pytest
from ruamel.yaml import YAML

from quorumkit.engines.bft.rejoining import PATIENCE
from quorumkit.ethereum.accounts import AccountKey, Transaction, sign
from support import tutorial
from support.members import edit_spec, running_members, waiting_for
from support.networks import TIMEOUT, RunningNetwork, destroy, eventually, kill_all
from support.paths import ROOT
from support.ports import free_ports
from support.private_client import GAS, Client
from support.required import require

pytestmark = [pytest.mark.network, pytest.mark.usefixtures("bft")]

PAGE = ROOT / "docs/how-to/second-node.md"
COUNTER = json.loads((ROOT / "tests/data/Counter.json").read_text())["bytecode"]["object"]
ADD_ONE, TOTAL = bytes.fromhex(f"1003e2d2{1:064x}"), "0x2ddbd13a"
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


def block_of_page(language, replacements):
    (text,) = re.findall(rf"```{language}\n(.*?)```", PAGE.read_text(), re.DOTALL)
    for old, new in replacements.items():
        text = text.replace(old, new)
    return text


def approve(start, *members):
    for member in members:
        member.on_node("votes approve", waiting_for(member, start))


@contextlib.contextmanager
def running_haproxy(config, log):
    with log.open("w") as output, subprocess.Popen(["haproxy", "-db", "-f", config], stderr=output) as haproxy:
        try:
            yield
        finally:
            haproxy.kill()


def test_application_continues_while_each_node_is_killed_in_turn(tmp_path):
    require("haproxy")
    standby = RunningNetwork(tmp_path / "standby/ledger")
    with running_members(tmp_path, 4) as (bank, insurer, carrier, _), contextlib.ExitStack() as stack:
        stack.callback(destroy, standby.path)
        bank.on_node("validators add", "insurer")
        for name, voter in (("carrier", insurer), ("auditor", carrier)):
            bank.on_node("validators add", name, code=3)
            approve(f"add-{name}", voter)
        group = Client(bank.run("connect", "--private-for", "insurer", "--json").json["group_url"])
        contract = group.receipt(group.send(data=COUNTER))["contractAddress"]
        path = group.url[group.url.index("/private/") :]

        hosts = {"bank": group.url.split("/")[2].partition(":")[0], "standby": f"{tutorial.SUBNET}.62"}
        rpc, health = map(str, free_ports(2))
        here = {"10.0.0.10": "127.0.0.1", "10.0.0.11": hosts["bank"], "10.0.0.12": hosts["standby"]}
        here |= {"8545": rpc, "9545": health}
        for section, fields in YAML(typ="safe").load(block_of_page("yaml", here)).items():
            edit_spec(bank, section, **fields)
        bank.up("--restart")
        for folder in ("mail", "standby"):
            (tmp_path / folder).mkdir()
        (tmp_path / "standby/own.yaml").write_text(block_of_page("yaml", here | {"10.0.0.11": hosts["standby"]}))
        tutorial.follow("Add the node", "Set up HAProxy", tmp_path, here, PAGE)
        insurer.on_node("votes approve", waiting_for(insurer, "parties-"), code=3)
        approve("parties-", standby)
        eventually(lambda: "active" in standby.on_node("private list").out, "the contract on the second node", pause=1)

        (config := tmp_path / "haproxy.cfg").write_text(block_of_page("haproxy", here))
        stack.enter_context(running_haproxy(config, log := tmp_path / "haproxy.log"))
        key = re.search(r"qk_\w+", (tmp_path / "mail/key").read_text())[0]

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
                while not await application.is_ready(f"http://{hosts[name]}:{health}/readyz"):  # noqa: ASYNC110
                    await asyncio.sleep(0.01)
                assert time.monotonic() - application.catching_up < PATIENCE / 2, "it has waited for no reason"
                await application.assert_complete_at(f"http://{hosts[name]}:{rpc}{path}")
            await until(lambda: f"ledger/{name} is UP" in log.read_text())
            await starting
            await application.written(1)
            assert application.subscriptions == subscriptions + 1, "the application stays with the other node"

        async def run():
            headers = {"Host": "ledger.bank.example", "Authorization": f"Bearer {key}"}
            async with aiohttp.ClientSession(headers=headers) as session, asyncio.TaskGroup() as tasks:
                application = Application(session, f"http://127.0.0.1:{rpc}{path}", contract)
                loops = [
                    tasks.create_task(each()) for each in (application.listen, application.write, application.read)
                ]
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
