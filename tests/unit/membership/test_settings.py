"""The options of `node run --exchange`."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from quorumkit.errors import SpecError, UsageError
from quorumkit.membership.options import settings_of
from quorumkit.membership.settings import ExchangeSettings
from quorumkit.model.engine import named_ports
from quorumkit.util.addresses import Endpoint
from support.earlier import unpack

DEFAULTS: dict[str, Any] = {
    "join_secret_file": Path("/run/secret"),
    "peers": None,
    "peer_prefix": "node",
    "peer_suffix": "",
    "first_index": 1,
    "ordinal": 2,
    "node_name": None,
    "host": None,
    "spec": None,
    "validators": None,
    "observers": None,
    "engine": None,
    "agreed_nodes": None,
    "consensus": "clique",
    "chain_id": None,
    "free_gas": None,
    "period": None,
    "network_name": None,
    "admission": None,
    "exchange_bind": "0.0.0.0:9443",
    "p2p_bind": "0.0.0.0:30303",
    "p2p_port": None,
    "tm_bind": "0.0.0.0:9000",
    "rpc_bind": "127.0.0.1:8545",
    "rpc_url": None,
    "rpc_names": "",
    "hosts_file": None,
    "tls_cert": None,
    "tls_key": None,
    "tls_ca": None,
    **{f"{name}_port": port.number for name, port in named_ports().items()},
}

UNKNOWN_ADDRESS = Path("/nowhere")
"""The directory of a node that has not joined a network."""


def settings(**options: Any) -> ExchangeSettings:
    return settings_of(DEFAULTS | options, UNKNOWN_ADDRESS)


def test_prefix_and_an_ordinal_are_enough() -> None:
    one = settings()
    assert (one.ordinal, one.host, one.spec.name, one.spec.nodes.total) == (2, "node2", "quorum", 5)
    assert (one.bind, one.p2p_bind, one.p2p_port) == (Endpoint("0.0.0.0", 9443), Endpoint("0.0.0.0", 30303), 30303)
    assert (one.rpc_url, one.rpc_names) == ("http://127.0.0.1:8545", ("localhost",))
    assert (one.ports, one.tm_bind, one.tls) == ({}, None, None)


def test_late_node_counts_the_founders() -> None:
    assert settings(validators=4, observers=3, agreed_nodes=5).spec.nodes.observers == 1
    assert settings(validators=4, observers=3, agreed_nodes=3).spec.nodes.observers == 3, "that cannot be"


def test_ordinal_follows_from_the_host_name(monkeypatch: pytest.MonkeyPatch) -> None:
    assert settings(ordinal=None, node_name="node4").ordinal == 4
    monkeypatch.setattr("socket.gethostname", lambda: "bank-3.bank.default.svc")
    pod = settings(ordinal=None, peer_prefix="bank-", peer_suffix=".bank", first_index=0)
    assert (pod.ordinal, pod.host) == (4, "bank-3.bank")
    listed = settings(ordinal=None, peer_prefix=None, peers="a:1,b,c:3", node_name="b")
    assert (listed.ordinal, listed.host, listed.names.endpoint(2)) == (2, "b", Endpoint("b", 9443))


def test_spec_follows_the_options() -> None:
    spec = settings(validators=3, observers=1, chain_id=7, period=2, network_name="bank", free_gas=True).spec
    assert (spec.nodes.validators, spec.nodes.observers, spec.chain_id, spec.name) == (3, 1, 7, "bank")
    assert (spec.consensus.period, spec.genesis.free_gas) == (2, True)
    raft = settings(engine="goquorum", consensus="raft")
    assert (raft.ports, raft.tm_bind) == ({"raft": 50400}, Endpoint("0.0.0.0", 9000))
    with pytest.raises(SpecError, match="chain_id"):
        settings(chain_id=0)


def test_node_keeps_its_original_defaults(tmp_path: Path) -> None:
    node = unpack("exchanged", tmp_path, chain=False) / "nodes/node1"
    old_words = DEFAULTS | {"consensus": None, "validators": 3}
    assert settings_of(old_words, UNKNOWN_ADDRESS).spec.consensus.kind == "bft"
    kept = settings_of(old_words, node).spec
    assert (kept.consensus.kind, kept.engine.version, kept.engine.state) == ("clique", "1.13.15", "archive")
    file = tmp_path / "quorumkit.yaml"
    file.write_text("name: exchanged\nnodes: {validators: 3}\n", encoding="utf-8")
    assert settings_of(old_words | {"validators": None, "spec": file}, node).spec.consensus.kind == "clique"


def test_node_runs_the_given_client(tmp_path: Path) -> None:
    client = tmp_path / "geth"

    def version_with(line: str) -> str:
        client.write_text(f"#!/bin/sh\nprintf '{line}'\n")
        client.chmod(0o755)
        return settings_of(DEFAULTS, UNKNOWN_ADDRESS, binary=client).spec.engine.version

    assert version_with("Geth\\nVersion: 1.13.12-stable\\n") == "1.13.12"
    assert version_with("nothing that is known") == "1.13.15"  # its status will report it
    with pytest.raises(SpecError, match=r"1\.17\.10 cannot seal"):
        version_with("Geth\\nVersion: 1.17.10-stable\\n")


def test_spec_file_and_options_are_mutually_exclusive(tmp_path: Path) -> None:
    file = tmp_path / "quorumkit.yaml"
    file.write_text("name: bank\nnodes: {validators: 2}\nconsensus: {kind: clique}\n")
    assert settings(spec=file, consensus=None).spec.name == "bank"
    with pytest.raises(UsageError, match=r"--spec .* nodes\.validators, chain_id"):
        settings(spec=file, consensus=None, validators=2, chain_id=1)


def test_json_rpc_url_follows_the_listen_address() -> None:
    everywhere = settings(rpc_bind="0.0.0.0:8545", rpc_names="rpc.bank, other\nthird")
    assert everywhere.rpc_url == "http://node2:8545"
    assert everywhere.rpc_names == ("localhost", "node2", "rpc.bank", "other", "third")
    numbered = settings(rpc_bind="0.0.0.0:8545", host="10.0.0.2", rpc_url="https://rpc.bank")
    assert (numbered.rpc_url, numbered.rpc_names) == ("https://rpc.bank", ("localhost",))


@pytest.mark.parametrize(
    ("wrong", "message"),
    [
        ({"peer_prefix": None}, "--peers?|names"),
        ({"join_secret_file": None}, "no join secret"),
        ({"peer_prefix": None, "peers": "a,b", "ordinal": 3}, "ordinal 3 is not in the peer list"),
        ({"p2p_bind": "localhost:30303"}, "a client listens on an address"),
        ({"tls_cert": Path("cert.pem")}, "TLS needs all of"),
        ({"exchange_bind": "nowhere"}, "nowhere"),
        ({"ordinal": None, "node_name": "other"}, "other"),
    ],
)
def test_missing_or_invalid_options_are_usage_errors(wrong: dict[str, Any], message: str) -> None:
    with pytest.raises(UsageError, match=message):
        settings(**wrong)


def test_tls_files_are_required_together() -> None:
    tls = settings(tls_cert=Path("a"), tls_key=Path("b"), tls_ca=Path("c")).tls
    assert tls is not None
    assert (tls.certificate, tls.key, tls.authority) == (Path("a"), Path("b"), Path("c"))
