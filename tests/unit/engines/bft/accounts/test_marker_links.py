"""The links that a node believes, and the roles that an admin changes for them."""

from dataclasses import asdict, replace

import pytest

from quorumkit.engines.bft.accounts.marker_links import Link, parse_links, role_change, with_offered
from quorumkit.engines.bft.rules.rules_contract import DEPLOY, SEND, VALIDATOR
from quorumkit.ethereum.accounts import AccountKey

OWNER, MARKER, OTHER = (AccountKey(bytes([number]) * 32) for number in (1, 2, 3))
LINK, SECOND = Link.signed_by(MARKER, OWNER), Link.signed_by(OTHER, OWNER)


def test_link_needs_both_signatures():
    wrong = [
        replace(LINK, marker=OTHER.account),
        replace(LINK, owner=OTHER.account),
        replace(LINK, signatures="0" * 260),
    ]
    assert with_offered([], wrong, {OWNER.account, OTHER.account}, {}) == []


def test_member_has_one_marker_account():
    assert with_offered([], [replace(LINK, follows=True), SECOND], {OWNER.account}, {}) == [LINK]
    assert role_change([LINK, SECOND], {OWNER.account}, {OWNER.account: SEND}) == ("grant", [MARKER.account])
    assert role_change([LINK, SECOND], {OWNER.account}, {OWNER.account: SEND, OTHER.account: SEND}) is None


def test_former_members_link_is_taken_only_if_a_role_is_left():
    assert with_offered([], [LINK, SECOND], (), {OTHER.account: SEND}) == [SECOND]


def test_malformed_entries_are_skipped():
    entry = asdict(LINK)
    assert parse_links([None, "", {}, entry | {"owner": 1}, entry | {"signatures": "zz"}, entry]) == [LINK]
    assert parse_links(entry) == []


@pytest.mark.parametrize(
    ("is_member", "follows", "owner", "marker", "action"),
    [
        (True, True, DEPLOY, 0, "grant"),
        (True, False, VALIDATOR, 0, None),
        (False, True, SEND, 0, None),
        (False, True, SEND, SEND, None),  # only this operator has denied the member
        (True, True, VALIDATOR, SEND, "revoke"),
        (False, False, 0, SEND, "revoke"),
        (True, False, 0, SEND, None),  # an admin has allowed only the markers
    ],
)
def test_role_follows_the_owners(is_member, follows, owner, marker, action):
    members, roles = [OWNER.account] * is_member, {OWNER.account: owner, MARKER.account: marker}
    assert role_change([replace(LINK, follows=follows)], members, roles) == (action and (action, [MARKER.account]))
