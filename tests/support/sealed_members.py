"""Two sealed members in containers or pods, of which the second replaces its keys."""

from __future__ import annotations

import json
from collections.abc import Callable

from support.waiting import poll

Run = Callable[..., str]
"""Runs a command of Quorumkit as a member, and returns its output."""


def replace_keys(bank: Run, insurer: Run, restart: Callable[[], None]) -> None:
    """`restart` gives the insurer a new container, which must open the new keys."""

    def until(member: Run, text: str, *words: str) -> None:
        poll(lambda: text in member(*words), f"{text} in the output of {words}", timeout=240, pause=2)

    def rotate(key: str, *, votes: int) -> None:
        result = json.loads(insurer("keys", "rotate", "--key", key, "--json"))
        assert len(result["open"]) == votes, result
        for decision in result["open"]:
            until(bank, decision["id"], "votes")
            bank("votes", "approve", decision["id"])
            result = json.loads(insurer("keys", "rotate", "--key", key, "--json"))
        assert result["complete"], result

    bank("validators", "add", "insurer")
    contract = bank("console", "--exec", "storage.deploy(7, ['insurer']).address").strip()
    read = ("console", "--exec", f"eth.getCode({contract}) != '0x' && 'value ' + storage.at({contract}).get()")
    until(insurer, "value 7", *read)

    rotate("tm", votes=1)
    rotate("validator", votes=1)
    rotate("node", votes=0)
    restart()

    options = "{from: eth.accounts[0], gas: 100000, privateFor: ['insurer']}"
    until(bank, "sent 0x", "console", "--exec", f"'sent ' + storage.at({contract}).set(8, {options})")
    until(insurer, "value 8", *read)
    for member in (bank, insurer):
        (node,) = json.loads(member("keys", "list", "--json"))["nodes"].values()
        assert ({key["sealed"] for key in node["keys"]}, node["stores_in_clear"]) == ({True}, [])
