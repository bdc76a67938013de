"""The location of the console's script in a container, and the choice of the sending account."""

from __future__ import annotations

import stat
import tempfile
from pathlib import Path
from typing import Any, cast

import pytest

from quorumkit.engines.base import Binary
from quorumkit.engines.binaries import GoInstaller
from quorumkit.engines.node_files import record_of
from quorumkit.errors import RpcError
from quorumkit.ethereum.rpc import Rpc
from quorumkit.model.engine import engine_profile
from quorumkit.operations.senders import own_account
from quorumkit.platforms.compose.render import chown_tree
from quorumkit.platforms.nodes import client_console
from quorumkit.util.files import to_json
from support.samples import planned, spec_of


def test_console_script_is_in_a_directory_only_the_node_can_write(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The script runs with the node's rights, so nobody else may change it, and links are not followed."""
    node, common, treasure = tmp_path / "node", tmp_path / "common", tmp_path / "treasure"
    common.mkdir()
    (node / "data").mkdir(parents=True)
    treasure.write_text("precious")
    network = planned(spec_of(1))
    (node / "node.json").write_bytes(to_json(record_of(network, network.node(1)).model_dump()))
    (node / engine_profile("geth", "clique").ipc).touch()
    for folder in (common, node / ".state"):
        folder.mkdir(exist_ok=True)
        (folder / "quorumkit-console.js").symlink_to(treasure)
        (folder / "console.js").symlink_to(treasure)
    monkeypatch.setattr(tempfile, "tempdir", str(common))
    monkeypatch.setattr(GoInstaller, "find", lambda *args, **given: Binary(Path("/bin/true"), "1", ""))

    command = client_console(node, state=node / ".state", binary=None, execute="1")

    script = Path(command.arguments[command.arguments.index("--preload") + 1])
    assert script.parent == node / ".state"
    assert not script.is_symlink()
    assert "var storage" in script.read_text()
    assert stat.S_IMODE(script.stat().st_mode) == 0o600
    assert treasure.read_text() == "precious"


def test_symlink_target_is_not_exposed(tmp_path: Path, owner_after_chown) -> None:
    outside = tmp_path / "outside"
    outside.mkdir()
    (outside / "file").write_text("x")
    node = tmp_path / "node1"
    (node / "data").mkdir(parents=True)
    (node / "data/key").write_text("x")
    (node / "folder").symlink_to(outside)
    (node / "data/link").symlink_to(outside / "file")
    chown_tree(node, 10001, 10001)
    assert {owner_after_chown(path) for path in (node, node / "data", node / "data/key", node / "data/link")} == {10001}
    assert {owner_after_chown(path) for path in (outside, outside / "file")} == {None}


class Client:
    """A client with several accounts, of which one can sign."""

    def __init__(self, accounts: Any, opened: str = "") -> None:
        self._accounts = accounts
        self._opened = opened

    async def call(self, method: str, *params: Any) -> Any:
        if method == "eth_accounts":
            return self._accounts
        if params[0] != self._opened:
            raise RpcError("authentication needed: password or unlock")
        return "0x12"


@pytest.mark.parametrize(
    ("accounts", "opened", "sender"),
    [(["0xa"], "", "0xa"), (["0xa", "0xb"], "0xb", "0xb"), (["0xa", "0xb"], "0xa", "0xa"), (["0xa", "0xb"], "", "0xa")],
)
async def test_node_sends_from_the_account_that_it_can_sign_with(accounts: list[str], opened: str, sender: str) -> None:
    assert await own_account(cast(Rpc, Client(accounts, opened))) == sender


@pytest.mark.parametrize("accounts", [[], None, "0xa", 7])
async def test_client_without_accounts_is_reported(accounts: object) -> None:
    with pytest.raises(RpcError, match="no account"):
        await own_account(cast(Rpc, Client(accounts)))
