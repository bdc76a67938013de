"""The command `quorumkit dashboard`."""

from __future__ import annotations

import json
import os
import signal
import socket

import click
import pytest

from quorumkit.cli.main import run
from quorumkit.dashboard import server
from quorumkit.model.directory import NetworkDirectory
from support.dashboard import Fixture
from support.ports import free_ports

Capture = pytest.CaptureFixture[str]


@pytest.fixture(autouse=True)
def fixture(generated: NetworkDirectory, monkeypatch: pytest.MonkeyPatch) -> Fixture:
    """The dashboard of `bank`, in the working directory."""
    monkeypatch.chdir(generated.path.parent)
    return Fixture(generated, monkeypatch)


@pytest.mark.parametrize(("number", "code"), [(signal.SIGINT, 130), (signal.SIGTERM, 0)])
def test_opens_the_browser_and_stops_on_request(
    monkeypatch: pytest.MonkeyPatch, capsys: Capture, number: int, code: int
) -> None:
    opened: list[str] = []

    def launch(url: str) -> None:
        opened.append(url)
        os.kill(os.getpid(), number)

    monkeypatch.setattr(click, "launch", launch)
    assert run(["dashboard", "bank", "--open", "--port", "0", "--json"]) == code
    report = json.loads(capsys.readouterr().out)
    assert report == {"network": "bank", "url": opened[0]}


def test_token_is_printed_and_not_passed_to_a_browser(monkeypatch: pytest.MonkeyPatch, capsys: Capture) -> None:
    opened: list[str] = []

    def launch(url: str) -> None:
        opened.append(url)
        os.kill(os.getpid(), signal.SIGTERM)

    monkeypatch.setattr(click, "launch", launch)
    assert run(["dashboard", "bank", "--allow-actions", "--open", "--port", "0"]) == 0
    first, second = capsys.readouterr().out.splitlines()
    assert second.startswith(f"with actions: {opened[0]}#token=")
    assert opened[0] in first
    assert "token" not in opened[0]
    assert run(["dashboard", "bank", "--allow-actions", "--open", "--port", "0", "--json"]) == 0
    assert len(json.loads(capsys.readouterr().out)["token"]) == 32


def test_port_in_use_is_reported_in_one_line(capsys: Capture) -> None:
    with socket.create_server(("127.0.0.1", 0)) as holder:
        port = holder.getsockname()[1]
        assert run(["dashboard", "bank", "--port", str(port)]) == 1
    assert capsys.readouterr().err == f"error: port {port} is taken\n  try: name another: --port N (0: any free one)\n"


def test_default_is_the_first_free_port(monkeypatch: pytest.MonkeyPatch, capsys: Capture) -> None:
    (first,) = free_ports(1)
    monkeypatch.setattr(server, "FIRST_PORT", first)
    monkeypatch.setattr(server, "PORTS", 1)
    monkeypatch.setattr(click, "launch", lambda _: os.kill(os.getpid(), signal.SIGTERM))
    with socket.create_server(("127.0.0.1", first)):
        assert run(["dashboard", "bank", "--open"]) == 1
    assert f"port {first} is taken" in capsys.readouterr().err
    assert run(["dashboard", "bank", "--open"]) == 0
    assert capsys.readouterr().out == f"bank: http://127.0.0.1:{first}/  (Ctrl-C ends)\n"


def test_missing_network_is_an_error(capsys: Capture) -> None:
    assert run(["dashboard", "nothing"]) == 2
    assert "nothing: not a network" in capsys.readouterr().err
