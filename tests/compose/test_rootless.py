"""An ordinary user runs networks on rootless Docker and rootless Podman, which these tests start."""

import pytest

from support.compose_projects import OTHER_USER
from support.rootless import ENGINES, UP, user_with_engine

pytestmark = [pytest.mark.compose, pytest.mark.slow]


@pytest.fixture(params=ENGINES)
def user(request, engine, tmp_path):
    with user_with_engine(request.param, tmp_path) as made:
        yield made


def test_private_network_is_verified_restarted_and_destroyed(user):
    assert user.quorumkit("up", "net", "-n", "2", *UP).json["verify"]["reads"] == {"node1": 42, "node2": 42}
    assert f"rootless {'Docker' if user.engine == 'docker' else 'Podman'}" in user.quorumkit("doctor", "net").out
    console = ("console", "-d", "net", "--exec")
    contract = user.quorumkit(*console, "storage.deploy(7, ['node2']).address", "node1").out.strip()

    user.quorumkit("node", "restart", "node2", "-d", "net")
    user.reboot()
    assert user.quorumkit("up", "net", *UP).json["verify"]["ok"]
    assert user.quorumkit(*console, f"storage.at({contract}).get()", "node2").out.strip() == "7"

    user.quorumkit("down", "net")
    assert {path.lstat().st_uid for path in (user.home / "net").rglob("*")} == {OTHER_USER}
    user.quorumkit("destroy", "net", "--yes")
    assert not (user.home / "net").exists()
    assert user.docker("ps", "--all", "--quiet").out == ""
    assert "net_quorum" not in user.docker("network", "ls").out
