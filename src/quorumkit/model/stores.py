"""The stores of a node whose content it can derive or fetch again, and the command that makes it do so. Pure."""

from __future__ import annotations

import re
from dataclasses import dataclass
from pathlib import Path
from typing import Literal, get_args

StoreName = Literal[
    "chain", "consensus", "payloads", "private-state", "served-results", "last-vote", "history", "private-history"
]
STORE_NAMES: tuple[StoreName, ...] = get_args(StoreName)

ANY_NODE = "NODE"
"""Stands for a node's name in a remedy, until the node program shows the remedy."""
SET_ASIDE = "damaged"
"""Name of the folders, such as `data/damaged`, in which a repair keeps the old files."""
DAMAGE_FOUND = Path("data/damage-found")
"""File with the text of a problem that spoils backups, while the node has one. It stays when the node stops."""
PAYLOADS_LOST = Path("tm/lost")
"""Empty file that says that the node has started with its private state, but without its payload store."""


@dataclass(frozen=True)
class DataStore:
    """Files of a node that are replaced together."""

    name: StoreName
    paths: tuple[Path, ...]
    """Below the node's directory. A repair moves them in this order."""
    signs: str
    """Regular expression for the reasons with which a process exits because this store is damaged."""
    suspects: str = r"(?!)"
    """The same for reasons that may have another cause."""
    marker: Path | None = None
    """File that asks the store's own process for the repair, if that can save a part of the content."""
    caution: str = ""
    """Ends the remedy, if a repair can lose something."""
    better: str = ""
    """Begins the remedy, if the node cannot get the content again by itself."""

    def remedy(self, node: str) -> str:
        return self.better + repair_command(node, self.name) + self.caution


def _history(name: StoreName, file: str, source: str) -> DataStore:
    """The second path is an empty file that says that the node was given the first (rpc/internal/history/store.go)."""
    better = f"run `quorumkit history add FILE` with {source}, or restore a backup; or, to go on without it, "
    return DataStore(name, (Path(file), Path(f"{file}.added")), r"(?!)", better=better)


HISTORY = _history("history", "data/public.history", "your export or any node's data/public.history")
PRIVATE_HISTORY = _history("private-history", "data/private.history", "your private export")


@dataclass(frozen=True)
class Storage:
    """All files of a node that need no backup."""

    stores: tuple[DataStore, ...] = ()
    scratch: tuple[str, ...] = ()
    """Patterns of files that its programs create again, and that hold nothing of value."""
    configuration: tuple[Path, ...] = ()
    """Files that are rendered from the spec and the members."""

    def blamed_for(self, reason: str) -> DataStore | None:
        """Returns the first store to which the reason for a process's exit points."""
        return next((each for each in self.stores if re.search(each.signs, reason, re.IGNORECASE)), None)

    def suspected_for(self, reason: str) -> DataStore | None:
        return next((each for each in self.stores if re.search(each.suspects, reason, re.IGNORECASE)), None)

    def store_of(self, path: Path) -> DataStore | None:
        return next((each for each in self.stores if any(map(path.is_relative_to, each.paths))), None)


def repair_command(node: str, *stores: StoreName) -> str:
    return f"run `{' '.join(['quorumkit node repair', node, *stores])}`"


def for_node(remedy: str, name: str) -> str:
    """Puts a node's name into a remedy that was written without it."""
    return remedy.replace(f"node repair {ANY_NODE}", f"node repair {name}")
