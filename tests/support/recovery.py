"""The recovery of a network directory with three validators, on any platform."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

from support.networks import eventually, quorumkit


def check_recovery(path: Path, lost: str, lose_it: Callable[[], None], signed: Callable[[], str] | None = None) -> None:
    """Continues the chain without the node `lost`, restarts the network, and votes a new validator in. `signed` returns
    a signed plan that was made outside the directory."""
    survivors = [name for name in ("node1", "node2", "node3") if name != lost]

    def ask(*words: str | Path) -> Any:
        done = quorumkit(*words, "--dir", path, "--json")
        assert done.code == 0, done.err or done.out
        return done.json

    def stands_still() -> bool:
        return any(node["figures"].get("waits_for") for node in quorumkit("status", path, "--json").json["nodes"])

    contract = ask("console", "node1", "--exec", "storage.deploy(7).address")["result"]
    lose_it()
    eventually(stands_still, "the chain to stand still", pause=1)
    plan = path.parent / "recovery.json"
    if signed:
        plan.write_text(signed())
    else:
        ask("recover", "plan", "--without", lost, "--output", plan)
        ask("recover", "sign", plan)
    assert ask("recover", "apply", plan)["nodes"] == survivors

    ask("down")
    assert ask("up", "--verify", "--timeout", "240")["verify"]["ok"] is True
    ask("node", "add")
    ask("validators", "add", "node4")
    assert ask("console", "node4", "--exec", f"storage.at({contract}).get()")["result"] == "7"
    assert sorted(each["node"] for each in ask("validators")["validators"]) == [*survivors, "node4"]
