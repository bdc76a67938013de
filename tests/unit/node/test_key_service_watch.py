"""A running node finds out that its next start would fail, renews its token, and takes new credentials."""

from __future__ import annotations

import asyncio
import contextlib
import os
import threading
import time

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
@pytest.mark.parametrize("options", [{"ttl": "24h", "renewable": False}, {"ttl": "24h", "type": "batch"}])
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
        assert ["into its systemd unit" in problem.remedy for problem in node.node.problems.all] == [True] * by_systemd
        assert "CLOUD_KEY" not in os.environ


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
