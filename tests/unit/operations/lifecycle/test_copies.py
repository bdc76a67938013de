"""Copies of a network directory: only one of them runs, and shared files stay."""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest

from quorumkit.errors import CorruptFileError, NodeError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.directory_lock import locked
from quorumkit.model.network_id import NETWORK_ID_NAME, ensure_network_id, read_network_id
from quorumkit.model.spec_writing import write_fields
from quorumkit.operations.lifecycle.copies import reserve_start
from quorumkit.operations.lifecycle.create import generate
from quorumkit.platforms.copies import check_no_copy_uses, copies_of
from quorumkit.platforms.node_program import NodeProgram
from quorumkit.platforms.processes import ProcessPlatform
from quorumkit.platforms.reservations import open_reservations
from quorumkit.util.files import to_json
from quorumkit.util.reporting import silent
from support.idle_processes import idle_process
from support.samples import fixed_addresses, spec_of


def program_of(directory: NetworkDirectory) -> NodeProgram:
    return NodeProgram(directory.state, [], network=directory.path)


@pytest.fixture
def running(generated: NetworkDirectory) -> Iterator[NetworkDirectory]:
    """A network whose node program appears to be running."""
    reserve_start(generated)
    words = ["node", "run", "--state", str(generated.state)]
    # Opens the socket and the log too, because setting the system clock changes a process's creation time.
    (generated.state / "control.sock").touch()
    with program_of(generated).log_path.open("ab") as log, idle_process(*words, stdout=log) as process:
        created = psutil.Process(process.pid).create_time()
        (generated.state / "supervisor.json").write_bytes(to_json({"pid": process.pid, "created": created}))
        yield generated


def copied(directory: NetworkDirectory, path: Path) -> NetworkDirectory:
    shutil.copytree(directory.path, path)
    return NetworkDirectory(path)


def test_network_id_is_stable(generated: NetworkDirectory, tmp_path: Path) -> None:
    mark = read_network_id(generated.path)
    assert mark
    generate(generated, spec_of(3, 1), fixed_addresses, silent)
    assert ensure_network_id(generated.path) == read_network_id(generated.path) == mark
    other = NetworkDirectory(tmp_path / "other")
    generate(other, spec_of(3, 1), fixed_addresses, silent)
    assert read_network_id(other.path) != mark


@pytest.mark.parametrize("content", [b"", b"bank\n", b"\xff\xfe", b"0123456789abcdeg\n"])
def test_damaged_network_id_is_not_regenerated(generated: NetworkDirectory, content: bytes) -> None:
    (generated.path / NETWORK_ID_NAME).write_bytes(content)
    with pytest.raises(CorruptFileError, match=NETWORK_ID_NAME):
        ensure_network_id(generated.path)


def test_copy_does_not_own_the_originals_process(running: NetworkDirectory, tmp_path: Path) -> None:
    """`down` on a copy used to stop the original."""
    copy = copied(running, tmp_path / "copy")
    assert program_of(running).process() is not None
    assert program_of(copy).process() is None


def test_moved_directory_keeps_its_process(running: NetworkDirectory, tmp_path: Path) -> None:
    moved = NetworkDirectory(running.path.rename(tmp_path / "moved"))
    assert program_of(moved).process() is not None


@pytest.mark.parametrize("note", [b'{"pid": 999999999, "created": 1.0}', None], ids=["an old one's", "gone"])
def test_program_is_found_after_a_restore_over_its_directory(
    generated: NetworkDirectory, tmp_path: Path, note: bytes | None
) -> None:
    """`down` used to report a stop, and a second program then started with the same keys."""
    program = program_of(generated)
    generated.state.mkdir(exist_ok=True)
    words = ["node", "run", "--state", str(generated.state)]
    with program.log_path.open("ab") as log, idle_process(*words, stdout=log) as process:
        (generated.state / "control.sock").touch()
        program.log_path.unlink()
        program.log_path.touch()
        if note:
            (generated.state / "supervisor.json").write_bytes(note)
        found = program.process()
        moved = NetworkDirectory(generated.path.rename(tmp_path / "moved"))
        generate(generated, spec_of(3, 1), fixed_addresses, silent)
        others = program_of(generated).process()
    assert found and found.pid == process.pid
    assert others is None, "of a network that was made where this one was"
    assert program_of(moved).process() is None


@pytest.mark.parametrize("marked", [True, False], ids=["marked", "from before there were marks"])
def test_copy_does_not_start_while_the_network_runs(running: NetworkDirectory, tmp_path: Path, *, marked: bool) -> None:
    if not marked:
        (running.path / NETWORK_ID_NAME).unlink()
    copy = copied(running, tmp_path / "copy")
    with pytest.raises(NodeError, match=f"has the same keys as {running.path}, which is running"):
        reserve_start(copy)
    reserve_start(running)  # the original itself may start again


def test_copy_starts_when_the_network_is_down(generated: NetworkDirectory, tmp_path: Path) -> None:
    reserve_start(generated)
    reserve_start(copied(generated, tmp_path / "copy"))


def test_one_of_two_concurrent_starts_is_refused(generated: NetworkDirectory, tmp_path: Path) -> None:
    copy = copied(generated, tmp_path / "copy")
    with idle_process() as process:
        with open_reservations(generated.path) as register:
            register.mine.starting = process.pid, psutil.Process(process.pid).create_time()
        with pytest.raises(NodeError, match="has the same keys"):
            reserve_start(copy)
    reserve_start(copy)


def test_unrelated_networks_do_not_block_each_other(running: NetworkDirectory, tmp_path: Path) -> None:
    other = NetworkDirectory(tmp_path / "other")
    generate(other, spec_of(3, 1), fixed_addresses, silent)
    reserve_start(other)
    assert copies_of(other) == []
    check_no_copy_uses(other, "volumes", ["bank_node1"])


def test_storage_used_by_a_copy_is_not_removed(generated: NetworkDirectory, tmp_path: Path) -> None:
    reserve_start(generated)
    copy = copied(generated, tmp_path / "copy")
    with pytest.raises(NodeError, match=f"{generated.path} .*bank_node1") as refused:
        check_no_copy_uses(copy, "volumes", ["bank_node1"])
    assert refused.value.hint and f"rm -r {copy.path}" in refused.value.hint
    with locked(copy):
        write_fields(copy, {"runtime": "compose"})
    check_no_copy_uses(copy, "volumes", ["bank_node1"])  # the other copy runs as processes
    with locked(copy):
        write_fields(copy, {"runtime": "process"})
    shutil.rmtree(generated.path)
    check_no_copy_uses(copy, "volumes", ["bank_node1"])


def test_nodes_removed_from_the_spec_are_stopped(tmp_path: Path) -> None:
    """`down` and `destroy` used to leave an observer running that had been removed from the spec."""
    spec = spec_of(2, identities="exchanged")
    directory = NetworkDirectory(tmp_path / "bank")
    state = directory.node("node3") / ".state"
    state.mkdir(parents=True)
    with idle_process("node", "run", "--state", str(state)) as process:
        created = psutil.Process(process.pid).create_time()
        (state / "supervisor.json").write_bytes(to_json({"pid": process.pid, "created": created}))
        runtime = ProcessPlatform(directory, spec)
        assert asyncio.run(runtime.units())
        assert asyncio.run(runtime.stop(None, silent))
        assert not psutil.pid_exists(process.pid)
    assert not asyncio.run(runtime.units())
