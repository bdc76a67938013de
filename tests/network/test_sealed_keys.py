"""Sealed nodes, with a real Vault and a real SoftHSM."""

from __future__ import annotations

import json
import os
import shutil

import psutil
import pytest

from support import tutorial
from support.key_services import files_with, needs_softhsm, needs_vault, running_vault, secrets_of, softhsm_token
from support.networks import RunningNetwork, brought_up, eventually, quorumkit
from support.paths import ROOT

pytestmark = [pytest.mark.network, pytest.mark.usefixtures("bft")]

PAGE = ROOT / "docs/how-to/seal-keys.md"


def store_secret(network: RunningNetwork) -> tuple[str, bytes]:
    """Deploys a private contract whose storage has random bytes. Returns its address, and these."""
    secret, party = b"\x01" + os.urandom(31), network.status()["node1"]["tm_key"]
    fields = {"from": network.ask(1, "eth_accounts")[0], "data": f"0x7f{secret.hex()}5f5560015ff3", "gas": hex(10**6)}
    sent = network.ask(1, "eth_sendTransaction", fields | {"privateFor": [party]})
    receipt = eventually(lambda: network.ask(1, "eth_getTransactionReceipt", sent), "the receipt", pause=0.2)
    return receipt["contractAddress"], secret


def assert_stored(network: RunningNetwork, *contracts: tuple[str, bytes]) -> None:
    for address, secret in contracts:
        assert network.ask(1, "eth_getStorageAt", address, "0x0", "latest") == f"0x{secret.hex()}"


@needs_vault
@pytest.mark.skipif(not shutil.which("age-keygen"), reason="no age-keygen on PATH")
def test_runbook_with_vault(tmp_path, monkeypatch):
    with running_vault(tmp_path) as vault, brought_up(tmp_path / "mynet", "-n", "2", "--private") as network:
        monkeypatch.setenv("VAULT_TOKEN", vault.token)  # the running nodes have none
        here = {"vault.example": f"127.0.0.1:{vault.port}"}
        before = store_secret(network)
        secrets = [*secrets_of(network.node(1)), *secrets_of(network.node(2))]
        assert files_with(network.path, [before[1]]), "the search finds a value in the clear"

        tutorial.follow("Seal a running network", "Seal a node from its first start", tmp_path, here, PAGE)

        assert {node["state"] for node in network.reported().values()} == {"running"}
        network.on_node("keys rotate node1", "--key", "tm")
        assert "keeps it" in network.on_node("keys rotate node1", "--key", "tm").out
        secrets += secrets_of(network.node(1))
        after = store_secret(network)
        stored = [form for _, secret in (before, after) for form in (secret, secret.hex().encode())]
        assert files_with(network.path, [*secrets, *stored, vault.token.encode()]) == []

        vault.post("transit/keys/quorumkit/config", {"deletion_allowed": True})
        vault.post("transit/keys/quorumkit", method="DELETE")
        network.on_node("node restart", "node1")
        network.up()
        assert_stored(network, before, after)

        network.run("down")
        assert "waiting for its key service" in quorumkit("up", network.path, "--timeout", "5").err
        tutorial.follow("If the service has lost its key", "If a disk was stolen", tmp_path, here, PAGE)
        network.up()
        assert_stored(network, before, after)

        tutorial.follow("Go back", "If the key service is away", tmp_path, here, PAGE)
        monkeypatch.delenv("VAULT_TOKEN")
        network.run("down")
        network.up()
        assert_stored(network, before, after, store_secret(network))


@needs_vault
def test_node_reports_a_token_that_has_ended_and_takes_a_new_one(tmp_path, monkeypatch):
    def new_token() -> str:
        monkeypatch.setenv("VAULT_TOKEN", token := vault.new_token())
        return token

    def problems() -> list[str]:
        return [problem["code"] for problem in network.status()["node1"]["problems"]]

    with running_vault(tmp_path) as vault, brought_up(tmp_path / "mynet", "-n", "1") as network:
        token = new_token()
        assert quorumkit("keys", "seal", network.path, "--with", vault.key).code == 0
        assert problems() == []
        vault.revoke(token)
        quorumkit("up", network.path)  # has the node ask Vault now
        checked = quorumkit("check", network.path)
        assert (checked.code, problems()) == (1, ["key_service_fails"])
        assert "its next start would fail" in checked.out + checked.err
        token = new_token()
        network.up()
        assert problems() == []

        vault.revoke(token)
        network.run("down")
        assert "waiting for its key service" in quorumkit("up", network.path, "--timeout", "5").err
        token = new_token()
        network.up()
        for pid in network.status()["node1"]["processes"].values():
            assert token not in psutil.Process(pid).environ().values()


@needs_softhsm
def test_member_is_sealed_from_its_first_start_and_restored_from_a_backup(tmp_path, monkeypatch):
    for name, value in softhsm_token(tmp_path).items():
        monkeypatch.setenv(name, value)
    (path := tmp_path / "bank").mkdir()
    spec = {"name": "ledger", "identities": "exchanged", "nodes": {"validators": 1}, "transaction_manager": {}}
    spec |= {"member": {"name": "bank", "host": f"127.{1 + os.getpid() // 256 % 250}.{os.getpid() % 256}.49"}}
    (path / "quorumkit.yaml").write_text(json.dumps(spec | {"keys": {"seal": "pkcs11:token=nodes;object=quorumkit"}}))
    passphrase = ("--passphrase-file", tmp_path / "passphrase")
    passphrase[1].write_text("a long passphrase for the test")
    with brought_up(path) as network:
        contract = store_secret(network)
        assert files_with(path, [*secrets_of(network.node(1)), contract[1]]) == []
        with monkeypatch.context() as mistyped:
            mistyped.setenv("QUORUMKIT_PKCS11_PIN", "654321")
            assert "refuses the PIN" in quorumkit("up", path).err
        network.up()
        assert quorumkit("members", "invite", "insurer", "-d", path).out.strip()
        network.run("backup", "--output", tmp_path / "bank.backup", *passphrase)
    done = quorumkit("restore", tmp_path / "bank.backup", tmp_path / "restored", *passphrase)
    assert done.code == 0, done.err
    # The only validator may have voted after its backup, so it waits for its operator.
    assert "validators resume" in quorumkit("up", tmp_path / "restored").err
    resumed = quorumkit("validators", "resume", tmp_path / "restored")
    with brought_up(tmp_path / "restored") as restored:
        assert resumed.code == 0, resumed.err
        assert_stored(restored, contract, store_secret(restored))
        assert files_with(restored.path, [*secrets_of(restored.node(1)), contract[1]]) == []
