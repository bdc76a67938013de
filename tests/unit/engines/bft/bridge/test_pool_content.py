"""A proposer's own look at geth's pool."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest
from eth_account import Account

from quorumkit.engines.bft.bridge import permissions as permissions_module
from quorumkit.engines.bft.bridge import pool_content
from quorumkit.engines.bft.bridge.permissions import Permissions
from quorumkit.engines.bft.bridge.pool_content import follow_senders, usable_pending
from quorumkit.engines.bft.rules.rules_contract import SEND, VALIDATOR
from quorumkit.ethereum.signed import Addresses
from quorumkit.util.tasks import background_tasks
from support.json_rpc_socket import json_rpc_socket
from support.waiting import until

pytestmark = pytest.mark.virtual_time

ALICE, BOB, CAROL = (Account.from_key(bytes([number]) * 32) for number in (1, 2, 3))
TO = "0x" + "11" * 20


def signed(nonce: int, account: Any = ALICE, to: str = TO) -> tuple[dict[str, Any], str]:
    """Returns a transaction in geth's JSON form, as far as it is read, and in raw form."""
    one = account.sign_transaction({"chainId": 1337, "nonce": nonce, "gas": 60000, "gasPrice": 0, "to": to})
    fields = {"hash": "0x" + one.hash.hex(), "from": account.address.lower(), "to": to or None, "type": "0x0"}
    return fields | {"nonce": hex(nonce), "gas": hex(60000)}, "0x" + one.raw_transaction.hex()


async def test_allowed_transactions_end_before_an_accounts_first_forbidden_one(monkeypatch) -> None:
    creation = signed(10, to="")
    pool = {ALICE: [signed(11), creation, signed(9)], BOB: [signed(0, BOB)]}
    pool[CAROL] = [signed(nonce, CAROL) for nonce in range(3)]
    raws = {fields["hash"]: raw for own in pool.values() for fields, raw in own}
    raws[signed(1, CAROL)[0]["hash"]] = "0x"  # it is replaced meanwhile
    roles = {ALICE.address.lower(): SEND, BOB.address.lower(): 0, CAROL.address.lower(): SEND | VALIDATOR}

    async def read_roles(geth, rules, accounts, block):
        return {account: roles[account] for account in accounts}

    async def call(method, sender=None):
        if method == "txpool_inspect":
            return {"pending": {account.address: {} for account in pool}}
        if method == "eth_getRawTransactionByHash":
            return raws[sender]
        assert sender != BOB.address.lower(), "the transactions of an account without a role are not read"
        [own] = [found for account, found in pool.items() if account.address.lower() == sender]
        return {"pending": {str(int(fields["nonce"], 16)): fields for fields, _ in own}}

    monkeypatch.setattr(pool_content, "read_roles", read_roles)
    monkeypatch.setattr(permissions_module, "read_roles", read_roles)
    usable = await usable_pending(SimpleNamespace(call=call), "0x01", Permissions(1337))
    assert usable == [signed(0, CAROL)[1], signed(9)[1]]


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
