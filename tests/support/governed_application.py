"""An application with OpenZeppelin's `ERC20Votes` and `TimelockController`, which knows only its nodes' URLs."""

from __future__ import annotations

import json
import subprocess
from dataclasses import dataclass

import pytest
from web3 import HTTPProvider, Web3

from support.migration import EXPORTS
from support.networks import TIMEOUT, eventually
from support.required import require

DELAY = 2  # seconds
_NONE = bytes(32)
_PACKAGES = ("solc@0.8.30", "@openzeppelin/contracts@5.4")
_COMPILE = """const fs = require('fs'), find = name => ({contents: fs.readFileSync(`node_modules/${name}`, 'utf8')})
console.log(require('solc').compile(fs.readFileSync(0, 'utf8'), {import: find}))"""


def compile_contracts(folder):
    """Compiles Governed.sol for GoQuorum's EVM, with packages from npm."""
    require("npm")
    (folder / "package.json").write_text("{}")
    options = {"cwd": folder, "capture_output": True, "text": True, "timeout": 5 * TIMEOUT}
    install = ["npm", "install", "--ignore-scripts", "--no-audit", "--no-fund", "--prefer-offline", *_PACKAGES]
    if (done := subprocess.run(install, check=False, **options)).returncode:
        pytest.skip(f"solc cannot be installed: {done.stderr.strip()[-300:]}")
    settings = {"evmVersion": "istanbul", "outputSelection": {"Governed.sol": {"*": ["abi", "evm.bytecode.object"]}}}
    sources = {"Governed.sol": {"content": (EXPORTS / "Governed.sol").read_text()}}
    request = json.dumps({"language": "Solidity", "sources": sources, "settings": settings})
    answer = json.loads(subprocess.run(["node", "-e", _COMPILE], input=request, check=True, **options).stdout)
    assert "contracts" in answer, answer
    return answer["contracts"]["Governed.sol"]


@dataclass
class Governed:
    """A token and its timelock. The owner sends through the first URL, and its partner reads through the second."""

    compiled: dict
    urls: list[str]
    private_for: list[str] | None
    """The partner's TM public key; None if the contracts are public."""

    def deploy(self, ticks):
        """`ticks` is the number of units of `block.timestamp` in a second."""
        self.accounts = [self._web3(side).eth.accounts[0] for side in (0, 1)]
        self.addresses, self.history = {}, []
        for name, arguments in {"Token": (), "Timelock": (DELAY * ticks, self.accounts[:1])}.items():
            made = self.compiled[name]
            code = self._web3(0).eth.contract(abi=made["abi"], bytecode=made["evm"]["bytecode"]["object"])
            receipt = self._send(data=code.constructor(*arguments).data_in_transaction)
            self.addresses[name] = Web3.to_checksum_address(receipt["contractAddress"])
        self._schedule()

    def use(self):
        """Moves votes from one to the other, runs the operation that was scheduled last time, and schedules another."""
        block = int(self._transact("Token", "transfer", self.accounts[1], 1)["blockNumber"], 16)
        self.history.append(block)
        rounds = len(self.history)

        def is_ready():  # raft makes a block only for a transaction
            self._transact("Token", "delegate", self.accounts[0])
            return self._read(0, "Timelock", "isOperationReady", self._scheduled)

        eventually(is_ready, "the timelock", pause=1)
        self._transact("Timelock", "execute", *self._operation)
        assert self._read(1, "Token", "allowance", self.addresses["Timelock"], self.accounts[0]) == rounds
        past = [self._read(1, "Token", "getPastVotes", self.accounts[0], each) for each in self.history]
        assert past == [999 - earlier for earlier in range(rounds)]
        self._schedule()

    def _schedule(self):
        approval = self._contract(0, "Token").encode_abi("approve", (self.accounts[0], len(self.history) + 1))
        self._operation = (self.addresses["Token"], 0, approval, _NONE, _NONE)
        self._scheduled = self._read(0, "Timelock", "hashOperation", *self._operation)
        self._transact("Timelock", "schedule", *self._operation, self._read(0, "Timelock", "getMinDelay"))

    def _web3(self, side):
        return Web3(HTTPProvider(self.urls[side], request_kwargs={"timeout": TIMEOUT}), middleware=[])

    def _contract(self, side, name):
        return self._web3(side).eth.contract(self.addresses[name], abi=self.compiled[name]["abi"])

    def _read(self, side, name, function, *arguments):
        return self._contract(side, name).functions[function](*arguments).call()

    def _transact(self, name, function, *arguments):
        return self._send(to=self.addresses[name], data=self._contract(0, name).encode_abi(function, arguments))

    def _send(self, **fields):
        """Has the node sign a transaction, and returns its receipt once both nodes have it."""
        if self.private_for:
            fields["privateFor"] = self.private_for
        ask = [self._web3(each).provider.make_request for each in (0, 1)]
        sent = ask[0]("eth_sendTransaction", [{"from": self.accounts[0], "gas": hex(8_000_000), **fields}])
        assert "result" in sent, sent
        for node in reversed(ask):
            receipt = eventually(
                lambda node=node: node("eth_getTransactionReceipt", [sent["result"]]).get("result"), "the receipt"
            )
        assert receipt["status"] == "0x1", receipt
        return receipt
