"""Network directories of earlier releases: every file is read, and rewriting changes no meaning."""

from __future__ import annotations

import base64
import json
import re
import shutil
import tomllib
from pathlib import Path
from typing import Any

import pytest

from quorumkit.cli.main import run
from quorumkit.engines.bft.keys import has_signed
from quorumkit.engines.node_files import render_genesis
from quorumkit.errors import EngineError, NodeError
from quorumkit.loadtest.report import report_of
from quorumkit.membership.membership import Membership
from quorumkit.membership.store import ExchangeStore
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.network import NodeEndpoints
from quorumkit.model.node_keys import check_identity, load_identity
from quorumkit.model.node_record import read_record
from quorumkit.model.spec_file import read_spec
from quorumkit.model.tm_keys import format_public_key
from quorumkit.operations.exports.state import read_rows
from quorumkit.operations.lifecycle.create import generate
from quorumkit.operations.lifecycle.pins import ProgramDigest, compare_digests
from quorumkit.tm.config import read_config
from quorumkit.tm.store import Store
from quorumkit.util.reporting import silent
from support.commands import lost_fields
from support.earlier import FACTS, kept, unpack


@pytest.fixture(params=list(FACTS))
def network(request: pytest.FixtureRequest, tmp_path: Path) -> NetworkDirectory:
    return NetworkDirectory(unpack(request.param, tmp_path, chain=False))


def recorded_addresses(present: list[NodeEndpoints | None]) -> list[NodeEndpoints]:
    """Returns an addressing that keeps the endpoints in the records."""
    return [endpoints for endpoints in present if endpoints]


PAGES = ("HTTPCors", "WSHost", "WSPort", "WSModules", "WSOrigins")
"""geth's settings for web pages and WebSocket, which differ: local pages may now call a developer's network."""


def contents(network: NetworkDirectory) -> dict[str, Any]:
    """Returns the files that must not change: all but the records, whose format may be newer. geth's settings are
    parsed; other files are bytes."""
    files = [
        file for file in network.path.rglob("*") if file.is_file() and file.name not in ("node.json", "directory.lock")
    ]
    return {
        str(file.relative_to(network.path)): _settings(file) if file.name == "geth.toml" else _clock_free(file)
        for file in files
    }


def _clock_free(file: Path) -> bytes:
    """The file's bytes, without CometBFT's limit for block times: the bridge judges them since 0.3.0."""
    return b"".join(line for line in file.read_bytes().splitlines(True) if b"block_time_tolerance" not in line)


def _settings(file: Path) -> dict[str, Any]:
    settings = tomllib.loads(file.read_text(encoding="utf-8"))
    node = {key: value for key, value in settings["Node"].items() if key not in PAGES}
    node["P2P"].pop("MaxPendingPeers", None)  # older directories use geth's default
    # The peers are the trusted nodes. geth dials some of them only after its start.
    assert set(node["P2P"].pop("StaticNodes")) <= set(node["P2P"]["TrustedNodes"])
    return {"Node": node}  # the rest is how geth fetches blocks and suggests prices, which may change


def test_network_is_unchanged(network: NetworkDirectory) -> None:
    facts = FACTS[network.path.name]["nodes"]
    loaded = network.load()
    assert {node.name for node in loaded.nodes} == facts.keys()
    for node in loaded.nodes:
        assert facts[node.name] == facts[node.name] | {
            "role": read_record(network.node(node.name)).role,
            "account": node.identity.account,
            "tm_key": node.identity.tm_key,
            "enode": str(node.enode),
            "rpc_url": str(node.endpoints.rpc_url),
        }
    files = [network.genesis, *network.nodes.glob("node*/genesis.json")]
    present = [file.read_bytes() for file in files if file.exists()]
    assert present
    if network.path.name != "replaced":  # its genesis has the account that node3 lost
        assert {render_genesis(loaded)} == set(present)


def test_every_record_and_key_is_read(network: NetworkDirectory) -> None:
    nodes = sorted(network.nodes.iterdir())
    assert len(nodes) == len(FACTS[network.path.name]["nodes"])
    record_format = 2 if network.path.name in ("bft", "private") else 1
    for node in nodes:
        assert json.loads((node / "node.json").read_bytes())["format"] == record_format
        record = read_record(node)
        assert record.name == node.name
        identity = load_identity(node)
        assert identity.account == FACTS[network.path.name]["nodes"][node.name]["account"]
        check_identity(node, identity)


def test_regeneration_keeps_keys_and_genesis(network: NetworkDirectory) -> None:
    spec = network.read_spec()
    if spec.identities == "exchanged":
        pytest.skip("its nodes make their files themselves")
    before = network.load()
    present = contents(network)
    if network.path.name == "compose":
        del present["quorumkit.yaml"]  # it gains the old defaults that have changed since
    again = generate(network, spec, recorded_addresses, silent)
    assert (again.genesis, again.nodes) == (before.genesis, before.nodes)
    # CometBFT's configuration now names its default key files, so that a sealed node can override them.
    defaults = re.compile(rb'(?m)^(node_key|priv_validator_key)_file = "config/\1.json"\n')
    written = {
        path: defaults.sub(b"", each) if isinstance(each, bytes) else each for path, each in contents(network).items()
    }
    # Two of its timeouts have changed since.
    for old, new in (
        (b'precommit = "300ms"', b'precommit = "50ms"'),
        (b'propose_delta = "1s"', b'propose_delta = "2s"'),
    ):
        present = {path: each.replace(old, new) if isinstance(each, bytes) else each for path, each in present.items()}
    assert written.items() >= present.items()
    assert network.load().nodes == before.nodes


def test_running_node_program_of_the_first_release_can_read_its_records_again(tmp_path: Path) -> None:
    network = NetworkDirectory(unpack("clique", tmp_path, chain=False))
    records = {path: path.read_bytes() for path in network.nodes.glob("*/node.json")}
    assert len(records) == 4
    spec = network.read_spec()
    generate(network, spec, recorded_addresses, silent, first_format=True)
    assert {path: path.read_bytes() for path in records} == records
    denying = spec.model_copy(update={"nodes": spec.nodes.model_copy(update={"denied": (4,)})})
    with pytest.raises(NodeError, match=r"node4: nodes.denied: the nodes run Quorumkit 0\.1\.0"):
        generate(network, denying, recorded_addresses, silent, first_format=True)
    assert {path: path.read_bytes() for path in records} == records, "nothing is written before the refusal"
    generate(network, spec, recorded_addresses, silent)
    assert {json.loads(path.read_bytes())["format"] for path in records} == {2}


def test_running_node_program_of_the_second_release_can_read_its_records_again(tmp_path: Path) -> None:
    network = NetworkDirectory(unpack("bft", tmp_path, chain=False))
    records = {path: path.read_bytes() for path in network.nodes.glob("*/node.json")}
    assert len(records) == 3
    generate(network, network.read_spec(), recorded_addresses, silent)
    assert {path: path.read_bytes() for path in records} == records, "0.2.0 refuses fields that it does not know"


def test_hand_written_spec_keeps_its_original_meaning(tmp_path: Path) -> None:
    network = NetworkDirectory(unpack("generated", tmp_path, chain=False))
    before = network.read_spec()
    message = "name: generated\nnodes: {validators: 3, observers: 1}  # as few words as will do\n"
    network.spec.write_text(message, encoding="utf-8")
    assert network.read_spec() == before
    generate(network, network.read_spec(), recorded_addresses, silent)
    assert "# as few words as will do" in network.spec.read_text(encoding="utf-8")
    assert read_spec(network.spec) == before, "new nodes have no record, and read the file"


def test_another_kind_in_the_spec_is_not_overruled(tmp_path: Path) -> None:
    network = NetworkDirectory(unpack("generated", tmp_path, chain=False))
    network.spec.write_text("{name: generated, consensus: {kind: bft}}", encoding="utf-8")
    assert network.read_spec().engine.version != "1.13.15"


@pytest.mark.parametrize("name", [name for name in FACTS if name == "exchanged"])
def test_exchange_files_are_read(name: str, tmp_path: Path) -> None:
    network = NetworkDirectory(unpack(name, tmp_path, chain=False))
    facts = FACTS[name]["nodes"]
    for node in sorted(network.nodes.iterdir()):
        store = ExchangeStore(node)
        lock = store.read_lock()
        assert lock is not None
        assert {f"node{document.document.ordinal}": document.document.account for document in lock.documents} == {
            name: fact["account"] for name, fact in facts.items()
        }
        commitment = store.read_commitment()
        assert commitment is not None
        assert commitment.genesis == lock.genesis
        assert (node / "data/genesis.sha256").read_text(encoding="ascii").strip() == lock.genesis
        assert store.read_members(Membership(lock), latest=1 << 62) == []
        assert store.read_addresses() == dict.fromkeys(range(1, len(facts) + 1), "127.0.0.1")


@pytest.mark.parametrize("name", [name for name in FACTS if FACTS[name]["nodes"]["node1"]["tm_key"]])
async def test_transaction_managers_have_their_keys_and_payloads(name: str, tmp_path: Path) -> None:
    network = NetworkDirectory(unpack(name, tmp_path, chain=False))
    payloads = {}
    for node in sorted(network.nodes.iterdir()):
        config = read_config(node / "tm/tm.conf")
        own = FACTS[name]["nodes"][node.name]["tm_key"]
        assert [format_public_key(pair.public) for pair in config.load_keys()] == [own]
        others = {base64.b64encode(key).decode() for key in config.other_keys}
        assert others == {fact["tm_key"] for fact in FACTS[name]["nodes"].values()} - {own}
        store = Store(node / "tm/payloads.sqlite")
        payloads[node.name] = len(list(store.all()))
        await store.close()
    # In most networks only `verify` created a private contract, of node1 and node2.
    assert [*payloads.values()] == ([29, 26, 22] if name == "private" else [1, 1, 0])


def test_validator_knows_its_last_voted_block(tmp_path: Path) -> None:
    node = unpack("bft", tmp_path, chain=False) / "nodes/node2"
    voted_for = "3D5EF1DD8650F0E3F9D0E50815C9B9FB0D7B7C41A72C7353515EF33A0D7F948A"
    assert has_signed(node, bytes.fromhex(voted_for))
    assert not has_signed(node, bytes.fromhex(voted_for)[::-1])
    assert not has_signed(node, b"")


def test_state_exported_by_release_0_2_0_is_verified(capsys: pytest.CaptureFixture[str]) -> None:
    path = kept("bft.state")
    rows = list(read_rows(path))
    contract = FACTS["bft"]["contract"]
    [account] = [row.account for row in rows if row.fields.get("address", "").lower() == contract]
    assert 42 in [int(row.fields["value"], 16) for row in rows if row.account == account and row.slot]
    assert run(["diff", str(path), str(path), "--json"]) == 0


def test_digest_that_the_second_release_noted_still_guards_its_image(tmp_path: Path) -> None:
    shutil.copy(kept("pins.json"), tmp_path)
    same, other = ({"compose.image": ProgramDigest("node:1", "sha256:" + 64 * digit, is_image=True)} for digit in "12")
    assert compare_digests(tmp_path, same) == []
    shutil.copy(kept("pins.json"), tmp_path)
    with pytest.raises(EngineError, match="is a different image than before"):
        compare_digests(tmp_path, other)


def test_load_report_of_the_second_release_is_read_whole() -> None:
    report = json.loads(kept("printed.json").read_bytes())["load"]
    read = json.loads(json.dumps(report_of(json.dumps(report).encode()).to_json()))
    assert [*lost_fields(report, read)] == []
    assert read["counts"].items() >= report["counts"].items()
