"""The supervision of the link's process, with a script in place of the Go program."""

import os
import signal
import sys
from unittest.mock import Mock

import psutil
import pytest

from quorumkit.errors import EngineError
from quorumkit.node import link, process
from quorumkit.node.link import LinkProcess, LinkReport
from quorumkit.util.tasks import background_tasks
from support.waiting import until

SCRIPT = f"""#!{sys.executable} -S
import os, socket, sys
with open("pid", "w") as file:
    file.write(str(os.getpid()))
control = socket.socket(socket.AF_UNIX)
control.connect(sys.argv[2])
for line in control.makefile("rb"):
    control.sendall(line)
"""
"""Reports each configuration back, and is silent otherwise."""

PEERS = {"bank": {"connected": True, "reason": ""}, "port": {"connected": False, "reason": "refused"}}
CONFIG = {"peers": PEERS, "error": "", "seed": "the secret"}
REPORT = LinkReport("", frozenset({"bank"}), {"port": "refused"})


@pytest.fixture
def find(tmp_path):
    (program := tmp_path / "program").write_text(SCRIPT)
    program.chmod(0o755)
    return Mock(return_value=program)


@pytest.fixture
def supervised(find, tmp_path):
    return LinkProcess(find, tmp_path, Mock(), Mock())


def pid_in(directory):
    return int((directory / "pid").read_text())


async def test_link_runs_from_its_first_configuration_which_is_never_stored(supervised, tmp_path):
    async with background_tasks(supervised.run()):
        assert not supervised.is_in_use
        await supervised.configure(CONFIG)
        assert (supervised.is_in_use, supervised.report, supervised.failure) == (True, REPORT, None)
        first = supervised.report
        await supervised.configure({**CONFIG})
        assert supervised.report is first, "the same configuration is not sent again"
        await supervised.configure(CONFIG | {"error": "cannot listen"})
        assert supervised.failure == "cannot listen"
        assert not [path for path in tmp_path.rglob("*") if path.is_file() and "the secret" in path.read_text()]
        assert (tmp_path / ".link").stat().st_mode & 0o777 == 0o700
    assert not psutil.pid_exists(pid_in(tmp_path))


async def test_killed_link_gets_its_configuration_again(supervised, tmp_path, monkeypatch):
    monkeypatch.setattr(process, "ALONE_FIRST_RESTART_DELAY", 0.001)
    async with background_tasks(supervised.run()):
        await supervised.configure(CONFIG)
        first, pid = supervised.report, pid_in(tmp_path)
        os.kill(pid, signal.SIGKILL)
        await until(lambda: supervised.report is not first and supervised.report == REPORT and not supervised.failure)
        assert pid_in(tmp_path) != pid


async def test_silent_link_is_killed_and_has_no_connections(supervised, monkeypatch):
    monkeypatch.setattr(process, "ALONE_FIRST_RESTART_DELAY", 10)
    async with background_tasks(supervised.run()):
        await supervised.configure(CONFIG)
        monkeypatch.setattr(link, "SILENT_AFTER", 0.01)
        await supervised.configure(CONFIG | {"seed": "another"})
        await until(lambda: supervised.failure)
        assert supervised.failure == "the link is restarting (it has not answered for 0.01 s)"
        assert supervised.report == LinkReport()


async def test_link_says_why_it_cannot_start_until_it_is_installed(supervised, find, monkeypatch):
    monkeypatch.setattr(link, "_FIND_AGAIN", 0.01)
    find.side_effect = EngineError("the clients are not installed")
    async with background_tasks(supervised.run()):
        await supervised.configure(CONFIG)
        assert supervised.failure == "the link cannot start, as the clients are not installed"
        find.side_effect = None
        await until(lambda: supervised.report == REPORT)
