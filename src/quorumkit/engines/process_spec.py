"""Describes the processes and tasks that make up a running node.

Engines and transaction managers return these descriptions, and the node program runs them. A part is a process, or a
task in the node program itself. Pure.
"""

from __future__ import annotations

import re
import signal
from collections.abc import Callable, Coroutine, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol, TypeVar

if TYPE_CHECKING:
    from quorumkit.model.node_record import NodeRecord


STOP_TIMEOUT = 60.0
"""Default time for a process to write its state before SIGKILL, in seconds."""

GROUP_STOP_TIMEOUT = 65.0
"""Time limit for stopping all parts of a node, in seconds. Everything that waits for a node to stop has a longer
timeout: `platforms.node_program.CONTROL_TIMEOUT`, and the grace periods of containers and pods."""

MARK = "QUORUMKIT_PROCESS"
"""Environment variable with the process name, set for every process of a node. It identifies processes that outlived
their node program, together with their working directory."""


@dataclass(frozen=True)
class LogReadinessProbe:
    """Considers a process ready once it has logged a matching line."""

    matches: Callable[[str], bool]


@dataclass(frozen=True)
class HttpReadinessProbe:
    """Considers a process ready once an HTTP request on its unix socket returns status 200. The default is `GET
    /upcheck`, which all transaction managers support."""

    socket: Path
    """Path below the node's directory."""
    path: str = "/upcheck"
    word: str = ""
    """Text that the response must contain."""


@dataclass(frozen=True)
class LivenessProbe:
    """Checks that a process does not hang: a JSON-RPC method without parameters, which a working process answers at
    once with a result or an error. It is called repeatedly, so it must be cheap."""

    socket: Path
    """Path below the node's directory."""
    method: str
    is_http: bool = False
    """Whether the method is called over HTTP (`GET /METHOD`), as for CometBFT; otherwise as one JSON value per line, as
    for geth."""


@dataclass(frozen=True)
class RepeatedLine:
    """Log lines that appear with every other block and have no useful information."""

    pattern: re.Pattern[str]
    what: str
    """Description of the lines."""


@dataclass(frozen=True)
class KeyFile:
    """A key that a process reads. If it is sealed, the process gets a file in memory, whose path it is told in the flag
    or the variable. Quorumkit's own programs need neither (`model.key_files.read_key`)."""

    pattern: str
    """The key's usual files below the node's directory."""
    flag: str | None = None
    variable: str | None = None


@dataclass(frozen=True)
class ProcessSpec:
    """A process that runs in the node's directory until it is stopped. Paths in its command are relative to that
    directory."""

    name: str
    """Name within the node, such as the client's kind or `tm`; shown in the status."""
    argv: tuple[str, ...]
    title: str = ""
    """Name in messages, such as `transaction manager`; defaults to `name`."""
    stored_program: Callable[[Path], Path | None] = lambda directory: None
    """Returns a program to start in place of `argv[0]`, from files in the node's directory."""
    stored_arguments: Callable[[Path], Sequence[str]] = lambda directory: ()
    """Returns further arguments at each start, from files in the node's directory."""
    environment: Mapping[str, str] = field(default_factory=dict)
    """Variables to add to the node program's environment."""
    keys: tuple[KeyFile, ...] = ()
    """The only keys of a sealed node that the process gets."""
    after: tuple[str, ...] = ()
    """Names of the parts that must be ready before this process starts. It is stopped before them."""
    ready: LogReadinessProbe | HttpReadinessProbe | None = None
    """Readiness check; None if the process is ready as soon as it runs."""
    ready_timeout: float | None = None
    """Time limit for becoming ready, in seconds; None for no limit."""
    liveness: LivenessProbe | None = None
    """Liveness check: a process that fails it is killed. None for no check."""
    restarts_alone: bool = False
    """Whether only this process restarts after it exits; otherwise the node's whole group restarts."""
    is_external: bool = False
    """Whether something else runs the process, such as its own container. The node program then only waits for it."""
    stop: signal.Signals = signal.SIGTERM
    stop_timeout: float = STOP_TIMEOUT
    """Time for the process to write its state before SIGKILL, in seconds."""
    reload: signal.Signals | None = None
    """Signal that makes the process read its files again; None if it cannot, or need not."""
    log_prefix: str = ""
    """Prefix for the process's lines in the node's log."""
    exit_reason: Callable[[str], str | None] = lambda line: None
    """Returns the reason for the process's exit, if a line of its log has it."""
    is_hang_message: Callable[[str], bool] = lambda line: False
    """Returns whether a line of its log says that the process has permanently stopped working although it still runs.
    The process is then killed."""
    on_line: Callable[[Path, str], None] = lambda directory, line: None
    """Gets the node's directory and each line of the log."""
    noise: RepeatedLine | None = None
    unlink_first: tuple[Path, ...] = ()
    """Files below the node's directory that a killed process leaves behind, and that would prevent its next start."""
    serves_json_rpc: bool = False
    """Whether applications reach the node through this process, so that the node is not ready while it is down."""

    @property
    def words(self) -> str:
        """Name of the process in messages."""
        return self.title or self.name


class TaskContext(Protocol):
    """Services of the node program for its tasks."""

    @property
    def directory(self) -> Path:
        """The node's directory."""
        ...

    def log(self, level: str, text: str) -> None:
        """Writes a line to the node's log; the level is `INFO`, `WARN` or `ERROR`."""
        ...

    def ready(self) -> None:
        """Reports that the task is ready, so that parts which depend on it can start."""
        ...

    def record(self) -> NodeRecord:
        """Returns the node's current record. It changes when the node's files are written again."""
        ...

    def publish(self, name: str, value: Any) -> None:
        """Sets a value for the node's status and metrics (`NodeStatus.figures`)."""
        ...


@dataclass(frozen=True)
class TaskSpec:
    """A task that runs in the node program's event loop, as a part of the node."""

    name: str
    """Name within the node."""
    run: Callable[[TaskContext], Coroutine[Any, Any, None]]
    """Runs until it is cancelled. If it returns or raises, the node's whole group restarts. The message of a
    `QuorumkitError` is reported as the reason."""
    title: str = ""
    """Name in messages; defaults to `name`."""
    after: tuple[str, ...] = ()
    """Names of the parts that must be ready before this task starts. It is stopped before them."""
    ready_timeout: float | None = None
    """Time limit for becoming ready, in seconds; None for no limit."""
    stop_timeout: float = 10.0
    """Time for the task to end after it is cancelled, in seconds. After that it is abandoned."""

    @property
    def words(self) -> str:
        """Name of the task in messages."""
        return self.title or self.name


PartSpec = ProcessSpec | TaskSpec
_Part = TypeVar("_Part", ProcessSpec, TaskSpec, PartSpec)


def client_of(parts: Sequence[PartSpec]) -> ProcessSpec:
    """Returns the client, which is always the first part of a node."""
    client = parts[0]
    assert isinstance(client, ProcessSpec)
    return client


def in_order(specs: Sequence[_Part]) -> list[_Part]:
    """Sorts parts so that each follows the parts that it depends on. Otherwise keeps their order.

    Raises:
        ValueError: two parts have the same name, a dependency is missing, or dependencies form a cycle.
    """
    left = {spec.name: spec for spec in specs}
    if len(left) < len(specs):
        raise ValueError(f"two parts have the same name: {', '.join(spec.name for spec in specs)}")
    for spec in specs:
        if missing := [name for name in spec.after if name not in left]:
            raise ValueError(f"{spec.name} depends on {missing[0]}, which does not exist")
    ordered: list[_Part] = []
    while left:
        startable = next((spec for spec in left.values() if left.keys().isdisjoint(spec.after)), None)
        if startable is None:
            raise ValueError(f"parts depend on each other: {', '.join(left)}")
        ordered.append(left.pop(startable.name))
    return ordered


def stop_share(left: float, timeout: float, others: Sequence[float]) -> float:
    """Returns the time for one part to stop, in seconds, given the time `left` for its group. A part gets its own
    `timeout` if the parts that stop later (`others`) can still have theirs; otherwise a proportional share, so that a
    part that hangs does not use up the time of the others.
    """
    total = timeout + sum(others)
    return max(0.0, min(timeout, left * timeout / total)) if total > 0 else 0.0
