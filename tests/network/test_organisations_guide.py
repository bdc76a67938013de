"""The commands of the guide for several organisations."""

from __future__ import annotations

import contextlib
import os
import re
from pathlib import Path

import psutil
import pytest

from quorumkit.engines.base import Binary
from support import tutorial
from support.paths import ROOT

pytestmark = pytest.mark.network

PAGE = ROOT / "docs/how-to/several-organisations.md"


def stop_nodes(folder: Path) -> None:
    """Stops the node programs that were started in that folder."""
    processes = psutil.process_iter(["cwd", "cmdline"])
    nodes = [each for each in processes if each.info["cwd"] == str(folder) and "--exchange" in each.info["cmdline"]]
    for node in nodes:
        with contextlib.suppress(psutil.NoSuchProcess):
            node.terminate()
    psutil.wait_procs(nodes, timeout=90)


def test_two_organisations_share_roles_and_a_private_contract(bft: Binary, tmp_path: Path) -> None:
    [spec] = re.findall(r"```yaml\n(.*?)```", PAGE.read_text(encoding="utf-8"), re.DOTALL)
    (tmp_path / "ledger.yaml").write_text(spec)
    own_addresses = {"127.0.0.1": f"127.{1 + os.getpid() // 256 % 250}.{os.getpid() % 256}.1"}
    try:
        tutorial.follow("Agree on the network", "Next", tmp_path, own_addresses, PAGE)
    finally:
        stop_nodes(tmp_path)
