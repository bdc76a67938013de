"""The table of problems is complete, and all outputs follow it."""

import ast
import importlib
import re
from pathlib import Path

import pytest

import quorumkit
from quorumkit.dashboard.health import summarize_health
from quorumkit.model.health import problems_of
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.problems import KINDS, Problem

PACKAGE = Path(quorumkit.__file__).parent


def codes_in(path):
    """Yields the codes of the problems that a module creates."""
    if not re.search(r"\bProblem\(", source := path.read_text()):
        return
    module = importlib.import_module(".".join(path.relative_to(PACKAGE.parent).with_suffix("").parts))
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Call(func=ast.Name(id="Problem"), args=[ast.Constant(value=code), *_]):
                yield code
            case ast.Call(func=ast.Name(id="Problem"), args=[ast.Name(id=name), *_]):
                yield getattr(module, name)


def test_table_has_exactly_the_codes_that_nodes_report():
    assert {code for path in PACKAGE.rglob("*.py") for code in codes_in(path)} == set(KINDS)


def test_hiding_always_leaves_an_error():
    causes = [KINDS[code] for kind in KINDS.values() for code in kind.hidden_by]
    assert not any(cause.warning or cause.hidden_by for cause in causes)


def test_every_error_raises_an_alert():
    rules = (PACKAGE / "platforms/chart/monitoring/rules.yaml").read_text()
    [left_out], named = re.findall(r'code!~"(.+?)"', rules), "|".join(re.findall(r'code=~?"(.+?)"', rules))
    errors = [code for code, kind in KINDS.items() if not kind.warning]
    without = {code for code in errors if re.fullmatch(left_out, code) and not re.fullmatch(named, code)}
    assert without <= {"not_ready", "certificate"}  # their alerts read metrics of their own


def test_code_of_a_later_release_keeps_its_severity():
    reported = [{"code": "new", "text": "", "remedy": "", "warning": warning} for warning in (True, False)]
    status = NodeStatus.from_json({"name": "node1", "state": "running", "problems": reported})
    assert [problem.warning for problem in problems_of(status)] == [True, False]


@pytest.mark.parametrize("unseen", [0, 3])
def test_dashboard_does_not_claim_blocks_without_a_quorum(unseen):
    problem = Problem("no_quorum", "2 of 4 validators can vote, but blocks need 3", "")
    statuses = [NodeStatus(f"node{n}", n, "validator", "running", problems=[problem]) for n in range(1, 5 - unseen)]
    summary = summarize_health("bft", statuses, unseen)
    assert (summary.level, summary.detail) == ("bad", f"{problem.text}.")


def test_refused_keys_stand_for_the_groups_that_they_pause():
    held = Problem("group_held", "the group of bank and insurer is paused", "see `quorumkit votes`")
    status = NodeStatus("node1", state="running", problems=[held])
    assert problems_of(status) == [held]
    status.problems.append(refusal := Problem("keys_outdated", "the other members refuse its keys", ""))
    assert problems_of(status) == [refusal]
