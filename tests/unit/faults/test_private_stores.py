"""Hiding a node's private stores loses nothing."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from quorumkit.errors import NodeError
from quorumkit.faults.private_stores import hide_private_stores, restore_private_stores
from quorumkit.tm.store import Store
from quorumkit.tm.wire import EncryptedPayload


def payload() -> EncryptedPayload:
    return EncryptedPayload(bytes(32), os.urandom(20), bytes(24), (bytes(48),), bytes(24))


async def stored(node: Path, *new: EncryptedPayload) -> set[bytes]:
    store = Store(node / "tm/payloads.sqlite")
    await store.put(*new)
    hashes = {each.hash for each in store.all()}
    await store.close()
    return hashes


async def test_payloads_from_before_and_during_the_fault_are_kept(tmp_path: Path) -> None:
    before, both, during = payload(), payload(), payload()
    await stored(tmp_path, before, both)
    (tmp_path / "data/private").mkdir(parents=True)
    (tmp_path / "data/private/CURRENT").write_text("before")

    hide_private_stores(tmp_path)
    assert not (tmp_path / "data/private").exists()
    assert await stored(tmp_path, both, during) == {both.hash, during.hash}
    (tmp_path / "data/private").mkdir()
    (tmp_path / "data/private/CURRENT").write_text("during")

    assert restore_private_stores(tmp_path)
    assert await stored(tmp_path) == {before.hash, both.hash, during.hash}
    assert (tmp_path / "data/private/CURRENT").read_text() == "before"
    assert not restore_private_stores(tmp_path)
    assert not [*tmp_path.rglob("*.hidden*")]


def test_a_node_without_payloads_is_left_as_it_is(tmp_path: Path) -> None:
    with pytest.raises(NodeError, match="has no private payloads"):
        hide_private_stores(tmp_path)
    assert not [*tmp_path.iterdir()]
