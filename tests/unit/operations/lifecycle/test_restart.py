"""Restarts that an edit of the spec requires."""

from __future__ import annotations

import json
import time
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from quorumkit import __version__
from quorumkit.errors import NodeError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.problems import Problem
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_edits import edits_of, note_edits
from quorumkit.model.spec_file import changed_spec
from quorumkit.operations.lifecycle import restart
from quorumkit.operations.lifecycle.restart import OUTDATED_PROGRAM, needed_restart, restart_in_turn
from quorumkit.util.reporting import silent
from support.fake_platform import FakePlatform
from support.samples import planned, spec_of

SPEC = spec_of(3)


def edited(folder: Path, **fields: Any) -> tuple[NetworkDirectory, NetworkSpec]:
    """A network whose spec was edited after it was made."""
    directory = NetworkDirectory(folder)
    note_edits(directory.state, SPEC)
    spec = changed_spec(SPEC, {path.replace("__", "."): value for path, value in fields.items()})
    note_edits(directory.state, spec)
    return directory, spec


def status(name: str, configured: float | None) -> NodeStatus:
    return NodeStatus(name, state="running", configured=configured)


def test_nodes_started_before_an_edit_need_a_restart(tmp_path: Path) -> None:
    before = time.time()
    directory, spec = edited(tmp_path, engine__cache=256, nodes__observers=1)
    later = time.time()
    statuses = [status("node1", before), status("node2", later), NodeStatus("node3", state="stopped")]
    needed = needed_restart(directory, spec, statuses)
    assert needed and needed.to_json(done=False) == {
        "nodes": ["node1"],
        "reasons": ["engine.cache"],
        "at_once": False,
        "done": False,
    }
    assert str(needed) == "node1 needs a restart for engine.cache"
    assert needed_restart(directory, spec, [status("node1", later)]) is None


def test_edit_that_was_undone_needs_no_restart(tmp_path: Path) -> None:
    before = time.time()
    directory, _ = edited(tmp_path, engine__cache=256)
    between = time.time()
    note_edits(directory.state, SPEC)
    assert needed_restart(directory, SPEC, [status("node1", before)]) is None
    needed = needed_restart(directory, SPEC, [status("node1", between)])
    assert needed and needed.reasons == ["engine.cache"]


def test_edits_recorded_by_an_earlier_build_are_kept(tmp_path: Path) -> None:
    directory, spec = edited(tmp_path)
    file = directory.state / "spec-edits.json"
    values = json.loads(file.read_bytes())["values"]
    file.write_text(json.dumps({"values": values, "edits": {"engine.cache": 20.0, "consensus.period": 30.0}}))
    for since, fields in ((10.0, ["consensus.period", "engine.cache"]), (25.0, ["consensus.period"]), (35.0, [])):
        assert edits_of(directory.state, spec).since(since) == fields


def test_node_program_settings_restart_all_nodes_together(tmp_path: Path) -> None:
    before = time.time()
    directory, spec = edited(tmp_path, ports__rpc=9000)
    needed = needed_restart(directory, spec, [status("node1", before), status("node2", None)])
    assert needed and needed.at_once
    assert (needed.nodes, needed.reasons) == (["node1", "node2"], ["ports.rpc", OUTDATED_PROGRAM])


def test_outdated_node_program_is_replaced_with_all_its_processes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    directory, spec = edited(tmp_path)
    statuses = [
        NodeStatus("node1", state="running", configured=time.time(), version=each) for each in (__version__, "0.2.0")
    ]
    assert needed_restart(directory, spec, statuses[:1]) is None
    needed = needed_restart(directory, spec, statuses[1:])
    assert needed and needed.at_once and needed.reasons == [OUTDATED_PROGRAM]
    monkeypatch.setattr(restart, "_last_source_change", lambda: time.time() + 1)  # edited, and not committed yet
    assert needed_restart(directory, spec, statuses[:1]) == replace(needed, nodes=["node1"])
    compose = changed_spec(spec, {"runtime": "compose"})
    assert needed_restart(directory, compose, statuses) is None


def test_block_rules_change_on_all_nodes_together(tmp_path: Path) -> None:
    before = time.time()
    directory, spec = edited(tmp_path, consensus__period=5)
    needed = needed_restart(directory, spec, [status("node1", before)])
    assert needed and needed.at_once


def test_private_transactions_need_a_restart_when_they_are_switched_on_or_off(tmp_path: Path) -> None:
    before = time.time()
    directory, spec = edited(tmp_path, consensus__kind="bft", engine__version="1.17.11", transaction_manager={})
    statuses = [status("node1", before), status("node2", before)]
    needed = needed_restart(directory, spec, statuses)
    assert needed and "transaction_manager" in needed.reasons
    statuses = [status("node1", time.time())]
    assert needed_restart(directory, spec, statuses) is None
    note_edits(directory.state, changed_spec(spec, {"transaction_manager": None}))
    assert (needed := needed_restart(directory, spec, statuses)) and needed.reasons == ["transaction_manager"]


def test_upgrade_and_new_network_need_no_restart(tmp_path: Path) -> None:
    before = time.time()
    directory, spec = edited(tmp_path, engine__version="1.13.14")
    assert needed_restart(directory, spec, [status("node1", before)]) is None
    new = NetworkDirectory(tmp_path / "new")
    assert needed_restart(new, SPEC, [status("node1", before)]) is None


async def test_nodes_restart_one_at_a_time(monkeypatch: pytest.MonkeyPatch) -> None:
    platform = FakePlatform(planned(SPEC), running=True)
    await restart_in_turn(platform.open(), ["node1", "node2", "node3"], silent)
    version = SPEC.engine.version
    restarts = [("upgrade", name, version) for name in ("node3", "node2", "node1")]
    assert [call for call in platform.calls if "node_validators" not in call] == restarts
    platform.becomes["node3"] = "failed"
    with pytest.raises(NodeError, match="node3 did not start again"):
        await restart_in_turn(platform.open(), ["node1", "node3"], silent)
    assert [call for call in platform.calls if "node_validators" not in call][3:] == restarts[:1], "the others go on"


@pytest.mark.virtual_time
async def test_restart_ends_at_its_timeout_and_names_the_cause() -> None:
    platform = FakePlatform(planned(SPEC), running=True)
    platform.becomes["node3"] = "syncing"
    platform.problems["node3"] = [Problem("link_down", "bank refuses its certificate", "add the issuers", "bank")]
    began = time.monotonic()
    with pytest.raises(NodeError, match=r"node3 runs again, .* after 20 s: bank refuses its certificate") as failed:
        await restart_in_turn(platform.open(), ["node3"], silent, 20)
    assert (failed.value.hint, round(time.monotonic() - began)) == ("add the issuers", 20)
