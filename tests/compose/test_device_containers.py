"""Members in containers whose validator keys are in a real Vault and a real SoftHSM."""

import json
import os

import pytest

from support.compose_projects import quorumkit, this_machine
from support.hsm_image import KEY, image_with_token, vote_and_move
from support.key_services import PIN, SOFTHSM, needs_softhsm, needs_vault, running_vault
from support.tutorial import SUBNET

pytestmark = [pytest.mark.compose, pytest.mark.slow, needs_softhsm, needs_vault]


def test_containers_sign_with_vault_and_with_a_vendors_library(engine, tmp_path, monkeypatch):
    bank, insurer, invitation, own = (tmp_path / name for name in ("bank", "insurer", "invitation", "own.yaml"))

    def member(directory):
        def run(*words):
            done = quorumkit(*words, env={"QUORUMKIT_NETWORK": str(directory)}, code=None)
            assert done.code in (0, 3), done
            return done.out

        return run

    def restart():
        quorumkit("down", insurer)
        quorumkit("up", insurer)

    with running_vault(tmp_path, this_machine()) as vault, image_with_token(tmp_path / "image") as image:
        monkeypatch.setenv("QUORUMKIT_PKCS11_PIN", PIN)
        monkeypatch.setenv("VAULT_TOKEN", vault.token)
        monkeypatch.setenv("VAULT_CACERT", str(vault.authority))
        spec = {"name": f"qk{os.getpid()}-device", "runtime": "compose", "identities": "exchanged"}
        spec |= {"nodes": {"validators": 1}, "member": {"name": "bank", "host": f"{SUBNET}.35"}}
        bank.mkdir()
        (bank / "quorumkit.yaml").write_text(json.dumps(spec | {"keys": {"validator": vault.validator_key()}}))
        own.write_text(json.dumps({"runtime": "compose", "compose": {"image": image}, "keys": {"validator": KEY}}))
        try:
            quorumkit("up", bank)
            invitation.write_text(member(bank)("members", "invite", "insurer"))
            options = ("--invitation-file", invitation, "--host", f"{SUBNET}.36", "--spec", own)
            assert "library is not named" in quorumkit("join", insurer, *options, code=1).err
            token = {"QUORUMKIT_PKCS11_MODULE": SOFTHSM, "SOFTHSM2_CONF": str(tmp_path / "image/softhsm2.conf")}
            quorumkit("join", insurer, *options, env=token)  # no later command has the token outside the image
            vote_and_move(member(bank), member(insurer), restart, vault.validator_key("next"))
        finally:
            for directory in (insurer, bank):
                quorumkit("destroy", directory, "--yes", code=None)
