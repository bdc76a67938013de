"""The credentials that containers get for their key service."""

from __future__ import annotations

import os

import pytest

from quorumkit.cli.main import run
from quorumkit.errors import UsageError
from quorumkit.model import seal
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.spec_file import parse_spec
from quorumkit.operations.lifecycle.create import generate
from quorumkit.platforms.compose import project as compose_project
from quorumkit.platforms.compose.platform import ComposePlatform
from quorumkit.platforms.compose.project import Project
from quorumkit.platforms.compose.render import passed_variables
from quorumkit.util.credentials import without_credentials
from quorumkit.util.reporting import silent
from support.samples import bft_addresses

VAULT = "vault://vault.example/transit/key"


@pytest.fixture
def containers(monkeypatch):
    """The running containers, for a Compose that writes its arguments and credentials to the file `seen`."""
    monkeypatch.setattr(seal, "_given", {})
    for name in os.environ.keys() - without_credentials(os.environ).keys():
        monkeypatch.delenv(name)
    script = 'shift 3; echo "$@" $(env | grep -E "^(VAULT|AWS)_" | LC_ALL=C sort) >> seen'
    found = {
        name: {"Config": {"Env": ["VAULT_TOKEN=old", "VAULT_NAMESPACE", "A=b"]}, "State": {"Status": "running"}}
        for name in ("node1", "node2")
    }
    monkeypatch.setattr(Project, "command", lambda _: ["sh", "-c", script, "compose"])
    monkeypatch.setattr(Project, "read", lambda _: {"services": dict.fromkeys(["gateway", "node1", "node2"])})
    monkeypatch.setattr(Project, "containers", lambda _: found)
    return found


def project_in(path, service=VAULT):
    spec = parse_spec({"name": "bank", "runtime": "compose", "keys": {"seal": service}})
    return Project(NetworkDirectory(path), spec)


async def commands(project, **options):
    (project.directory / "seen").write_text("")
    await project.up(**options)
    return (project.directory / "seen").read_text().splitlines()


async def test_running_containers_keep_their_credentials_until_each_is_renewed(containers, tmp_path, monkeypatch):
    project = project_in(tmp_path)
    assert (await commands(project), project.changed_credentials()) == (["VAULT_TOKEN=old"], {})
    monkeypatch.setenv("VAULT_TOKEN", "new")
    monkeypatch.setenv("VAULT_NAMESPACE", "bank")
    assert await commands(project) == ["VAULT_TOKEN=old"]
    assert project.changed_credentials() == {name: ["VAULT_TOKEN", "VAULT_NAMESPACE"] for name in containers}
    assert await commands(project, renew=["node2"]) == [
        "--no-deps node1 VAULT_TOKEN=old",
        "--no-deps gateway node2 VAULT_NAMESPACE=bank VAULT_TOKEN=new",
    ]


async def test_new_container_gets_the_contents_of_files_and_what_the_command_lacks(containers, tmp_path, monkeypatch):
    del containers["node2"]
    (tmp_path / "authority").write_text("certificate\r\n")
    monkeypatch.setenv("VAULT_CACERT", str(tmp_path / "authority"))
    (seen,) = await commands(project_in(tmp_path), services=["node2"])
    assert seen.endswith("VAULT_CACERT_BYTES=certificate VAULT_TOKEN=old")


async def test_containers_get_the_credentials_of_a_cloud_for_a_program(containers, tmp_path, monkeypatch):
    for container in containers.values():
        container["Config"]["Env"] = []
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "id")
    assert await commands(project_in(tmp_path, "command:kms")) == ["AWS_ACCESS_KEY_ID=id"]
    assert "AWS_ACCESS_KEY_ID" in passed_variables(parse_spec({"name": "bank", "keys": {"seal": "command:kms"}}))
    assert "AWS_ACCESS_KEY_ID" not in passed_variables(parse_spec({"name": "bank", "keys": {"seal": VAULT}}))


async def test_token_is_refused_with_the_default_image(tmp_path):
    with pytest.raises(UsageError, match="no libraries for PKCS#11"):
        await project_in(tmp_path, "pkcs11:token=nodes;object=key").up()


def test_keys_are_not_sealed_for_containers_that_could_not_open_them(tmp_path, capsys):
    spec = parse_spec({"name": "bank", "runtime": "compose", "nodes": {"validators": 1}})
    generate(NetworkDirectory(tmp_path / "bank"), spec, bft_addresses(spec), silent)
    assert run(["keys", "seal", str(tmp_path / "bank"), "--with", "command:true"]) == 2
    assert "only if the spec names the service" in capsys.readouterr().err


@pytest.mark.parametrize("identities", ["generated", "exchanged"])
def test_containers_get_the_variables_of_object_stores_only_with_scheduled_backups(tmp_path, monkeypatch, identities):
    monkeypatch.setattr(compose_project, "docker_subnets", dict)
    monkeypatch.setattr(compose_project, "docker", lambda *arguments: "")

    def environment(name, **more):
        spec = parse_spec({"name": name, "runtime": "compose", "identities": identities, **more})
        directory = NetworkDirectory(tmp_path / name)
        directory.path.mkdir()
        network = generate(directory, spec, bft_addresses(spec), silent) if identities == "generated" else None
        ComposePlatform(directory, spec).write_files(network)
        return Project(directory, spec).read()["services"]["node1"].get("environment", {})

    recipient = "age1xwxvnc3ulzty5haccsdpd673ertkdwykyyng3ventlgy34caugys2j6c56"
    passed = environment("with", backup={"to": "s3://bucket/folder", "recipients": [recipient]})
    assert passed["AWS_SECRET_ACCESS_KEY"] is None
    assert "VAULT_TOKEN" not in passed
    assert "AWS_SECRET_ACCESS_KEY" not in environment("without")
