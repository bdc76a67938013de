"""The interface of transaction managers, the process that they have in common, and their list."""

from __future__ import annotations

import re
import signal
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol

from quorumkit.model.key_files import PAYLOADS_KEY
from quorumkit.util.reporting import one_line

if TYPE_CHECKING:
    from quorumkit.engines.process_spec import ProcessSpec
    from quorumkit.model.network import Network, Node
    from quorumkit.model.spec_sections import TransactionManagerSpec
    from quorumkit.util.addresses import Endpoint


TM_SOCKET = Path("tm/tm.ipc")
"""Unix socket for the client's HTTP requests, by path below the node's directory."""

TM_PROCESS = "tm"
"""Name of the transaction manager among a node's processes."""

_STOP_TIMEOUT = 15.0  # seconds

_FAILURE = re.compile(r"(?:^Error:|\bERROR\b|^Exception\b.*?:|^Caused by:)\s*(\S.*)")
"""Start of a log line that has the reason for an exit, in Quorumkit's own transaction manager and in Tessera."""


def tm_url(endpoint: Endpoint) -> str:
    """Returns the URL for requests from other transaction managers."""
    return f"http://{endpoint}/"


class Manager(Protocol):
    """A transaction manager program. Paths in commands and files are relative to the node's directory, which is the
    working directory. All transaction managers use Constellation's key files, `tm/tm.key` and `tm/tm.pub`, and answer
    `GET /upcheck`."""

    kind: str
    config: str
    """Path of the configuration file. As it is on the command line, it also identifies a node's transaction manager
    among other processes."""
    ready_timeout: float
    """Time limit for the first answer, in seconds."""
    recover: Path | None
    """File below the node's directory that makes the transaction manager fetch all its payloads from the others again.
    It deletes the file when it has them, and the client must not start before that. None if the program cannot do
    this."""

    def find(self, *, override: Path | None) -> Path | None:
        """Returns the program to run: `override`, or else the installed program; None if Quorumkit itself is the
        program.

        Raises:
            EngineError: the program is missing, or cannot be run.
        """
        ...

    def check_place(self, directory: Path) -> None:
        """Checks that the program can run in that node directory.

        Raises:
            NodeError: it cannot.
        """
        ...

    def files(self, network: Network, node: Node) -> dict[str, bytes]:
        """Returns the configuration, by path below the node's directory. Pure, and without secrets."""
        ...

    def keep(self, existing: bytes, rendered: bytes, *, source: Path) -> bytes:
        """Merges the configuration file `existing` with `rendered`: keeps the operator's additions in fields that
        Quorumkit does not set.

        Raises:
            UsageError: the existing file cannot be read.
        """
        ...

    def process(self, program: Path | None, *, apart: bool = False) -> ProcessSpec:
        """Returns the transaction manager's process, as a part of its node; `apart` if it runs in its own container."""
        ...

    def image(self, spec: TransactionManagerSpec) -> str | None:
        """Returns the image for running it in its own container; None if it runs in the node's container."""
        ...

    def container(self) -> dict[str, Any]:
        """Returns additional fields for its Compose service. The working directory is the node's."""
        ...


def manager_process(
    argv: list[str],
    *,
    ready_timeout: float,
    apart: bool,
    environment: dict[str, str] | None = None,
    probed: bool = False,
) -> ProcessSpec:
    """Returns the process of any transaction manager. It starts before the client, which needs it from the start. It
    restarts without the client, which tolerates a short interruption. On SIGHUP it reads its files again, or exits and
    is restarted. If it is `probed`, it is also restarted when it hangs."""
    from quorumkit.engines.process_spec import (
        HttpReadinessProbe,
        KeyFile,
        LivenessProbe,
        ProcessSpec,
    )  # only needed to run nodes

    return ProcessSpec(
        name=TM_PROCESS,
        title="transaction manager",
        argv=tuple(argv),
        environment=environment or {},
        keys=(KeyFile("tm/*.key"), KeyFile(str(PAYLOADS_KEY))),
        ready=HttpReadinessProbe(TM_SOCKET, word="up!"),
        ready_timeout=ready_timeout,
        liveness=LivenessProbe(TM_SOCKET, "upcheck", is_http=True) if probed else None,
        restarts_alone=True,
        is_external=apart,
        stop_timeout=_STOP_TIMEOUT,
        reload=signal.SIGHUP,
        log_prefix="tm: ",
        exit_reason=_exit_reason,
        # A socket left by a killed process would prevent Tessera from listening.
        unlink_first=(TM_SOCKET,),
    )


def _exit_reason(line: str) -> str | None:
    found = _FAILURE.search(line)
    return one_line(found[1]) if found else None


# The list of transaction managers.


_MANAGERS = ("quorumkit.tm.adapter:Builtin", "quorumkit.engines.goquorum.tessera:Tessera")
"""Classes, imported when needed. The first is a separate program, on which this package does not depend."""


def managers() -> list[Manager]:
    """Returns all transaction managers."""
    found = []
    for each in _MANAGERS:
        module, _, name = each.partition(":")
        found.append(getattr(import_module(module), name)())
    return found


def manager_of(kind: str) -> Manager:
    """Returns the transaction manager of that kind. The spec has validated `kind`."""
    return next(manager for manager in managers() if manager.kind == kind)
