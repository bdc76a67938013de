"""Two organisations that each run their node with Compose."""

from __future__ import annotations

import json
import os
from pathlib import Path

import pytest

from support.certificates import authority, certify
from support.compose_projects import eventually, quorumkit

pytestmark = [pytest.mark.compose, pytest.mark.slow]


@pytest.mark.parametrize("has_links", [False, True], ids=["five ports", "link"])
def test_member_joins_and_returns_from_its_backup(engine: None, tmp_path: Path, has_links: bool) -> None:
    bank, insurer, invitation = tmp_path / "bank", tmp_path / "insurer", tmp_path / "invitation"
    subnet, compose = f"127.{1 + os.getpid() // 256 % 250}.{os.getpid() % 256}", ("--runtime", "compose")
    files, own = authority(tmp_path / "files"), tmp_path / "own.yaml"
    certify(files, files, "own", days=30)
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
