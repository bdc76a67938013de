"""Members in pods whose validator keys are in a real Vault and a real SoftHSM."""

import json

import pytest

from support.cluster import command
from support.hsm_image import KEY, image_with_token, vote_and_move
from support.key_services import PIN, needs_softhsm, needs_vault, running_vault

pytestmark = [pytest.mark.slow, needs_softhsm, needs_vault]


def test_pods_sign_with_vault_and_with_a_vendors_library(load_image, default_tag, members, tmp_path):
    bank, insurer = members

    def in_pod(member):
        def run(*words):
            pod = ("kubectl", "-n", member.namespace, "exec", f"{member.name}-0", "--", "quorumkit")
            done = command(*pod, *words, code=None)
            assert done.returncode in (0, 3), done
            return done.stdout

        return run

    def restart():
        insurer.delete_pods(0)
        insurer.running(peers=1)

    with running_vault(tmp_path, bank.this_machine()) as vault, image_with_token(tmp_path / "image") as name:
        load_image(name)
        for member in members:
            member.create_secret("devices", QUORUMKIT_PKCS11_PIN=PIN, VAULT_TOKEN=vault.token)
        keys = {"existingSecret": "devices", "ca": vault.authority.read_text()}
        bank.start(default_tag, {"name": "bank"}, keys=keys | {"validator": vault.validator_key()})
        bank.running(peers=0)
        invited = json.loads(bank.quorumkit("members", "invite", "insurer", "--json"))
        insurer.create_secret("invitation", invitation=invited["invitation"])
        image = dict(zip(("repository", "tag"), name.split(":"), strict=True))
        insurer.start("", {"invitation": {"existingSecret": "invitation"}}, keys=keys | {"validator": KEY}, image=image)
        insurer.running(peers=1)
        vote_and_move(in_pod(bank), in_pod(insurer), restart, vault.validator_key("next"))
