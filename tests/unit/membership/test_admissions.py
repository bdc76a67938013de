"""Admissions signed by validators decide who holds an ordinal, in any order, at any delay, and with liars."""

from __future__ import annotations

import contextlib
import functools
import itertools
import random

import pytest

from quorumkit.membership.membership import AgreedGenesis, Membership
from quorumkit.membership.messages import Signed
from quorumkit.util.sealed_http import Refusal
from support.exchange_samples import admission_of, enode_key, genesis_of, proven_of, spec_of


@functools.cache
def agreed(total: int) -> AgreedGenesis:
    documents = tuple(proven_of(ordinal, spec=spec_of(total)) for ordinal in range(1, total + 1))
    return AgreedGenesis(genesis_of(total), documents, ())


def members_of(total: int = 5) -> Membership:
    return Membership(agreed(total))


def deliver(members: Membership, reports: list[Signed]) -> None:
    for signed in reports:
        with contextlib.suppress(Refusal):
            members.admit(signed, source="x")


def sign(members: Membership, ordinal: int, name: str, by: list[int], *, old: object = None, revision: int = 1) -> None:
    for each in by:
        members.admit(admission_of(ordinal, name, by=each, old=old, revision=revision, total=members.total), source="x")


@pytest.mark.parametrize(("total", "needed"), [(1, 1), (2, 2), (3, 2), (4, 3), (5, 3), (10, 6)])
def test_majority_of_validators_must_sign(total: int, needed: int) -> None:
    members = members_of(total)
    for by in range(1, needed):
        sign(members, total, "new", [by])
        assert members.holder(total) == enode_key(total)
    sign(members, total, "new", [needed])
    assert members.holder(total) == enode_key("new")
    assert members.approvals(total, enode_key(total), enode_key("new")).complete


def test_replaced_validators_are_not_counted() -> None:
    members = members_of(5)
    sign(members, 5, "new5", [1, 2, 3])
    assert members.approvals(4, enode_key(4), enode_key("new4")).needed == 3  # of four
    sign(members, 4, "new4", [1, 2, 3])
    sign(members, 3, "new3", [1, 2])  # of three
    assert {members.holder(ordinal) for ordinal in (3, 4, 5)} == {enode_key(name) for name in ("new3", "new4", "new5")}
    with pytest.raises(Refusal):
        sign(members, 1, "evil", [5])
    with pytest.raises(Refusal):  # the new identity has no vote either: only the identities in the lock have
        members.admit(admission_of(1, "evil", by="new5", total=5), source="x")


def test_absent_node_catches_up_with_many_replacements() -> None:
    """The signers of the first admission were replaced later; it was valid when it took effect."""
    here = members_of(5)
    sign(here, 1, "new1", [2, 3, 4])
    sign(here, 2, "new2", [3, 4, 5])
    sign(here, 3, "new3", [4, 5])
    away = members_of(5)
    deliver(away, here.admissions.signed)
    assert [step.ordinal for step in away.admissions.steps] == [1, 2, 3]
    for ordinal in (1, 2, 3):
        here.offer(proven_of(ordinal, f"new{ordinal}", spec=spec_of(5)), source="x")
        away.offer(proven_of(ordinal, f"new{ordinal}", spec=spec_of(5)), source="x")
    assert away.digest == here.digest


def test_signatures_of_replaced_keys_are_refused_with_any_date() -> None:
    members = members_of(5)
    for ordinal, by in ((1, [2, 3, 4, 5]), (2, [3, 4, 5]), (3, [4, 5])):
        sign(members, ordinal, f"new{ordinal}", by, revision=10)
    for revision in (1, 10, 99):
        for stolen in (1, 2, 3):
            with pytest.raises(Refusal) as refused:
                sign(members, 4, "evil", [stolen], revision=revision)
            assert refused.value.code == "not_admitted"
    assert members.holder(4) == enode_key(4)


def test_repeated_old_admission_changes_nothing() -> None:
    members = members_of(5)
    sign(members, 5, "first", [1, 2, 3])
    sign(members, 5, "second", [1, 2, 3], old="first", revision=2)
    before = members.digest
    deliver(
        members,
        [admission_of(5, "first", by=by, total=5, revision=revision) for by in (1, 2, 3, 4) for revision in (1, 3)],
    )
    assert members.holder(5) == enode_key("second")
    assert members.digest == before
    with pytest.raises(Refusal) as refused:
        sign(members, 5, "first", [1], old="second", revision=4)
    assert refused.value.code == "replaced"


def test_signature_for_another_network_does_not_count() -> None:
    with pytest.raises(Refusal) as refused:
        members_of().admit(admission_of(5, "new", by=1, genesis="0" * 64), source="x")
    assert refused.value.code == "not_admitted"


def test_signature_for_another_network_is_not_forwarded() -> None:
    members = members_of()
    for by in (1, 2, 3):
        members.admit(admission_of(5, "new", by=by, total=5), source="x")
    with pytest.raises(Refusal):
        members.admit(admission_of(5, "new", by=4, total=5, genesis="0" * 64), source="x")


def test_signatures_for_different_identities_do_not_add_up() -> None:
    members = members_of(5)
    sign(members, 5, "a", [1, 2])
    sign(members, 5, "b", [3, 4])
    assert members.holder(5) == enode_key(5)
    sign(members, 5, "b", [2], revision=2)  # a new signature withdraws the signer's previous signature
    assert members.holder(5) == enode_key("b")
    assert members.approvals(5, enode_key(5), enode_key("a")).signed == ()


def test_competing_admissions_converge() -> None:
    """One admission took effect on a node that did not yet know of the later admission."""
    first = [admission_of(5, "a", by=by, total=5, revision=1) for by in (1, 2, 3)]
    later = [admission_of(5, "b", by=by, total=5, revision=2) for by in (2, 3, 4)]
    digests, document = set(), proven_of(5, "b", spec=spec_of(5))
    for order in itertools.permutations([*first, *later]):
        members = members_of(5)
        deliver(members, list(order))
        deliver(members, first)
        deliver(members, later)
        with contextlib.suppress(Refusal):
            members.offer(document, source="x")
        assert members.holder(5) == enode_key("b")
        digests.add(members.digest)
    assert len(digests) == 1


def test_old_signatures_do_not_take_effect_after_other_replacements() -> None:
    members = members_of(5)
    sign(members, 5, "a", [1, 2], revision=1)
    sign(members, 5, "b", [1, 3, 4], revision=2)
    sign(members, 3, "new3", [1, 2, 4], revision=3)
    sign(members, 4, "new4", [1, 2], revision=4) if members.holder(4) != enode_key("new4") else None
    deliver(members, [admission_of(5, "a", by=by, total=5, revision=1) for by in (1, 2)])
    assert members.holder(5) == enode_key("b")


def test_node_with_different_history_accepts_additional_signatures() -> None:
    """The node missed the first admission, and one of its signers has been replaced since."""
    here, there = members_of(5), members_of(5)
    sign(here, 1, "new1", [2, 3, 4])
    sign(there, 2, "new2", [3, 4, 5])
    deliver(here, there.admissions.signed)
    deliver(there, here.admissions.signed)
    assert there.holder(1) == enode_key(1)
    sign(there, 1, "new1", [5], revision=2)
    assert there.holder(1) == here.holder(1) == enode_key("new1")
    assert here.holder(2) == there.holder(2) == enode_key("new2")


def test_replacements_do_not_depend_on_signature_order() -> None:
    reported = [admission_of(ordinal, f"new{ordinal}", by=by, total=7) for ordinal in (6, 7) for by in (1, 2, 3, 4)]
    generator = random.Random(1)
    digests = set()
    for _ in range(200):
        order = reported * 2
        generator.shuffle(order)
        members = members_of(7)
        deliver(members, order)
        deliver(members, reported)
        digests.add(members.digest)
    assert len(digests) == 1
