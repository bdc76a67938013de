"""Makes one scheduled backup, as a child of the node program: `python -m quorumkit.backup.job NODE_DIR`.

It is a process of its own, so that its work and its memory do not burden consensus. It prints an `Arrival`.
"""

from __future__ import annotations

import contextlib
import json
import os
import signal
import sqlite3
import sys
from dataclasses import asdict
from datetime import UTC, datetime
from pathlib import Path

from quorumkit.backup.backup import back_up_running, check_outside, is_temporary, note_backup
from quorumkit.backup.contents import RESTORED_COPY, genesis_digest
from quorumkit.backup.file import key_for_recipients
from quorumkit.backup.places import (
    ALL,
    Folder,
    Series,
    as_folder,
    backups_in,
    delete_old,
    delete_unfinished,
    folder_of_copy,
    place_at,
)
from quorumkit.backup.schedule import DAMAGED, Arrival, home_of, read_notes
from quorumkit.errors import CorruptFileError, QuorumkitError, UsageError
from quorumkit.membership.start_check import PAYLOADS
from quorumkit.model.network import node_names
from quorumkit.model.node_record import read_record
from quorumkit.util.files import private_directory


def make_scheduled_backup(node: Path) -> Arrival:
    """Backs up the directory that a node belongs to, and deletes old backups."""
    record, home = read_record(node), home_of(node)
    if record.backup is None:
        raise UsageError("the spec has no section `backup` any more")
    if (folder := as_folder(place_at(record.backup.to))) is None:
        raise UsageError(f"{record.backup.to}: no such directory", hint="create it, or mount its disk")
    if is_temporary(folder):
        raise UsageError(f"{folder}: is lost with this container")
    check_outside(folder, home)
    spec = home.read_spec()
    names = node_names(spec)
    series = Series(spec.name, names[0] if len(names) == 1 else ALL, genesis_digest(home)[:8])
    apart = _folder_apart(folder, series, [home.node(name) / RESTORED_COPY for name in names])
    folder, made = apart or folder, datetime.now(UTC).replace(microsecond=0)
    path, not_deleted = folder / series.name_at(made), ""
    try:
        delete_unfinished(folder, series)  # first, as they may fill the store
    except (QuorumkitError, OSError) as error:
        not_deleted = str(error)
    last, numbers = read_notes(home).arrival, {name: _payload_numbers(home.node(name)) for name in names}
    has_new_store = any(numbers[name][0] > end > 0 for name, end in last.payloads.items() if name in numbers)
    spared = [*last.spared, *([last.address.rpartition("/")[2]] if has_new_store else [])]
    back_up_running(
        home, names, record.name, path, key_for_recipients(record.backup.recipients, "backup.recipients"), made
    )
    note_backup(home, path, [*map(home.node, names)])
    try:
        delete_old(folder, series, record.backup.keep, arrived=path.name, spared=spared)
    except (QuorumkitError, OSError) as error:
        not_deleted = str(error)
    ends = {name: end for name, (_, end) in numbers.items()}
    return Arrival(str(path), not_deleted, apart is not None, ends, spared)


def _folder_apart(folder: Folder, series: Series, marks: list[Path]) -> Folder | None:
    """Returns the folder of a restored copy; None for other nodes, and for a copy that was given a place of its own."""
    if not (marks := [mark for mark in marks if mark.exists()]):
        return None
    if any(each.series.network == series.network for each in backups_in(folder)):
        apart = folder_of_copy(folder, marks[0].read_text("ascii", "replace").strip())
        return private_directory(apart) if isinstance(apart, Path) else apart
    for mark in marks:
        mark.unlink()
    return None


def _payload_numbers(node: Path) -> tuple[int, int]:
    """Returns the lowest and the highest number of a node's payloads. They rise with time, also in a new store."""
    query = "SELECT (SELECT min(id) FROM payload), (SELECT max(id) FROM payload)"
    first = last = None
    with (
        contextlib.suppress(sqlite3.Error),  # the node has no store, or the backup reports its damage
        contextlib.closing(sqlite3.connect(f"{(node / PAYLOADS).absolute().as_uri()}?mode=ro", uri=True)) as store,
    ):
        first, last = store.execute(query).fetchone()
    return first or sys.maxsize, last or 0


def main() -> None:
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the parts of an upload are deleted
    with contextlib.suppress(OSError):
        os.nice(5)
    try:
        print(json.dumps(asdict(make_scheduled_backup(Path(sys.argv[1])))))
    except CorruptFileError as error:
        print(error.message, file=sys.stderr)
        sys.exit(DAMAGED)
    except QuorumkitError as error:
        sys.exit(error.message)
    except OSError as error:
        sys.exit(str(error))
    except KeyboardInterrupt:
        sys.exit("interrupted")


if __name__ == "__main__":
    main()
