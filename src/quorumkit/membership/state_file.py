"""Passes `genesis.state` to a node that lacks it, as the file is too large for an invitation or a ConfigMap.

The genesis has the file's digest, so a node need not trust the member that sends it.
"""

from __future__ import annotations

import asyncio
import base64
import hashlib
import os
import shutil
from collections.abc import Iterable
from pathlib import Path
from typing import BinaryIO

from quorumkit.errors import NodeError, QuorumkitError
from quorumkit.membership.http_api import ExchangeClient
from quorumkit.membership.local_node import LocalNode
from quorumkit.membership.membership import Membership
from quorumkit.membership.messages import StateAnswer, StateRequest
from quorumkit.membership.timeouts import new_backoff
from quorumkit.model.genesis_state import GENESIS_MARKER, STATE_NAME
from quorumkit.node.prepare import state_file_of
from quorumkit.util.addresses import Endpoint
from quorumkit.util.files import PUBLIC_MODE, new_file, sha256_of
from quorumkit.util.reporting import Progress

PART_SIZE = 2**21  # bytes


def read_part(directory: Path, request: StateRequest) -> StateAnswer:
    """Returns a part of a node's file. The size is 0 if the node has none."""
    try:
        with state_file_of(directory).open("rb") as file:
            file.seek(request.offset)
            data = base64.b64encode(file.read(PART_SIZE)).decode()
            return StateAnswer(size=os.fstat(file.fileno()).st_size, data=data)
    except OSError:
        return StateAnswer(size=0, data="")


async def fetch_state(
    client: ExchangeClient, members: Iterable[Endpoint], digest: str, to: Path, progress: Progress
) -> None:
    """Writes the file with that SHA-256 digest, from the first of the members that sends it.

    Raises:
        NodeError: no member has sent it.
    """
    reasons = []
    for endpoint in dict.fromkeys(members):
        try:
            with new_file(to) as file:
                os.fchmod(file.fileno(), PUBLIC_MODE)  # containers read it as another user
                if await _download(client, endpoint, file, shutil.disk_usage(to.parent).free, progress) != digest:
                    raise NodeError("its file differs from the network's")
        except QuorumkitError as error:
            reasons.append(f"{endpoint}: {error.message}")
        else:
            return
    raise NodeError(f"no member has sent {STATE_NAME}" + (f" ({reasons[0]})" if reasons else ""))


async def _download(client: ExchangeClient, member: Endpoint, file: BinaryIO, free: int, progress: Progress) -> str:
    """Copies a member's file, and returns its digest."""
    digest = hashlib.sha256()
    while True:
        part = await client.state(member, StateRequest(offset=file.tell()))
        if not part.data:
            raise NodeError("it does not have the file")
        if part.size > free:
            raise NodeError(f"its file has {part.size} bytes, and this disk has only {free} free")
        digest.update(data := base64.b64decode(part.data))
        file.write(data)
        progress(f"fetching {STATE_NAME}", file.tell(), part.size)
        if file.tell() >= part.size:
            return digest.hexdigest()
        if len(data) < PART_SIZE:  # tiny parts would never end
            raise NodeError("its file is incomplete")


async def wait_for_state(local: LocalNode, membership: Membership) -> None:
    """Returns when a node that has yet to create its chain has the file: from a member, or from its operator."""
    digest, to, back_off = local.settings.spec.genesis.state_sha256, local.directory / STATE_NAME, new_backoff()
    if digest is None or (local.directory / GENESIS_MARKER).exists():
        return

    def progress(text: str, done: int | None = None, total: int | None = None) -> None:
        local.set_waiting(f"{text}: {done} of {total}")

    while True:
        others = (local.endpoint(each) for each in membership.current if each != local.ordinal)
        try:
            if not (present := state_file_of(local.directory)).is_file():
                await fetch_state(local.client, filter(None, others), digest, to, progress)
            elif await asyncio.to_thread(sha256_of, present) != digest:  # the operator may still be copying it
                raise NodeError(f"{present} does not have the digest in genesis.state_sha256")
        except NodeError as error:
            local.set_waiting(f"{error.message}: copy the network's file to {to}")
            await asyncio.sleep(back_off.next())
        else:
            return
