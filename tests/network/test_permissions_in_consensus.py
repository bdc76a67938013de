"""Account permissions with real geth and CometBFT, a validator that does not filter, and pools that nobody clears."""

from __future__ import annotations

import contextlib

import pytest

from quorumkit.engines.bft.bridge.application import Application
from quorumkit.engines.bft.rules import rules_contract
from quorumkit.engines.bft.validators import validator_contract
from quorumkit.errors import RpcError
from quorumkit.ethereum.accounts import AccountKey, Transaction, sign
from support.bft_geth import CHAIN_ID
from support.bft_network import BftNetwork
from support.rules import rules_account
from support.waiting import until

pytestmark = pytest.mark.network


class Unfiltered(Application):
    """Proposes and accepts any valid block."""

    def __init__(self, execution, *args, **kwargs):
        execution._permissions = None
        super().__init__(execution, *args, **kwargs)


def transfer(key):
    return sign(Transaction(CHAIN_ID, 0, 21_000, key.address, 0, b"", gas_price=0), key)


async def test_validators_refuse_a_block_with_a_forbidden_transaction(bft, tmp_path):
    allowed_key = AccountKey.fresh()
    alloc = {
        rules_contract.address(CHAIN_ID): rules_account({allowed_key.account: rules_contract.SEND}),
        validator_contract.ADDRESS: validator_contract.genesis_account(
            [validator_contract.Validator("0x" + "01" * 20, b"\x01" * 32)]
        ),
    }
    network = BftNetwork(tmp_path, geth=bft.path, cometbft=bft.helpers["cometbft"].path, validators=4, alloc=alloc)
    hostile, honest, *_ = network.nodes
    hostile.application = Unfiltered
    forbidden, allowed = transfer(AccountKey.fresh()), transfer(allowed_key)
    async with network:
        await honest.reached(2, timeout=120)
        for node in network.nodes:
            with contextlib.suppress(RpcError):  # the node already has it from a peer
                await node.call("eth_sendRawTransaction", forbidden.raw)
        await honest.call("eth_sendRawTransaction", allowed.raw)

        async def was_refused():
            return any("lacks the role send" in message for message in honest.messages)

        await until(was_refused, what="the refusal of the hostile block")
        await honest.reached(await honest.number() + 4, timeout=120)
        blocks = [await honest.block(number) for number in range(await honest.number() + 1)]
        assert [each for block in blocks for each in block["transactions"]] == [allowed.hash]
