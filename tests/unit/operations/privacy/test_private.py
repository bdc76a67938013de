"""Names, selections and refusals of the commands that change parties. tests/network runs them on real nodes."""

from __future__ import annotations

import base64

import pytest

from quorumkit.errors import NodeError, UsageError
from quorumkit.operations.privacy.private import Request, adding, plan_changes, removing, replacing
from quorumkit.operations.privacy.private_contracts import Contract, Overview, Party
from quorumkit.operations.privacy.private_members import Affected
from quorumkit.platforms.handle import Connections
from support.fake_platform import FakePlatform
from support.samples import planned, spec_of


def key(number: int) -> str:
    return base64.b64encode(bytes([number]) * 32).decode()


ONE, TWO, THREE = (Party(key(n), f"node{n}", "member") for n in (1, 2, 3))
DENIED, REMOVED, OLD_TWO = Party(key(4), "node4", "denied"), Party(key(5), "node5"), Party(key(22), "node2")


def contract(*parties: Party, mandatory: tuple[Party, ...] = (), number: int = 1) -> Contract:
    return Contract(f"0x{number:040}", parties, mandatory, "active", {"node1": "active"})


def overview(*contracts: Contract, **unreachable: str) -> Overview:
    parties = {each.key: each for each in (ONE, TWO, THREE, DENIED, REMOVED, OLD_TWO)}
    return Overview({each.address: each for each in contracts}, {}, parties, unreachable)


@pytest.mark.parametrize("text", ["node2", "2", "Node2", TWO.key])
def test_a_party_is_named_by_node_number_or_key(text: str) -> None:
    assert adding([text])(overview()) == Request(add=(TWO.key,))


@pytest.mark.parametrize(
    ("text", "reason"), [("node4", "is denied"), ("node5", "not a member"), (key(9), "not a member"), ("x", "neither")]
)
def test_only_members_are_added(text: str, reason: str) -> None:
    with pytest.raises(UsageError, match=reason):
        adding([text])(overview())


def test_a_name_is_refused_if_it_could_mean_the_present_or_a_former_key() -> None:
    known = overview(contract(ONE, OLD_TWO))
    for intent in (removing(["node2"]), replacing(["node2"], "node3")):
        with pytest.raises(UsageError, match="former key"):
            intent(known)
    assert removing([OLD_TWO.key])(known) == Request(remove=(OLD_TWO.key,))
    assert replacing(["node2"])(known) == Request(replace={OLD_TWO.key: TWO.key})


def test_a_former_key_in_the_copy_of_a_removed_party_does_not_make_a_name_ambiguous() -> None:
    copy = Contract(f"0x{2:040}", (OLD_TWO,), (), "left", {"node1": "left"})
    request = removing(["node2"])(overview(contract(ONE, TWO), copy))
    assert request.applied_to([ONE.key, TWO.key]) == Request(remove=(TWO.key,))


def test_a_successor_takes_only_one_place() -> None:
    request = Request(replace={"old": "new", "older": "new"})
    assert request.applied_to(["other", "old", "older"]) == Request(remove=("older",), replace={"old": "new"})
    assert request.applied_to(["old", "new"]) == Request(remove=("old",))
    assert request.applied_to(["other", "new"]) == Request()


@pytest.mark.parametrize(
    ("other", "reason"), [(TWO, "node2 must approve .* it is down"), (DENIED, r"not a member: node4 \(denied\)")]
)
async def test_a_change_is_refused_if_a_voter_cannot_approve(other: Party, reason: str) -> None:
    shared = contract(ONE, other)
    with pytest.raises(NodeError, match=reason):
        await plan_changes(
            Connections(nodes=FakePlatform(planned(spec_of(3))).open()),
            overview(node2="it is down"),
            Request(add=(THREE.key,)),
            [shared],
        )


@pytest.mark.parametrize(
    ("shared", "reason"),
    [
        (contract(ONE, THREE), None),
        (contract(THREE, mandatory=(THREE,)), None),
        (contract(ONE, THREE, mandatory=(THREE,)), "mandatory party"),
        (contract(ONE, THREE, DENIED), "node4 (denied) cannot approve"),
        (contract(TWO, THREE), "node2 cannot approve"),
    ],
)
def test_a_node_is_removed_only_if_the_other_parties_can_continue(shared: Contract, reason: str | None) -> None:
    found = Affected("node3", (shared,)).removal_obstacle(failed=["node2"])
    assert reason in found if reason else found is None


def test_contracts_without_another_party_are_announced_as_lost() -> None:
    shared, alone = contract(ONE, THREE), contract(THREE, number=2)
    notes: list[str] = []
    Affected("node3", (shared, alone)).announce("replace", notes.append)
    assert [(shared.address in note, alone.address in note, "loses" in note) for note in notes] == [
        (True, False, False),
        (False, True, True),
    ]
