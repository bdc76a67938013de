"""Decides which tests a run of CI has, besides those of `make test` and `make test-costly`. Does no I/O.

Each run has the core, and the shares of the rotation that belong to its commit. The time that is left goes to the tests
of the changed areas. `.ci/run all` has every test.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from itertools import chain, zip_longest
from typing import Literal

CORE = {
    "the README": ["network/test_readme.py", "compose/test_readme_compose.py", "kubernetes/test_readme_helm.py"],
    "the newest Python": ["checkout/test_newest_python.py"],
    "a failed node": ["network/scenarios/test_default_consensus.py::test_network_survives_*"],
    "a backup": ["network/test_backup.py"],
    "private contracts": ["network/test_private_finality.py::test_restored_*", "network/test_private_rules.py"],
    "every stored format": [
        "network/test_recorded_ledgers.py",
        "network/test_old_networks.py",
        "network/test_earlier_private.py",
    ],
}
"""Files and tests in tests/ that each run has, except for slow tests. Each run also tests the chart's templates."""
_EXHAUSTIVE = ["kubernetes/test_every_*"]
"""Tests of the templates that are left to the rotation and to changes of the chart, as they take most of the time."""

AREAS = {
    "charts/*": ["kubernetes/*"],
    "images/*": ["compose/test_image.py", "compose/test_new_image.py"],
    "examples/*": ["*/test_front_door.py", "*/test_settlement.py"],
    "docs/tutorial.md": ["*/test_front_door.py", "*/test_tutorial_*", "*/test_macos.py"],
    "docs/how-to/second-node.md": ["*/test_second_node.py"],
    "docs/how-to/sign-in-an-hsm.md": ["*/test_device_*"],
    "docs/how-to/start-at-boot.md": ["*/test_systemd.py"],
    "docs/how-to/*": ["*/test_organisations_guide.py", "*/test_application_tests.py"],
    "rpc/internal/auth/*": ["*/test_api_keys.py"],
    "rpc/internal/geth/*": ["*/test_first_scripts.py"],
    "rpc/internal/history/*": ["*/test_migrate_history.py"],
    "rpc/internal/link/*": ["*/test_link.py"],
    "rpc/internal/outbox/*": ["*/test_sending*", "*/test_acknowledged_*", "*/test_waiting_transaction.py"],
    "rpc/internal/queue/*": ["*/test_private_queue.py", "*/test_private_url.py", "*/test_markers.py"],
    "rpc/internal/privateapi/ready.go": ["*/test_second_node.py"],
    "rpc/internal/privateapi/*": ["*/test_two_urls.py"],
    "rpc/internal/private*": ["*/test_private_*", "*/test_markers.py", "*/test_chain_views.py", "*/test_settlement.py"],
    "rpc/*": ["*/test_rpc_*", "*/test_logs_and_receipts.py"],
    "src/quorumkit/backup/*": ["*backup*"],
    "src/quorumkit/dashboard/*": ["*/test_dashboard*"],
    "src/quorumkit/duties/*": ["*/test_duties.py", "*/test_damage.py", "*/test_problems.py"],
    "src/quorumkit/engines/bft/device/*": ["*/test_device_*"],
    "src/quorumkit/engines/bft/rejoining.py": ["*/test_second_node.py"],
    "src/quorumkit/engines/bft/*": ["*/test_bft_*", "*/test_default_network.py", "*/test_client_*"],
    "src/quorumkit/engines/clique/*": ["*/test_clique_*", "*/test_running_network.py"],
    "src/quorumkit/ethereum/solidity/*": ["*/test_first_scripts.py"],
    "src/quorumkit/membership/*": ["network/test_exchange.py", "network/test_member*", "*/test_life.py"],
    "src/quorumkit/migration/*": ["*/test_migrate*"],
    "src/quorumkit/platforms/systemd.py": ["*/test_systemd.py"],
    "src/quorumkit/util/key_services/*": ["*/test_device_*", "*/test_sealed_keys.py"],
    "src/quorumkit/node/*": ["network/test_failures.py", "*/test_interrupted.py", "network/test_lifecycle.py"],
    "src/quorumkit/operations/governance/*": ["*/test_votes.py", "*/test_deciding.py", "*/test_rules*"],
    "src/quorumkit/operations/keys/*": ["*/test_rotation.py", "*/test_sealed_*"],
    "src/quorumkit/operations/lifecycle/*": ["network/test_lifecycle.py", "*/test_interrupted.py"],
    "src/quorumkit/operations/membership/*": ["network/test_member*", "*/test_adding_nodes.py", "*/test_life.py"],
    "src/quorumkit/platforms/compose/*": ["compose/*"],
    "src/quorumkit/platforms/container_engine.py": ["compose/test_rootless.py"],
    "src/quorumkit/platforms/kubernetes/*": ["kubernetes/*"],
    "src/quorumkit/tm/*": ["network/tm/*", "*/test_private_transactions.py"],
    "src/quorumkit/util/*": ["*/test_macos.py"],
}
"""The files in tests/ that a change concerns, by the pattern of the changed file."""

RACE_TEST = "tests/checkout/test_go_races.py::test_package_has_no_data_race"
"""It has cases for each Go package, so a change in rpc/ needs no row in `AREAS` for it."""

SHARE_SECONDS = {"usual": 240, "slow": 150}
"""Size of a share of the rotation. Each run has one of each kind, and the usual tests come round more often."""
LONGEST_SECONDS = 300
"""Only `.ci/run all` has groups of slow tests that take longer."""

_GROUP_SECONDS = 100
"""Independent tests of a file run in one pytest up to this time, as each pytest takes seconds to start."""
_GUESS_ALONE, _GUESS_IN_GROUP, _GUESS_TEMPLATE = 45, 5, 1
"""Seconds for a test that was never measured: with a network of its own, with that of an earlier test, and with Helm
alone."""

COSTLY_SHARE = 0.15
"""Share of the unit tests' functions that `make test` leaves out for their duration. Unlike a limit in seconds, it
selects about the same tests on any machine."""

Kind = Literal["make", "core", "usual", "slow", "release"]


@dataclass(frozen=True)
class Case:
    """A test, as pytest has collected it."""

    id: str
    markers: frozenset[str] = frozenset()
    shares_fixture: bool = False
    """Whether it uses a fixture of its module, which is usually a network."""
    will_skip: bool = False
    """Such a test takes no time, whatever was measured on a machine that had its program."""

    @property
    def file(self) -> str:
        return file_of(self.id)

    @property
    def is_of_templates(self) -> bool:
        return "kubernetes" in self.markers and "cluster" not in self.markers

    @property
    def kind(self) -> Kind:
        """`make` stands for the tests that `make test` and `make test-costly` must run."""
        if "release" in self.markers:
            return "release"
        if "slow" in self.markers:
            return "slow"
        if self.file.startswith("tests/unit/") or "smoke" in self.markers:
            return "make"
        if self.is_of_templates and not _matches(self.id, _EXHAUSTIVE):
            return "core"
        return "core" if _matches(self.id, chain(*CORE.values())) else "usual"


@dataclass(frozen=True, order=True)
class Group:
    """Tests of one file that run in one pytest, and in this order."""

    tests: tuple[str, ...]
    seconds: float
    kind: Kind
    uses_images: bool = False
    """Such groups take turns, as they build and remove the same images."""

    @property
    def file(self) -> str:
        return file_of(self.tests[0])

    @property
    def weight(self) -> int:
        """Number of workers that the group occupies. Pods have the largest networks, and keep the cluster busy too."""
        return 2 if self.uses_images and self.file.startswith("tests/kubernetes/") else 1


@dataclass(frozen=True)
class Plan:
    """The groups of one run, in the order in which they start."""

    required: list[Group]
    optional: list[Group]
    """Each of these starts only if it can end in time."""


def file_of(test: str) -> str:
    return test.partition("::")[0]


def function_of(test: str) -> str:
    return test.partition("[")[0]


def slowest_functions(durations: Mapping[str, float]) -> list[str]:
    """Returns the test functions that take longest with all their cases."""
    seconds: Counter[str] = Counter()
    for test, each in durations.items():
        seconds[function_of(test)] += each
    return sorted(function for function, _ in seconds.most_common(int(COSTLY_SHARE * len(seconds))))


def _matches(test: str, patterns: Iterable[str]) -> bool:
    """Returns whether a pattern names the test, or its file."""
    return any(fnmatchcase(test if "::" in each else file_of(test), f"tests/{each}") for each in patterns)


def form_groups(cases: Sequence[Case], durations: Mapping[str, float]) -> list[Group]:
    """Keeps the tests of a file together that share a fixture, and joins its other tests into short groups."""
    rows: dict[tuple[str, Kind, bool, bool], list[Case]] = {}
    for case in cases:
        uses_images = bool(case.markers & {"compose", "cluster"})
        rows.setdefault((case.file, case.kind, case.shares_fixture, uses_images), []).append(case)
    groups = []
    for (_, kind, shares_fixture, uses_images), row in rows.items():
        tests: list[str] = []
        total = 0.0
        for case in row:
            guess = _GUESS_IN_GROUP if shares_fixture and tests else _GUESS_ALONE
            seconds = (
                0 if case.will_skip else durations.get(case.id, _GUESS_TEMPLATE if case.is_of_templates else guess)
            )
            # A change chooses single cases of the test for races.
            is_full = total + seconds > _GROUP_SECONDS or case.id.startswith(RACE_TEST)
            if tests and is_full and not shares_fixture:
                groups.append(Group(tuple(tests), total, kind, uses_images))
                tests, total = [], 0.0
            tests.append(case.id)
            total += seconds
        groups.append(Group(tuple(tests), total, kind, uses_images))
    return groups


def can_rotate(group: Group) -> bool:
    return group.kind == "usual" or (group.kind == "slow" and group.seconds <= LONGEST_SECONDS)


def split(groups: Sequence[Group], seconds: float) -> list[list[Group]]:
    """Returns shares of about that many seconds. The longest group that is left goes to the shortest share."""
    shares: list[list[Group]] = [[] for _ in range(math.ceil(sum(each.seconds for each in groups) / seconds) or 1)]
    for group in sorted(groups, key=lambda each: (-each.seconds, each)):
        min(shares, key=lambda share: sum(each.seconds for each in share)).append(group)
    return [share for share in shares if share]


def rotation(groups: Sequence[Group], turn: int) -> list[Group]:
    """Returns the shares for a turn, which is the number of commits. So a commit always has the same ones."""
    chosen = []
    for kind, seconds in SHARE_SECONDS.items():
        if shares := split([each for each in groups if each.kind == kind and can_rotate(each)], seconds):
            chosen += shares[turn % len(shares)]
    return chosen


def concerned(groups: Sequence[Group], changed: Sequence[str], turn: int) -> list[Group]:
    """Returns the groups of the changed test files, and then those of the changed areas, which take turns.

    `changed` has the newest change first. An area begins with its usual tests, and with another one at each turn, as
    the time seldom suffices for all.
    """
    groups = sorted(filter(can_rotate, groups))
    areas: dict[str, list[Group]] = {}
    for path in changed:
        if path.startswith("rpc/") and path.endswith(".go"):
            part = f"{RACE_TEST}[{path.rpartition('/')[0]}-"
            areas[part] = _in_turn([each for each in groups if each.tests[0].startswith(part)], turn)
        for area, patterns in AREAS.items():
            if area not in areas and fnmatchcase(path, area) and not path.endswith("_test.go"):
                areas[area] = _in_turn([each for each in groups if _matches(each.file, patterns)], turn)
    of_files = [[each for each in groups if each.file == path] for path in changed]
    return [*dict.fromkeys(filter(None, chain(*zip_longest(*of_files), *zip_longest(*areas.values()))))]


def _in_turn(groups: list[Group], turn: int) -> list[Group]:
    first = turn % (len(groups) or 1)
    return sorted(groups[first:] + groups[:first], key=lambda each: each.kind == "slow")


def plan_all(groups: Sequence[Group]) -> Plan:
    """Containers and pods start first, as they take turns, and then the longest groups, so that none runs alone at
    the end."""
    return Plan(sorted(groups, key=lambda each: (not each.uses_images, -each.seconds, each)), [])


def plan_commit(groups: Sequence[Group], changed: Sequence[str], turn: int) -> Plan:
    required = plan_all([*(each for each in groups if each.kind == "core"), *rotation(groups, turn)]).required
    return Plan(required, [each for each in concerned(groups, changed, turn) if each not in required])
