"""The command `quorumkit node status`, as run in a pod."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from quorumkit.cli.main import run
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.node_status import NodeStatus
from quorumkit.platforms.node_program import NodeProgram

Capture = pytest.CaptureFixture[str]

WAITING = NodeStatus("node3", 3, "validator", "exchanging", error="waiting for the identity of node1, node2")


@pytest.fixture
def asked(monkeypatch: pytest.MonkeyPatch) -> list[Path]:
    """The directories whose node program was queried."""
    found: list[Path] = []

    async def call(self: NodeProgram, method: str, *params: Any) -> Any:
        assert method == "node_status"
        found.append(self.state)
        return [WAITING.to_json()]

    monkeypatch.setattr(NodeProgram, "call", call)
    return found


def test_unready_node_reports_why(asked: list[Path], monkeypatch: pytest.MonkeyPatch, capsys: Capture) -> None:
    monkeypatch.setenv("QUORUMKIT_NODE_DIR", "/node")
    assert run(["node", "status"]) == 0
    line = "node3: exchanging, block -, 0 of 0 peers; waiting for the identity of node1, node2\n"
    assert capsys.readouterr().out == line
    assert asked == [Path("/node/.state")]


def test_json_has_the_full_status(asked: list[Path], capsys: Capture) -> None:
    assert run(["node", "status", "somewhere", "--json"]) == 0
    [reported] = json.loads(capsys.readouterr().out)
    assert NodeStatus.from_json(reported) == WAITING
    assert asked == [Path("somewhere/.state").absolute()]


def test_missing_directory_is_a_usage_error(monkeypatch: pytest.MonkeyPatch, capsys: Capture) -> None:
    monkeypatch.delenv("QUORUMKIT_NODE_DIR", raising=False)
    assert run(["node", "status"]) == 2
    assert "which node's directory?" in capsys.readouterr().err


def test_stopped_node_is_reported(tmp_path: Path, capsys: Capture) -> None:
    assert run(["node", "status", str(tmp_path)]) == 1
    assert "not running" in capsys.readouterr().err


def test_shared_node_program_reports_the_requested_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: Capture
) -> None:
    directory = NetworkDirectory(tmp_path / "bank")
    directory.node("node2").mkdir(parents=True)
    directory.spec.write_text("name: bank\n")

    async def call(self: NodeProgram, method: str, *params: Any) -> Any:
        assert self.state == directory.state
        return [NodeStatus(f"node{number}", number).to_json() for number in (1, 2, 3)]

    monkeypatch.setattr(NodeProgram, "process", lambda self: self.state == directory.state or None)
    monkeypatch.setattr(NodeProgram, "call", call)
    monkeypatch.chdir(directory.nodes)
    assert run(["node", "status", "node2"]) == 0
    assert capsys.readouterr().out.startswith("node2: stopped")
