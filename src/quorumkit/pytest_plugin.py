"""pytest plugin: the fixture `quorum_network`. See docs/how-to/test-your-application.md.

pytest loads this module in every run, so it imports Quorumkit only when a test uses the fixture.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from quorumkit.api import Network


OPTIONS = {
    "nodes": (int, "Number of validators. Default: 4."),
    "accounts": (int, "Number of accounts that have ether. Default: 10."),
    "engine": (str, "Client, by its name in `engine.kind` of quorumkit.yaml."),
    "consensus": (str, "Consensus, such as clique. Default: bft, with blocks on demand."),
    "period": (int, "Seconds between blocks, in place of blocks on demand."),
}
"""Arguments of `start_network` that the command line can set, as `--quorum-NAME`."""

_PERIODIC = {"engine", "consensus", "period"}
"""Arguments that turn off the default, blocks on demand."""

_LOG_LINES = 30
"""Lines of each node's log in the report of a failed test."""

_network = pytest.StashKey["Network"]()
_same: dict[str, Any] = {}
"""Arguments of markers. pytest 8 reuses the fixture only if they are the same object."""


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("quorumkit", "Ethereum network of the fixture quorum_network")
    for name, (kind, text) in OPTIONS.items():
        group.addoption(f"--quorum-{name}", type=kind, help=text)
    group.addoption("--quorum-private", action="store_true", default=None, help="Support private transactions.")


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line(
        "markers", "quorum_network(**arguments): start the fixture's network with these arguments of start_network."
    )


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    marker = metafunc.definition.get_closest_marker("quorum_network")
    if marker and "quorum_network" in metafunc.fixturenames:
        name = "-".join(f"{name}={value}" for name, value in sorted(marker.kwargs.items()))
        arguments = _same.setdefault(name, tuple(sorted(marker.kwargs.items())))
        metafunc.parametrize("quorum_network", [arguments], indirect=True, ids=[name])


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Starts nodes again that an earlier test left stopped."""
    network = item.session.stash.get(_network, None)
    if network and "quorum_network" in getattr(item, "fixturenames", ()):
        network._restart_stopped()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Adds the end of each node's log to the report of a failed test."""
    report = yield
    network = item.session.stash.get(_network, None)
    if report.failed and network and "quorum_network" in getattr(item, "fixturenames", ()):
        from quorumkit.errors import QuorumkitError

        for node in network.nodes:
            try:
                text = node.logs(_LOG_LINES)
            except QuorumkitError as error:
                text = str(error)
            report.sections.append((f"Captured log of {node.name}", text))
    return report


@pytest.fixture(scope="session")
def quorum_network(request: pytest.FixtureRequest) -> Iterator[Network]:
    """Running network that all tests share. Nodes that a test stops run again in the next test."""
    from quorumkit import start_network

    given = {name: request.config.getoption(f"quorum_{name}") for name in (*OPTIONS, "private")}
    arguments: dict[str, Any] = {name: value for name, value in given.items() if value is not None}
    arguments |= dict(getattr(request, "param", ()))
    arguments = {"blocks_on_demand": not _PERIODIC & arguments.keys(), **arguments}
    with start_network(**arguments) as network:
        request.session.stash[_network] = network
        yield network
        del request.session.stash[_network]
