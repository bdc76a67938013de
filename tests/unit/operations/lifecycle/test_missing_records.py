"""Read-only commands on a network with missing records."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from quorumkit.engines.node_files import record_of
from quorumkit.errors import CorruptFileError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.genesis_validators import genesis_validators_json
from quorumkit.model.network import Network, plan
from quorumkit.model.spec_file import parse_spec, spec_to_yaml
from quorumkit.util.files import to_json
from support.samples import endpoints_number, identity_number, planned, spec_of

TOTAL = 3


@pytest.fixture
def network() -> Network:
    spec = spec_of(TOTAL, engine={"kind": "goquorum"}, consensus={"kind": "raft"})
    numbers = range(1, TOTAL + 1)
    endpoints = [replace(endpoints_number(number), ports={"raft": 27000 + number}) for number in numbers]
    return plan(spec, [identity_number(number) for number in numbers], endpoints)


@pytest.fixture
def directory(network: Network, tmp_path: Path) -> NetworkDirectory:
    directory = NetworkDirectory(tmp_path)
    directory.spec.write_bytes(spec_to_yaml(network.spec))
    for node in network.nodes:
        directory.node(node.name).mkdir(parents=True)
        (directory.node(node.name) / "node.json").write_bytes(to_json(record_of(network, node).model_dump()))
    return directory


def test_complete_directory_gives_the_whole_network(network: Network, directory: NetworkDirectory) -> None:
    assert directory.load_available() == directory.load() == network


@pytest.mark.parametrize("damage", [None, b"{", b"[]", b'{"format": 99}', "another's"])
@pytest.mark.parametrize("lost", [1, 2, 3])
def test_lost_node_is_reconstructed_from_its_peers(
    lost: int, damage: bytes | str | None, network: Network, directory: NetworkDirectory
) -> None:
    record = directory.node(f"node{lost}") / "node.json"
    other = directory.node(f"node{lost % TOTAL + 1}") / "node.json"
    record.unlink()
    if damage is not None:
        record.write_bytes(damage if isinstance(damage, bytes) else other.read_bytes())
    found = directory.load_available()
    assert [node.enode for node in found.nodes] == [node.enode for node in network.nodes]
    assert [node.role for node in found.nodes] == ["validator"] * TOTAL
    assert [node.endpoints.rpc_url for node in found.nodes] == [node.endpoints.rpc_url for node in network.nodes]
    whole = [node for node in found.nodes if node.ordinal != lost]
    assert whole == [node for node in network.nodes if node.ordinal != lost]


def test_lost_founder_is_reconstructed_from_the_founder_list(network: Network, directory: NetworkDirectory) -> None:
    directory.genesis_validators.write_bytes(genesis_validators_json([node.identity for node in network.nodes]))
    (directory.node("node2") / "node.json").unlink()
    assert directory.load_available().nodes[1].identity == network.nodes[1].identity


def test_without_any_record_nothing_is_known(directory: NetworkDirectory) -> None:
    for record in directory.nodes.glob("*/node.json"):
        record.unlink()
    with pytest.raises(CorruptFileError, match="there is no such file"):
        directory.load_available()


def test_genesis_contents_do_not_block_read_only_commands(tmp_path: Path) -> None:
    """With the default consensus kind the genesis has the validators' accounts in a contract."""
    directory = NetworkDirectory(tmp_path)
    network = planned(parse_spec({"name": "bank", "identities": "exchanged", "nodes": {"validators": 4}}))
    directory.spec.write_bytes(spec_to_yaml(network.spec))
    for node in network.nodes[:2]:
        directory.node(node.name).mkdir(parents=True)
        (directory.node(node.name) / "node.json").write_bytes(to_json(record_of(network, node).model_dump()))
    found = directory.load_available()
    assert [int(node.identity.account, 16) for node in found.nodes] == [1, 2, 0, 0]
    assert [node.role for node in found.nodes] == ["validator"] * 4
