"""The systemd units are valid, and their commands start and stop nodes. systemd itself does not run them here."""

from __future__ import annotations

import contextlib
import json
import os
import re
import shlex
import shutil
import ssl
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pyrage
import pytest

from quorumkit.engines.base import Binary
from quorumkit.engines.bft.recovery.signing_height import last_signed
from quorumkit.model.spec_file import load_spec
from support.certificates import authority, certify
from support.commands import COMMAND
from support.key_services import (
    PIN,
    needs_softhsm,
    needs_vault,
    program_service,
    running_vault,
    signing_program,
    softhsm_token,
    softhsm_validator_key,
)
from support.migration import send
from support.networks import RunningNetwork, destroy
from support.object_store import needs_weed, running_store
from support.paths import ROOT
from support.ports import free_ports
from support.waiting import poll

pytestmark = [
    pytest.mark.network,
    pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="systemd-analyze is not on PATH"),
]

PAGE = ROOT / "docs/how-to/start-at-boot.md"


def quorumkit(*arguments: str | Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run([*COMMAND, *arguments], capture_output=True, text=True, check=False)


def verify(unit: str, folder: Path) -> None:
    """Fails on warnings too: systemd ignores a setting that it cannot read."""
    path = folder / "quorumkit-test.service"
    path.write_text(unit)
    done = subprocess.run(["systemd-analyze", "verify", path], capture_output=True, text=True, check=False)
    assert (done.returncode, [line for line in done.stderr.splitlines() if path.name in line]) == (0, []), done.stderr


def words(unit: str, setting: str) -> list[str]:
    lines = re.findall(rf"(?m)^{setting}=(.*)$", unit)
    return [word.replace("%%", "%") for line in lines for word in shlex.split(line)]


class Unit:
    """Runs the commands of a network's unit as systemd would, without any variable of this process."""

    def __init__(self, directory: Path, folder: Path) -> None:
        self.text, self.file, self._home = quorumkit("systemd", directory).stdout, folder / "unit.env", folder
        verify(self.text, folder)
        self.file.write_text(quorumkit("systemd", directory, "--credentials").stdout)
        assert len(words(self.text, "EnvironmentFile")) == 1

    def run(self, setting: str) -> subprocess.CompletedProcess[str]:
        environment = dict(word.split("=", 1) for word in words(self.text, "Environment")) | {"HOME": str(self._home)}
        command = ["/bin/sh", "-c", 'set -a; . "$0"; SYSTEMD_EXEC_PID=$$; exec "$@"', self.file]
        command += words(self.text, setting)
        return subprocess.run(command, env=environment, cwd="/", capture_output=True, text=True, check=False)

    def start(self) -> None:
        started = self.run("ExecStart")
        assert started.returncode == 0, started.stderr


@pytest.fixture
def network(bft, tmp_path):
    """A network whose directory is still empty."""
    (tmp_path / "bank").mkdir()
    yield RunningNetwork(tmp_path / "bank")
    destroy(tmp_path / "bank")


@pytest.fixture
def export(monkeypatch):
    """Returns a function that sets variables of the operator's shell."""
    return lambda variables: [monkeypatch.setenv(name, str(value)) for name, value in variables.items()]


def create(network: RunningNetwork, validators: int = 1, **fields: object) -> None:
    (network.path / "quorumkit.yaml").write_text(json.dumps(fields))
    created = quorumkit("init", "-n", str(validators), network.path)
    assert created.returncode == 0, created.stderr


def backup_to(address: str) -> dict[str, object]:
    return {"to": address, "recipients": [str(pyrage.x25519.Identity.generate().to_public())]}


def test_network_unit_starts_and_stops_the_network(bft: Binary, tmp_path: Path) -> None:
    network = RunningNetwork(tmp_path / "100% my" / "bank")
    assert quorumkit("init", "-n", "1", network.path).returncode == 0
    unit = Unit(network.path, tmp_path)
    try:
        unit.start()
        assert network.status()["node1"]["state"] == "running"
    finally:
        assert unit.run("ExecStop").returncode == 0
    assert network.status()["node1"]["state"] == "stopped"


@pytest.mark.parametrize(
    "service", [pytest.param("vault", marks=needs_vault), pytest.param("pkcs11", marks=needs_softhsm), "command"]
)
def test_sealed_validator_with_a_device_signs_after_a_boot(service, network, export, tmp_path, monkeypatch):
    with contextlib.ExitStack() as stack:
        if service == "vault":
            vault = stack.enter_context(running_vault(tmp_path, "127.0.0.2"))
            keys, secret = {"seal": vault.key, "validator": vault.validator_key()}, vault.new_token(period="768h")
            monkeypatch.chdir(tmp_path)
            export({"VAULT_TOKEN": secret, "VAULT_CACERT": vault.authority.relative_to(tmp_path)})
        elif service == "pkcs11":
            export(softhsm_token(tmp_path))
            keys, secret = {"seal": "pkcs11:token=nodes;object=quorumkit", "validator": softhsm_validator_key()}, PIN
        else:
            secret = "s3cret"
            export({"QUORUMKIT_SEAL_SECRET": secret, "AWS_PROFILE": "bank"})
            guard = """command:sh -c 'test "${#QUORUMKIT_SEAL_SECRET}$AWS_PROFILE" = 6bank && exec "$0" "$1"' """
            programs = {"seal": program_service(tmp_path / "wrap"), "validator": signing_program(tmp_path / "sign")}
            keys = {name: address.replace("command:", guard) for name, address in programs.items()}
        create(network, keys=keys)
        unit = Unit(network.path, tmp_path)
        assert secret not in unit.text
        unit.start()
        send(network, 1, to=network.ask(1, "eth_accounts")[0])
        assert not [each for each in network.reported()["node1"]["problems"] if each["code"] != "device_slow"]
        spec = network.path / "quorumkit.yaml"
        spec.write_text(json.dumps(load_spec(spec) | {"ports": {"health": free_ports(1)[0]}}))
        configured = network.reported()["node1"]["configured"]
        bare = {name: os.environ[name] for name in ("PATH", "HOME", "QUORUMKIT_CACHE") if name in os.environ}
        refused = subprocess.run(
            [*COMMAND, "up", network.path, "--restart"], env=bare, capture_output=True, text=True, check=False
        )
        assert refused.returncode == 1 and "node1 was not restarted" in refused.stderr, refused.stderr
        assert network.reported()["node1"]["configured"] == configured
        if service == "pkcs11":
            assert unit.run("ExecStop").returncode == 0
            unit.file.write_text(unit.file.read_text().replace(f'"{PIN}"', '"654321"'))
            assert [str(unit.run("ExecStart").returncode)] == words(unit.text, "RestartPreventExitStatus")


@needs_softhsm
def test_up_fails_while_a_validator_cannot_sign_and_its_advice_works(network, export, tmp_path):
    """The other three validators make blocks, so only the check of the device can fail the command."""
    create(network, 4)
    export(softhsm_token(tmp_path))
    network.up()
    network.on_node("keys rotate node1", "--key", "validator", "--with", softhsm_validator_key())
    unit = Unit(network.path, tmp_path)
    complete = unit.file.read_text()
    unit.file.write_text("")

    installed = unit.run("ExecStart")  # the nodes still run with the variables of the shell
    assert installed.returncode == 1 and "this unit could not use its keys after a boot" in installed.stderr

    network.down()
    booted = unit.run("ExecStart")
    assert booted.returncode == 1 and "node1 runs, but its validator key" in booted.stderr, booted.stderr
    assert "set QUORUMKIT_PKCS11_MODULE" in booted.stderr

    offered = quorumkit("up", network.path)  # SOFTHSM2_CONF cannot reach the library in a program that runs
    assert offered.returncode == 1 and "the token nodes is not available" in offered.stderr, offered.stderr
    assert "EnvironmentFile, run `quorumkit down" in offered.stderr and "set QUORUMKIT" not in offered.stderr

    unit.file.write_text(complete)
    network.down()
    voted = last_signed(network.node(1))
    unit.start()
    send(network, 1, to=network.ask(1, "eth_accounts")[0])
    poll(lambda: last_signed(network.node(1)) > voted, "a vote of the device", timeout=120, pause=0.2)


@needs_weed
def test_backup_arrives_after_a_boot(network, export, tmp_path):
    with running_store(tmp_path) as store:
        export(store.environment | {"AWS_ENDPOINT_URL": store.tls_endpoint, "AWS_CA_BUNDLE": store.authority})
        create(network, backup=backup_to(f"{store.address}/bank"))
        unit = Unit(network.path, tmp_path)
        assert store.secret in unit.file.read_text(), "without it, the library would look for a cloud's services"
        unit.start()
        poll(lambda: store.objects("bank"), "the first backup", timeout=240, pause=1)


class StoreBehindProxy(BaseHTTPRequestHandler):
    """A proxy that answers with TLS in place of the store. It notes the requests' credentials, and refuses them."""

    is_tunnel = False

    def do_CONNECT(self):
        self.send_response(200)
        self.end_headers()
        with self.server.tls.wrap_socket(self.connection, server_side=True) as tunnel:
            self.rfile, self.wfile, self.is_tunnel = tunnel.makefile("rb"), tunnel.makefile("wb"), True
            self.handle_one_request()

    def do_GET(self):
        if self.is_tunnel:
            self.server.credentials.append(self.headers["Authorization"])
        self.send_error(403)

    do_PUT = do_HEAD = do_GET

    def log_message(self, *arguments):
        pass


@pytest.mark.parametrize(("kind", "signed"), [("s3", "AWS4-HMAC-SHA256 "), ("gs", "Bearer "), ("az", "SharedKey ")])
def test_backup_has_its_credentials_proxy_and_authority_after_a_boot(kind, signed, network, export, tmp_path):
    certify(authority(tmp_path / "authority"), tmp_path, "store")
    with ThreadingHTTPServer(("127.0.0.1", free_ports(1)[0]), StoreBehindProxy) as server:
        server.credentials, server.tls = [], ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        server.tls.load_cert_chain(tmp_path / "store.pem", tmp_path / "store.key")
        url = f"https://127.0.0.1:{server.server_port}"
        key = subprocess.run(["openssl", "genrsa", "2048"], capture_output=True, text=True, check=True).stdout
        account = {"private_key": key, "private_key_id": "1", "client_email": "node@bank.example", "gcs_base_url": url}
        variables = {
            "s3": {"AWS_ACCESS_KEY_ID": "a", "AWS_SECRET_ACCESS_KEY": "b", "AWS_REGION": "c", "AWS_ENDPOINT_URL": url},
            "gs": {"GOOGLE_SERVICE_ACCOUNT_KEY": json.dumps(account, indent=2)},
            "az": {
                "AZURE_STORAGE_ACCOUNT_NAME": "a",
                "AZURE_STORAGE_ACCOUNT_KEY": "Yg==",
                "AZURE_STORAGE_ENDPOINT": url,
            },
        }[kind]
        proxies = dict.fromkeys(("HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy"), url.replace("s:", ":"))
        export(variables | proxies | {"NO_PROXY": "", "no_proxy": "", "SSL_CERT_FILE": tmp_path / "authority/ca.pem"})
        create(network, backup=backup_to(f"{kind}://backups/bank"))
        unit = Unit(network.path, tmp_path)
        written = unit.file.read_text()
        assert all(f"{name}=" in written for name in variables | proxies), "the library would look for a cloud"
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            unit.start()
            poll(lambda: server.credentials, "a request of the first backup", timeout=240, pause=1)
        finally:
            server.shutdown()
    assert server.credentials[0].startswith(signed)


@pytest.mark.parametrize(
    ("folder", "runtime", "message"),
    [("a", "compose", "Docker starts this network"), ("a\nUser=root", "process", "cannot contain the character")],
)
def test_unit_is_refused(folder: str, runtime: str, message: str, tmp_path: Path) -> None:
    (tmp_path / folder).mkdir()
    (tmp_path / folder / "quorumkit.yaml").write_text(f"name: bank\nruntime: {runtime}\n")
    done = quorumkit("systemd", tmp_path / folder)
    assert (done.returncode, done.stdout) == (2, "")
    assert message in done.stderr


def test_node_unit_of_the_manual_runs_a_node(bft: Binary, tmp_path: Path) -> None:
    """Uses the page's unit and settings, with a network of one node, and with this test's paths and ports."""
    page = PAGE.read_text().replace("/usr/local/bin", str(Path(sys.executable).parent))
    page = re.sub("/var/lib/quorumkit|/etc/quorumkit", str(tmp_path), page)
    [unit], [settings] = (re.findall(rf"```{kind}\n(.*?)```", page, re.DOTALL) for kind in ("systemd", "ini"))
    verify(unit, tmp_path)
    (tmp_path / "join-secret").write_text("a secret that is long enough")
    (tmp_path / "join-secret").chmod(0o600)
    environment = dict(re.findall(r"(?m)^(\w+)=(.*)$", settings)) | {"QUORUMKIT_NODES": "1"}
    exchange, p2p, rpc, consensus, light = free_ports(5)
    options = [f"--exchange-bind=127.0.0.1:{exchange}", f"--p2p-bind=127.0.0.1:{p2p}", f"--rpc-bind=127.0.0.1:{rpc}"]
    options += [f"--bft-port={consensus}", f"--light-port={light}", "--ordinal=1", "--host=127.0.0.1"]
    with subprocess.Popen([*words(unit, "ExecStart"), *options], env=environment | cache_of(bft), cwd="/") as node:

        def is_verified() -> bool:
            assert node.poll() is None
            return quorumkit("verify", "--rpc", f"http://127.0.0.1:{rpc}").returncode == 0

        try:
            poll(is_verified, "the node is verified", timeout=240, pause=2)
        finally:
            node.terminate()
    assert node.returncode == 0


def cache_of(client: Binary) -> dict[str, str]:
    return {"QUORUMKIT_CACHE": str(client.path.parents[2])}
