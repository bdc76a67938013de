"""Reads ERC-20 tokens: their names and units, the transfers in logs, and an account's balances."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from quorumkit.dashboard.clients import Clients
from quorumkit.dashboard.private import PrivateReader
from quorumkit.errors import RpcError
from quorumkit.ethereum.abi import WORD
from quorumkit.ethereum.hashing import keccak256_hex
from quorumkit.ethereum.rpc import expecting
from quorumkit.util.reporting import one_line

MAX_TOKENS = 30
"""Maximum tokens that one response describes."""

_TRANSFER = keccak256_hex(b"Transfer(address,address,uint256)")
_ETHER = "0x" + "f" * 39 + "e"
"""Since Amsterdam, transfers of ether look like those of a token at this address (EIP-7708)."""

_MAX_NAME, _MAX_SYMBOL, _MAX_DECIMALS = 60, 12, 77  # no amount has more than 78 digits
_CALL_GAS = 500_000  # a stranger's contract must not keep a node busy
_KEPT_FOR, _MAX_KEPT = 30.0, 1_000  # seconds, as a proxy's token can change; tokens


@dataclass(frozen=True)
class Token:
    """A token as its contract describes it. Anybody can choose any name and symbol."""

    name: str | None
    symbol: str
    decimals: int
    parties: Sequence[str] | None
    """None for a public token."""
    holders: Sequence[str]
    """The nodes in view that have a private token."""

    def to_json(self) -> dict[str, Any]:
        return {"name": self.name, "symbol": self.symbol, "decimals": self.decimals, "parties": self.parties}


def transfer_in(log: Mapping[str, Any]) -> dict[str, str] | None:
    """Returns the transfer of an ERC-20 token that a log reports, if any. Those of ERC-721 have one more topic."""
    topics, data, token = log["topics"], log["data"], log["address"].lower()
    if len(topics) != 3 or topics[0] != _TRANSFER or len(data) != len("0x") + 2 * WORD or token == _ETHER:
        return None
    return {"token": token, "from": f"0x{topics[1][-40:]}", "to": f"0x{topics[2][-40:]}", "amount": str(int(data, 16))}


def transfer_filters(account: str) -> list[dict[str, Any]]:
    """Returns the filters of `eth_getLogs` for the transfers from an account, and to it."""
    topic = f"0x{account[2:]:0>64}"
    return [{"topics": [_TRANSFER, topic]}, {"topics": [_TRANSFER, None, topic]}]


class Tokens:
    """The tokens of one chain, public and private."""

    def __init__(self, clients: Clients, private: PrivateReader) -> None:
        self._clients = clients
        self._private = private
        self._kept: dict[str, tuple[float, Token | None]] = {}

    async def at(self, address: str) -> Token | None:
        """Returns the token at an address; None unless a contract there answers with a symbol and a supply."""
        if address not in self._kept or time.monotonic() - self._kept[address][0] > _KEPT_FOR:
            token = await self._read(address)
            if len(self._kept) >= _MAX_KEPT:
                self._kept.clear()
            self._kept[address] = time.monotonic(), token
        return self._kept[address][1]

    async def _read(self, address: str) -> Token | None:
        private = await self._private.contract(address)
        holders = private.holders if private else ()
        name, symbol, decimals, supply = await asyncio.gather(
            *(self._call(address, holders, each) for each in ("name()", "symbol()", "decimals()", "totalSupply()"))
        )
        if not (short := _text(symbol, _MAX_SYMBOL)) or _number(supply) is None:
            return None
        places = _number(decimals) or 0
        parties = private.parties if private else None
        return Token(_text(name, _MAX_NAME), short, places if places <= _MAX_DECIMALS else 0, parties, holders)

    async def describe(self, transfers: Iterable[Mapping[str, Any] | None]) -> dict[str, Any]:
        """Returns the first `MAX_TOKENS` tokens of these transfers by address, for a page."""
        addresses = [*dict.fromkeys(each["token"] for each in transfers if each)][:MAX_TOKENS]
        found = await asyncio.gather(*map(self.at, addresses))
        return {address: token.to_json() for address, token in zip(addresses, found, strict=True) if token}

    async def balance(self, address: str, account: str) -> int | None:
        """Returns an account's balance of a token; None if the contract does not tell."""
        token = await self.at(address)
        return _number(await self._call(address, token.holders, "balanceOf(address)", account)) if token else None

    async def _call(self, address: str, holders: Sequence[str], function: str, account: str = "") -> bytes:
        """Returns what a function returns, which is empty if it fails. A private contract is called on its holders."""
        data = keccak256_hex(function.encode())[:10] + (f"{account[2:]:0>64}" if account else "")
        call = {"to": address, "data": data, "gas": hex(_CALL_GAS)}
        try:
            result = await self._clients.call("eth_call", call, "latest", among=holders or None)
        except RpcError as error:
            if error.code is None and not holders:
                raise
            return b""
        with expecting("eth_call"):
            return bytes.fromhex(result[2:])


def _number(result: bytes) -> int | None:
    return int.from_bytes(result) if len(result) == WORD else None


def _text(result: bytes, max_length: int) -> str | None:
    """Decodes a `string`, or the `bytes32` that early tokens return."""
    if len(result) == WORD:
        content = result.partition(b"\0")[0]
    elif int.from_bytes(result[:WORD]) == WORD:
        content = result[2 * WORD :][: int.from_bytes(result[WORD : 2 * WORD])]
    else:
        return None
    return one_line(content, max_length=max_length) or None
