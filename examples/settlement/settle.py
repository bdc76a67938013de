"""Sells private bonds for public cash, so that both change owner in one block. Needs `pip install web3`.

This script plays both sides. In production each side runs its own steps, at its own node.
"""

from __future__ import annotations

import argparse
import os
import time
from dataclasses import dataclass, field
from pathlib import Path

from eth_account import Account
from web3 import Web3
from web3.contract import Contract
from web3.contract.contract import ContractConstructor, ContractFunction
from web3.middleware import SignAndSendRawMiddlewareBuilder
from web3.types import TxReceipt

COMPILED = Path(__file__).parent / "compiled"


class Trader:
    """A new account at a member's node."""

    cash: Contract
    bond: Contract

    def __init__(self, private_url: str) -> None:
        self.account = Account.create()
        self.address = self.account.address
        self.private = self._connect(private_url)
        self.public = self._connect(private_url.partition("/private/")[0])

    def _connect(self, url: str) -> Web3:
        chain = Web3(Web3.HTTPProvider(url))
        chain.middleware_onion.inject(SignAndSendRawMiddlewareBuilder.build(self.account), layer=0)
        chain.eth.default_account = self.address
        return chain

    def holdings(self, block: int) -> tuple[int, int]:
        """Returns its bonds and its cash after a block."""
        bonds, cash = (each.functions.balanceOf(self.address) for each in (self.bond, self.cash))
        return bonds.call(block_identifier=block), cash.call(block_identifier=block)


@dataclass(frozen=True)
class Trade:
    """The terms that seller and buyer have agreed on."""

    amount: int
    price: int
    id: bytes = field(default_factory=lambda: os.urandom(32))
    deadline: int = field(default_factory=lambda: int(time.time()) + 600)


def contract(chain: Web3, name: str) -> type[Contract]:
    abi, code = ((COMPILED / f"Settlement_sol_{name}.{kind}").read_text() for kind in ("abi", "bin"))
    return chain.eth.contract(abi=abi, bytecode=code)


def transact(call: ContractFunction | ContractConstructor, other: Web3) -> TxReceipt:
    """Sends a transaction, and returns its receipt once the other side's node has it too."""
    sent = call.transact({"gasPrice": call.w3.eth.gas_price})
    for chain in (call.w3, other):
        receipt = chain.eth.wait_for_transaction_receipt(sent)
        if not receipt["status"]:
            raise SystemExit(f"the transaction {sent.to_0x_hex()} failed: {receipt.get('reason')}")
    return receipt


def issue(seller: Trader, buyer: Trader) -> None:
    """Gives the seller 100 bonds, and the buyer 1,000 in cash."""
    cash = transact(contract(buyer.public, "Cash").constructor(1000), seller.public)["contractAddress"]
    bond = transact(contract(seller.private, "Bond").constructor(cash, 100), buyer.private)["contractAddress"]
    for each in (seller, buyer):
        each.cash, each.bond = contract(each.public, "Cash")(cash), contract(each.private, "Bond")(bond)


def lock(seller: Trader, buyer: Trader, trade: Trade) -> TxReceipt:
    """Locks the seller's bonds, in private."""
    call = seller.bond.functions.lock(trade.id, buyer.address, trade.amount, trade.price, trade.deadline)
    return transact(call, buyer.private)


def check_lock(seller: Trader, buyer: Trader, trade: Trade) -> None:
    """Checks at the buyer's own node that the bonds are locked, and that the seller cannot undo that."""
    groups = buyer.private.manager.request_blocking("quorumkit_privateGroups", [])
    if not any(each.get("final") and each["chainId"] == hex(buyer.private.eth.chain_id) for each in groups):
        raise SystemExit("the group's results are not final: see `quorumkit private list`")
    status = buyer.private.manager.request_blocking("quorumkit_privateStatus", [])
    if not status.get("tagsOnly") or status.get("hadUntagged", True):
        raise SystemExit("the node takes payloads of earlier releases, or has done so: see `quorumkit private list`")
    payment = buyer.cash.functions.idOf(trade.id, buyer.address, seller.address, trade.price, trade.deadline).call()
    if buyer.bond.functions.locks(payment).call() != [seller.address, buyer.address, trade.amount, trade.deadline]:
        raise SystemExit("the seller has not locked the bonds on the agreed terms")


def pay(seller: Trader, buyer: Trader, trade: Trade) -> int:
    """Pays in public, and returns the block in which cash and bonds change owner."""
    call = buyer.cash.functions.pay(trade.id, seller.address, trade.price, trade.deadline)
    return transact(call, seller.public)["blockNumber"]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for side in ("seller", "buyer"):
        parser.add_argument(side, help=f"the group's private URL at the {side}'s node")
    urls = vars(parser.parse_args()).values()
    if not all("/private/" in url for url in urls):
        parser.error("both URLs must be private, such as http://127.0.0.1:8545/private/node2")
    (seller, buyer), trade = map(Trader, urls), Trade(amount=80, price=800)
    issue(seller, buyer)
    lock(seller, buyer, trade)
    check_lock(seller, buyer, trade)
    settled = pay(seller, buyer, trade)
    for block in (settled - 1, settled):
        has = ["{} bonds and {} in cash".format(*each.holdings(block)) for each in (seller, buyer)]
        print(f"block {block}: the seller has {has[0]}, the buyer {has[1]}")


if __name__ == "__main__":
    main()
