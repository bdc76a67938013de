"""The user's JSON-RPC settings and client flags: validation, and what the client receives."""

from __future__ import annotations

import re
import tomllib
from pathlib import Path
from typing import Any

import pytest
from ruamel.yaml import YAML

from quorumkit.engines.base import Binary
from quorumkit.engines.geth_common.engine import POOL_FLAGS
from quorumkit.engines.node_files import record_of
from quorumkit.engines.process_spec import client_of
from quorumkit.errors import SpecError
from quorumkit.membership.shared_settings import shared_settings
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_file import parse_spec, spec_to_yaml
from quorumkit.node.memory import clients_limit
from support.samples import planned, spec_of


def config(spec: NetworkSpec) -> dict[str, Any]:
    """The client's configuration file."""
    network = planned(spec)
    text = spec.engine_profile.node_files(network, network.node(1))["geth.toml"].decode()
    settings: dict[str, Any] = tomllib.loads(text)["Node"]
    return settings


def command(spec: NetworkSpec) -> list[str]:
    network = planned(spec)
    return list(
        client_of(spec.engine_profile.processes(Binary(Path("geth"), "", ""), record_of(network, network.node(1)))).argv
    )


@pytest.mark.parametrize("engine", ["geth", "goquorum"])
def test_user_flags_come_last_unchanged(engine: str) -> None:
    flags = ["--txpool.globalslots=20000", "--rpc.gascap=0", "--cache.gc=10", "--identity=a bank", "--snapshot"]
    words = command(spec_of(engine={"kind": engine, "client_arguments": flags, "verbosity": 4}))
    assert words[-5:] == flags
    assert words[words.index("--verbosity") + 1] == "4"
    assert "--verbosity" not in command(spec_of(engine={"kind": engine}))


def test_unincludable_transactions_leave_room_in_the_pool() -> None:
    """They are limited by count, but the pool's capacity is in slots of 32 KiB, and a large transaction takes four."""
    pool = dict(zip(POOL_FLAGS[::2], map(int, POOL_FLAGS[1::2]), strict=True))
    queued = pool["--txpool.globalqueue"]
    assert pool["--txpool.globalslots"] + queued - 4 * queued >= 1000


def test_pool_full_of_the_largest_transactions_fits_into_a_containers_memory(tmp_path: Path) -> None:
    """Leaves 50 % extra for the client's other memory."""
    (tmp_path / "limit").write_text(str(int(spec_of().compose.memory.removesuffix("m")) * 2**20))
    slots = sum(int(POOL_FLAGS[POOL_FLAGS.index(f"--txpool.{name}") + 1]) for name in ("globalslots", "globalqueue"))
    assert 1.5 * slots * 32 * 2**10 <= int(clients_limit([tmp_path / "limit"]) or 0)


@pytest.mark.parametrize(
    ("flag", "expected"),
    [
        ("--datadir=/tmp", "--datadir is set by Quorumkit"),
        ("--datadir.ancient=/tmp", "--datadir.ancient is set by Quorumkit"),
        ("--networkid=1", "--networkid is set by Quorumkit: see chain_id"),
        ("--unlock=0x00", "--unlock is set by Quorumkit"),
        ("--password=x", "--password is set by Quorumkit"),
        ("--http.api=admin", "--http.api is set by Quorumkit: see rpc.http"),
        ("--ws", "--ws is set by Quorumkit: see rpc.ws"),
        ("--rpcapi=admin", "--rpcapi is set by Quorumkit"),
        ("--rpc", "--rpc is set by Quorumkit: see rpc.http"),
        ("--authrpc.addr=0.0.0.0", "--authrpc.addr is set by Quorumkit"),
        ("--nodiscover=false", "--nodiscover is set by Quorumkit"),
        ("--discovery.v5", "--discovery.v5 is set by Quorumkit"),
        ("--bootnodes=enode://", "--bootnodes is set by Quorumkit"),
        ("--maxpeers=50", "--maxpeers is set by Quorumkit"),
        ("--miner.gasprice=5", "--miner.gasprice is set by Quorumkit"),
        ("--gpo.maxprice=1", "--gpo.maxprice is set by Quorumkit: see genesis.free_gas"),
        ("--txpool.nolocals=false", "--txpool.nolocals is set by Quorumkit: see genesis.free_gas"),
        ("--raftport=1", "--raftport is set by Quorumkit"),
        ("--permissioned=false", "--permissioned is set by Quorumkit"),
        ("--pprof.addr=0.0.0.0", "--pprof.addr is set by Quorumkit"),
        ("--cache=1", "--cache is set by Quorumkit: see engine.cache"),
        ("--verbosity=1", "--verbosity is set by Quorumkit: see engine.verbosity"),
        ("--dev", "--dev is set by Quorumkit"),
        ("--help", "--help is set by Quorumkit"),
        ("-datadir=/tmp", "is not a flag"),
        ("--identity x", "is not a flag"),
        ("attach", "is not a flag"),
        ("--", "is not a flag"),
        ("", "is not a flag"),
        ("--identity=a\nb", "line break"),
    ],
)
def test_reserved_or_malformed_flag_is_refused(flag: str, expected: str) -> None:
    with pytest.raises(SpecError) as caught:
        spec_of(engine={"kind": "goquorum", "client_arguments": [flag]})
    assert expected in caught.value.message
    assert "engine.client_arguments.0: " in caught.value.message


@pytest.mark.parametrize("engine", ["geth", "goquorum"])
def test_default_allows_local_pages_and_no_admin_modules(engine: str) -> None:
    node = config(spec_of(engine={"kind": engine}, rpc={"developer": True}))
    assert node["HTTPModules"] == node["WSModules"] == ["eth", "net", "web3", "txpool"]
    assert (node["WSHost"], node["WSPort"]) == (node["HTTPHost"], node["HTTPPort"])
    pages = ["http://localhost", "http://127.0.0.1", "https://localhost", "https://127.0.0.1"]
    assert node["WSOrigins"] == pages
    # A `*` matches any text; after the colon that can only be a port.
    assert sorted(node["HTTPCors"]) == sorted([*pages, *(f"{page}:*" for page in pages)])


def test_shared_network_allows_no_origin_by_default() -> None:
    """Its port may be forwarded to a machine with unknown pages."""
    served = {"HTTPCors", "WSHost", "WSPort", "WSModules"}
    assert not served & set(config(spec_of(identities="exchanged", rpc={"developer": True})))
    assert not served & set(config(spec_of()))  # like a network created before `rpc.developer` existed


def test_dangerous_module_disables_the_default_origins() -> None:
    debug: dict[str, Any] = {"modules": ["eth", "debug"]}
    node = config(spec_of(rpc={"developer": True, "http": debug, "dangerous_modules": ["debug"]}))
    assert "HTTPCors" not in node
    assert "http://localhost" in node["WSOrigins"]
    node = config(
        spec_of(
            rpc={
                "http": debug | {"origins": ["http://localhost:*"]},
                "ws": debug,
                "developer": True,
                "dangerous_modules": ["debug"],
            }
        )
    )
    assert node["HTTPCors"] == ["http://localhost", "http://localhost:*"]
    assert [origin.endswith(".invalid") for origin in node["WSOrigins"]] == [True]


def test_extra_host_names_are_accepted() -> None:
    node = config(spec_of(rpc={"host_names": ["rpc.Example", "localhost", "my_proxy"]}))
    assert node["HTTPVirtualHosts"] == ["localhost", "rpc.example", "my_proxy"]


@pytest.mark.parametrize("name", ["*", "", "http://rpc.example", "rpc.example:80", "rpc.example.", "-x", "a b"])
def test_invalid_host_name_is_refused(name: str) -> None:
    """`*` would allow any page that points its own name at this machine."""
    with pytest.raises(SpecError, match=r"rpc\.host_names\.0: .* is not a host name"):
        spec_of(rpc={"host_names": [name]})


@pytest.mark.parametrize("engine", ["geth", "goquorum"])
def test_websocket_is_served_where_http_is(engine: str) -> None:
    ws = {"enabled": True, "modules": ["eth"], "origins": ["https://app.example"]}
    node = config(spec_of(engine={"kind": engine}, rpc={"ws": ws, "http": {"origins": ["*"]}}))
    assert (node["WSHost"], node["WSPort"]) == (node["HTTPHost"], node["HTTPPort"])
    assert (node["WSModules"], node["WSOrigins"], node["HTTPCors"]) == (["eth"], ["https://app.example"], ["*"])


def test_without_origins_no_page_opens_a_websocket() -> None:
    """The client's own default would let pages of http://localhost in."""
    [origin] = config(spec_of(rpc={"ws": {"enabled": True, "origins": []}}))["WSOrigins"]
    assert origin.endswith(".invalid")


@pytest.mark.parametrize("module", ["admin", "debug", "personal", "miner", "clique"])
@pytest.mark.parametrize("part", ["http", "ws"])
def test_dangerous_modules_need_explicit_consent(part: str, module: str) -> None:
    rpc: dict[str, Any] = {part: {"modules": ["eth", module]}}
    with pytest.raises(SpecError, match=rf"rpc.{part}.modules: .* {module}.*rpc.dangerous_modules"):
        spec_of(rpc=rpc)
    agreed = spec_of(rpc=rpc | {"dangerous_modules": [module]})
    assert getattr(agreed.rpc, part).modules == ("eth", module)


def test_unknown_module_is_refused() -> None:
    for rpc in ({"http": {"modules": ["eht"]}}, {"dangerous_modules": ["istanbul"]}, {"dangerous_modules": ["trace"]}):
        with pytest.raises(
            SpecError, match=r"rpc\.\w+(\.modules)?: geth has no module (eht|istanbul|trace) \(it has eth, net"
        ):
            spec_of(rpc=rpc)
    spec_of(
        engine={"kind": "goquorum"}, rpc={"http": {"modules": ["eth", "istanbul"]}, "dangerous_modules": ["istanbul"]}
    )


@pytest.mark.parametrize(
    "origin",
    [
        "app.example",
        "https://app.example/",
        "https://*.example",
        "http://localhost*",
        "http://localhost:*0",
        "null",
        "",
        "https://a b",
    ],
)
def test_invalid_origin_is_refused(origin: str) -> None:
    with pytest.raises(SpecError, match=r"rpc\.http\.origins\.0: .* is not an origin"):
        spec_of(rpc={"http": {"origins": [origin]}})


@pytest.mark.parametrize(
    "wrong",
    [
        {"http": {"modules": [1]}},
        {"http": {"modules": "eth, net"}},
        {"http": {"modules": []}},
        {"ws": {"enabled": "yes"}},
        {"ws": {"port": 1}},
    ],
)
def test_wrong_value_types_are_refused(wrong: dict[str, Any]) -> None:
    with pytest.raises(SpecError, match=r"rpc\."):
        spec_of(rpc=wrong)


def test_settings_are_local_to_a_node_and_kept_in_the_file() -> None:
    rpc = {
        "http": {"modules": ["eth", "debug"], "origins": ["http://localhost:3000"]},
        "ws": {"enabled": True},
        "dangerous_modules": ["debug"],
    }
    spec = spec_of(engine={"client_arguments": ["--snapshot"], "verbosity": 5}, rpc=rpc)
    assert shared_settings(spec) == shared_settings(spec_of())
    written = spec_to_yaml(spec).decode()
    assert parse_spec(YAML(typ="safe", pure=True).load(written)) == spec
    plain = spec_to_yaml(spec_of()).decode()
    assert "rpc" not in plain
    assert "client_arguments" not in plain


PUBLIC: dict[str, Any] = {"name": "mynet", "nodes": {"validators": 1, "observers": 1}, "rpc": {"public": True}}


def test_public_observers_serve_everybody() -> None:
    spec = parse_spec(PUBLIC)
    network = planned(spec)
    validator, observer = (
        tomllib.loads(spec.engine_profile.node_files(network, node)["geth.toml"].decode())["Node"]
        for node in network.nodes
    )
    assert not {"HTTPCors", "WSOrigins"} & set(validator)
    assert "*" not in validator["HTTPVirtualHosts"]
    assert observer["HTTPCors"] == observer["WSOrigins"] == observer["HTTPVirtualHosts"] == ["*"]


def test_public_observers_sign_nothing() -> None:
    spec = parse_spec(PUBLIC)
    network = planned(spec)
    records = [record_of(network, node) for node in network.nodes]
    assert [record.public for record in records] == [False, True]
    assert "public" not in records[0].model_dump(), "earlier versions read it"
    binary = Binary(Path("geth"), "1", "", helpers={"cometbft": Binary(Path("cometbft"), "1", "")})
    parts = [{part.name: part for part in spec.engine_profile.processes(binary, record)} for record in records]
    assert ["signer" in part for part in parts] == [True, False]
    signing, silent = (list(client_of(list(part.values())).argv) for part in parts)
    assert "--signer" in signing
    assert "--signer" not in silent
    assert silent[silent.index("--keystore") + 1] != "data/keystore"


@pytest.mark.parametrize(
    ("changed", "expected"),
    [
        ({"nodes": {"validators": 1}}, "rpc.public: only observers"),
        ({"consensus": {"kind": "clique"}}, "rpc.public: not with geth with clique"),
        (
            {"rpc": {"public": True, "dangerous_modules": ["debug"]}},
            "rpc.public: not together with rpc.dangerous_modules",
        ),
        ({"rpc": {"address": "0.0.0.0"}}, "rpc.address: only with rpc.public"),
        ({"rpc": {"public": True, "address": "rpc.example"}}, "rpc.address: 'rpc.example' is not an IP address"),
        ({"runtime": "kubernetes"}, "rpc.public: not with runtime kubernetes"),
    ],
)
def test_unsafe_public_settings_are_refused(changed: dict[str, Any], expected: str) -> None:
    with pytest.raises(SpecError, match=re.escape(expected)):
        parse_spec(PUBLIC | changed)
