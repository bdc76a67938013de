"""Reads the transactions in geth's pool, for a proposer that has to choose among them.

The JSON-RPC server removes transactions that no block can take (`rpc/internal/outbox`), but only after a moment, and
consensus must not depend on it.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from quorumkit.engines.bft.bridge.engine_api import geth_rpc
from quorumkit.engines.bft.bridge.permissions import Caller, Permissions, accounts_of, missing_role, read_roles
from quorumkit.engines.bft.rules_contract import VALIDATOR
from quorumkit.errors import RpcError
from quorumkit.ethereum.hashing import RlpItem, rlp_encode
from quorumkit.ethereum.rpc import expecting
from quorumkit.ethereum.signed import Addresses, addresses_in

_INTERVAL = 1.0  # seconds between two looks at whether roles are enforced


async def allowed_pending(geth: Caller, rules: str) -> list[str]:
    """Returns the raw transactions that are allowed and can run now, those of validators first. The transactions of
    accounts without any role are not read, as they can be large."""
    allowed = []
    with expecting("geth: the transaction pool"):
        accounts = [sender.lower() for sender in (await geth.call("txpool_inspect"))["pending"]]
        roles = await read_roles(geth, rules, accounts, "latest") or {}
        # A random order, so that a transaction that cannot run does not hold back the same others in every block.
        for sender in sorted(filter(roles.get, accounts), key=lambda one: (-(roles[one] & VALIDATOR), random.random())):  # noqa: S311
            by_nonce = (await geth.call("txpool_contentFrom", sender))["pending"]
            for nonce in sorted(by_nonce, key=int):
                addresses = _addresses_of(by_nonce[nonce])
                if unknown := accounts_of([addresses]) - roles.keys():
                    roles |= await read_roles(geth, rules, unknown, "latest") or {}
                if missing_role(addresses, roles, rules):
                    break
                allowed.append(raw_of(by_nonce[nonce]))
    return allowed


async def follow_senders(ipc: Path, permissions: Permissions) -> None:
    """Tells `permissions` the senders of new transactions while roles are enforced, until it is cancelled. geth has
    recovered them already, which saves doing that again for each block."""
    while True:
        await asyncio.sleep(_INTERVAL)
        if not permissions.are_enforced:
            continue
        with contextlib.suppress(RpcError):  # geth is starting or stopping, which the node program reports
            async with (
                await geth_rpc(ipc) as geth,
                contextlib.aclosing(geth.subscribe("newPendingTransactions", True)) as transactions,
            ):
                async for fields in transactions:
                    with expecting("geth: a pending transaction"):
                        permissions.remember(fields["hash"], _addresses_of(fields))
                    if not permissions.are_enforced:
                        break


def _addresses_of(fields: Mapping[str, Any]) -> Addresses:
    """Returns the accounts of a transaction in geth's JSON form."""
    if fields["type"] == "0x4":  # geth does not report who signed its authorizations
        return addresses_in(encoded(fields))
    return Addresses(fields["from"], fields["to"])


def raw_of(fields: Mapping[str, Any]) -> str:
    """Returns the raw form of a transaction in geth's JSON form."""
    return f"0x{encoded(fields).hex()}"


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
