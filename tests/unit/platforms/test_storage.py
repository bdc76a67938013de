"""Reading and writing node files on volumes, with helper commands that run on a local directory."""

from __future__ import annotations

import io
import os
import re
from collections.abc import Callable, Sequence
from pathlib import Path, PurePosixPath

import pytest

from quorumkit.errors import NodeError, RuntimeUnavailableError
from quorumkit.platforms.storage import Inside, VolumeFiles, copy_to_storage
from quorumkit.util.tar import Tree, Writer, entries

KEY = "data/geth/nodekey"


@pytest.fixture
def volume(tmp_path: Path) -> Path:
    (tmp_path / "volume").mkdir()
    return tmp_path / "volume"


@pytest.fixture
def inside(volume: Path, tmp_path: Path) -> Inside:
    """Runs commands with the volume in place of /node, and this machine's own programs in place of busybox."""
    programs = tmp_path / "programs"
    programs.mkdir()
    # BusyBox's tar restores modes for every user, and GNU tar by default only for root.
    (programs / "busybox").write_text('#!/bin/sh\nTAR_OPTIONS=--same-permissions exec "$@"\n')
    (programs / "busybox").chmod(0o755)

    def run(command: Sequence[str]) -> list[str]:
        words = [re.sub(r"/node\b", str(volume), word) for word in command]
        return ["env", f"PATH={programs}:{os.environ['PATH']}", *words]

    return run


@pytest.fixture
def node(tmp_path: Path) -> Path:
    """A node that was restored."""
    place = tmp_path / "node1"
    for name, content in {KEY: "a key", "password": "secret", "data/a b": "odd", ".state/log": "chatter"}.items():
        (place / name).parent.mkdir(parents=True, exist_ok=True)
        (place / name).write_text(content)
        (place / name).chmod(0o600)
    (place / "node.json").write_text("{}")
    (place / "data/large").write_bytes(os.urandom(3 << 20))
    return place


async def put(inside: Inside, node: Path) -> None:
    await copy_to_storage(inside, node, name="node1", volume="its volume")


def read(
    files: VolumeFiles | Tree, wanted: Callable[[PurePosixPath], bool] = lambda path: True
) -> dict[str, tuple[bool, bytes]]:
    stream = io.BytesIO()
    writer = Writer(stream)
    files.add_to(writer, PurePosixPath("nodes/node1"), wanted)
    writer.finish()
    stream.seek(0)
    return {entry.name: (entry.private, entry.content()) for entry in entries(stream)}


async def test_files_round_trip_through_a_volume(inside: Inside, node: Path, volume: Path) -> None:
    await put(inside, node)
    (volume / "lost+found").mkdir()
    found = read(VolumeFiles(inside, "node1"))
    assert found == read(Tree(node, follows_links=False), lambda path: path.parts[0] != ".state")
    assert found[f"nodes/node1/{KEY}"] == (True, b"a key")
    assert (volume / "data").stat().st_mode & 0o077 == 0
    assert [*read(VolumeFiles(inside, "node1"), lambda path: path.name == "node.json")] == ["nodes/node1/node.json"]
    assert read(VolumeFiles(inside, "node1"), lambda path: False) == {}


async def test_file_deleted_after_listing_is_skipped(inside: Inside, node: Path, volume: Path) -> None:
    await put(inside, node)

    def wanted(path: PurePosixPath) -> bool:
        (volume / "password").unlink(missing_ok=True)
        return True

    assert {f"nodes/node1/{KEY}", "nodes/node1/data/large"} < {*read(VolumeFiles(inside, "node1"), wanted)}
    assert "nodes/node1/password" not in read(VolumeFiles(inside, "node1"))


async def test_existing_node_is_not_overwritten(inside: Inside, node: Path, volume: Path) -> None:
    await put(inside, node)
    (volume / "data/large").write_text("it has gone on")
    await put(inside, node)
    assert (volume / "data/large").read_text() == "it has gone on"
    (volume / KEY).write_text("another")
    with pytest.raises(NodeError, match="its volume already has another node"):
        await put(inside, node)


@pytest.mark.parametrize("key", ["password", "tm/tm.key", "data/keystore/own", "cometbft/config/node_key.json"])
async def test_keys_without_a_nodekey_are_not_overwritten(inside: Inside, node: Path, volume: Path, key: str) -> None:
    (volume / key).parent.mkdir(parents=True, exist_ok=True)
    (volume / key).write_text("the only copy")
    with pytest.raises(NodeError, match=f"its volume has keys that are not in the backup: {key}"):
        await put(inside, node)
    assert [path.read_text() for path in volume.rglob("*") if path.is_file()] == ["the only copy"]


async def test_interrupted_copy_is_not_a_node_and_is_repeated(inside: Inside, node: Path, volume: Path) -> None:
    def cut(command: Sequence[str]) -> list[str]:
        return ["sh", "-c", 'head -c 2000000 | "$@"', "sh", *inside(command)]

    with pytest.raises(NodeError, match="node1: its files cannot be copied"):
        await put(cut, node)
    assert (volume / "data").exists()
    assert not (volume / KEY).exists()
    await put(inside, node)
    assert (volume / "data/large").read_bytes() == (node / "data/large").read_bytes()
    assert [path.name for path in volume.rglob("*.partial")] == []


async def test_links_and_failures_are_reported(inside: Inside, node: Path, volume: Path) -> None:
    await put(inside, node)
    (volume / "link").symlink_to("/etc/passwd")
    with pytest.raises(NodeError, match="'link' is not a regular file"):
        read(VolumeFiles(inside, "node1"))
    with pytest.raises(NodeError, match="node1: its files cannot be copied: no such volume"):
        read(VolumeFiles(lambda command: ["sh", "-c", "echo no such volume >&2; exit 1"], "node1"))
    with pytest.raises(RuntimeUnavailableError, match="no-docker is not on PATH"):
        read(VolumeFiles(lambda command: ["no-docker"], "node1"))
