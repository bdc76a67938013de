"""The gateway next to the nodes of this machine: HAProxy, which runs as long as the node program."""

from __future__ import annotations

import asyncio
import signal
from pathlib import Path

from quorumkit.engines.process_spec import ProcessSpec
from quorumkit.node.control import (
    HEALTH_PORT_VARIABLE,
)
from quorumkit.node.log import ErrorReporter, LogSink
from quorumkit.node.process import Process

_STOP_TIMEOUT = 5.0  # seconds


class Gateway:
    """The gateway's process. Its errors are only logged, as the nodes do not need it."""

    def __init__(self, configuration: Path, state: Path, health_port: int, log: LogSink) -> None:
        """haproxy runs in the directory `state`, by which later commands find it if it outlives the node program."""
        spec = ProcessSpec(
            "gateway",
            ("haproxy", "-W", "-db", "-f", str(configuration.absolute())),
            environment={HEALTH_PORT_VARIABLE: str(health_port)},
            restarts_alone=True,
            stop_timeout=_STOP_TIMEOUT,
            reload=signal.SIGUSR2,
        )
        self._process = Process(spec, state, log, ErrorReporter(log, lambda _: None))
        self._living = asyncio.create_task(self._process.live(), name="gateway")

    def reload(self) -> None:
        """Makes HAProxy read its configuration again. Open connections are kept."""
        self._process.reload()

    async def close(self) -> None:
        """Stops HAProxy and waits until it has ended."""
        self._process.stop()
        await asyncio.gather(self._living, return_exceptions=True)
