"""Files are copied out of a node's directory completely or not at all."""

from __future__ import annotations

import os
import sys
from pathlib import Path

import pytest

from quorumkit.errors import NodeError, RuntimeUnavailableError, UsageError
from quorumkit.platforms.storage import copy_local, copy_through, read_command


@pytest.fixture
def node(tmp_path: Path) -> Path:
    directory = tmp_path / "node1"
    (directory / "geth").mkdir(parents=True)
    (directory / "geth" / "nodekey").write_bytes(b"key\n\x00")
    return directory


def test_copied_file_is_private(node: Path, tmp_path: Path) -> None:
    copy_local(node, "geth/nodekey", tmp_path / "copy")
    assert (tmp_path / "copy").read_bytes() == b"key\n\x00"
    assert (tmp_path / "copy").stat().st_mode & 0o777 == 0o600


def test_path_outside_the_directory_is_refused(node: Path, tmp_path: Path) -> None:
    (tmp_path / "secret").write_text("mine")
    for path in ("../secret", "/etc/passwd", "geth/../../secret", "", "."):
        with pytest.raises(UsageError):
            copy_local(node, path, tmp_path / "copy")
    (node / "link").symlink_to(tmp_path / "secret")
    (node / "folder").symlink_to(tmp_path)
    os.mkfifo(node / "pipe")
    for path in ("link", "folder/secret", "pipe", "geth", "gone"):
        with pytest.raises(NodeError):
            copy_local(node, path, tmp_path / "copy")
    assert sorted(entry.name for entry in tmp_path.iterdir()) == ["node1", "secret"]


async def copied_by(script: str, to: Path) -> None:
    await copy_through([sys.executable, "-c", script], to, what="node1: file")


async def test_command_output_is_kept_only_if_complete(tmp_path: Path) -> None:
    to = tmp_path / "copy"
    await copied_by(r"import os; os.write(1, b'6\n'); os.write(1, b'a\n\x00b\n\n')", to)
    assert to.read_bytes() == b"a\n\x00b\n\n"
    to.unlink()
    with pytest.raises(NodeError, match="cut off after 3 of 6 bytes"):
        await copied_by(r"import os; os.write(1, b'6\nabc')", to)
    with pytest.raises(NodeError, match="cannot be copied: gone"):
        await copied_by(
            "import sys; print(6); sys.stdout.write('abcdef'); sys.exit('gone\\ncommand terminated with exit code 1')",
            to,
        )
    with pytest.raises(NodeError, match="no reason given"):
        await copied_by("", to)
    assert list(tmp_path.iterdir()) == []


async def test_command_that_is_missing_is_named(tmp_path: Path) -> None:
    with pytest.raises(RuntimeUnavailableError, match="no-such-program is not on PATH"):
        await copy_through(["no-such-program"], tmp_path / "copy", what="node1: file")


def test_file_name_is_passed_as_an_argument_not_in_the_script() -> None:
    *_, script, path = read_command("geth/$(reboot) x")
    assert path == "/node/geth/$(reboot) x" and "reboot" not in script
