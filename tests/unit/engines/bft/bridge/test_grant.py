"""The one withdrawal that a block may have."""

from __future__ import annotations

from dataclasses import replace

import pytest

from quorumkit.engines.bft.bridge.execution import Execution
from quorumkit.engines.bft.bridge.grant import Grant, withdrawal
from quorumkit.engines.bft.bridge.proposal import decode_proposal, encode_proposal
from quorumkit.engines.bft.rules import rules_contract
from quorumkit.engines.bft.rules.rules_contract import DEPLOYMENT_COST
from support.bft_payloads import payload
from support.fake_geth import Store, running

SENDER, OTHER = rules_contract.deployment(1337).sender, "0x" + "12" * 20


def accept(fields, *_):
    return {"status": "VALID", "latestValidHash": fields["blockHash"], "validationError": None}


def test_proposal_can_hold_only_one_withdrawal_of_the_fixed_amount():
    granting = payload(withdrawals=[withdrawal(SENDER)])
    data = encode_proposal(granting)
    assert (data[0], decode_proposal(data)) == (129, granting)
    for wrong in ([withdrawal(SENDER)] * 2, [withdrawal(SENDER) | {"amount": "0x1"}]):
        with pytest.raises(ValueError, match="withdrawals"):
            encode_proposal(payload(withdrawals=wrong))


@pytest.mark.parametrize(
    ("recipient", "balance", "code", "is_valid"),
    [
        (SENDER, 0, "0x", True),
        (SENDER, DEPLOYMENT_COST - 1, "0x", True),
        (OTHER, 0, "0x", False),
        (SENDER, DEPLOYMENT_COST, "0x", False),
        (SENDER, 0, "0x60", False),
    ],
)
async def test_validators_accept_only_a_grant_that_the_deployment_needs(tmp_path, recipient, balance, code, is_valid):
    async with running(tmp_path / "geth.ipc") as geth:
        geth.instead |= {"eth_getBalance": lambda *_: hex(balance), "eth_getCode": lambda *_: code}
        geth.instead["engine_newPayloadV4"] = accept
        execution = Execution(
            geth.socket, store=Store(), remembered=tmp_path / "committed.json", log=print, grant=Grant(tmp_path, 1337)
        )
        await execution.start()
        try:
            built = await execution.build(timestamp=1, height=1, fee_recipient=OTHER, wait=0)
            problem = await execution.validate(
                replace(built, fields={**built.fields, "withdrawals": [withdrawal(recipient)]})
            )
        finally:
            await execution.close()
    assert (problem is None) if is_valid else ("grants ether" in problem), problem
