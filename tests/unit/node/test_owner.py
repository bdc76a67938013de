"""A node program that exits with the process that owns its network."""

from __future__ import annotations

import asyncio
import json
import shutil
import subprocess
from pathlib import Path

import psutil

from quorumkit.node.owner import OWNER_NAME, Owner, OwnerWatch, read_owner, write_owner


def owned_by(state: Path, pid: int, temporary: Path | None) -> None:
    write_owner(state, temporary=temporary)
    value = json.loads((state / OWNER_NAME).read_bytes())
    (state / OWNER_NAME).write_text(json.dumps(value | {"pid": pid, "created": psutil.Process(pid).create_time()}))


async def test_directory_is_removed_when_the_owner_exits(tmp_path: Path) -> None:
    network = tmp_path / "network"
    with subprocess.Popen(["sleep", "60"]) as process:  # noqa: ASYNC220 # asyncio would reap it
        owned_by(network / ".state", process.pid, network)
        owner = read_owner(network / ".state")
        assert owner is not None

        owner.remove_temporary()
        assert network.exists()
        watching = asyncio.create_task(OwnerWatch(owner).run())
        done, _ = await asyncio.wait({watching}, timeout=0.1)
        assert not done
        process.kill()  # a zombie: not reaped yet
        await asyncio.wait_for(watching, 10)
        owner.remove_temporary()
        assert not network.exists()


def test_kept_network_outlives_its_owner(tmp_path: Path) -> None:
    with subprocess.Popen(["sleep", "60"]) as process:  # asyncio would reap it
        owned_by(tmp_path, process.pid, None)
        assert read_owner(tmp_path) is not None
        process.kill()
    assert read_owner(tmp_path) is None


def test_copy_of_a_temporary_network_has_no_owner(tmp_path: Path) -> None:
    write_owner(tmp_path / "one/.state", temporary=tmp_path / "one")
    shutil.copytree(tmp_path / "one", tmp_path / "other")
    assert read_owner(tmp_path / "one/.state") is not None
    assert read_owner(tmp_path / "other/.state") is None


def test_another_process_with_the_same_pid_is_not_the_owner() -> None:
    process = psutil.Process()
    assert not Owner(process.pid, process.create_time()).is_gone()
    assert Owner(process.pid, process.create_time() - 60).is_gone()
