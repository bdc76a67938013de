"""Ordinary mistakes and accidents do no harm."""

from __future__ import annotations

import errno
import os
import socket
from pathlib import Path

import pytest

from quorumkit.cli.main import run
from quorumkit.errors import PortError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.directory_owner import keeping_owner, ownership_hint
from quorumkit.model.spec_file import changed_spec
from quorumkit.operations.lifecycle import up
from quorumkit.platforms import member_ports, ports
from quorumkit.platforms.reservations import open_reservations
from support.fake_platform import FakePlatform
from support.pasting import parameters_of
from support.samples import fixed_addresses, spec_of

USER = 1234


@pytest.fixture
def owners(monkeypatch):
    """Returns the owners that files seem to have, by name, as only root could change them. Others belong to root."""
    by_name, stat = {}, os.stat

    def stat_with_owner(path, **options):
        found = stat(path, **options)
        uid = by_name.get(Path(str(path)).name, 0)
        return os.stat_result((*found[:4], uid, uid, *found[6:]), {"st_mtime": found.st_mtime})

    monkeypatch.setattr(os, "stat", stat_with_owner)
    monkeypatch.setattr(os, "supports_dir_fd", {*os.supports_dir_fd, stat_with_owner})
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    return by_name


def test_root_does_not_start_the_nodes_of_a_user(generated, owners, owner_after_chown, capsys):
    owners["nodes"] = USER
    assert run(["up", str(generated.path)]) == 2
    assert f"run the same command as {USER}, without sudo" in capsys.readouterr().err
    assert not (generated.state / "supervisor.log").exists()


def test_user_gets_what_root_writes_and_nothing_else(generated, owners, owner_after_chown, tmp_path):
    owners["nodes"] = USER
    os.utime(generated.spec, (0, 0))
    (secret := tmp_path / "secret").touch()
    with keeping_owner(generated):
        (generated.state / "new").mkdir()
        (generated.state / "new/file").touch()
        (generated.state / "link").hardlink_to(secret)
        (generated.state / "symlink").symlink_to(secret)
    assert [owner_after_chown(generated.state / name) for name in ("new", "new/file")] == [USER, USER]
    assert [owner_after_chown(path) for path in (generated.spec, secret)] == [None, None]


def test_owner_is_told_how_to_take_back_the_files_of_root(generated, owners, monkeypatch, capsys):
    def refuse(*_, **__):
        raise PermissionError(errno.EACCES, "Permission denied", "node.json")

    owners |= {path.name: USER for path in (generated.path, *generated.path.rglob("*"))}
    monkeypatch.setattr(os, "geteuid", lambda: USER)
    assert ownership_hint(generated) is None
    del owners["node.json"]
    monkeypatch.setattr(up, "start_network", refuse)
    assert run(["up", str(generated.path)]) == 1
    assert f"`sudo chown -R {USER}: {generated.path}`" in capsys.readouterr().err


@pytest.mark.parametrize("content", [b"", bytes(100), b'{"format": 2, "net'])
def test_up_writes_the_files_again_that_a_loss_of_power_has_taken(generated, monkeypatch, content):
    platform = FakePlatform(generated.load())
    platform.replace_all(monkeypatch)
    platform.endpoints = fixed_addresses
    monkeypatch.setattr(up, "check_programs", lambda *_, **__: [])
    files = [generated.genesis, generated.node("node1") / "node.json", generated.node("node2") / "geth.toml"]
    assert run(["up", str(generated.path)]) == 0
    before = [file.read_bytes() for file in files]
    for file in files:
        file.write_bytes(content)
    assert run(["up", str(generated.path)]) == 0
    assert [file.read_bytes() for file in files] == before


def test_second_ledger_leaves_the_ports_of_a_stopped_one(tmp_path, monkeypatch):
    monkeypatch.setattr(ports, "can_listen", lambda host, port: True)

    def found(name, host):
        assert run(["init", str(tmp_path / name), "--member", "bank", "--host", host, "--private"]) == 0
        directory = NetworkDirectory(tmp_path / name)
        chosen = member_ports.member_ports(directory.read_spec(), directory.node("node1"))
        return {chosen.endpoints.rpc_bind.port, *chosen.for_members}

    first = found("first", "127.0.0.1")
    assert 8545 in first
    assert first.isdisjoint(found("second", "127.0.0.1"))
    assert found("elsewhere", "127.0.0.2") == found("first", "127.0.0.1") == first
    with open_reservations(tmp_path / "mynet") as reservations:
        assert first.isdisjoint(ports.choose_each(reservations, "rpc", None, 3))


def test_privileged_port_is_not_called_taken(tmp_path, monkeypatch):
    def refuse(self, address):
        raise PermissionError(errno.EACCES, "Permission denied")

    monkeypatch.setattr(socket.socket, "bind", refuse)
    monkeypatch.setattr(ports, "port_is_free", lambda port: ports.can_listen("127.0.0.1", port))
    with open_reservations(tmp_path) as reservations, pytest.raises(PortError, match="80 is only for root") as refused:
        ports.choose_each(reservations, "rpc", 80, 1)
    assert "ip_unprivileged_port_start=80" in refused.value.hint


def test_versions_may_begin_with_v():
    assert parameters_of("quorumkit upgrade --engine-version v1.17.12")["version"] == "1.17.12"
    assert parameters_of("quorumkit image build --engine-version v1.17.12")["engine_version"] == "1.17.12"
    assert changed_spec(spec_of(1), {"engine.version": "v1.13.14"}).engine.version == "1.13.14"
