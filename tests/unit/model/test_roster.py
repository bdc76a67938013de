"""The roster, and who can vote."""

from __future__ import annotations

import random
from dataclasses import replace

import pytest

from quorumkit.engines.base import ChainComparison
from quorumkit.engines.bft.governance.open_votes import waits_for
from quorumkit.engines.bft.light.peer_chains import chain_problems
from quorumkit.engines.node_files import record_of
from quorumkit.model.consensus import consensus_of
from quorumkit.model.members import Member
from quorumkit.model.node_keys import PublicIdentity
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.problems import ProblemList
from quorumkit.model.roster import Attendance, ChainReading, Silence, derive_roster
from quorumkit.node.roster import LiveRoster
from support.samples import planned, spec_of


def identity(number: int) -> PublicIdentity:
    return PublicIdentity(f"{number:0128x}", f"0x{number:040x}", further_keys={"validator": f"{number:064x}"})


def seats(*numbers: int) -> dict[str, str]:
    return {identity(number).account: identity(number).further_keys["validator"] for number in numbers}


NAMES = ("bank", "insurer", "port", "customs")
MEMBERS = [Member(number, identity(number), name, own=number == 1) for number, name in enumerate(NAMES, start=1)]
REPLACED = [*MEMBERS[:3], replace(MEMBERS[3], identity=identity(9), former=(identity(4),))]
ALL = ChainReading(seats(1, 2, 3, 4))


@pytest.mark.parametrize(
    ("members", "chain", "seen", "expected"),
    [
        (MEMBERS, ALL, {}, []),
        (MEMBERS, ALL, {"silent": ["node1"]}, ["it has signed none"]),
        (MEMBERS, ALL, {"silent": ["node2"]}, ["the validator insurer is connected, but has signed none"]),
        (MEMBERS, ALL, {"unconnected": ["node2"]}, ["the validator insurer is not connected"]),
        (MEMBERS, ALL, {"outdated": ["node3"]}, ["the validator port runs with keys that it has replaced"]),
        (MEMBERS, ChainReading(seats(1, 2, 3)), {"unconnected": ["node4"]}, ["customs is not connected"]),
        (MEMBERS, replace(ALL, expelled=frozenset({2})), {}, ["the validator insurer is expelled, but still has a"]),
        (REPLACED, ALL, {}, ["the validator customs has its seat under a key that its node does not have"]),
        (MEMBERS[:3], ALL, {}, [f"the validator {identity(4).account} belongs to no node"]),
        (MEMBERS, ChainReading(ALL.seats | {identity(1).account: "ff"}), {}, ["its validator key is not the one"]),
        (
            MEMBERS,
            ALL,
            {"unconnected": ["node2", "node3"]},
            ["the validator insurer", "the validator port", "2 of 4 validators can vote, but blocks need 3"],
        ),
    ],
)
def test_each_seat_that_cannot_vote_is_a_problem(members, chain, seen, expected) -> None:
    found = Attendance(derive_roster(members, chain, consensus_of("bft").quorum), **seen).problems
    assert len(found) == len(expected), found
    assert all(each.text.startswith(text) and each.remedy for each, text in zip(found, expected, strict=True)), found


def test_order_of_events_does_not_change_the_roster() -> None:
    network = planned(spec_of(4, consensus={"kind": "bft"}))
    events = [
        lambda roster: roster.see_record(record_of(network, network.node(1))),
        lambda roster: roster.see_members(shuffler.sample(REPLACED, 4), {5}),
        lambda roster: roster.see_seats(dict(shuffler.sample([*seats(1, 2, 3, 4, 5).items()], 5))),
        lambda roster: roster.see_expelled({3}),
        lambda roster: roster.see_connected({"node2", "node4"}),
        lambda roster: roster.see_outdated({"node2"}),
    ]
    results = set()
    for seed in range(100):
        shuffler, status, problems = random.Random(seed), NodeStatus("node1"), ProblemList()
        roster = LiveRoster(status, problems)
        for event in shuffler.sample(events, len(events)):
            event(roster)
        results.add(repr((roster.current.members, roster.current.seats, problems.all, status.absent_validators)))
        assert (status.quorum, len(status.absent_validators)) == (4, 4)
    assert len(results) == 1


def test_one_member_cannot_make_a_node_call_itself_behind() -> None:
    def codes(ahead, **different):
        return [each.code for each in chain_problems(ChainComparison(9, different=different), ahead, {})]

    assert codes({"node2": 10**6, "node3": 0}) == []
    assert codes({"node2": 50, "node3": 49, "node4": 0}) == ["behind"]
    assert codes({}, node2=7) == ["fork"]


def test_decision_waits_until_it_has_a_vote_or_is_declined() -> None:
    motions = {("add-", "port"): {"bank"}, ("gas-limit-5", "5"): {"bank", "insurer"}}
    assert not waits_for("bank", motions, [])
    assert waits_for("insurer", motions, ["gas-limit-5", "add-admin-port"])
    assert not waits_for("insurer", motions, ["add-port"])
    assert waits_for("insurer", motions | {("add-", "customs"): {"bank"}}, ["add-port"])


@pytest.mark.parametrize(("seconds", "heights"), [(60, 12), (0.5, 41)])
def test_validator_is_silent_after_three_turns_and_some_time_until_it_signs(seconds, heights):
    silence = Silence()
    for height in range(heights):
        assert not silence.names
        slowest = ["node3"] if height % 4 else []  # its votes come too late, but it proposes
        silence.see_height(["node2", *slowest], seats=4, now=height * seconds)
    assert silence.names == {"node2"}
    silence.see_height([], seats=4, now=heights * seconds)
    assert not silence.names
