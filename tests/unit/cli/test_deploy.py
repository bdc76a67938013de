"""`quorumkit systemd` and `quorumkit chart`."""

from __future__ import annotations

import getpass
import json
import sys
from pathlib import Path

import pytest

from quorumkit.cli.main import run

Capture = pytest.CaptureFixture[str]


def network_at(path: Path, **fields: str) -> str:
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
        f"User={getpass.getuser()}",
    } <= {*unit.splitlines()}
    assert run(["systemd", directory, "--json"]) == 0
    assert json.loads(capsys.readouterr().out) == {"name": "quorumkit-bank.service", "unit": unit}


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
