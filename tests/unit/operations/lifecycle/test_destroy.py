"""Removing a network deletes its own files, and linked ones only with consent."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import click
import pytest

from quorumkit.cli import network
from quorumkit.cli.main import run
from quorumkit.model.directory import NetworkDirectory
from quorumkit.operations.lifecycle import down
from quorumkit.operations.lifecycle.down import destroy_network, external_paths
from quorumkit.util.reporting import silent
from support.fake_platform import FakePlatform

Capture = pytest.CaptureFixture[str]


@pytest.fixture
def bank(generated: NetworkDirectory, monkeypatch: pytest.MonkeyPatch) -> NetworkDirectory:
    """`bank`, below the working directory."""
    monkeypatch.chdir(generated.path.parent)
    return NetworkDirectory(Path("bank"))


def moved(path: Path, to: Path) -> Path:
    """Moves a file or directory elsewhere and leaves a symlink to it."""
    to.parent.mkdir(parents=True, exist_ok=True)
    path.rename(to)
    path.symlink_to(to.absolute())
    return to.resolve()


def answering(monkeypatch: pytest.MonkeyPatch, *answers: bool) -> list[str]:
    """Simulates a user at the terminal. Returns the questions asked."""
    asked: list[str] = []
    left = list(answers)

    def confirm(question: str, *, abort: bool = False, **options: Any) -> bool:
        asked.append(question)
        answer = left.pop(0)
        if abort and not answer:
            raise click.Abort
        return answer

    monkeypatch.setattr(network, "is_terminal", lambda stream: True)
    monkeypatch.setattr(click, "confirm", confirm)
    return asked


def test_network_without_links_has_no_external_files(bank: NetworkDirectory) -> None:
    (bank.nodes / "node1/inside").symlink_to("password")
    (bank.nodes / "node1/dangling").symlink_to("/nowhere/at/all")
    (bank.nodes / "node1/above").symlink_to("../../..")
    (bank.path / "geth").symlink_to("/bin/sh")
    assert external_paths(bank) == []


def test_links_are_found_at_any_depth(bank: NetworkDirectory, tmp_path: Path) -> None:
    two = moved(bank.node("node2"), tmp_path / "disk/two")
    key = moved(two / "password", tmp_path / "vault/password")
    nodes = moved(bank.nodes, tmp_path / "disk/all")
    found = external_paths(bank)
    assert [place.target for place in found] == [nodes, two, key]
    assert found[0].link == bank.nodes


def test_link_targets_are_kept_and_named(bank: NetworkDirectory, tmp_path: Path, capsys: Capture) -> None:
    place = moved(bank.node("node2"), tmp_path / "disk/two")
    assert run(["destroy", "bank", "--yes"]) == 0
    assert not bank.path.exists()
    assert (place / "password").exists()
    out = capsys.readouterr().out
    assert f"{place} was kept" in out


async def test_unconfirmed_link_target_is_kept(bank: NetworkDirectory, tmp_path: Path) -> None:
    """A link that came between the question and the answer."""
    agreed = external_paths(bank)
    place = moved(bank.node("node2"), tmp_path / "disk/two")
    platform = FakePlatform(bank.load())
    platform.directory = bank
    left = await destroy_network(platform.open(), silent, linked=agreed)
    assert [one.target for one in left] == [place]
    assert (place / "password").exists()


def test_external_join_secret_is_named_too(bank: NetworkDirectory, tmp_path: Path) -> None:
    (tmp_path / "secret").touch()
    (bank.path / "join-secret").symlink_to(tmp_path / "secret")
    assert [place.target for place in external_paths(bank)] == [tmp_path / "secret"]


def test_json_lists_what_is_left(bank: NetworkDirectory, tmp_path: Path, capsys: Capture) -> None:
    place = moved(bank.node("node2"), tmp_path / "disk/two")
    assert run(["destroy", "bank", "--yes", "--json"]) == 0
    assert json.loads(capsys.readouterr().out) == {"network": "bank", "destroyed": True, "left": [str(place)]}


def test_link_targets_are_removed_with_consent(bank: NetworkDirectory, tmp_path: Path, capsys: Capture) -> None:
    two = moved(bank.node("node2"), tmp_path / "disk/two")
    key = moved(two / "password", tmp_path / "vault/password")
    assert run(["destroy", "bank", "--yes", "--linked"]) == 0
    assert not two.exists()
    assert not key.exists()
    assert key.parent.exists()
    assert capsys.readouterr().out == "bank: destroyed, bank is gone\n"


@pytest.mark.parametrize("linked", [True, False])
def test_user_is_asked_twice(
    linked: bool, bank: NetworkDirectory, tmp_path: Path, capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    place = moved(bank.node("node2"), tmp_path / "disk/two")
    asked = answering(monkeypatch, True, linked)
    assert run(["destroy", "bank"]) == 0
    first, second = asked
    assert "delete bank with the keys and the chain of 4 nodes" in first
    assert "links" in second
    assert f"bank/nodes/node2 is a link to {place}" in capsys.readouterr().out
    assert not bank.path.exists()
    assert place.exists() is not linked


def test_answering_no_keeps_everything(bank: NetworkDirectory, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    place = moved(bank.node("node2"), tmp_path / "disk/two")
    asked = answering(monkeypatch, False)
    assert run(["destroy", "bank"]) == 130
    assert len(asked) == 1
    assert bank.exists()
    assert (place / "password").exists()


def test_non_interactive_destroy_needs_yes(bank: NetworkDirectory, capsys: Capture) -> None:
    assert run(["destroy", "bank", "--json"]) == 2
    assert run(["destroy"]) == 2
    assert run(["destroy", "bank", "-d", "bank", "--yes"]) == 2
    assert bank.exists()


def test_interrupted_destroy_is_resumed(
    bank: NetworkDirectory, monkeypatch: pytest.MonkeyPatch, capsys: Capture
) -> None:

    removed: list[Path] = []
    really = down._remove

    def remove(path: Path) -> None:
        if len(removed) == 3:
            raise KeyboardInterrupt
        really(path)
        removed.append(path)

    monkeypatch.setattr(down, "_remove", remove)
    assert run(["destroy", "bank", "--yes"]) == 130
    assert bank.exists()
    monkeypatch.undo()
    monkeypatch.chdir(bank.path.absolute().parent if bank.path.is_absolute() else removed[0].parent.parent)
    assert run(["destroy", "bank", "--yes"]) == 0
    assert not bank.path.exists()


def test_parent_directory_behind_a_link_is_not_part_of_the_network(bank: NetworkDirectory, tmp_path: Path) -> None:
    (bank.nodes / "node1/home").symlink_to(tmp_path)
    assert run(["destroy", "bank", "--yes", "--linked"]) == 0
    assert tmp_path.exists()
    assert not (tmp_path / "bank").exists()
