"""Keeps the old machine of a member that has moved from taking the member's place.

Both machines have the same keys. The address that was signed last is the member's, as long as a node answers there.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import NoReturn

from quorumkit.membership.http_api import RefusedError, UnreachableError
from quorumkit.membership.local_node import LocalNode
from quorumkit.membership.messages import Document
from quorumkit.model.health import SECOND_COPY
from quorumkit.model.problems import Problem
from quorumkit.util.sealed_http import Refusal

_REMINDER = 30
"""Seconds between two requests to the working node, which then shows a warning."""


async def runs_elsewhere(local: LocalNode, later: Document) -> bool:
    """Returns whether another node program answers at the address in a later document of this node."""
    try:
        answer = await local.pull(local.ordinal, "members", at=later.exchange)
        sender = local.verified(answer.sender, later.host).document
    except RefusedError as error:
        return error.authentic and error.code == "replaced"  # it has also changed its keys
    except (UnreachableError, Refusal):
        return False
    return sender.enode_key == later.enode_key and sender.addresses != local.own.document.addresses


async def stand_aside(local: LocalNode, later: Document, stop_client: Callable[[str], None]) -> NoReturn:
    """Keeps this copy's client stopped until the node program ends. It does not take over when the other copy stops, as
    that may only be a restart."""
    problem = Problem(
        SECOND_COPY,
        f"the member has moved, and its node runs at {later.host}, so this copy does not start",
        "stop this copy, and delete its keys; to move back, stop the other one first, and restore its backup here",
    )
    local.roster.problems.set(SECOND_COPY, [problem])
    local.log("ERROR", str(problem))
    while True:
        for _ in range(_REMINDER):  # the client may have been about to start
            stop_client(problem.text)
            local.set_waiting("another copy of this node runs")
            await asyncio.sleep(1)
        await runs_elsewhere(local, later)
