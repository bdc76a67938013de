"""The choice of the node that pays for the rules contract before the first vote."""

from __future__ import annotations

import pytest

from quorumkit.engines.bft.governance.rules_in_advance import turn_to_pay


@pytest.mark.parametrize(
    ("own", "validators", "payers", "is_shared", "turn"),
    [
        ("a", "a", "a", True, 0),
        ("a", "a", "a", False, None),
        ("a", "ab", "a", False, 0),
        ("a", "abcde", "abc", True, None),
        ("c", "abcd", "ac", False, 1),
        ("x", "abcd", "ac", False, 2),
        ("x", "abcd", "", False, 0),
    ],
)
def test_payers_take_turns_unless_every_majority_has_one(own, validators, payers, is_shared, turn):
    assert turn_to_pay(own, [*validators], [*payers], is_shared=is_shared) == turn
