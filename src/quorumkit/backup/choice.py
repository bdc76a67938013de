"""Chooses among the backups in a folder, and never guesses between several nodes or networks."""

from __future__ import annotations

import functools
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import timedelta
from itertools import combinations, takewhile

from quorumkit.backup.contents import BackupSummary, first_summary
from quorumkit.backup.file import DecryptionKeys, Location, open_encrypted, read_backup_header
from quorumkit.backup.objects import Bucket
from quorumkit.backup.places import ALL, Folder, Listed, as_folder, backups_in, folders_of_copies
from quorumkit.errors import CorruptFileError, UsageError
from quorumkit.util.tar import entries

_COMPARED = 5
"""The newest backups by hand whose owners are compared. Their names do not tell, so each must be opened."""
_LONGEST_DRILL = timedelta(days=2)


@dataclass(frozen=True)
class Owner:
    """What is known of the nodes that a backup belongs to. An empty field fits all."""

    network: str = ""
    genesis: str = ""
    """The digest of the genesis, or its beginning."""
    nodes: tuple[str, ...] = ()

    @classmethod
    def of(cls, backed_up: BackupSummary) -> Owner:
        return cls(backed_up.network, backed_up.genesis, backed_up.nodes)

    def fits(self, other: Owner) -> bool:
        return (
            len({self.network, other.network} - {""}) <= 1
            and (self.genesis.startswith(other.genesis) or other.genesis.startswith(self.genesis))
            and not (self.nodes and other.nodes and set(self.nodes).isdisjoint(other.nodes))
        )

    def __str__(self) -> str:
        genesis = f" (genesis {self.genesis[:8]})" if self.genesis else ""
        return f"{', '.join(self.nodes) or 'the nodes'} of {self.network or 'the network'}{genesis}"


def newest_first(
    place: Location | Bucket, wanted: Owner, keys: DecryptionKeys, warn: Callable[[str], None]
) -> Iterator[Location]:
    """Yields the backups that a place stands for: itself, or those of one owner in a folder. Yields at least one.

    Raises:
        UsageError: there is none, the key is wrong, or the folder has backups of several networks or nodes.
    """
    if (folder := as_folder(place)) is None:
        assert not isinstance(place, Bucket)
        if not place.exists():
            raise UsageError(f"{place}: does not exist", hint="name a backup, or the folder that has it")
        yield place
        return
    listed = [each for each in reversed(backups_in(folder)) if wanted.fits(_named_owner(each))]
    for each in listed:
        if each.is_from_the_future:
            warn(f"{each.name} is left out: its date is in the future")
    listed = [each for each in listed if not each.is_from_the_future]
    scheduled = {_named_owner(each) for each in listed if each.series.node}

    @functools.cache
    def owner_of(each: Listed) -> Owner | None:
        if each.series.node or len(listed) == 1:
            return _named_owner(each)
        try:
            owner = _owner_inside(folder / each.name, keys)
        except CorruptFileError:
            return _named_owner(each)  # whoever reads it reports the damage
        except UsageError:
            is_for_people = keys.identities and (scheduled or read_backup_header(folder / each.name).identity)
            if each is listed[0] and not is_for_people:
                raise
            warn(f"{each.name} is left out: it was made by hand, and the given key does not open it")
            return None
        return owner if wanted.fits(owner) else None

    by_hand = takewhile(lambda each: not each.series.node, listed[:_COMPARED])
    owners = [*scheduled, *filter(None, map(owner_of, by_hand)), *{Owner(each.series.network) for each in listed}]
    hint = f"see quorumkit backup list {folder}"
    if len(scheduled) > 1 or not all(one.fits(other) for one, other in combinations(owners, 2)):
        raise UsageError(
            f"{folder}: has backups of several nodes or networks", hint=f"give --node, or name one backup; {hint}"
        )
    fitting = (each for each in listed if (owner := owner_of(each)) and all(map(owner.fits, owners)))
    if (newest := next(fitting, None)) is None:
        raise UsageError(f"{folder}: has no backup{f' of {wanted}' if wanted != Owner() else ''}", hint=hint)
    _check_copies(folder, newest, owners[0], warn)
    yield folder / newest.name
    yield from (folder / each.name for each in fitting)


def _named_owner(listed: Listed) -> Owner:
    series = listed.series
    return Owner(series.network, series.genesis or "", (series.node,) if series.node and series.node != ALL else ())


def _owner_inside(path: Location, keys: DecryptionKeys) -> Owner:
    with open_encrypted(read_backup_header(path), keys) as stream:
        return Owner.of(first_summary(entries(stream), path)[0])


def _check_copies(folder: Folder, newest: Listed, owner: Owner, warn: Callable[[str], None]) -> None:
    """Points to newer backups of a restored copy, which may be the real node although it never took over."""
    for apart in folders_of_copies(folder):
        last = max((each.made for each in backups_in(apart) if owner.fits(_named_owner(each))), default=newest.made)
        text = f"a restored copy has newer backups, in {apart}"
        if last > newest.made + _LONGEST_DRILL:
            raise UsageError(text, hint=f"name that folder; or, if it was a drill, {folder / newest.name}")
        if last > newest.made:
            warn(f"{text}; name that folder unless it was a drill")
