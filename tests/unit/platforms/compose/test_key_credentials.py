"""The credentials that containers get for their key service."""

from __future__ import annotations

import pytest

from quorumkit.cli.main import run
from quorumkit.errors import UsageError
from quorumkit.model import seal
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.spec_file import parse_spec
from quorumkit.operations.lifecycle.create import generate
from quorumkit.platforms.compose.platform import ComposePlatform
from quorumkit.platforms.compose.project import Project
from quorumkit.util.key_services import VARIABLES
from quorumkit.util.reporting import silent
from support.samples import bft_addresses


@pytest.fixture
def project(tmp_path, monkeypatch):
    """Returns a factory for projects whose Compose writes its environment to the file `seen`."""
    monkeypatch.setattr(seal, "_given", {})
    for name in VARIABLES:
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setattr(Project, "command", lambda _: ["sh", "-c", "env > seen"])
    monkeypatch.setattr(Project, "containers", lambda _: {"node1": {"Config": {"Env": ["VAULT_TOKEN=old", "A=b"]}}})

    def create(service):
        spec = parse_spec({"name": "bank", "runtime": "compose", "keys": {"seal": service}})
        return Project(NetworkDirectory(tmp_path), spec)

    return create


async def test_containers_get_the_contents_of_files_and_keep_what_the_command_lacks(project, tmp_path, monkeypatch):
    async def seen():
        await project("vault://vault.example/transit/key").run("up")
        return {line for line in (tmp_path / "seen").read_text().splitlines() if line.startswith("VAULT_")}

    assert await seen() == {"VAULT_TOKEN=old"}
    for name, text in (("VAULT_TOKEN_FILE", "new"), ("VAULT_CACERT", "certificate")):
        (tmp_path / name).write_text(f"{text}\r\n")
        monkeypatch.setenv(name, str(tmp_path / name))
    assert await seen() > {"VAULT_TOKEN=new", "VAULT_CACERT_BYTES=certificate"}


async def test_token_is_refused_with_the_default_image(project):
    with pytest.raises(UsageError, match="no libraries for PKCS#11"):
        await project("pkcs11:token=nodes;object=key").run("up")


def test_keys_are_not_sealed_for_containers_that_could_not_open_them(tmp_path, capsys):
    spec = parse_spec({"name": "bank", "runtime": "compose", "nodes": {"validators": 1}})
    generate(NetworkDirectory(tmp_path / "bank"), spec, bft_addresses(spec), silent)
    assert run(["keys", "seal", str(tmp_path / "bank"), "--with", "command:true"]) == 2
    assert "only if the spec names the service" in capsys.readouterr().err


@pytest.mark.parametrize("identities", ["generated", "exchanged"])
def test_containers_get_the_variables_of_object_stores_only_with_scheduled_backups(tmp_path, identities):
    def environment(name, **more):
        spec = parse_spec({"name": name, "runtime": "compose", "identities": identities, **more})
        directory = NetworkDirectory(tmp_path / name)
        directory.path.mkdir()
        network = generate(directory, spec, bft_addresses(spec), silent) if identities == "generated" else None
        ComposePlatform(directory, spec).write_files(network)
        return Project(directory, spec).read()["services"]["node1"].get("environment", {})

    recipient = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"
    passed = environment("with", backup={"to": "s3://bucket/folder", "recipients": [recipient]})
    assert passed["AWS_SECRET_ACCESS_KEY"] is None
    assert "VAULT_TOKEN" not in passed
    assert "AWS_SECRET_ACCESS_KEY" not in environment("without")
