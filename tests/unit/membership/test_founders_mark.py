"""The mark that keeps a founder from founding a second ledger."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from quorumkit.membership import founding
from quorumkit.util.tasks import background_tasks
from support.waiting import until

pytestmark = pytest.mark.virtual_time


async def test_erased_mark_is_written_again(tmp_path, monkeypatch):
    monkeypatch.setattr(founding, "_REWRITE_INTERVAL", 0.01)
    store = Mock(locked_nodes=lambda: 1, read_joined=lambda: None, read_lock=lambda: Mock(genesis="digest"))
    monkeypatch.setattr(founding, "ExchangeStore", lambda _: store)
    mark = tmp_path / "mark"
    once = founding.FoundOnce(Mock(settings=Mock(ordinal=1), run=asyncio.Event().wait), str(mark))
    once.attach(Mock(directory=tmp_path / "node", gate=AsyncMock()))
    async with background_tasks(once.run()):
        for _ in range(2):
            await until(mark.exists)
            assert mark.read_text() == "digest\n"
            mark.unlink()
