"""Prepares a message for its reader: commands get the network's directory, and members get their names. Pure.

Messages are written without either. A node program does not know where its reader has the network, and it says `node2`,
as those of earlier releases do.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping
from pathlib import Path

from quorumkit.errors import QuorumkitError

COMMAND = re.compile(
    r"""(?<=`)quorumkit\ [a-z][^`\n]*(?=`)
    |(?<=")quorumkit\ [a-z][^"\n]*(?=")
    |(?<![^\s(])quorumkit\ [a-z](?:'[^'\n]*'|[^,;:.)\n]|[,:.](?=\S))*""",
    re.VERBOSE,
)
"""Matches a command for the reader: in backticks, in quotes, or up to the end of its clause."""

WITHOUT_DIRECTORY = (
    *("backup list", "backup verify", "chart", "diff", "export history", "image", "init", "join", "migrate"),
    *("node call", "node run", "node status", "restore", "tm"),
)
"""Commands that work on no existing network, or name their own files."""

FOR_OTHERS = ("node replace", "validators add", "votes")
"""Commands that messages print for other members' operators, whose directories are not known. So these also find the
only network in the current directory's folders. Other commands do not, as `up` would create ./mynet there."""

_HAS_DIRECTORY = re.compile(r" (?:-d|--dir|--through|--rpc|--help)\b")
_END_OF_OPTIONS = re.compile(r"(?= > |$)")
_NODE = re.compile(r"`[^`]*`|\bquorumkit .*|(?<![^\s(])node\d+(?=$|[\s,;)]|'s\b|[.:](?:\s|$))")
"""Matches a node's name as a word of a sentence, and not in a path, a host name or quotes. Commands match as a whole,
so that they stay as they are."""


def quoted(path: Path) -> str:
    """Returns a path as an argument that means the same in every directory."""
    return shlex.quote(str(path.absolute()))


def with_directory(text: str, path: Path | None) -> str:
    """Adds a network's directory to each command of a text that takes one and names none. If the directory is not
    known, the commands get a placeholder for it."""

    def complete(match: re.Match[str]) -> str:
        command = match[0]
        starts = tuple(f"quorumkit {each} " for each in WITHOUT_DIRECTORY)
        if f"{command} ".startswith(starts) or _HAS_DIRECTORY.search(command):
            return command
        return _END_OF_OPTIONS.sub(lambda _: f" -d {quoted(path) if path else 'DIRECTORY'}", command, count=1)

    return COMMAND.sub(complete, text)


def add_directory(error: QuorumkitError, path: Path) -> None:
    """Applies `with_directory` to an error's message and hint."""
    error.message = with_directory(error.message, path)
    error.hint = error.hint and with_directory(error.hint, path)
    error.args = (error.message,)


def with_names(text: str, aliases: Mapping[str, str]) -> str:
    """Replaces nodes' names by their members' names. A text that has both means the node's number, and keeps it."""
    words = {*re.findall(r"[\w-]+", COMMAND.sub("", text))}
    names = {node: alias for node, alias in aliases.items() if alias not in words}
    return _NODE.sub(lambda match: names.get(match[0], match[0]), text)
