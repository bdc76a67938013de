"""The commands that work for any operator, with what each prints for a whole network, a member and a container."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from support.commands import Result

ACCOUNT = "0x70997970C51812dc3A010C7d01b50e0d17dc79C8"


@dataclass(frozen=True)
class Row:
    """A command. `{node}` stands for one of the operator's nodes, and `{folder}` for a place to write to."""

    command: str
    prints: str | None
    """None if other tests run the command where it works."""
    refused: tuple[str, ...] = ()
    """The kinds of directory that refuse it."""
    why: str = ""


SINGLE = ("member", "node", "pod")

TABLE = [
    Row("status", "running"),
    Row("check --timeout 120", "consistent"),
    Row("verify", "holds 42"),
    Row("logs {node} --lines 1000", "INFO", ("pod",), "writes its log to standard output"),
    Row("connect", "RPC URL"),
    Row("console {node} --exec 6*7", "42"),
    Row("validators list", "0x"),
    Row("members list", "{node}"),
    Row("votes", "no open decisions"),
    Row("node add --dry-run", "would be added", SINGLE, "invite"),
    Row("api-key list --node {node}", "no API keys"),
    Row(f"faucet {ACCOUNT} 1 wei", "block"),
    Row("export state --output {folder}/exported.state", "verified by its state root"),
    Row("systemd", "ExecStart=", ("pod",), "runs this node"),
    Row("upgrade --dry-run", "already run", ("pod",), "runs this node"),
    Row("rehearse --rounds 1", None, SINGLE, "needs all nodes"),
    Row("backup --output {folder}/node.backup", "node.backup"),
    Row("node restart {node}", "restarted"),
    Row("down", "stopped"),
    Row("up", "running"),
]


def check_commands(run: Callable[[list[str]], Result], kind: str, node: str, folder: str) -> None:
    """Runs all commands in their order. `run` adds what names the directory of that `kind`."""
    for row in TABLE:
        if row.prints is None and kind not in row.refused:
            continue
        result = run(row.command.format(node=node, folder=folder).split())
        code, text = (2, row.why) if kind in row.refused else (0, str(row.prints).format(node=node))
        assert result.code == code, f"{row.command}: {result.out}{result.err}"
        assert text in result.out + result.err, row.command
