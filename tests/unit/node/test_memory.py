"""How much memory a client is told that it has."""

from __future__ import annotations

from pathlib import Path

from quorumkit.node.memory import clients_limit


def test_a_client_leaves_some_of_its_containers_memory_to_the_others(tmp_path: Path) -> None:
    second, first = tmp_path / "memory.max", tmp_path / "limit_in_bytes"
    assert clients_limit([second, first]) is None
    first.write_text("2000\n")
    assert clients_limit([second, first]) == "800"
    second.write_text("max\n")
    first.unlink()
    assert clients_limit([second, first]) is None
