"""Finds lost files of a LevelDB or Pebble database, from its manifest alone, and of geth's freezers in it.

The formats are in LevelDB's doc/log_format.md and Pebble's internal/manifest/version_edit.go. A manifest with a field
that is unknown here counts as whole, so that a newer client still gets its backups.
"""

from __future__ import annotations

import contextlib
import io
import re
from collections.abc import Iterator
from pathlib import Path

_BLOCK, _HEADER = 32768, 7  # bytes
_FULL, _FIRST, _MIDDLE, _LAST = 1, 2, 3, 4
_LOG, _DELETED, _NEW, _WITH_EXTRAS = 2, 6, (7, 100, 103), 103
_FIELDS = {1: "b", 2: "n", 3: "n", 4: "n", 5: "nb", 6: "nn", 7: "nnnbb", 9: "n", 100: "nnnbbnn", 103: "nnnbbnn"}
"""The values that follow each tag: numbers, and bytes with their length."""
_END_OF_EXTRAS, _PLAIN_EXTRAS = 1, (2, 6)
_FREEZER_META = re.compile(rb"[\xc2-\xf7][^\0]{2}|\Z")
"""An RLP list that begins with a version and a number (core/rawdb/freezer_meta.go). geth fills an empty file."""


def database_damage(folder: Path, *, max_size: int) -> str | None:
    """Returns what a database lacks; None if it lacks nothing, is no database, or has changed during the check. A
    manifest of over `max_size` bytes is not read."""
    with contextlib.suppress(FileNotFoundError, NotADirectoryError):
        before = _state(folder)
        if (damage := _damage(folder, max_size) or _freezer_damage(folder)) and _state(folder) == before:
            return damage
    return None


def _state(folder: Path) -> dict[Path, int]:
    return {path: path.stat().st_mtime_ns for path in (folder, *folder.glob("MANIFEST-*"))}


def _damage(folder: Path, max_size: int) -> str | None:
    if markers := sorted(folder.glob("marker.manifest.*")):
        name = markers[-1].suffix[1:]
        if not any(folder.glob("marker.format-version.*")):
            return "its file marker.format-version is missing"
    elif (folder / "CURRENT").exists():
        name = (folder / "CURRENT").read_text("ascii", "replace").strip()
    else:
        return "its file CURRENT is missing" if any(folder.glob("*.l[do][bg]")) else None
    if not re.fullmatch(r"MANIFEST-\d+", name) or not (folder / name).is_file():
        return "its manifest is missing"
    return _by_manifest(folder, name, max_size)


def _freezer_damage(folder: Path) -> str | None:
    """geth reads a table's `.meta` only at its start. The probes of old blocks read the other files."""
    for freezer in filter(Path.is_dir, (folder / "ancient/chain", folder / "ancient/state")):
        kinds = {re.sub(r"(\.\d+)?\.[cr](idx|dat)$", r".\2", path.name) for path in freezer.iterdir()}
        for meta in freezer.glob("*.meta"):
            if not _FREEZER_META.match(meta.read_bytes()) or {f"{meta.stem}.idx", f"{meta.stem}.dat"} - kinds:
                return f"its table ancient/{freezer.name}/{meta.stem} is damaged"
    return None


def _by_manifest(folder: Path, name: str, max_size: int) -> str | None:
    if (folder / name).stat().st_size > max_size:
        return None
    try:
        tables, first_log = _files_in(folder / name)
    except KeyError:
        return None
    except ValueError:
        return f"its {name} is damaged"
    return _missing(folder, tables, first_log)


def _missing(folder: Path, tables: dict[int, int], first_log: int) -> str | None:
    for number, size in tables.items():
        paths = (folder / f"{number:06}{suffix}" for suffix in (".sst", ".ldb"))
        if next((path.stat().st_size for path in paths if path.exists()), 0) < size:
            return f"its table {number:06} is missing or cut off"
    if first_log and not any(path.stem.isdigit() and int(path.stem) >= first_log for path in folder.glob("*.log")):
        return f"its {first_log:06}.log is missing"
    return None


def _files_in(manifest: Path) -> tuple[dict[int, int], int]:
    """Returns the sizes of the live tables by number, and the number of the first log that is not in tables yet.

    Raises:
        KeyError: a field is unknown.
        ValueError: the manifest is damaged.
    """
    tables: dict[tuple[int, int], int] = {}
    first_log, is_empty = 0, True
    for record in _records(manifest):
        edit, is_empty = io.BytesIO(record), False
        while edit.tell() < len(record):
            if not (tag := _value(edit)):
                raise ValueError("zeros")
            values = [_value(edit, kind) for kind in _FIELDS[tag]]
            while tag == _WITH_EXTRAS and (extra := _value(edit)) != _END_OF_EXTRAS:
                if extra not in _PLAIN_EXTRAS:
                    raise KeyError(extra) if extra else ValueError("zeros")
                _value(edit, "b")
            if tag == _LOG:
                first_log = values[0]
            elif tag == _DELETED:
                tables.pop((values[0], values[1]), None)
            elif tag in _NEW:
                tables[values[0], values[1]] = values[2]
    if is_empty:
        raise ValueError("no entry")
    return {number: size for (_, number), size in tables.items()}, first_log


def _records(manifest: Path) -> Iterator[bytes]:
    """Yields the complete records. The last one may be unfinished after a crash."""
    record = bytearray()
    with manifest.open("rb") as file:
        while block := file.read(_BLOCK):
            at = 0
            while (begin := at + _HEADER) <= len(block):
                kind, end = block[begin - 1], begin + int.from_bytes(block[at + 4 : at + 6], "little")
                if end > len(block) or (not kind and not any(block[at:]) and not file.read(1)):
                    return
                if kind not in (_FULL, _FIRST, _MIDDLE, _LAST):
                    raise ValueError("no entry")
                record += block[begin : (at := end)]
                if kind in (_FULL, _LAST):
                    yield bytes(record)
                    record.clear()


def _value(edit: io.BytesIO, kind: str = "n") -> int:
    """Reads a number, or skips bytes."""
    number = 0
    for shift in range(0, 64, 7):
        if not (byte := edit.read(1)):
            break
        number |= (byte[0] & 0x7F) << shift
        if byte[0] < 0x80:
            edit.seek(min(number, 1 << 32) if kind == "b" else 0, io.SEEK_CUR)
            return number
    raise ValueError("no number")
