"""The contract `Counter` (tests/data/Counter.json), and signed transactions for it."""

import json

from quorumkit.ethereum.accounts import Transaction, sign
from support.paths import ROOT

ARTIFACT = json.loads((ROOT / "tests/data/Counter.json").read_text())
CREATION = ARTIFACT["bytecode"]["object"]
TOTAL = "0x2ddbd13a"


def add(number=1):
    return f"0x1003e2d2{number:064x}"


def signed_add(key, chain_id, nonce, contract, number=1, note=b"", gas=60_000):
    """The contract ignores the note, which gives the transaction another hash."""
    data = bytes.fromhex(add(number)[2:]) + note
    return sign(Transaction(chain_id, nonce, gas, bytes.fromhex(contract[2:]), 0, data, gas_price=0), key)


def deploy(client):
    return client.receipt(client.send(data=CREATION))["contractAddress"]


def total(client, contract):
    return int(client("eth_call", {"to": contract, "data": TOTAL}, "latest"), 16)
