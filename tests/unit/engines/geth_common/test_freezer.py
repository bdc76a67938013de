"""Only a freezer whose first blocks were partly flushed is removed."""

from __future__ import annotations

from itertools import product
from pathlib import Path

import pytest

from quorumkit.engines.geth_common.freezer import clear_unfinished_freezer

EMPTY, FULL, CUT = "c3028006", "c4028081d8", "c3022306"


@pytest.mark.parametrize(
    ("hashes", "bodies", "blocks", "stays"),
    [
        (FULL, FULL, 35, True),
        (FULL, CUT, 35, True),  # its old blocks were pruned
        (EMPTY, FULL, 35, False),
        (FULL, EMPTY, 35, False),
        (CUT, CUT, 35, False),  # geth has failed on it already
        (EMPTY, FULL, 40_000, True),
        ("", FULL, 35, True),
    ],
)
def test_freezer_is_removed_only_if_its_first_move_was_interrupted(tmp_path: Path, hashes, bodies, blocks, stays):
    freezer = tmp_path / "ancient/chain"
    freezer.mkdir(parents=True)
    for name, note in {"hashes": hashes, "headers": FULL, "bodies": bodies, "receipts": FULL, "bals": EMPTY}.items():
        (freezer / f"{name}.meta").write_bytes(bytes.fromhex(note))
    (freezer / "headers.cidx").write_bytes(bytes(6 * (blocks + 1)))
    clear_unfinished_freezer(tmp_path)
    assert [each.name for each in freezer.parent.iterdir()] == (["chain"] if stays else [])


def test_freezer_is_removed_whichever_tables_were_flushed_first(tmp_path: Path):
    """geth flushes them in a random order. Only `bals` may stay empty, as an upgrade adds that table."""
    tables = ("hashes", "headers", "bodies", "receipts", "bals")
    for notes in product((EMPTY, FULL), repeat=len(tables)):
        freezer = tmp_path / "ancient/chain"
        freezer.mkdir(parents=True, exist_ok=True)
        for name, note in zip(tables, notes, strict=True):
            (freezer / f"{name}.meta").write_bytes(bytes.fromhex(note))
        clear_unfinished_freezer(tmp_path)
        assert freezer.exists() == (FULL not in notes or EMPTY not in notes[:-1]), notes
