"""The recovery of a network directory with three validators, on any platform."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

from support.networks import eventually, quorumkit


def check_recovery(path: Path, lose_third_node: Callable[[], None]) -> None:
    """Continues the chain without node3, restarts the network, and votes a new validator in."""

    def ask(*words: str | Path) -> Any:
        done = quorumkit(*words, "--dir", path, "--json")
        assert done.code == 0, done.err or done.out
        return done.json

    def stands_still() -> bool:
        return bool(quorumkit("status", path, "--json").json["nodes"][0]["figures"].get("waits_for"))

    contract = ask("console", "node1", "--exec", "storage.deploy(7).address")["result"]
    lose_third_node()
    eventually(stands_still, "the chain to stand still", pause=1)
    plan = path.parent / "recovery.json"
    ask("recover", "plan", "--without", "node3", "--output", plan)
    ask("recover", "sign", plan)
    assert ask("recover", "apply", plan)["nodes"] == ["node1", "node2"]

    ask("down")
    assert ask("up", "--verify", "--timeout", "240")["verify"]["ok"] is True
    ask("node", "add")
    ask("validators", "add", "node4")
    assert ask("console", "node4", "--exec", f"storage.at({contract}).get()")["result"] == "7"
    assert sorted(each["node"] for each in ask("validators")["validators"]) == ["node1", "node2", "node4"]
