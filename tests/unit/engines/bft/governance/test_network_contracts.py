"""Votes and their results, in words."""

from __future__ import annotations

import pytest

from quorumkit.engines.bft.governance.network_contracts import network_contracts
from quorumkit.engines.bft.rules.rules_contract import call, encode_name
from quorumkit.engines.bft.validators.validator_contract import NO_KEY, vote_call, withdraw_call
from quorumkit.ethereum.abi import Interfaces
from quorumkit.ethereum.hashing import keccak256_hex

VALIDATORS, RULES = network_contracts(1337)
ONE, TWO = "0x" + "11" * 20, "0x" + "22" * 20


@pytest.mark.parametrize(
    ("contract", "data", "meaning"),
    [
        (VALIDATORS, vote_call(ONE, b"k" * 32), f"A vote to make {ONE} a validator"),
        (VALIDATORS, vote_call(ONE, NO_KEY), f"A vote to remove the validator {ONE}"),
        (VALIDATORS, withdraw_call(ONE), f"Withdraws the vote about {ONE}"),
        (RULES, call("vote", encode_name("gasLimit"), 10**9), "A vote to set the gas limit to 1,000,000,000"),
        (RULES, call("vote", encode_name("amsterdam"), 2**31), "A vote to move to amsterdam at 2038-01-19T03:14:08Z"),
        (RULES, call("vote", encode_name("permissions"), 0), "A vote to disable permissions"),
        (RULES, call("vote", encode_name(f"admin:{ONE}"), 1), f"A vote to add the admin {ONE}"),
        (RULES, call("voteToEnable", [ONE], [TWO]), "A vote to enable permissions"),
        (RULES, call("grant", [ONE], 3), "Grants these accounts the roles: send, deploy"),
        (RULES, call("revoke", [ONE], 2), "Takes from these accounts the roles: deploy"),
        (RULES, call("adminCount"), None),
    ],
)
def test_call_is_described(contract, data, meaning):
    assert contract.describe(Interfaces([contract.abi]).call(data)) == meaning


@pytest.mark.parametrize(
    ("contract", "signature", "indexed", "data", "meaning"),
    [
        (VALIDATORS, "Voted(address,address,bytes32,uint256)", [ONE, TWO], [1, 9], f"{ONE} voted to make {TWO} a"),
        (VALIDATORS, "VoteWithdrawn(address,address)", [ONE, TWO], [], f"{ONE} withdrew its vote about {TWO}"),
        (VALIDATORS, "ValidatorUpdate(address,bytes32,uint64)", [ONE, "0x1"], [0], f"This key of {ONE} no longer"),
        (RULES, "Voted(address,bytes32,uint256)", [ONE, encode_name("x").hex()], [5], f"{ONE} voted to set x to 5"),
        (RULES, "Changed(bytes32,uint256)", [encode_name("permissions").hex()], [1], "The validators decided to ena"),
        (RULES, "RolesChanged(address,uint8)", [ONE], [0], f"{ONE} now has the roles: none"),
    ],
)
def test_event_is_described(contract, signature, indexed, data, meaning):
    topics = [keccak256_hex(signature.encode()), *(f"0x{int(each, 16):064x}" for each in indexed)]
    event = Interfaces([contract.abi]).event(topics, "0x" + "".join(f"{each:064x}" for each in data))
    assert contract.describe(event).startswith(meaning)
