"""The free transaction that brings geth's suggested price back to 0."""

from unittest.mock import AsyncMock, Mock

import pytest
import rlp

from quorumkit.engines.bft import free_gas
from quorumkit.engines.bft.rules.rules_contract import SEND
from support.fake_rpc import FakeRpc, refusal

OWN = "0x" + "a" * 40


@pytest.fixture
def follow(monkeypatch, tmp_path):
    """Returns a function that follows a geth through its suggestions. Its pool refuses all strangers."""

    async def run(tips, roles=None, *, public=False, pending=()):
        def suggest():
            geth.is_open = len(tips) > 1
            return hex(tips.pop(0))

        geth = FakeRpc(eth_maxPriorityFeePerGas=suggest, txpool_contentFrom={"pending": pending, "queued": {}})
        geth.is_open = True
        by_strangers, by_node = AsyncMock(side_effect=refusal("the pool is full")), AsyncMock()
        monkeypatch.setattr(free_gas, "send_signed", by_strangers)
        monkeypatch.setattr(free_gas, "send_as_node", by_node)
        monkeypatch.setattr(free_gas, "read_roles", AsyncMock(return_value=roles))
        await free_gas.keep_gas_price_zero(geth, tmp_path, Mock(chain_id=7, public=public, identity=Mock(account=OWN)))
        return by_strangers.call_args_list, by_node.call_args_list

    monkeypatch.setattr(free_gas, "_PRICE_POLL", 0)
    monkeypatch.setattr(free_gas, "_MINED_TIMEOUT", 0)
    return run


async def test_new_accounts_send_for_as_long_as_geth_suggests_a_price(follow):
    by_strangers, by_node = await follow([0, 5, 5, 0])
    nonces, prices, _, accounts, *_ = zip(
        *(rlp.decode(bytes.fromhex(c.args[2][2:])) for c in by_strangers), strict=True
    )
    assert (nonces, prices, len({*accounts}), by_node) == ((b"", b""), (b"", b""), 2, [])


async def test_with_permissions_only_an_open_and_idle_account_with_a_role_sends(follow):
    by_strangers, (sent,) = await follow([5], {OWN: SEND})
    assert (by_strangers, sent.args[3]["to"], sent.kwargs) == ([], OWN, {"free": True})
    assert await follow([5], {OWN: 0}) == ([], [])
    assert await follow([5], {OWN: SEND}, public=True) == ([], [])
    assert await follow([5], {OWN: SEND}, pending={"0": {}}) == ([], [])
