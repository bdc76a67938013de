"""Describes the calls and events of the validator contract and the rules contract in words. Pure."""

from __future__ import annotations

from quorumkit.engines.base import NetworkContract
from quorumkit.engines.bft.rules import rules_contract
from quorumkit.engines.bft.validators import validator_contract
from quorumkit.ethereum.abi import Decoded, Value
from quorumkit.model.rules import PERMISSIONS, describe_vote


def network_contracts(chain_id: int) -> list[NetworkContract]:
    """See `RulesKeeper.contracts`."""
    return [
        NetworkContract(
            "validator contract", validator_contract.ADDRESS, validator_contract.artifact()["abi"], _about_validators
        ),
        NetworkContract(
            "rules contract", rules_contract.address(chain_id).lower(), rules_contract.artifact()["abi"], _about_rules
        ),
    ]


def _about_validators(item: Decoded) -> str | None:
    match item.name, [value for _, _, value in item.arguments]:
        case "vote", [account, str(key)]:
            return f"A vote to {_change_of_validators(account, key)}"
        case "Voted", [voter, account, str(key), _]:
            return f"{voter} voted to {_change_of_validators(account, key)}"
        case "withdraw", [account]:
            return f"Withdraws the vote about {account}"
        case "VoteWithdrawn", [voter, account]:
            return f"{voter} withdrew its vote about {account}"
        case "ValidatorUpdate", [account, _, power]:
            return f"This key of {account} {'no longer signs' if power == '0' else 'now signs'} blocks"
    return None


def _change_of_validators(account: Value, key: str) -> str:
    return f"make {account} a validator" if int(key, 16) else f"remove the validator {account}"


def _about_rules(item: Decoded) -> str | None:
    match item.name, [value for _, _, value in item.arguments]:
        case "vote", [str(name), str(value)]:
            return f"A vote to {_change_of_rules(name, int(value))}"
        case "Voted", [voter, str(name), str(value)]:
            return f"{voter} voted to {_change_of_rules(name, int(value))}"
        case "Changed", [str(name), str(value)]:
            return f"The validators decided to {_change_of_rules(name, int(value))}"
        case "voteToEnable", _:
            return f"A vote to {describe_vote(PERMISSIONS, 1)}"
    return _about_roles(item)


def _about_roles(item: Decoded) -> str | None:
    match item.name, [value for _, _, value in item.arguments]:
        case "grant", [_, str(roles)]:
            return f"Grants these accounts the roles: {_roles(roles)}"
        case "revoke", [_, str(roles)]:
            return f"Takes from these accounts the roles: {_roles(roles)}"
        case "RolesChanged", [account, str(roles)]:
            return f"{account} now has the roles: {_roles(roles)}"
    return None


def _change_of_rules(word: str, value: int) -> str:
    return describe_vote(rules_contract.decode_name(bytes.fromhex(word[2:])), value)


def _roles(bits: str) -> str:
    return ", ".join(name for name, bit in rules_contract.ROLES.items() if int(bits) & bit) or "none"
