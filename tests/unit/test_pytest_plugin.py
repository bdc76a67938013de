"""The pytest plugin, in a separate pytest run and without clients."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

import quorumkit

pytest_plugins = ["pytester"]


class FakeNetwork:
    """See `Network`."""

    started: list[dict[str, Any]]
    ends: int
    restarts: int

    def __init__(self, **arguments: Any) -> None:
        self.started.append(arguments)
        self.nodes = [SimpleNamespace(name="node1", logs=lambda lines: f"the last {lines} lines")]

    def __enter__(self) -> FakeNetwork:
        return self

    def __exit__(self, *error: object) -> None:
        type(self).ends += 1

    def _restart_stopped(self) -> None:
        type(self).restarts += 1


@pytest.fixture
def network(monkeypatch: pytest.MonkeyPatch) -> type[FakeNetwork]:
    FakeNetwork.started, FakeNetwork.ends, FakeNetwork.restarts = [], 0, 0
    monkeypatch.setattr(quorumkit, "start_network", FakeNetwork, raising=False)
    return FakeNetwork


def run(pytester: pytest.Pytester, *arguments: str) -> pytest.RunResult:
    # Loaded by module name, because the installed package may predate the entry point.
    plugin = ("-p", "no:quorumkit", "-p", "quorumkit.pytest_plugin", "-p", "no:cacheprovider")
    return pytester.runpytest_inprocess(*plugin, "--strict-markers", *arguments, no_reraise_ctrlc=True)


def test_tests_share_a_network_whose_nodes_are_restarted(pytester: pytest.Pytester, network: type[FakeNetwork]) -> None:
    pytester.makepyfile("def test_1(quorum_network): pass\ndef test_2(quorum_network): pass\ndef test_3(): pass")
    run(pytester, "--quorum-nodes", "7").assert_outcomes(passed=3)
    assert network.started == [{"nodes": 7, "blocks_on_demand": True}]
    assert (network.ends, network.restarts) == (1, 1)


def test_marker_gives_tests_a_network_of_their_own(pytester: pytest.Pytester, network: type[FakeNetwork]) -> None:
    pytester.makepyfile(
        test_a="def test(quorum_network): pass",
        test_b="""
            import pytest
            pytestmark = pytest.mark.quorum_network(consensus="clique")
            def test_1(quorum_network): pass
            def test_2(quorum_network): pass
        """,
    )
    run(pytester).assert_outcomes(passed=3)
    assert network.started == [{"blocks_on_demand": True}, {"consensus": "clique", "blocks_on_demand": False}]
    assert network.ends == 2


def test_private_option_switches_private_transactions_on(pytester, network):
    pytester.makepyfile("def test(quorum_network): pass")
    run(pytester, "--quorum-private").assert_outcomes(passed=1)
    assert network.started == [{"private": True, "blocks_on_demand": True}]


def test_report_of_a_failed_test_has_the_logs_of_the_nodes(pytester, network):
    pytester.makepyfile("def test_1(quorum_network): assert False\ndef test_2(): assert False")
    result = run(pytester)
    result.assert_outcomes(failed=2)
    result.stdout.fnmatch_lines(["*Captured log of node1*", "the last 30 lines"], consecutive=True)
    assert result.stdout.str().count("Captured log of node1") == 1


def test_ctrl_c_stops_the_network(pytester: pytest.Pytester, network: type[FakeNetwork]) -> None:
    pytester.makepyfile("def test(quorum_network): raise KeyboardInterrupt")
    assert run(pytester).ret == pytest.ExitCode.INTERRUPTED
    assert network.ends == 1


def test_runs_without_the_fixture_start_nothing(pytester: pytest.Pytester, network: type[FakeNetwork]) -> None:
    pytester.makepyfile("def test(): pass")
    run(pytester).assert_outcomes(passed=1)
    assert network.started == []
