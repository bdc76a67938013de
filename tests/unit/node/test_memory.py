"""The memory limit that a client is given."""

from __future__ import annotations

from pathlib import Path

from quorumkit.node.memory import clients_limit


def test_client_leaves_some_container_memory_to_other_processes(tmp_path: Path) -> None:
    second, first = tmp_path / "memory.max", tmp_path / "limit_in_bytes"
    assert clients_limit([second, first]) is None
    first.write_text("2000\n")
    assert clients_limit([second, first]) == "800"
    second.write_text("max\n")
    first.unlink()
    assert clients_limit([second, first]) is None
