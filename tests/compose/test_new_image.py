"""A new image reaches running containers only through `upgrade`, which changes one at a time."""

import pytest

from support.compose_projects import docker, quorumkit
from support.members import edit_spec

pytestmark = [pytest.mark.compose, pytest.mark.slow]


def test_up_keeps_running_containers_and_a_node_in_one_can_be_repaired(new_project, tmp_path):
    project = new_project("image")
    project.up("-n", "2", "--runtime", "compose", "--name", project.name)
    before, newer = [project.container(number) for number in (1, 2)], f"{project.name}:newer"
    (tmp_path / "Dockerfile").write_text(f"FROM {before[0]['Config']['Image']}\nLABEL is=newer\n")
    docker("build", "--tag", newer, tmp_path)
    edit_spec(project, "compose", image=newer)

    assert "node1, node2: still the previous image" in project.up().out
    assert [project.container(number)["Id"] for number in (1, 2)] == [each["Id"] for each in before]
    quorumkit("upgrade", project.path)
    assert {project.container(number)["Config"]["Image"] for number in (1, 2)} == {newer}
    assert "previous image" not in project.up().out

    max((project.node(2) / "data/geth/chaindata").glob("*.log")).unlink()
    assert "quorumkit node repair node2 chain" in quorumkit("check", project.path, "--timeout", "1", code=1).out
    project.on_node("node repair", "node2", "chain")
    quorumkit("check", project.path, "--timeout", "60")
