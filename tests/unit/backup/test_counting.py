"""A backup counts only if a node could start from it, and only the original's backups displace others."""

from __future__ import annotations

import itertools
import shutil
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace

import pyrage
import pytest

from quorumkit.backup import job, schedule
from quorumkit.backup.outline import Outline
from quorumkit.backup.places import backups_in
from quorumkit.cli.main import run
from quorumkit.errors import CorruptFileError, QuorumkitError
from quorumkit.membership.start_check import check_start
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.key_files import key_files
from quorumkit.model.recipients import EXAMPLE
from quorumkit.model.seal import KeysSpec
from quorumkit.model.spec_file import parse_spec
from quorumkit.node.sealing import seal_node
from quorumkit.operations.lifecycle.create import generate
from quorumkit.util.reporting import silent
from support.backups import write_payloads
from support.key_services import program_service
from support.samples import bft_addresses

IDENTITY = pyrage.x25519.Identity.generate()
KEY = ("--identity", "identity")


@pytest.fixture
def node(tmp_path, monkeypatch):
    """A node that keeps one backup in ./disk. Each of its backups is a minute newer than the last."""
    monkeypatch.chdir(tmp_path)
    Path("disk").mkdir()
    Path("identity").write_text(str(IDENTITY))
    times = (datetime.now(UTC) + timedelta(minutes=each) for each in itertools.count(-600))
    monkeypatch.setattr(job, "datetime", SimpleNamespace(now=lambda zone: next(times)))
    backup = {"to": str(tmp_path / "disk"), "keep": 1, "recipients": [str(IDENTITY.to_public())]}
    spec = parse_spec({"name": "bank", "nodes": {"validators": 1}, "transaction_manager": {}, "backup": backup})
    generate(bank := NetworkDirectory(tmp_path / "bank"), spec, bft_addresses(spec), silent)
    write_payloads(bank.node("node1"))
    return bank.node("node1")


def back_up(node):
    arrival = job.make_scheduled_backup(node)
    schedule._write_notes(schedule.home_of(node), schedule.Notes(arrival=arrival))
    return Path(arrival.address)


def kept():
    return [Path("disk", each.name).absolute() for each in backups_in(Path("disk"))]


def damages(paths):
    """Makes each file missing, empty and damaged, one after the other."""
    for path in paths:
        content = path.read_bytes()
        third = len(content) // 3
        for wrong in (None, b"", content[:third] + bytes(third) + content[2 * third :]):
            path.unlink() if wrong is None else path.write_bytes(wrong)
            yield path
        path.write_bytes(content)


def test_node_that_has_lost_a_file_displaces_no_backup(node):
    good = back_up(node)
    others = ("tm/payloads.sqlite", "node.json", "../../genesis.json")
    for _ in damages([*(path for _, path in key_files(node)), *(node / name for name in others)]):
        with pytest.raises(CorruptFileError):
            back_up(node)
        assert [*good.parent.iterdir()] == [good]
    assert [back_up(node)] == kept()


def test_damage_to_sealed_keys_is_found(node, tmp_path):
    seal_node(node, KeysSpec(seal=program_service(tmp_path / "service")))
    (node / "data/private/ENCRYPTED").touch()
    check_start(node)
    spare = ("node", "payloads")  # the nodekey has a second file, and this store is not encrypted yet
    for _ in damages([node / "seal.json", *(path for kind, path in key_files(node) if kind.name not in spare)]):
        with pytest.raises(QuorumkitError):
            check_start(node)
    for path, field in ((node / "tm/tm.key", '"crypto": "'), (node / "seal.json", '"wrapped": "')):
        path.write_text((text := path.read_text()).replace(field, f"{field}AAAA"))
        with pytest.raises(QuorumkitError):
            check_start(node)
        path.write_text(text)
    (node / "data/private/marker.manifest.000001.MANIFEST-000001").touch()
    with pytest.raises(CorruptFileError, match="format-version is missing"):
        check_start(node)


@pytest.mark.parametrize("name", ["tm/tm.key", "tm/payloads.sqlite"])
def test_verify_refuses_what_an_earlier_release_saved_of_a_damaged_node(node, name, capsys):
    for number, _ in enumerate(damages([node / name])):
        with pytest.MonkeyPatch.context() as earlier:
            earlier.setattr("quorumkit.backup.snapshot.check_start", lambda *_, **__: None)
            earlier.setattr(Outline, "fault", lambda self: None)
            path = back_up(node)
        assert run(["backup", "verify", str(path), *KEY]) == 1
        assert f"could not start from it: nodes/node1/{name}" in capsys.readouterr().err
        assert run(["restore", str(path), f"rest{number}", *KEY]) == 0, "its other files may be needed"
        assert "cannot start from this backup" in capsys.readouterr().err


def test_last_backup_of_a_lost_payload_store_stays(node):
    back_up(node)
    last = back_up(node)
    for path in node.glob("tm/payloads.sqlite*"):
        path.unlink()
    write_payloads(node, first=1000)
    back_up(node)
    assert [last, back_up(node)] == kept()


def test_restored_copy_leaves_the_backups_alone_until_it_takes_over(node):
    original = back_up(node)
    assert run(["restore", "disk", "drill", *KEY]) == 0
    copy = Path("drill/nodes/node1").absolute()
    back_up(copy)
    apart = back_up(copy)
    assert (kept(), [*apart.parent.iterdir()]) == ([original], [apart])
    assert run(["backup", "take-over", "drill"]) == 0
    assert [back_up(copy)] == kept()


def test_restored_copy_with_a_folder_of_its_own_needs_no_command(node):
    original = back_up(node)
    assert run(["restore", "disk", "moved", *KEY]) == 0
    original.unlink()
    for _ in range(2):
        assert [back_up(Path("moved/nodes/node1").absolute())] == kept()


def test_restore_from_a_folder_takes_the_newest_backup_that_counts(node, capsys):
    good = shutil.copy(back_up(node), ".")
    (node / "password").unlink()
    with pytest.MonkeyPatch.context() as earlier:
        earlier.setattr("quorumkit.backup.snapshot.check_start", lambda *_, **__: None)
        earlier.setattr(Outline, "fault", lambda self: None)
        back_up(node)
    assert run(["restore", "disk", "back", *KEY]) == 1
    shutil.move(good, "disk")
    assert run(["backup", "verify", "disk", *KEY]) == 1
    assert run(["restore", "disk", "back", *KEY]) == 0
    assert "trying the older" in capsys.readouterr().err
    assert Path("back/nodes/node1/password").exists()


def test_copy_that_has_outlived_its_original_is_not_passed_over(node, capsys):
    original = back_up(node)
    assert run(["restore", "disk", "second", *KEY]) == 0
    assert f"backup take-over -d {Path.cwd()}/second" in capsys.readouterr().err
    apart = back_up(Path("second/nodes/node1").absolute()).parent
    original.rename(original.with_name(f"bank-2020{original.name[9:]}"))
    assert run(["restore", "disk", "third", *KEY]) == 2
    assert apart.name in capsys.readouterr().err
    assert run(["restore", str(apart), "third", *KEY]) == 0


def test_example_key_is_refused_but_stops_no_node_that_has_it(node, capsys):
    def put_example(path):
        path.write_text(path.read_text().replace(str(IDENTITY.to_public()), EXAMPLE))

    bank = NetworkDirectory(Path("bank"))
    put_example(bank.spec)
    with pytest.raises(QuorumkitError, match=r"backup\.recipients: that is the example"):
        generate(bank, bank.read_spec(), bft_addresses(bank.read_spec()), silent)
    put_example(node / "node.json")
    generate(bank, bank.read_spec(), bft_addresses(bank.read_spec()), silent)
    with pytest.raises(QuorumkitError, match="that is the example"):
        back_up(node)
    with pytest.raises(QuorumkitError, match="that is the example"):
        seal_node(node, KeysSpec(seal=program_service(Path("service").absolute()), offline=EXAMPLE))
