"""Holes in an index of geth's freezer."""

import pytest

from quorumkit.duties.database_files import index_damage


@pytest.mark.parametrize(
    ("entries", "is_damaged"), [([7, 0, 0, 0], False), ([0, 0, 0, 256, 1 << 32], False), ([0, 5, 0, 0, 9], True)]
)
def test_only_the_first_items_may_end_at_zero(tmp_path, entries, is_damaged):
    (index := tmp_path / "bodies.cidx").write_bytes(b"".join(entry.to_bytes(6) for entry in entries))
    assert bool(index_damage(index)) == is_damaged
