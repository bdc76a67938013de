"""Printed messages call members what the tables call them, and their commands name the network's directory."""

from __future__ import annotations

import json
from pathlib import Path

import click
import pytest

from quorumkit.cli.main import cli, run
from quorumkit.cli.options import directory_option, json_option
from quorumkit.cli.output import ProgressLine, print_line, warn
from quorumkit.errors import NodeError
from quorumkit.model.advice import with_directory, with_names
from quorumkit.model.node_record import RECORD_NAME, read_record, record_bytes


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("node2: not running", "insurer: not running"),
        ("node2's seat (node2, node3) waits for node2.", "insurer's seat (insurer, node3) waits for insurer."),
        ("node20 is behind", None),
        ("cannot read mynet/nodes/node2 or node2/node.json", None),
        ("node2.example.org and node2:30303 refuse", None),
        ("node2 is away: see `docker compose logs node2`", "insurer is away: see `docker compose logs node2`"),
        ("run: quorumkit restore FILE --node node2", None),
        ("no node 'node2' here", None),
        ("the new node would be node2, but insurer has that number", None),
    ],
)
def test_only_words_of_a_sentence_change(text, shown):
    assert with_names(text, {"node2": "insurer"}) == (shown or text)


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        (
            "run `quorumkit node repair bank chain`, or",
            "run `quorumkit node repair bank chain -d '/a b'`, or",
        ),
        ("quorumkit down, then quorumkit up. Done", "quorumkit down -d '/a b', then quorumkit up -d '/a b'. Done"),
        ("a fault (quorumkit fault heal)", "a fault (quorumkit fault heal -d '/a b')"),
        ("try: quorumkit upgrade --cometbft 0.40.1", "try: quorumkit upgrade --cometbft 0.40.1 -d '/a b'"),
        ("quorumkit load --json > FILE", "quorumkit load --json -d '/a b' > FILE"),
        ("stop the copy: quorumkit down -d /copy", None),
        ("quorumkit restore FILE DIR; see quorumkit recover --help", None),
        ("edit quorumkit.yaml, or /opt/quorumkit up there; ask for `members invite NAME`", None),
    ],
)
def test_commands_get_the_directory_once(text, shown):
    assert with_directory(text, Path("/a b")) == (shown or text)
    assert with_directory(shown or text, Path("/other")) == (shown or text)


@pytest.fixture
def failing_command(generated, monkeypatch):
    node = generated.node("node1")
    record = read_record(node).model_copy(update={"aliases": {"node2": "insurer"}})
    (node / RECORD_NAME).write_bytes(record_bytes(record))

    @click.command()
    @directory_option
    @json_option
    def command(directory, as_json):
        if not as_json:
            warn("node2 is away")
            ProgressLine()("stopping node2")
            print_line("restarted: node2; see `quorumkit status`")
            print_line("their operators run: quorumkit votes", for_others=True)
        raise NodeError("node2: no answer", hint="see `quorumkit logs node2`")

    monkeypatch.setattr(type(cli), "get_command", lambda *_: command)
    monkeypatch.chdir(generated.path)
    return ["status", "--through", "nodes/node1"]


def test_all_output_has_names_and_the_directory(generated, failing_command, capsys):
    option = f"-d {generated.node('node1')}"
    assert run(failing_command) == 1
    assert [*map(str.splitlines, capsys.readouterr())] == [
        [f"restarted: insurer; see `quorumkit status {option}`", "their operators run: quorumkit votes"],
        [
            "warning: insurer is away",
            "stopping insurer",
            "error: insurer: no answer",
            f"  try: see `quorumkit logs node2 {option}`",
        ],
    ]


def test_json_keeps_the_names_of_nodes(generated, failing_command, capsys):
    assert run([*failing_command, "--json"]) == 1
    error = json.loads(capsys.readouterr().out)["error"]
    assert (error["message"], error["hint"]) == (
        "node2: no answer",
        f"see `quorumkit logs node2 -d {generated.node('node1')}`",
    )
