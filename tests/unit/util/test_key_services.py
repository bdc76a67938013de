"""The key services: SoftHSM, programs, and the requests to Vault. A network test has a real Vault."""

from __future__ import annotations

import json
import socket
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

import pytest

from quorumkit.errors import KeyServiceError
from quorumkit.model.device_key import DeviceKey
from quorumkit.util.key_services import key_service, tokens
from quorumkit.util.key_services import program as programs
from quorumkit.util.key_services import vault as vaults
from support.key_services import PIN, needs_softhsm, needs_vault, running_vault, softhsm_token, softhsm_validator_key
from support.ports import free_ports

SECRET = bytes(range(32))


@pytest.mark.parametrize(
    "address",
    [
        *("", "kms://a", "vault://host/key", "vault:///transit/key", "vault://s3cret@host/transit/key"),
        *("vault://host/transit/key?token=s3cret", "pkcs11:token=a", "pkcs11:token=a;object=b?pin-value=s3cret"),
        *("command:", "command:./wrap", "command:'a"),
    ],
)
def test_invalid_address_is_refused_without_quoting_a_credential(address: str) -> None:
    with pytest.raises(ValueError, match=r"^(?!.*s3cret)"):
        key_service(address)


@pytest.fixture
def credentials(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[dict[str, str]]:
    """The credentials for a new token of SoftHSM."""
    import pkcs11

    found = softhsm_token(tmp_path)
    monkeypatch.setenv("SOFTHSM2_CONF", found["SOFTHSM2_CONF"])
    monkeypatch.setattr(tokens, "_WRONG_PINS", set())
    monkeypatch.setattr(tokens, "unattended", threading.Event())
    (library := pkcs11.lib(found["QUORUMKIT_PKCS11_MODULE"])).reinitialize()  # an earlier test had another token
    yield found
    tokens._log_out()
    library.finalize()


@needs_softhsm
def test_nodes_stop_after_one_failed_login_until_a_command_logs_in(credentials: dict[str, str]) -> None:
    token, wrong = key_service("pkcs11:token=nodes;object=quorumkit"), credentials | {"QUORUMKIT_PKCS11_PIN": "654321"}
    wrapped = token.wrap(SECRET, credentials)
    tokens.unattended.set()
    with pytest.raises(KeyServiceError, match="refuses the PIN"):
        token.unwrap(wrapped, wrong)
    tokens._WRONG_PINS.clear()  # as in the next node's program
    for each in (wrong, credentials):
        with pytest.raises(KeyServiceError, match="the last login to the token nodes has failed"):
            token.unwrap(wrapped, each)
    tokens.unattended.clear()
    token.log_in(credentials)
    tokens.unattended.set()
    assert token.unwrap(wrapped, credentials) == SECRET


@needs_softhsm
def test_full_address_selects_a_key_that_only_wraps(credentials: dict[str, str]) -> None:
    import pkcs11

    found = pkcs11.lib(credentials["QUORUMKIT_PKCS11_MODULE"]).get_token(token_label="nodes")
    uses = pkcs11.MechanismFlag
    with found.open(rw=True, user_pin=PIN) as session:
        for id_, allowed in ((b"\xff\x3b", uses.WRAP | uses.UNWRAP), (b"\x02", uses.ENCRYPT | uses.SIGN)):
            session.generate_key(pkcs11.KeyType.AES, 256, id=id_, label="same", store=True, capabilities=allowed)
    where = f"pkcs11:model=SoftHSM%20v2;manufacturer=SoftHSM%20project;serial={found.serial.decode()};token=nodes"
    token = key_service(f"{where};slot-id={found.slot.slot_id};id=%FF%3B;object=same;type=secret-key")
    assert token.unwrap(token.wrap(SECRET, credentials), credentials) == SECRET
    for address, problem in (
        (f"{where};id=%02", "does not allow this use"),
        (f"{where};object=same", "2 AES keys match"),
        (f"{where};library-manufacturer=SoftHSM;library-version=0.1;id=%01", "no tokens match"),
    ):
        with pytest.raises(KeyServiceError, match=problem):
            key_service(address).wrap(SECRET, credentials)


@needs_softhsm
def test_token_signs_with_one_login_and_after_its_return(credentials, tmp_path, monkeypatch):
    for name, value in credentials.items():
        monkeypatch.setenv(name, value)
    sealing = "pkcs11:token=nodes;object=quorumkit"
    address = softhsm_validator_key()
    with pytest.raises(KeyServiceError, match="no ed25519 keys match"):
        DeviceKey.at(sealing)
    key = DeviceKey.at(address)
    logins = [*tokens._sessions.values()]
    key.sign(b"vote")
    assert [*map(id, tokens._sessions.values())] == [id(logins[0])]
    assert key_service(sealing).wrap(SECRET, credentials)
    key.sign(b"vote")
    (tmp_path / "tokens").rename(tmp_path / "away")
    with pytest.raises(KeyServiceError, match="the token nodes"):
        key.sign(b"vote")
    (tmp_path / "away").rename(tmp_path / "tokens")
    key.sign(b"vote")
    monkeypatch.setenv("QUORUMKIT_PKCS11_PIN", "654321")
    attempts, find = [], tokens.Token._token
    monkeypatch.setattr(tokens.Token, "_token", lambda *arguments: attempts.append(1) or find(*arguments))
    for _ in range(3):
        with pytest.raises(KeyServiceError, match="refuses the PIN"):
            key.sign(b"vote")
    assert attempts == [1]


def test_program_keeps_no_files_in_a_home_that_is_a_node(tmp_path: Path) -> None:
    program = key_service("""command:sh -c 'echo token > ~/.cloud && echo ~'""")
    assert program.wrap(SECRET, {"HOME": str(tmp_path)}) == str(tmp_path)
    (tmp_path / ".cloud").rename(tmp_path / "node.json")
    assert not Path(program.wrap(SECRET, {"HOME": str(tmp_path)})).exists()
    assert [path.name for path in tmp_path.iterdir()] == ["node.json"]


@needs_softhsm
def test_token_wraps_and_gets_no_wrong_pin_twice(tmp_path: Path, credentials: dict[str, str]) -> None:
    token = key_service("pkcs11:token=nodes;object=quorumkit")
    wrapped = token.wrap(SECRET, credentials)
    for changed, problem in (
        ({"QUORUMKIT_PKCS11_MODULE": ""}, "library is not named"),
        ({"QUORUMKIT_PKCS11_MODULE": str(tmp_path / "none.so")}, "none.so"),
        ({"QUORUMKIT_PKCS11_PIN": ""}, "no PIN"),
        ({"QUORUMKIT_PKCS11_PIN": "654321"}, "refuses the PIN"),
        ({"QUORUMKIT_PKCS11_PIN": "654321", "QUORUMKIT_PKCS11_MODULE": "not loaded again"}, "refuses the PIN"),
    ):
        with pytest.raises(KeyServiceError, match=problem):
            token.unwrap(wrapped, credentials | changed)
    with pytest.raises(KeyServiceError, match="key other"):
        key_service("pkcs11:token=nodes;object=other").wrap(SECRET, credentials)
    (tmp_path / "pin").write_text(f"\ufeff{PIN}\r\n")
    options = f"module-path={credentials['QUORUMKIT_PKCS11_MODULE']}&pin-source=file:{tmp_path / 'pin'}"
    assert key_service(f"pkcs11:token=nodes;object=quorum%6Bit?{options}").unwrap(wrapped, {}) == SECRET


@pytest.mark.parametrize(
    ("program", "problem"),
    [
        ("false", "exit code 1"),
        ("/nowhere", "cannot be run"),
        ("echo ?", "base64"),
        ("sh -c 'exec sleep 9'", "did not end"),
    ],
)
def test_failing_program_is_reported(program: str, problem: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(programs, "TIMEOUT", 0.2 if "sleep" in program else 60)
    with pytest.raises(KeyServiceError, match=problem):
        key_service(f"command:{program}").unwrap("wrapped", {})


class FakeVault(BaseHTTPRequestHandler):
    """Accepts the token `good`, which it also gives to the service account `pod` with the role `node`."""

    def do_POST(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        answers: dict[str, Any] = {}
        if body == {"role": "node", "jwt": "pod"}:
            answers["/v1/auth/cluster/login"] = {"auth": {"client_token": "good"}}
        if (self.headers["X-Vault-Token"], self.headers["X-Vault-Namespace"]) == ("good", "bank"):
            answers["/v1/a/transit/encrypt/key"] = {"data": {"ciphertext": body.get("plaintext")}}
            answers["/v1/a/transit/sign/key"] = {"data": {"signature": f"vault:v1:{body.get('input')}"}}
            answers["/v1/a/transit/decrypt/key"] = {"data": {"plaintext": body.get("ciphertext")}}
        self.send_response(200 if self.path in answers else 403)
        self.end_headers()
        self.wfile.write(json.dumps(answers.get(self.path, {"errors": ["permission\ndenied"]})).encode())

    def log_message(self, *arguments: Any) -> None:
        pass


@pytest.fixture
def address() -> Iterator[str]:
    with HTTPServer(("127.0.0.1", free_ports(1)[0]), FakeVault) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield f"vault://127.0.0.1:{server.server_port}/a/transit/key"
        server.shutdown()


def test_login_with_a_role_serves_many_signatures_until_it_expires(address, tmp_path, monkeypatch):
    (account := tmp_path / "account").write_text("pod")
    monkeypatch.setattr(vaults, "_POD_TOKEN", account)
    vault, namespace = key_service(f"{address}?role=node&auth=cluster"), {"VAULT_NAMESPACE": "bank"}
    monkeypatch.setattr(vaults, "_signing_tokens", {repr(vault): "expired"})
    assert vault.sign(b"first", 1, namespace) == b"first"
    account.unlink()
    assert vault.sign(b"second", 1, namespace) == b"second"


@needs_vault
def test_signatures_share_a_connection_until_it_fails(tmp_path, monkeypatch):
    monkeypatch.setattr(vaults, "_connections", connections := {})
    with running_vault(tmp_path) as vault:
        monkeypatch.setenv("VAULT_TOKEN", vault.token)
        key = DeviceKey.at(vault.validator_key())
        (first,) = (each.sock for each in connections.values())
        key.sign(b"vote")
        assert [each.sock for each in connections.values()] == [first]
        first.shutdown(socket.SHUT_RDWR)
        key.sign(b"vote")
        assert [each.sock is first for each in connections.values()] == [False]
    with pytest.raises(KeyServiceError, match="cannot be reached"):
        key.sign(b"vote")
    assert not connections


def test_vault_takes_a_token_its_file_or_a_service_account(
    address: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    namespace = {"VAULT_NAMESPACE": "bank"}
    (tmp_path / "token").write_text("good\n")
    (tmp_path / "account").write_text("pod")
    monkeypatch.setattr(vaults, "_POD_TOKEN", tmp_path / "account")
    wrapped = key_service(address).wrap(SECRET, namespace | {"VAULT_TOKEN": "good"})
    assert key_service(address).unwrap(wrapped, namespace | {"VAULT_TOKEN_FILE": str(tmp_path / "token")}) == SECRET
    assert key_service(f"{address}?role=node&auth=cluster").unwrap(wrapped, namespace) == SECRET
    for credentials, problem in (
        ({}, "no token for Vault"),
        ({"VAULT_TOKEN_FILE": str(tmp_path / "none")}, "cannot be read from"),
        ({"VAULT_TOKEN": "bad"}, "refuses a/transit/decrypt/key: permission denied"),
        ({"VAULT_TOKEN": "good", "VAULT_CACERT": str(tmp_path / "token")}, "cannot be reached"),
    ):
        with pytest.raises(KeyServiceError, match=problem):
            key_service(address).unwrap(wrapped, namespace | credentials)
