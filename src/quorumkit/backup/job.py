"""Makes one scheduled backup, as a child of the node program: `python -m quorumkit.backup.job NODE_DIR`.

It is a process of its own, so that its work and its memory do not burden consensus. It prints the backup's address,
and in a second line the reason if old backups could not be deleted.
"""

from __future__ import annotations

import contextlib
import os
import signal
import sys
from datetime import UTC, datetime
from pathlib import Path

from quorumkit.backup.backup import back_up_running, check_outside, genesis_digest, is_temporary
from quorumkit.backup.file import key_for_recipients
from quorumkit.backup.places import ALL, Series, as_folder, delete_old, delete_unfinished, place_at
from quorumkit.backup.schedule import home_of
from quorumkit.errors import QuorumkitError, UsageError
from quorumkit.model.network import node_names
from quorumkit.model.node_record import read_record


def make_scheduled_backup(node: Path) -> str:
    """Backs up the directory that a node belongs to, and deletes old backups. Returns the new one's address."""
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
    made = datetime.now(UTC).replace(microsecond=0)
    path = folder / series.name_at(made)
    delete_unfinished(folder, series)
    back_up_running(home, names, record.name, path, key_for_recipients(record.backup.recipients), made)
    try:
        delete_old(folder, series, record.backup.keep, arrived=path.name)
    except (QuorumkitError, OSError) as error:
        return f"{path}\n{error}"
    return str(path)


def main() -> None:
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the parts of an upload are deleted
    with contextlib.suppress(OSError):
        os.nice(5)
    try:
        print(make_scheduled_backup(Path(sys.argv[1])))
    except QuorumkitError as error:
        sys.exit(error.message)
    except OSError as error:
        sys.exit(str(error))
    except KeyboardInterrupt:
        sys.exit("interrupted")


if __name__ == "__main__":
    main()
