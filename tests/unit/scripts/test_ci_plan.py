"""The choice of tests for a run of CI."""

import re
from itertools import chain

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import ci_plan
from ci_plan import AREAS, CORE, LONGEST_SECONDS, RACE_TEST, Case, form_groups, plan_all, plan_commit, split
from support.paths import ROOT

FILES = ["network/test_backup.py", "network/test_a.py", "compose/test_b.py", "kubernetes/test_c.py", "unit/test_d.py"]

suites = st.lists(
    st.tuples(
        st.sampled_from(FILES),
        st.frozensets(st.sampled_from(["slow", "release", "compose", "kubernetes", "cluster"]), max_size=2),
        st.booleans(),
        st.booleans(),
        st.none() | st.integers(1, 400),
    ),
    max_size=30,
)


def cases_and_groups(rows):
    cases = [Case(f"tests/{file}::test_{number}", *rest) for number, (file, *rest, _) in enumerate(rows)]
    durations = {case.id: row[-1] for case, row in zip(cases, rows, strict=True) if row[-1]}
    return cases, form_groups(cases, durations)


def ids(groups):
    return [test for group in groups for test in group.tests]


@settings(max_examples=50)
@given(suites)
def test_all_has_every_test_once(rows):
    cases, groups = cases_and_groups(rows)
    assert sorted(ids(plan_all(groups).required)) == sorted(case.id for case in cases)


@settings(max_examples=50)
@given(suites, st.integers(0, 1000))
def test_each_run_has_the_core_and_the_rotation_comes_to_all_other_tests(rows, first):
    cases, groups = cases_and_groups(rows)
    runs = [set(ids(plan_commit(groups, [], first + turn).required)) for turn in range(len(groups) + 1)]

    assert {case.id for case in cases if case.kind == "core"} <= set.intersection(*runs)
    for group in groups:
        is_too_long = group.kind == "slow" and group.seconds > LONGEST_SECONDS
        assert set(group.tests) <= set.union(*runs) or group.kind in ("make", "release") or is_too_long


def test_tests_that_share_a_network_stay_together_and_in_order():
    shared = [Case(f"tests/network/test_a.py::test_{name}", shares_fixture=True) for name in "zyx"]
    alone = [Case(f"tests/network/test_a.py::test_{name}") for name in "abc"]
    groups = form_groups([*shared[:2], *alone, shared[2]], {case.id: 50 for case in shared + alone})
    assert [[test[-1] for test in group.tests] for group in groups] == [["z", "y", "x"], ["a", "b"], ["c"]]


def test_shares_have_about_the_same_length_in_any_order():
    cases = [Case(f"tests/network/test_{number}.py::test") for number in range(120)]
    groups = form_groups(cases, {case.id: 3 + 37 * place % 200 for place, case in enumerate(cases)})
    shares = split(groups, 300)
    assert shares == split(groups[::-1], 300)
    assert max(sum(group.seconds for group in share) for share in shares) < 1.25 * 300


def test_changed_tests_come_first_and_then_the_changed_areas_in_turn(monkeypatch):
    monkeypatch.setattr(ci_plan, "rotation", lambda groups, turn: [])
    files = ["compose/test_a.py", "compose/test_b.py", "network/tm/test_c.py", "network/test_d.py", "network/test_e.py"]
    races = [f"{RACE_TEST}[rpc/internal/{name}]" for name in ("link-1", "geth-1", "geth-2")]
    cases = [Case(test) for test in (*(f"tests/{file}::test" for file in files), *races)]
    groups = form_groups(cases, dict.fromkeys(races, 1))
    changed = [
        "src/quorumkit/platforms/compose/render.py",
        "src/quorumkit/tm/server.py",
        "rpc/internal/geth/client_test.go",
        "tests/network/test_e.py",
    ]

    def chosen(turn):
        return ids(plan_commit(groups, changed, turn).optional)

    a, b, c, _, e, _, first, second = (case.id for case in cases)
    assert chosen(0) == [e, a, c, first, b, second]
    assert chosen(1) == [e, b, c, second, a, first]


@pytest.mark.parametrize("pattern", sorted({*chain(*CORE.values(), *AREAS.values())}))
def test_core_and_areas_name_tests_that_exist(pattern, tests):
    assert any(ci_plan._matches(test, [pattern]) for test in tests)


def test_areas_and_the_test_for_races_exist():
    assert [area for area in AREAS if not any(ROOT.glob(area))] == []
    file, name = RACE_TEST.split("::")
    assert f"def {name}(" in (ROOT / file).read_text()


@pytest.fixture(scope="module")
def tests():
    files = (path for path in ROOT.glob("tests/**/test_*.py") if not path.is_relative_to(ROOT / "tests/unit"))
    names = re.compile(r"def (test_\w+)")
    return [f"{path.relative_to(ROOT)}::{name}" for path in files for name in names.findall(path.read_text())]
