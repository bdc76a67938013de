"""Cost of guessing the password of a node's keys or of an exported account, which other unit tests lower."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from quorumkit.cli.main import run
from quorumkit.model.node_keys import generate_secrets
from quorumkit.model.tm_keys import decode_private_key, encode_private_key, generate_key_pair


@pytest.fixture
def cheap_keys() -> None:
    """Keeps the real costs."""


def test_keystore_has_geths_light_cost() -> None:
    assert generate_secrets().keystore["crypto"]["kdfparams"]["n"] == 4096


def test_exported_account_has_geths_standard_cost(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A user's password may be guessable, unlike the random ones of the nodes."""
    monkeypatch.chdir(tmp_path)
    Path("password").write_text("correct horse\n")
    assert run(["init", "-n", "1", "--accounts", "1", "bank"]) == 0
    assert run(["accounts", "-d", "bank", "export", "keys", "--password-file", "password"]) == 0
    (keystore,) = Path("keys").iterdir()
    assert json.loads(keystore.read_bytes())["crypto"]["kdfparams"]["n"] == 2**18


def test_locked_tm_key_needs_64_mib_for_each_guess() -> None:
    private = generate_key_pair().private
    locked = encode_private_key(private, b"correct horse")
    assert {"variant": "id", "memory": 65536, "iterations": 3}.items() <= json.loads(locked)["data"]["aopts"].items()
    assert decode_private_key(locked, b"correct horse") == private
