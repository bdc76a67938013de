"""Reports when the certificate of a node's JSON-RPC expires. The JSON-RPC server is asked, not the file: the server
keeps its last certificate if the file is damaged."""

from __future__ import annotations

import asyncio
import contextlib
import time

from quorumkit.engines.process_spec import TaskContext
from quorumkit.errors import RpcError
from quorumkit.ethereum.rpc import IpcRpc
from quorumkit.model.health import expiry_problem
from quorumkit.model.node_status import CERTIFICATE_EXPIRY, CERTIFICATE_PROBLEM

POLL_INTERVAL = 2.0
"""Seconds between two questions. The server reads its files again each second."""


async def watch_certificate(context: TaskContext) -> None:
    """Publishes the certificate's figures, and logs each change of the warning about its end. Runs until it is
    cancelled."""
    record, logged = context.record(), None
    context.ready()
    while True:
        with contextlib.suppress(RpcError):  # the server restarts
            async with await IpcRpc.connect(context.directory / record.engine_profile.ipc, where=record.name) as rpc:
                found = await rpc.call("quorumkit_certificate")
            context.publish(CERTIFICATE_EXPIRY, found["expires"])
            context.publish(CERTIFICATE_PROBLEM, found.get("problem"))
            warning = expiry_problem(found["expires"], now=time.time())
            if warning and warning != logged:
                context.log("WARN", str(warning))
            logged = warning
        await asyncio.sleep(POLL_INTERVAL)
