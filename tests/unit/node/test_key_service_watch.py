"""A running node finds out that its next start would fail, renews its token, and takes new credentials."""

from __future__ import annotations

import asyncio
import contextlib
import os
import threading
import time
from dataclasses import replace
from unittest.mock import Mock

import pytest

from quorumkit.engines.bft.keys import KEYS
from quorumkit.model import seal
from quorumkit.model.node_keys import generate_secrets, write_secrets
from quorumkit.model.problems import Problem
from quorumkit.model.seal import KeysSpec, own_credentials
from quorumkit.node import key_service
from quorumkit.node.key_service import KeyServiceWatch
from quorumkit.node.log import Sinks
from quorumkit.node.node import Node
from quorumkit.node.sealing import seal_node
from support.key_services import needs_vault, running_vault, signing_program

pytestmark = pytest.mark.costly


@pytest.fixture(scope="module")
def vault(tmp_path_factory):
    with running_vault(tmp_path_factory.mktemp("vault")) as found:
        yield found


class Watched:
    def __init__(self, directory, logs):
        self.changed, self.watch = asyncio.Event(), KeyServiceWatch()
        self.node = Node(directory, override=None, log=logs.sink("node", alone=False), changed=self.changed.set)
        self.watch.attach(self.node)
        self.methods = self.watch.methods(lambda name: self.node)

    @property
    def problem(self):
        (problem,) = self.node.problems.all
        return problem

    async def offer(self, **credentials):
        await self.methods["node_credentials"](credentials)
        return [(problem.code, problem.warning) for problem in self.node.problems.all]


@pytest.fixture
def watched(tmp_path, monkeypatch):
    """Returns a context manager for a node whose program has started with these variables, and watches its service."""
    monkeypatch.setattr(seal, "_data_keys", {})
    monkeypatch.setattr(seal, "_given", {})
    monkeypatch.setattr(key_service, "unattended", threading.Event())
    monkeypatch.setattr(key_service, "_PATIENCE", 60)

    @contextlib.asynccontextmanager
    async def start(service, device=None, **variables):
        for name, value in variables.items():
            monkeypatch.setenv(name, value)
        write_secrets(
            tmp_path / "node", generate_secrets(transaction_manager=False, further=device and KEYS.in_device(device))
        )
        seal_node(tmp_path / "node", KeysSpec(seal=service) if service else None)
        with contextlib.closing(Sinks(tmp_path / "logs")) as logs:
            found = Watched(tmp_path / "node", logs)
            running = asyncio.create_task(found.watch.run())
            found.node.processes_changed[0]()
            try:
                yield found
            finally:
                running.cancel()
                await asyncio.gather(running, return_exceptions=True)

    return start


async def test_device_that_is_slow_or_away_is_a_problem(watched, tmp_path):
    async with watched(None, signing_program(tmp_path / "device")) as node:
        (tmp_path / "device.delay").write_text("0.35")
        assert await node.offer() == [("device_slow", True)]
        (tmp_path / "device.away").touch()
        assert await node.offer() == [("device_fails", False)]


@needs_vault
async def test_token_of_a_device_is_renewed_and_replaced(vault, watched):
    async with watched(None, vault.validator_key(), VAULT_TOKEN=(token := vault.new_token(period="6s"))) as node:
        await asyncio.sleep(8)
        assert ("device_fails", False) not in await node.offer()
        vault.revoke(token)
        assert await node.offer() == [("device_fails", False)]
        assert ("device_fails", False) not in await node.offer(VAULT_TOKEN=vault.token)


@needs_vault
async def test_periodic_token_outlives_its_period(vault, watched):
    async with watched(vault.key, VAULT_TOKEN=vault.new_token(period="6s")) as node:
        await asyncio.sleep(8)
        assert await node.offer() == []


@needs_vault
async def test_token_that_ends_with_its_creator_is_reported(vault, watched):
    vault.post("sys/policies/acl/admin", {"policy": 'path "*" { capabilities = ["read", "update", "sudo"] }'})
    admin = replace(vault, token=vault.new_token(policies=["admin"]))
    child, orphan = admin.new_token(period="768h", no_parent=False), admin.new_token(period="768h")
    async with watched(None, vault.validator_key(), VAULT_TOKEN=child) as node:
        assert await node.offer() == [("key_token_expires", True)]
        assert "the login that has created it" in str(node.problem) and "-orphan" in node.problem.remedy
        assert await node.offer(VAULT_TOKEN=orphan) == []
        vault.revoke(admin.token)
        assert await node.offer() == []


@needs_vault
async def test_limit_of_the_server_is_found_without_extending_the_token(vault, watched):
    vault.post("auth/token/roles/periodic", {"token_period": "1h", "orphan": True})
    limited = vault.new_token(ttl="1h")
    periodic = vault.post("auth/token/create/periodic", {"policies": ["node"]})["auth"]["client_token"]
    vault.post("sys/auth/token/tune", {"default_lease_ttl": "1h", "max_lease_ttl": "48h"})
    try:
        async with watched(vault.key, VAULT_TOKEN=limited) as node:
            assert await node.offer() == [("key_token_expires", True)]
            assert vault.post("auth/token/lookup", {"token": limited})["data"]["ttl"] <= 3600
            assert await node.offer(VAULT_TOKEN=periodic) == [], "Vault's description of it has no period"
    finally:
        vault.post("sys/auth/token/tune", {"default_lease_ttl": "768h", "max_lease_ttl": "768h"})


@needs_vault
@pytest.mark.parametrize(
    "options",
    [
        {"ttl": "24h", "renewable": False},
        {"ttl": "24h", "type": "batch"},
        {"ttl": "1h", "explicit_max_ttl": "48h"},
        {"period": "1h", "explicit_max_ttl": "48h"},
    ],
)
async def test_token_that_ends_soon_is_reported_unasked_and_replaced(vault, watched, options):
    async with watched(vault.key, VAULT_TOKEN=vault.new_token(**options)) as node:
        await asyncio.wait_for(node.changed.wait(), 60)
        assert "its token for Vault expires at 20" in node.node.problems.all[0].text
        assert await node.offer(VAULT_TOKEN=vault.new_token(period="24h")) == []


@needs_vault
async def test_node_takes_only_credentials_that_it_needs_and_that_work(vault, watched, tmp_path):
    own, other = vault.new_token(), vault.new_token()
    (tmp_path / "token").write_text(other)
    async with watched(vault.key, VAULT_TOKEN=own) as node:
        assert await node.offer(VAULT_TOKEN=other) == []
        assert own_credentials()["VAULT_TOKEN"] == own
        vault.revoke(own)
        assert await node.offer(VAULT_TOKEN="wrong") == [("key_service_fails", False)]
        assert own_credentials()["VAULT_TOKEN"] == own
        assert await node.offer(VAULT_TOKEN_FILE=str(tmp_path / "token")) == []


@pytest.mark.parametrize("by_systemd", [False, True])
async def test_program_gets_the_variables_of_the_command_but_a_unit_starts_without_them(watched, by_systemd):
    async with watched(None, SYSTEMD_EXEC_PID=str(os.getpid() if by_systemd else 0)) as node:
        wanted = {"seal": """command:sh -c 'test -n "$CLOUD_KEY" && cat'"""}
        await node.methods["node_keys"]("node", {"action": "seal", "wanted": wanted, "credentials": {"CLOUD_KEY": "k"}})
        assert ["into its systemd unit's EnvironmentFile" in problem.remedy for problem in node.node.problems.all] == [
            True
        ] * by_systemd
        assert "CLOUD_KEY" not in os.environ


@needs_vault
async def test_node_says_why_offered_credentials_fail(vault, watched):
    async with watched(None, vault.validator_key(), VAULT_TOKEN=vault.token) as node:
        del os.environ["VAULT_TOKEN"]
        for offered in ({"VAULT_TOKEN": "mistyped"}, {}):  # an empty offer only asks for a check
            assert await node.offer(**offered) == [("device_fails", False)]
            before, _, after = node.problem.text.partition("With the credentials of the last command")
            assert "there is no token" in before and "permission denied" in after
            assert "the token must be valid" in node.problem.remedy
        assert await node.offer(VAULT_TOKEN=vault.token) == []


@needs_vault
async def test_device_signs_with_credentials_that_its_unit_lacks(vault, watched):
    device, unit = vault.validator_key(), {"SYSTEMD_EXEC_PID": str(os.getpid())}
    async with watched(None, device, VAULT_TOKEN=vault.token, **unit) as node:
        del os.environ["VAULT_TOKEN"]
        assert await node.offer(VAULT_TOKEN=vault.token) == [("key_service_fails", False)]
        assert node.problem.text.startswith("after its next start") and "EnvironmentFile" in node.problem.remedy
        assert await node.offer(VAULT_TOKEN=vault.token, **unit) == [], "the unit has repeated `up` with a new file"


def test_pin_of_the_next_start_is_not_tried_while_another_signs():
    key = Mock(address="pkcs11:token=nodes;object=validator?module-path=/none.so")
    outlook = key_service._try_device_at_start(
        key, {"QUORUMKIT_PKCS11_PIN": "new"}, {"QUORUMKIT_PKCS11_PIN": "old"}, ""
    )
    assert "another library or PIN" in outlook.problem.text
    key.probe.assert_not_called()


async def test_slow_check_does_not_hide_the_result_of_a_later_one(watched, monkeypatch):
    failure = key_service._Outlook(Problem("key_service_fails", "the token was revoked", ""), 60)
    began, shown = threading.Event(), []

    def look_ahead(*_):
        if began.is_set():
            return failure
        began.set()
        time.sleep(0.3)
        return key_service._Outlook(None, 60)

    monkeypatch.setattr(key_service, "_look_ahead", look_ahead)
    async with watched(None) as node:
        monkeypatch.setattr(node.node.problems, "set", lambda _, problems: shown.append(problems))
        await asyncio.to_thread(began.wait)
        await node.offer()
    assert shown[:2] == [[], [failure.problem]]
