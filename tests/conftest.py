"""Settings for all tests."""

from __future__ import annotations

import gc
import os
import signal

import pytest
from hypothesis import settings
from xdist.scheduler import LoadFileScheduling

from support import evidence

# No deadline: the time of an example depends more on the machine's load than on the code.
settings.register_profile("quorumkit", deadline=None, derandomize=True)
settings.load_profile("quorumkit")

# A shell makes background jobs and their children ignore Ctrl-C, so tests of Ctrl-C would wait forever.
if signal.getsignal(signal.SIGINT) == signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_auto_num_workers() -> int:
    """Returns two workers for each processor, as most tests wait for half of their time."""
    return 2 * (os.cpu_count() or 1)


class _ContainersInOneWorker(LoadFileScheduling):
    def _split_scope(self, nodeid):
        return "containers" if nodeid.startswith("tests/compose/") else super()._split_scope(nodeid)


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config, log):
    """With `--dist loadfile`, the tests of containers count as one file, because they share images."""
    return _ContainersInOneWorker(config, log) if config.getoption("dist") == "loadfile" else None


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
def pytest_runtest_setup(item: pytest.Item) -> None:
    has_nodes = not item.nodeid.startswith("tests/unit/")
    # The fixture `tmp_path_factory` would be too late for a module's fixture that fails.
    temporary = item.config._tmp_path_factory.getbasetemp()
    evidence.current = evidence.Evidence(item.nodeid, temporary) if has_nodes else None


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
