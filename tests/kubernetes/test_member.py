"""Releases that are one member each: one founds a network, and another joins it with an invitation."""

from __future__ import annotations

import base64
import json
import re
from pathlib import Path
from typing import Any

import pytest
from Crypto.PublicKey import ECC, RSA

from support.certificates import authority, certify
from support.cluster import command
from support.key_services import Vault, needs_vault, running_vault
from support.member_releases import Member
from support.rendered_chart import FOUNDER, INVITED, refused, rendered, spec_in
from support.sealed_members import Run, replace_keys


def test_founder_has_a_name_and_admits_only_invited_nodes() -> None:
    documents = rendered(FOUNDER)
    spec = spec_in(documents)
    assert spec.member is not None
    assert (spec.member.name, spec.member.host, spec.admission) == ("bank", "bank.example", "invitation")
    assert spec.nodes.validators == 1
    assert ("Service", "mynet-0-peer") in documents
    assert ("PodDisruptionBudget", "mynet-validators") not in documents


def test_invited_release_needs_no_join_secret_and_opens_all_peer_ports() -> None:
    documents = rendered(INVITED)
    pod = documents["StatefulSet", "mynet"]["spec"]["template"]["spec"]
    variables = {each["name"] for each in pod["containers"][0]["env"]}
    assert "QUORUMKIT_INVITATION_FILE" in variables
    assert not variables & {"QUORUMKIT_JOIN_SECRET_FILE", "QUORUMKIT_PEERS", "QUORUMKIT_PEER_PREFIX"}
    assert ("Secret", "mynet-join") not in documents
    [secret] = [volume["secret"] for volume in pod["volumes"] if volume["name"] == "join"]
    assert (secret["secretName"], secret["optional"]) == ("invitation", True)
    ports = {port["port"] for port in documents["Service", "mynet-0-peer"]["spec"]["ports"]}
    assert ports == {30303, 9546, 26656, 26657, 9001}


def test_unready_pod_is_closed_to_applications_and_open_to_members() -> None:
    documents = rendered(INVITED)
    services = {name: each["spec"] for (kind, name), each in documents.items() if kind == "Service"}
    unready = {name for name, service in services.items() if service.get("publishNotReadyAddresses")}
    assert unready == {"mynet-peers", "mynet-0-peer"}
    assert {port["name"] for name in services.keys() - unready for port in services[name]["ports"]} == {"rpc"}
    [node] = documents["StatefulSet", "mynet"]["spec"]["template"]["spec"]["containers"]
    paths = [node[f"{kind}Probe"]["httpGet"]["path"] for kind in ("startup", "liveness", "readiness")]
    assert paths == ["/startz", "/healthz", "/readyz"]  # the first two restart a pod, and ignore refused keys


def test_member_may_dial_every_port_of_the_others_and_opens_only_its_own() -> None:
    peers = [{"ipBlock": {"cidr": "192.0.2.0/24"}}]
    policy = rendered(INVITED | {"consortium": {"peers": peers}})["NetworkPolicy", "mynet"]["spec"]
    assert {"to": peers, "ports": [{"protocol": "TCP"}]} in policy["egress"]
    [opened] = [rule["ports"] for rule in policy["ingress"] if rule.get("from") == peers]
    assert {each["port"] for each in opened} == {30303, 9546, 26656, 26657, 9001}


def test_member_with_a_link_has_one_port_and_may_dial_its_proxy() -> None:
    peers = [{"ipBlock": {"cidr": "192.0.2.0/24"}}]
    link = {"port": 443, "proxy": "http://ledger@proxy:3128", "proxySecret": "proxy"}
    documents = rendered(INVITED | {"member": INVITED["member"] | {"link": link}, "consortium": {"peers": peers}})
    assert documents["Service", "mynet-0-peer"]["spec"]["ports"] == [
        {"name": "link", "port": 443, "targetPort": "link"}
    ]
    policy = documents["NetworkPolicy", "mynet"]["spec"]
    assert {"from": peers, "ports": [{"protocol": "TCP", "port": spec_in(documents).link.listens_on}]} in policy[
        "ingress"
    ]
    assert {"ports": [{"protocol": "TCP", "port": 3128}]} in policy["egress"]


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ({"member": {"link": {"port": 443}}}, "only with member.host"),
        (FOUNDER | {"member": FOUNDER["member"] | {"link": {"proxy": "http://a:b@proxy:1"}}}, "the password belongs"),
        (FOUNDER | {"replicaCount": 2}, "a member has one node"),
        (FOUNDER | {"member": {"name": "bank"}}, "member.host: needed"),
        (FOUNDER | {"member": {"host": "bank.example"}}, "set member.name to found a network"),
        (FOUNDER | {"member": {"host": "bank.example", "name": "node2"}}, "/member/name"),
        (FOUNDER | {"consortium": {"hosts": ["bank.example"]}}, "not with consortium.hosts"),
        (INVITED | {"member": INVITED["member"] | {"name": "bank"}}, "the invitation has the member's name"),
    ],
)
def test_contradicting_values_are_refused(values: dict[str, Any], message: str) -> None:
    assert message in refused(values)


def test_release_joins_with_an_invitation_and_restarts_without_it(default_tag: str, members: list[Member]) -> None:
    bank, insurer = members
    bank.start(default_tag, {"name": "bank"}, network={"name": "ledger", "chainId": 4711, "privateTransactions": True})
    bank.running(peers=0)
    printed = bank.kubectl("exec", "bank-0", "--", "quorumkit", "members", "invite", "insurer", "--json")
    invitation = json.loads(printed)["invitation"]
    insurer.kubectl("create", "secret", "generic", "invitation", "--from-file=invitation=/dev/stdin", input=invitation)

    insurer.start(default_tag, {"invitation": {"existingSecret": "invitation"}})

    node = insurer.running(peers=1)
    assert (node["name"], node["network"], node["chain_id"]) == ("node2", "ledger", 4711)
    assert node["tm_key"]
    assert re.search(r"\binsurer\b", bank.kubectl("exec", "bank-0", "--", "quorumkit", "members", "list"))

    insurer.kubectl("delete", "secret", "invitation")
    insurer.delete_pods(0)
    assert insurer.running(peers=1)["enode"] == node["enode"]


@pytest.mark.slow
def test_newcomer_gets_a_link_and_moves_it_to_one_port(default_tag: str, members: list[Member], tmp_path: Path) -> None:
    bank, insurer = members
    certify(authority(tmp_path / "ca"), tmp_path, "bank", days=30)
    bank.create_secret(
        "tls", **{"tls.crt": (tmp_path / "bank.pem").read_text(), "tls.key": (tmp_path / "bank.key").read_text()}
    )
    founder = {"name": "bank", "link": {"port": 443, "certificateSecret": "tls"}}
    bank.start(default_tag, founder, network={"name": "ledger", "privateTransactions": True})
    bank.running(peers=0)
    insurer.create_secret("invitation", invitation=bank.quorumkit("members", "invite", "insurer"))
    for link in ({}, {"port": 443}):
        insurer.start(default_tag, {"invitation": {"existingSecret": "invitation"}, "link": link})
        if link:
            insurer.delete_pods(0)
        insurer.running(peers=1)
        assert "listens on the link's port" in insurer.kubectl("logs", "insurer-0")
        bank.quorumkit("console", "--exec", "storage.deploy(7, ['insurer']).address")
        insurer.quorumkit("check")


def trust_service_accounts(vault: Vault, namespace: str) -> None:
    """Lets the service accounts of a namespace log in to Vault, at the mount `jwt` with the role `node`."""

    def read(path: str) -> Any:
        return json.loads(command("kubectl", "get", "--raw", path).stdout)

    def as_pem(key: dict[str, str]) -> str:
        def number(name: str) -> int:
            return int.from_bytes(base64.urlsafe_b64decode(key[name] + "=="))

        if key["kty"] == "RSA":
            return RSA.construct((number("n"), number("e"))).export_key().decode()
        return ECC.construct(curve=key["crv"], point_x=number("x"), point_y=number("y")).export_key(format="PEM")

    vault.post("sys/auth/jwt", {"type": "jwt"})
    vault.post("auth/jwt/config", {"jwt_validation_pubkeys": [*map(as_pem, read("/openid/v1/jwks")["keys"])]})
    vault.post("sys/policies/acl/node", {"policy": 'path "transit/+/quorumkit" {capabilities = ["update"]}'})
    role = {"role_type": "jwt", "user_claim": "sub", "token_policies": ["node"]}
    bounds = {"bound_audiences": [read("/.well-known/openid-configuration")["issuer"]]}
    vault.post("auth/jwt/role/node", role | bounds | {"bound_claims": {"/kubernetes.io/namespace": namespace}})


@pytest.mark.slow
@needs_vault
def test_sealed_member_replaces_its_keys(default_tag: str, members: list[Member], tmp_path: Path) -> None:
    """The bank's token for Vault is in a Secret, and the insurer logs in with its service account."""
    bank, insurer = members
    host = bank.this_machine()

    def in_pod(member: Member) -> Run:
        def run(*words: str) -> str:
            pod = ("kubectl", "-n", member.namespace, "exec", f"{member.name}-0", "--", "quorumkit")
            done = command(*pod, *words, code=None)
            assert done.returncode in (0, 3) or words[0] == "console", done
            return done.stdout

        return run

    def restart() -> None:
        insurer.delete_pods(0)
        insurer.running(peers=1)

    with running_vault(tmp_path, host) as vault:
        assert vault.authority
        trust_service_accounts(vault, insurer.namespace)
        keys = {"seal": vault.key, "ca": vault.authority.read_text()}
        bank.kubectl("create", "secret", "generic", "vault", "--from-file=VAULT_TOKEN=/dev/stdin", input=vault.token)
        network = {"name": "ledger", "privateTransactions": True}
        bank.start(default_tag, {"name": "bank"}, network=network, keys=keys | {"existingSecret": "vault"})
        bank.running(peers=0)
        invitation = json.loads(in_pod(bank)("members", "invite", "insurer", "--json"))["invitation"]
        insurer.kubectl(
            "create", "secret", "generic", "invitation", "--from-file=invitation=/dev/stdin", input=invitation
        )
        keys["seal"] += "?role=node&auth=jwt"
        insurer.start(default_tag, {"invitation": {"existingSecret": "invitation"}}, keys=keys)
        insurer.running(peers=1)

        replace_keys(in_pod(bank), in_pod(insurer), restart)
