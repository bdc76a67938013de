"""Changed JSON-RPC URLs are reported with the reason."""

from __future__ import annotations

import socket
from collections.abc import Iterator

import pytest

from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.node_status import NodeStatus
from quorumkit.operations.lifecycle.create import generate
from quorumkit.operations.lifecycle.url_changes import changed_urls, describe_moves, recorded_urls
from quorumkit.util.reporting import silent
from support.samples import fixed_addresses, spec_of


@pytest.fixture
def taken() -> Iterator[int]:
    with socket.socket() as holder:
        holder.bind(("127.0.0.1", 0))
        holder.listen()
        yield holder.getsockname()[1]


def at(*ports: int) -> list[NodeStatus]:
    return [
        NodeStatus(f"node{number}", number, "validator", rpc_url=f"http://127.0.0.1:{port}")
        for number, port in enumerate(ports, start=1)
    ]


def test_unchanged_urls_are_not_reported(generated: NetworkDirectory) -> None:
    before = recorded_urls(generated)
    assert list(before) == ["node1", "node2", "node3", "node4"]
    assert changed_urls(before, at(10001, 10002, 10003, 10004, 10005), spec_of(3, 2)) == []
    assert describe_moves([]) == []


def test_new_network_reports_no_change(generated: NetworkDirectory) -> None:
    assert recorded_urls(NetworkDirectory(generated.path / "none")) == {}
    assert changed_urls({}, at(1, 2), spec_of(2)) == []


def test_holder_of_the_old_port_is_named(taken: int, closed_port: int) -> None:
    before = {"node1": f"http://127.0.0.1:{closed_port}", "node2": f"http://127.0.0.1:{taken}"}
    found = changed_urls(before, at(9001, 9002), spec_of(2))
    assert [(move.node, move.after) for move in found] == [
        ("node1", "http://127.0.0.1:9001"),
        ("node2", "http://127.0.0.1:9002"),
    ]
    [line] = describe_moves(found)
    assert line.startswith(
        f"RPC URLs changed: node1 had http://127.0.0.1:{closed_port} and has http://127.0.0.1:9001 (and 1 more): "
    )
    assert f"port {taken} is in use by " in line


def test_requested_ports_need_no_explanation(taken: int) -> None:
    before = {"node1": f"http://127.0.0.1:{taken}"}
    [line] = describe_moves(changed_urls(before, at(9001), spec_of(1, ports={"rpc": 9001})))
    assert line.endswith("set by ports.rpc in quorumkit.yaml")


def test_urls_of_an_existing_network_are_known(generated: NetworkDirectory) -> None:
    generate(generated, spec_of(3, 1), fixed_addresses, silent)
    assert recorded_urls(generated)["node1"] == "http://127.0.0.1:10001"
