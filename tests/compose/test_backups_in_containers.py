"""Backups of a sealed node in a container, in a real S3 server with a private authority."""

from __future__ import annotations

import json
import os

import pyrage
import pytest

from support.compose_projects import eventually, quorumkit, this_machine
from support.key_services import needs_vault, running_vault
from support.object_store import needs_weed, running_store

pytestmark = [pytest.mark.compose, pytest.mark.slow, needs_vault, needs_weed]


def test_container_backs_up_without_a_stop_and_its_copy_takes_over(engine, tmp_path, monkeypatch):
    host = this_machine()
    bank, identity = tmp_path / "bank", pyrage.x25519.Identity.generate()
    (tmp_path / "identity").write_text(str(identity))
    with running_store(tmp_path / "store", host) as store, running_vault(tmp_path, host) as vault:
        variables = {"AWS_ENDPOINT_URL": store.tls_endpoint, "AWS_CA_BUNDLE": store.authority}
        variables |= {"VAULT_TOKEN": vault.token, "VAULT_CACERT": vault.authority}
        for name, value in (store.environment | variables).items():
            monkeypatch.setenv(name, str(value))
        to, recipient = f"{store.address}/bank", str(identity.to_public())
        spec = {"name": f"qk{os.getpid()}-saved", "runtime": "compose", "nodes": {"validators": 1}}
        spec |= {"transaction_manager": {}, "keys": {"seal": vault.key}}
        spec |= {"backup": {"to": to, "schedule": "@yearly", "keep": 1, "recipients": [recipient]}}
        bank.mkdir()
        (bank / "quorumkit.yaml").write_text(json.dumps(spec))
        try:
            quorumkit("up", bank)
            [first] = eventually(lambda: store.objects("bank"), "the first backup", pause=1)
            contract = quorumkit("console", "-d", bank, "--exec", "storage.deploy(7, ['node1']).address").out.strip()
            by_hand = ("backup", bank, "--output", to, "--recipient", recipient)
            assert quorumkit(*by_hand, "--online", "--json").json["stopped"] == []
            (bank / "nodes/node1/tm/tm.key").unlink()
            assert "tm.key" in quorumkit(*by_hand, code=1).err
            quorumkit("destroy", bank, "--yes")

            quorumkit("restore", to, bank, "--identity", tmp_path / "identity")
            quorumkit("up", bank)
            assert quorumkit("console", "-d", bank, "--exec", f"storage.at({contract}).get()").out.strip() == "7"
            eventually(lambda: "backups_apart" in quorumkit("status", bank, "--json").out, "the warning", pause=2)
            assert first in store.objects("bank")
            quorumkit("backup", "take-over", bank)
            eventually(lambda: first not in store.objects("bank"), "a backup in the original's series", pause=1)
        finally:
            quorumkit("destroy", bank, "--yes", code=None)
