"""`launch.json`: the options with which an operator ran `quorumkit node run`, so that commands can start it again."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING

from quorumkit.errors import CorruptFileError
from quorumkit.model.engine import named_ports
from quorumkit.model.node_directory import NODE_VARIABLE
from quorumkit.util.files import read_json, sync_file, to_json, write_if_changed
from quorumkit.util.text import read_path_variable

if TYPE_CHECKING:
    import psutil

LAUNCH_NAME = "launch.json"
COPIES = Path("launch")
"""Folder in a restored node's directory with the files that its options name."""

_FLAGS = ("exchange", "free-gas")
_FILES = ("spec", "join-secret-file", "hosts-file", "tls-cert", "tls-key", "tls-ca", "remote-key-file")
"""Options that name small files which the node needs to start."""
_PATHS = (*_FILES, "invitation-file", "engine-binary", "tm-binary", "logs", "gateway")
_VALUES = (
    *("peers", "peer-prefix", "peer-suffix", "first-index", "ordinal", "node-name", "host", "network-name"),
    *("nodes", "observers", "agreed-nodes", "engine", "cometbft", "consensus", "chain-id", "period"),
    *("exchange-bind", "p2p-bind", "p2p-port", "tm-bind", "rpc-bind", "rpc-url", "rpc-names"),
    *("health", "health-names", "remote", "admission", "founded"),
)


def variable_options() -> list[str]:
    """Returns the options of `node run` that an environment variable can set."""
    ports = (f"{name}-port" for name in named_ports())
    return [option for option in (*_FLAGS, *_PATHS, *_VALUES, *ports) if option not in ("logs", "gateway")]


def _variable(option: str) -> str:
    return "QUORUMKIT_" + option.upper().replace("-", "_")


def start_files(node: Path) -> dict[str, Path]:
    """Returns the files that a node is started with, by option: those of its noted options, or in its container those
    that the environment names, which a command there shares with the node program."""
    if launch := read_launch(node):
        return launch.files(node)
    if read_path_variable(NODE_VARIABLE) != node.absolute():
        return {}
    return {option: path for option in _FILES if (path := read_path_variable(_variable(option))) and path.is_file()}


@dataclass(frozen=True)
class Launch:
    """The options of one node's program."""

    options: Mapping[str, str]
    """Values by the options' names, without dashes in front. Relative paths are in the node's directory."""
    output: str | None = None
    """The file that the program's standard output was sent to."""

    @classmethod
    def of(cls, process: psutil.Process, node: Path) -> Launch:
        """Reads the options of a running node program from its environment and its command line."""
        environment, line, home = process.environ(), process.cmdline(), Path(process.cwd())
        variables = {option: _variable(option) for option in variable_options()}
        options = {option: value for option, name in variables.items() if (value := environment.get(name, "").strip())}
        for flag in _FLAGS:
            if options.get(flag, "").lower() in ("0", "false", "f", "no", "n", "off"):
                del options[flag]
        words = iter(line[next((at + 2 for at in range(len(line)) if line[at : at + 2] == ["node", "run"]), 0) :])
        for word in words:
            if word.startswith("--") and word != "--":
                option, has_value, value = word[2:].partition("=")
                options[option] = "1" if option in _FLAGS else value if has_value else next(words, "")
        options = {
            option: str(_within(node, home / value)) if option in _PATHS else value
            for option, value in options.items()
            if option not in ("state", "ready-descriptor")  # each start chooses them
        }
        output = None
        with contextlib.suppress(OSError):  # only Linux has /proc
            output = os.readlink(f"/proc/{process.pid}/fd/1")  # noqa: PTH115
        return cls(options, output if output and Path(output).is_file() else None)

    def write(self, node: Path) -> None:
        content = to_json({"format": 1, "options": self.options, "output": self.output})
        if write_if_changed(node / LAUNCH_NAME, content):
            sync_file(node / LAUNCH_NAME)  # nothing else has the options after a reboot

    def arguments(self, node: Path) -> list[str]:
        """Returns the options for a start in the background, which writes rotated logs."""
        options = {"logs": ".state/logs", **self.options}
        return [
            f"--{option}" if option in _FLAGS else f"--{option}={node / value if option in _PATHS else value}"
            for option, value in options.items()
        ]

    def log_file(self, node: Path) -> Path | None:
        """Returns the file with the node's log; None if the log goes to a terminal or a pipe."""
        if "logs" in self.options:
            return node / self.options["logs"] / f"{node.name}.log"
        return Path(self.output) if self.output else None

    def files(self, node: Path) -> dict[str, Path]:
        """Returns the files that the node needs to start, by option."""
        return {option: node / value for option, value in self.options.items() if option in _FILES}

    @property
    def client(self) -> str | None:
        """The path of the client; None for the one that Quorumkit installs."""
        return self.options.get("engine-binary")

    def with_client(self, binary: Path | None) -> Launch:
        """Returns these options with another client; None stands for the one that Quorumkit installs."""
        others = {option: value for option, value in self.options.items() if option != "engine-binary"}
        return replace(self, options=others | ({"engine-binary": str(binary.absolute())} if binary else {}))

    def with_cometbft(self, chosen: tuple[str, ...]) -> Launch:
        """Returns these options with another choice of CometBFT. Without an exchange, the node's record has it."""
        others = {option: value for option, value in self.options.items() if option != "cometbft"}
        return replace(
            self, options=others | ({"cometbft": ",".join(chosen)} if chosen and "exchange" in others else {})
        )

    def restored(self) -> Launch:
        """Returns these options for a node from a backup, which has its files in `COPIES`, and may be on a machine
        without the old client."""
        has_client = self.client and Path(self.client).is_file()
        options = {**(self if has_client else self.with_client(None)).options}
        options.pop("logs", None)
        return Launch(options | {option: str(COPIES / option) for option in options if option in _FILES})


def _within(node: Path, path: Path) -> Path:
    """Returns a path relative to the node's directory if it is in there, so that the directory can move."""
    return path.relative_to(node) if path.is_relative_to(node) else path


def read_launch(node: Path) -> Launch | None:
    """Reads the noted options; None if there are none.

    Raises:
        CorruptFileError: the file is damaged.
    """
    path, hint = node / LAUNCH_NAME, "remove it, and start the node with `node run`"
    try:
        value = read_json(path, what="list of options", hint=hint)
        return Launch({str(name): str(each) for name, each in value["options"].items()}, value["output"])
    except FileNotFoundError:
        return None
    except (LookupError, TypeError, AttributeError):
        raise CorruptFileError(f"{path}: not a list of options", hint=hint) from None
