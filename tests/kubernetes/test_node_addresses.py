"""Each node has its own address for JSON-RPC."""

from __future__ import annotations

import json
from typing import Any

from support.cluster import CHART, command
from support.rendered_chart import refused, rendered

PRIVATE = {"replicaCount": 2, "network": {"privateTransactions": True}}
INGRESS = {"enabled": True, "host": "rpc.example"}
WARNING = "quorumkit.org/warning"


def of_kind(kind: str, documents: dict[tuple[str, str], Any]) -> dict[str, Any]:
    return {name: document for (found, name), document in documents.items() if found == kind}


def accepted_hosts(documents: dict[tuple[str, str], Any], pod: str) -> list[str]:
    [node] = documents["StatefulSet", "mynet"]["spec"]["template"]["spec"]["containers"]
    [names] = [each["value"] for each in node["env"] if each["name"] == "QUORUMKIT_RPC_NAMES"]
    return names.replace("$(POD_NAME)", pod).split(",")


def test_each_pod_has_a_service() -> None:
    documents = rendered({"replicaCount": 3, "validators": 2, "rpc": {"type": "LoadBalancer"}})
    for pod in ("mynet-0", "mynet-1", "mynet-2"):
        service = documents["Service", f"{pod}-rpc"]["spec"]
        assert service["selector"]["statefulset.kubernetes.io/pod-name"] == pod
        assert service["type"] == "ClusterIP"
        assert f"{pod}-rpc.default.svc" in accepted_hosts(documents, pod)


def test_load_balancers_of_nodes_keep_the_allowed_addresses() -> None:
    rpc = {"perNode": {"type": "LoadBalancer"}, "loadBalancerSourceRanges": ["10.0.0.0/8"]}
    assert rendered({"rpc": rpc})["Service", "mynet-0-rpc"]["spec"]["loadBalancerSourceRanges"] == ["10.0.0.0/8"]


def test_node_services_can_be_switched_off() -> None:
    off = {"rpc": {"perNode": {"enabled": False}}}
    assert of_kind("Service", rendered(off | PRIVATE | {"ingress": INGRESS})).keys() == {"mynet-rpc", "mynet-peers"}
    assert "rpc.perNode.enabled=true" in refused(off | {"ingress": INGRESS | {"perNode": {"enabled": True}}})


def test_public_network_has_only_the_shared_ingress() -> None:
    documents = rendered({"ingress": INGRESS})
    assert of_kind("Ingress", documents).keys() == {"mynet-rpc"}
    assert "annotations" not in documents["Service", "mynet-rpc"]["metadata"]


def test_shared_address_of_a_private_network_has_a_warning() -> None:
    documents = rendered(PRIVATE | {"ingress": INGRESS})
    for kind in ("Service", "Ingress"):
        assert "Not for private" in documents[kind, "mynet-rpc"]["metadata"]["annotations"][WARNING]


def test_node_ingress_inherits_authentication_and_tls() -> None:
    ingress = INGRESS | {"tlsSecret": "shared", "annotations": {"auth": "all"}}
    ingress["perNode"] = {"annotations": {"mynet-1": {"auth": "second"}}}
    documents = rendered(PRIVATE | {"ingress": ingress})
    for pod, auth in (("mynet-0", "all"), ("mynet-1", "second")):
        found = documents["Ingress", f"{pod}-rpc"]
        [rule] = found["spec"]["rules"]
        assert rule["host"] == f"{pod}.rpc.example"
        assert rule["host"] in accepted_hosts(documents, pod)
        assert rule["http"]["paths"][0]["backend"]["service"]["name"] == f"{pod}-rpc"
        assert found["spec"]["tls"] == [{"secretName": f"{pod}-rpc-tls", "hosts": [rule["host"]]}]
        assert found["metadata"]["annotations"] == {"auth": auth}


def test_domain_without_hosts_gives_no_shared_ingress() -> None:
    documents = rendered(PRIVATE | {"ingress": {"enabled": True, "perNode": {"domain": "rpc.example"}}})
    assert of_kind("Ingress", documents).keys() == {"mynet-0-rpc", "mynet-1-rpc"}


def test_annotations_for_a_misspelt_pod_are_refused() -> None:
    ingress = INGRESS | {"perNode": {"annotations": {"node1": {"auth": "first"}}}}
    assert "node1 is not the name of a pod, such as mynet-0" in refused(PRIVATE | {"ingress": ingress})


def test_notes_list_the_addresses(cluster: None) -> None:
    values = json.dumps(PRIVATE | {"ingress": INGRESS})
    output = command("helm", "install", "mynet", CHART, "-n", "bank", "--dry-run=client", "--values=-", input=values)
    notes = output.stdout.partition("\nNOTES:\n")[2]
    assert "http://mynet-1-rpc.bank.svc:8545 and http://mynet-1.rpc.example/" in notes
    assert "not for private transactions" in notes
