"""The ids of decisions, as `quorumkit votes` shows them.

An id starts with the kind of change, and may go on to name a member, an account or a key.
"""

from __future__ import annotations

import re
from collections.abc import Collection

from quorumkit.model.rules import ADMIN, AMSTERDAM, EMPTY_BLOCK_PERIOD, GAS_LIMIT, PERMISSIONS, expelled_ordinal

ADD_VALIDATOR, REMOVE_VALIDATOR, CHANGE_KEY = "add-", "remove-", "key-"
ENABLE_PERMISSIONS, _DISABLE_PERMISSIONS = "enable-permissions-", "disable-permissions"
ADD_ADMIN, REMOVE_ADMIN, _EXPEL = "add-admin-", "remove-admin-", "expel-"


def rule_prefix(rule: str, value: int) -> str:
    """Returns the start of the id of a vote on a rule; the whole id if it names no accounts."""
    if rule == PERMISSIONS:
        return ENABLE_PERMISSIONS if value else _DISABLE_PERMISSIONS
    if rule.startswith(ADMIN):
        return ADD_ADMIN if value else REMOVE_ADMIN
    return _EXPEL if expelled_ordinal(rule) else f"{_dashed(rule)}{value}"


def replacement_id(label: str, enode_key: str) -> str:
    """Returns the id of the decision to give a member a new node key."""
    return f"replace-{label}-{enode_key[:12]}"


def has_prefix(decision: str, prefix: str) -> bool:
    """Returns whether an id is of that kind. Those of admins begin like those of validators."""
    admins = (ADD_ADMIN, REMOVE_ADMIN)
    return decision.startswith(prefix) and decision.startswith(admins) == prefix.startswith(admins)


def have_ended(ids: Collection[str], open_prefixes: Collection[str]) -> list[str]:
    """Returns the ids of decisions on validators or rules that no open vote can have."""
    kinds = (ADD_VALIDATOR, REMOVE_VALIDATOR, CHANGE_KEY, ENABLE_PERMISSIONS, _DISABLE_PERMISSIONS, _EXPEL)
    rules = map(_dashed, (AMSTERDAM, EMPTY_BLOCK_PERIOD, GAS_LIMIT))
    known = (*kinds, ADD_ADMIN, REMOVE_ADMIN, *rules)
    return [each for each in ids if each.startswith(known) and not any(has_prefix(each, one) for one in open_prefixes)]


def _dashed(rule: str) -> str:
    return f"{re.sub('(?=[A-Z])', '-', rule).lower()}-"
