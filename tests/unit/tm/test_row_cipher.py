"""The payload store of a sealed node."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from quorumkit.errors import CorruptFileError
from quorumkit.node.sealing import stores_in_clear
from quorumkit.tm.store import Store
from quorumkit.tm.wire import EncryptedPayload
from support.key_services import files_with


def payload() -> EncryptedPayload:
    return EncryptedPayload(os.urandom(32), os.urandom(99), os.urandom(24), (os.urandom(48),), os.urandom(24))


async def test_store_with_a_key_hides_old_and_new_senders(tmp_path: Path) -> None:
    path, key, old, new = tmp_path / "tm/payloads.sqlite", tmp_path / "tm/payloads.secret", payload(), payload()
    store = Store(path)
    await store.put(old)
    await store.close()
    assert files_with(tmp_path, [old.sender]) == [*map(str, stores_in_clear(tmp_path))] == ["tm/payloads.sqlite"]

    key.write_text("a key")
    for _ in range(2):
        store = Store(path)
        await store.put(new)
        assert [*store.all()] == [old, new]
        assert [*store.starting_with([old.hash, new.hash[:20]])] == [{old.hash: old}, {new.hash: new}]
        assert files_with(tmp_path, [old.sender, new.sender]) == [*stores_in_clear(tmp_path)] == []
        await store.close()

    for change in (lambda: key.write_text("another"), key.unlink):
        change()
        with pytest.raises(CorruptFileError, match="is missing or another key"):
            Store(path)
