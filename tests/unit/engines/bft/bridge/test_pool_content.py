"""A proposer's own look at geth's pool."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest
from eth_account import Account

from quorumkit.engines.bft.bridge import pool_content
from quorumkit.engines.bft.bridge.permissions import Permissions
from quorumkit.engines.bft.bridge.pool_content import allowed_pending, follow_senders, raw_of
from quorumkit.engines.bft.rules_contract import SEND, VALIDATOR
from quorumkit.ethereum.signed import Addresses
from quorumkit.util.tasks import background_tasks
from support.json_rpc_socket import json_rpc_socket
from support.waiting import until

ALICE, BOB, CAROL = (Account.from_key(bytes([number]) * 32) for number in (1, 2, 3))
TO = "0x" + "11" * 20
ACCESS = [{"address": TO, "storageKeys": ["0x" + "22" * 32]}]


def signed(nonce: int, account: Any = ALICE, **fields: Any) -> tuple[dict[str, Any], str]:
    """Returns a transaction in geth's JSON form (internal/ethapi, RPCTransaction) and in raw form."""
    asked: dict[str, Any] = {"chainId": 1337, "nonce": nonce, "gas": 21000, "value": 7, "data": "0x", "to": TO}
    asked |= fields if "maxFeePerGas" in fields else {"gasPrice": 0} | fields
    one = account.sign_transaction(asked)
    kind = 4 if "authorizationList" in asked else 2 if "maxFeePerGas" in asked else 1 if "accessList" in asked else 0
    reported = {name: hex(value) if type(value) is int else value for name, value in asked.items()}
    reported["input"] = reported.pop("data")
    reported |= {"hash": "0x" + one.hash.hex(), "from": account.address.lower(), "type": hex(kind)}
    reported |= {"v": hex(one.v), "r": hex(one.r), "s": hex(one.s), "to": asked["to"] or None}
    return reported, "0x" + one.raw_transaction.hex()


@pytest.mark.parametrize(
    "fields",
    [
        {},
        {"to": "", "data": "0x6000", "gas": 60000},
        {"accessList": ACCESS},
        {"maxFeePerGas": 5, "maxPriorityFeePerGas": 0},
        {"maxFeePerGas": 5, "maxPriorityFeePerGas": 1, "accessList": ACCESS, "data": "0x" + "ab" * 100},
    ],
)
def test_raw_transaction_is_rebuilt_from_json(fields: dict[str, Any]) -> None:
    reported, raw = signed(3, **fields)
    assert raw_of(reported) == raw


def test_set_code_transaction_is_rebuilt_too() -> None:
    allowed = BOB.sign_authorization({"chainId": 1337, "address": TO, "nonce": 0})
    reported, raw = signed(0, maxFeePerGas=1, maxPriorityFeePerGas=0, gas=90000, authorizationList=[allowed])
    signature = {"yParity": hex(allowed.y_parity), "r": hex(allowed.r), "s": hex(allowed.s)}
    reported["authorizationList"] = [{"chainId": "0x539", "address": TO, "nonce": "0x0", **signature}]
    assert raw_of(reported) == raw


async def test_allowed_transactions_end_before_an_accounts_first_forbidden_one(monkeypatch) -> None:
    creation = signed(10, to="", data="0x00", gas=60000)
    pool = {ALICE: [signed(11), creation, signed(9)], BOB: [signed(0, BOB)], CAROL: [signed(0, CAROL)]}
    roles = {ALICE.address.lower(): SEND, BOB.address.lower(): 0, CAROL.address.lower(): SEND | VALIDATOR}

    async def read_roles(geth, rules, accounts, block):
        return {account: roles[account] for account in accounts}

    async def call(method, sender=None):
        if method == "txpool_inspect":
            return {"pending": {account.address: {} for account in pool}}
        assert sender != BOB.address.lower(), "the transactions of an account without a role are not read"
        [own] = [found for account, found in pool.items() if account.address.lower() == sender]
        return {"pending": {str(int(fields["nonce"], 16)): fields for fields, _ in own}}

    monkeypatch.setattr(pool_content, "read_roles", read_roles)
    assert await allowed_pending(SimpleNamespace(call=call), "0x01") == [signed(0, CAROL)[1], signed(9)[1]]


async def test_senders_are_followed_while_roles_are_enforced(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(pool_content, "_INTERVAL", 0.01)
    permissions, subscribed, remembered = Permissions(1337), [], {}
    monkeypatch.setattr(permissions, "remember", remembered.__setitem__)
    fields, _ = signed(0)

    def subscribe(*params):
        subscribed.append(permissions.are_enforced)
        return "0x1"

    async with (
        json_rpc_socket(tmp_path / "geth.ipc", eth_subscribe=subscribe) as notify,
        background_tasks(follow_senders(tmp_path / "geth.ipc", permissions)),
    ):
        permissions.are_enforced = True
        await until(lambda: subscribed)
        notify(fields)
        await until(lambda: remembered)
    assert (subscribed, remembered) == ([True], {fields["hash"]: Addresses(ALICE.address.lower(), TO)})
