"""An application with mined, pending and waiting transactions, which notes every answer that it gets."""

from __future__ import annotations

import asyncio
import json
import re

import aiohttp
from eth_account import Account
from eth_utils import keccak, to_checksum_address

from quorumkit.ethereum.accounts import contract_address
from support import counter
from support.networks import TIMEOUT, eventually, without_blocks
from support.private_client import Client
from support.two_urls import questions

_CONTEXT = "0x6a435f524660205260405ff35f52600b6015f3"
"""Creation code of a contract that returns the block's number and the chain id."""


class Application:
    def __init__(self, network, url):
        self.network, self.client, self.key = network, Client(url), Account.create()
        self.chain_id, self.first = int(self.client("eth_chainId"), 16), self.client.nonce(self.key.address)
        self.hashes, self.raws, self.answers, self.asked = {}, {}, {}, set()
        self.contract, self.context, self.unborn = (self._created_by(number) for number in (0, 1, 5))
        self.next_hash = "0x" + keccak(hexstr=self.sign(4, data=counter.add(10))).hex()
        self.hashes["sync"] = "0x" + keccak(hexstr=self.sign(6)).hex()

    def sign(self, number, **fields):
        """Signs a call of the counter, as the account's transaction with that number."""
        usual = {"to": self.contract, "data": counter.add(), "gas": 300_000, "chainId": self.chain_id}
        if "gasPrice" not in fields:
            usual |= {"maxFeePerGas": 0, "maxPriorityFeePerGas": 0}
        given = {name: value for name, value in (usual | fields).items() if value is not None}
        return self.key.sign_transaction(given | {"nonce": self.first + number}).raw_transaction.to_0x_hex()

    async def run(self):
        """Returns the answers by the names of their questions."""
        async with aiohttp.ClientSession() as self._session, self._session.ws_connect(self.client.url) as socket:
            await asyncio.to_thread(self._make_history)
            await self._ask("mined", questions.about_the_past(self))
            with without_blocks(self.network):
                filters = await self._ask("new", questions.filters(self))
                subscriptions = await self._subscribe(socket)
                await asyncio.to_thread(self._send_pending)
                await self._ask("pending", questions.about_the_pool(self))
                await self._ask("pending", questions.refused_transactions(self))
            await asyncio.to_thread(self.client.receipt, self.hashes["unborn"])
            await self._ask("later", questions.about_filters(filters))
            await self._read_events(socket, subscriptions)
            await self._ask("last", [("", "eth_sendRawTransactionSync", self.sign(6))])
            await asyncio.to_thread(self.client.receipt, self.hashes["waiting"])
        return self._with_names(self.answers)

    def _created_by(self, number):
        return to_checksum_address(contract_address(self.key.address.lower(), self.first + number))

    def _send(self, name, number, **fields):
        self.raws[name] = self.sign(number, **fields)
        self.hashes[name] = self.client("eth_sendRawTransaction", self.raws[name])
        return self.hashes[name]

    def _make_history(self):
        """Gives each transaction a block of its own, so that blocks are alike at both URLs."""
        receipt, self.other = self.client.receipt, counter.deploy(self.client)
        receipt(self._send("creation", 0, to=None, data=counter.CREATION))
        receipt(self._send("context", 1, to=None, data=_CONTEXT, gasPrice=0))
        receipt(self._send("revert", 2, data="0x12345678"))
        self.receipt = receipt(self._send("call", 3))
        self.hashes["node's"] = receipt(self.client.send(to=self.contract, data=counter.add()))["transactionHash"]
        self.raw_block = self.client("debug_getRawBlock", self.receipt["blockNumber"])

    def _send_pending(self):
        self._send("pending", 4, data=counter.add(10))
        self._send("unborn", 5, to=None, data=counter.CREATION)
        self._send("waiting", 7, data=counter.add(2))
        self.hashes["node's pending"] = self.client.send(to=self.other, data=counter.add(100))
        eventually(lambda: self.client("eth_getBlockTransactionCountByNumber", "pending") == "0x3", "geth's next block")
        self.head = int(self.client("eth_blockNumber"), 16)

    async def _ask(self, phase, asked):
        answers = {}
        for detail, method, *params in asked:
            request = {"jsonrpc": "2.0", "id": 1, "method": method, "params": params}
            name = f"{method} {phase} {detail}".strip()
            assert name not in self.answers
            answers[name] = self.answers[name] = await (await self._session.post(self.client.url, json=request)).json()
            self.asked.add(method)
        return answers

    async def _subscribe(self, socket):
        names = {}
        for name, (method, *params) in questions.subscriptions(self).items():
            await socket.send_json({"jsonrpc": "2.0", "id": 1, "method": method, "params": params})
            answer = await self._read_until_answer(socket, names)
            self.asked.add(f"{method} {params[0]}")
            self.answers[f"{method} {name}"] = {"result": []} if "result" in answer else answer
            names[answer.get("result")] = f"{method} {name}"
        return names

    async def _read_until_answer(self, socket, names):
        while "id" not in (message := await socket.receive_json(timeout=TIMEOUT)):
            self._note_event(message, names)
        return message

    def _note_event(self, message, names):
        events, event = self.answers[names[message["params"]["subscription"]]]["result"], message["params"]["result"]
        if isinstance(event, dict) and "parentHash" in event and (events or event["gasUsed"] == "0x0"):
            return  # the number of blocks depends on the time, so only the first with transactions counts
        events += event if isinstance(event, list) else [event]

    async def _read_events(self, socket, names):
        def is_complete():
            counts = questions.EVENTS.items()
            return all(len(self.answers[name].get("result", range(count))) >= count for name, count in counts)

        while not is_complete():
            self._note_event(await socket.receive_json(timeout=TIMEOUT), names)
        await socket.send_json({"jsonrpc": "2.0", "id": 1, "method": "eth_unsubscribe", "params": [next(iter(names))]})
        self.answers["eth_unsubscribe"] = await self._read_until_answer(socket, names)

    def _with_names(self, answers):
        """Replaces the values that have to differ between two runs with names, in hex and in decimal."""
        block = int(self.receipt["blockNumber"], 16)
        names = {
            f"{number:064x}{self.chain_id:064x}": name for number, name in [(block, "BLOCK"), (self.head + 1, "NEXT")]
        }
        names |= {raw[2:]: f"RAW {name}" for name, raw in self.raws.items()}
        names |= {sent[2:]: f"HASH {name}" for name, sent in self.hashes.items()}
        names |= {getattr(self, name)[2:]: name.upper() for name in ("contract", "context", "unborn", "other")}
        names[self.client.account[2:]] = "NODE"
        names |= {self.key.address[2:]: "SENDER", rf"\b({self.chain_id:#x}|{self.chain_id})\b": "CHAIN"}
        for number in range(9) if self.first else ():
            names |= {rf"\b{self.first + number:#x}\b": hex(number), rf"\b{self.first + number}\b": str(number)}
        text = json.dumps(answers)
        for value, name in names.items():
            text = re.sub(value, name, text, flags=re.IGNORECASE)
        return json.loads(re.sub(r": CHAIN\b", ': "CHAIN"', text))
