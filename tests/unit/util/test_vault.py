"""Key rotation, certificates and lost connections, with a real Vault."""

from __future__ import annotations

import contextlib
import select
import socket
import socketserver
import ssl
import subprocess
import threading

import pytest

from quorumkit.cli.main import run
from quorumkit.errors import KeyServiceError
from quorumkit.model import seal
from quorumkit.model.device_key import VOTE_TIMEOUT, DeviceKey
from quorumkit.util.key_services import key_service
from support import key_services
from support.certificates import authority
from support.key_services import needs_vault, running_vault
from support.ports import free_ports

pytestmark = needs_vault


def test_sealing_again_follows_a_rotation_of_the_key(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(seal, "_data_keys", unwrapped := {})
    monkeypatch.setattr(seal, "_given", {})
    assert run(["init", str(tmp_path / "bank"), "-n", "1"]) == 0
    monkeypatch.chdir(tmp_path / "bank")
    with running_vault(tmp_path) as vault:
        monkeypatch.setenv("VAULT_TOKEN", vault.token)
        assert run(["keys", "seal", "--with", vault.key]) == 0
        vault.post("transit/keys/quorumkit/rotate")
        assert run(["keys", "seal", "--with", vault.key]) == 0
        assert run(["keys", "list"]) == 0
        assert "version of Vault's key: 2" in capsys.readouterr().out
        vault.post("transit/keys/quorumkit/config", {"min_decryption_version": 2})
        unwrapped.clear()
        assert run(["keys", "unseal"]) == 0


@pytest.mark.parametrize("flags", [0, ssl.VERIFY_X509_STRICT | ssl.VERIFY_X509_PARTIAL_CHAIN], ids=["3.11", "3.13"])
@pytest.mark.costly
def test_intermediate_authority_without_key_usage_is_accepted_with_the_defaults_of_any_python(
    tmp_path, monkeypatch, flags
):
    root, create = authority(tmp_path / "root"), ssl.create_default_context

    def intermediate(folder):
        folder.mkdir()
        request = "req -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN=issuing -keyout ca.key -out ca.pem"
        signer = ["-CA", root / "ca.pem", "-CAkey", root / "ca.key"]
        subprocess.run(["openssl", *request.split(), *signer], cwd=folder, check=True, capture_output=True)
        return folder

    def with_defaults(**options):
        context = create(**options)
        context.verify_flags = flags
        return context

    monkeypatch.setattr(key_services, "authority", intermediate)
    monkeypatch.setattr(ssl, "create_default_context", with_defaults)
    with running_vault(tmp_path, "127.0.0.2") as vault:
        service, credentials = key_service(vault.key), {"VAULT_TOKEN": vault.token}
        trusting = credentials | {"VAULT_CACERT": str(vault.authority)}
        assert service.unwrap(service.wrap(b"secret", trusting), trusting) == b"secret"
        with pytest.raises(KeyServiceError, match="certificate verify failed"):
            service.wrap(b"secret", credentials | {"VAULT_CACERT": str(authority(tmp_path / "other") / "ca.pem")})


@pytest.mark.costly
@pytest.mark.parametrize("setting", ["min_decryption_version", "min_encryption_version"])
def test_version_below_a_minimum_names_the_way_back(setting, tmp_path, monkeypatch):
    with running_vault(tmp_path) as vault:
        monkeypatch.setenv("VAULT_TOKEN", vault.token)
        key = DeviceKey.at(vault.validator_key())
        vault.post("transit/keys/validator/rotate")
        vault.post("transit/keys/validator/config", {setting: 2})
        with pytest.raises(KeyServiceError) as raised:
            key.sign(b"vote")
        assert setting in raised.value.hint and "transit/keys/validator/config" in raised.value.hint
        vault.post("transit/keys/validator/config", {setting: 1})
        assert key.has_signed(b"vote", key.sign(b"vote"))


@contextlib.contextmanager
def firewall(port):
    """Yields a server that passes connections on to a port. It swallows the data of those that are in its `lost`."""

    class Passage(socketserver.BaseRequestHandler):
        def handle(self):
            server.passing.append(self)
            with socket.create_connection(("127.0.0.1", port)) as behind, contextlib.suppress(ConnectionError):
                other = {self.request: behind, behind: self.request}
                while data := (source := select.select([*other], [], [])[0][0]).recv(65536):
                    if self not in server.lost:
                        other[source].sendall(data)

    with socketserver.ThreadingTCPServer(("127.0.0.1", free_ports(1)[0]), Passage) as server:
        server.daemon_threads, server.passing, server.lost = True, [], []
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


@pytest.mark.costly
def test_connection_that_is_lost_without_a_word_costs_no_vote(tmp_path, monkeypatch):
    with running_vault(tmp_path) as vault, firewall(vault.port) as between:
        monkeypatch.setenv("VAULT_TOKEN", vault.token)
        key = DeviceKey.at(vault.validator_key().replace(str(vault.port), str(between.server_address[1])))
        between.lost = [*between.passing]
        assert key.has_signed(b"vote", key.sign(b"vote", VOTE_TIMEOUT))
        assert len(between.passing) == len(between.lost) + 1
