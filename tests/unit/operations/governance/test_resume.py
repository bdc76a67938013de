"""`quorumkit validators resume` on fake nodes."""

from __future__ import annotations

import json

import pytest

from quorumkit.cli.main import run
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.node_status import HALTED
from quorumkit.model.problems import Problem
from quorumkit.operations.governance import resume
from support.fake_platform import FakePlatform
from support.fake_rpc import refusal

pytestmark = pytest.mark.virtual_time

Capture = pytest.CaptureFixture[str]


@pytest.fixture
def halted(generated: NetworkDirectory, monkeypatch: pytest.MonkeyPatch) -> FakePlatform:
    """A network that node2 and node3 halt. The vote of one of them is enough."""
    network = FakePlatform(generated.load(), running=True)
    network.figures = {name: {HALTED: 9} for name in ("node2", "node3")}

    def resume_voting(name: str, _: str, force: bool, dry_run: bool) -> int | None:
        height = network.figures.get(name, {}).get(HALTED)
        if not dry_run:
            network.figures = {}
        return height

    network.answers["node_resume_voting"] = resume_voting
    network.replace_all(monkeypatch)
    monkeypatch.chdir(generated.path)
    return network


def printed(capsys: Capture, *options: str, code: int = 0) -> str:
    assert run(["validators", "resume", *options]) == code
    return capsys.readouterr()[bool(code)]


def test_only_as_many_validators_resume_as_needed(halted: FakePlatform, capsys: Capture) -> None:
    assert printed(capsys) == "node2: voting again from height 9 on\n"
    assert "no validator here halts the chain" in printed(capsys)


def test_validator_that_reports_the_halt_later_resumes_too(halted: FakePlatform, capsys: Capture) -> None:
    def resume_voting(name: str, *_: object) -> int:
        halted.figures = {"node3": {HALTED: 9}} if name == "node2" else {}
        return 9

    halted.figures, halted.answers["node_resume_voting"] = {"node2": {HALTED: 9}}, resume_voting
    assert printed(capsys) == "node2, node3: voting again from height 9 on\n"


def test_dry_run_names_all_validators_that_halt_the_chain(halted: FakePlatform, capsys: Capture) -> None:
    assert printed(capsys, "--dry-run") == "node2, node3: may vote again from height 9 on\n"
    assert json.loads(printed(capsys, "--json", "--force"))["resumed"] == [{"node": "node2", "height": 9}]
    assert ("node2", "node_resume_voting", "node2", True, False) in halted.calls


def test_failed_check_stops_before_the_next_validator(halted: FakePlatform, capsys: Capture) -> None:
    def refuse(*_: object) -> None:
        raise refusal("node2: node1 is ahead")

    halted.answers["node_resume_voting"] = refuse
    error = printed(capsys, code=1)
    assert "error: node2: node1 is ahead\n" in error
    assert "--force skips the checks, and can split the chain" in error
    assert [call[0] for call in halted.calls] == ["node2"]


def test_chain_that_still_halts_is_an_error(halted: FakePlatform, capsys: Capture, monkeypatch) -> None:
    monkeypatch.setattr(resume, "SYNC_TIMEOUT", 0.01)
    halted.answers["node_resume_voting"] = lambda name, *_: 9 if name == "node2" else None
    assert "node2 may vote again, but blocks have not continued" in printed(capsys, code=1)


def test_validator_that_unknown_members_contact_does_not_begin_a_second_chain(halted, capsys):
    halted.problems["node2"] = [Problem("unknown_member", "it refuses node9", "use an invitation", warning=True)]
    for command in (["up"], ["validators", "resume"]):
        assert run(command) == 1
        error = capsys.readouterr().err
        assert "node2 must not vote" in error and "use an invitation" in error
    assert printed(capsys, "--force") == "node2: voting again from height 9 on\n"
