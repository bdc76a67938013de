"""A node's notes of the decisions that its operator has declined."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from quorumkit.model.declined import DECLINED, change_declined


def test_notes_are_added_removed_and_expire(tmp_path: Path) -> None:
    assert change_declined(tmp_path) == []
    assert not (tmp_path / DECLINED).exists()
    (tmp_path / DECLINED).write_text(json.dumps({"add-node9": 1}))
    assert change_declined(tmp_path, ["add-node5", "add-node6"]) == ["add-node5", "add-node6"]
    assert change_declined(tmp_path, remove=["add-node5"]) == change_declined(tmp_path) == ["add-node6"]


@pytest.mark.parametrize("content", ["", "[]", '{"add-node5": "soon"}'])
def test_damaged_file_counts_as_empty(tmp_path: Path, content: str) -> None:
    (tmp_path / DECLINED).write_text(content)
    assert change_declined(tmp_path, ["add-node6"]) == ["add-node6"]
