"""Pastes the commands of a message, as their reader would."""

from __future__ import annotations

import contextlib
import os
import re
import shlex
import subprocess
import tempfile
from pathlib import Path
from unittest import mock

import click

from quorumkit.cli.main import cli
from quorumkit.model.advice import COMMAND, WITHOUT_DIRECTORY, with_directory
from support import commands as installed

PLACEHOLDER = re.compile(r"[A-Z_]+|…")
"""A word that the reader must replace, such as FILE."""


def foreign_environment() -> dict[str, str]:
    return {name: value for name, value in os.environ.items() if not name.startswith("QUORUMKIT_")}


def parameters_of(command: str) -> dict[str, object]:
    """Gives a command to the real command line, in another directory and without Quorumkit's variables. Stops it before
    it does its work, and returns its parameters.

    Raises:
        click.ClickException: the command line refuses it.
    """
    found: dict[str, object] = {}
    convert = click.ParamType.__call__

    def take_placeholders(self, value, *more, **named):
        is_open = isinstance(value, str) and PLACEHOLDER.fullmatch(value)
        return value if is_open else convert(self, value, *more, **named)

    with (
        contextlib.chdir(tempfile.gettempdir()),
        mock.patch.dict(os.environ, foreign_environment(), clear=True),
        mock.patch.object(click.ParamType, "__call__", take_placeholders),
        mock.patch.object(click.Command, "invoke", lambda self, context: found.update(context.params)),
    ):
        cli.main(shlex.split(command.partition(" > ")[0])[1:], prog_name="quorumkit", standalone_mode=False)
    return found


def run_pasted(command: str) -> installed.Result:
    """Runs a printed command in a shell, in another directory and without Quorumkit's variables."""
    script = f'quorumkit() {{ {shlex.join(map(str, installed.COMMAND))} "$@"; }}; {command}'
    options = {"cwd": "/", "env": foreign_environment(), "stdin": subprocess.DEVNULL}
    done = subprocess.run(["sh", "-c", script], capture_output=True, text=True, check=False, **options)
    return installed.Result(done.returncode, done.stdout, done.stderr)


def paste(text: str) -> list[str]:
    """Checks that the commands in a message are complete, and reach the reader's network. Returns them."""
    network = Path("my ledger")
    commands = COMMAND.findall(with_directory(text, network))
    for command in commands:
        given = parameters_of(command)
        if not command.removeprefix("quorumkit ").startswith(WITHOUT_DIRECTORY) and not re.search(
            "--help|--rpc", command
        ):
            named = given.get("dir_option") or given.get("named")
            path = getattr(named, "path", named)
            assert path == network.absolute() or PLACEHOLDER.fullmatch(str(path)), f"it works on {path}"
            assert not given.get("directory"), "it names two directories"
            assert not given.get("path") or "named" not in given, "it names two directories"
    return commands
