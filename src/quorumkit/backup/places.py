"""Places that keep backups, the names of the backups there, and the deletion of old ones."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path

from quorumkit.backup.file import Location, Pipe
from quorumkit.backup.objects import Bucket
from quorumkit.errors import UsageError
from quorumkit.model.backup_spec import checked_address, is_address
from quorumkit.util.files import PARTIAL, remove_abandoned

Folder = Path | Bucket

ALL = "all"
"""Stands for the node in the name of a scheduled backup of several nodes."""

_SUFFIX = ".backup"
_TIME = "%Y%m%dT%H%M%SZ"
_OF_COPY = re.compile(r"restored-\d{8}T\d{6}Z")
_NAME = re.compile(
    r"(?P<network>[a-z0-9-]+)-(?P<time>\d{8}T\d{6}Z)(-(?P<node>node\d+|all)-(?P<genesis>[0-9a-f]{8}))?\.backup"
)


@dataclass(frozen=True)
class Series:
    """The owner of a backup, as its name tells. Only the names of scheduled backups have a node and a genesis."""

    network: str
    node: str | None = None
    genesis: str | None = None
    """The start of the genesis' digest, which tells networks of one name apart."""

    def name_at(self, made: datetime) -> str:
        owner = f"-{self.node}-{self.genesis}" if self.node else ""
        return f"{self.network}-{made:{_TIME}}{owner}{_SUFFIX}"


@dataclass(frozen=True)
class Listed:
    """A complete backup in a folder."""

    name: str
    series: Series
    made: datetime
    size: int = 0

    @property
    def is_from_the_future(self) -> bool:
        """Whether its date is wrong by more than a clock in the wrong time zone. It would stay the newest for ever."""
        return self.made > datetime.now(UTC) + timedelta(days=1)


def place_at(text: str) -> Location | Bucket:
    """Returns what a user named: a path, `-`, or an address, which is one backup if it ends with `.backup`.

    Raises:
        UsageError, StoreError: the address is wrong.
    """
    if text == "-":
        return Pipe()
    if not is_address(text):
        return Path(text)
    try:
        folder, _, name = checked_address(text).rpartition("/")
    except ValueError as error:
        raise UsageError(f"the place of the backups is {error}") from None
    return Bucket(folder) / name if name.endswith(_SUFFIX) and is_address(folder) else Bucket(text)


def as_folder(place: Location | Bucket) -> Folder | None:
    """Returns the place if it is a folder of backups; None if it is one backup."""
    return place if isinstance(place, Bucket) or (isinstance(place, Path) and place.is_dir()) else None


def backups_in(folder: Folder) -> list[Listed]:
    """Returns the backups that Quorumkit has named, the oldest first."""
    if isinstance(folder, Bucket):
        sizes = folder.sizes()
    else:
        sizes = {}
        for path in folder.glob(f"*{_SUFFIX}"):
            with contextlib.suppress(FileNotFoundError):  # another node has deleted an old one
                sizes[path.name] = path.stat().st_size
    found = (_listed(name, size) for name, size in sizes.items())
    return sorted(filter(None, found), key=lambda each: (each.made, each.name))


def copy_folder_name(restored: datetime) -> str:
    """Returns the name of the folder, below `backup.to`, for the backups of a copy that was restored at that time."""
    return f"restored-{restored:{_TIME}}"


def folder_of_copy(folder: Folder, name: str) -> Folder:
    """Returns the folder with a `copy_folder_name`. A damaged name gives a folder of a copy too."""
    name = name if _OF_COPY.fullmatch(name) else copy_folder_name(datetime.fromtimestamp(0, UTC))
    return Bucket(f"{folder}/{name}") if isinstance(folder, Bucket) else folder / name


def folders_of_copies(folder: Folder) -> list[Folder]:
    """Returns the folders of all restored copies, the oldest first."""
    names = folder.folders() if isinstance(folder, Bucket) else [path.name for path in folder.iterdir()]
    return [folder_of_copy(folder, name) for name in sorted(filter(_OF_COPY.fullmatch, names))]


def delete_unfinished(folder: Folder, series: Series, before: datetime | None = None) -> None:
    """Deletes what killed backups of a series have left: all, if none can be running, or those begun `before`."""
    if isinstance(folder, Bucket):
        names = folder.unfinished()
    else:
        names = [path.name[1:].partition(_SUFFIX)[0] + _SUFFIX for path in folder.glob(f".*{_SUFFIX}.*{PARTIAL}")]
    for name in names:
        if (found := _listed(name)) and found.series == series and (before is None or found.made < before):
            folder.delete(name) if isinstance(folder, Bucket) else remove_abandoned(folder / name)


def delete_old(folder: Folder, series: Series, keep: int, *, arrived: str, spared: Sequence[str] = ()) -> None:
    """Deletes the oldest backups of a series beyond `keep`. The one that has just `arrived` stays whatever its date, as
    the clock may have been set back. The `spared` ones stay too, and do not count."""
    others = [each for each in backups_in(folder) if each.series == series and each.name not in (arrived, *spared)]
    for each in [each for each in reversed(others) if not each.is_from_the_future][keep - 1 :]:
        (folder / each.name).unlink()


def _listed(name: str, size: int = 0) -> Listed | None:
    with contextlib.suppress(ValueError):
        if match := _NAME.fullmatch(name):
            made = datetime.strptime(match["time"], _TIME).replace(tzinfo=UTC)
            return Listed(name, Series(match["network"], match["node"], match["genesis"]), made, size)
    return None
