"""`doctor` checks a running network against the checklist for production."""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import Any

import pytest

from quorumkit.cli.main import run
from quorumkit.engines.base import Validator, ValidatorSet
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.node_status import CERTIFICATE_EXPIRY, DiskUsage
from quorumkit.model.rules import PERMISSIONS, RulesState
from quorumkit.model.spec_file import changed_spec
from quorumkit.operations.checks.readiness import check_readiness
from support.fake_platform import FakePlatform
from support.samples import planned, spec_of

READY = {
    "identities": "exchanged",
    "member": {"name": "bank", "host": "127.0.0.11", "link": {"port": 443}},
    "admission": "invitation",
    "rpc": {"api_keys": True, "tls": True},
    "ports": {"health": 9545},
}


def network_in(
    folder: Path,
    *,
    validators: int = 4,
    silent: int = 0,
    admins: int = 2,
    days_left: float = 90,
    service: str | None = "vault",
    **fields: Any,
) -> FakePlatform:
    """Returns a member's node that is ready for production, except for what the arguments change."""
    network = FakePlatform(planned(spec_of(1, consensus={"kind": "bft"})), running=True)
    network.spec = changed_spec(network.spec, READY | fields)
    network.directory = NetworkDirectory(folder)
    network.directory.state.mkdir()
    network.directory.last_backup.touch()
    seats = (Validator(f"0x{number:040x}", signed=0 if number < silent else 99) for number in range(validators))
    chain = ValidatorSet(900, tuple(seats), (), 3, blocks=100)
    roles = {f"0x{number:040x}": ["admin"] for number in range(admins)}
    rules = RulesState("0x", True, 9, "0x", [], [], {PERMISSIONS: int(admins > 0)}, roles, [], "osaka", 1)
    network.answers = {"node_validators": lambda *_: chain.to_json(), "node_rules": lambda *_: rules.to_json()}
    network.answers["node_keys"] = lambda *_: {"keys": [], "service": service}
    network.disk = DiskUsage(10**9, 10**10, 10**8, days_left)
    return network


async def notes(network: Any) -> dict[str, str]:
    findings = await check_readiness(nodes := network.open(), await nodes.status())
    assert len(findings) == (10 if network.spec.member else 9)
    assert all(each.advice for each in findings if each.verdict != "ok")
    return {each.subject: each.text for each in findings if each.verdict != "ok"}


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ({}, {}),
        ({"validators": 3}, {"validators": "3, so blocks stop if one fails"}),
        (
            {"silent": 1},
            {"validators": f"4 validators, 3 running; blocks need 3, so 0 may fail; not signing: 0x{0:040x}"},
        ),
        ({"admission": "secret"}, {"members": "everybody who has had the join secret can add a node"}),
        ({"service": None}, {"keys": "whoever gets a node's disk has its keys"}),
        ({"admins": 0}, {"roles": "every account may send transactions and deploy contracts"}),
        ({"admins": 1}, {"roles": "permissions are on, but depend on one admin's key"}),
        ({"rpc": {"tls": True}}, {"API keys": "everybody who reaches JSON-RPC can use the node's account"}),
        ({"rpc": {"api_keys": True}}, {"TLS": "JSON-RPC is not encrypted"}),
        ({"member": {"name": "bank"}}, {"link": "the other members need several ports, of which some have no TLS"}),
        ({"days_left": 3}, {"disks": "node1: its disk is full in 3 days (10 GB free)"}),
        ({"ports": {}}, {"alerts": "no monitoring is set up"}),
        (
            {"member": None, "admission": None, "identities": "generated"},
            {"members": "one operator controls all nodes", "keys": "one command created the keys of all nodes"},
        ),
    ],
)
async def test_each_gap_gets_its_note(change: dict[str, Any], expected: dict[str, str], tmp_path: Path) -> None:
    assert await notes(network_in(tmp_path, **change)) == expected


async def test_old_backup_expired_certificate_and_silent_node_are_noted(tmp_path: Path) -> None:
    network = network_in(tmp_path)
    os.utime(network.directory.last_backup, (1, 1))
    network.figures["node1"], network.answers = {CERTIFICATE_EXPIRY: 1}, {}
    found = await notes(network)
    assert [*found] == ["validators", "keys", "roles", "TLS", "backups"]
    assert found["roles"] == "not checked, as node1 does not answer"


def test_doctor_checks_a_network_only_while_it_runs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, programs: object, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    assert run(["init", "-n", "1", "--consensus", "clique"]) == 0
    assert run(["doctor", "mynet"]) == 1
    assert "mynet: not running" in capsys.readouterr().err
    code = run(["doctor", "--json"])
    answer = json.loads(capsys.readouterr().out)
    assert "production" not in answer and answer["findings"][-1]["text"] == "mynet: not running"

    FakePlatform(NetworkDirectory(Path("mynet")).load(), running=True).replace_all(monkeypatch)
    assert run(["doctor"]) == code, "notes do not change the exit code"
    shown = capsys.readouterr().out.partition("BEFORE PRODUCTION")[2]
    for text in ("developer accounts come from an unencrypted mnemonic", "clique has no account", "none is known"):
        assert text in shown
