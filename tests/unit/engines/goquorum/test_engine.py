"""The GoQuorum engine without GoQuorum: its files, its command line, and raft admission."""

from __future__ import annotations

import json
import tomllib
from dataclasses import replace
from pathlib import Path
from typing import Any, cast

import pytest

from quorumkit.engines.base import Binary, driver_of
from quorumkit.engines.clique.driver import CliqueDriver
from quorumkit.engines.goquorum.driver import GoQuorumDriver
from quorumkit.engines.goquorum.raft import RaftMembers
from quorumkit.engines.node_files import record_of
from quorumkit.engines.process_spec import LogReadinessProbe, client_of
from quorumkit.errors import NodeError
from quorumkit.ethereum.rpc import Rpc
from quorumkit.model.engine import engine_profile
from quorumkit.model.network import Network
from quorumkit.util.addresses import Enode
from support.goquorum_samples import network_of

pytestmark = pytest.mark.virtual_time

GOQUORUM = engine_profile("goquorum")
DRIVER = driver_of("goquorum")
KINDS = ["qbft", "ibft", "raft", "clique"]


def command_of(network: Network, ordinal: int, admission: str | None = None) -> list[str]:
    record = record_of(network, network.node(ordinal))
    if admission:
        record = record.with_client_arguments(RaftMembers().client_arguments(admission))
    return list(client_of(GOQUORUM.processes(Binary(Path("/cache/geth"), "", ""), record)).argv)


def files_of(network: Network, ordinal: int) -> dict[str, Any]:
    files = GOQUORUM.node_files(network, network.node(ordinal))
    return {
        name: tomllib.loads(content.decode()) if name.endswith("toml") else json.loads(content)
        for name, content in files.items()
    }


@pytest.mark.parametrize("kind", KINDS)
def test_account_is_unlocked_over_the_socket_and_paths_are_short(kind: str) -> None:
    command = command_of(network_of(kind), 1)
    assert not {"--unlock", "--password", "--mine", "--http"} & set(command)
    assert not [word for word in command[1:] if word.startswith("/")]
    assert command[command.index("--ipcpath") + 1] == "data/geth.ipc"  # where the console and `up` look for it
    for word in ("--config", "--datadir", "--ipcpath", "--networkid", "--cache", "--permissioned"):
        assert command.count(word) == 1


class RecordingClient:
    """A client that records its calls."""

    def __init__(self, answers: dict[str, Any]) -> None:
        self.answers = answers
        self.asked: list[str] = []

    async def call(self, method: str, *params: Any, timeout: float = 10) -> Any:
        self.asked.append(method)
        return self.answers.get(method)


async def test_clique_seals_as_with_geth() -> None:
    for name in ("accept_blocks", "open_account", "stop_sealing"):
        assert getattr(GoQuorumDriver, name) is getattr(CliqueDriver, name)
    network = network_of("clique", 2)
    record, asked = record_of(network, network.node(1)), []
    for driver in (GoQuorumDriver(), CliqueDriver()):
        client = RecordingClient({"admin_peers": [], "eth_mining": False})
        await driver.seal(cast("Rpc", client), record)
        asked.append(client.asked)
    assert asked[0] == asked[1]


@pytest.mark.parametrize("kind", ["qbft", "ibft"])
async def test_bft_validators_start_sealing_without_a_stop(kind: str) -> None:
    """After a stop, the client would refuse its peers' messages and drop the peers."""
    network, client = network_of(kind, 2), RecordingClient({})
    await GoQuorumDriver().seal(cast("Rpc", client), record_of(network, network.node(1)))
    assert client.asked == ["miner_start"]


def test_qbft_node_reads_the_validators_at_its_first_start() -> None:
    for kind in KINDS:
        network = network_of(kind, 2)
        commands = GOQUORUM.setup_commands(Path("geth"), record_of(network, network.node(1)), "genesis.json")
        assert len(commands) == (2 if kind == "qbft" else 1)
        for command in commands[1:]:  # nobody can reach it meanwhile
            assert {"--ipcdisable", "--nodiscover"} <= set(command)
            assert command[command.index("--maxpeers") + 1] == "0"


def test_transactions_do_not_restart_a_qbft_round() -> None:
    """The client would restart its round timer every 3 s, and the default round lasts 4 s."""
    for kind in KINDS:
        command = command_of(network_of(kind), 1)
        assert ("--miner.recommit" in command) is (kind == "qbft")


def test_raft_node_is_not_queried_before_it_has_read_its_members() -> None:
    opened, started = "INFO [..] IPC endpoint opened   url=data/geth.ipc", "INFO [..] raft node started"
    for kind in KINDS:
        network = network_of(kind, 2)
        client = client_of(GOQUORUM.processes(Binary(Path("geth"), "", ""), record_of(network, network.node(1))))
        assert isinstance(client.ready, LogReadinessProbe)
        assert client.ready.matches(opened) is (kind != "raft")
        assert client.ready.matches(started) is (kind == "raft")


async def test_client_with_less_difficulty_than_a_peer_lags() -> None:
    def peers(*eth: object) -> list[dict[str, Any]]:
        return [{"protocols": {"eth": each}} for each in eth]

    head = {"totalDifficulty": "0xa"}
    for reported, level in (
        (peers({"difficulty": 10}, {"difficulty": 9}), True),
        (peers({"difficulty": 9}, {"difficulty": 11}), False),
        (peers({"difficulty": 9}, "handshake"), False),
        ([], True),
    ):
        client = RecordingClient({"admin_peers": reported, "eth_getBlockByNumber": head})
        assert await GoQuorumDriver().is_synced(cast("Rpc", client)) is level


@pytest.mark.parametrize("kind", KINDS)
def test_all_nodes_are_permitted_and_validators_found_the_raft_cluster(kind: str) -> None:
    network = network_of(kind, 3, 1)
    for ordinal in range(1, 5):
        files = files_of(network, ordinal)
        assert files["data/permissioned-nodes.json"] == [str(node.enode) for node in network.nodes]
        if kind == "raft":
            assert files["data/static-nodes.json"] == [str(node.enode) for node in network.nodes[:3]]


def test_raft_founders_do_not_change_when_nodes_are_added() -> None:
    assert (
        files_of(network_of("raft", 3), 1)["data/static-nodes.json"]
        == (files_of(network_of("raft", 3, 5), 8)["data/static-nodes.json"])
    )


def test_removed_raft_founder_keeps_its_id() -> None:
    """Otherwise later members would shift by one id at their next start."""
    network = network_of("raft", 3, 1)
    left = replace(network, nodes=tuple(node for node in network.nodes if node.ordinal != 2))
    first = files_of(left, 4)["data/static-nodes.json"]
    assert [Enode.parse(each).key for each in first] == [
        validator.enode_key for validator in network.genesis_validators
    ]
    assert (first[0], first[2]) == (str(network.node(1).enode), str(network.node(3).enode))
    assert int(Enode.parse(first[1]).fields["raftport"])  # the client skips an entry without a raft port


def test_rejoining_raft_member_drops_its_id_and_keeps_its_chain(tmp_path: Path) -> None:
    for name in ("raft-wal", "raft-snap", "quorum-raft-state", "geth/chaindata"):
        (tmp_path / "data" / name).mkdir(parents=True)
    for _ in range(2):
        RaftMembers().forget(tmp_path)
        assert [path.name for path in (tmp_path / "data").iterdir()] == ["geth"]


def test_raft_member_with_an_incomplete_log_names_the_recovery_commands() -> None:
    line = "panic: tocommit(8) is out of range [lastIndex(7)]. Was the raft log corrupted, truncated, or lost?"
    network = network_of("raft")
    client = client_of(GOQUORUM.processes(Binary(Path("geth"), "", ""), record_of(network, network.node(1))))
    reason = client.exit_reason(line)
    assert reason is not None
    assert "`members allow`" in reason
    assert "`validators add`" in reason
    assert client.exit_reason("panic: tocommit") == "tocommit"
    assert client.exit_reason("INFO: tocommit(8)") is None


def test_new_raft_node_accepts_members_and_dials_nobody() -> None:
    p2p = files_of(network_of("raft", 3, 1), 4)["geth.toml"]["Node"]["P2P"]
    assert (p2p["StaticNodes"], len(p2p["TrustedNodes"])) == ([], 3)


def test_only_raft_observers_need_admission_and_a_raft_id() -> None:
    for kind in KINDS:
        network = network_of(kind, 3, 1)
        records = [record_of(network, node) for node in network.nodes]
        members = DRIVER.member_list(records[0])
        needing = [record.ordinal for record in records if members and members.needs_admission(record)]
        assert needing == ([4] if kind == "raft" else [])
    network = network_of("raft", 3, 1)
    command = command_of(network, 4, "7")
    assert command[command.index("--raftjoinexisting") + 1] == "7"
    assert "--raftjoinexisting" not in command_of(network, 1)


class Member:
    """A raft member's client that applies its proposals a few calls later."""

    def __init__(self, role: str, members: list[str], *, applies_after: int = 2) -> None:
        self.role, self.members = role, list(members)
        self.proposed: list[str] = []
        self.removed: set[int] = set()
        self._after = applies_after

    async def call(self, method: str, *params: Any, timeout: float = 10) -> Any:
        if method == "raft_role":
            return self.role
        if method == "raft_addLearner":
            self.proposed.append(params[0])
            return len(self.members) + 1
        if method == "raft_removePeer":
            self.removed.add(params[0])
            return None
        assert method == "raft_cluster"
        if self.proposed:
            self._after -= 1
            if self._after == 0:
                self.members.append(self.proposed[0].removeprefix("enode://").partition("@")[0])
        return [
            {"raftId": number, "nodeId": key, "hostname": f"node{number}", "p2pPort": 30303}
            for number, key in enumerate(self.members, start=1)
            if number not in self.removed
        ]


def rpc(member: Member) -> Rpc:
    """Returns this client, of which only `call` is used."""
    return cast("Rpc", member)


@pytest.fixture(autouse=True)
def quickly(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorumkit.engines.goquorum.raft.RAFT_POLL_INTERVAL", 0.001)
    monkeypatch.setattr("quorumkit.engines.goquorum.raft.RAFT_CHANGE_TIMEOUT", 0.5)


async def test_leader_admits_a_node_and_returns_its_id_once_applied() -> None:
    network = network_of("raft", 3, 1)
    leader = Member("minter", [node.identity.enode_key for node in network.nodes[:3]])
    assert await RaftMembers().admit(rpc(leader), str(network.node(4).enode)) == "4"
    assert leader.proposed
    proposed = len(leader.proposed)
    assert await RaftMembers().admit(rpc(leader), str(network.node(4).enode)) == "4"  # twice does no harm
    assert len(leader.proposed) == proposed


async def test_lost_member_is_removed_before_its_replacement_joins() -> None:
    network = network_of("raft", 3, 1)
    leader = Member("minter", [node.identity.enode_key for node in network.nodes[:3]])
    new = f"enode://{network.node(4).identity.enode_key}@node3:30303?discport=0&raftport=50400"
    assert await RaftMembers().admit(rpc(leader), new) == "4"
    assert leader.removed == {3}


async def test_claiming_another_members_address_evicts_nobody() -> None:
    """With the join secret, an attacker can join as an observer and claim any host and port."""
    network = network_of("raft", 3, 1)
    keys = [node.identity.enode_key for node in network.nodes[:3]]
    leader = Member("minter", keys)
    thief = f"enode://{network.node(4).identity.enode_key}@node3:30303?discport=0&raftport=50400"
    with pytest.raises(NodeError, match="was not replaced"):
        await RaftMembers().admit(rpc(leader), thief, replaced={keys[1]})
    assert not leader.removed
    assert not leader.proposed
    assert await RaftMembers().admit(rpc(leader), thief, replaced={keys[2]}) == "4"
    assert leader.removed == {3}


@pytest.mark.parametrize("role", ["verifier", "learner", ""])
async def test_only_the_leader_admits_nodes(role: str) -> None:
    network = network_of("raft", 3, 1)
    member = Member(role, [node.identity.enode_key for node in network.nodes[:3]])
    with pytest.raises(NodeError, match="not the raft leader"):
        await RaftMembers().admit(rpc(member), str(network.node(4).enode))
    assert not member.proposed


async def test_unapplied_proposal_is_reported() -> None:
    network = network_of("raft", 3, 1)
    leader = Member("minter", [], applies_after=-1)
    with pytest.raises(NodeError, match="did not add the node"):
        await RaftMembers().admit(rpc(leader), str(network.node(4).enode))
