"""Development on a Mac. On Linux, the commands and nodes of these tests get a Python that lacks what macOS lacks."""

import os
import subprocess
import sys

import pytest

from quorumkit.faults.fault import LINUX_KINDS
from quorumkit.util.files import cache_directory
from support import tutorial
from support.networks import brought_up, destroy, quorumkit
from support.paths import ROOT

pytestmark = pytest.mark.network

APPLICATION_TEST = """
import sys
from web3 import Web3

def test(quorum_network):
    assert sys.platform == "darwin"
    node = quorum_network.nodes[0]
    node.stop()
    node.start()
    eth = Web3(Web3.HTTPProvider(node.rpc_url)).eth
    sent = eth.send_transaction({"from": eth.accounts[0], "to": eth.accounts[0], "value": 1})
    assert eth.wait_for_transaction_receipt(sent).status == 1
"""


@pytest.fixture
def folder(bft, tmp_path, monkeypatch):
    """A folder like a Mac's temporary ones: behind a symbolic link, and too deep for the address of a socket."""
    if sys.platform != "darwin":
        monkeypatch.setenv("QUORUMKIT_CACHE", str(cache_directory()))
        monkeypatch.setenv("PYTHONPATH", str(ROOT / "tests/support/like_macos"), prepend=os.pathsep)
    (tmp_path / "private").mkdir()
    (tmp_path / "var").symlink_to("private")
    (deep := tmp_path / "var" / ("deep" * 20)).mkdir()
    return deep


def test_tutorial(folder):
    try:
        tutorial.follow("Start five nodes", "Run it with Docker Compose", folder, {})
        assert not (folder / "tutorial").exists()
    finally:
        destroy(folder / "tutorial")


def test_pytest_fixture(folder):
    (folder / "test_application.py").write_text(APPLICATION_TEST)
    command = [sys.executable, "-m", "pytest", "--quorum-nodes=1", "--quorum-private"]
    assert subprocess.call(command, cwd=folder, env=os.environ | {"TMPDIR": str(folder)}) == 0
    assert not [*folder.glob("quorumkit-*")]


@pytest.mark.parametrize(
    ("options", "spec"),
    [
        (["--member", "bank", "--host", "127.0.0.1", "--link-port", "8443"], None),
        ([], "keys: {seal: 'command:/usr/bin/false'}"),
        (["--engine", "goquorum"], None),
    ],
    ids=["link", "seal", "goquorum"],
)
def test_what_needs_linux_is_refused_before_any_build(folder, tmp_path, options, spec):
    if spec:
        (folder / "quorumkit.yaml").write_text(f"name: net\nnodes: {{validators: 1}}\n{spec}\n")
    cache = tmp_path / "cache"
    path = folder if spec else folder / "net"
    result = quorumkit("up", path, "-n", "1", *options, env={"QUORUMKIT_CACHE": str(cache), "PATH": ""})
    assert result.code == 2 and "runs only on Linux" in result.err and "a virtual one" in result.err, result.err
    assert not (cache / "engines").exists()


def test_faults_work_or_are_refused(folder):
    options = {"delay": ["--latency", "50"], "clock": ["--offset", "5"], "loss": ["--percent", "5"]}
    with brought_up(folder / "net", "-n", "2") as network:
        for kind in LINUX_KINDS:
            result = quorumkit("fault", kind, "node1", *options.get(kind, ()), "--dir", network.path)
            assert result.code and "runs only on Linux" in result.err and "kill or pause" in result.err, result.err
        assert network.run("rehearse", "--rounds", "1", "--seed", "1", "--json").out.count("only on Linux") == 3
