"""A transaction from geth's pool, as the journal stores it. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Any, Self

import orjson

from quorumkit.ethereum.hashing import RlpItem, keccak256_hex, rlp_encode


@dataclass(frozen=True, slots=True)
class PoolTransaction:
    """A signed transaction."""

    hash: str
    sender: str
    nonce: int
    raw: str | None = None
    """Raw form, for `eth_sendRawTransaction`."""
    fields: Mapping[str, Any] | None = None
    """Fields from geth, if the raw form has not been created yet."""
    refusals: int = 0
    """Number of times that geth rejected the transaction when it was sent again."""
    blocked_since: float | None = None
    """Time since which the transaction waits for an earlier nonce or is rejected, in seconds since 1970; None if it can
    run."""

    @classmethod
    def read(cls, line: bytes) -> Self | None:
        """Reads a line of the journal: from `line`, or a notification of geth (eth_subscribe, newPendingTransactions
        with full transactions). None for anything else, such as an incomplete line."""
        try:
            value = orjson.loads(line)
            if isinstance(value, list):
                name, sender, nonce, refusals, raw, *rest = value
                since = float(rest[0]) if rest else None
                return cls(str(name), str(sender), int(nonce), str(raw), refusals=int(refusals), blocked_since=since)
            return cls.of(value["params"]["result"])
        except (ValueError, KeyError, TypeError):
            return None

    @classmethod
    def of(cls, fields: Mapping[str, Any], *, blocked_since: float | None = None) -> Self:
        """Creates a transaction from geth's fields.

        Raises:
            KeyError, TypeError, ValueError: the fields are not those of a transaction.
        """
        return cls(fields["hash"], fields["from"], int(fields["nonce"], 16), fields=fields, blocked_since=blocked_since)

    def with_raw(self) -> PoolTransaction | None:
        """Returns this transaction with its raw form; None if its type is unknown."""
        if self.raw is not None:
            return self
        try:
            raw = encoded(self.fields or {})
        except (ValueError, KeyError, TypeError):
            return None
        if keccak256_hex(raw) != self.hash:
            return None
        return replace(self, raw="0x" + raw.hex(), fields=None)

    def refused(self, now: float) -> PoolTransaction:
        """Returns this transaction after geth has rejected it once more."""
        return replace(self, refusals=self.refusals + 1, blocked_since=self.blocked_since or now)

    @property
    def line(self) -> bytes:
        """Line for the journal, which `read` can read. The transaction must have its raw form."""
        since = [] if self.blocked_since is None else [self.blocked_since]
        return orjson.dumps([self.hash, self.sender, self.nonce, self.refusals, self.raw, *since]) + b"\n"


def expired(transactions: Iterable[PoolTransaction], *, before: float) -> set[str]:
    """Returns the hashes of all blocked transactions of the accounts that have had a blocked transaction since `before`
    or longer.

    geth too drops an account's waiting transactions all at once (core/txpool/legacypool/queue.go, `evictList`). They
    must not return: their sender has given them up, and may use the missing nonce at any later time.
    """
    blocked = [(one, one.blocked_since) for one in transactions if one.blocked_since is not None]
    accounts = {one.sender for one, since in blocked if since <= before}
    return {one.hash for one, _ in blocked if one.sender in accounts}


def encoded(fields: Mapping[str, Any]) -> bytes:
    """Encodes a signed transaction from its JSON form (EIP-2718; payloads of EIP-2930, 1559 and 7702).

    Raises:
        KeyError, TypeError, ValueError: the fields are invalid, or the type is unknown.
    """
    kind = int(fields["type"], 16)
    to = _bytes(fields["to"]) if fields["to"] else b""
    middle: list[RlpItem] = [_number(fields["gas"]), to, _number(fields["value"]), _bytes(fields["input"])]
    nonce, signature = _number(fields["nonce"]), [_number(fields[name]) for name in ("v", "r", "s")]
    if kind == 0:
        return rlp_encode([nonce, _number(fields["gasPrice"]), *middle, *signature])
    chain = _number(fields["chainId"])
    access: RlpItem = [
        [_bytes(each["address"]), [_bytes(key) for key in each["storageKeys"] or ()]]
        for each in fields.get("accessList") or ()
    ]
    if kind == 1:
        return b"\x01" + rlp_encode([chain, nonce, _number(fields["gasPrice"]), *middle, access, *signature])
    fees = [_number(fields["maxPriorityFeePerGas"]), _number(fields["maxFeePerGas"])]
    if kind == 2:
        return b"\x02" + rlp_encode([chain, nonce, *fees, *middle, access, *signature])
    if kind == 4:
        allowed: RlpItem = [
            [_number(each["chainId"]), _bytes(each["address"]), *(_number(each[name]) for name in _AUTHORIZED)]
            for each in fields["authorizationList"]
        ]
        return b"\x04" + rlp_encode([chain, nonce, *fees, *middle, access, allowed, *signature])
    raise ValueError(f"type {kind}")


_AUTHORIZED = ("nonce", "yParity", "r", "s")


def _number(value: str) -> int:
    return int(value, 16)


def _bytes(value: str) -> bytes:
    return bytes.fromhex(value.removeprefix("0x"))
