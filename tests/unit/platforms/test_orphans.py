"""The orphans of a killed node program are found and stopped, and no other process is."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from quorumkit.engines.process_spec import MARK
from quorumkit.node.control import INFO_NAME
from quorumkit.platforms import node_program
from quorumkit.platforms.node_program import NodeProgram, NodePrograms
from support.idle_processes import idle_process


@pytest.fixture
def node(tmp_path: Path) -> Path:
    """The directory of a node whose program was killed."""
    directory = tmp_path / "nodes/node1"
    directory.mkdir(parents=True)
    (tmp_path / INFO_NAME).write_text(json.dumps({"pid": 2**22 + 1, "created": 0.0}))
    return directory


@pytest.fixture
def processes(node: Path) -> Iterator[dict[str, subprocess.Popen[bytes]]]:
    """Processes by role. All but the last run in the node's directory."""

    def start(*words: str, mark: str = "", cwd: Path = node) -> subprocess.Popen[bytes]:
        environment = os.environ | ({MARK: mark} if mark else {})
        return stack.enter_context(idle_process(*words, cwd=cwd, env=environment))

    with ExitStack() as stack:
        yield {
            "of a group": start(mark="bridge"),
            "of an earlier version": start("--datadir", "data"),
            "somebody's": start(),
            "another network's": start("--datadir", "data", cwd=node.parent, mark="geth"),
        }


def test_orphans_of_the_nodes_are_stopped(node: Path, processes: dict[str, subprocess.Popen[bytes]]) -> None:
    program = NodeProgram(node.parent.parent, [node], network=node.parent.parent)
    found = {process.pid for process in program.orphans()}
    assert found == {processes[what].pid for what in ("of a group", "of an earlier version")}
    assert program.end_orphans() == 2
    assert {what for what, process in processes.items() if process.poll() is None} == {
        "somebody's",
        "another network's",
    }
    assert program.orphans() == []


@pytest.mark.parametrize("moved", [False, True])
def test_program_of_a_deleted_directory_is_stopped_and_a_moved_one_is_not(tmp_path: Path, *, moved: bool) -> None:
    node = tmp_path / "nodes/node1"
    state = node / ".state"
    state.mkdir(parents=True)
    program = NodeProgram(state, [node], network=tmp_path)
    with (
        program.log_path.open("wb") as log,
        idle_process("node", "run", "--state", str(state), stdout=log) as process,
        idle_process(cwd=node, env=os.environ | {MARK: "geth"}) as client,
    ):
        if moved:
            node.rename(tmp_path / "elsewhere")
        else:
            shutil.rmtree(node)
        ended = asyncio.run(NodePrograms({"node1": program}).end([program], lambda *_: None))
        assert (ended, process.poll() is None, client.poll() is None) == (not moved, moved, moved)


@pytest.mark.parametrize("proc", ["/proc", "/nowhere"])
def test_processes_are_found_by_working_directory_on_every_system(
    proc: str, node: Path, processes: dict[str, subprocess.Popen[bytes]], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(node_program, "_PROC", Path(proc))
    found = {process.pid for process in node_program.processes_in([node])}
    assert found == {process.pid for what, process in processes.items() if what != "another network's"}
