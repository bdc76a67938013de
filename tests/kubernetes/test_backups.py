"""Scheduled backups of pods, and their return through `restore.from`."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pyrage
import pytest

from quorumkit.model.recipients import EXAMPLE
from support.cluster import eventually, is_ready, restarts
from support.key_services import needs_vault, running_vault
from support.member_releases import Member
from support.object_store import needs_weed, running_store
from support.rendered_chart import FOUNDER, INVITED, refused, rendered, spec_in

IDENTITY = pyrage.x25519.Identity.generate()
BACKUP = {"to": "s3://backups/bank", "recipients": [str(IDENTITY.to_public())]}
RESTORE = {"from": "s3://backups/bank", "existingSecret": "identity"}


def test_invited_member_has_its_own_schedule() -> None:
    backup = spec_in(rendered(INVITED | {"backup": BACKUP | {"schedule": "5 3 * * *", "keep": 3}})).backup
    assert backup is not None
    assert (backup.to, backup.schedule, backup.keep) == (BACKUP["to"], "5 3 * * *", 3)


def test_only_the_init_container_gets_the_private_key() -> None:
    backup = BACKUP | {"existingSecret": "store", "endpoint": "https://s3.example"}
    documents = rendered(FOUNDER | {"backup": backup, "restore": RESTORE, "initContainers": [{"name": "own"}]})
    pod = documents["StatefulSet", "mynet"]["spec"]["template"]["spec"]
    [_, restore], [node] = pod["initContainers"], pod["containers"]
    [volume] = [each["name"] for each in pod["volumes"] if each.get("secret", {}).get("secretName") == "identity"]
    for container in (restore, node):
        assert (volume in [mount["name"] for mount in container["volumeMounts"]]) == (container is restore)
        assert container["envFrom"] == [{"secretRef": {"name": "store"}}]
        assert {"name": "AWS_ENDPOINT_URL", "value": "https://s3.example"} in container["env"]


@pytest.mark.parametrize(
    ("store", "rule"),
    [
        ({}, {"ports": [{"protocol": "TCP", "port": 443}]}),
        ({"endpoint": "http://s3.example"}, {"ports": [{"protocol": "TCP", "port": 80}]}),
        ({"endpoint": "https://s3.example:9000/"}, {"ports": [{"protocol": "TCP", "port": 9000}]}),
        ({"peers": [{"namespaceSelector": {}}]}, {"to": [{"namespaceSelector": {}}]}),
    ],
)
def test_policy_lets_the_pods_reach_the_store(store: dict[str, Any], rule: dict[str, Any]) -> None:
    assert rule in rendered({"backup": BACKUP | store})["NetworkPolicy", "mynet"]["spec"]["egress"]


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ({"backup": {"to": "s3://backups"}}, "backup.recipients: needed"),
        ({"backup": BACKUP | {"recipients": [EXAMPLE]}}, "the example from age"),
        ({"backup": {"keep": 3}}, "only with backup.to"),
        ({"backup": BACKUP | {"to": "/node/backups"}}, "is on no volume of its own"),
        ({"backup": BACKUP | {"to": "/tmp"}}, "is on no volume of its own"),
        ({"backup": BACKUP, "network": {"consensus": {"kind": "clique"}}}, "only with the consensus kind bft"),
        ({"restore": {"from": "s3://backups"}}, "restore.existingSecret: set both"),
    ],
)
def test_values_that_would_give_no_backup_are_refused(values: dict[str, Any], message: str) -> None:
    assert message in refused(values)


def test_directory_on_a_volume_of_its_own_is_accepted() -> None:
    volume = {"extraVolumes": [{"name": "own"}], "extraVolumeMounts": [{"name": "own", "mountPath": "/backups"}]}
    backup = spec_in(rendered({"backup": BACKUP | {"to": "/backups/bank"}, **volume})).backup
    assert backup is not None
    assert backup.to == "/backups/bank"


@pytest.mark.slow
@needs_weed
@needs_vault
def test_members_return_from_their_backups(default_tag: str, members: list[Member], tmp_path: Path) -> None:
    """The bank has sealed keys and a release of Helm. The insurer's chart is rendered without a cluster."""
    bank, insurer = members
    host = bank.this_machine()
    with running_store(tmp_path / "store", host) as store, running_vault(tmp_path, host) as vault:
        assert vault.authority

        def settings(member: Member, schedule: str = "0 0 1 1 *") -> dict[str, Any]:
            place = {"to": f"{store.address}/{member.name}", "existingSecret": "store"}
            place |= {"endpoint": store.tls_endpoint, "ca": store.authority.read_text()}
            return {"backup": BACKUP | place | {"schedule": schedule}}

        def restoring(member: Member) -> dict[str, Any]:
            return settings(member) | {"restore": RESTORE | {"from": f"{store.address}/{member.name}"}}

        def backups(member: Member) -> list[str]:
            return [name for name in store.objects(member.name) if name.endswith(".backup")]

        for member in members:
            credentials = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_REGION")
            member.create_secret("store", **{name: store.environment[name] for name in credentials})
            member.create_secret("identity", identity=str(IDENTITY))
        bank.create_secret("vault", VAULT_TOKEN=vault.token)
        own = {
            "network": {"name": "ledger", "privateTransactions": True},
            "keys": {"seal": vault.key, "ca": vault.authority.read_text(), "existingSecret": "vault"},
        }
        bank.start(default_tag, {"name": "bank"}, **own, **settings(bank))
        before = bank.running(peers=0)
        invitation = json.loads(bank.quorumkit("members", "invite", "insurer", "--json"))["invitation"]
        insurer.create_secret("invitation", invitation=invitation)
        invited = {"invitation": {"existingSecret": "invitation"}}
        insurer.apply(default_tag, invited, **settings(insurer, "*/20 * * * * *"))
        joined = insurer.running(peers=1)
        eventually(lambda: backups(bank), "the bank's first backup")
        last = backups(bank)
        contract = insurer.console(0, "storage.deploy(7, ['bank']).address")

        def reads_contract(member: Member) -> None:
            read = ("console", "--exec", f"storage.at({contract}).get()")
            eventually(lambda: member.quorumkit(*read, code=None).strip() == "7", "the private value", pause=2)

        reads_contract(bank)
        bank.kubectl("patch", "configmap", "bank-founded", "--type=merge", '--patch={"data": null}')
        eventually(lambda: bank.get("configmap", "bank-founded").get("data"), "the mark, after a sync", pause=2)
        bank.lose_volume()
        bank.waiting_for_backup()
        assert backups(bank) == last
        bank.start(default_tag, {"name": "bank"}, **own, **restoring(bank))
        bank.delete_pods(0)
        eventually(lambda: (node := bank.node(0)) and node["peers"] == 1, "the bank is back")
        bank.quorumkit("validators", "resume")  # it is the only validator
        assert bank.running(peers=1)["account"] == before["account"]
        reads_contract(bank)

        eventually(lambda: any("/" in name for name in backups(bank)), "a backup of the restored copy")
        bank.quorumkit("backup", "take-over")
        eventually(lambda: sum("/" not in name for name in backups(bank)) > len(last), "the series goes on")

        eventually(lambda: len(backups(insurer)) > 1, "a backup by the schedule")
        insurer.kubectl("delete", "secret", "invitation")
        insurer.lose_volume()
        eventually(lambda: insurer.pods() and "is lost" in insurer.last_words(0), "the pod names the loss")
        insurer.apply(default_tag, invited, **restoring(insurer))
        insurer.delete_pods(0)
        assert insurer.running(peers=1)["account"] == joined["account"]
        reads_contract(insurer)

        insurer.kubectl("delete", "secret", "identity")  # a volume with data needs none
        insurer.delete_pods(0)
        assert insurer.running(peers=1)["account"] == joined["account"]


@pytest.mark.slow
@needs_weed
def test_pod_with_refused_keys_is_unready_and_can_be_repaired(
    default_tag: str, members: list[Member], tmp_path: Path
) -> None:
    bank, insurer = members

    def has_endpoint(service: str) -> bool:
        slices = insurer.get("endpointslices", f"--selector=kubernetes.io/service-name={service}")["items"]
        return any(each["conditions"]["ready"] for part in slices for each in part["endpoints"] or ())

    def approve(member: Member, start: str, code: int = 0) -> None:
        def waiting() -> list[str]:
            decisions = json.loads(member.quorumkit("votes", "--json"))["decisions"]
            return [each["id"] for each in decisions if each["id"].startswith(start) and each["waits_for"]]

        member.quorumkit("votes", "approve", eventually(waiting, start, pause=2)[0], code=code)

    def reads_contract() -> bool:
        return insurer.quorumkit("console", "--exec", f"storage.at({contract}).get()", code=None).strip() == "7"

    with running_store(tmp_path / "store", bank.this_machine()) as store:
        place = {"to": f"{store.address}/insurer", "existingSecret": "store", "schedule": "0 0 1 1 *"}
        backup = BACKUP | place | {"endpoint": store.tls_endpoint, "ca": store.authority.read_text()}
        credentials = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_REGION")
        insurer.create_secret("store", **{name: store.environment[name] for name in credentials})
        insurer.create_secret("identity", identity=str(IDENTITY))
        bank.start(default_tag, {"name": "bank"}, network={"name": "ledger", "privateTransactions": True})
        bank.running(peers=0)
        invitation = json.loads(bank.quorumkit("members", "invite", "insurer", "--json"))["invitation"]
        insurer.create_secret("invitation", invitation=invitation)
        invited = {"invitation": {"existingSecret": "invitation"}}
        insurer.start(default_tag, invited, backup=backup)
        insurer.running(peers=1)
        # The node makes another backup once it has a new key, so the restore has to name this one.
        first, *_ = eventually(
            lambda: [name for name in store.objects("insurer") if name.endswith(".backup")], "a backup"
        )
        contract = bank.console(0, "storage.deploy(7, ['insurer']).address")
        eventually(reads_contract, "the private value", pause=2)
        insurer.quorumkit("keys", "rotate", "--key", "tm", code=3)
        approve(bank, "parties-")
        insurer.quorumkit("keys", "rotate", "--key", "tm")

        insurer.kubectl("delete", "secret", "invitation")
        insurer.lose_volume()
        eventually(lambda: insurer.pods() and "is lost" in insurer.last_words(0), "the pod names the loss")
        insurer.start(default_tag, invited, backup=backup, restore=RESTORE | {"from": f"{place['to']}/{first}"})
        insurer.delete_pods(0)
        insurer.running(peers=1)
        eventually(lambda: "refuse its keys" in insurer.quorumkit("node", "status"), "the refusal", pause=2)
        assert "keys rotate --key tm --again" in insurer.quorumkit("status")
        insurer.quorumkit("votes")
        insurer.quorumkit("node", "repair", "insurer", "private-state", "--yes")
        # The node is in sync, so a probe that ignored the refusal would pass.
        probe = ("exec", "insurer-0", "--", "sh", "-c", "wget -q -O - http://127.0.0.1:9545/readyz 2>&1")
        assert "503" in insurer.kubectl(*probe, code=None)
        eventually(lambda: not is_ready(insurer.pod(0)) and not has_endpoint("insurer-rpc"), "the pod is unready")
        assert has_endpoint("insurer-0-peer") and has_endpoint("insurer-peers")

        insurer.quorumkit("keys", "rotate", "--key", "tm", "--again", code=3)
        eventually(lambda: has_endpoint("insurer-rpc"), "the pod is ready")
        approve(bank, "hand-over-insurer", code=3)
        approve(insurer, "parties-")
        insurer.quorumkit("keys", "rotate", "--key", "tm")
        eventually(reads_contract, "the private value is back", pause=2)
        assert restarts(insurer.pod(0)) == 0
