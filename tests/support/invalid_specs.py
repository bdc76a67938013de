"""Invalid values of spec fields."""

from __future__ import annotations

from typing import Any

from quorumkit.model.spec import MAX_CHAIN_ID


def with_field(path: str, value: Any) -> dict[str, Any]:
    whole: dict[str, Any] = {"name": "bank"}
    part = whole
    *parents, last = path.split(".")
    for parent in parents:
        part = part.setdefault(parent, {})
    part[last] = value
    return whole


WRONG_FIELDS: list[tuple[str, Any]] = [
    ("name", ""),
    ("name", "Bank"),
    ("name", "-bank"),
    ("name", "bank-"),
    ("name", "b" * 41),
    ("name", "bank\n"),
    ("name", 7),
    ("name", None),
    ("runtime", "cloud"),
    ("chain_id", 0),
    ("chain_id", -1),
    ("chain_id", MAX_CHAIN_ID + 1),
    ("chain_id", "one"),
    ("chain_id", 13.37),
    ("chain_id", True),
    ("nodes", 5),
    ("nodes.validators", 0),
    ("nodes.validators", -5),
    ("nodes.validators", 1001),
    ("nodes.validators", "five"),
    ("nodes.validators", 2.5),
    ("nodes.validators", None),
    ("nodes.observers", -1),
    ("nodes.observers", 1001),
    ("nodes.watchers", 1),
    ("consensus.kind", "pow"),
    ("consensus.period", -1),
    ("consensus.period", 3601),
    ("consensus.period", "1 week"),
    ("consensus.epoch", 0),
    ("engine.kind", "parity"),
    ("engine.version", "latest"),
    ("engine.version", "1.13"),
    ("engine.version", 1.13),
    ("engine.binary", 5),
    ("engine.state", "light"),
    ("engine.cache", 0),
    ("engine.cache", 65537),
    ("genesis.gas_limit", 4_999_999),
    ("genesis.gas_limit", 2**63),
    ("genesis.node_balance", -1),
    ("genesis.node_balance", 2**256),
    ("genesis.alloc", []),
    ("genesis.alloc.0x12", 1),
    ("genesis.alloc.0x00000000000000000000000000000000000000aa", -1),
    ("genesis.alloc.0x00000000000000000000000000000000000000aa", "lots"),
    ("ports.rpc", 0),
    ("ports.rpc", 65536),
    ("ports.rpc", "http"),
    ("ports.p2p", 70000),
    ("ports.health", -1),
    ("ports.http", 8545),
    ("colour", "red"),
]
