"""The image of the guide to HSMs, with SoftHSM as the vendor."""

from __future__ import annotations

import contextlib
import json
import os
import re
import shlex
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from unittest import mock

from support.key_services import softhsm_token, softhsm_validator_key
from support.leftovers import PREFIX
from support.paths import ROOT
from support.sealed_members import Run
from support.tools import install_or_skip
from support.waiting import poll

PAGE = ROOT / "docs/how-to/sign-in-an-hsm.md"
KEY = "pkcs11:token=nodes;object=validator"
_WITH_TOKEN = """
COPY tokens /opt/tokens
COPY image.conf /etc/softhsm/softhsm2.conf
COPY quorumkit /opt/bin/
ENV PATH=/opt/bin:$PATH
"""
_WRAPPER = '#!/bin/sh\n[ -d /tmp/tokens ] || cp -r /opt/tokens /tmp\nexec /usr/local/bin/quorumkit "$@"\n'
"""SoftHSM writes to its token, so it needs a copy outside the read-only image."""


@contextlib.contextmanager
def image_with_token(folder: Path) -> Iterator[str]:
    """Builds the image by the guide, and adds a token that has `KEY`. A real HSM would be on the network."""
    folder.mkdir()
    with mock.patch.dict(os.environ, softhsm_token(folder)):
        softhsm_validator_key()
    (folder / "quorumkit").write_text(_WRAPPER)
    subprocess.run(["chmod", "-R", "a+rx", folder / "tokens", folder / "quorumkit"], check=True)
    (folder / "image.conf").write_text("directories.tokendir = /tmp/tokens\n")
    page, name = PAGE.read_text(), f"quorumkit/{PREFIX}hsm:test"
    (folder / "Dockerfile").write_text(re.search(r"```dockerfile\n(.*?)```", page, re.DOTALL)[1] + _WITH_TOKEN)
    install, build = (re.search(rf"(?m)^{start} .*", page)[0] for start in ("pip install", "docker build"))
    install_or_skip("python-pkcs11", [sys.executable, "-m", *shlex.split(install)], folder)
    environment = os.environ | {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
    subprocess.run(["bash", "-ec", build.replace("ledger-node:hsm", name)], cwd=folder, env=environment, check=True)
    try:
        yield name
    finally:
        subprocess.run(["docker", "image", "rm", "--force", name], check=True, capture_output=True)


def vote_and_move(bank: Run, insurer: Run, restart: Callable[[], None], next_key: str) -> None:
    """The insurer's key is `KEY`, until it moves to `next_key`. Each block needs the votes of both members."""
    assert "stays in vault://" in bank("keys", "list") and f"stays in {KEY}" in insurer("keys", "list")
    bank("validators", "add", "insurer")
    restart()
    insurer("verify")
    rotate = ("keys", "rotate", "--key", "validator", "--with", next_key, "--json")
    (decision,) = json.loads(insurer(*rotate))["open"]
    poll(lambda: decision["id"] in bank("votes"), "the vote", timeout=120, pause=1)
    bank("votes", "approve", decision["id"])
    assert json.loads(insurer(*rotate))["complete"]
    assert f"stays in {next_key}" in insurer("keys", "list")
    insurer("verify")
