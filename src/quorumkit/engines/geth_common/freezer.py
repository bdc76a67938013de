"""Undoes geth's first move of blocks into its freezer, if a crash has interrupted it.

geth flushes the freezer's tables one after the other. At its next start it takes an empty table beside full ones for a
table of a newer version, and then refuses to start (core/rawdb/freezer.go, `repair`). Its database keeps the blocks
until all tables are flushed, so such a freezer can go, and geth fills it again.
"""

from __future__ import annotations

import shutil
from pathlib import Path

_NEVER_PRUNED = ("hashes", "headers")
_TABLES = (*_NEVER_PRUNED, "bodies", "receipts")
"""Tables that every version has. Another one, such as `bals`, is also empty after an upgrade that adds it."""

# A table's file `.meta` is the RLP of its version, its first item, and the flushed bytes of its index.
_VERSION, _ZERO = b"\x02", b"\x80"
_EMPTY = (b"\xc3\x02\x80\x80", b"\xc3\x02\x80\x06")
"""Nothing is flushed, or only the entry with which every index begins."""

_MAX_INDEX_SIZE = 6 * 30_002
"""Bytes of an index after the first move, which has at most 30,000 blocks. A larger freezer is never removed."""


def clear_unfinished_freezer(chain: Path) -> None:
    """Removes the freezer of the database `chain` if only some of its tables have got their first blocks."""
    freezer, aside = chain / "ancient/chain", chain / "ancient/unfinished"
    shutil.rmtree(aside, ignore_errors=True)
    notes = {path.stem: path.read_bytes()[:4] for path in freezer.glob("*.meta")}
    if any(notes.get(name, b"")[1:2] != _VERSION for name in _TABLES):
        return
    has_blocks = any(note[1:2] == _VERSION and note not in _EMPTY for note in notes.values())
    is_uneven = has_blocks and any(notes[name] in _EMPTY for name in _TABLES)
    has_failed = any(notes[name][2:3] != _ZERO for name in _NEVER_PRUNED)  # geth has tried its own repair
    if (is_uneven or has_failed) and all(each.stat().st_size <= _MAX_INDEX_SIZE for each in freezer.glob("*.?idx")):
        freezer.rename(aside)  # in one step, as this may be interrupted too
        shutil.rmtree(aside)
