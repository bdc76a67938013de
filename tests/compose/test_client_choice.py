"""Containers take other versions of both clients."""

import pytest

from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.spec_writing import write_fields
from support.compose_projects import quorumkit


@pytest.mark.compose
@pytest.mark.slow
@pytest.mark.timeout(1200)
def test_upgrade_builds_an_image_with_the_chosen_versions(new_project):
    project = new_project("versions")
    project.init(2, "--engine", "geth")
    write_fields(NetworkDirectory(project.path), {"engine.version": "1.17.11", "engine.cometbft": ["0.40.0"]})

    def versions():
        found = quorumkit("status", project.path, "--json").json["versions"]
        return [(each["client"], each["cometbft"]) for each in found.values()]

    project.up()
    assert versions() == [("geth 1.17.11", "0.40.0")] * 2
    quorumkit("upgrade", project.path, "--engine-version", "1.17.12", "--cometbft", "0.40.1")
    assert versions() == [("geth 1.17.12", "0.40.0")] * 2
    project.on_node("rules set", "--cometbft", "0.40.1", "--yes")
    assert versions() == [("geth 1.17.12", "0.40.1")] * 2
    project.verify()
    built = quorumkit("image", "build", "--engine-version", "1.17.12", "--cometbft", "0.40.1", "--json").json
    assert built["id"] == project.container(1)["Image"]
