"""One cause gives one message, and hiding its effects makes nothing green."""

from __future__ import annotations

from quorumkit.model.health import causes_in, problems_in
from quorumkit.model.node_status import COMPARISON_PROBLEM, NodeStatus
from quorumkit.model.problems import Problem
from quorumkit.operations.checks.check import peers_missing, violations_in

LINK = Problem("link_down", "its link cannot connect to bank (unknown authority)", "compare both networks", "bank")
EFFECTS = [
    Problem("validator_absent", "the validator bank is not connected", "its ports must be open", "bank"),
    Problem("no_quorum", "1 of 2 validators can vote, but blocks need 2", "ask for an invitation"),
]


def insurer(*problems, state="waiting"):
    aliases, figures = {"node1": "bank", "node2": "insurer"}, {"waits_for": "node1 has to propose a block"}
    status = NodeStatus("node2", 2, "validator", state, peers=0, expected_peers=1, aliases=aliases, figures=figures)
    status.problems = [*problems]
    return [status]


def codes(found):
    return [problem.code for _, problem in found]


def test_refused_certificate_is_one_error():
    refused = Problem("refused", "bank refuses its certificate", "add the issuers", "bank")
    statuses = insurer(*EFFECTS, LINK, refused)
    statuses[0].figures[COMPARISON_PROBLEM] = "bank (no link to bank)"
    assert len(problems_in(statuses)) == 7
    [violation] = [*peers_missing(statuses), *violations_in(statuses, whole=False)]
    assert violation.text == "insurer: bank refuses its certificate, so it sees no new blocks: add the issuers"


def test_cause_without_effects_stays_a_warning():
    assert [problem.warning for _, problem in causes_in(insurer(LINK)) if problem.code == "link_down"] == [True]


def test_problems_with_another_cause_stay_and_come_after_it():
    other = Problem("validator_absent", "the validator bank is denied, but still has a seat", "", "bank")
    assert codes(causes_in(insurer(other, *EFFECTS, LINK))) == [
        "link_down",
        "not_ready",
        "slow_block",
        "validator_absent",
        "no_quorum",
    ]
    assert codes(causes_in(insurer(*EFFECTS, LINK, state="restarting"))) == ["link_down", "not_ready"]


def test_problems_name_members():
    assert "bank has to propose a block" in [problem.text for _, problem in problems_in(insurer())]
