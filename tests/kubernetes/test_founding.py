"""A founder's pod founds its network only once."""

from __future__ import annotations

import time
from typing import Any

import pytest

from support.cluster import eventually
from support.member_releases import Member
from support.rendered_chart import FOUNDER, INVITED, rendered

BANK = {"name": "bank"}


@pytest.mark.parametrize(
    ("values", "option"),
    [
        (FOUNDER, "kubernetes:mynet"),
        ({"replicaCount": 3, "validators": 1}, "kubernetes:mynet"),
        (FOUNDER | {"founded": True}, "true"),
        (FOUNDER | {"founded": False}, None),
        (INVITED, None),
        ({"replicaCount": 2}, None),
    ],
)
def test_only_a_founder_that_keeps_the_mark_gets_a_token(values: dict[str, Any], option: str | None) -> None:
    documents = rendered(values)
    pod = documents["StatefulSet", "mynet"]["spec"]["template"]["spec"]
    assert {each["name"]: each.get("value") for each in pod["containers"][0]["env"]}.get("QUORUMKIT_FOUNDED") == option
    has_token = any("projected" in volume for volume in pod["volumes"])
    assert has_token == (("Role", "mynet-founded") in documents) == (option == "kubernetes:mynet")


def test_founder_without_its_volume_waits_also_after_another_apply(default_tag: str, members: list[Member]) -> None:
    bank = members[0]
    bank.kubectl("create", "secret", "generic", "own", f"--from-literal=join-secret={'0123456789abcdef' * 4}")
    values = {"joinSecret": {"existingSecret": "own"}, "rpc": {"apiKeys": True}}
    bank.apply(default_tag, BANK, **values)
    bank.running(peers=0)
    eventually(lambda: bank.get("configmap", "bank-founded").get("data"), "the mark")
    bank.apply(default_tag, BANK, **values)

    bank.lose_volume()

    assert "restore" in bank.waiting_for_backup()["error"]


@pytest.mark.slow
def test_release_from_before_the_mark_waits_too(default_tag: str, members: list[Member]) -> None:
    """Its pod has not been replaced since the upgrade, so it has never written the mark."""
    bank = members[0]
    bank.start(default_tag, BANK, founded=False)
    installed = time.monotonic()
    bank.running(peers=0)
    time.sleep(max(0, installed + 12 - time.monotonic()))  # resources within ten seconds count as one install
    bank.start(default_tag, BANK)

    bank.lose_volume()

    assert bank.waiting_for_backup()["block"] is None
    assert "data" not in bank.get("configmap", "bank-founded")
