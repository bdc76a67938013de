"""A contract's events over the whole chain: in pages, and as CSV."""

from __future__ import annotations

import csv
import io
import random

import pytest
from aiohttp import ClientPayloadError, ClientSession

from quorumkit.dashboard import events
from quorumkit.dashboard.events import History, Source
from quorumkit.dashboard.export import as_text
from quorumkit.dashboard.lookup import NothingFoundError
from quorumkit.dashboard.server import Server
from quorumkit.errors import RpcError
from quorumkit.ethereum.abi import Interfaces
from quorumkit.ethereum.hashing import keccak256_hex
from support.branching_chain import hash_of, refused
from support.dashboard import CONTRACT, Fixture

YEAR = 31_536_000  # blocks
OF_CONTRACT = [{"address": CONTRACT}]
INPUTS = [{"name": "amount", "type": "int256"}, {"name": "text", "type": "string"}]


def noted(block, index=0, amount=1, text=""):
    """Returns a log of the event `Noted(int256,string)` in the transaction `index` of a block."""
    content = text.encode()
    data = b"".join(each.to_bytes(32, signed=True) for each in (amount, 64, len(content))) + content + bytes(32)
    return {
        "address": CONTRACT,
        "topics": [keccak256_hex(b"Noted(int256,string)")],
        "data": "0x" + data.hex(),
        "blockNumber": hex(block),
        "transactionIndex": hex(index),
        "transactionHash": hash_of(1000 * block + index, "d"),
    }


class Node:
    """A node with some logs, which refuses more than `limit` blocks or `most` logs in one request."""

    def __init__(self, logs, limit=YEAR, most=10**6):
        self.logs, self.limit, self.most, self.requests = logs, limit, most, 0

    def get_logs(self, query):
        self.requests += 1
        first, last = int(query["fromBlock"], 16), int(query["toBlock"], 16)
        found = [dict(log) for log in self.logs if first <= int(log["blockNumber"], 16) <= last]
        if last - first >= self.limit or len(found) > self.most:
            raise refused("too much", -32005)
        return found

    async def call(self, method, query):
        return self.get_logs(query)


async def all_pages(history):
    pages, before = [], None
    while True:
        found, before = await history.page(before)
        pages.append([event.log for event in found])
        if before is None:
            return pages


@pytest.mark.parametrize("page_time", [0, 60])
@pytest.mark.parametrize("seed", range(6))
async def test_pages_and_export_have_each_event_once_and_in_order(seed, page_time, monkeypatch):
    monkeypatch.setattr(events, "PAGE_TIME", page_time)
    rng = random.Random(seed)
    blocks = sorted({0, 500, *rng.sample(range(500), 12)})
    logs = [noted(block, at // 3, at) for block in blocks for at in range(rng.choice([1, 2, 25, 60]))]
    history = History(OF_CONTRACT, [Source(Node(logs, limit=rng.choice([5, 100, YEAR]), most=60), 500)])
    pages = await all_pages(history)
    assert [log for page in pages for log in page] == logs[::-1]
    assert max(map(len, pages)) == events.PAGE or not page_time
    assert [event.log async for portion in history.all() for event in portion] == logs


async def test_year_without_events_takes_few_requests():
    source = Node([noted(1)])
    assert await all_pages(History(OF_CONTRACT, [Source(source, YEAR)])) == [[noted(1)]]
    assert source.requests < 300


async def test_parties_of_different_times_complete_each_other():
    logs = [noted(1), noted(2), noted(2, amount=2), noted(2, 1), noted(3)]
    assert await all_pages(History(OF_CONTRACT, [Source(Node(logs[:3]), 2), Source(Node(logs[1:]), 3)])) == [logs[::-1]]


@pytest.mark.parametrize(
    ("text", "code"), [("pruned history unavailable", 4444), ("has lost the private results", -32000)]
)
async def test_node_without_the_old_chain_shows_its_events_and_then_says_so(text, code):
    class Migrated(Node):
        def get_logs(self, query):
            if int(query["fromBlock"], 16) < 40:
                raise refused(text, code)
            return super().get_logs(query)

    history = History(OF_CONTRACT, [Source(Migrated([noted(40)]), 100)])
    found, before = await history.page(None)
    assert [event.log for event in found] == [noted(40)]
    with pytest.raises(RpcError, match=text):
        await history.page(before)


async def test_block_that_cannot_be_read_is_an_error():
    with pytest.raises(RpcError, match="too much"):
        await History(OF_CONTRACT, [Source(Node([noted(7)], most=0), 100)]).page(None)


@pytest.mark.parametrize(
    ("text", "cell"),
    [
        ("Rent, May", "Rent, May"),
        ("", ""),
        *((text, f"'{text}") for text in ("=1+1", "+1", "-1", "@SUM(A1)", "＝1", "007", "1/2", "'a", '"=1')),
        ("a;=1+1", "a;'=1+1"),
        ('a; "@x', "a; \"'@x"),
    ],
)
def test_text_stays_text(text, cell):
    assert as_text(text) == cell


@pytest.fixture
def fixture(generated, monkeypatch):
    fixture = Fixture(generated, monkeypatch, height=100)
    fixture.interfaces = Interfaces([[{"type": "event", "name": "Noted", "inputs": INPUTS}]])
    unknown = noted(90) | {"topics": [hash_of(1), hash_of(2)]}
    fixture.source = Node([noted(2, amount=-5, text='=HYPERLINK("x"),\r\n=1 ü'), unknown])
    fixture.chain.answers["eth_getLogs"] = fixture.source.get_logs
    return fixture


async def download(fixture):
    async with (
        fixture.watching() as watching,
        Server(watching).guard.listening(host="127.0.0.1") as port,
        ClientSession() as session,
        session.get(f"http://127.0.0.1:{port}/api/events/{CONTRACT}.csv") as answer,
    ):
        return answer, await answer.read()


async def test_page_has_decoded_events_with_their_times(fixture, monkeypatch):
    monkeypatch.setattr(events, "PAGE", 1)
    async with fixture.watching() as watching:
        newer = await watching.lookup.events(CONTRACT)
        older = await watching.lookup.events(CONTRACT, newer["next"])
        assert [(row["block"], row["time"], row["event"]) for row in newer["rows"]] == [(90, 1_000_090, None)]
        assert ([row["event"]["name"] for row in older["rows"]], older["next"]) == (["Noted"], None)
        with pytest.raises(NothingFoundError):
            await watching.lookup.events(CONTRACT, "-1")


async def test_export_is_a_table_without_formulas(fixture):
    answer, content = await download(fixture)
    assert (answer.content_type, answer.headers["Cache-Control"]) == ("text/csv", "no-store")
    first, second = csv.DictReader(io.StringIO(content.decode("utf-8-sig")))
    assert first == {
        "block": "2",
        "time": "1970-01-12T13:46:42Z",
        "transaction": hash_of(2000, "d"),
        "contract": CONTRACT,
        "event": "Noted",
        "name_1": "amount",
        "value_1": "-5",
        "name_2": "text",
        "value_2": '\'=HYPERLINK("x"), =1 ü',
        "topics": fixture.source.logs[0]["topics"][0],
        "data": fixture.source.logs[0]["data"],
    }
    assert (second["event"], second["topics"]) == ("", f"{hash_of(1)} {hash_of(2)}")


async def test_export_that_fails_half_way_is_no_complete_download(fixture):
    fixture.source.logs, fixture.source.most = [noted(2), noted(90), noted(90, 1)], 1
    with pytest.raises(ClientPayloadError):
        await download(fixture)


async def test_export_that_cannot_begin_names_the_reason(fixture):
    fixture.chain.answers["eth_getLogs"] = refused("the contract is stopped", -32000)
    answer, content = await download(fixture)
    assert answer.status == 502
    assert b"the contract is stopped" in content
