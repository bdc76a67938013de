"""Remembers the running command's directory, so that all that it prints is prepared by `model.advice`."""

from __future__ import annotations

import contextlib
import re
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

import click

from quorumkit.errors import QuorumkitError
from quorumkit.model.advice import add_directory, with_directory, with_names

if TYPE_CHECKING:
    from quorumkit.model.directory import NetworkDirectory

_READER = "quorumkit.reader"


@dataclass
class Reader:
    """The user of one command. Its methods can be called from any thread."""

    directory: NetworkDirectory | None = None
    _aliases: dict[str, str] | None = field(default=None, init=False)

    def __call__(self, text: str) -> str:
        return self.with_directory(self.with_names(text))

    def prepare(self, error: QuorumkitError, *, with_names: bool) -> None:
        if with_names:
            error.message = self.with_names(error.message)
        if self.directory:
            if re.search("permission denied|not permitted", error.message, re.IGNORECASE):
                from quorumkit.model.directory_owner import ownership_hint

                error.hint = ownership_hint(self.directory) or error.hint
            add_directory(error, self.directory.path)

    def with_directory(self, text: str) -> str:
        return with_directory(text, self.directory.path) if self.directory else text

    def with_names(self, text: str) -> str:
        if self.directory is None or not re.search(r"node\d", text):
            return text
        if self._aliases is None:
            self._aliases = _aliases_in(self.directory)
        return with_names(text, self._aliases or {})


def reader() -> Reader:
    """Returns the reader of the running command."""
    context = click.get_current_context(silent=True)
    return context.meta.setdefault(_READER, Reader()) if context else Reader()


def work_in(directory: NetworkDirectory) -> None:
    """Names the running command's directory. Call it before the command writes anything there."""
    from quorumkit.model.directory_owner import keeping_owner

    reader().directory = directory
    click.get_current_context().with_resource(keeping_owner(directory))


def _aliases_in(directory: NetworkDirectory) -> dict[str, str] | None:
    from quorumkit.model.network import node_names
    from quorumkit.model.node_record import read_record

    with contextlib.suppress(QuorumkitError, OSError):  # such as a node that has not joined yet
        return dict(read_record(directory.node(node_names(directory.read_spec())[0])).aliases)
    return None
