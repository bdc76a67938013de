"""The ids of decisions, as `quorumkit votes` shows them.

An id starts with the kind of change, and may go on to name a member, an account or a key.
"""

from __future__ import annotations

from collections.abc import Collection

from quorumkit.model.rules import RULES, Change

ADD_VALIDATOR, REMOVE_VALIDATOR, CHANGE_KEY = "add-", "remove-", "key-"
_OF_RULES = tuple(start for rule in RULES for start in (rule.id, rule.id_for_zero) if start)


def rule_prefix(name: str, value: int) -> str:
    """Returns the start of the id of a vote on a rule; the whole id if it names no account."""
    change = Change(name, value)
    rule = change.rule
    start = rule.id if value else rule.id_for_zero or rule.id
    return start if rule.account else start + rule.id_end(change)


def replacement_id(label: str, enode_key: str) -> str:
    """Returns the id of the decision to give a member a new node key."""
    return f"replace-{label}-{enode_key[:12]}"


def has_prefix(decision: str, prefix: str) -> bool:
    """Returns whether an id is of that kind. Those of admins begin like those of validators."""
    return decision.startswith(prefix) and decision.startswith(_OF_RULES) == prefix.startswith(_OF_RULES)


def have_ended(ids: Collection[str], open_prefixes: Collection[str]) -> list[str]:
    """Returns the ids of decisions on validators or rules that no open vote can have."""
    known = (ADD_VALIDATOR, REMOVE_VALIDATOR, CHANGE_KEY, *_OF_RULES)
    return [each for each in ids if each.startswith(known) and not any(has_prefix(each, one) for one in open_prefixes)]
