"""Backups, members and upgrades on rootless Docker and rootless Podman."""

import os

import pytest

from quorumkit.platforms.image import BASE
from support.compose_projects import OTHER_USER, quorumkit
from support.ports import free_ports
from support.rootless import ENGINES, UP, user_with_engine

pytestmark = [pytest.mark.compose, pytest.mark.slow, pytest.mark.release]


@pytest.fixture(scope="module", params=ENGINES)
def user(request, engine, tmp_path_factory):
    with user_with_engine(request.param, tmp_path_factory.mktemp("home")) as made:
        yield made


def test_nodes_on_volumes_are_restored_from_a_backup(user):
    before = user.quorumkit("up", "own", "-n", "2", "--exchange", *UP).json
    (user.home / "passphrase").write_text("a passphrase for this test only")
    user.quorumkit("backup", "own", "--output", "own.backup", "--passphrase-file", "passphrase")
    user.quorumkit("destroy", "own", "--yes")
    assert user.docker("volume", "ls", "--quiet").out == ""

    user.quorumkit("restore", "own.backup", "own", "--passphrase-file", "passphrase")
    after = user.quorumkit("up", "own", *UP).json
    assert [node["account"] for node in after["nodes"]] == [node["account"] for node in before["nodes"]]
    assert after["verify"]["block"] > before["verify"]["block"]
    user.quorumkit("destroy", "own", "--yes")


def test_member_is_reachable_from_this_machine_or_refused(user):
    host = f"127.{1 + os.getpid() // 256 % 250}.{os.getpid() % 256}.34"
    up = user.quorumkit("up", "bank", "--member", "bank", "--host", host, *UP, code=None)
    if user.engine == "docker" and up.code:  # versions before 29.5
        assert "needs this machine's network" in up.out + up.err
        assert not (user.home / "bank").exists()
        return
    assert up.code == 0, up
    assert quorumkit("verify", "--rpc", up.json["nodes"][0]["rpc_url"], "--json").json["ok"]
    user.quorumkit("destroy", "bank", "--yes")


def test_failed_upgrade_goes_back_to_an_image_whose_tag_was_built_again(user):
    def running_image():
        return user.docker("inspect", "--format={{.Image}}", "old-node1-1").out

    # Other tests do not see this user's reservations, and would take a default port while the container is replaced.
    spec = user.home / "old/quorumkit.yaml"
    spec.parent.mkdir()
    spec.write_text(f"name: old\nports: {{rpc: {free_ports(1)[0]}}}\n")
    for path in (spec.parent, spec):
        os.chown(path, OTHER_USER, OTHER_USER)
    user.quorumkit("up", "old", "-n", "1", *UP)
    before = running_image()
    user.docker("tag", BASE, "localhost/base:1")
    built = user.quorumkit("image", "build", "--base", "localhost/base:1", "--json").json
    assert built["id"] != before.strip()
    (user.home / "broken").mkdir()
    (user.home / "broken/Dockerfile").write_text(f'FROM {built["tag"]}\nENTRYPOINT ["sh", "-c", "exit 1"]\n')
    user.docker("build", "--tag", "localhost/broken:1", "broken")

    assert "nothing else was changed" in user.quorumkit("upgrade", "old", "--image", "localhost/broken:1", code=1).err
    assert running_image() == before
    user.quorumkit("upgrade", "old")
    assert running_image().strip() == built["id"]
    user.quorumkit("destroy", "old", "--yes")
    user.quorumkit("image", "build", "--base", BASE)
    assert "replaced" not in user.docker("image", "ls").out
