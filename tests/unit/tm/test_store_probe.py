"""A damaged payload store is noticed, and is rebuilt by itself only if that loses nothing."""

import contextlib
import shutil
import sqlite3

import pytest

from quorumkit.tm.errors import StoreError
from quorumkit.tm.store import REPAIR, Store
from quorumkit.tm.store_probe import StoreProbe
from quorumkit.tm.wire import EncryptedPayload

pytestmark = pytest.mark.virtual_time

PAGE = 4096
HEALTHY = {"damage": None, "failure": None}
PAYLOADS = [
    EncryptedPayload(b"s" * 32, b"text of payload %04d" % n, b"n" * 24, (b"b" * 48,), b"r" * 24, (b"k" * 32,))
    for n in range(90)
]


@contextlib.asynccontextmanager
async def opened(path):
    store = Store(path)
    try:
        yield store
    finally:
        await store.close()


@pytest.fixture
async def path(tmp_path):
    async with opened(tmp_path / "payloads.sqlite") as store:
        await store.put(*PAYLOADS)
        await store.put_cursor(b"own", b"party", 7)
    return store.path


def zero(path, offset, length):
    with path.open("r+b") as file:
        file.seek(offset)
        file.write(bytes(length))


async def test_probe_leaves_nothing_behind(path):
    async with opened(path) as store:
        assert await StoreProbe(store).health() == HEALTHY
    with contextlib.closing(sqlite3.connect(path)) as connection:
        assert connection.execute("SELECT count(*) FROM payload").fetchone() == (len(PAYLOADS),)


async def test_damaged_index_is_rebuilt(path):
    zero(path, 2 * PAGE, PAGE)
    async with opened(path) as store:
        with pytest.raises(StoreError, match=r"^the payload store is damaged"):
            await store.put(PAYLOADS[0])
        assert await StoreProbe(store).health() == HEALTHY
        assert [store.get(each.hash) for each in PAYLOADS] == PAYLOADS
        assert store.cursor(b"own", b"party") == 7


@pytest.mark.parametrize("probed", [True, False])
async def test_deleted_store_is_written_again(path, probed):
    async with opened(path) as store:
        for each in path.parent.iterdir():
            each.unlink()
        if probed:
            assert await StoreProbe(store).health() == HEALTHY
            assert path.exists()
    async with opened(path) as store:
        assert list(store.all()) == PAYLOADS


async def test_store_is_not_written_into_the_folder_of_a_restored_node(tmp_path):
    path = tmp_path / "node/payloads.sqlite"
    async with opened(path) as left_running:
        shutil.rmtree(path.parent)
        async with opened(path) as restored:
            await restored.put(*PAYLOADS)
        assert (await StoreProbe(left_running).health())["damage"]
    async with opened(path) as store:
        assert list(store.all()) == PAYLOADS


@pytest.mark.parametrize(("length", "most_lost"), [(PAGE, 13), (1, 1)])
async def test_lost_payloads_wait_for_the_repair_which_keeps_the_others(path, length, most_lost):
    zero(path, path.read_bytes().index(PAYLOADS[45].cipher_text) // length * length, length)
    async with opened(path) as store:
        probe = StoreProbe(store)
        assert (await probe.health())["damage"]
        await store.put_setting("a write that works", 1)
        assert (await probe.health())["damage"]

    path.with_name(REPAIR).touch()
    async with opened(path) as store:
        assert await StoreProbe(store).health() == HEALTHY
        assert 1 <= len(set(PAYLOADS) - set(store.all())) <= most_lost
        assert store.cursor(b"own", b"party") == 0
    assert len([*path.parent.glob("payloads.damaged-*")]) == 1


async def test_failure_ends_with_a_write_that_works(path):
    async with opened(path) as store:
        probe = StoreProbe(store)
        store._writer.execute("PRAGMA query_only = 1")
        assert "cannot be written" in (await probe.health())["failure"]
        store._writer.execute("PRAGMA query_only = 0")
        assert await probe.health() == HEALTHY
