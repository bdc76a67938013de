"""One idea has one spelling, and the spellings of earlier releases keep working."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

from quorumkit.cli.main import cli, run
from quorumkit.cli.options import Renamed
from quorumkit.model.directory import NetworkDirectory

Capture = pytest.CaptureFixture[str]

RENAMED = [
    ("init", "--nodes", "--validators", "3"),
    ("up", "--nodes", "--validators", "3"),
    ("node run node1", "--nodes", "--validators", "3"),
    ("connect", "--to", "--tool", "viem"),
    ("load", "--to", "--node", "node1,node2"),
    ("accounts export keys", "--to", "--format", "keystore"),
    ("backup", "--to", "--output", "file"),
    ("export chain", "--to", "--output", "folder"),
    ("export state", "--to", "--output", "file"),
    ("export state", "--as", "--format", "alloc"),
    ("export state", "--url", "--rpc", "geth.ipc"),
    ("fault delay node1", "--by", "--latency", "250"),
    ("fault clock node1", "--by", "--offset", "-30"),
    ("private replace-party node1", "--by", "--successor", "node2"),
    ("rehearse", "--load", "--rate", "7"),
]


def commands(group: click.Group = cli, path: str = "") -> Iterator[tuple[str, click.Command]]:
    context = click.Context(group)
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        assert command is not None
        yield f"{path}{name}", command
        if isinstance(command, click.Group):
            yield from commands(command, f"{path}{name} ")


COMMANDS = dict(commands())


def split(line: str) -> tuple[str, list[str]]:
    """Returns a command's name and its arguments."""
    words = line.split()
    length = 2 if " ".join(words[:2]) in COMMANDS else 1
    return " ".join(words[:length]), words[length:]


@pytest.mark.parametrize(("line", "old", "new", "value"), RENAMED)
def test_old_spelling_gives_the_command_the_same_values_but_is_not_shown(
    line: str, old: str, new: str, value: str, capsys: Capture
) -> None:
    name, arguments = split(line)
    before, now = (COMMANDS[name].make_context(name, [*arguments, flag, value]).params for flag in (old, new))
    assert before == now
    assert run([*name.split(), "--help"]) == 0
    assert [bool(re.search(rf"{flag}\b(?!-)", text)) for text in [capsys.readouterr().out] for flag in (old, new)] == [
        False,
        True,
    ]


def test_table_has_every_renamed_option() -> None:
    found = {(name, each.opts[-1]) for name in COMMANDS for each in COMMANDS[name].params if isinstance(each, Renamed)}
    assert found == {(split(line)[0], old) for line, old, _, _ in RENAMED}


def test_error_names_only_the_new_spelling(capsys: Capture) -> None:
    assert run(["backup"]) == 2
    assert "missing option '--output'." in capsys.readouterr().err


def test_command_without_another_argument_takes_the_directory_as_one() -> None:
    for name, command in COMMANDS.items():
        if any(each.name == "dir_option" for each in command.params) and not isinstance(command, click.Group):
            assert any(isinstance(each, click.Argument) for each in command.params), name


@pytest.mark.parametrize("name", ["validators", "members", "votes", "rules", "api-key", "private", "fault", "accounts"])
def test_directory_may_follow_a_group(
    name: str, generated: NetworkDirectory, monkeypatch: pytest.MonkeyPatch, capsys: Capture
) -> None:
    monkeypatch.chdir(generated.path.parent)
    Path("list").mkdir()  # the subcommand comes first
    explicit = [name, *(["list"] if name != "accounts" else []), "-d", "bank"]
    assert (run([name, "bank", "--json"]), capsys.readouterr()) == (run([*explicit, "--json"]), capsys.readouterr())


@pytest.mark.parametrize("name", ["", *(name for name in COMMANDS if isinstance(COMMANDS[name], click.Group))])
def test_help_has_whole_summaries(name: str, capsys: Capture) -> None:
    assert run([*name.split(), "--help"]) == 0
    text = "".join(capsys.readouterr().out.split())
    for inner, command in COMMANDS.items():
        if inner.rpartition(" ")[0] == name and not command.hidden:
            assert "".join(str(command.help).partition("\n\n")[0].split()) in text


def test_help_begins_with_the_everyday_commands(capsys: Capture) -> None:
    assert run(["--help"]) == 0
    text = capsys.readouterr().out
    assert re.findall(r"^(\w.*):$", text, re.MULTILINE)[:3] == ["Options", "Everyday", "Members and decisions"]
    assert "Everyday:\n  up " in text
