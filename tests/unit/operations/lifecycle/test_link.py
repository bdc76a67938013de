"""The port of a newcomer's link, and the checks before a node restarts with a link."""

import socket
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from quorumkit.cli.main import run
from quorumkit.errors import METHOD_NOT_FOUND, NodeError, PortError, UsageError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.spec_file import parse_spec
from quorumkit.operations.lifecycle import link
from quorumkit.operations.lifecycle.link import check_link, check_restart, newcomer_fields
from support.certificates import authority, certify
from support.fake_rpc import refusal


def spec_with(**settings):
    return parse_spec({"name": "ledger", "member": {"host": "127.0.0.1", "link": settings}})


@pytest.fixture
def taken_port():
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield server.getsockname()[1]


def test_newcomer_takes_its_inviters_port_if_it_can_and_has_not_chosen(closed_port, taken_port, monkeypatch):
    assert newcomer_fields(Mock(link=True, port=closed_port), spec_with()) == {"member.link.port": closed_port}
    assert newcomer_fields(Mock(link=True, port=closed_port), spec_with(port=0)) == {}
    assert newcomer_fields(Mock(link=False, port=closed_port), spec_with()) == {}
    monkeypatch.setattr(link, "first_free_port", lambda host, first, without: first)
    assert newcomer_fields(Mock(link=True, port=taken_port), spec_with()) == {"member.link.port": 8443}


def test_founder_can_repeat_the_command_with_another_port(taken_port, tmp_path, capsys):
    founder = ["--member", "bank", "--host", "127.0.0.1", "-n", "1", "--link-port"]
    assert run(["up", str(tmp_path / "ledger"), *founder, str(taken_port)]) == 1
    assert "another --link-port" in " ".join(capsys.readouterr().err.split())
    assert run(["init", str(tmp_path / "ledger"), *founder, "8443"]) == 0


def test_certificate_must_name_the_host(tmp_path, closed_port, monkeypatch):
    monkeypatch.delattr("os.memfd_create", raising=False)  # as in conda-forge's Python
    certify(authority(tmp_path / "ca"), tmp_path, "own", address=None)
    spec = spec_with(port=closed_port, certificate=str(tmp_path / "own.pem"), key=str(tmp_path / "own.key"))
    with pytest.raises(UsageError, match="subject alternative name"):
        check_link(spec, spec.link)


def test_link_needs_linux(monkeypatch):
    monkeypatch.setattr("quorumkit.util.systems.sys", Mock(platform="darwin"))
    with pytest.raises(UsageError, match="only on Linux"):
        newcomer_fields(Mock(link=True), spec_with(port=0))


@pytest.mark.parametrize("has_link", [True, False])
async def test_host_cannot_become_a_name_while_another_address_has_the_port(
    taken_port, tmp_path, monkeypatch, has_link
):
    async def check(before):
        monkeypatch.setattr(
            link, "ExchangeStore", lambda _: Mock(read_documents=lambda: [Mock(ordinal=1, host=before)])
        )
        node = Mock(ask=AsyncMock(return_value=[taken_port]))
        await check_restart(
            SimpleNamespace(spec=spec, own=["node1"], directory=NetworkDirectory(tmp_path), at=lambda _: node)
        )

    member = {"host": "bank.example"} | ({"link": {"port": taken_port}} if has_link else {})
    spec = parse_spec({"name": "ledger", "member": member, **({} if has_link else {"ports": {"p2p": taken_port}})})
    await check("127.0.0.1")  # the node itself has the port
    await check("former.example")
    with pytest.raises(PortError, match=f"not restarted: .* all addresses, .* port {taken_port} on 127.0.0.1"):
        await check("127.0.0.2")


async def test_restart_needs_a_port_that_is_free_or_the_nodes_own_and_cuts_off_nobody(taken_port, tmp_path):
    async def check(answer):
        node = Mock(ask=AsyncMock(side_effect=[answer]))
        spec = spec_with(port=443, listen_port=taken_port)
        await check_restart(
            SimpleNamespace(spec=spec, own=["node1"], directory=NetworkDirectory(tmp_path), at=lambda _: node)
        )

    await check([taken_port])
    for answer in [30303], refusal("an earlier release", METHOD_NOT_FOUND):
        with pytest.raises(PortError, match=f"port {taken_port} is taken"):
            await check(answer)
    with pytest.raises(NodeError, match="not restarted: a link would cut off bank"):
        await check(refusal("a link would cut off bank"))
