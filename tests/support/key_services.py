"""Key services for tests: a real Vault on loopback, a real SoftHSM token, and a small program."""

from __future__ import annotations

import base64
import contextlib
import json
import os
import secrets
import shutil
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from quorumkit.model.key_files import key_files, read_key
from quorumkit.model.node_keys import load_account_keys
from support.certificates import authority, certify
from support.ports import free_ports
from support.waiting import poll

VAULT = os.environ.get("QUORUMKIT_VAULT") or shutil.which("vault")
needs_vault = pytest.mark.skipif(not VAULT, reason="no vault on PATH or in QUORUMKIT_VAULT")
_OFFLINE = {"SNOWFLAKE_DISABLE_PLATFORM_DETECTION": "true"}
"""A library in Vault would otherwise probe the metadata addresses of clouds."""

SOFTHSM = next(map(str, Path("/usr/lib").glob("softhsm/libsofthsm2.so")), None)
needs_softhsm = pytest.mark.skipif(not SOFTHSM, reason="SoftHSM2 is not installed")
PIN = "123456"


@dataclass
class Vault:
    port: int
    token: str
    host: str = "127.0.0.1"
    authority: Path | None = None
    """The file of the authority that has signed its certificate, if it has TLS."""
    pid: int = 0

    @property
    def key(self) -> str:
        return f"vault://{self.host}:{self.port}/transit/quorumkit"

    @property
    def shell(self) -> dict[str, str]:
        """The variables with which the command `vault` acts as this server's administrator."""
        path = f"{Path(str(VAULT)).parent}:{os.environ['PATH']}"
        return {"PATH": path, "VAULT_ADDR": f"http://127.0.0.1:{self.port}", "VAULT_TOKEN": self.token, **_OFFLINE}

    def post(self, path: str, body: Any = None, method: str = "POST") -> Any:
        url, headers = f"http://127.0.0.1:{self.port}/v1/{path}", {"X-Vault-Token": self.token}
        request = urllib.request.Request(url, json.dumps(body or {}).encode(), headers, method=method)
        with urllib.request.urlopen(request, timeout=30) as response:
            return json.loads(response.read() or "null")

    def validator_key(self, name: str = "validator") -> str:
        """Creates an ed25519 key that cannot be exported, and returns its address."""
        self.post(f"transit/keys/{name}", {"type": "ed25519"})
        return f"vault://{self.host}:{self.port}/transit/{name}"

    def new_token(self, **options: Any) -> str:
        """Creates an orphan token that may use the keys, with options such as `ttl` or `period`."""
        policy = """
            path "transit/+/quorumkit" { capabilities = ["update"] }
            path "transit/sign/validator" { capabilities = ["update"] }
            path "transit/keys/validator" { capabilities = ["read"] }
        """
        self.post("sys/policies/acl/node", {"policy": policy})
        options = {"policies": ["node"], "no_parent": True, **options}
        return str(self.post("auth/token/create", options)["auth"]["client_token"])

    def revoke(self, token: str) -> None:
        self.post("auth/token/revoke", {"token": token})


@contextlib.contextmanager
def running_vault(home: Path, host: str | None = None) -> Iterator[Vault]:
    """Runs Vault in memory, with the transit engine and its key `quorumkit`. With `host`, an address of this machine
    that containers reach, it also listens there, with TLS."""
    vault = Vault(free_ports(2)[0], secrets.token_hex(16))
    options = [f"-dev-listen-address=127.0.0.1:{vault.port}", f"-dev-root-token-id={vault.token}"]
    if host:
        vault.host, vault.authority = host, authority(home / "authority") / "ca.pem"
        certify(home / "authority", home, "vault", address=host)
        files = {"tls_cert_file": str(home / "vault.pem"), "tls_key_file": str(home / "vault.key")}
        (home / "vault.json").write_text(
            json.dumps({"listener": {"tcp": {"address": f"{host}:{vault.port}", **files}}})
        )
        options.append(f"-config={home / 'vault.json'}")
    environment = {"HOME": str(home), "PATH": os.defpath, **_OFFLINE}
    command = [str(VAULT), "server", "-dev", "-dev-no-store-token", *options]
    with subprocess.Popen(command, env=environment, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as server:
        vault.pid = server.pid

        def has_transit() -> bool:
            with contextlib.suppress(OSError):
                return vault.post("sys/mounts/transit", {"type": "transit"}) is None
            return False

        try:
            poll(has_transit, "Vault", timeout=120, pause=0.2)
            vault.post("transit/keys/quorumkit")
            yield vault
        finally:
            server.kill()


def softhsm_token(folder: Path) -> dict[str, str]:
    """Creates the token `nodes` with the AES key `quorumkit`, and returns the environment that uses it."""
    (folder / "tokens").mkdir()
    (folder / "softhsm2.conf").write_text(f"directories.tokendir = {folder / 'tokens'}\nlog.level = ERROR\n")
    (folder / "aes").write_text(os.urandom(16).hex())  # softhsm2-util reads the key as a line of text
    found = {"SOFTHSM2_CONF": str(folder / "softhsm2.conf")}
    for words in (
        ["--init-token", "--free", "--label", "nodes", "--so-pin", PIN],
        ["--import", str(folder / "aes"), "--aes", "--token", "nodes", "--label", "quorumkit", "--id", "01"],
    ):
        subprocess.run(["softhsm2-util", *words, "--pin", PIN], env=os.environ | found, check=True, capture_output=True)
    return found | {"QUORUMKIT_PKCS11_MODULE": str(SOFTHSM), "QUORUMKIT_PKCS11_PIN": PIN}


_KEY_PAIR = """
import sys, pkcs11
from pkcs11 import Attribute
module, pin, label, private, may_sign = sys.argv[1:]
with pkcs11.lib(module).get_token(token_label="nodes").open(rw=True, user_pin=pin) as session:
    curve = {Attribute.EC_PARAMS: bytes.fromhex("06032b6570")}
    parameters = session.create_domain_parameters(pkcs11.KeyType.EC_EDWARDS, curve, local=True)
    _, key = parameters.generate_keypair(
        mechanism=pkcs11.Mechanism.EC_EDWARDS_KEY_PAIR_GEN,
        store=True,
        label=label,
        private_template={Attribute.PRIVATE: private == "True", Attribute.SIGN: may_sign == "True"},
    )
    assert key[Attribute.NEVER_EXTRACTABLE] and key[Attribute.SENSITIVE]
"""


def softhsm_validator_key(label: str = "validator", *, private: bool = True, may_sign: bool = True) -> str:
    """Generates an ed25519 key that cannot be exported in the token of the environment, and returns its address. Only
    a `private` key needs a login."""
    subprocess.run([sys.executable, "-c", _KEY_PAIR, str(SOFTHSM), PIN, label, str(private), str(may_sign)], check=True)
    return f"pkcs11:token=nodes;object={label}"


_SIGNER = """#!/bin/sh
set -e
[ -e "$0.away" ] && { echo away >&2; exit 1; }
[ -e "$0.delay" ] && sleep "$(cat "$0.delay")"
case $1 in
public-key) openssl pkey -in "$0.pem" -pubout -outform DER | base64 ;;
sign) base64 -d > "$0.$$"; openssl pkeyutl -sign -rawin -inkey "$0.pem" -in "$0.$$" | base64; rm "$0.$$" ;;
esac
"""


def signing_program(path: Path, algorithm: str = "ed25519") -> str:
    """Writes a program that signs with OpenSSL, and returns its address. It fails while the file `PATH.away` exists,
    and first sleeps for the seconds in `PATH.delay`."""
    subprocess.run(["openssl", "genpkey", "-algorithm", algorithm, "-out", f"{path}.pem"], check=True)
    path.write_text(_SIGNER)
    path.chmod(0o700)
    return f"command:{path}"


def program_service(path: Path) -> str:
    """Writes a program that wraps by ROT13, and fails while the file `PATH.away` exists. Returns its address."""
    path.write_text('#!/bin/sh\n[ -e "$0.away" ] && { echo away >&2; exit 1; }\ntr A-Za-z N-ZA-Mn-za-m\n')
    path.chmod(0o700)
    return f"command:{path}"


def secrets_of(node: Path) -> list[bytes]:
    """Returns a node's private keys and password, each in the forms in which a file could have it."""
    raw, texts = [*load_account_keys(node)], []
    for kind, path in key_files(node):
        content = read_key(path).strip()
        if kind.name in ("validator", "peer"):
            raw.append(base64.b64decode(json.loads(content)["priv_key"]["value"])[:30])
        elif kind.name == "tm":
            raw.append(base64.b64decode(json.loads(content)["data"]["bytes"]))
        else:
            texts.append(json.loads(content)["crypto"]["ciphertext"].encode() if kind.name == "account" else content)
    return [*texts, *(form for key in raw for form in (key, key.hex().encode(), base64.b64encode(key[:30])))]


def files_with(directory: Path, texts: list[bytes]) -> list[str]:
    """Returns the files below a directory that contain any of the texts."""
    found = []
    for path in directory.rglob("*"):
        with contextlib.suppress(FileNotFoundError):  # a running node has deleted it
            if path.is_file() and (content := path.read_bytes()) and any(text in content for text in texts):
                found.append(str(path.relative_to(directory)))
    return found
