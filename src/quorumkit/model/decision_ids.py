"""The ids of decisions on validators and rules, as `quorumkit votes` shows them.

An id starts with the kind of change, and may go on to name a member, an account or a key.
"""

from __future__ import annotations

import re

from quorumkit.model.rules import ADMIN, PERMISSIONS, expelled_ordinal

ADD_VALIDATOR, REMOVE_VALIDATOR, CHANGE_KEY = "add-", "remove-", "key-"
ENABLE_PERMISSIONS = "enable-permissions-"


def rule_prefix(rule: str, value: int) -> str:
    """Returns the start of the id of a vote on a rule; the whole id if it names no accounts."""
    if rule == PERMISSIONS:
        return ENABLE_PERMISSIONS if value else "disable-permissions"
    if rule.startswith(ADMIN):
        return "add-admin-" if value else "remove-admin-"
    return "expel-" if expelled_ordinal(rule) else f"{re.sub('(?=[A-Z])', '-', rule).lower()}-{value}"
