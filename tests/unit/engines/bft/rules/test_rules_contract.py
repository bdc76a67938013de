"""The rules contract in py-evm, and the rule that consensus applies to its roles."""

from __future__ import annotations

import pytest

from quorumkit.engines.bft.bridge.permissions import FACTORIES, missing_role
from quorumkit.engines.bft.rules import rules_contract
from quorumkit.engines.bft.rules.rules_contract import ADMIN, DEPLOY, SEND, VALIDATOR, call, encode_name, read_bytes
from quorumkit.engines.bft.validators import validator_contract
from quorumkit.ethereum.contracts import predeploys
from quorumkit.ethereum.signed import Addresses
from support.evm import Evm
from support.rules import rules_account

RULES = rules_contract.address(1337)
A, B, C, D, USER, BOSS = (f"0x{number:040x}" for number in range(0xA1, 0xA7))


@pytest.fixture
def evm():
    validators = [validator_contract.Validator(account, bytes([n + 1]) * 32) for n, account in enumerate((A, B, C, D))]
    return Evm({RULES: rules_account(), validator_contract.ADDRESS: validator_contract.genesis_account(validators)})


def send(evm, sender, *function):
    """Returns the name of the contract's error, or None."""
    outcome = evm.send(sender, RULES, call(*function))
    return None if outcome.ok else rules_contract.error_name(outcome.output)


def roles(evm, *accounts):
    return list(read_bytes(evm.send(USER, RULES, call("effectiveRoles", accounts)).output))


def parameter(evm, name):
    return int(evm.send(USER, RULES, call("parameter", encode_name(name))).output, 16)


def enable(evm):
    for voter in (A, B, C):
        assert send(evm, voter, "voteToEnable", [BOSS], [A]) is None


def test_address_never_changes():
    assert RULES == "0xcae3664f892cc62450cb6dc4ad766f29c3e81884"


def test_parameter_needs_a_majority_for_one_value(evm):
    for voter, value in ((A, 5), (A, 5), (B, 5), (C, 6)):
        assert send(evm, voter, "vote", encode_name("gasLimit"), value) is None
    assert send(evm, USER, "vote", encode_name("gasLimit"), 5) == "NotAValidator"
    assert parameter(evm, "gasLimit") == 0
    send(evm, D, "vote", encode_name("gasLimit"), 5)
    assert parameter(evm, "gasLimit") == 5

    for voter in (A, B):  # the change has voided C's vote for 6
        send(evm, voter, "vote", encode_name("gasLimit"), 6)
    assert parameter(evm, "gasLimit") == 5


def test_votes_expire(evm):
    for voter in (A, B):
        send(evm, voter, "vote", encode_name("gasLimit"), 5)
    evm.timestamp += 7 * 24 * 3600
    send(evm, C, "vote", encode_name("gasLimit"), 5)
    assert parameter(evm, "gasLimit") == 0


def test_enabling_needs_equal_lists_and_an_admin(evm):
    assert send(evm, A, "voteToEnable", [], [A]) == "LastAdmin"
    assert send(evm, A, "vote", encode_name("permissions"), 1) == "InvalidValue"
    for voter, allowed in ((A, A), (B, A), (C, C)):
        send(evm, voter, "voteToEnable", [BOSS], [allowed])
    assert roles(evm, A) == []
    send(evm, C, "voteToEnable", [BOSS], [A])
    assert roles(evm, A, B, BOSS, USER) == [SEND | DEPLOY | VALIDATOR, VALIDATOR, ADMIN, 0]


def test_only_admins_change_roles_and_cannot_make_admins(evm):
    enable(evm)
    assert send(evm, A, "grant", [USER], SEND) == "NotAnAdmin"
    assert send(evm, BOSS, "grant", [USER], ADMIN) == "InvalidValue"
    assert send(evm, BOSS, "grant", [USER, B], SEND | DEPLOY) is None
    assert send(evm, BOSS, "revoke", [A, USER], DEPLOY) is None
    assert send(evm, BOSS, "revoke", [A], SEND) is None
    holders = rules_contract.read_rows(evm.send(USER, RULES, call("roleHolders", 0, 10)).output, 1)
    assert {f"0x{word[11:31].hex()}": word[31] for (word,) in holders} == {BOSS: ADMIN, USER: SEND, B: SEND | DEPLOY}


def test_validators_replace_admins_but_keep_the_last(evm):
    enable(evm)
    assert send(evm, A, "vote", encode_name(f"admin:{BOSS}"), 0) == "LastAdmin"
    for account, value in ((USER, 1), (BOSS, 0)):
        for voter in (A, B, C):
            assert send(evm, voter, "vote", encode_name(f"admin:{account}"), value) is None
    assert roles(evm, USER, BOSS) == [ADMIN, 0]


@pytest.mark.parametrize(
    ("to", "authorities", "allowed"),
    [
        (USER, None, {SEND, DEPLOY}),
        (None, None, {DEPLOY}),
        *((factory, None, {DEPLOY}) for factory in sorted(FACTORIES)),
        (USER, (B,), {DEPLOY}),
        (USER, (C,), set()),
        (RULES, None, {SEND, DEPLOY, ADMIN, VALIDATOR}),
        (validator_contract.ADDRESS, None, {SEND, DEPLOY, VALIDATOR}),
    ],
)
def test_roles_that_allow_a_transaction(to, authorities, allowed):
    for own in (0, SEND, DEPLOY, ADMIN, VALIDATOR):
        problem = missing_role(Addresses(A, to, authorities), {A: own, B: SEND, C: 0}, RULES)
        assert (problem is None) == (own in allowed), own


def test_factories_are_the_predeploys_that_deploy_code():
    names = ("deterministic_deployment_proxy", "safe_singleton_factory")
    assert {predeploys()[name].address.lower() for name in names} == FACTORIES
