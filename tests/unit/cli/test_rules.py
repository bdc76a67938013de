"""The arguments and output of `quorumkit rules`."""

from __future__ import annotations

import json

import pytest
from click.testing import CliRunner

from quorumkit.cli import questions, rules
from quorumkit.errors import UsageError
from support.rules_network import RulesNetwork


@pytest.fixture
def run(monkeypatch, tmp_path):
    network = RulesNetwork(monkeypatch, validators=2)
    monkeypatch.chdir(tmp_path)

    def run(*arguments, nodes=(), answer=None):
        monkeypatch.setattr("quorumkit.operations.network.load_network", lambda _: network.voters(*nodes))
        return CliRunner().invoke(rules.rules, arguments, input=answer)

    run.network = network
    return run


def test_open_and_decided_votes_on_the_fork_are_shown(run):
    fork = ("set", "--fork", "amsterdam", "--at")
    assert run(*fork, "2030-01-31T19:00+01:00", nodes=["node1"]).exit_code == 3
    assert "open vote for amsterdam at 2030-01-31T18:00:00Z: 1 of 2 needed (node1)" in run("list").stdout
    assert "fork: osaka, and amsterdam by vote from 2030-01-31T18:00:00Z" in run(*fork, "1896112800").output
    shown = json.loads(run("list", "--json").stdout)
    assert (shown["next_fork"], shown["fork_votes"]) == ({"fork": "amsterdam", "time": 1896112800}, [])
    shown = json.loads(run("set", "--fork", "amsterdam", "--json").stdout)
    assert (shown["passed"], shown["fork"], shown["next_fork"]) == (True, "amsterdam", None)


def test_votes_on_the_gas_limit_are_shown(run):
    assert run("set", "--gas-limit", "2000000000", nodes=["node2"]).exit_code == 3
    assert "open vote for a gas limit of 2,000,000,000: 1 of 2 needed (node2)" in run("list").stdout
    assert "2,000,000,000 by vote after about 711 more blocks" in run("set", "--gas-limit", "2000000000").output


def test_period_for_empty_blocks_is_refused_while_a_peer_runs_an_earlier_release(run):
    run.network.earlier_release.add("node1")
    refusal = run("set", "--empty-block-period", "1m", nodes=["node2"]).exception
    assert "node1: the release lacks the period for empty blocks" in refusal.message


def test_period_for_empty_blocks_is_set_and_switched_off(run):
    assert run("set", "--empty-block-period", "1m", nodes=["node2"]).exit_code == 3
    assert "open vote for empty blocks every 60 s: 1 of 2 needed (node2)" in run("list").stdout
    assert json.loads(run("set", "--empty-block-period", "60", "--json").stdout)["empty_block_period"] == 60
    assert "empty blocks: every 60 s" in run("list").stdout
    assert "empty blocks: every 1 s" in run("set", "--empty-block-period", "0").output
    assert run("set", "--empty-block-period", "2h").exit_code == 2


def test_fork_has_a_dry_run_and_asks_on_a_terminal(run, monkeypatch):
    fork = ("set", "--fork", "amsterdam", "--at", "2030-01-31T18:00Z")
    assert (
        run(*fork, "--dry-run").stdout
        == "would vote to move to amsterdam at 2030-01-31T18:00:00Z; there is no way back\n"
    )
    assert "would vote to set the gas limit to 50,000,000" in run("set", "--gas-limit", "50000000", "--dry-run").stdout
    monkeypatch.setattr(questions, "is_terminal", lambda _: True)
    refused = run(*fork, answer="n\n")
    assert (refused.exit_code, "There is no way back" in refused.output, run.network.sent) == (1, True, [])
    assert run(*fork, answer="y\n", nodes=["node1"]).exit_code == 3
    assert run(*fork, "--yes").exit_code == 0


@pytest.mark.parametrize("time", ["2030-01-31T18:00", "tomorrow", "0", "1896112800000", "-5", ""])
def test_time_needs_a_zone_and_a_possible_year(run, time):
    result = run("set", "--fork", "amsterdam", "--at", time)
    assert (result.exit_code, "is no time with a zone" in result.output) == (2, True)


@pytest.mark.parametrize(
    "options",
    [(), ("--fork", "amsterdam", "--gas-limit", "50000000"), ("--gas-limit", "50000000", "--at", "1896112800")],
)
def test_each_vote_has_one_subject(run, options):
    assert isinstance(run("set", *options).exception, UsageError)
