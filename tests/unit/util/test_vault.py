"""Key rotation and certificates, with a real Vault."""

from __future__ import annotations

import ssl
import subprocess

import pytest

from quorumkit.cli.main import run
from quorumkit.errors import KeyServiceError
from quorumkit.model import seal
from quorumkit.util.key_services import key_service
from support import key_services
from support.certificates import authority
from support.key_services import needs_vault, running_vault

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
