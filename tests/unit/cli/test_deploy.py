"""`quorumkit systemd` and `quorumkit chart`."""

from __future__ import annotations

import getpass
import json
import os
import subprocess
import sys
from pathlib import Path

import pyrage
import pytest

from quorumkit.cli.main import run

Capture = pytest.CaptureFixture[str]


def network_at(path: Path, **fields: object) -> str:
    path.mkdir()
    (path / "quorumkit.yaml").write_text(json.dumps({"name": "bank", **fields}))
    return str(path)


def test_unit_starts_and_stops_the_network_as_its_owner(tmp_path: Path, cache: Path, capsys: Capture) -> None:
    directory = network_at(tmp_path / "bank")
    assert run(["systemd", directory]) == 0
    unit = capsys.readouterr().out
    assert {
        f"ExecStart={sys.executable} -P -m quorumkit up {directory}",
        f"ExecStop={sys.executable} -P -m quorumkit down {directory}",
        f"AssertPathExists={directory}/quorumkit.yaml",
        f"Environment=QUORUMKIT_CACHE={cache}",
        "EnvironmentFile=-/etc/quorumkit/bank.env",
        f"User={getpass.getuser()}",
    } <= {*unit.splitlines()}
    assert run(["systemd", directory, "--json"]) == 0
    assert json.loads(capsys.readouterr().out) == {"name": "quorumkit-bank.service", "unit": unit}


PROXY = {"https_proxy": "http://user:s3cret@proxy.example:3128", "NO_PROXY": ".example", "SSL_CERT_FILE": "/ca.pem"}
RECIPIENT = str(pyrage.x25519.Identity.generate().to_public())
FEATURES = [
    ({"keys": {"seal": "vault://host/transit/key"}}, {"VAULT_TOKEN": "s3cret", "VAULT_CACERT": "/ca.pem"}),
    (
        {"keys": {"validator": "pkcs11:token=a;object={node}"}},
        {"QUORUMKIT_PKCS11_PIN": "s3cret", "SOFTHSM2_CONF": "/a", "YUBIHSM_PKCS11_CONF": "/b", "CKNFAST_DEBUG": "1"},
    ),
    ({"keys": {"seal": "command:wrap"}}, {"QUORUMKIT_SEAL_SECRET": "s3cret", "AWS_PROFILE": "bank", **PROXY}),
    ({"backup": {"to": "s3://bucket/a", "recipients": [RECIPIENT]}}, {"AWS_SECRET_ACCESS_KEY": "s3cret", **PROXY}),
    ({"backup": {"to": "gs://bucket/a", "recipients": [RECIPIENT]}}, {"GOOGLE_SERVICE_ACCOUNT_KEY": "s3cret", **PROXY}),
    ({"backup": {"to": "az://bucket/a", "recipients": [RECIPIENT]}}, {"AZURE_STORAGE_SAS_KEY": "s3cret", **PROXY}),
    ({"rpc": {"api_keys": True, "jwt": {"issuer": "login", "jwks_url": "https://login.example/keys"}}}, PROXY),
]


def environment_from(file: str) -> dict[str, str]:
    """Reads an environment file with a shell, whose rules for double quotes systemd follows."""
    script = f"set -a\n{file}exec {sys.executable} -c 'import json, os; print(json.dumps(dict(os.environ)))'"
    return json.loads(subprocess.run(["/bin/sh", "-c", script], env={}, capture_output=True, check=True).stdout)


@pytest.mark.parametrize(("fields", "variables"), FEATURES)
def test_credentials_are_in_a_file_and_not_in_the_unit(fields, variables, tmp_path, monkeypatch, capsys):
    for name, value in {**variables, "QUORUMKIT_PASSPHRASE": "other", "GITHUB_TOKEN": "other"}.items():
        monkeypatch.setenv(name, value)
    directory = network_at(tmp_path / "bank", **fields)
    assert run(["systemd", directory]) == 0
    unit, warning = capsys.readouterr()
    assert "\nEnvironmentFile=/etc/quorumkit/bank.env\n" in unit
    assert "s3cret" not in unit + warning and all(name in warning for name in variables)
    assert run(["systemd", directory, "--credentials"]) == 0
    found = environment_from(capsys.readouterr().out)
    assert variables.items() <= found.items() and "other" not in found.values()


def test_credentials_stay_text_and_paths_become_absolute(tmp_path, monkeypatch, capsys):
    text = " a \"b\" 'c' $HOME `id` \\n \\\n# d\nLD_PRELOAD=e%i\\"
    monkeypatch.chdir(tmp_path)
    for name, value in {"VAULT_CACERT_BYTES": text, "VAULT_TOKEN_FILE": "token", "AWS_SECRET_ACCESS_KEY": "a"}.items():
        monkeypatch.setenv(name, value)
    directory = network_at(tmp_path / "bank", keys={"seal": "vault://host/transit/key"})
    assert run(["systemd", directory, "--credentials", "--json"]) == 0
    found = environment_from(json.loads(capsys.readouterr().out)["content"])
    assert (found["VAULT_CACERT_BYTES"], found["VAULT_TOKEN_FILE"]) == (text, str(tmp_path / "token"))
    assert {"LD_PRELOAD", "AWS_SECRET_ACCESS_KEY"}.isdisjoint(found)


def test_shell_without_the_credentials_gets_a_warning(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(os, "environ", {"HOME": str(tmp_path)})
    assert run(["systemd", network_at(tmp_path / "bank", keys={"seal": "vault://host/transit/key"})]) == 0
    assert "this shell has no variables for the network's key services" in capsys.readouterr().err


def test_unit_quotes_spaces_and_escapes_specifiers(tmp_path: Path, capsys: Capture) -> None:
    assert run(["systemd", network_at(tmp_path / "100% mine")]) == 0
    unit = capsys.readouterr().out
    assert f' up "{tmp_path}/100%% mine"\n' in unit
    assert f"AssertPathExists={tmp_path}/100%% mine/quorumkit.yaml\n" in unit, "this setting takes no quotes"


@pytest.mark.parametrize("folder", ["a\nUser=root", "$HOME", "it's", 'a"b', "a\\b"])
def test_path_that_a_unit_cannot_hold_is_refused(tmp_path: Path, capsys: Capture, folder: str) -> None:
    assert run(["systemd", network_at(tmp_path / folder)]) == 2
    out, err = capsys.readouterr()
    assert (out, "a systemd unit cannot contain the character" in err) == ("", True)


def test_containers_need_no_unit(tmp_path: Path, capsys: Capture) -> None:
    assert run(["systemd", network_at(tmp_path / "bank", runtime="compose")]) == 2
    assert "Docker starts this network after a reboot" in capsys.readouterr().err


def test_chart_prints_the_folder_of_the_chart(capsys: Capture) -> None:
    assert run(["chart"]) == 0
    path = capsys.readouterr().out.strip()
    assert Path(path, "Chart.yaml").is_file()
    assert run(["chart", "--json"]) == 0
    assert json.loads(capsys.readouterr().out) == {"path": path}
