"""The command line: exit codes, messages, help. Nothing here starts a client."""

from __future__ import annotations

import errno
import json
import re
import ssl
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import click
import pytest

from quorumkit import __version__
from quorumkit.cli import main
from quorumkit.cli.main import cli, run
from quorumkit.model.directory import NetworkDirectory

Capture = pytest.CaptureFixture[str]


@pytest.fixture(autouse=True)
def here(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    folder = tmp_path / "here"
    folder.mkdir()
    monkeypatch.chdir(folder)
    return folder


def refused(capsys: Capture, *arguments: str, code: int = 2) -> str:
    """Runs a command that must be refused, and returns its message: one line and an optional hint."""
    assert run(list(arguments)) == code
    captured = capsys.readouterr()
    assert captured.out == ""
    lines = captured.err.splitlines()
    assert lines[0].startswith("error: ")
    assert all(line.startswith("  try: ") for line in lines[1:])
    assert len(lines) <= 2
    return captured.err


def error_json(capsys: Capture, *arguments: str) -> dict[str, Any]:
    assert run([*arguments, "--json"]) != 0
    captured = capsys.readouterr()
    assert captured.err == ""
    answer = json.loads(captured.out)
    assert set(answer) == {"error"}
    assert set(answer["error"]) == {"kind", "message", "hint"}
    error: dict[str, Any] = answer["error"]
    return error


def commands(group: click.Group, path: tuple[str, ...] = ()) -> Iterator[tuple[str, ...]]:
    context = click.Context(group)
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        assert command is not None, name
        yield (*path, name)
        if isinstance(command, click.Group):
            yield from commands(command, (*path, name))


def test_init_describes_every_node(capsys: Capture) -> None:
    assert run(["init", "bank", "-n", "2", "--observers", "1"]) == 0
    out = capsys.readouterr().out
    for text in ("node1  validator", "node2  validator", "node3  observer", "enode://", "0x", "quorumkit up -d /"):
        assert text in out
    for name in ("node1", "node2", "node3"):
        password = Path(f"bank/nodes/{name}/password").read_text().strip()
        assert password not in out


def test_init_as_json(capsys: Capture) -> None:
    assert run(["init", "bank", "-n", "1", "--chain-id", "7", "--json"]) == 0
    answer = json.loads(capsys.readouterr().out)
    assert (answer["network"], answer["chain_id"]) == ("bank", 7)
    (node,) = answer["nodes"]
    assert {"name", "ordinal", "role", "enode", "account", "rpc_url"} <= set(node)
    assert answer["directory"] == str(Path("bank").absolute())


def test_init_again_is_harmless(capsys: Capture) -> None:
    assert run(["init", "bank", "-n", "2", "--json"]) == 0
    first = capsys.readouterr().out
    assert run(["init", "bank", "--json"]) == 0
    assert capsys.readouterr().out == first


def test_options_become_the_spec() -> None:
    words = "init bank -n 2 --observers 3 --chain-id 99 --period 4 --name my-bank"
    assert run(words.split()) == 0
    spec = NetworkDirectory(Path("bank")).read_spec()
    assert (spec.nodes.validators, spec.nodes.observers, spec.chain_id) == (2, 3, 99)
    assert (spec.consensus.period, spec.name) == (4, "my-bank")


def test_named_transaction_manager_is_kept(here: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    script = here / "tessera"
    script.touch(mode=0o755)
    (here / "bin").mkdir()
    (here / "bin/java").touch(mode=0o755)
    monkeypatch.setenv("JAVA_HOME", str(here))
    words = "init bank --engine goquorum --transaction-manager tessera --tm-binary tessera"
    assert run(words.split()) == 0
    manager = NetworkDirectory(Path("bank")).read_spec().transaction_manager
    assert manager is not None
    assert (manager.kind, manager.binary) == ("tessera", str(script))


def test_impossible_transaction_manager_is_also_refused_later(here: Path, capsys: Capture) -> None:
    assert run(["init", "bank", "-n", "1"]) == 0
    capsys.readouterr()
    assert "transaction_manager.binary: " in refused(capsys, "up", "bank", "--tm-binary", "tessera")


def test_private_option_applies_only_to_new_networks(here: Path, capsys: Capture) -> None:
    assert run(["init", "bank", "-n", "2", "--private", "--json"]) == 0
    keys = [node["tm_public_key"] for node in json.loads(capsys.readouterr().out)["nodes"]]
    assert keys == [(here / f"bank/nodes/node{number}/tm/tm.pub").read_text() for number in (1, 2)]
    assert run(["init", "bank", "--private"]) == 0
    assert run(["init", "public", "-n", "1"]) == 0
    capsys.readouterr()
    assert "add `transaction_manager: {}` to public/quorumkit.yaml" in refused(capsys, "up", "public", "--private")


@pytest.mark.parametrize(
    ("directory", "name"),
    [("My Bank!", "my-bank"), ("---", "quorum"), ("Ünï", "n"), ("x" * 60, "x" * 40), ("a_b.c", "a-b-c")],
)
def test_directory_name_becomes_the_network_name(directory: str, name: str) -> None:
    assert run(["init", directory, "-n", "1"]) == 0 or directory.startswith("-")
    if not directory.startswith("-"):
        assert NetworkDirectory(Path(directory)).read_spec().name == name


@pytest.mark.parametrize("command", ["init", "up"])
@pytest.mark.parametrize(
    ("options", "expected"),
    [
        (["-n", "0"], "'-n'"),
        (["-n", "-1"], "'-n'"),
        (["-n", "x"], "'x' is not a valid integer"),
        (["-n", "2.5"], "'2.5' is not a valid integer"),
        (["-n", "1001"], "'-n'"),
        (["-n"], "'-n' requires an argument"),
        (["--observers", "-1"], "'--observers'"),
        (["--chain-id", "0"], "chain_id"),
        (["--chain-id", "99999999999999999999"], "chain_id"),
        (["--chain-id", "main"], "'--chain-id'"),
        (["--period", "0"], "consensus.period"),
        (["--period", "x"], "'--period'"),
        (["--name", "My Bank"], "name"),
        (["--transaction-manager", "crux"], "'--transaction-manager'"),
        (["--transaction-manager", "tessera"], "transaction_manager.kind: geth supports only builtin, not tessera"),
        (
            ["--private", "--consensus", "clique"],
            "transaction_manager: geth has no private transactions with clique; use consensus.kind bft, or engine.kind "
            "goquorum",
        ),
        (["--engine", "goquorum", "--tm-binary", "t.jar"], "transaction_manager.binary: "),
        (["--wrong"], "--wrong"),
        (["bank", "more"], "unexpected extra argument"),
    ],
)
def test_invalid_options_are_usage_errors_and_write_nothing(
    command: str, options: list[str], expected: str, here: Path, capsys: Capture
) -> None:
    assert expected in refused(capsys, command, *options)
    assert list(here.iterdir()) == []


def test_errors_as_json(capsys: Capture) -> None:
    error = error_json(capsys, "init", "-n", "0")
    assert error["kind"] == "UsageError"
    assert "'-n'" in error["message"]
    error = error_json(capsys, "init", "--chain-id", "0")
    assert error["kind"] == "SpecError"
    assert "chain_id" in error["message"]
    error = error_json(capsys, "status", "nowhere")
    assert error["kind"] == "NotANetworkError"
    assert f"quorumkit init {Path.cwd()}/nowhere" in error["hint"]


@pytest.mark.parametrize("command", ["verify", "status", "down", "destroy"])
def test_directory_without_a_network_is_a_usage_error(command: str, here: Path, capsys: Capture) -> None:
    yes = ["--yes"] if command == "destroy" else []
    assert "no such directory" in refused(capsys, command, "nowhere", *yes)
    (here / "else").mkdir()
    (here / "else/thesis.tex").write_text("x")
    assert "no quorumkit.yaml in it" in refused(capsys, command, "else", *yes)
    assert (here / "else/thesis.tex").exists()
    if command != "destroy":
        assert "mynet" in refused(capsys, command)


@pytest.mark.parametrize("words", ["logs node1", "console node1", "exec node1 true", "node stop node1"])
def test_commands_about_a_node_need_a_network(words: str, capsys: Capture) -> None:
    assert "no such directory" in refused(capsys, *words.split())


def test_up_in_a_foreign_directory_is_a_usage_error(here: Path, capsys: Capture) -> None:
    (here / "thesis").mkdir()
    (here / "thesis/thesis.tex").write_text("x")
    assert "not a network, and not empty (thesis.tex)" in refused(capsys, "up", "thesis")


@pytest.mark.parametrize("command", ["init", "up", "verify", "status", "down"])
def test_network_of_a_newer_version_is_reported(command: str, here: Path, capsys: Capture) -> None:
    (here / "mynet").mkdir()
    (here / "mynet/quorumkit.yaml").write_text("format: 99\nname: bank\nshards: 3\n")
    text = refused(capsys, command)
    assert "newer Quorumkit" in text
    assert "pip install --upgrade quorumkit" in text
    assert error_json(capsys, command)["kind"] == "NewerFormatError"


@pytest.mark.parametrize("command", ["init", "up", "verify", "status"])
def test_invalid_spec_is_reported_with_file_and_field(command: str, here: Path, capsys: Capture) -> None:
    (here / "mynet").mkdir()
    (here / "mynet/quorumkit.yaml").write_text("name: bank\nnodes:\n  validators: 0\n")
    text = refused(capsys, command)
    assert "mynet/quorumkit.yaml: nodes.validators" in text


def test_requested_settings_must_match_the_existing_network(capsys: Capture) -> None:
    assert run(["init", "bank", "-n", "2"]) == 0
    capsys.readouterr()
    text = refused(capsys, "init", "bank", "-n", "3")
    assert "nodes.validators: 2, not 3" in text
    assert "leave the option out" in text


@pytest.mark.parametrize(
    ("typed", "meant"), [("statsu", "status"), ("veriffy", "verify"), ("destory", "destroy"), ("log", "logs")]
)
def test_unknown_command_gets_a_suggestion(typed: str, meant: str, capsys: Capture) -> None:
    assert f"did you mean '{meant}'?" in refused(capsys, typed)


def test_unknown_command_without_a_suggestion_is_reported(capsys: Capture) -> None:
    text = refused(capsys, "xyzzy")
    assert "did you mean" not in text
    assert "quorumkit --help" in text


@pytest.mark.parametrize("path", list(commands(cli)), ids=" ".join)
def test_every_command_has_help_with_an_example(path: tuple[str, ...], capsys: Capture) -> None:
    assert run([*path, "--help"]) == 0
    text = capsys.readouterr().out
    assert text.startswith(f"Usage: quorumkit {' '.join(path)}")
    example = [line for line in text.splitlines() if re.match(rf"\s+(.*\$\()?quorumkit {path[0]}", line)]
    assert example, text


def test_documented_commands_exist() -> None:
    there = {" ".join(path) for path in commands(cli)}
    assert {"init", "up", "verify", "status", "logs", "console", "exec", "down", "destroy", "doctor"} <= there
    assert {"node stop", "node start", "node restart", "node run"} <= there


@pytest.mark.parametrize("group", [(), ("node",)])
def test_group_without_a_command_shows_its_help(group: tuple[str, ...], capsys: Capture) -> None:
    assert run([*group]) == 2
    assert capsys.readouterr().err.startswith(f"Usage: {' '.join(('quorumkit', *group))} [OPTIONS] COMMAND")


def test_help_lists_every_command(capsys: Capture) -> None:
    assert run(["--help"]) == 0
    text = capsys.readouterr().out
    for path in commands(cli):
        assert path[0] in text


def test_version_is_printed(capsys: Capture) -> None:
    assert run(["--version"]) == 0
    assert capsys.readouterr().out == f"quorumkit {__version__}\n"


def test_no_arguments_show_the_help(capsys: Capture) -> None:
    assert run([]) == 2
    captured = capsys.readouterr()
    assert "quorumkit up -n 5 --verify" in captured.out + captured.err


def test_status_of_a_stopped_network(capsys: Capture) -> None:
    assert run(["init", "bank", "-n", "2"]) == 0
    capsys.readouterr()
    assert run(["status", "bank", "--json"]) == 0
    answer = json.loads(capsys.readouterr().out)
    assert list(answer) == ["network", "engine", "consensus", "versions", "nodes"]
    for node in answer["nodes"]:
        assert (node["state"], node["block"], node["peers"], node["pid"]) == ("stopped", None, None, None)
    assert run(["status", "bank"]) == 0
    assert "0 of 2 running" in capsys.readouterr().out


def test_network_can_be_destroyed_through_a_symlink() -> None:
    assert run(["init", "bank", "-n", "1", "--json"]) == 0
    Path("link").symlink_to("bank")
    assert run(["destroy", "link", "--yes", "--json"]) == 0
    assert not Path("bank").exists()
    assert not Path("link").is_symlink()


def test_stopped_network_can_be_stopped_and_destroyed(capsys: Capture) -> None:
    assert run(["init", "bank", "-n", "1"]) == 0
    assert run(["down", "bank", "--json"]) == 0
    assert json.loads(capsys.readouterr().out.partition(f"up -d {Path.cwd()}/bank\n")[2])["stopped"] is False
    assert "--yes" in refused(capsys, "destroy", "bank")
    assert Path("bank/quorumkit.yaml").exists()
    assert run(["destroy", "bank", "--yes", "--json"]) == 0
    assert not Path("bank").exists()


@pytest.mark.parametrize("words", ["verify bank", "node stop node1 -d bank", "logs node1 -d bank", "status -w bank"])
def test_commands_that_need_a_running_network_say_how_to_start_it(words: str, capsys: Capture) -> None:
    assert run(["init", "bank", "-n", "1"]) == 0
    capsys.readouterr()
    assert "quorumkit up" in refused(capsys, *words.split(), code=1)


def test_network_comes_from_environment_or_working_directory(monkeypatch: pytest.MonkeyPatch, capsys: Capture) -> None:
    assert run(["init", "bank", "-n", "1"]) == 0
    assert run(["init", "-n", "2"]) == 0
    capsys.readouterr()

    def network() -> str:
        assert run(["status", "--json"]) == 0
        name: str = json.loads(capsys.readouterr().out)["network"]
        return name

    assert network() == "mynet"
    monkeypatch.chdir("bank")
    assert network() == "bank"
    monkeypatch.setenv("QUORUMKIT_NETWORK", "../mynet")
    assert network() == "mynet"


def test_doctor_lists_what_is_installed(programs: Callable[[str, str], None], capsys: Capture) -> None:
    programs("go", "echo go version go1.25.0 linux/amd64")
    code = run(["doctor", "--json"])
    answer = json.loads(capsys.readouterr().out)
    assert answer["ok"] is (code == 0)
    assert {"python", "geth 1.13.15", "CometBFT 0.40.0", "go", "disk", "memory", "open files"} <= {
        finding["subject"] for finding in answer["findings"]
    }
    assert all(finding["verdict"] in ("ok", "note", "missing") for finding in answer["findings"])
    assert run(["doctor"]) == code
    assert "python" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("number", "expected"),
    [
        (errno.ENOSPC, "no space left on the disk"),
        (errno.EDQUOT, "no space left on the disk"),
        (errno.EACCES, "Permission denied"),
        (errno.EROFS, "Read-only file system"),
        (errno.EIO, "Input/output error"),
    ],
)
def test_os_errors_are_explained(number: int, expected: str, capsys: Capture, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*arguments: Any, **options: Any) -> None:
        import os

        raise OSError(number, os.strerror(number), "/some/file")

    monkeypatch.setattr("quorumkit.operations.lifecycle.create.generate", fail)
    text = refused(capsys, "init", "bank", code=1)
    assert f"/some/file: {expected}" in text


def test_ctrl_c_prints_no_traceback(capsys: Capture, monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupt(*arguments: Any, **options: Any) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr("quorumkit.operations.lifecycle.create.generate", interrupt)
    assert run(["init", "bank"]) == 130
    assert capsys.readouterr().err.splitlines()[-1] == "interrupted"


def test_dropped_ctrl_c_is_raised_again() -> None:
    """Python drops an interrupt that arrives while an object, such as a lock, is finalised."""
    import subprocess

    script = """
import signal, sys, time
from quorumkit.cli import main
from quorumkit.operations.lifecycle import create

class Lock:
    def __del__(self):
        signal.raise_signal(signal.SIGINT)

def generate(*arguments, **options):
    Lock()
    time.sleep(120)

create.generate = generate
sys.argv = ["quorumkit", "init", "bank"]
main.main()
"""
    ended = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=False, timeout=90)
    assert (ended.returncode, ended.stderr.splitlines()[-1:]) == (130, ["interrupted"])
    assert "Exception ignored" not in ended.stderr


def test_command_ends_with_the_exit_code(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.argv", ["quorumkit", "status", "nowhere"])
    monkeypatch.setattr("sys.unraisablehook", sys.unraisablehook)  # `main` sets another
    with pytest.raises(SystemExit) as caught:
        main.main()
    assert caught.value.code == 2


def test_commands_load_only_what_they_need() -> None:
    """Imports dominate a command's start time; `--help` needs none of the core."""
    import subprocess

    script = "import sys; from quorumkit.cli.main import run; run(['--version']); print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True).stdout.split()
    assert not {"aiohttp", "pydantic", "psutil", "btclib_secp256k1", "rich"} & set(loaded)


def test_slow_libraries_are_imported_on_first_use() -> None:
    modules = (
        "quorumkit.cli.network, quorumkit.operations.network, quorumkit.operations.lifecycle.up, quorumkit.node.program"
    )
    script = f"import sys, {modules}; print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True).stdout.split()
    assert not {"aiohttp", "Crypto", "pycparser"} & set(loaded)


@pytest.mark.parametrize("place", ["inside", "itself", "above"])
def test_unwritable_cache_names_the_variable_to_set(place: str, cache: Path) -> None:
    from quorumkit.cli.main import _explain

    path = {"inside": cache / "engines/geth", "itself": cache, "above": cache.parent}[place]
    message = _explain(PermissionError(errno.EACCES, "Permission denied", str(path)))
    assert message.hint and "QUORUMKIT_CACHE" in message.hint
    other = _explain(PermissionError(errno.EACCES, "Permission denied", str(cache.parent / "mynet")))
    assert other.hint and "QUORUMKIT_CACHE" not in other.hint


def test_error_of_tls_is_not_taken_for_a_missing_permission() -> None:
    from quorumkit.cli.main import _explain

    copied = OSError(errno.EPERM, "[SSL] bad record")  # as aiohttp raises it
    copied.__cause__ = ssl.SSLError(ssl.SSL_ERROR_SSL, "[SSL] bad record")
    for error in (copied, copied.__cause__):
        assert (_explain(error).message, _explain(error).hint) == ("TLS fails: [SSL] bad record", None)


def test_command_list_matches_each_commands_help() -> None:
    """The list is written by hand, so that `--help` need not import the commands."""
    for name, (_, about) in main._COMMANDS.items():
        command = cli.get_command(click.Context(cli), name)
        assert command is not None and command.help is not None
        assert about == " ".join(command.help.partition("\n\n")[0].split())
        assert command.short_help is None and not command.hidden


def test_interrupted_event_loop_setup_prints_nothing() -> None:
    code = """
import asyncio, sys
from unittest.mock import patch
from quorumkit.cli import main

def interrupted(*arguments, **options):
    with patch("socket.socketpair", side_effect=KeyboardInterrupt):
        asyncio.new_event_loop()

with patch.object(main.cli, "main", interrupted, create=True), patch.object(sys, "argv", ["quorumkit"]):
    main.main()
"""
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (130, "interrupted\n")
