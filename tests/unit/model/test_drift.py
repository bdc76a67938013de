"""Spec fields that no longer match the genesis are named by their paths, for every client."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from quorumkit.errors import GenesisMismatchError
from quorumkit.membership.exchange import other_genesis
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.drift import check_drift, drift_of
from quorumkit.model.node_status import NodeStatus
from quorumkit.operations.bootstrap import check_spec, record_network
from quorumkit.platforms.ports import container_endpoints
from quorumkit.util.files import to_json
from support.samples import planned, spec_of

SOMEBODY = "0x" + "ab" * 20
GOQUORUM = {"engine": {"kind": "goquorum"}}
BFT = {"consensus": {"kind": "bft"}}
FORK_AT_7 = {"genesis": {"fork_times": {"bpo1": 7}}}


def drifted(before: dict[str, Any], after: dict[str, Any]) -> list[str]:
    genesis = json.loads(to_json(planned(spec_of(3, **before)).genesis))
    return [drift.field for drift in drift_of(spec_of(3, **after), genesis, validators=3)]


@pytest.mark.parametrize(
    ("before", "after", "fields"),
    [
        ({}, {"consensus": {"period": 5}}, ["consensus.period"]),
        ({}, {"consensus": {"epoch": 7}}, ["consensus.epoch"]),
        ({}, {"chain_id": 7}, ["chain_id"]),
        ({}, {"genesis": {"gas_limit": 31_000_000}}, ["genesis.gas_limit"]),
        ({}, {"genesis": {"node_balance": 10**21 + 1}}, ["genesis.node_balance"]),
        ({}, {"genesis": {"node_balance": 0}}, ["genesis.node_balance"]),
        ({"genesis": {"node_balance": 0}}, {}, ["genesis.node_balance"]),
        (BFT, BFT | FORK_AT_7, ["genesis.fork_times"]),
        (BFT | FORK_AT_7, BFT, ["genesis.fork_times"]),
        (BFT | FORK_AT_7, BFT | {"genesis": {"fork_times": {"bpo1": 8}}}, ["genesis.fork_times"]),
        ({}, {"genesis": {"alloc": {SOMEBODY: 1}}}, ["genesis.alloc"]),
        ({"genesis": {"alloc": {SOMEBODY: 1}}}, {}, ["genesis.alloc"]),
        ({"genesis": {"alloc": {SOMEBODY: 1}}}, {"genesis": {"alloc": {SOMEBODY: 2}}}, ["genesis.alloc"]),
        ({}, {"chain_id": 7, "consensus": {"period": 2}}, ["chain_id", "consensus.period"]),
        (GOQUORUM, {**GOQUORUM, "consensus": {"period": 5}}, ["consensus.period"]),
        (GOQUORUM, {**GOQUORUM, "consensus": {"request_timeout": 5}}, ["consensus.request_timeout"]),
        (GOQUORUM, {**GOQUORUM, "consensus": {"max_request_timeout": 60}}, ["consensus.max_request_timeout"]),
        (GOQUORUM, {**GOQUORUM, "consensus": {"kind": "ibft"}}, ["consensus.kind"]),
    ],
)
def test_changed_field_is_named_by_its_spec_path(
    before: dict[str, Any], after: dict[str, Any], fields: list[str]
) -> None:
    assert drifted(before, after) == fields


@pytest.mark.parametrize(
    "same", [{}, GOQUORUM, {"genesis": {"alloc": {SOMEBODY: 5}}}, {"genesis": {"node_balance": 0}}]
)
def test_fields_outside_the_genesis_are_not_drift(same: dict[str, Any]) -> None:
    assert drifted(same, {**same, "ports": {"rpc": 9000}}) == []
    assert drift_of(spec_of(3, 4, **same), planned(spec_of(3, **same)).genesis, validators=3) == []


def test_another_engine_is_named() -> None:
    genesis = planned(spec_of(3)).genesis
    named = {drift.field for drift in drift_of(spec_of(3, engine={"kind": "goquorum"}), genesis)}
    assert named & {"engine.kind", "consensus.kind"}


def test_validator_count_is_reported_before_derived_fields() -> None:
    with pytest.raises(GenesisMismatchError, match=r"^nodes\.validators: 4 ") as refused:
        check_drift(spec_of(4), planned(spec_of(3)).genesis, validators=3)
    assert refused.value.hint and "set it to 3 again" in refused.value.hint
    assert refused.value.message.endswith("which has 3")


def formed(path: Path, **fields: Any) -> NetworkDirectory:
    """Returns the directory of a network whose nodes made their own keys and have reported their identities."""
    directory, spec = NetworkDirectory(path), spec_of(2, **fields)
    path.mkdir()
    directory.spec.write_text("name: bank\n")
    network = planned(spec)
    statuses = [
        NodeStatus(node.name, node.ordinal, "validator", enode=str(node.enode), account=node.identity.account)
        for node in network.nodes
    ]
    endpoints = [container_endpoints(spec, node.name, rpc_url="http://x:1", rpc_names=()) for node in network.nodes]
    record_network(directory, spec, statuses, endpoints)
    return directory


@pytest.mark.parametrize(
    ("fields", "named"),
    [
        ({"consensus": {"period": 5}}, r"^consensus\.period: 5 "),
        ({"name": "other"}, "^name: this network was created as bank"),
    ],
)
def test_nodes_with_own_keys_keep_the_agreed_settings(tmp_path: Path, fields: dict[str, Any], named: str) -> None:
    directory = formed(tmp_path / "bank")
    check_spec(directory, spec_of(2))
    check_spec(directory, spec_of(2, 1))
    with pytest.raises(GenesisMismatchError, match=named):
        check_spec(directory, spec_of(2, **fields))
    with pytest.raises(GenesisMismatchError, match=r"^nodes\.validators: 3 "):
        check_spec(directory, spec_of(3))


def test_lost_or_replaced_node_does_not_change_the_validator_count(tmp_path: Path) -> None:
    directory = formed(tmp_path / "bank")
    record = directory.node("node2") / "node.json"
    record.write_text(record.read_text().replace('"validator"', '"observer"'))
    check_spec(directory, spec_of(2))
    record.unlink()
    check_spec(directory, spec_of(2))
    with pytest.raises(GenesisMismatchError, match=r"^nodes\.validators: 3 "):
        check_spec(directory, spec_of(3))


def test_locked_node_names_the_field_that_differs(tmp_path: Path) -> None:
    (tmp_path / "genesis.json").write_bytes(to_json(planned(spec_of(2)).genesis))
    assert other_genesis(spec_of(2, consensus={"period": 9}), tmp_path, nodes=2).message.startswith(
        "consensus.period: 9 "
    )
    assert other_genesis(spec_of(3), tmp_path, nodes=2).message.startswith("nodes.validators: 3 ")
    (tmp_path / "genesis.json").unlink()
    assert "another genesis" in other_genesis(spec_of(2), tmp_path, nodes=2).message
