"""The port of a newcomer's link, and the checks before a node restarts with a link."""

import socket
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from quorumkit.errors import METHOD_NOT_FOUND, NodeError, PortError
from quorumkit.model.spec_file import parse_spec
from quorumkit.operations.lifecycle import link
from quorumkit.operations.lifecycle.link import check_restart, newcomer_fields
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


async def test_restart_needs_a_port_that_is_free_or_the_nodes_own_and_cuts_off_nobody(taken_port):
    async def check(answer):
        node = Mock(ask=AsyncMock(side_effect=[answer]))
        spec = spec_with(port=443, listen_port=taken_port)
        await check_restart(SimpleNamespace(spec=spec, own=["node1"], at=lambda _: node))

    await check([taken_port])
    for answer in [30303], refusal("an earlier release", METHOD_NOT_FOUND):
        with pytest.raises(PortError, match=f"port {taken_port} is in use"):
            await check(answer)
    with pytest.raises(NodeError, match="not restarted: a link would cut off bank"):
        await check(refusal("a link would cut off bank"))
