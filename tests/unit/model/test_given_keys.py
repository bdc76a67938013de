"""Keys that a user puts into a node's directory before its first start."""

from __future__ import annotations

import itertools
import shutil
from pathlib import Path

import pytest

from quorumkit.engines.bft.keys import KEYS
from quorumkit.errors import CorruptFileError
from quorumkit.model.node_keys import (
    KEYSTORE,
    NODEKEY,
    PASSWORD,
    TM_KEY,
    TM_PUBLIC_KEY,
    PublicIdentity,
    complete_secrets,
    generate_secrets,
    load_account_key,
    write_secrets,
)


def files_in(node: Path) -> dict[Path, bytes]:
    return {path.relative_to(node): path.read_bytes() for path in node.rglob("*") if path.is_file()}


def with_keys(node: Path, *, without: tuple[Path, ...] = ()) -> PublicIdentity:
    """Writes all keys of a node except its nodekey and these."""
    secrets = generate_secrets(transaction_manager=True, further=KEYS)
    write_secrets(node, secrets)
    for path in (NODEKEY, *without):
        shutil.rmtree(node / path) if (node / path).is_dir() else (node / path).unlink()
    return secrets.identity


def test_given_keys_are_kept_and_used_and_the_others_are_generated(tmp_path: Path) -> None:
    parts = (KEYSTORE, PASSWORD, Path("cometbft"), TM_PUBLIC_KEY)
    for number, flags in enumerate(itertools.product([False, True], repeat=len(parts))):
        node, missing = tmp_path / str(number), tuple(itertools.compress(parts, flags))
        given = with_keys(node, without=missing)
        before = files_in(node)

        identity = complete_secrets(node, transaction_manager=True, further=KEYS)

        assert before.items() <= files_in(node).items(), missing
        assert (identity.account == given.account) == (KEYSTORE not in missing and PASSWORD not in missing)
        assert (identity.further_keys == given.further_keys) == (Path("cometbft") not in missing)
        assert identity.tm_key == given.tm_key
        assert len(load_account_key(node, identity.account)) == 32


@pytest.mark.parametrize(
    ("path", "content", "problem"),
    [(PASSWORD, b"another", "cannot decrypt"), (PASSWORD, b"\xff", "not UTF-8"), (TM_KEY, b"{", "not a private key")],
)
def test_unusable_key_is_refused_and_nothing_changes(tmp_path: Path, path: Path, content: bytes, problem: str) -> None:
    with_keys(tmp_path, without=(TM_PUBLIC_KEY,))
    (tmp_path / path).write_bytes(content)
    before = files_in(tmp_path)
    with pytest.raises(CorruptFileError, match=problem):
        complete_secrets(tmp_path, transaction_manager=True, further=KEYS)
    assert files_in(tmp_path) == before
