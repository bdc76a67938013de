"""Ports that only some kinds of client need, in documents."""

from __future__ import annotations

import json

import pytest
from pydantic import ValidationError

from quorumkit.membership.messages import Document, canonical, fields_of_ports
from support.exchange_samples import document_of


def test_document_contains_the_extra_port() -> None:
    document = document_of(1, **fields_of_ports({"gossip": 20101}))
    assert document.ports == {"gossip": 20101}
    assert Document.model_validate_json(canonical(document.model_dump(exclude_none=True))) == document
    moved = document_of(1, **fields_of_ports({"gossip": 20102}))
    assert moved.addresses != document.addresses
    assert moved.parts == document.parts != document_of(1).parts


def test_raft_port_keeps_its_format() -> None:
    document = document_of(1, **fields_of_ports({"raft": 50400}))
    assert json.loads(canonical(document.model_dump(exclude_none=True)))["raft_port"] == 50400
    assert "further_ports" not in document.model_dump(exclude_none=True)
    assert document.ports == {"raft": 50400}
    assert fields_of_ports({}) == {}


@pytest.mark.parametrize(
    "ports",
    [
        {},
        {"raft": 1},
        {"gossip": 0},
        {"gossip": 65536},
        {"gossip": "1"},
        {"Gossip": 1},
        {"": 1},
        {"a" * 21: 1},
        [1],
        {"a b": 1},
        {"a\n": 1},
        {chr(97 + n): 1 for n in range(9)},
    ],
)
def test_invalid_extra_ports_are_refused(ports: object) -> None:
    with pytest.raises(ValidationError):
        document_of(1, further_ports=ports)
