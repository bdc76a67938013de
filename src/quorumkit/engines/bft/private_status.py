"""Publishes what the JSON-RPC server reports about the node's private state."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable, Iterator, Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from quorumkit.engines.base import ClientEvents
from quorumkit.errors import RpcError
from quorumkit.ethereum.rpc import IpcRpc, expecting
from quorumkit.model.node_status import (
    CATCHING_UP,
    COMPARISON_PROBLEM,
    NOT_COMPARED,
    NOT_FINAL,
    OTHER_PARTIES,
    PRIVATE_SYNCING,
    REFUSAL_REASON,
    STOPPED_CONTRACTS,
)
from quorumkit.model.problems import HELD_SECONDS, Problem

_PRIVATE_POLL = 2.0  # seconds
_RECOVERY_POLL = 0.25  # seconds
_MAX_LISTED = 5  # problems of one kind; a node may have a thousand groups
_AWAITS_PAYLOAD = "any party that has the payload supplies it when it runs. If none does, see `quorumkit votes`"
_AWAITS_STATE = "the parties of the change must be up together. If one never takes part, the others have to deny it"
_LOST = (
    "look for it in the parties' backups. If none has it, run `quorumkit node repair NODE private-state`, which drops "
    "its results, and then see `quorumkit votes`"
)
OPENING = "opening its private state"


async def publish_private_state(
    socket: Path, report: ClientEvents, aliases: Callable[[], Mapping[str, str]] = dict
) -> None:
    """Publishes the block up to which the node has run private transactions, and the private contracts that are stopped
    because a party has another state. `socket` is that of the JSON-RPC server, which may still be starting."""
    while True:
        with contextlib.suppress(RpcError):
            rpc = await IpcRpc.connect(socket, where="the JSON-RPC server")
            try:
                while True:
                    status = await rpc.call("quorumkit_privateStatus")
                    with expecting("quorumkit_privateStatus"):
                        is_current = _publish(status, report, aliases())
                    with contextlib.suppress(TimeoutError):
                        async with asyncio.timeout(_PRIVATE_POLL if is_current else _RECOVERY_POLL):
                            await rpc.closed()
            except RpcError:
                if not rpc.is_open:  # the server has ended, and the next one syncs first
                    report.publish(PRIVATE_SYNCING, OPENING)
            finally:
                await rpc.close()
        await asyncio.sleep(_RECOVERY_POLL)


def _publish(status: Mapping[str, Any], report: ClientEvents, aliases: Mapping[str, str]) -> bool:
    """Returns whether the node has run all its private transactions."""
    report.publish("private_block", int(status["block"]))
    report.publish("private_contracts", int(status["contracts"]))
    stopped = {each["contract"]: each for each in status["stopped"] or ()}
    report.publish(STOPPED_CONTRACTS, {name: each["block"] for name, each in stopped.items()})
    report.publish(OTHER_PARTIES, {name: each["party"] for name, each in stopped.items()})
    report.publish("private_problem", status.get("problem") or None)
    report.publish(REFUSAL_REASON, status.get("reason") or None)
    if "notFinal" in status:
        report.publish(NOT_FINAL, len(status["notFinal"] or ()))
    report.on_problems("private groups", group_problems(status, now=time.time()))
    is_current = _publish_recovery(status, report, aliases) and not status.get("syncing")
    report.publish(PRIVATE_SYNCING, _private_progress(status))
    return is_current


def group_problems(status: Mapping[str, Any], *, now: float) -> Iterator[Problem]:
    """Yields the problems in an answer to `quorumkit_privateStatus`."""
    held = [each for each in status.get("held") or () if now - each["since"] >= HELD_SECONDS]
    for each, text in zip(held, _first([each["text"] for each in held]), strict=False):
        yield Problem("group_held", text, _AWAITS_STATE if each.get("cause") == "state" else _AWAITS_PAYLOAD)
    for each in status.get("incidents") or ():
        command = f"`quorumkit private acknowledge {each['id'][2:14]}`"
        remedy = f"settle it with the other parties, then run {command}"
        if each["kind"] == "left_out":
            yield Problem("party_left_out", each["text"], remedy)
        elif each["kind"] == "clash":
            yield Problem("address_taken", each["text"], remedy)
        elif each["kind"] == "key_lost":
            advice = "restore a later backup, or have your applications read those blocks at another party"
            yield Problem("results_lost", each["text"], f"{advice}, and run {command}")
        elif each["kind"] == "lost":
            yield Problem("payload_lost", each["text"], f"{_LOST}. If it turns up, run {command}")
        else:
            yield Problem("results_rewritten", each["text"], remedy)
    disputes = status.get("disputes") or []
    for each, text in zip(disputes, _first([each["text"] for each in disputes]), strict=False):
        remedy = f"if they had denied this node, run `quorumkit private approve {each['change']}`"
        yield Problem("removal_disputed", text, f"{remedy}; otherwise deny them, and remove them")
    for text in _first(status.get("failing") or []):
        yield Problem("hand_over_fails", text, "the node keeps trying; see `quorumkit private list`")
    not_final = sorted(status.get("notFinal") or (), key=lambda each: not each["outdated"])
    for text in _first([each["text"] for each in not_final], 1):
        yield Problem("not_final", text, "see `quorumkit private list`")
    for each in status.get("lacking") or ():
        count, since = each["payloads"], datetime.fromtimestamp(each["since"], UTC)
        text = f"{each['name']} lacks {count:,} payload{'s' * (count != 1)} since {since:%Y-%m-%d %H:%M:%S} UTC"
        yield Problem("payloads_lacking", text, "it catches up by itself when it is back")


def _first(texts: list[str], limit: int = _MAX_LISTED) -> list[str]:
    if len(texts) <= limit:
        return texts
    return [*texts[: limit - 1], f"{texts[limit - 1]} (and {len(texts) - limit:,} more)"]


def _private_progress(status: Mapping[str, Any]) -> str | None:
    """Describes what a node does until it knows all its private contracts. The health port shows this text to others,
    so it names no contract and no party."""
    if not status.get("syncing"):
        return None
    if status["block"] < status["head"]:
        return f"running private transactions: block {status['block']:,} of {status['head']:,}"
    return "fetching private transactions from the other members"


def _publish_recovery(status: Mapping[str, Any], report: ClientEvents, aliases: Mapping[str, str]) -> bool:
    """Publishes whether the node may lack private transactions. Returns whether it has them all."""
    behind, not_compared = status.get("behind") or (), status.get("notCompared") or ()
    report.publish(CATCHING_UP, len(behind))
    report.publish(NOT_COMPARED, len(not_compared))
    labels = [aliases.get(name := each.get("name"), name) or each["party"] or "any member" for each in not_compared]
    names = ", ".join(labels)
    lacking = ", ".join(label for label, each in zip(labels, not_compared, strict=True) if each.get("mayLack"))
    effect = lacking and f"; contracts with {lacking} cannot be read, as this node may have missed their transactions"
    report.publish(COMPARISON_PROBLEM, f"{names} ({not_compared[0]['reason']}){effect}" if not_compared else None)
    return not behind and not not_compared
