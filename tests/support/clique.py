"""Options for networks with Clique, for tests about Clique and tests that need a quick start."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

CLIQUE = ("--consensus", "clique")
"""Options of `init`, `up` and `node run`."""


def on_clique(spec: Mapping[str, Any]) -> dict[str, Any]:
    """Returns those spec fields, with Clique unless they name another consensus or client."""
    if spec.get("engine", {}).get("kind", "geth") != "geth":
        return dict(spec)
    return {**spec, "consensus": {"kind": "clique", **spec.get("consensus", {})}}
