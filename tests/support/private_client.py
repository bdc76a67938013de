"""A small blocking JSON-RPC client for the tests of private transactions."""

import asyncio
from dataclasses import dataclass
from functools import cached_property

from quorumkit.ethereum.contracts import storage_contract
from quorumkit.ethereum.rpc import HttpRpc
from support.networks import eventually

STORAGE = storage_contract()
GAS = 500_000


@dataclass
class Client:
    """Calls the node at a URL."""

    url: str

    def __call__(self, method, *params):
        async def call():
            async with HttpRpc(self.url) as rpc:
                return await rpc.call(method, *params)

        return asyncio.run(call())

    @cached_property
    def account(self):
        return self("eth_accounts")[0]

    def nonce(self, account=None):
        return int(self("eth_getTransactionCount", account or self.account, "pending"), 16)

    def send(self, **fields):
        """Sends a transaction from the node's account, and returns its hash."""
        return self("eth_sendTransaction", {"from": self.account, "gas": hex(GAS), **fields})

    def receipt(self, sent):
        return eventually(lambda: self("eth_getTransactionReceipt", sent), f"the receipt of {sent}")

    def deploy(self, value, **fields):
        """Creates a storage contract, and returns the receipt."""
        return self.receipt(self.send(data=STORAGE.deploy_data(value), **fields))

    def stored(self, contract, after, **fields):
        """Reads a storage contract once the node has the block of the receipt `after`; None if it has no contract."""
        self.receipt(after["transactionHash"])
        value = self("eth_call", {"to": contract, "data": STORAGE.get_data(), **fields}, "latest")
        return None if value == "0x" else int(value, 16)


def clients_of(network):
    return [Client(node["rpc_url"]) for node in network.status().values()]


def keys_of(network):
    return [node["tm_key"] for node in network.status().values()]
