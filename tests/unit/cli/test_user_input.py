"""The command line with input as people type it: other tools' commands, units, a subdirectory, an edited spec."""

import os
from pathlib import Path

import click
import pytest

from quorumkit.cli import main
from quorumkit.cli.main import cli, run
from quorumkit.model.directory import default_directory


@pytest.fixture(autouse=True)
def in_empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def commands(group=cli, path=()):
    context = click.Context(group)
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        yield " ".join((*path, name)), command
        if isinstance(command, click.Group):
            yield from commands(command, (*path, name))


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("restart node2", "node restart"),
        ("restrat node2", "node restart"),
        ("start", "up"),
        ("stop mynet", "down"),
        ("stop node2", "node stop"),
        ("start 2", "node start"),
        ("rm node2", "node remove"),
        ("STATUS", "status"),
        ("ps", "status"),
    ],
)
def test_unknown_command_suggests_the_intended_command(typed, meant, capsys):
    assert run(typed.split()) == 2
    assert f"did you mean '{meant}'?" in capsys.readouterr().err


def test_suggested_commands_exist():
    suggested = {*main._SYNONYMS.values(), *(f"node {name}" for name in main._NODE_COMMANDS.values())}
    assert suggested - dict(commands()).keys() == {"--help", "--version"}


def test_every_time_option_takes_a_unit():
    options = [
        (name, option)
        for name, command in commands()
        for option in command.params
        if option.metavar in ("SECONDS", "MS") or option.name == "seconds"
    ]
    assert len(options) > 10
    for name, option in options:
        expected = 2000 if option.metavar == "MS" else 2
        assert option.type.convert("2s", option, None) == expected, name
        assert option.type.convert(str(expected), option, None) == expected, name


@pytest.mark.parametrize(
    ("typed", "message"),
    [
        ("fault pause node1 --for soon", "'soon' is not a duration, such as 30, 500ms, 30s or 2m"),
        ("fault pause node1 --for nan", "'nan' is not a duration"),
        ("fault pause node1 --for 0s", "is not in the range"),
        ("init --period 500ms", "'500ms' is not a multiple of 1 s"),
    ],
)
def test_wrong_duration_is_refused(typed, message, capsys):
    assert run(typed.split()) == 2
    assert message in capsys.readouterr().err


def test_command_finds_the_network_above(monkeypatch, capsys):
    assert run(["init", "bank", "-n", "1"]) == 0
    monkeypatch.chdir("bank/nodes/node1")
    capsys.readouterr()
    assert run(["accounts", "--json"]) == 0
    assert "0x" in capsys.readouterr().out
    assert not Path("mynet").exists()


def test_mynet_comes_before_the_network_above(monkeypatch):
    Path("quorumkit.yaml").write_text("name: outer\n")
    Path("project/mynet").mkdir(parents=True)
    monkeypatch.chdir("project")
    assert default_directory() == Path("mynet")


@pytest.mark.parametrize("command", ["votes approve add-port", "votes", "validators add port", "node replace port"])
def test_command_for_other_operators_finds_the_only_network_below(command, monkeypatch, capsys):
    def directory_of(words):
        run(words.split())
        return capsys.readouterr().err.removeprefix("error: ").split(":")[0].split("/")[0]

    for name in ("mail", "ledger"):
        Path(name).mkdir()
    Path("invitation").touch()
    Path("ledger/quorumkit.yaml").write_text("unknown: 1\n")  # its error names the file
    assert (directory_of(command), directory_of("down")) == ("ledger", "mynet")
    with monkeypatch.context() as patch:
        patch.setenv("QUORUMKIT_NETWORK", "mistyped")
        assert directory_of(command) == "mistyped"
    with monkeypatch.context() as patch:
        patch.setattr(os, "geteuid", lambda: Path().stat().st_uid + 1)
        assert directory_of(command) == "mynet"
    Path("mail/quorumkit.yaml").touch()
    assert directory_of(command) == "mynet"


def test_network_above_of_another_user_is_ignored(tmp_path, monkeypatch):
    Path("quorumkit.yaml").write_text("name: outer\n")
    Path("project").mkdir()
    monkeypatch.chdir("project")
    assert default_directory() == tmp_path
    monkeypatch.setattr(os, "geteuid", lambda: tmp_path.stat().st_uid + 1)
    assert default_directory() == Path("mynet")


@pytest.mark.parametrize("line", ["transaction_manager:", "transaction_manager:  # on"])
def test_empty_transaction_manager_is_refused_for_a_new_network(line, capsys):
    Path("quorumkit.yaml").write_text(f"name: bank\n{line}\nchain_id: 4711\n")
    assert run(["init"]) == 2
    assert "write `transaction_manager: true`" in capsys.readouterr().err
    assert not Path("nodes").exists()


@pytest.mark.parametrize(("value", "warns"), [("", True), ("null", False), ("false", False)])
def test_empty_transaction_manager_warns_for_an_existing_network(value, warns, capsys):
    assert run(["init", "-n", "1"]) == 0
    with Path("mynet/quorumkit.yaml").open("a") as spec:
        spec.write(f"transaction_manager: {value}\n")
    assert run(["init"]) == 0
    assert ("transaction_manager has no value" in capsys.readouterr().err) == warns
