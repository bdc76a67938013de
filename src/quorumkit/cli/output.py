"""Prints tables, JSON, progress and errors; runs terminal commands."""

from __future__ import annotations

import json
import os
import shutil
import sys
import time
from types import TracebackType
from typing import TYPE_CHECKING, Any, NoReturn, Self, TextIO

import click

from quorumkit.cli.reader import reader
from quorumkit.errors import QuorumkitError, hide_secrets

if TYPE_CHECKING:
    import subprocess

    from rich.progress import Progress as Bar
    from rich.progress import TaskID

    from quorumkit.platforms.base import Command


_PLAIN_PROGRESS_INTERVAL = 2.0  # seconds between two plain lines of the same stage

_MESSAGES = {"advice", "changed", "effects", "error", "notes", "remedy", "roles_left", "text", "warning", "warnings"}
"""Keys in JSON whose values are messages. Other values are data, and stay as they are."""


def print_json(value: Any, *, one_line: bool = False, as_it_is: bool = False) -> None:
    """Prints a result as JSON. Hides secrets in URLs, except with `as_it_is`, for the output of other programs."""
    text = json.dumps(value if as_it_is else _with_directory(value), indent=None if one_line else 2)
    click.echo(text if as_it_is else hide_secrets(text))


def _with_directory(value: Any, key: str = "") -> Any:
    if isinstance(value, dict):
        return {name: _with_directory(each, name) for name, each in value.items()}
    if isinstance(value, list | tuple):
        return [_with_directory(each, key) for each in value]
    return reader().with_directory(value) if isinstance(value, str) and key in _MESSAGES else value


def print_line(text: str, *, for_others: bool = False) -> None:
    """Prints a line on standard output, without secrets in URLs. A line `for_others` has a command for other members'
    operators, whose directories are not known here, so it must be one of `advice.FOR_OTHERS`."""
    click.echo(hide_secrets(reader().with_names(text) if for_others else reader()(text)))


def print_done(text: str) -> None:
    """Prints the result of a command, with a check mark on a terminal."""
    print_line(click.style("✓ ", fg="green") + text if _colourful(sys.stdout) else text)


def print_table(columns: list[str], rows: list[list[str]]) -> None:
    """Prints an aligned table. Cells are never cut, so that they can be copied. On a narrow terminal, URLs go on their
    own lines below the row; if the rows are still too wide, every cell does."""
    room = shutil.get_terminal_size().columns if is_terminal(sys.stdout) else None
    shown = table_lines(columns, [[hide_secrets(reader().with_directory(cell)) for cell in row] for row in rows], room)
    for number, line in enumerate(shown):
        click.echo(click.style(line, bold=True) if number == 0 and _colourful(sys.stdout) else line)


def table_lines(columns: list[str], rows: list[list[str]], room: int | None) -> list[str]:
    """Lays out a table for a terminal of `room` characters; None means any width."""
    lines = _aligned([columns, *rows])
    if room is None or all(len(line) <= room for line in lines):
        return lines
    apart = [i for i in range(len(columns)) if any("://" in row[i] for row in rows)]
    beside = [i for i in range(len(columns)) if i not in apart]
    lines = _aligned([[row[i] for i in beside] for row in [columns, *rows]])
    if any(len(line) > room for line in lines):
        width = max(map(len, columns))
        return [
            line
            for row in rows
            for line in (row[0], *(f"  {columns[i].ljust(width)}  {row[i]}" for i in range(1, len(columns))))
        ]
    return [
        lines[0],
        *(line for text, row in zip(lines[1:], rows, strict=True) for line in (text, *(f"  {row[i]}" for i in apart))),
    ]


def _aligned(rows: list[list[str]]) -> list[str]:
    widths = [max(len(row[i]) for row in rows) for i in range(len(rows[0]))]
    return ["  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip() for row in rows]


def warn(text: str) -> None:
    """Prints a warning on standard error: a problem that does not stop the command."""
    label = click.style("warning: ", fg="yellow", bold=True) if _colourful(sys.stderr) else "warning: "
    click.echo(label + hide_secrets(reader()(text)), err=True)


def print_error(error: QuorumkitError, *, as_json: bool) -> None:
    """Prints an error, and its hint on a second line."""
    if as_json:
        print_json({"error": {"kind": error.kind, "message": error.message, "hint": error.hint}})
        return
    label = click.style("error: ", fg="red", bold=True) if _colourful(sys.stderr) else "error: "
    click.echo(label + error.message, err=True)
    if error.hint:
        click.echo(f"  try: {error.hint}", err=True)


def is_terminal(stream: TextIO | None) -> bool:
    """Whether the stream is a terminal. A stream that was closed before the start is None."""
    return stream is not None and stream.isatty()


def _colourful(stream: TextIO | None) -> bool:
    """Whether to print colours: not with NO_COLOR (https://no-color.org), nor if the terminal has none."""
    return is_terminal(stream) and not os.environ.get("NO_COLOR") and os.environ.get("TERM") != "dumb"


class ProgressLine:
    """Shows progress: a live bar on a terminal, plain lines elsewhere. Plain lines appear for each new stage, and for
    changes within a stage at most every two seconds. The text before a colon names the stage. `quiet` prints nothing.
    """

    def __init__(self, *, quiet: bool = False) -> None:
        self._quiet, self._reader = quiet, reader()
        self._live = is_terminal(sys.stderr) and os.environ.get("TERM") != "dumb"
        self._bar: Bar | None = None
        self._task: TaskID | None = None
        self._line = ""
        self._last = 0.0

    def __call__(self, text: str, done: int | None = None, total: int | None = None) -> None:
        if self._quiet:
            return
        text = hide_secrets(self._reader(text))
        if self._live:
            self._draw(text, done, total)
        else:
            self._print(text, done, total)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._bar is not None:
            self._bar.stop()
            self._bar = None

    def _draw(self, text: str, done: int | None, total: int | None) -> None:
        if self._bar is None:
            from rich.console import Console
            from rich.progress import BarColumn, MofNCompleteColumn, SpinnerColumn, TextColumn, TimeElapsedColumn
            from rich.progress import Progress as Bar

            columns = [SpinnerColumn(), TextColumn("{task.description}"), BarColumn(bar_width=24), MofNCompleteColumn()]
            self._bar = Bar(*columns, TimeElapsedColumn(), console=Console(stderr=True), transient=True)
            self._task = self._bar.add_task(text, total=total)
            self._bar.start()
        assert self._task is not None
        self._bar.update(self._task, description=text, completed=done or 0, total=total)

    def _print(self, text: str, done: int | None, total: int | None) -> None:
        stage, _, which = text.partition(": ")
        line = (f"{stage} ({done}/{total})" if total else stage) + (f": {which}" if which else "")
        now = time.monotonic()
        same_stage = self._line.startswith(stage)
        if line == self._line or (same_stage and now - self._last < _PLAIN_PROGRESS_INTERVAL):
            return
        self._line, self._last = line, now
        click.echo(line, err=True)


# Runs other programs: in place of this process, or as a child whose output is read.


def replace_by(command: Command) -> NoReturn:
    """Replaces this process by the command (`exec`), which keeps the terminal, signals and exit code.

    Raises:
        QuorumkitError: the command cannot be run.
    """
    os.chdir(command.directory)
    try:
        os.execvpe(command.arguments[0], command.arguments, _environment(command))  # noqa: S606
    except OSError as error:
        raise _cannot_run(command, error) from None


def run_for_output(command: Command) -> subprocess.CompletedProcess[str]:
    """Runs a command to its end and returns its output.

    Raises:
        QuorumkitError: the command cannot be run.
    """
    import subprocess

    try:
        return subprocess.run(
            command.arguments,
            cwd=command.directory,
            env=_environment(command),
            capture_output=True,
            check=False,
            encoding="utf-8",
            errors="replace",
        )
    except OSError as error:
        raise _cannot_run(command, error) from None


def run_and_pass_on(command: Command) -> int:
    """Runs a command and prints its output. Returns its exit code, or 1 if it printed its failure line
    (`command.failure`), which is not shown."""
    import subprocess

    failed = False
    with subprocess.Popen(
        command.arguments, cwd=command.directory, stdout=subprocess.PIPE, encoding="utf-8", errors="replace"
    ) as process:
        assert process.stdout is not None
        for line in process.stdout:
            if line.rstrip("\n") == command.failure:
                failed = True
            else:
                click.echo(line, nl=False)
    return process.returncode or int(failed)


def _environment(command: Command) -> dict[str, str]:
    return os.environ | command.environment


def _cannot_run(command: Command, error: OSError) -> QuorumkitError:
    return QuorumkitError(f"{command.arguments[0]}: {error.strerror or error}", hint="is it installed, and on PATH?")
