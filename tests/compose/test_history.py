"""Nodes in containers take the history from before a migration."""

import pytest

from support.networks import quorumkit
from support.old_history import PRIVATE, PUBLIC, RECORDED, assert_same_answers, recorded

pytestmark = [pytest.mark.compose, pytest.mark.slow]


@pytest.mark.parametrize("options", [(), ("--exchange",)], ids=["directories", "volumes"])
def test_containers_answer_for_the_old_chain(new_project, options):
    project, old = new_project(f"history{len(options)}"), recorded()
    nodes = ("-n", "1", "--observers", "1", "--private", "--alloc", str(RECORDED / "public.state"))
    project.up(*nodes, "--runtime", "compose", "--name", project.name, *options)

    project.on_node("history add", str(PUBLIC))
    project.on_node("history add --node node1", str(PRIVATE))

    for node, name in zip(project.status().values(), ("party", "outsider"), strict=True):
        assert_same_answers(node["rpc_url"], old[name])
    assert "from before the migration are there" in quorumkit("doctor", project.path).out
