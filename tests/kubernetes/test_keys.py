"""The chart's values for key services. No pods run."""

from __future__ import annotations

from typing import Any

from support.rendered_chart import refused, rendered, spec_in

VAULT = "vault://vault.example:8300/transit/key"


def pod_of(documents: dict[tuple[str, str], Any]) -> Any:
    return documents["StatefulSet", "mynet"]["spec"]["template"]["spec"]


def test_credentials_come_from_a_secret() -> None:
    documents = rendered({"keys": {"seal": VAULT, "existingSecret": "vault", "ca": "-----BEGIN CERTIFICATE-----"}})
    keys, pod = spec_in(documents).keys, pod_of(documents)
    assert keys is not None
    assert (keys.seal, pod["automountServiceAccountToken"]) == (VAULT, False)
    assert pod["containers"][0]["envFrom"] == [{"secretRef": {"name": "vault"}}]
    assert {"name": "VAULT_CACERT", "value": "/etc/quorumkit/vault-ca.crt"} in pod["containers"][0]["env"]
    assert "vault-ca.crt" in documents["ConfigMap", "mynet-spec"]["data"]
    assert {"ports": [{"protocol": "TCP", "port": 8300}]} in documents["NetworkPolicy", "mynet"]["spec"]["egress"]


def test_role_gets_the_token_of_the_service_account() -> None:
    assert pod_of(rendered({"keys": {"seal": f"{VAULT}?role=node"}}))["automountServiceAccountToken"] is True


def test_pods_reach_the_device_of_their_validator_keys() -> None:
    documents = rendered({"keys": {"validator": f"{VAULT}-{{node}}?role=node"}})
    keys = spec_in(documents).keys
    assert keys is not None
    assert (keys.seal, keys.device_of("node2")) == (None, f"{VAULT}-node2?role=node")
    assert pod_of(documents)["automountServiceAccountToken"] is True
    assert {"ports": [{"protocol": "TCP", "port": 8300}]} in documents["NetworkPolicy", "mynet"]["spec"]["egress"]
    hsm = [{"ipBlock": {"cidr": "192.0.2.0/24"}}]
    documents = rendered({"keys": {"seal": VAULT, "validator": "pkcs11:token=a;object={node}", "to": hsm}})
    assert {"to": hsm} in documents["NetworkPolicy", "mynet"]["spec"]["egress"]


def test_other_consensus_kinds_are_refused() -> None:
    values = {"keys": {"seal": VAULT}, "network": {"consensus": {"kind": "clique"}}}
    assert "keys.seal: only with the consensus kind bft" in refused(values)
