"""Shows members by their names in errors, warnings and progress lines, as tables do.

Node programs, also of earlier releases, say `node2` in their messages. This is the one place that says `insurer`
instead.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING

import click

from quorumkit.errors import QuorumkitError

if TYPE_CHECKING:
    from quorumkit.model.directory import NetworkDirectory

_DIRECTORY = "quorumkit.directory"
_COMMAND_OR_NODE = re.compile(r"`[^`]*`|\bquorumkit .*|(?<![^\s(])node\d+(?=$|[\s,;)]|'s\b|[.:](?:\s|$))")
"""Matches a node's name as a word of a sentence, and not in a path, a host name or quotes. Commands match as a whole,
so that they stay as they are."""


def with_names(text: str, aliases: Mapping[str, str]) -> str:
    """Replaces nodes' names by their members' names. A text that has both means the node's number, and keeps it."""
    words = {*re.findall(r"[\w-]+", text)}
    names = {node: alias for node, alias in aliases.items() if alias not in words}
    return _COMMAND_OR_NODE.sub(lambda match: names.get(match[0], match[0]), text)


def use_names_of(directory: NetworkDirectory) -> None:
    """Makes the running command show the names that the nodes in this directory know."""
    click.get_current_context().meta[_DIRECTORY] = directory


def namer() -> Callable[[str], str]:
    """Returns `with_names` for the running command. The result can be called from any thread."""
    context = click.get_current_context(silent=True)
    directory = context.meta.get(_DIRECTORY) if context else None
    aliases: dict[str, str] | None = None

    def name(text: str) -> str:
        nonlocal aliases
        if directory is None or not re.search(r"node\d", text):
            return text
        if aliases is None:
            aliases = _aliases_in(directory)
        return with_names(text, aliases or {})

    return name


def _aliases_in(directory: NetworkDirectory) -> dict[str, str] | None:
    from quorumkit.model.network import node_names
    from quorumkit.model.node_record import read_record

    with contextlib.suppress(QuorumkitError, OSError):  # such as a node that has not joined yet
        return dict(read_record(directory.node(node_names(directory.read_spec())[0])).aliases)
    return None
