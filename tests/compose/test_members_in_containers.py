"""Two organisations that each run their node with Compose."""

from __future__ import annotations

import contextlib
import http.client
import json
import os
from pathlib import Path

import pytest

from support.certificates import authority, certify
from support.compose_projects import eventually, quorumkit
from support.ports import free_ports

pytestmark = [pytest.mark.compose, pytest.mark.slow]


@pytest.mark.parametrize("has_links", [False, True], ids=["five ports", "link"])
def test_member_joins_and_returns_from_its_backup(engine: None, tmp_path: Path, has_links: bool) -> None:
    bank, insurer, invitation = tmp_path / "bank", tmp_path / "insurer", tmp_path / "invitation"
    subnet, compose = f"127.{1 + os.getpid() // 256 % 250}.{os.getpid() % 256}", ("--runtime", "compose")
    files, own = authority(tmp_path / "files"), tmp_path / "own.yaml"
    certify(files, files, "own", address=f"{subnet}.32", days=30)
    (files / "own.key").chmod(0o644)  # for the container's user
    link = {"certificate": str(files / "own.pem"), "key": str(files / "own.key")}
    own.write_text(json.dumps({"member": {"link": link if has_links else None}}))
    try:
        founder = ("--name", f"qk{os.getpid()}-ledger", "--private", "--member", "bank", "--host", f"{subnet}.31")
        quorumkit("up", bank, *founder, *compose, *["--link-port=8443"] * has_links)
        invitation.write_text(quorumkit("members", "invite", "insurer", "-d", bank).out)
        quorumkit("join", insurer, "--invitation-file", invitation, "--host", f"{subnet}.32", *compose, "--spec", own)
        contract = quorumkit("console", "-d", bank, "--exec", "storage.deploy(7, ['insurer']).address").out.strip()
        (secret := tmp_path / "passphrase").write_text("correct horse")
        backup = (tmp_path / "insurer.backup", "--passphrase-file", secret)
        quorumkit("backup", insurer, "--output", *backup)
        quorumkit("destroy", insurer, "--yes")
        quorumkit("restore", *backup, insurer)
        quorumkit("up", insurer)
        read = ("console", "-d", insurer, "--exec", f"storage.at({contract}).get()")
        eventually(lambda: quorumkit(*read, code=None).out.strip() == "7", "the private contract", pause=1)
        quorumkit("down", insurer)
        quorumkit("up", insurer)
        assert quorumkit("verify", insurer, "--json").json["others"]["same"] == ["bank"]
    finally:
        for directory in (insurer, bank):
            quorumkit("destroy", directory, "--yes", code=None)


def test_container_with_refused_keys_is_unhealthy_and_can_be_repaired(engine: None, tmp_path: Path) -> None:
    bank, insurer, invitation = tmp_path / "bank", tmp_path / "insurer", tmp_path / "invitation"
    subnet, compose = f"127.{1 + os.getpid() // 256 % 250}.{os.getpid() % 256}", ("--runtime", "compose")
    (own := tmp_path / "own.yaml").write_text(json.dumps({"ports": {"health": (port := free_ports(1)[0])}}))

    def health() -> int:
        """Asks as the container's health check does."""
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=30)) as connection:
            connection.request("GET", "/readyz")
            return connection.getresponse().status

    def approve(member: Path, start: str, code: int = 0) -> None:
        def waiting() -> list[str]:
            decisions = quorumkit("votes", member, "--json").json["decisions"]
            return [each["id"] for each in decisions if each["id"].startswith(start) and each["waits_for"]]

        quorumkit("votes", "approve", eventually(waiting, start, pause=1)[0], "-d", member, code=code)

    try:
        founder = ("--name", f"qk{os.getpid()}-ledger", "--private", "--member", "bank", "--host", f"{subnet}.33")
        quorumkit("up", bank, *founder, *compose)
        invitation.write_text(quorumkit("members", "invite", "insurer", "-d", bank).out)
        quorumkit("join", insurer, "--invitation-file", invitation, "--host", f"{subnet}.34", *compose, "--spec", own)
        quorumkit("console", "-d", insurer, "--exec", "storage.deploy(7, ['bank'])")
        (secret := tmp_path / "passphrase").write_text("correct horse")
        backup = (tmp_path / "insurer.backup", "--passphrase-file", secret)
        quorumkit("backup", insurer, "--output", *backup)
        rotate = ("keys", "rotate", "--key", "tm", "-d", insurer)
        quorumkit(*rotate, code=3)
        approve(bank, "parties-")
        quorumkit(*rotate)
        quorumkit("destroy", insurer, "--yes")
        quorumkit("restore", *backup, insurer)

        assert "refuse its keys" in quorumkit("up", insurer, code=1).err
        quorumkit("node", "repair", "insurer", "private-state", "--yes", "-d", insurer)
        assert (quorumkit("status", insurer, "--json").json["nodes"][0]["state"], health()) == ("running", 503)
        quorumkit(*rotate, "--again", code=3)
        eventually(lambda: health() == 200, "the node is ready", pause=1)
        approve(bank, "hand-over-insurer", code=3)
        approve(insurer, "parties-")
        quorumkit(*rotate)
    finally:
        for directory in (insurer, bank):
            quorumkit("destroy", directory, "--yes", code=None)
