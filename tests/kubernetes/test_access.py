"""The chart's values for API keys, tokens and TLS."""

from __future__ import annotations

from typing import Any

import pytest

from quorumkit.errors import SpecError
from quorumkit.model.spec_file import parse_spec
from quorumkit.platforms.kubernetes.chart import chart_values
from support.rendered_chart import refused, rendered, spec_in

JWT = {"issuer": "https://id.example", "jwksUrl": "https://id.example:8443/certs"}
TLS = {"existingSecret": "certificate"}


def values_of(rpc: dict[str, Any], values: dict[str, Any]) -> dict[str, Any]:
    spec = parse_spec({"name": "mynet", "runtime": "kubernetes", "rpc": rpc, "kubernetes": {"values": values}})
    return chart_values(spec, image="node:1", network_id="0123456789abcdef")


def key_secrets(documents: dict[tuple[str, str], Any]) -> list[str]:
    """Returns the Secret of the operator's key in the nodes, the dashboard and the test."""
    owners = (("StatefulSet", "mynet"), ("Deployment", "mynet-dashboard"))
    pods = [*(documents[owner]["spec"]["template"] for owner in owners), documents["Pod", "mynet-verify"]]
    variables = [variable for pod in pods for variable in pod["spec"]["containers"][0].get("env", [])]
    keys = [variable for variable in variables if variable["name"] == "QUORUMKIT_OPERATOR_API_KEY"]
    return [key["valueFrom"]["secretKeyRef"]["name"] for key in keys]


def test_settings_of_a_network_directory_reach_the_pods() -> None:
    jwt = {"issuer": JWT["issuer"], "jwks_url": JWT["jwksUrl"], "audience": "{network}"}
    documents = rendered(values_of({"api_keys": True, "jwt": jwt, "tls": True}, {"rpc": {"tls": TLS}}))
    rpc = spec_in(documents).rpc
    assert (rpc.api_keys, rpc.jwt.model_dump()) == (True, jwt)
    pod = documents["StatefulSet", "mynet"]["spec"]["template"]["spec"]
    [mount] = [mount for mount in pod["containers"][0]["volumeMounts"] if mount["name"] == "rpc-tls"]
    assert (rpc.tls.certificate, "subPath" in mount) == (f"{mount['mountPath']}/tls.crt", False)


@pytest.mark.parametrize(("rpc", "values"), [({"tls": True}, {}), ({}, {"rpc": {"tls": TLS}})])
def test_tls_needs_both_the_field_and_the_secret(rpc: dict[str, Any], values: dict[str, Any]) -> None:
    with pytest.raises(SpecError, match="comes from a Secret"):
        values_of(rpc, values)


@pytest.mark.parametrize(
    ("rpc", "secret"),
    [
        ({}, None),
        ({"apiKeys": True}, "mynet-api-key"),
        ({"tls": TLS}, "mynet-api-key"),
        ({"apiKeys": True, "operatorKey": {"existingSecret": "own"}}, "own"),
    ],
)
def test_own_clients_share_a_key_with_the_nodes(rpc: dict[str, Any], secret: str | None) -> None:
    documents = rendered({"rpc": rpc, "dashboardPod": {"enabled": True}})
    assert key_secrets(documents) == ([secret] * 3 if secret else [])
    assert (("Secret", "mynet-api-key") in documents) == (secret == "mynet-api-key")


def test_pods_may_reach_the_identity_provider() -> None:
    provider = [{"ipBlock": {"cidr": "192.0.2.0/24"}}]
    policy = rendered({"rpc": {"apiKeys": True, "jwt": JWT | {"to": provider}}})["NetworkPolicy", "mynet"]
    assert {"ports": [{"protocol": "TCP", "port": 8443}], "to": provider} in policy["spec"]["egress"]


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ({"rpc": {"jwt": JWT}}, "rpc.apiKeys=true"),
        ({"rpc": {"apiKeys": True, "jwt": JWT | {"jwksUrl": "http://id.example"}}}, "/rpc/jwt/jwksUrl"),
        ({"rpc": {"apiKeys": True}, "network": {"engine": {"kind": "goquorum"}}}, "not with goquorum"),
        ({"spec": {"rpc": {"api_keys": True}}}, "set rpc.apiKeys instead"),
    ],
)
def test_settings_that_cannot_work_are_refused(values: dict[str, Any], message: str) -> None:
    assert message in refused(values)
