"""The Kubernetes platform, with a fake cluster."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import pytest

from quorumkit.errors import NodeError, NotRunningError, RuntimeUnavailableError, UsageError, WaitTimeoutError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.network_id import KUBERNETES_LABEL, ensure_network_id, read_network_id
from quorumkit.model.node_record import ClientBuild
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.spec_sections import KubernetesSpec
from quorumkit.operations.bootstrap import start_exchange
from quorumkit.platforms import nodes
from quorumkit.platforms.base import open_platform
from quorumkit.platforms.kubernetes import cluster as kubectl
from quorumkit.platforms.kubernetes import platform as platform_module
from quorumkit.platforms.kubernetes import release
from quorumkit.platforms.kubernetes.chart import claim, claim_name, helper_pod, pulled_image
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.reporting import silent
from support.paths import DATA
from support.samples import identity_number, spec_of

pytestmark = pytest.mark.virtual_time

NODES = 3
HELM_FLAGS: dict[str, dict[str, list[str]]] = json.loads((DATA / "helm-flags.json").read_bytes())
"""The flags of each Helm command by version, from `helm COMMAND --help`, plus `template --validate`, which Helm 4
accepts with a warning."""


class Cluster:
    """Fakes kubectl and helm."""

    def __init__(self, network_id: Callable[[], str | None]) -> None:
        self.commands: list[str] = []
        self.helm: list[Sequence[str]] = []
        """Helm's commands with all their flags."""
        self.installed = False
        self.ready = True
        """Whether pods come up."""
        self.agreed = True
        self.first = 0
        """The nodes have the identities from number `first` + 1 on."""
        self.claims: dict[str, str | None] = {}
        """The network id of each claim, by name."""
        self.events: list[str] = []
        self.mark = network_id
        self.restarted = 0
        self.helm_version = "v3.19.5"
        self.image = "node:1"
        self.record_on_claim = ""
        """The first node's record on its claim."""

    async def run(self, command: Sequence[str], *, stdin: bytes | None = None, **_: Any) -> str:
        words = [word for word in command if not word.startswith("--")]
        self.commands.append(" ".join(words))
        if command[0] == "helm":
            self.helm.append(command)
        match words:
            case ["helm", "version"]:
                return self.helm_version
            case ["helm", "list", *_]:
                return json.dumps([{"chart": "quorumkit-0.1.0"}] if self.installed else [])
            case ["helm", "upgrade", *_]:
                self.installed = True
                for number in range(NODES):
                    self.claims.setdefault(f"data-bank-{number}", self.mark())
            case ["helm", "rollback", "bank"]:
                pass
            case ["helm", "uninstall", *_]:
                self.installed = False
            case ["kubectl", "get", "statefulset", *_]:
                return json.dumps(self._stateful_set()) if self.installed else ""
            case ["kubectl", "get", "persistentvolumeclaims", *_]:
                return self._list(self._labelled(name, network_id) for name, network_id in self.claims.items())
            case ["kubectl", "get", "pods", *_]:
                return self._list(map(self._pod, range(NODES))) if self.installed and self.ready else ""
            case ["kubectl", "get", "events", *_]:
                return self._list({"message": message} for message in self.events)
            case ["kubectl", "exec", "bank-files-0", "busybox", "cat", "/node/node.json"]:
                return self.record_on_claim
            case ["kubectl", "exec", *_]:
                return "\n".join(json.dumps([self._status(number).to_json()]) for number in range(1, NODES + 1))
            case ["kubectl", "label", "persistentvolumeclaims", *claims, label]:
                self.claims |= dict.fromkeys(claims, label.partition("=")[2])
            case ["kubectl", "delete", "persistentvolumeclaims", *claims]:
                for claim in claims:
                    del self.claims[claim]
            case ["kubectl", "delete", "pods", *_]:
                self.restarted += 1
            case ["helm", "template", *_]:
                return json.dumps(self._stateful_set())
            case ["kubectl", "apply"]:
                pass
            case ["kubectl", "config", *_]:
                return "default"
            case _:
                assert words[:2] == ["kubectl", "wait"], words
        return ""

    def did(self, what: str) -> bool:
        return any(command.startswith(what) for command in self.commands)

    def _stateful_set(self) -> dict[str, Any]:
        found = self._labelled("bank", self.mark())
        found["metadata"]["generation"] = 1
        claims = [{"metadata": {"name": "data"}, "spec": {}}]
        template = {"metadata": {"labels": {}}, "spec": {"containers": [{"name": "node", "image": self.image}]}}
        spec = {"template": template, "volumeClaimTemplates": claims}
        return found | {"spec": spec, "status": {"observedGeneration": 1, "updateRevision": "one"}}

    def _pod(self, number: int) -> dict[str, Any]:
        return {
            "metadata": {
                "name": f"bank-{number}",
                "uid": f"{number}-{self.restarted}",
                "labels": {"controller-revision-hash": "one"},
            },
            "spec": {"containers": [{"name": "node", "image": self.image}]},
            "status": {"podIP": f"10.0.0.{number}", "containerStatuses": [{"name": "node", "state": {"running": {}}}]},
        }

    def _status(self, number: int) -> NodeStatus:
        status = NodeStatus(f"node{number}", number, "validator", state="exchanging", error="waits for node2", pid=7)
        if self.agreed:
            identity = identity_number(self.first + number)
            status.state, status.error, status.account = "running", None, identity.account
            status.enode = f"enode://{identity.enode_key}@bank-{number - 1}:30303?discport=0"
        return status

    @staticmethod
    def _labelled(name: str, network_id: str | None) -> dict[str, Any]:
        return {"metadata": {"name": name, "labels": {KUBERNETES_LABEL: network_id} if network_id else {}}}

    @staticmethod
    def _list(items: Any) -> str:
        return json.dumps({"items": [*items]})


@pytest.fixture
def directory(tmp_path: Path) -> NetworkDirectory:
    return NetworkDirectory(tmp_path / "bank")


@pytest.fixture
def cluster(directory: NetworkDirectory, monkeypatch: pytest.MonkeyPatch) -> Cluster:
    made = Cluster(lambda: read_network_id(directory.path))
    for module in (release, kubectl, platform_module):
        monkeypatch.setattr(module, "run", made.run)
    monkeypatch.setattr(nodes, "output_of", made.run)
    monkeypatch.setattr(platform_module, "PODS_POLL", 0.001)
    monkeypatch.setattr(platform_module, "REPLACED_PODS_POLL", 0.001)
    return made


SPEC = spec_of(NODES, runtime="kubernetes")


def form(directory: NetworkDirectory, timeout: float = 10) -> list[str]:
    network = OpenNetwork(directory, SPEC)
    asyncio.run(start_exchange(network, silent, timeout))
    return [node.identity.account for node in network.plan.nodes]


ACCOUNTS = [identity_number(number).account for number in (1, 2, 3)]


def test_agreed_pods_are_recorded_without_keys(directory: NetworkDirectory, cluster: Cluster) -> None:
    assert form(directory) == ACCOUNTS
    assert cluster.did("helm upgrade bank")
    network = directory.load()
    assert network.node(1).endpoints.p2p.host.startswith("bank-0.")
    opened = OpenNetwork(directory, SPEC)
    assert [(status.state, status.pid) for status in asyncio.run(opened.status())] == [("running", None)] * 3
    assert asyncio.run(opened.platform.stop(None, silent, delete_storage=True)) is True
    assert cluster.claims == {}


def test_foreign_release_with_the_same_name_is_left_alone(directory: NetworkDirectory, cluster: Cluster) -> None:
    cluster.claims = {"data-bank-0": "b" * 16}
    with pytest.raises(RuntimeUnavailableError, match="another network named bank left data-bank-0"):
        form(directory)
    cluster.claims, cluster.installed, cluster.mark = {}, True, lambda: "b" * 16
    platform = open_platform(directory, SPEC)
    directory.path.mkdir(exist_ok=True)
    ensure_network_id(directory.path)
    for attempt in (platform.units, lambda: platform.stop(None, silent), lambda: platform.restart(["node1"])):
        with pytest.raises(RuntimeUnavailableError, match="another network is named bank here"):
            asyncio.run(attempt())
    assert not any(
        command.startswith(("helm upgrade", "helm uninstall", "kubectl delete")) for command in cluster.commands
    )


def test_unlabelled_claims_are_labelled_once_their_nodes_are_known(
    directory: NetworkDirectory, cluster: Cluster
) -> None:
    form(directory)
    cluster.claims = dict.fromkeys(cluster.claims)
    cluster.first = 10
    cluster.installed = False
    with pytest.raises(NodeError, match="belong to another network"):
        form(directory)
    assert not cluster.installed and set(cluster.claims.values()) == {None}, "strangers' claims are not marked"
    cluster.first = 0
    assert form(directory) == ACCOUNTS
    assert set(cluster.claims.values()) == {read_network_id(directory.path)}


def test_unlabelled_old_network_is_removed_with_its_claims(directory: NetworkDirectory, cluster: Cluster) -> None:
    async def destroy() -> None:
        await open_platform(directory, SPEC).stop(None, silent, delete_storage=True)

    form(directory)
    unmarked = dict.fromkeys(cluster.claims)
    (directory.path / "network-id").unlink()
    cluster.claims = dict(unmarked)
    asyncio.run(destroy())  # while it runs
    assert not cluster.claims and not cluster.installed
    (directory.path / "network-id").unlink()
    cluster.claims = dict(unmarked)
    with pytest.raises(RuntimeUnavailableError, match="not known to belong to this network"):
        asyncio.run(destroy())
    cluster.record_on_claim = (directory.node("node1") / "node.json").read_text(encoding="utf-8")
    asyncio.run(destroy())
    assert not cluster.claims


@pytest.mark.parametrize("version", HELM_FLAGS)
def test_helm_supports_every_flag_used(version: str, directory: NetworkDirectory, cluster: Cluster) -> None:
    """By the help texts of each major version. `tests/kubernetes` runs whichever Helm is on PATH."""
    cluster.helm_version = f"v{version}"
    form(directory)
    network = OpenNetwork(directory, SPEC)
    cluster.image = "node:2"
    build = ClientBuild("1.17.11", digest="node:1")
    asyncio.run(network.platform.restart(["node2"], build))  # rolls the release back
    with network.files("node1"):
        pass
    asyncio.run(network.platform.stop(None, silent))
    with network.files("node1"):  # through a pod derived from the chart's StatefulSet
        pass
    used = {(words[1], word.partition("=")[0]) for words in cluster.helm for word in words if word.startswith("--")}
    assert {words[1] for words in cluster.helm} == {"list", "rollback", "template", "uninstall", "upgrade", "version"}
    assert not {f"{command} {flag}" for command, flag in used if flag not in HELM_FLAGS[version][command]}


def test_lost_claim_is_reported_and_nothing_starts_if_all_are_lost(
    directory: NetworkDirectory, cluster: Cluster
) -> None:
    form(directory)
    del cluster.claims["data-bank-1"]
    with pytest.raises(NodeError, match="node2: lost its disk"):
        form(directory)
    cluster.claims.clear()
    cluster.commands.clear()
    with pytest.raises(NodeError, match="claims are gone"):
        form(directory)
    assert not cluster.did("helm upgrade")


def test_pending_pods_are_reported_with_the_clusters_reason(directory: NetworkDirectory, cluster: Cluster) -> None:
    cluster.ready = False
    cluster.events = ["pods are forbidden:\n exceeded quota"]
    with pytest.raises(WaitTimeoutError, match=r"node1 is stopped \(pods are forbidden: exceeded quota\)"):
        form(directory, timeout=0.1)


def test_pods_that_do_not_agree_report_what_they_wait_for(directory: NetworkDirectory, cluster: Cluster) -> None:
    cluster.agreed = False
    with pytest.raises(WaitTimeoutError, match=r"node3 is exchanging \(waits for node2\)$") as late:
        form(directory, timeout=0.1)
    assert late.value.hint and "kubectl get pods" in late.value.hint
    assert cluster.installed


def test_watching_ends_when_the_release_is_gone(directory: NetworkDirectory, cluster: Cluster) -> None:
    form(directory)
    network = OpenNetwork(directory, SPEC)

    async def watch() -> list[str]:
        async for statuses in network.watch():
            cluster.installed = False
            states.append(statuses[0].state)
        return states

    states: list[str] = []
    with pytest.raises(NotRunningError):
        asyncio.run(watch())
    assert states == ["running", "stopped"][: len(states)] and states[0] == "running"


def test_restarted_pods_are_waited_for(directory: NetworkDirectory, cluster: Cluster) -> None:
    form(directory)
    platform = open_platform(directory, SPEC)
    asyncio.run(platform.restart(["node2"]))
    assert cluster.did("kubectl delete pods bank-1")
    cluster.installed = False
    with pytest.raises(NotRunningError):
        asyncio.run(platform.restart(["node2"]))


def test_restored_files_reach_the_claims_before_pods_are_created(
    directory: NetworkDirectory, cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """`tests/kubernetes` tests this on a real cluster."""
    key = directory.node("node2") / "data/geth/nodekey"
    key.parent.mkdir(parents=True)
    key.write_text("a key")
    brought: list[Any] = []

    async def put(inside: Any, node: Path, *, name: str, volume: str) -> None:
        assert not cluster.installed
        brought.append((name, " ".join(inside(["id"])), (node / "data/geth/nodekey").read_text()))

    monkeypatch.setattr(nodes, "copy_to_storage", put)
    form(directory)
    assert brought == [("node2", "kubectl exec --stdin bank-files-1 --container=node -- id", "a key")]
    assert cluster.did("kubectl delete pods bank-files-1")
    assert [path.name for path in directory.node("node2").iterdir()] == ["node.json"]


def test_helper_pod_is_scheduled_like_a_node_but_is_not_one() -> None:
    labels = {"app.kubernetes.io/instance": "bank", "app.kubernetes.io/component": "node"}
    apart = {"podAntiAffinity": {"required": [{"labelSelector": {"matchLabels": labels}}]}}
    node = {"name": "node", "image": "node:1", "args": ["/node"], "securityContext": {"runAsNonRoot": True}}
    template = {
        "metadata": {"labels": labels},
        "spec": {
            "containers": [{"name": "beside", "image": "else"}, node],
            "affinity": apart,
            "tolerations": ["some"],
            "volumes": [{"name": "spec"}, {"name": "data", "persistentVolumeClaim": {"claimName": "mine"}}],
        },
    }
    claims = {"metadata": {"name": "data", "labels": {"of": "bank"}}, "spec": {"accessModes": ["ReadWriteOnce"]}}
    made: dict[str, Any] = {
        "metadata": {"name": "bank"},
        "spec": {"template": template, "volumeClaimTemplates": [claims]},
    }
    pod, (container,) = helper_pod(made, 2), helper_pod(made, 2)["spec"]["containers"]
    assert pod["metadata"]["labels"] == labels | {"app.kubernetes.io/component": "files"}
    selector = pod["spec"]["affinity"]["podAntiAffinity"]["required"][0]["labelSelector"]["matchLabels"]
    assert selector == pod["metadata"]["labels"]
    assert pod["spec"]["tolerations"] == ["some"]
    assert (container["image"], container["securityContext"]) == ("node:1", {"runAsNonRoot": True})
    assert "args" not in container
    assert pod["spec"]["volumes"][0]["persistentVolumeClaim"] == {"claimName": "data-bank-2"}
    new = claim(made, 2)
    assert new is not None
    assert new["metadata"] == {"name": "data-bank-2", "labels": {"of": "bank"}}
    assert new["spec"] == claims["spec"]
    del made["spec"]["volumeClaimTemplates"]
    assert (claim_name(made, 0), claim(made, 0)) == ("mine", None)


def test_commands_name_their_pod(directory: NetworkDirectory, cluster: Cluster) -> None:
    form(directory)
    network = OpenNetwork(directory, SPEC)
    plan = network.plan
    assert network.logs(["node2"], follow=False, lines=5).arguments == ["kubectl", "logs", "bank-1", "--tail=5"]
    assert "in (0,2)" in " ".join(network.logs(["node1", "node3"], follow=True, lines=5).arguments)
    words = network.execute(plan.node(3), ["id"]).arguments
    assert "bank-2" in words and words[-1] == "id" and f"QUORUMKIT_ACCOUNT={ACCOUNTS[2]}" in words
    assert network.console(plan.node(1), execute="1").arguments[-2:] == ["--exec", "1"]


def test_pod_gets_another_image_and_its_old_one_back(directory: NetworkDirectory, cluster: Cluster) -> None:
    form(directory)

    def of(**fields: Any) -> OpenNetwork:
        return OpenNetwork(directory, SPEC.model_copy(update={"kubernetes": KubernetesSpec(**fields)}))

    network = of(image="node:next")
    platform = network.platform
    wanted, before = platform.install(None), asyncio.run(network.builds())["node3"]
    assert (wanted.digest, before.digest) == ("node:next", "node:1")
    cluster.commands.clear()
    for _ in range(2):
        asyncio.run(platform.restart(["node3"], wanted))
        cluster.image = "node:next"
    assert (cluster.restarted, sum(command.startswith("helm upgrade") for command in cluster.commands)) == (2, 1)
    asyncio.run(platform.restart(["node3"], before))
    assert cluster.did("helm rollback bank")
    with pytest.raises(UsageError, match="RollingUpdate"):
        asyncio.run(of(values={"updateStrategy": {"type": "RollingUpdate"}}).builds())


def test_image_name_matches_the_chart() -> None:
    names = {
        "node": "node:latest",
        "a:5000/node": "a:5000/node:latest",
        "a/node:1": "a/node:1",
        "a/node@sha256:b": "a/node@sha256:b",
    }
    assert {name: pulled_image(name) for name in names} == names
