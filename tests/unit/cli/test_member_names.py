"""Errors, warnings and progress lines call members what the tables call them."""

from __future__ import annotations

import click
import pytest

from quorumkit.cli.member_names import with_names
from quorumkit.cli.options import directory_option
from quorumkit.cli.output import ProgressLine, warn
from quorumkit.errors import NodeError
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


def test_command_shows_the_names_that_its_node_knows(generated, capsys):
    node = generated.node("node1")
    record = read_record(node).model_copy(update={"aliases": {"node2": "insurer"}})
    (node / RECORD_NAME).write_bytes(record_bytes(record))

    @click.command()
    @directory_option
    def command(directory):
        warn("node2 is away")
        ProgressLine()("stopping node2")
        raise NodeError("node2: no answer")

    with pytest.raises(NodeError) as raised:
        command.main(["--through", str(node)], standalone_mode=False)
    assert (capsys.readouterr().err, raised.value.message) == (
        "warning: insurer is away\nstopping insurer\n",
        "insurer: no answer",
    )
