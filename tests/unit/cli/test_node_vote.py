"""The command `quorumkit node vote`, as an operator runs it on one node."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from quorumkit.cli.main import run
from quorumkit.engines.base import Validator, ValidatorSet
from quorumkit.engines.node_files import record_of
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.node_record import RECORD_NAME
from quorumkit.platforms.nodes import OpenNetwork
from support.samples import planned, spec_of

Capture = pytest.CaptureFixture[str]

INSIDE, OUTSIDE = "0x" + "aa" * 20, "0x" + "Bb" * 20


@pytest.fixture
def cast(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[tuple[Any, ...]]:
    """The votes that the node program in QUORUMKIT_NODE_DIR was asked to cast."""
    found: list[tuple[Any, ...]] = []

    async def call(self: OpenNetwork, name: str, method: str, *params: Any) -> Any:
        assert self.directory.path == tmp_path
        if method == "node_validators":
            return ValidatorSet(7, (Validator(INSIDE),), (), needed=3).to_json()
        assert method == "node_propose"
        found.append(params)
        return None

    network = planned(spec_of(3))
    (tmp_path / RECORD_NAME).write_text(record_of(network, network.nodes[1]).model_dump_json())
    monkeypatch.setattr(OpenNetwork, "call", call)
    monkeypatch.setenv("QUORUMKIT_NODE_DIR", str(tmp_path))
    return found


def test_vote_reports_how_many_are_needed(cast: list[tuple[Any, ...]], capsys: Capture) -> None:
    assert run(["node", "vote", "add", OUTSIDE, "--key", "validator=0x5F0E"]) == 0
    assert capsys.readouterr().out == f"node2: voted; {OUTSIDE} becomes a validator once 3 validators have voted\n"
    assert run(["node", "vote", "remove", INSIDE, "--json"]) == 0
    assert json.loads(capsys.readouterr().out) == {"node": "node2", "candidate": INSIDE, "voted": True, "needed": 3}
    assert run(["node", "vote", "withdraw", INSIDE]) == 0
    assert "no longer votes about" in capsys.readouterr().out
    assert cast == [
        ("node2", OUTSIDE.lower(), {"validator": "5f0e"}, True),
        ("node2", INSIDE, {}, False),
        ("node2", INSIDE, {}, None),
    ]


def test_no_vote_is_cast_for_an_applied_change(cast: list[tuple[Any, ...]], capsys: Capture) -> None:
    assert run(["node", "vote", "add", INSIDE]) == 0
    assert run(["node", "vote", "remove", OUTSIDE]) == 0
    assert capsys.readouterr().out == f"node2: {INSIDE} is already a validator\nnode2: {OUTSIDE} is not a validator\n"
    assert cast == []


@pytest.mark.parametrize(
    ("arguments", "why"),
    [
        (["add", "node3"], "node3: not an address"),
        (["add", OUTSIDE, "--key", "5f0e"], "'5f0e' is not NAME=HEX"),
        (["add", OUTSIDE, "--key", "validator=mine"], "is not NAME=HEX"),
    ],
)
def test_invalid_vote_is_refused(arguments: list[str], why: str, cast: list[tuple[Any, ...]], capsys: Capture) -> None:
    assert run(["node", "vote", *arguments]) == 2
    assert why in capsys.readouterr().err
    assert cast == []


def test_in_a_network_directory_it_asks_who_votes(
    generated: NetworkDirectory, monkeypatch: pytest.MonkeyPatch, capsys: Capture
) -> None:
    monkeypatch.delenv("QUORUMKIT_NODE_DIR", raising=False)
    assert run(["node", "vote", "add", OUTSIDE, "-d", str(generated.path)]) == 2
    assert "which node votes?" in capsys.readouterr().err
