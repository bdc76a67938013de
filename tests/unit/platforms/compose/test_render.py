"""The Compose project: a golden file, determinism, and the effect of spec fields."""

from __future__ import annotations

import io
import os
from pathlib import Path
from typing import Any

import pytest
from ruamel.yaml import YAML

from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.network import Network, NodeEndpoints, node_name, plan
from quorumkit.model.spec import NetworkSpec
from quorumkit.operations.lifecycle.create import generate
from quorumkit.platforms.compose import project as compose_subnet
from quorumkit.platforms.compose.platform import ComposePlatform
from quorumkit.platforms.compose.render import render_compose, render_member_compose, services_of
from quorumkit.platforms.subnets import address, manager_address
from quorumkit.util.addresses import Endpoint
from quorumkit.util.reporting import silent
from support.paths import DATA
from support.samples import identity_number, planned, spec_of

GOLDEN = DATA / "golden/compose.yaml"
SUBNET = "172.28.7.0/24"


def network_of(spec: NetworkSpec) -> Network:
    """A plan with addresses as the runtime gives them."""
    total = spec.nodes.total
    manager = spec.transaction_manager is not None
    endpoints = [
        NodeEndpoints(
            p2p=Endpoint(address(SUBNET, n, total), 30303),
            p2p_bind=Endpoint("0.0.0.0", 30303),
            rpc_bind=Endpoint("0.0.0.0", 8545),
            rpc_url=f"http://127.0.0.1:{8544 + n}",
            rpc_names=("localhost", node_name(n)),
            tm=Endpoint(manager_address(SUBNET, n), 9001) if manager else None,
            tm_bind=Endpoint("0.0.0.0", 9001) if manager else None,
        )
        for n in range(1, total + 1)
    ]
    return plan(spec, [identity_number(n) for n in range(1, total + 1)], endpoints)


def rendered(spec: NetworkSpec, user: str = "1000:1000") -> dict[str, bytes]:
    return render_compose(network_of(spec), image="quorumkit/node:1-geth1", user=user, subnet=SUBNET)


def parsed(spec: NetworkSpec, **options: str) -> Any:
    return YAML(typ="safe", pure=True).load(io.BytesIO(rendered(spec, **options)["compose.yaml"]))


def test_output_matches_the_golden_file() -> None:
    """Update the golden file if the change is intended."""
    assert rendered(spec_of(2, 1))["compose.yaml"].decode() == GOLDEN.read_text()


def test_same_network_gives_the_same_bytes() -> None:
    assert rendered(spec_of(7)) == rendered(spec_of(7))


def test_project_name_works_with_both_compose_versions() -> None:
    assert rendered(spec_of())[".env"] == b"COMPOSE_PROJECT_NAME=bank\n"
    assert "name" not in parsed(spec_of())


@pytest.mark.parametrize("user", ["1000:1000", "10001:10001"])
def test_containers_run_as_the_files_owner(user: str) -> None:
    services = parsed(spec_of(), user=user)["services"]
    assert {service["user"] for service in services.values()} == {user}


def test_each_service_has_its_own_directory_port_and_address_and_all_limits() -> None:
    spec = spec_of(3, compose={"memory": "512m", "pids": 100})
    services = parsed(spec)["services"]
    assert list(services) == ["node1", "node2", "node3"]
    for number, (name, service) in enumerate(services.items(), start=1):
        assert service["volumes"] == [f"./nodes/{name}:/node", "./genesis.json:/genesis.json:ro"]
        assert service["ports"] == [f"127.0.0.1:{8544 + number}:8545"]
        assert service["networks"] == {"quorum": {"ipv4_address": f"172.28.7.{10 + number}"}}
        assert (service["mem_limit"], service["pids_limit"]) == ("512m", 100)
        assert service["read_only"] is True and service["cap_drop"] == ["ALL"]
        assert service["security_opt"] == ["no-new-privileges:true"]
        assert service["restart"] == "unless-stopped"


def test_nodes_can_read_the_state_of_the_first_block() -> None:
    spec = spec_of(1, consensus={"kind": "bft"}, genesis={"state_sha256": "a" * 64})
    files = render_compose(planned(spec), image="quorumkit/node:1-geth1", user="1000:1000", subnet=SUBNET)
    assert b"./genesis.state:/genesis.state:ro" in files["compose.yaml"]


def test_own_image_is_never_pulled_and_a_named_image_may_be() -> None:
    assert parsed(spec_of())["services"]["node1"]["pull_policy"] == "never"
    named = spec_of(compose={"image": "registry.example/node:1"})
    assert "pull_policy" not in parsed(named)["services"]["node1"]
    assert b"image build" not in rendered(named)["compose.yaml"]


def tessera_spec(nodes: int = 3, observers: int = 0, **fields: Any) -> NetworkSpec:
    manager = {"kind": "tessera", "image": "registry.example/tessera:1"}
    return spec_of(
        nodes, observers, runtime="compose", engine={"kind": "goquorum"}, transaction_manager=manager, **fields
    )


def test_tessera_has_its_own_container_and_shares_only_its_directory() -> None:
    spec = tessera_spec(2, compose={"memory": "512m", "pids": 100})
    project = parsed(spec, user="1000:1000")
    assert list(project) == ["x-node", "x-manager", "services", "networks"]
    services = project["services"]
    assert list(services) == ["node1", "node2", "node1-tm", "node2-tm"]
    for number in (1, 2):
        node, manager = services[f"node{number}"], services[f"node{number}-tm"]
        assert node["depends_on"] == [f"node{number}-tm"]
        assert node["networks"] == {"quorum": {"ipv4_address": f"172.28.7.{10 + number}"}}
        assert manager["image"] == "registry.example/tessera:1"
        assert manager["volumes"] == [f"./nodes/node{number}/tm:/node/tm"]
        assert manager["working_dir"] == "/node"
        assert manager["networks"] == {"quorum": {"ipv4_address": f"172.28.7.{255 - number}"}}
        assert "ports" not in manager


def test_added_node_recreates_the_managers_and_no_node() -> None:
    before, after = parsed(tessera_spec(2))["services"], parsed(tessera_spec(2, observers=1))["services"]
    assert before["node1"] == after["node1"]
    assert before["node1-tm"] != after["node1-tm"]  # it has one more peer
    assert before["node1-tm"]["networks"] == after["node1-tm"]["networks"]
    assert set(after) - set(before) == {"node3", "node3-tm"}


def test_tessera_is_confined_like_the_nodes() -> None:
    services = parsed(tessera_spec(2))["services"]
    for field in ("user", "restart", "read_only", "cap_drop", "security_opt", "mem_limit", "pids_limit", "logging"):
        assert services["node1-tm"][field] == services["node1"][field], field
    # It cannot load its library from a noexec mount.
    assert services["node1-tm"]["tmpfs"] == ["/tmp:exec"]
    assert "/upcheck" in services["node1-tm"]["healthcheck"]["test"][1]


def test_tessera_defaults_to_the_official_image() -> None:
    spec = spec_of(1, runtime="compose", engine={"kind": "goquorum"}, transaction_manager={"kind": "tessera"})
    assert parsed(spec)["services"]["node1-tm"]["image"] == "quorumengineering/tessera:24.4.2"


def test_builtin_manager_has_no_container() -> None:
    project = parsed(spec_of(2, runtime="compose", engine={"kind": "goquorum"}))
    assert list(project["services"]) == ["node1", "node2"] and "x-manager" not in project


def test_node_commands_include_its_manager() -> None:
    assert services_of(tessera_spec(), ["node2"]) == ["node2", "node2-tm"]
    assert services_of(spec_of(), ["node2"]) == ["node2"]


def _init(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> tuple[NetworkDirectory, Any]:
    monkeypatch.setattr(compose_subnet, "docker_subnets", dict)
    monkeypatch.setattr(compose_subnet, "docker", lambda *arguments: "")
    directory = NetworkDirectory(tmp_path / "bank")
    spec = spec_of(runtime="compose")
    runtime = ComposePlatform(directory, spec)
    runtime.write_files(generate(directory, spec, runtime.endpoints, silent))
    return directory, YAML(typ="safe", pure=True).load(directory.compose)


def _work_as(user: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Lets this process and all files seem to belong to that user, whoever runs the test."""
    stat = Path.stat

    def stat_of_user(path: Path, **options: Any) -> os.stat_result:
        fields, named = stat(path, **options).__reduce__()[1]
        return os.stat_result((*fields[:4], user, user, *fields[6:]), named)

    monkeypatch.setattr(os, "geteuid", lambda: user)
    monkeypatch.setattr(Path, "stat", stat_of_user)


def test_files_made_by_root_go_to_the_image_user(tmp_path, monkeypatch, owner_after_chown):
    _work_as(0, monkeypatch)
    directory, project = _init(tmp_path, monkeypatch)
    assert project["services"]["node1"]["user"] == "10001:10001"
    assert {owner_after_chown(path) for path in directory.node("node1").rglob("*")} == {10001}
    assert owner_after_chown(directory.spec) is None


def test_files_made_by_a_user_keep_their_owner(tmp_path, monkeypatch, owner_after_chown):
    _work_as(1234, monkeypatch)
    directory, project = _init(tmp_path, monkeypatch)
    assert project["services"]["node1"]["user"] == "1234:1234"
    assert {owner_after_chown(path) for path in directory.path.rglob("*")} == {None}


def test_subnet_is_kept_until_the_network_outgrows_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    directory, project = _init(tmp_path, monkeypatch)
    subnet = project["networks"]["quorum"]["ipam"]["config"][0]["subnet"]
    assert ComposePlatform(directory, spec_of(10, runtime="compose"))._subnet.choose() == subnet
    larger = ComposePlatform(directory, spec_of(300, runtime="compose"))._subnet.choose()
    assert larger != subnet and larger.endswith("/23")


@pytest.mark.parametrize(
    ("address", "listens", "asked"),
    [(None, "127.0.0.1", "127.0.0.1"), ("10.0.0.5", "10.0.0.5", "10.0.0.5"), ("0.0.0.0", "0.0.0.0", "127.0.0.1")],
)
def test_health_port_of_a_member_listens_on_its_address(address: str | None, listens: str, asked: str) -> None:
    member = {"name": "bank", "host": "bank.example", "health_address": address}
    fields = {"identities": "exchanged", "nodes": {"validators": 1}, "member": member, "ports": {"health": 9600}}
    spec = NetworkSpec.model_validate({"name": "ledger", "runtime": "compose", **fields})
    files = render_member_compose(spec, "node1", [], image="node", user="1:1", secret="join-secret")
    service = YAML(typ="safe").load(files["compose.yaml"])["services"]["node1"]
    assert f"{listens}:9600" in service["command"]
    assert service["healthcheck"]["test"][-1] == f"http://{asked}:9600/readyz"
