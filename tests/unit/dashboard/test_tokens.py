"""Tokens as strangers write them."""

import pytest

from quorumkit.dashboard.tokens import Tokens, transfer_filters, transfer_in
from quorumkit.ethereum.hashing import keccak256_hex
from support.branching_chain import refused
from support.dashboard import CONTRACT, SENDER


def word(number):
    return number.to_bytes(32)


def string(content):
    return word(32) + word(len(content)) + content + bytes(32)


class Contract:
    """Stands for the nodes and their private contracts, with one public contract that has these functions."""

    def __init__(self, **results):
        self.results = {keccak256_hex(f"{name}()".encode())[:10]: result for name, result in results.items()}

    async def contract(self, address):
        return None

    async def call(self, method, call, block, among):
        if call["data"] not in self.results:
            raise refused("execution reverted", 3)
        return "0x" + self.results[call["data"]].hex()


@pytest.mark.parametrize(
    ("functions", "expected"),
    [
        ({"name": string(b"Euro"), "symbol": string(b"EUR"), "decimals": word(2)}, ("Euro", "EUR", 2)),
        ({"symbol": b"MKR".ljust(32, b"\0")}, (None, "MKR", 0)),
        ({"symbol": string("a\u202eb\n<i>".encode()), "decimals": word(2**255)}, (None, "a?b <i>", 0)),
        ({"name": word(32) + word(2**200), "symbol": string(b"x" * 10_000)}, (None, "x" * 11 + "…", 0)),
        ({"symbol": word(7)}, None),
        ({"name": string(b"No token")}, None),
    ],
)
async def test_token_has_short_printable_texts(functions, expected):
    contract = Contract(totalSupply=word(1), **functions)
    token = await Tokens(contract, contract).at(CONTRACT)
    assert (token and (token.name, token.symbol, token.decimals)) == expected


def test_only_transfers_of_erc20_count():
    topic, account = transfer_filters(SENDER)[0]["topics"]
    log = {"address": CONTRACT, "topics": [topic, account, account], "data": "0x" + word(5).hex()}
    assert transfer_in(log) == {"token": CONTRACT, "from": SENDER, "to": SENDER, "amount": "5"}
    assert transfer_in(log | {"topics": [topic, account, account, account], "data": "0x"}) is None
    assert transfer_in(log | {"address": "0x" + "f" * 39 + "e"}) is None
