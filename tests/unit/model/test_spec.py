"""The spec: valid and invalid input, error messages, and round trips."""

from __future__ import annotations

import itertools
import tempfile
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorumkit.errors import NewerFormatError, SpecError
from quorumkit.ethereum.hashing import checksum_address
from quorumkit.model.spec import MAX_CHAIN_ID, NetworkSpec
from quorumkit.model.spec_file import parse_spec, read_spec, spec_to_yaml
from quorumkit.util.addresses import is_literal_address
from support.invalid_specs import WRONG_FIELDS, with_field


@pytest.mark.parametrize(("path", "wrong"), WRONG_FIELDS)
def test_wrong_field_is_named_by_its_path(path: str, wrong: Any) -> None:
    with pytest.raises(SpecError) as caught:
        parse_spec(with_field(path, wrong), source="quorumkit.yaml")
    assert path in caught.value.message
    assert caught.value.message.startswith("quorumkit.yaml: ")
    assert "\n" not in caught.value.message
    assert caught.value.exit_code == 2


def test_each_of_several_wrong_fields_is_named() -> None:
    value = {"name": "bank", "chain_id": 0, "nodes": {"validators": 0}, "consensus": {"period": -1}}
    with pytest.raises(SpecError) as caught:
        parse_spec(value)
    for path in ("chain_id", "nodes.validators", "consensus.period"):
        assert path in caught.value.message


def test_missing_name_is_reported() -> None:
    with pytest.raises(SpecError, match="name"):
        parse_spec({})


@pytest.mark.parametrize("value", [None, [], "name", 5])
def test_non_mapping_is_refused(value: Any) -> None:
    with pytest.raises(SpecError, match="a mapping of fields"):
        parse_spec(value)


@pytest.mark.parametrize("field", ["rpc", "p2p"])
def test_block_of_ports_must_end_below_65536(field: str) -> None:
    parse_spec({"name": "bank", "ports": {field: 65531}})
    with pytest.raises(SpecError, match=rf"ports\.{field}: 5 ports starting at 65532"):
        parse_spec({"name": "bank", "ports": {field: 65532}})


@pytest.mark.parametrize("p2p", [8541, 8545, 8549])
def test_blocks_of_ports_may_not_overlap(p2p: int) -> None:
    with pytest.raises(SpecError, match=r"ports\.p2p: the block .* overlaps the block 8545-8549 of ports\.rpc"):
        parse_spec({"name": "bank", "ports": {"rpc": 8545, "p2p": p2p}})


@pytest.mark.parametrize("field", ["rpc", "p2p", "exchange", "raft", "tm"])
def test_health_port_must_be_outside_the_blocks(field: str) -> None:
    for health in (20000, 20004):
        with pytest.raises(SpecError, match=rf"ports\.health: port {health} overlaps the block .* of ports\.{field}"):
            parse_spec({"name": "bank", "ports": {field: 20000, "health": health}})
    assert parse_spec({"name": "bank", "ports": {field: 20000, "health": 20005}}).ports.health == 20005


def test_no_two_port_blocks_overlap() -> None:
    for one, other in itertools.permutations(("rpc", "p2p", "exchange", "raft", "tm"), 2):
        with pytest.raises(SpecError, match=r"ports\.\w+: the block .* overlaps"):
            parse_spec({"name": "bank", "ports": {one: 20000, other: 20004}})


def test_client_image_is_only_for_goquorum() -> None:
    with pytest.raises(SpecError, match=r"engine\.image: "):
        parse_spec({"name": "bank", "engine": {"image": "registry.example/quorum:1"}})
    spec = parse_spec({"name": "bank", "engine": {"kind": "goquorum", "image": "registry.example/quorum:1"}})
    assert spec.engine.image == "registry.example/quorum:1"


def test_blocks_of_ports_may_touch() -> None:
    for p2p in (8540, 8550):
        assert parse_spec({"name": "bank", "ports": {"rpc": 8545, "p2p": p2p}}).ports.p2p == p2p


def test_newer_format_says_what_to_do() -> None:
    # Other errors do not matter: a newer version has fields that this version lacks.
    with pytest.raises(NewerFormatError, match="format 2") as caught:
        parse_spec({"format": 2, "name": "bank", "sharding": True})
    assert "newer" in (caught.value.hint or "")
    assert caught.value.exit_code == 2


@pytest.mark.parametrize("written", [0, -1, "one", True, None, 1.5])
def test_unknown_format_is_refused(written: Any) -> None:
    with pytest.raises(SpecError, match="format"):
        parse_spec({"format": written, "name": "bank"})


def test_only_bft_keeps_past_states_as_history() -> None:
    with pytest.raises(SpecError, match=r"engine\.state: clique .* `history`; use archive or"):
        parse_spec({"name": "bank", "consensus": {"kind": "clique"}, "engine": {"state": "history"}})


def test_defaults_match_the_documentation() -> None:
    spec = parse_spec({"name": "bank"})
    assert (spec.nodes.validators, spec.nodes.observers, spec.nodes.total) == (5, 0, 5)
    assert (spec.chain_id, spec.consensus.kind, spec.consensus.period) == (1337, "bft", 1)
    assert (spec.engine.kind, spec.engine.version, spec.engine.binary) == ("geth", "1.17.12", None)
    assert (spec.engine.state, spec.genesis.gas_limit, spec.gas_is_free) == ("history", 1_000_000_000, True)
    light = parse_spec({"name": "bank", "consensus": {"kind": "clique"}})
    assert (light.engine.version, light.engine.state, light.gas_is_free) == ("1.13.15", "archive", False)


def read(text: str | bytes, tmp_path: Path) -> NetworkSpec:
    path = tmp_path / "quorumkit.yaml"
    path.write_bytes(text if isinstance(text, bytes) else text.encode())
    return read_spec(path)


def test_repeated_key_is_refused(tmp_path: Path) -> None:
    with pytest.raises(SpecError, match=r"line 3.*duplicate key"):
        read("name: bank\nchain_id: 7\nchain_id: 8\n", tmp_path)


def test_broken_yaml_is_reported_with_its_line(tmp_path: Path) -> None:
    with pytest.raises(SpecError, match=r"quorumkit\.yaml: line 3, column 1: not valid YAML"):
        read("name: bank\nnodes: [1,\n", tmp_path)


def test_non_breaking_space_is_named(tmp_path: Path) -> None:
    with pytest.raises(SpecError, match="not valid YAML") as caught:
        read("name: bank\nchain_id:\u00a07\nnodes: {}\n", tmp_path)
    assert caught.value.hint == "line 2 has a no-break space (U+00A0): replace it with a plain space"


def test_binary_file_is_refused(tmp_path: Path) -> None:
    with pytest.raises(SpecError, match="not UTF-8"):
        read(b"name: b\xe4nk\n", tmp_path)


@pytest.mark.parametrize("text", ["", "# only a comment\n", "- a\n- b\n", "bank\n"])
def test_yaml_without_a_mapping_is_refused(text: str, tmp_path: Path) -> None:
    with pytest.raises(SpecError, match="a mapping of fields"):
        read(text, tmp_path)


@pytest.mark.parametrize("text", ["name: !!python/object/apply:os.getcwd []\n", "name: bank\n--- \nname: other\n"])
def test_yaml_beyond_plain_values_is_refused(text: str, tmp_path: Path) -> None:
    with pytest.raises(SpecError):
        read(text, tmp_path)


def test_yaml_is_version_1_2(tmp_path: Path) -> None:
    """In YAML 1.1, `no` was a boolean."""
    assert read("name: no\n", tmp_path).name == "no"


names = st.from_regex(r"[a-z0-9]([-a-z0-9]{0,38}[a-z0-9])?", fullmatch=True)
addresses = st.from_regex(r"0x([0-9a-f]{40}|[0-9A-F]{40})", fullmatch=True) | st.binary(min_size=20, max_size=20).map(
    lambda raw: checksum_address(raw.hex())
)
text_in_yaml = st.text(st.characters(min_codepoint=0x20, max_codepoint=0xFFFF, exclude_categories=("Cs", "Cc")))


@st.composite
def specs(draw: st.DrawFn) -> NetworkSpec:
    validators, observers = draw(st.integers(1, 1000)), draw(st.integers(0, 1000))
    total = validators + observers
    # Either one block of ports below 30000 and one above, or fewer blocks.
    ports = {
        "rpc": draw(st.none() | st.integers(1, 30000 - total)),
        "p2p": draw(st.none() | st.integers(30000, 65536 - total)),
        "health": draw(st.none() | st.integers(1, 65535)),
    }
    if any(
        base and ports["health"] and base <= ports["health"] < base + total for base in (ports["rpc"], ports["p2p"])
    ):
        ports["health"] = None
    value = {
        "name": draw(names),
        "chain_id": draw(st.integers(1, MAX_CHAIN_ID)),
        "nodes": {"validators": validators, "observers": observers},
        "consensus": {
            "kind": "clique",
            "period": draw(st.integers(1, 3600)),
            "epoch": draw(st.integers(1, 10**9)),
        },
        "engine": {
            "version": draw(st.from_regex(r"1\.([0-9]|1[0-2])\.[0-9]{1,3}", fullmatch=True)),
            "binary": draw(st.none() | text_in_yaml),
            "state": draw(st.sampled_from(["archive", "pruned"])),
            "cache": draw(st.integers(32, 65536)),
        },
        "genesis": {
            "gas_limit": draw(st.integers(5_000_000, 2**63 - 1)),
            "node_balance": draw(st.integers(0, 2**256 - 1)),
            "alloc": draw(st.dictionaries(addresses, st.integers(0, 2**256 - 1), max_size=1)),
        },
        "ports": ports,
    }
    return parse_spec(value)


@given(specs())
def test_any_spec_round_trips(spec: NetworkSpec) -> None:
    text = spec_to_yaml(spec)
    with tempfile.TemporaryDirectory() as folder:
        assert read(text, Path(folder)) == spec
    assert spec_to_yaml(spec) == text


def test_chain_settings_are_written_even_if_default() -> None:
    text = spec_to_yaml(parse_spec({"name": "bank", "consensus": {"kind": "clique"}})).decode()
    for field in ("chain_id: 1337", "validators: 5", "observers: 0", "period: 1", "epoch: 30000", "version: 1.13.15"):
        assert field in text
    assert "ports" not in text


@pytest.mark.parametrize(
    ("host", "literal"), [("127.0.0.1", True), ("::1", True), ("localhost", False), ("10.0.0", False), ("", False)]
)
def test_addresses_are_distinguished_from_names(host: str, literal: bool) -> None:
    assert is_literal_address(host) is literal


def test_only_blocks_on_demand_allow_a_zero_period() -> None:
    on_demand = {"period": 0, "empty_blocks": False}
    assert parse_spec({"name": "bank", "consensus": on_demand}).consensus.period == 0
    for wrong in (
        {"consensus": {"period": 0}},
        {"consensus": {**on_demand, "kind": "clique"}},
        {"consensus": on_demand, "runtime": "kubernetes"},
    ):
        with pytest.raises(SpecError, match=r"consensus\.period: 0 needs"):
            parse_spec({"name": "bank", **wrong})


def test_round_limit_must_exceed_the_first_round() -> None:
    consensus = {"kind": "qbft", "request_timeout": 10, "max_request_timeout": 9}
    with pytest.raises(SpecError, match=r"consensus\.max_request_timeout: 9 is less than request_timeout, 10"):
        parse_spec({"name": "bank", "engine": {"kind": "goquorum"}, "consensus": consensus})
