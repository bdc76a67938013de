"""Sealed keys in containers, with a real Vault."""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from support.compose_projects import docker, quorumkit, this_machine
from support.key_services import Vault, files_with, needs_vault, running_vault, secrets_of
from support.sealed_members import Run, replace_keys

pytestmark = [pytest.mark.compose, pytest.mark.slow, needs_vault]


@pytest.fixture
def vault(engine: None, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Vault]:
    host = this_machine()
    with running_vault(tmp_path, host) as found:
        monkeypatch.setenv("VAULT_TOKEN", found.token)
        monkeypatch.setenv("VAULT_CACERT", str(found.authority))
        yield found


def test_sealed_member_replaces_its_keys(vault: Vault, tmp_path: Path) -> None:
    bank, insurer, invitation, spec = (tmp_path / name for name in ("bank", "insurer", "invitation", "own.yaml"))
    subnet, compose = f"127.{1 + os.getpid() // 256 % 250}.{os.getpid() % 256}", ("--runtime", "compose")
    spec.write_text(json.dumps({"keys": {"seal": vault.key}}))

    def member(directory: Path) -> Run:
        def run(*words: str) -> str:
            done = quorumkit(*words, "-d", directory, code=None)
            assert done.code in (0, 3) or words[0] == "console", done
            return done.out

        return run

    def restart() -> None:
        quorumkit("down", insurer)
        quorumkit("up", insurer)

    try:
        founder = ("--name", f"qk{os.getpid()}-sealed", "--private", "--member", "bank", "--host", f"{subnet}.33")
        quorumkit("up", bank, *founder, *compose)
        refused = quorumkit("keys", "seal", bank, "--with", vault.key, code=2)
        assert "only if the spec names the service" in refused.err
        with (bank / "quorumkit.yaml").open("a") as file:
            file.write(f"keys:\n  seal: {vault.key}\n")
        quorumkit("up", bank)
        quorumkit("up", bank, env={"VAULT_TOKEN": "", "VAULT_CACERT": ""})  # the container keeps its credentials
        invitation.write_text(quorumkit("members", "invite", "insurer", "-d", bank).out)
        quorumkit("join", insurer, "--invitation-file", invitation, "--host", f"{subnet}.34", "--spec", spec, *compose)

        replace_keys(member(bank), member(insurer), restart)

        assert files_with(insurer, [*secrets_of(insurer / "nodes/node2"), vault.token.encode()]) == []
    finally:
        for directory in (insurer, bank):
            quorumkit("destroy", directory, "--yes", code=None)


@pytest.mark.parametrize("identities", ["generated", "exchanged"])
def test_owner_of_sealed_containers_replaces_a_key(vault: Vault, tmp_path: Path, identities: str) -> None:
    (path := tmp_path / "mynet").mkdir()
    spec = {"name": f"qk{os.getpid()}-owned", "runtime": "compose", "nodes": {"validators": 2}}
    spec |= {"transaction_manager": {}, "keys": {"seal": vault.key}, "identities": identities}
    (path / "quorumkit.yaml").write_text(json.dumps(spec))
    try:
        quorumkit("up", path, "--verify")
        assert quorumkit("keys", "rotate", "node1", "--key", "tm", "-d", path, "--json").json["complete"]
        assert {each["state"] for each in quorumkit("private", "list", "-d", path, "--json").json["contracts"]} == {
            "active"
        }
        found = quorumkit("keys", "list", path, "--json").json["nodes"]
        assert {key["sealed"] for node in found.values() for key in node["keys"]} == {True}
    finally:
        quorumkit("destroy", path, "--yes", code=None)


def test_new_token_reaches_containers_one_at_a_time_or_if_they_wait(vault: Vault, tmp_path: Path) -> None:
    (path := tmp_path / "mynet").mkdir()
    name = f"qk{os.getpid()}-token"
    spec = {"name": name, "runtime": "compose", "nodes": {"validators": 2}, "keys": {"seal": vault.key}}
    (path / "quorumkit.yaml").write_text(json.dumps(spec))
    first, second, third = ({"VAULT_TOKEN": vault.new_token()} for _ in range(3))

    def containers() -> list[str]:
        return [
            docker("ps", "-q", "-f", f"label=com.docker.compose.project={name}", "-f", f"name={node}").strip()
            for node in ("node1", "node2")
        ]

    try:
        quorumkit("up", path, env=first)
        before = containers()
        seen = docker("exec", before[0], "quorumkit", "doctor")
        assert "in the image, at /usr/local/bin/geth" in seen and "room for" not in seen
        said = quorumkit("up", path, env=second | {"VAULT_NAMESPACE": "root"}).out
        assert "node1, node2 need a restart for another VAULT_TOKEN, another VAULT_NAMESPACE" in said
        assert containers() == before

        vault.revoke(first["VAULT_TOKEN"])
        docker("restart", before[0])
        assert "waiting for its key service" in quorumkit("up", path, "--timeout", "20", env=first, code=None).err
        assert "node2 needs a restart" in quorumkit("up", path, env=second, code=None).out
        assert [now == earlier for now, earlier in zip(containers(), before, strict=True)] == [False, True]

        assert "restarted: node1, node2" in quorumkit("up", path, "--restart", env=third).out
        assert "restart" not in quorumkit("up", path, env=third).out
    finally:
        quorumkit("destroy", path, "--yes", code=None)
