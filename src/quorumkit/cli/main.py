"""Entry point: finds the command, prints errors, sets the exit code."""

from __future__ import annotations

import atexit
import contextlib
import errno
import gc
import importlib
import os
import re
import signal
import sys
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import click

from quorumkit import __version__
from quorumkit.cli.output import print_error
from quorumkit.cli.reader import reader
from quorumkit.errors import QuorumkitError, UsageError
from quorumkit.util.text import trim_variables

_COMMANDS = {
    "init": ("network:init", "Create a network directory: spec, keys, genesis and every node's files. Starts nothing."),
    "up": ("network:up", "Start a network, and create it first if it does not exist."),
    "verify": (
        "checks:verify",
        "Verify that a network works: create a contract through node 1 and read it from every node.",
    ),
    "check": (
        "checks:check",
        "Check that a network is consistent: one chain, no lost transactions, all nodes connected.",
    ),
    "join": ("invitations:join", "Join a network of other organisations with an invitation."),
    "status": ("network:status", "Show every node: state, role, block, peers, RPC URL, process id."),
    "dashboard": (
        "access:dashboard",
        "Show a network in the browser: its nodes, decisions, transactions, private contracts and events, live.",
    ),
    "connect": ("access:connect", "Show how to connect your tools: URLs, chain id, a developer account with ether."),
    "load": ("load:load", "Load-test a network: send transactions, and measure throughput and latency."),
    "accounts": ("accounts:accounts", "Show the developer accounts: address, balance and derivation path."),
    "faucet": ("accounts:faucet", "Send ether to an account, and wait for the block."),
    "down": ("network:down", "Stop a network. Keeps the chain and keys; `quorumkit up` continues from there."),
    "destroy": ("network:destroy", "Stop a network and remove its directory: keys, chain, everything."),
    "logs": ("access:logs", "Show the log of a node's client, or of all nodes' clients if none is named."),
    "console": (
        "access:console",
        "Open the client's JavaScript console on a running node. Inside a node's container, NODE is that node.",
    ),
    "exec": ("access:exec_", "Run a command where a node runs: in its directory or container."),
    "node": ("nodes:node", "Stop, start, restart, repair, add, remove or replace nodes; run the node program."),
    "validators": ("members:validators", "Show the validators, and vote nodes in and out."),
    "votes": ("votes:votes", "Show the open decisions, and approve or decline them."),
    "members": (
        "members:members",
        "Show the members, deny or allow a node, or expel a member by vote.",
    ),
    "permissions": (
        "permissions:permissions",
        "Show and change which accounts may send transactions and deploy contracts. Consensus enforces this.",
    ),
    "rules": ("rules:rules", "Show the fork, the gas limit and the period for empty blocks, and change them by vote."),
    "keys": ("keys:keys", "Show the private keys of your nodes, and seal them with a key service."),
    "api-key": ("api_keys:api_key", "Add, list and remove the API keys of JSON-RPC."),
    "private": ("private:private", "Show private contracts, and add, remove or replace their parties."),
    "fault": (
        "faults:fault",
        "Inject faults into nodes: kill, pause or disconnect them, add packet loss or latency, and heal them.",
    ),
    "rehearse": (
        "faults:rehearse",
        "Rehearse failures: inject random faults under a light load, and check after each that nothing was lost.",
    ),
    "backup": ("backup:backup", "Back up a network to one encrypted file: keys, chain and settings."),
    "restore": ("backup:restore", "Restore a network from a backup to a new directory. Starts nothing."),
    "recover": ("recover:recover", "Continue a chain that has lost too many validators for good."),
    "upgrade": (
        "network:upgrade",
        "Upgrade the nodes' clients to another version or build, one node at a time.",
    ),
    "export": ("state:export", "Write the state of a network to a file: balances, code and storage of all accounts."),
    "diff": ("state:diff", "Compare two exported states, account by account."),
    "migrate": (
        "migrate:migrate",
        "Move a GoQuorum or Clique network to a new bft network, with its private contracts.",
    ),
    "history": ("history:history", "Give nodes the blocks, receipts and logs from before a migration."),
    "image": ("network:image", "Build the node image for containers."),
    "chart": ("deploy:chart", "Print the path of the Helm chart that comes with this Quorumkit."),
    "systemd": ("deploy:systemd", "Print a systemd unit that starts a network of processes at boot."),
    "tm": ("programs:tm", "The transaction manager, which stores and distributes private transactions."),
    "doctor": (
        "checks:doctor",
        "Check what this machine lacks, and whether a running network is ready for production.",
    ),
}
"""Module and summary of each command. A command's module is imported only when the command runs, so that commands
start fast and `--help` imports none of them."""

_SECTIONS = {
    "Everyday": "up status connect accounts faucet logs console dashboard down destroy",
    "Members and decisions": "join members validators votes permissions rules private",
    "Operate": "node api-key keys backup restore recover upgrade exec doctor",
    "Test": "verify check load fault rehearse",
    "Deploy and move": "init image chart systemd export diff migrate history tm",
}
"""The commands in the sections of `--help`. One that is not named here comes last."""


_SYNONYMS = {
    **dict.fromkeys(("start", "run", "launch"), "up"),
    **dict.fromkeys(("stop", "shutdown"), "down"),
    **dict.fromkeys(("create", "new"), "init"),
    **dict.fromkeys(("delete", "rm", "remove", "clean", "reset"), "destroy"),
    **dict.fromkeys(("ps", "ls", "list", "info", "nodes"), "status"),
    **{name: f"node {name}" for name in ("restart", "add", "replace")},
    **{name: f"fault {name}" for name in ("kill", "pause", "partition", "heal")},
    **{name: f"members {name}" for name in ("allow", "deny", "invite")},
    "attach": "console",
    "build": "image build",
    "explorer": "dashboard",
    "fund": "faucet",
    "help": "--help",
    "shell": "exec",
    "update": "upgrade",
    "version": "--version",
    "vote": "votes",
}
"""Commands by the names that other tools have for them, and subcommands by their own names."""

_NODE_COMMANDS = {"start": "start", "stop": "stop", "remove": "remove", "rm": "remove", "delete": "remove"}
"""Subcommands of `node`, for words that are followed by a node."""


def _suggest(word: str, arguments: list[str]) -> str | None:
    """Returns the command that the user probably meant."""
    import difflib

    near = difflib.get_close_matches(word.lower(), [*_COMMANDS, *_SYNONYMS], 1)
    if not near or near[0] in _COMMANDS:
        return near[0] if near else None
    if near[0] in _NODE_COMMANDS and arguments and re.fullmatch(r"(node)?\d+", arguments[0]):
        return f"node {_NODE_COMMANDS[near[0]]}"
    return _SYNONYMS[near[0]]


class _OutputClosedError(Exception):
    """The reader of stdout has gone, as with `| head`."""


@contextlib.contextmanager
def _translate_broken_pipe() -> Iterator[None]:
    """Hides a broken pipe from click, which would exit with 1 as if the command had failed."""
    try:
        yield
    except BrokenPipeError as error:
        raise _OutputClosedError from error


class _Commands(click.Group):
    def make_context(self, *arguments: Any, **more: Any) -> click.Context:
        with _translate_broken_pipe():
            return super().make_context(*arguments, **more)

    def invoke(self, ctx: click.Context) -> Any:
        as_json = _wants_json(ctx.args)
        try:
            with _translate_broken_pipe():
                return super().invoke(ctx)
        except (QuorumkitError, PermissionError) as error:
            shown = error if isinstance(error, QuorumkitError) else _explain(error)
            reader().prepare(shown, with_names=not as_json)  # programs know members by their nodes
            raise shown from error.__cause__

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(_COMMANDS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name not in _COMMANDS:
            return None
        module, _, name = _COMMANDS[cmd_name][0].partition(":")
        command: click.Command = getattr(importlib.import_module(f"quorumkit.cli.{module}"), name)
        for inner in command.commands.values() if isinstance(command, click.Group) else ():
            inner.short_help = " ".join(str(inner.help).partition("\n\n")[0].split())  # click would cut it off
        return command

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        sections = {title: [name for name in names.split() if name in _COMMANDS] for title, names in _SECTIONS.items()}
        [*sections.values()][-1] += [name for name in _COMMANDS if all(name not in each for each in sections.values())]
        width = max(map(len, _COMMANDS))
        for title, names in sections.items():
            with formatter.section(title):
                formatter.write_dl([(name.ljust(width), _COMMANDS[name][1]) for name in names])

    def resolve_command(self, ctx: click.Context, args: list[str]) -> Any:
        if args and args[0] not in _COMMANDS and not args[0].startswith("-"):
            meant = _suggest(args[0], args[1:])
            hint = f"did you mean {meant!r}? " if meant else ""
            ctx.fail(f"no command {args[0]!r}; {hint}`quorumkit --help` lists them")
        return super().resolve_command(ctx, args)


@click.group(cls=_Commands, context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 110})
@click.version_option(__version__, message="quorumkit %(version)s")
def cli() -> None:
    """Permissioned Ethereum networks of N nodes, built and kept running.

    \b
    quorumkit up -n 5 --verify     create, start and verify five nodes in ./mynet
    quorumkit status               show the nodes
    quorumkit down                 stop the network; `up` continues from there

    Name another network, or your own node, with -d DIR. Commands that take no other argument also take DIR alone.
    """
    trim_variables()


def main() -> None:
    """Runs the command line. Exit codes: 0 done, 1 failed, 2 misuse, 130 interrupted."""
    sys.unraisablehook = _interrupt_again
    gc.set_threshold(20_000)  # with the default of 700 objects, collections take a tenth of the start
    atexit.register(gc.freeze)  # skips Python's last garbage collection, which goes through all imported modules
    sys.exit(run(sys.argv[1:]))


def _interrupt_again(ignored: sys.UnraisableHookArgs) -> None:
    """Raises SIGINT again after half a second, if Python dropped a Ctrl-C because it arrived during an object's
    `__del__`. Raised directly, the exception would be dropped here too. Prints other errors, except that of an event
    loop whose creation Ctrl-C interrupted."""
    if isinstance(ignored.exc_value, KeyboardInterrupt):
        again = threading.Timer(0.5, os.kill, (os.getpid(), signal.SIGINT))
        again.daemon = True
        again.start()
    # Python 3.14 names the function in the message, and no longer passes it.
    elif "BaseEventLoop.__del__" not in f"{getattr(ignored.object, '__qualname__', '')} {ignored.err_msg}":
        sys.__unraisablehook__(ignored)


def run(arguments: list[str]) -> int:
    """Runs one command and returns its exit code: 141 if the reader of stdout has gone, as shells report SIGPIPE."""
    try:
        with _translate_broken_pipe():
            return _run(arguments)
    except _OutputClosedError:
        _discard_unwritten_output()
        return 128 + signal.SIGPIPE


def _wants_json(arguments: list[str]) -> bool:
    """Arguments after -- belong to another program."""
    return "--json" in arguments[: arguments.index("--") if "--" in arguments else None]


def _run(arguments: list[str]) -> int:
    as_json = _wants_json(arguments)
    try:
        code = cli.main(arguments, prog_name="quorumkit", standalone_mode=False)
    except QuorumkitError as error:
        print_error(error, as_json=as_json)
        return error.exit_code
    except click.exceptions.NoArgsIsHelpError as error:
        error.show()
        return 2
    except click.ClickException as error:
        print_error(_as_usage_error(error), as_json=as_json)
        return 2
    except (KeyboardInterrupt, click.Abort):
        click.echo("interrupted", err=True)
        return 128 + signal.SIGINT
    except OSError as error:
        print_error(_explain(error), as_json=as_json)
        return 1
    return code if isinstance(code, int) else 0


def _discard_unwritten_output() -> None:
    """Discards unwritten output: Python would try to write it again at exit, and print an error."""
    for stream in (sys.stdout, sys.stderr):
        try:
            if stream is not None:
                stream.flush()
        except BrokenPipeError:
            devnull = os.open(os.devnull, os.O_WRONLY)
            os.dup2(devnull, stream.fileno())
            os.close(devnull)


def _as_usage_error(error: click.ClickException) -> UsageError:
    message = error.format_message()
    context = getattr(error, "ctx", None)
    return UsageError(message[:1].lower() + message[1:], hint=f"{context.command_path} --help" if context else None)


def _is_in_cache(name: object) -> bool:
    """Whether a file that cannot be written is the cache, a file in it, or one of its parent directories."""
    from quorumkit.util.files import cache_directory

    if not isinstance(name, str | os.PathLike):
        return False
    path, cache = Path(name).absolute(), cache_directory()
    return path.is_relative_to(cache) or cache.is_relative_to(path)


def _explain(error: OSError) -> QuorumkitError:
    """Explains errors of the operating system, such as a full disk or missing permissions."""
    from quorumkit.util.tls_errors import tls_failure
    from quorumkit.util.unix_sockets import NoSocketsError

    if reason := tls_failure(error):
        return QuorumkitError(f"TLS fails: {reason}")
    where = f"{error.filename}: " if error.filename else ""
    if isinstance(error, NoSocketsError):
        return QuorumkitError(f"{where}{error.strerror}", hint=error.hint)
    if error.errno in (errno.ENOSPC, errno.EDQUOT):
        return QuorumkitError(
            f"{where}no space left on the disk",
            hint="free some space and run the same command again: it continues",
        )
    if error.errno in (errno.EACCES, errno.EPERM, errno.EROFS) and _is_in_cache(error.filename):
        return QuorumkitError(
            f"{where}{error.strerror}",
            hint="set QUORUMKIT_CACHE to a writable directory: clients are built and cached there",
        )
    if error.errno in (errno.EACCES, errno.EPERM, errno.EROFS):
        return QuorumkitError(f"{where}{error.strerror}", hint="use a directory that you can write to")
    return QuorumkitError(f"{where}{error.strerror or error}")
