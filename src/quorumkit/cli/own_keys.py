"""Options with which a member brings the keys that it had on another network."""

from __future__ import annotations

import sys
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from quorumkit.cli.output import ProgressLine, is_terminal

if TYPE_CHECKING:
    from quorumkit.operations.lifecycle.own_keys import OwnKeys

_FILE = click.Path(path_type=Path, exists=True, dir_okay=False)


def own_keys_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Adds the options that `pop_own_keys` reads."""
    for option in (
        click.option(
            "--password-file",
            "password_files",
            type=_FILE,
            multiple=True,
            metavar="FILE",
            help="Passwords for --keystore and --tm-key, one a line.",
        ),
        click.option(
            "--tm-key", type=_FILE, metavar="FILE", help="The private key of the member's old transaction manager."
        ),
        click.option(
            "--keystore",
            "keystores",
            type=click.Path(path_type=Path, exists=True),
            multiple=True,
            metavar="PATH",
            help="A keystore file or folder of the member. Its node signs for these accounts; the first is its own.",
        ),
    ):
        command = option(command)
    return command


def pop_own_keys(given: dict[str, Any]) -> OwnKeys:
    """Removes the values of `own_keys_options` from a command's options, and returns the decrypted keys."""
    from quorumkit.operations.lifecycle.own_keys import read_own_keys

    with ProgressLine(quiet=not is_terminal(sys.stderr)) as progress:
        return read_own_keys(
            given.pop("keystores", ()), given.pop("tm_key", None), given.pop("password_files", ()), progress
        )
