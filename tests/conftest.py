"""Settings for all tests."""

from __future__ import annotations

import gc
import os
import signal

import pytest
from hypothesis import HealthCheck, settings

from ci_plan import function_of
from support import evidence, leftovers
from support.paths import ROOT

# No deadline: the time of an example depends more on the machine's load than on the code. Drawing one is not
# timed either, as in a new clone the first draw parses all our modules for their constants.
settings.register_profile("quorumkit", deadline=None, derandomize=True, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("quorumkit")

# A shell makes background jobs and their children ignore Ctrl-C, so tests of Ctrl-C would wait forever.
if signal.getsignal(signal.SIGINT) == signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_auto_num_workers() -> int:
    """Returns two workers for each processor, as most tests wait for half of their time."""
    return 2 * (os.cpu_count() or 1)


_WATCHER = pytest.StashKey[leftovers.Watcher]()


@pytest.hookimpl(wrapper=True)
def pytest_runtestloop(session: pytest.Session):
    """Starts the watcher that removes this run's nodes. Under xdist each worker has one, as it may die alone."""
    if not session.config.option.collectonly:
        session.config.stash[_WATCHER] = watcher = leftovers.Watcher()
        session.config.add_cleanup(watcher.finish)
    return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """Keeps the garbage collector from scanning the imported modules and thousands of tests again and again."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Marks the unit tests as costly that were the slowest in the last `.ci/run --write`."""
    slowest = set((ROOT / ".ci/costly.txt").read_text(encoding="utf-8").splitlines())
    for item in items:
        if function_of(item.nodeid) in slowest and not item.get_closest_marker("costly"):
            item.add_marker("costly")
            item.add_marker("measured_costly")


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    has_nodes = not item.nodeid.startswith("tests/unit/")
    # The fixture `tmp_path_factory` would be too late for a module's fixture that fails.
    temporary = item.config._tmp_path_factory.getbasetemp()
    evidence.current = evidence.Evidence(item.nodeid, temporary) if has_nodes else None
    if item.get_closest_marker("compose"):
        item.config.stash[_WATCHER].expect_containers(temporary)
    if item.get_closest_marker("cluster"):
        item.config.stash[_WATCHER].expect_pods()


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(call: pytest.CallInfo[None]):
    """Keeps the logs and statuses of a failed test's nodes. Its fixtures have not removed them yet."""
    report = yield
    if (kept := evidence.current) and report.failed and call.excinfo:
        kept.keep(call.excinfo.value)
        report.sections.append(("Logs and statuses of the nodes", "\n".join(map(str, kept.folders()))))
        evidence.current = None
    elif kept:
        kept.discard()
    return report
