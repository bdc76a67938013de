"""Sends ether to an account: `quorumkit faucet`."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from typing import Any

from quorumkit.errors import NodeError, RpcError, WaitTimeoutError
from quorumkit.ethereum.accounts import FUNDING_GAS, Transaction, sign
from quorumkit.ethereum.rpc import Rpc, expecting, found_at_head
from quorumkit.ethereum.transaction_status import receipt_or_reason
from quorumkit.model.network import Network
from quorumkit.model.values import format_ether
from quorumkit.operations.applications.developer_accounts import DeveloperAccount, developer_accounts
from quorumkit.operations.network import any_client
from quorumkit.operations.senders import PRICE_MARGIN, balance_of, find_payer
from quorumkit.platforms.nodes import OpenNetwork

# Ether for an account: `quorumkit faucet`.
#
# Sends from an idle node account, so that no user's nonce is taken; otherwise from a developer account, the last first.


TIMEOUT = 60.0
"""Seconds to wait for the block."""


@dataclass(frozen=True)
class FaucetPayment:
    """Ether transfer that is in a block."""

    to: str
    wei: int
    sender: str
    """Address of the sender."""
    whose: str
    """Owner of the sending account, such as `node1's account`."""
    transaction: str
    block: int
    balance: int
    """Balance of the receiver in that block, in wei."""

    def to_json(self) -> dict[str, Any]:
        """Returns amounts as strings, as many JSON readers would round large numbers."""
        fields = asdict(self)
        return fields | {"wei": str(self.wei), "balance": str(self.balance)}


async def send_ether(network: OpenNetwork, to: str, wei: int, timeout: float = TIMEOUT) -> FaucetPayment:
    """Sends ether to an account, and waits until the transfer is in a block. Each call sends again.

    Raises:
        NotRunningError: the network does not run.
        NodeError: no account holds enough ether.
        RpcError: no client can be reached, or the receiver refuses ether.
        WaitTimeoutError: the transfer was not in a block within `timeout` seconds. It may still be included later.
    """
    name, rpc = await any_client(network)
    async with rpc, network.connections() as found:
        with expecting(name):
            price = int(await rpc.call("eth_gasPrice"), 16) * PRICE_MARGIN
            developers = developer_accounts(network.directory)
            try:
                async with asyncio.timeout(timeout):
                    sent = (
                        await _from_a_node(found.answers, to, wei, price, idle=True)
                        or await _from_a_developer(rpc, network.plan, developers, to, wei, price)
                        or await _from_a_node(found.answers, to, wei, price, idle=False)
                    )
            except TimeoutError:
                raise WaitTimeoutError(
                    f"no client has taken the transaction within {timeout:g} s",
                    hint="somebody else may have used the sending account at the same time: check the balance, and try "
                    "again",
                ) from None
            if sent is None:
                raise NodeError(
                    f"no account of {network.spec.name} has {format_ether(wei)} and enough for gas",
                    hint="send less: `quorumkit accounts` shows the balances of developer accounts",
                )
            sender, whose, transaction = sent
            try:
                async with asyncio.timeout(timeout):
                    block = await _block_of(rpc, transaction)
            except TimeoutError:
                raise WaitTimeoutError(
                    f"{transaction} was sent, but is not in a block after {timeout:g} s",
                    hint="blocks may have stopped: see quorumkit status. Do not send it again before blocks continue",
                ) from None
            balance = int(await rpc.call("eth_getBalance", to, hex(block)), 16)
    return FaucetPayment(to, wei, sender, whose, transaction, block, balance)


async def _from_a_node(
    nodes: Mapping[str, Rpc], to: str, wei: int, price: int, *, idle: bool
) -> tuple[str, str, str] | None:
    """Sends from a node's account; returns sender, owner and transaction. Returns None if no account has enough ether.
    `idle` excludes accounts that others use now."""
    payer = await find_payer(nodes, wei + FUNDING_GAS * price, idle=idle)
    if payer is None:
        return None
    gas = await _gas(nodes[payer.node], payer.address, to, wei)
    transaction = await payer.send(to=to, data="0x", gas=gas, value=wei)
    return payer.address, f"{payer.node}'s account", transaction


async def _from_a_developer(
    rpc: Rpc, network: Network, developers: Sequence[DeveloperAccount], to: str, wei: int, price: int
) -> tuple[str, str, str] | None:
    for developer in reversed(developers):
        if await balance_of(rpc, developer.address) >= wei + FUNDING_GAS * price:
            nonce = int(await rpc.call("eth_getTransactionCount", developer.address, "pending"), 16)
            gas = await _gas(rpc, developer.address, to, wei)
            called = bytes.fromhex(to.removeprefix("0x"))
            one = Transaction(network.spec.chain_id, nonce, gas, called, wei, b"", gas_price=price)
            raw = sign(one, developer.key).raw
            return developer.address, "a developer account", str(await rpc.call("eth_sendRawTransaction", raw))
    return None


async def _gas(rpc: Rpc, sender: str, to: str, wei: int) -> int:
    """Estimates the gas of a transfer, as a receiving contract may run code.

    Raises:
        RpcError: the contract refuses ether.
    """
    return int(await rpc.call("eth_estimateGas", {"from": sender, "to": to, "value": hex(wei)}), 16)


async def _block_of(rpc: Rpc, transaction: str) -> int:
    receipt = await found_at_head(rpc, lambda _: receipt_or_reason(rpc, transaction))
    if int(receipt["status"], 16) != 1:
        raise RpcError(f"{transaction} failed: the receiver does not accept ether")
    return int(receipt["blockNumber"], 16)
