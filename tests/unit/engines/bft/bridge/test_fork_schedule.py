"""A node's way to the Amsterdam fork, with a fake geth that learns the time only at a start."""

from __future__ import annotations

import asyncio
import contextlib
from dataclasses import replace

import pytest

from quorumkit.engines.bft.bridge import execution, fork_schedule
from quorumkit.engines.bft.bridge.engine_api import ExecutionError, NewStartError
from quorumkit.engines.bft.bridge.execution import Execution
from quorumkit.engines.bft.bridge.fork_schedule import ForkSchedule, restart_delay
from quorumkit.engines.bft.fork_time import FORK_TIMES, NEVER, fork_flags, read_fork_time, write_fork_time
from quorumkit.engines.bft.validators import validator_contract
from support.evm import Evm
from support.fake_geth import Refusal, Store, running
from support.rules_network import RULES

pytestmark = pytest.mark.virtual_time

OWN = "0x" + "a1" * 20
SEATS = {validator_contract.ADDRESS: validator_contract.genesis_account([validator_contract.Validator(OWN, b"1" * 32)])}


class Node:
    """Block N has the timestamp 10 N."""

    def __init__(self, geth, directory):
        self.geth, self.directory = geth, directory
        self.voted, self.peers, self.is_supported, self.messages = 0, [], True, []
        self.execution = None
        (directory / FORK_TIMES.parent / "blockstore.db").mkdir(parents=True)
        geth.instead["eth_call"] = self._call

    def _call(self, call, _):
        return f"0x{self.voted:064x}" if call["to"] == RULES else Evm(SEATS).read(call["to"], call["data"])

    async def start(self):
        async def peer_times():
            return self.peers

        def log(_, text):
            self.messages.append(text)

        if self.execution:
            await self.execution.close()
        self.geth.forks["amsterdamTime"] = read_fork_time(self.directory) or NEVER
        self.forks = ForkSchedule(
            self.directory, chain_id=1337, account=OWN, log=log, is_supported=self.is_supported, peer_times=peer_times
        )
        remembered = self.directory / FORK_TIMES.parent / "committed.json"
        self.execution = Execution(self.geth.socket, store=Store(), remembered=remembered, log=log, forks=self.forks)
        await self.execution.start()

    async def build(self):
        height = self.execution.head.number + 1
        return await self.execution.build(timestamp=10 * height, height=height, fee_recipient=OWN, wait=0)

    async def block(self, *, vote=None):
        """Makes a block. Returns whether it follows Amsterdam."""
        self.geth.bloom = 0 if vote is None else validator_contract.bloom_bits(RULES)
        payload = await self.build()
        assert await self.execution.validate(payload) is None
        await self.execution.execute(payload)
        self.voted = self.voted if vote is None else vote
        await self.execution.commit(payload, payload.height)
        return payload.is_amsterdam

    async def foreign_block(self, fork_time):
        """Returns the next block of a geth that runs with that time."""
        head = self.execution.head
        fields = dict(self.geth.payload(head.number).fields)
        number = head.number + 1
        fields |= {"parentHash": head.hash, "blockNumber": hex(number), "timestamp": hex(10 * number)}
        fields = {name: value for name, value in fields.items() if name not in ("slotNumber", "blockAccessList")}
        if 10 * number >= fork_time:
            fields |= {"slotNumber": hex(number), "blockAccessList": "0xc0"}
        return replace(self.geth.payload(head.number), fields=fields)


@contextlib.asynccontextmanager
async def started(directory):
    async with asyncio.timeout(20), running(directory / "geth.ipc") as geth:
        node = Node(geth, directory)
        await node.start()
        yield node
        await node.execution.close()


@pytest.mark.parametrize("builds_at_once", [True, False])
async def test_node_restarts_in_its_turn_and_then_crosses_the_fork(tmp_path, monkeypatch, builds_at_once):
    monkeypatch.setattr(fork_schedule, "_MIN_DELAY", 0.01)
    async with started(tmp_path) as node:
        node.geth.without = set() if builds_at_once else {"testing_buildBlockV1"}
        waiting = asyncio.create_task(node.forks.restart_in_turn())
        await node.block()
        assert (waiting.done(), fork_flags(tmp_path)) == (False, [])
        await node.block(vote=35)
        with pytest.raises(NewStartError, match="Amsterdam begins at 1970-01-01T00:00:35Z"):
            await waiting
        assert fork_flags(tmp_path) == ["--override.amsterdam=35"]
        await node.start()
        assert [await node.block() for _ in range(3)] == [False, True, True]
        assert node.geth.payload(5).fields["slotNumber"] == "0x5"


@pytest.mark.parametrize("step", ["build", "validate", "execute"])
async def test_node_that_missed_its_turn_restarts_at_the_first_block_of_the_fork(tmp_path, step):
    async with started(tmp_path) as node:
        await node.block(vote=30)
        assert not await node.block()
        with pytest.raises(NewStartError):
            await (node.build() if step == "build" else getattr(node.execution, step)(await node.foreign_block(30)))
        await node.start()
        assert await node.block()


async def test_proposal_with_the_wrong_fork_is_refused_without_a_restart(tmp_path):
    async with started(tmp_path) as node:
        await node.block(vote=30)
        assert "follows Amsterdam" in await node.execution.validate(await node.foreign_block(20))
        await node.block()
        assert "ignores Amsterdam" in await node.execution.validate(await node.foreign_block(NEVER))
        assert fork_flags(tmp_path) == []


@pytest.mark.parametrize("time", [5, 10, 15, 2**64], ids=["over", "of its block", "before bpo1", "too large"])
async def test_impossible_time_has_no_effect(tmp_path, time):
    async with started(tmp_path) as node:
        node.geth.forks["bpo1Time"] = 20 if time == 15 else 0
        await node.start()
        assert [await node.block(vote=time), await node.block(), await node.block()] == [False] * 3


@pytest.mark.parametrize(("second", "forks"), [(50, [False, False, True]), (0, [False] * 3)])
async def test_later_vote_postpones_or_cancels_the_fork(tmp_path, second, forks):
    async with started(tmp_path) as node:
        await node.block(vote=30)
        write_fork_time(tmp_path, 30)
        await node.start()
        await node.block(vote=second)
        with pytest.raises(NewStartError):
            await node.build()
        await node.start()
        assert [await node.block() for _ in forks] == forks


async def test_vote_after_the_fork_changes_nothing(tmp_path):
    async with started(tmp_path) as node:
        write_fork_time(tmp_path, 20)
        await node.start()
        assert [await node.block(vote=20), await node.block(vote=1000), await node.block()] == [False, True, True]


@pytest.mark.parametrize(("stored", "later_vote", "found"), [(None, None, 25), (20, None, 25), (31, 1000, 30)])
async def test_lost_or_wrong_time_is_found_on_the_chain(tmp_path, stored, later_vote, found):
    async with started(tmp_path) as node:
        write_fork_time(tmp_path, 25)
        await node.start()
        for vote in (25, None, None, later_vote, None):
            await node.block(vote=vote)
        (tmp_path / FORK_TIMES).unlink()
        if stored:
            write_fork_time(tmp_path, stored)
        with pytest.raises(NewStartError):
            await node.start()
        await node.start()
        assert (await node.block(), read_fork_time(tmp_path)) == (True, found)


async def test_time_that_the_chain_has_passed_without_the_fork_is_dropped(tmp_path):
    async with started(tmp_path) as node:
        await node.block()
        write_fork_time(tmp_path, 5)
        with pytest.raises(NewStartError, match="not scheduled any more"):
            await node.start()
        await node.start()
        assert not await node.block()


async def test_missing_state_is_read_after_a_later_block(tmp_path):
    def refuse(*_):
        raise Refusal(-32000, "historical state is not available")

    async with started(tmp_path) as node:
        node.geth.instead["eth_call"] = refuse
        await node.block(vote=30)
        node.geth.instead["eth_call"] = node._call
        await node.block()
        with pytest.raises(NewStartError):
            await node.build()


async def test_geth_without_the_fork_runs_until_the_fork_and_names_the_way_out(tmp_path):
    async with started(tmp_path) as node:
        node.is_supported = False
        await node.start()
        await node.block(vote=30)
        assert "upgrade to geth 1.17.11 before then" in node.messages[-1]
        await node.block()
        with pytest.raises(ExecutionError, match=r"needs geth 1\.17\.11"):
            await node.build()
        node.is_supported = True
        write_fork_time(tmp_path, 30)
        await node.start()
        await node.block()
        node.is_supported = False
        with pytest.raises(ExecutionError, match=r"needs geth 1\.17\.11"):
            await node.start()


@pytest.mark.parametrize(
    ("peers", "taken"), [([70], 70), ([70, 70, 99], 70), ([], None), ([70, NEVER], None), ([NEVER], None), ([10], None)]
)
async def test_joining_node_takes_the_time_of_most_peers_unless_it_changes_its_blocks(tmp_path, peers, taken):
    async with started(tmp_path) as node:
        await node.block()
        node.peers = peers
        with pytest.raises(NewStartError) if taken else contextlib.nullcontext():
            await node.forks.ask_peers(await node.execution.newest())
        assert read_fork_time(tmp_path) == taken


async def test_joining_node_notices_a_vote_while_it_fetches_the_state(tmp_path, monkeypatch):
    monkeypatch.setattr(fork_schedule, "_PEER_POLL", 0)
    async with started(tmp_path) as node:
        following = asyncio.create_task(node.forks.follow_peers(node.execution.newest, until=asyncio.Event()))
        await node.block()
        node.peers = [70]
        with pytest.raises(NewStartError):
            await following


async def test_block_with_too_large_an_access_list_is_made_smaller(tmp_path, monkeypatch):
    monkeypatch.setattr(execution, "_MAX_ACCESS_LIST", 30)
    async with started(tmp_path) as node:
        write_fork_time(tmp_path, 20)
        await node.start()
        await node.block(vote=20)
        node.geth.pool = 100
        assert len((await node.build()).fields["transactions"]) == 25


@pytest.mark.parametrize(("validators", "left"), [(1, 20), (4, 50), (4, 86_400), (30, 90)])
def test_turns_follow_each_other_and_end_before_the_fork(validators, left):
    delays = [restart_delay(place, validators, left) for place in range(validators + 1)]
    assert delays == sorted({*delays})
    assert delays[-1] + delays[0] <= min(left, 8 * (validators + 2)) + 1e-9


@pytest.mark.parametrize("content", [b"", b"[]", b'{"amsterdam": "1 --dev"}', b'{"amsterdam": 0}'])
def test_damaged_file_gives_no_flag(tmp_path, content):
    (tmp_path / FORK_TIMES).parent.mkdir(parents=True)
    (tmp_path / FORK_TIMES).write_bytes(content)
    assert fork_flags(tmp_path) == []
