"""When a node seals, and how its state is derived, with fake clients."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from quorumkit.engines.base import CHAIN_LOST, ConsensusStatus
from quorumkit.engines.clique import forks, sealing
from quorumkit.engines.clique.driver import CliqueDriver
from quorumkit.engines.clique.sealing import Sealing
from quorumkit.engines.goquorum.driver import GoQuorumDriver
from quorumkit.engines.node_files import record_of
from quorumkit.errors import RpcError
from quorumkit.model.node_record import NodeRecord
from quorumkit.model.node_status import NodeStatus
from quorumkit.node.state import RunningState
from support.samples import planned, spec_of
from support.waiting import until

pytestmark = pytest.mark.virtual_time


def record(kind: str = "clique", *, role: str = "validator") -> NodeRecord:
    engine = "geth" if kind == "clique" else "goquorum"
    network = planned(spec_of(3, 1, engine={"kind": engine}, consensus={"kind": kind}))
    return record_of(network, network.nodes[0 if role == "validator" else 3])


class Client:
    """Answers like a validator's client and records the commands."""

    def __init__(self, validators: list[str]) -> None:
        self.validators = validators
        self.tally: dict[str, dict[str, Any]] = {}
        """Votes in blocks, as `istanbul_getSnapshot` counts them."""
        self.commands: list[str] = []
        self.seals = False
        self.syncing = False
        self.block = 0
        self.peers: list[dict[str, Any]] = []
        self.fails = 0
        self.is_open = True

    async def call(self, method: str, *params: Any, timeout: float = 10) -> Any:
        await asyncio.sleep(0)
        if method in ("clique_getSigners", "istanbul_getValidators"):
            if self.fails:
                self.fails -= 1
                raise RpcError("node1: slow")
            return self.validators
        if method.startswith("miner_"):
            self.commands.append(method)
            self.seals = method == "miner_start"
        return {
            "eth_mining": self.seals,
            "istanbul_getSnapshot": {"tally": self.tally},
            "eth_syncing": self.syncing and {"currentBlock": "0x1", "highestBlock": "0x9"},
            "admin_peers": self.peers,
            "eth_blockNumber": hex(self.block),
            "eth_getBlockByNumber": {"totalDifficulty": hex(self.block + 1)},
        }.get(method)


class Node:
    """The parts of a node that sealing needs."""

    def __init__(self, client: Client, record: NodeRecord, *, peers: int, directory: Path = Path("/nowhere")) -> None:
        self.client = client
        self.record = record
        self.status = NodeStatus("node1", expected_peers=3, peers=peers)
        self.messages: list[str] = []
        self.state = RunningState(self.status, self._set_state, log=lambda level, text: self.messages.append(text))
        self.state.begin(record)
        self.account_open = False
        driver = CliqueDriver() if record.engine.kind == "geth" else GoQuorumDriver()
        self.sealing = Sealing(
            client,
            driver,
            record,
            directory,
            self.state,  # type: ignore[arg-type]
            open_account=self._open,
        )

    def _set_state(self, state: Any, error: str | None) -> None:
        self.status.state, self.status.error = state, error

    async def _open(self, rpc: object) -> None:
        self.account_open = True


@pytest.fixture(autouse=True)
def quickly(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in {
        "SEAL_ANYWAY_AFTER": 0.05,
        "SYNCED_FOR": 0.05,
        "STALL_TIMEOUT": 0.3,
        "POLL_INTERVAL": 0.01,
        "LOST_CHAIN_TIMEOUT": 0.05,
        "MAX_POLL_INTERVAL": 0.02,
        "SHORT_DELAY": 0.01,
    }.items():
        for module in (forks, sealing):
            if hasattr(module, name):
                monkeypatch.setattr(module, name, value)


@contextlib.asynccontextmanager
async def sealing_loop(node: Node) -> AsyncIterator[None]:
    running = asyncio.create_task(node.sealing.run())
    try:
        async with asyncio.timeout(10):
            yield
    finally:
        assert not running.done(), running.exception()
        running.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await running


@pytest.mark.parametrize("kind", ["clique", "qbft", "ibft"])
async def test_node_seals_and_is_a_validator_while_in_the_validator_set(kind: str) -> None:
    """The role in its files does not matter."""
    observer = record(kind, role="observer")
    own = observer.identity.account
    if kind != "clique":
        own = observer.identity.node_address
    client = Client(["0x" + "12" * 20])
    node = Node(client, observer, peers=3)

    async with sealing_loop(node):
        await until(lambda: node.account_open)
        assert (node.status.role, client.seals) == ("observer", False)
        client.validators = [*client.validators, own.lower()]
        await until(lambda: client.seals)
        assert node.status.role == "validator"
        client.fails = 1  # one missing response changes nothing
        await asyncio.sleep(0.05)
        assert client.seals
        client.validators = client.validators[:1]
        await until(lambda: not client.seals)
        assert node.status.role == "observer"
        # On a machine that is busy for the 0.3 s of `STALL_TIMEOUT`, it also reports lag.
        await until(lambda: len([text for text in node.messages if "is behind its peers" not in text]) == 2)


@pytest.mark.parametrize("kind", ["clique", "qbft"])
async def test_validator_that_was_voted_out_does_not_begin_to_seal(kind: str) -> None:
    client = Client(["0x" + "12" * 20])
    node = Node(client, record(kind), peers=3)

    async with sealing_loop(node):
        await until(lambda: node.account_open)
        await asyncio.sleep(0.1)
        assert client.commands == []
        assert node.status.role == "observer"


@pytest.mark.parametrize("kind", ["qbft", "ibft"])
async def test_candidate_accepts_consensus_messages_before_it_is_a_validator(kind: str) -> None:
    """An unprepared candidate dropped them for half a minute, which halted a network that needed its vote."""
    observer = record(kind, role="observer")
    client = Client(["0x" + "12" * 20])
    node = Node(client, observer, peers=3)

    async with sealing_loop(node):
        client.tally = {observer.identity.node_address.lower(): {"authorize": True, "votes": 1}}
        await until(lambda: client.seals)
        assert node.status.role == "observer"
        client.tally = {}  # the vote failed
        await until(lambda: not client.seals)


async def test_validator_unlocks_its_account_once_synced() -> None:
    validator = record()
    client = Client([validator.identity.account, "0x" + "12" * 20, "0x" + "34" * 20])
    client.syncing = True
    node = Node(client, validator, peers=3)

    async with sealing_loop(node):
        for number in range(8):  # blocks keep arriving for longer than the stall timeout
            node.state.on_head(number, hex(number))
            await asyncio.sleep(0.05)
            assert not node.account_open
        assert client.commands == ["miner_start"]  # so that it imports blocks
        client.syncing = False
        await until(lambda: client.commands[-2:] == ["miner_setExtra", "miner_start"])
        assert node.account_open


async def test_peer_that_withholds_blocks_does_not_prevent_sealing() -> None:
    validator = record()
    client = Client([validator.identity.account, "0x" + "12" * 20])
    client.syncing = True
    node = Node(client, validator, peers=3)

    async with sealing_loop(node):
        await until(lambda: client.commands[-2:] == ["miner_setExtra", "miner_start"])
        assert any("is behind its peers" in text for text in node.messages)


async def test_required_peers_follow_the_current_validator_set() -> None:
    """The genesis no longer decides: there are five validators now."""
    validator = record()
    client = Client([validator.identity.account, *("0x" + str(digit) * 40 for digit in range(1, 5))])
    node = Node(client, validator, peers=1)

    async with sealing_loop(node):
        await asyncio.sleep(0.3)
        assert not node.account_open
        node.state.on_peers(2)
        await until(lambda: node.account_open)


async def test_raft_reports_a_halt_and_its_own_removal() -> None:
    node = Node(Client([]), record("raft"), peers=3)

    node.state.on_account_unlocked()
    node.state.on_head(0, "0x0")
    assert not node.status.ready  # before raft was asked
    node.state.on_consensus_status(ConsensusStatus(True, 3, members=3))
    assert node.status.ready
    assert node.status.expected_peers == 2
    node.state.on_consensus_status(ConsensusStatus(True, 3, members=3, trouble="raft knows no leader"))
    assert (node.status.state, node.status.error) == ("stalled", "raft knows no leader")
    node.state.on_consensus_status(ConsensusStatus(True, 3, members=3))
    assert node.status.ready and node.status.error is None
    node.state.on_consensus_status(ConsensusStatus(False, 0, members=1, trouble="removed", removed=True))
    assert (node.status.state, node.status.ready, node.status.started) == ("removed", False, True)


async def test_silent_client_is_not_ready() -> None:
    node = Node(Client([]), record("raft"), peers=3)

    consensus_status = ConsensusStatus(True, 3, members=3)
    node.state.on_account_unlocked()
    node.state.on_head(0, "0x0")
    node.state.on_consensus_status(consensus_status)
    node.state.on_no_answer()
    assert (node.status.state, node.status.error) == ("stalled", "its client does not answer")
    node.state.on_consensus_status(consensus_status)
    assert node.status.ready


async def test_block_that_is_not_higher_does_not_end_a_stall() -> None:
    node = Node(Client([]), record(), peers=3)

    node.state.on_account_unlocked()
    for number in (4, 5):
        node.state.on_head(number, hex(number))
    node.state._stalled()
    assert node.status.state == "stalled"
    node.state.on_head(5, "0xb")
    assert node.status.state == "stalled"
    node.state.on_head(6, "0xc")
    assert node.status.state != "stalled"


async def test_state_syncing_node_is_not_stalled() -> None:
    node = Node(Client([]), record(), peers=3)

    node.state.on_head(0, "0x0")
    node.state.on_consensus_status(ConsensusStatus(False, 3, trouble="it fetches the state", fetches=True))
    node.state._stalled()
    assert (node.status.state, node.status.error) == ("syncing", "it fetches the state")
    node.state.on_consensus_status(ConsensusStatus(False, 3, trouble="height 8: nobody votes"))
    assert node.status.state == "stalled"


@pytest.mark.parametrize("kind", ["clique", "qbft"])
async def test_nodes_that_all_lost_their_chains_begin_no_new_one(kind: str, tmp_path: Path) -> None:
    made = record(kind)
    own = made.identity.account if kind == "clique" else made.identity.node_address
    client = Client([own])
    node = Node(client, made, peers=3, directory=tmp_path)
    lost = tmp_path / CHAIN_LOST
    lost.parent.mkdir()
    lost.touch()

    async with sealing_loop(node):
        await until(lambda: "the chain is lost" in (node.status.error or ""))
        assert node.sealing.may_have_peers.is_set()
        assert not node.account_open
        assert kind == "clique" or not client.seals  # geth takes blocks only while it seems to seal
        if kind == "clique":
            client.block = 7
        else:
            client.peers = [{"protocols": {"eth": {"difficulty": 8}}}]
        await until(lambda: node.account_open and client.seals)
        await until(lambda: node.status.error is None)
        assert not lost.exists()
