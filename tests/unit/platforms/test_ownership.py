"""Ownership of volumes, releases and claims: by label, or by the nodes on them if they predate labels."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

import pytest

from quorumkit.errors import NodeError, RuntimeUnavailableError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.node_status import NodeStatus
from quorumkit.operations.bootstrap import raise_lost
from quorumkit.platforms.compose import volumes
from quorumkit.platforms.compose.volumes import Volumes, find_volumes
from quorumkit.platforms.identities import matches_records
from quorumkit.platforms.kubernetes.release import ClusterResources, check_claims, check_release, unlabelled_error
from quorumkit.platforms.storage import find_lost_storage

MINE, OTHER = "a" * 16, "b" * 16
NODES = ["node1", "node2"]


def resources(
    *, chart: str | None = "quorumkit-0.1.0", network_id: str | None = MINE, claims: dict[str, str | None] | None = None
) -> ClusterResources:
    return ClusterResources("bank", chart, chart is not None, network_id, claims or {})


@pytest.mark.parametrize(
    ("found", "expected"),
    [
        (
            resources(chart="postgresql-15.2.1", network_id=None),
            "another release is named bank, of the chart postgresql-15.2.1",
        ),
        (resources(network_id=OTHER), f"another network is named bank here: .*{OTHER}.*{MINE}"),
    ],
)
def test_foreign_release_is_refused(found: ClusterResources, expected: str) -> None:
    with pytest.raises(RuntimeUnavailableError, match=expected):
        check_release(found, MINE)


@pytest.mark.parametrize(
    "found",
    [
        resources(),
        resources(network_id=None),
        resources(chart=None, network_id=None),
        resources(chart="quorumkit-0.2.0"),
    ],
)
def test_own_or_missing_release_is_accepted(found: ClusterResources) -> None:
    check_release(found, MINE)


def test_foreign_claims_are_neither_used_nor_removed() -> None:
    found = resources(claims={"data-bank-0": OTHER, "data-bank-1": MINE, "data-bank-2": None})
    assert found.claims_of(MINE) == ["data-bank-1"]
    assert found.claims_of(None) == []
    assert found.unlabelled_claims == ["data-bank-2"]
    for adopt in (True, False):
        with pytest.raises(RuntimeUnavailableError, match="another network named bank left data-bank-0") as refused:
            check_claims(found, MINE, adopt=adopt)
        assert refused.value.hint and OTHER in refused.value.hint


def test_unlabelled_claims_are_used_only_if_nodes_can_be_compared() -> None:
    found = resources(chart=None, network_id=None, claims={"data-bank-0": None, "data-bank-1": None})
    check_claims(found, MINE, adopt=True)
    with pytest.raises(RuntimeUnavailableError, match="are not known to belong to this network") as refused:
        check_claims(found, MINE, adopt=False)
    message = f"kubectl label pvc data-bank-0 data-bank-1 quorumkit.org/network={MINE}"
    assert refused.value.hint and message in refused.value.hint
    assert f"kubectl label statefulset bank quorumkit.org/network={MINE}" in str(
        unlabelled_error(resources(), MINE).hint
    )


def test_nodes_are_known_by_their_keys(generated: NetworkDirectory) -> None:
    network = generated.load()
    first, unknown = (
        str(network.node(1).enode),
        str(network.node(1).enode).replace(network.node(1).identity.enode_key, "c" * 128),
    )
    assert matches_records(generated, [NodeStatus("node1", 1, "validator", enode=first)])
    assert not matches_records(generated, [NodeStatus("node1", 1, "validator", enode=unknown)])
    assert not matches_records(generated, [NodeStatus("node2", 2, "validator", enode=first)])
    assert not matches_records(generated, [NodeStatus("node1", 1, "validator")])


def test_network_without_its_disks_does_not_start_over(generated: NetworkDirectory) -> None:
    names = ["node1", "node2", "node3", "node4", "node5"]
    assert find_lost_storage(generated, names, set(names), what="volumes") == []
    assert find_lost_storage(generated, names, {"node1", "node2", "node4"}, what="volumes") == ["node3"]
    with pytest.raises(NodeError, match="the nodes' volumes are gone") as refused:
        find_lost_storage(generated, names, {"node5"}, what="volumes", unknown=["bank_node1_b"])
    assert refused.value.hint and "network-id was lost and bank_node1_b" in refused.value.hint
    new = NetworkDirectory(generated.path.parent / "new")
    assert find_lost_storage(new, names, set(), what="volumes") == []


def test_lost_disks_are_reported_with_a_hint() -> None:
    raise_lost([])
    with pytest.raises(NodeError, match=r"^node3: lost its disk, so it has new keys") as refused:
        raise_lost(["node3"])
    assert refused.value.hint and "quorumkit node replace node3" in refused.value.hint
    with pytest.raises(NodeError, match=r"^node3, node4: lost their disks, so they have new keys"):
        raise_lost(["node3", "node4"])


@pytest.fixture
def docker(monkeypatch: pytest.MonkeyPatch) -> Callable[..., list[tuple[str, ...]]]:
    """Fakes Docker with these volumes (labels by name) and these keys. Returns the commands that it receives."""

    def have(labels: dict[str, dict[str, str] | None], keys: dict[str, str] | None = None) -> list[tuple[str, ...]]:
        asked: list[tuple[str, ...]] = []

        def answer(*words: str) -> str:
            asked.append(words)
            if words[:2] == ("volume", "ls"):
                return "\n".join(labels)
            if words[:2] == ("volume", "inspect"):
                return json.dumps([{"Name": name, "Labels": labels[name]} for name in words[2:]])
            return json.dumps(keys or {})

        monkeypatch.setattr(volumes, "docker", answer)
        return asked

    return have


def found(directory: NetworkDirectory, containers: dict[str, Any] | None = None) -> Volumes:
    return find_volumes(directory, "bank", MINE, NODES, containers or {}, image="image")


def test_only_labelled_volumes_belong_to_the_network(
    generated: NetworkDirectory, docker: Callable[..., list[Any]]
) -> None:
    mine = f"bank_node1_{MINE}"
    docker({mine: {"org.quorumkit.network": MINE}, f"bank_node2_{OTHER}": None, "bank_node11_x": None})
    reported = found(generated)
    assert (dict(reported.labelled), dict(reported.unlabelled)) == ({"node1": mine}, {})
    assert reported.unknown == (f"bank_node2_{OTHER}",)


@pytest.mark.parametrize("labels", [None, {}, {"org.quorumkit.network": OTHER}])
def test_volume_with_its_name_and_without_its_label_is_refused(
    labels: dict[str, str] | None, generated: NetworkDirectory, docker: Callable[..., list[Any]]
) -> None:
    docker({f"bank_node1_{MINE}": labels})
    with pytest.raises(RuntimeUnavailableError, match="was not made for this network"):
        found(generated)


def test_unlabelled_old_volumes_are_identified_by_their_node(
    generated: NetworkDirectory, docker: Callable[..., list[Any]]
) -> None:
    keys = {node.name: node.identity.enode_key for node in generated.load().nodes}
    asked = docker({"bank_node1": {}, "bank_node2": {}}, {"node1": keys["node1"], "node2": "d" * 128})
    assert dict(found(generated).unlabelled) == {"node1": "bank_node1"}
    [run] = [words for words in asked if words[0] == "run"]
    assert "bank_node1:/volumes/node1:ro" in run and run[run.index("--network") :][:2] == ("--network", "none")


def test_volumes_of_its_containers_belong_to_the_network(
    generated: NetworkDirectory, docker: Callable[..., list[Any]]
) -> None:
    new = NetworkDirectory(generated.path.parent / "new")
    asked = docker({"bank_node1": {}, "bank_node2": {}})
    assert dict(found(new, {"node1": {"Mounts": [{"Name": "bank_node1"}]}}).unlabelled) == {"node1": "bank_node1"}
    assert dict(found(new).unlabelled) == {}, "of a network that knows no nodes, none is"
    assert not [words for words in asked if words[0] == "run"]
