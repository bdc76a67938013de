"""A volume gets only its own node back, and no program that its operator has not named."""

from __future__ import annotations

import json
import shutil
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pyrage
import pytest

from quorumkit.backup import backup
from quorumkit.backup.backup import back_up_running
from quorumkit.backup.file import key_for_recipients, key_from_passphrase
from quorumkit.backup.outline import Outline, OutlineWriter
from quorumkit.backup.places import Series
from quorumkit.cli.main import run
from quorumkit.membership.invitations import Invitation
from quorumkit.membership.store import ExchangeStore, Joined
from quorumkit.model.api_keys import ApiKey, change_keys
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.node_directory import NodeDirectory
from quorumkit.model.seal import KeysSpec
from quorumkit.model.spec_file import parse_spec
from quorumkit.node.rotation import prepare, switch_files
from quorumkit.node.sealing import seal_node
from quorumkit.operations.lifecycle.create import generate
from quorumkit.platforms.launch import Launch
from quorumkit.util.files import sha256_of
from quorumkit.util.reporting import silent
from quorumkit.util.tar import Writer
from support.key_services import program_service, signing_program
from support.samples import bft_addresses

IDENTITY = pyrage.x25519.Identity.generate()
LOCK = key_for_recipients([str(IDENTITY.to_public())])


def nodes_in(path):
    spec = parse_spec({"name": "ledger", "nodes": {"validators": 2}})
    generate(network := NetworkDirectory(path.absolute()), spec, bft_addresses(spec), silent)
    return [Path(shutil.copy(network.genesis, node)).parent for node in sorted(network.nodes.iterdir())]


def back_up(node, days, *, by_hand=False, lock=LOCK):
    series = Series("ledger") if by_hand else Series("ledger", node.name, sha256_of(node / "genesis.json")[:8])
    path = Path("disk", series.name_at(made := datetime.now(UTC) + timedelta(days=days)))
    back_up_running(NodeDirectory(node), [node.name], node.name, path, lock, made)
    return path


def restore(*options, place="disk"):
    """Returns the password of the restored node; None if the command refuses."""
    shutil.rmtree("volume", ignore_errors=True)
    if run(["restore", str(place), "volume", "--if-empty", "--identity", "identity", *options]) == 0:
        return Path("volume/password").read_text()
    assert [*Path("volume").glob("*")] == []
    return None


@pytest.fixture
def own(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("disk").mkdir()
    Path("identity").write_text(str(IDENTITY))
    Path("spec").write_text("name: ledger")
    monkeypatch.setenv("QUORUMKIT_SPEC", "spec")
    return nodes_in(Path("ours"))[0]


def test_other_network_of_the_same_name_is_never_restored(own, monkeypatch, tmp_path):
    ours = back_up(own, -2)
    foreign = back_up(nodes_in(Path("theirs"))[0], -1, by_hand=True)
    assert restore() is None
    Path("mark").write_text(sha256_of(own / "genesis.json"))
    monkeypatch.setenv("QUORUMKIT_FOUNDED", str(tmp_path / "mark"))
    assert restore() == (own / "password").read_text()
    assert restore(place=foreign) is None
    foreign.rename(ours)
    assert restore() is None, "a name proves nothing"


@pytest.mark.parametrize("spec", ["name: other", "chain_id: 5"])
def test_backup_must_fit_the_spec(own, spec):
    Path("spec").write_text(spec)
    assert restore(place=back_up(own, -1)) is None


def test_invited_node_takes_only_the_member_of_its_invitation(own, monkeypatch):
    path = back_up(own, -1)
    monkeypatch.setenv("QUORUMKIT_INVITATION_FILE", "invitation")
    assert restore() is None, "that is a founder"
    monkeypatch.setattr(Outline, "fault", lambda self: None)  # this node has no other files of the exchange
    monkeypatch.setattr(ExchangeStore, "read_joined", lambda self: Joined("insurer", 1, "", False))
    genesis, issuer = sha256_of(own / "genesis.json"), {"host": "127.0.0.1", "port": 9546, "issuer": "ab" * 64}
    for name, digest, fits in (("port", genesis, False), ("insurer", "0" * 64, False), ("insurer", genesis, True)):
        Path("invitation").write_text(Invitation(name=name, secret="s" * 40, genesis=digest, **issuer).text)
        assert bool(restore(place=path)) == fits


def test_other_member_is_never_restored(own):
    back_up(own, -2)
    back_up(own.with_name("node2"), -1, by_hand=True)
    assert restore() is None
    assert restore("--node", "node1") == (own / "password").read_text()


@pytest.mark.usefixtures("cheap_passphrases")
def test_backups_for_other_keys_and_from_the_future_are_left_out(own, capsys):
    back_up(own, -3)
    (own / "later").touch()
    back_up(own, -2, by_hand=True, lock=key_from_passphrase("correct horse"))
    back_up(own, -1, by_hand=True, lock=key_for_recipients([str(pyrage.x25519.Identity.generate().to_public())]))
    back_up(own, 30)
    assert restore()
    assert not Path("volume/later").exists()
    assert capsys.readouterr().err.count("is left out") == 3
    back_up(own, 0, by_hand=True)
    assert restore()
    assert Path("volume/later").exists()


def test_programs_need_the_operators_word(own, tmp_path, capsys):
    seal_node(own, KeysSpec(seal=(service := program_service(tmp_path / "service"))))
    back_up(own, -2)
    assert restore() is None
    assert service in capsys.readouterr().err
    assert restore("--allow", service)
    Path("spec").write_text(json.dumps({"keys": {"seal": service}}))
    assert restore()
    Launch({"tm-binary": "/bin/true"}).write(own)
    back_up(own, -1)
    assert restore() is None
    capsys.readouterr()
    assert run(["restore", "disk", "by-hand", "--identity", "identity"]) == 0
    assert "its start will use '/bin/true'" in capsys.readouterr().err


def test_device_of_the_validator_key_needs_the_operators_word(own, tmp_path, capsys):
    device = signing_program(tmp_path / "node1")
    switch_files(own, prepare(own, "validator", stolen=False, place=device))
    back_up(own, -1)
    assert restore() is None
    assert "name it in keys.validator" in capsys.readouterr().err
    Path("spec").write_text(json.dumps({"keys": {"validator": f"command:{tmp_path}/{{node}}"}}))
    assert restore()


def test_restore_names_the_api_keys_and_forgets_the_checked_blocks(own, capsys):
    change_keys(own, [ApiKey("payroll", "0" * 64, ("read",), None, "").to_json()])
    back_up(own, -1)
    Path("volume/.state").mkdir(parents=True)
    Path("volume/.state/checked.json").write_text("{}")
    assert run(["restore", "disk", "volume", "--if-empty", "--identity", "identity"]) == 0
    assert "API keys of that time again: payroll" in capsys.readouterr().err
    assert not Path("volume/.state/checked.json").exists()


@pytest.mark.parametrize("by_earlier_release", [False, True])
def test_backup_of_a_restored_pod_restores_too(own, monkeypatch, by_earlier_release):
    (own / "launch").mkdir()
    (own / "launch/spec").write_text("from the first backup")
    with monkeypatch.context() as pod:
        pod.setenv("QUORUMKIT_NODE_DIR", str(own))
        if by_earlier_release:  # it saved that file twice
            add = backup._add_launch_files
            pod.setattr(backup, "_add_launch_files", lambda *arguments: add(*arguments) & set())
            pod.setattr(OutlineWriter, "add_from", Writer.add_from)
            pod.setattr(Outline, "fault", lambda self: None)
        back_up(own, -1)
    assert restore()
    assert Path("volume/launch/spec").read_text() == "name: ledger"
