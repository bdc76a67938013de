"""The key services: SoftHSM, programs, and the requests to Vault. A network test has a real Vault."""

from __future__ import annotations

import json
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

import pytest

from quorumkit.errors import KeyServiceError
from quorumkit.util import key_services
from quorumkit.util.key_services import key_service
from support.key_services import PIN, needs_softhsm, softhsm_token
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


@needs_softhsm
def test_token_wraps_and_gets_no_wrong_pin_twice(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    credentials = softhsm_token(tmp_path)
    monkeypatch.setenv("SOFTHSM2_CONF", credentials["SOFTHSM2_CONF"])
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
    monkeypatch.setattr(key_services, "TIMEOUT", 0.2 if "sleep" in program else 60)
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


def test_vault_takes_a_token_its_file_or_a_service_account(
    address: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    namespace = {"VAULT_NAMESPACE": "bank"}
    (tmp_path / "token").write_text("good\n")
    (tmp_path / "account").write_text("pod")
    monkeypatch.setattr(key_services, "_POD_TOKEN", tmp_path / "account")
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
