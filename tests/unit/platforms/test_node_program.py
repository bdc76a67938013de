"""Start of a node program and calls to it, with a script in place of the program."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest
from filelock import FileLock

from quorumkit.errors import NodeError, NotRunningError, RpcError
from quorumkit.node.control import SOCKET_NAME, ControlServer
from quorumkit.platforms import node_program
from quorumkit.platforms.node_program import NodeProgram
from support.waiting import poll

Script = Callable[[str], None]


@pytest.fixture
def program(tmp_path: Path) -> NodeProgram:
    (tmp_path / ".state").mkdir()
    return NodeProgram(tmp_path / ".state", [tmp_path / "node1"], network=tmp_path)


@pytest.fixture
def script(programs: Callable[[str, str], None], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Script:
    """Returns a function that sets the script which runs in place of Python."""
    monkeypatch.setattr(sys, "executable", str(tmp_path / "python"))
    return lambda text: programs("python", text)


def test_start_returns_when_the_program_is_ready(program: NodeProgram, script: Script, tmp_path: Path) -> None:
    script('echo "$*"; until [ "$1" = --ready-descriptor ]; do shift; done; echo ready >"/proc/self/fd/$2"')
    program.spawn(["--logs", "logs"])
    arguments = poll(program.log_path.read_text, "the arguments", timeout=60, pause=0.01)
    assert f"node run --state {program.state} " in arguments
    assert arguments.endswith(f" --logs logs {tmp_path}/node1\n")


def test_failed_start_gives_the_error_of_this_start_and_its_hint(program: NodeProgram, script: Script) -> None:
    program.log_path.write_text("error: of an earlier start\n")
    script("echo 'error: port 9545 is in use'; echo '  try: set ports.health'; exit 1")
    with pytest.raises(NodeError, match=r"did not start: port 9545 is in use$") as failed:
        program.spawn([])
    assert failed.value.hint == "set ports.health"


def test_silent_failure_gives_the_exit_code_and_the_log(program: NodeProgram, script: Script) -> None:
    script("exit 7")
    with pytest.raises(NodeError, match="did not start: exit code 7") as failed:
        program.spawn([])
    assert failed.value.hint == f"see {program.log_path}"


def test_second_start_is_refused_while_the_first_lasts(program: NodeProgram, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(node_program, "CONTROL_TIMEOUT", 0.01)
    refusal = pytest.raises(NodeError, match="another command is starting or stopping")
    with FileLock(program.state / "start.lock"), refusal, program.starting_or_stopping():
        pass


async def test_program_that_is_starting_is_waited_for_only_on_request(
    program: NodeProgram, monkeypatch: pytest.MonkeyPatch
) -> None:
    with pytest.raises(NotRunningError):
        await program.connect(wait_for_start=True)
    monkeypatch.setattr(program, "process", object)
    with pytest.raises(RpcError, match="not reachable"):
        await program.call("node_status")
    connecting = asyncio.create_task(program.connect(wait_for_start=True))
    await asyncio.sleep(0)
    server = ControlServer(program.state / SOCKET_NAME, {"node_status": list}, asyncio.Event)
    await server.listen()
    async with await connecting as control:
        assert await control.call("node_status") == await program.call("node_status") == []
    await server.close()


def test_program_that_a_killed_command_has_started_is_waited_for(program: NodeProgram, script: Script) -> None:
    script(f"echo started; /bin/sleep 0.3; : >{program.state / SOCKET_NAME}; read line")
    command = [sys.executable, "node", "run", "--state"]
    with program.log_path.open("w") as log, subprocess.Popen(command, stdin=subprocess.PIPE, stdout=log) as abandoned:
        poll(program.log_path.read_text, "its start", timeout=60, pause=0.01)
        with program.starting_or_stopping():
            assert program.process().pid == abandoned.pid


def test_last_error_is_that_of_a_program_that_is_still_exiting(tmp_path):
    program = NodeProgram(tmp_path, [], network=tmp_path)
    program.log_path.write_text("error: an earlier one\n")
    script = "import sys, time; print(file=sys.stderr, flush=True); time.sleep(0.2); print('error: the key is missing')"
    command = [sys.executable, "-c", script, "node", "run", "--state"]
    with program.log_path.open("ab") as log, subprocess.Popen(command, stdout=log, stderr=subprocess.PIPE) as process:
        process.stderr.readline()
        assert program.process() is None
        assert program.last_error() == "the key is missing"
