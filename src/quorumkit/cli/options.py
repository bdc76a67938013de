"""Options and arguments that several commands share."""

from __future__ import annotations

import copy
import functools
import math
import os
import re
import sys
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
from click.core import ParameterSource

from quorumkit.cli.output import ProgressLine, is_terminal, warn
from quorumkit.cli.own_keys import own_keys_options, pop_own_keys
from quorumkit.cli.reader import work_in
from quorumkit.errors import SpecError, UsageError
from quorumkit.model.advice import FOR_OTHERS
from quorumkit.model.directory import NetworkDirectory, default_directory, only_network_below
from quorumkit.model.engine import all_engine_profiles, consensus_kinds, engine_profile, kinds
from quorumkit.model.node_directory import NODE_VARIABLE, NodeDirectory, directory_at
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_file import empty_manager_problem
from quorumkit.model.values import chain_id_taken, chain_id_too_large, parse_duration, parse_integer, parse_wei
from quorumkit.util.text import read_path_variable, read_stdin, read_text

if TYPE_CHECKING:
    from quorumkit.platforms.nodes import OpenNetwork


class _Directory(click.ParamType):  # type: ignore[type-arg]
    name = "dir"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> NetworkDirectory:
        return value if isinstance(value, NetworkDirectory) else directory_at(Path(value).expanduser())


class _WholeNumber(click.ParamType):  # type: ignore[type-arg]
    """An integer in any form that the spec accepts, such as `0x539` or `1e6`."""

    name = "integer"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        number = parse_integer(value)
        try:
            return number if isinstance(number, int) else int(value)
        except ValueError:
            self.fail(f"{value!r} is not a whole number", param, ctx)


class WholeRange(click.IntRange):
    """An integer within bounds, in any form that the spec accepts."""

    name = "integer"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        return super().convert(parse_integer(value), param, ctx)


class Seconds(click.FloatRange):
    """A number of seconds within bounds, or a duration with its unit, such as `500ms` or `2m`."""

    name = "duration"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        try:
            seconds = float(parse_duration(value))
        except ValueError:
            seconds = math.nan
        if math.isnan(seconds):
            self.fail(f"{value!r} is not a duration, such as 30, 500ms, 30s or 2m", param, ctx)
        return super().convert(seconds, param, ctx)


class WholeDuration(click.ParamType):  # type: ignore[type-arg]
    """A whole number of `unit` (`s` or `ms`) that `number` checks, or a duration with its own unit."""

    name = "duration"

    def __init__(self, unit: str, number: Any = None) -> None:
        self._unit = unit
        self._number = number or _WholeNumber()

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        converted = parse_duration(value, self._unit)
        if isinstance(converted, float):
            self.fail(f"{value!r} is not a multiple of 1 {self._unit}", param, ctx)
        return self._number.convert(converted, param, ctx)


class _Wei(click.ParamType):  # type: ignore[type-arg]
    """An amount of ether in any form that the spec accepts: `10 ether`, `5 gwei`, or a number of wei."""

    name = "amount"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        wei = parse_wei(value)
        if not isinstance(wei, int) or not 0 <= wei < 2**256:
            self.fail(
                f"{value!r} is not an amount of ether, such as '10 ether', '5 gwei' or a number of wei", param, ctx
            )
        return wei


WHOLE_NUMBER = _WholeNumber()
WEI = _Wei()


class ListByDefault(click.Group):
    """Runs `list` if no subcommand is named, also for a directory in the subcommand's place."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        args = with_dir_option(self, args)
        if not args or (args[0].startswith("-") and args[0] not in ctx.help_option_names):
            args = ["list", *args]
        return super().parse_args(ctx, args)


class DirectoryFirst(click.Group):
    """A command with subcommands, which takes a directory in the subcommand's place."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        return super().parse_args(ctx, with_dir_option(self, args))


def with_dir_option(group: click.Group, args: list[str]) -> list[str]:
    """Turns a first argument that is a directory, and no subcommand, into the option --dir."""
    is_directory = bool(args) and args[0] not in group.commands and os.path.isdir(args[0])  # noqa: PTH112 - any length
    return ["--dir", *args] if is_directory else args


class Renamed(click.Option):
    """An option whose last spelling is that of earlier releases. It keeps working, but is not shown."""

    def get_help_record(self, ctx: click.Context) -> tuple[str, str] | None:
        return click.Option.get_help_record(self._as_shown(), ctx)

    def get_error_hint(self, ctx: click.Context | None) -> str:
        return click.Option.get_error_hint(self._as_shown(), ctx)

    def _as_shown(self) -> click.Option:
        shown = copy.copy(self)
        shown.opts = self.opts[:-1]
        return shown


def directory_option(command: Callable[..., Any], *, argument: bool = False) -> Callable[..., Any]:
    """Adds the options --dir and --through, and with `argument` the argument DIR. Passes the directory that they name:
    a network's, a member's or a single node's."""

    @functools.wraps(command)
    def with_directory(*, dir_option: NetworkDirectory | None, node_directory: Path | None, **others: Any) -> Any:
        first, named = others.pop("directory", None), dir_option
        if first and named and first.path.absolute() != named.path.absolute():
            raise UsageError(f"two network directories: {first.path} and {named.path}", hint="name one")
        directory = _with_private_secrets(_chosen(first or named, node_directory))
        work_in(directory)
        return command(directory=directory, **others)

    about = "The same as DIR." if argument else "The directory of a network, of a member, or of a node."
    with_options = click.option(
        "-d", "--dir", "dir_option", type=_Directory(), help=f"{about}  [default: ., or mynet]"
    )(
        click.option(
            "--through",
            "node_directory",
            type=click.Path(path_type=Path, file_okay=False),
            help=f"Use only the node in this directory.  [default: ${NODE_VARIABLE}, which a node's container sets]",
        )(with_directory)
    )
    if argument:
        return click.argument("directory", metavar="[DIR]", type=_Directory(), required=False)(with_options)
    return with_options


directory_argument = functools.partial(directory_option, argument=True)


def nodes_option(command: Callable[..., Any], *, argument: bool = False) -> Callable[..., Any]:
    """Like `directory_option`, but opens the directory, and passes it as `nodes`."""

    @functools.wraps(command)
    def with_nodes(directory: NetworkDirectory, **others: Any) -> Any:
        from quorumkit.operations.network import load_network

        return command(nodes=load_network(directory), **others)

    return directory_option(with_nodes, argument=argument)


nodes_argument = functools.partial(nodes_option, argument=True)


def given_on_command_line(*parameters: str) -> str | None:
    """Returns the spelling of the first of these parameters that the current command line has; None if it has none.
    `directory` stands for all ways to name one."""
    context = click.get_current_context()
    names = {*parameters, *(("dir_option", "node_directory") if "directory" in parameters else ())}
    for parameter in context.command.params:
        if parameter.name in names and context.get_parameter_source(parameter.name) == ParameterSource.COMMANDLINE:
            return next((each for each in parameter.opts if each.startswith("--")), "DIR")
    return None


def refuse_unused(why: str, *parameters: str) -> None:
    """Refuses options of the current command that would have no effect. Options from the environment pass, as they may
    be meant for other commands.

    Raises:
        UsageError: the command line has one of them.
    """
    if shown := given_on_command_line(*parameters):
        raise UsageError(f"{shown} has no effect {why}", hint=f"leave {shown} out")


def _chosen(named: NetworkDirectory | None, node: Path | None) -> NetworkDirectory:
    """Returns the directory of a command. What the user names comes before the environment.

    Raises:
        UsageError: the node is not in the named directory, or is a whole network.
    """
    if named and node and not node.absolute().is_relative_to(named.path.absolute()):
        raise UsageError(f"two directories: {named.path} and --through {node}", hint="name one")
    if node := node or (None if named else read_path_variable(NODE_VARIABLE)):
        directory = NetworkDirectory(node)
        if directory.exists() and directory.read_spec().member is None:
            raise UsageError(f"{node}: a whole network, not one node", hint=f"use --dir {node}, or {node}/nodes/node1")
        return directory if directory.exists() else NodeDirectory(node)
    return named or directory_at(_default())


def _default() -> Path:
    """Returns the directory of a command that names none; see `FOR_OTHERS`."""
    path, words = default_directory(), click.get_current_context().command_path.partition(" ")[2]
    is_unset = not path.exists() and not read_path_variable("QUORUMKIT_NETWORK")
    return (only_network_below() if is_unset and words.startswith(FOR_OTHERS) else None) or path


def _with_private_secrets(directory: NetworkDirectory) -> NetworkDirectory:
    """Returns the directory, after making its secrets readable by their owner only."""
    try:
        if found := directory.close_to_others():
            names = ", ".join(str(path) for path in found)
            warn(f"every user of this machine could read the secrets in {names}; fixed: now only their owner can")
    except OSError as error:
        warn(f"every user of this machine can read the secrets in {error.filename}: {error.strerror}")
    return directory


cometbft_option = click.option(
    "--cometbft",
    multiple=True,
    metavar="VERSION|PATH",
    callback=lambda _context, _option, given: tuple(
        each if re.fullmatch(r"v?\d[^/]*", each) else str(Path(each).expanduser().absolute()) for each in given
    ),
    help="A patch release of CometBFT, which is built from its source, or a binary of one. Can be repeated.",
)
dry_run_option = click.option("--dry-run", is_flag=True, help="Only show what would be done, or why it is refused.")
json_option = click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")


def _check_report_directory(ctx: click.Context, param: click.Parameter, value: Path | None) -> Path | None:
    """Checks the report's directory before the command starts, which may run for long."""
    if value and not value.absolute().parent.is_dir():
        raise UsageError(f"--html {value}: there is no such directory", hint=f"mkdir -p {value.parent}")
    return value


html_option = click.option(
    "--html",
    type=click.Path(dir_okay=False, path_type=Path),
    metavar="FILE",
    callback=_check_report_directory,
    help="Also write the report as a self-contained HTML page.",
)


def spec_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Adds the options that describe a new network. For an existing network they must match its spec. Options that set
    a field of the spec have its name, with `__` for dots."""
    command = own_keys_options(command)
    for option in reversed(
        [
            click.option(
                "-n",
                "--validators",
                "--nodes",
                "nodes__validators",
                cls=Renamed,
                type=WholeRange(1, 1000),
                metavar="N",
                help="How many validators.  [default: 5]",
            ),
            click.option(
                "--observers",
                "nodes__observers",
                type=WholeRange(0, 1000),
                metavar="M",
                help="How many observers: nodes that do not validate.  [default: 0]",
            ),
            click.option("--chain-id", type=WHOLE_NUMBER, metavar="ID", help="Chain id.  [default: 1337]"),
            click.option(
                "--free-gas",
                "genesis__free_gas",
                is_flag=True,
                default=None,
                help=f"Make gas free.  [default: on with bft; always on with {ALWAYS_FREE}]",
            ),
            click.option(
                "--fork",
                "genesis__fork",
                type=click.Choice(["osaka", "amsterdam"]),
                help="The rules that contracts follow from the first block on, with bft.  [default: osaka]",
            ),
            click.option(
                "--period",
                "consensus__period",
                type=WholeDuration("s"),
                metavar="SECONDS",
                help="Seconds between blocks.  [default: 1]",
            ),
            click.option("--name", metavar="NAME", help="Name of the network.  [default: the directory's]"),
            click.option(
                "--runtime",
                type=click.Choice(["process", "compose", "kubernetes"]),
                help="Where the nodes run.  [default: process]",
            ),
            click.option(
                "--exchange",
                "--no-shared-data",
                "identities",
                flag_value="exchanged",
                help="Each node creates its own keys; the nodes agree on the genesis over HTTP.",
            ),
            click.option(
                "--member",
                "member__name",
                metavar="NAME",
                help="Found a network that other organisations join by invitation; NAME is yours. Needs --host.",
            ),
            click.option(
                "--host",
                "member__host",
                metavar="HOST",
                help="With --member: the address or host name at which the other members reach this machine.",
            ),
            click.option(
                "--link-port",
                "member__link__port",
                type=WholeRange(1, 65535),
                metavar="PORT",
                help="With --member: one port with TLS for all traffic between members, in place of five.",
            ),
            click.option(
                "--engine",
                "engine__kind",
                type=ENGINE,
                help=f"The client that implements a node.  [default: {DEFAULT_ENGINE}]",
            ),
            click.option(
                "--consensus",
                "consensus__kind",
                type=CONSENSUS,
                help=f"The consensus protocol.  [default: {DEFAULT_CONSENSUS}]",
            ),
            click.option(
                "--accounts",
                type=WholeRange(0, 1000),
                metavar="N",
                help="How many developer accounts have ether, with keys that `quorumkit accounts` shows.  "
                "[default: 10; with --exchange or another runtime none]",
            ),
            click.option(
                "--balance",
                type=WEI,
                metavar="AMOUNT",
                help="Balance of each developer account.  [default: 10000 ether]",
            ),
            click.option(
                "--mnemonic",
                metavar="WORDS",
                help="Mnemonic of the developer accounts: the words, a file, - to be asked, or `test` for "
                "that of anvil and Hardhat.  [default: $QUORUMKIT_MNEMONIC, or a new one]",
            ),
            click.option(
                "--alloc",
                "genesis__alloc",
                type=click.Path(path_type=Path, exists=True, dir_okay=False),
                metavar="FILE",
                help="Accounts and contracts of the first block: a file from `quorumkit export state`, "
                "or another network's genesis.",
            ),
            click.option(
                "--first-block",
                "genesis__first_block",
                type=WHOLE_NUMBER,
                metavar="NUMBER",
                help="Number of the first new block.  [default: 1, or the next after an export of GoQuorum]",
            ),
            click.option(
                "--engine-binary",
                "binary",
                type=click.Path(path_type=Path),
                metavar="PATH",
                help="A client binary to use instead of building one.",
            ),
            click.option(
                "--api-keys",
                "rpc__api_keys",
                is_flag=True,
                default=None,
                help="Require an API key for JSON-RPC; see `quorumkit api-key`.",
            ),
            click.option(
                "--private",
                is_flag=True,
                default=None,
                help=f"Support private transactions.  [default: only with {PRIVATE_BY_DEFAULT}]",
            ),
            click.option(
                "--transaction-manager",
                "transaction_manager__kind",
                type=click.Choice(["builtin", "tessera"]),
                help="Stores private payloads; also switches private transactions on.  [default: builtin]",
            ),
            click.option(
                "--tm-binary",
                type=click.Path(path_type=Path),
                metavar="PATH",
                help="Tessera's bin/tessera, or a .jar of it.  [default: the tessera on PATH]",
            ),
        ]
    ):
        command = option(command)
    return command


def network_from_options(directory: NetworkDirectory, given: dict[str, Any]) -> OpenNetwork:
    """Opens the network that the values of `spec_options` describe. Writes only the mnemonic, `genesis.state`, the
    keys that a member brings, and the rest of a spec that the user has begun."""
    from quorumkit.migration.first_state import default_fields, keeps_chain_id, warnings_about, warnings_about_alloc
    from quorumkit.model.directory_lock import locked
    from quorumkit.model.network import node_names
    from quorumkit.model.spec_warnings import cautions, ignored_fields
    from quorumkit.operations.applications.developer_accounts import AccountOptions, add_developer_accounts
    from quorumkit.operations.exports.alloc import alloc_in, check_export, copy_state, is_export
    from quorumkit.operations.lifecycle.requested_spec import requested_spec
    from quorumkit.platforms.nodes import open_nodes
    from quorumkit.util.files import sha256_of

    if isinstance(directory, NodeDirectory):
        directory.read_spec()  # raises if there is no node, as no network is created here
    own_keys = pop_own_keys(given)
    programs = {name: given.pop(name) for name in ("binary", "tm_binary")}
    accounts = AccountOptions(given.pop("accounts"), given.pop("balance"), _mnemonic(given.pop("mnemonic")))
    fields: dict[str, Any] = {"transaction_manager": {} if given.pop("private") else None}
    fields |= {name.replace("__", "."): value for name, value in given.items()}
    alloc = fields["genesis.alloc"]
    state = alloc if alloc and is_export(alloc) else None
    if state:
        fields |= {"genesis.alloc": None, "genesis.state_sha256": sha256_of(state)}
        is_member, first = fields["member.name"] is not None, fields["genesis.first_block"]
        defaults = {} if directory.exists() else default_fields(state, is_member=is_member, first_block=first)
        fields |= {name: value for name, value in defaults.items() if fields.get(name) is None}
    elif alloc:
        fields["genesis.alloc"] = alloc_in(alloc)
    spec = requested_spec(directory, fields, **programs)
    _check_programs(spec, programs)
    is_new = not directory.is_made()
    _check_chain_id(spec.chain_id, is_new=is_new)
    if is_new and not (state and keeps_chain_id(state, spec)):
        _advise_on_chain_id(spec)
    empty_manager = empty_manager_problem(directory.spec) if directory.spec.exists() else None
    for problem in filter(None, [*spec.genesis.mistyped_accounts, *ignored_fields(spec), empty_manager]):
        if is_new:
            raise SpecError(problem)
        warn(problem)
    for caution in [*cautions(spec), *(warnings_about_alloc(spec) if alloc and is_new else ())]:
        warn(caution)
    if state:
        with ProgressLine(quiet=not is_terminal(sys.stderr)) as progress:
            check_export(state, spec.engine_profile, progress)
        for warning in warnings_about(state, spec) if is_new else ():
            warn(warning)
    if own_keys:
        own_keys.check_fit(spec)
        own_keys.install(directory.node(node_names(spec)[0]))
    if state:
        with locked(directory):
            copy_state(state, directory)
    return open_nodes(directory, add_developer_accounts(directory, spec, accounts), **programs)


def _check_programs(spec: NetworkSpec, programs: dict[str, Any]) -> None:
    """Refuses programs of this machine for nodes that run those of a given image."""
    if programs["binary"] and (spec.runtime == "kubernetes" or (spec.runtime == "compose" and spec.compose.image)):
        raise UsageError(
            "--engine-binary: the nodes run in containers of a given image",
            hint="put the client into an image: quorumkit image build --engine-binary PATH --tag IMAGE",
        )


def _check_chain_id(chain_id: int, *, is_new: bool) -> None:
    """Refuses a chain id that tools cannot use. For an existing network, which cannot change it, only warns."""
    if problem := chain_id_too_large(chain_id):
        if is_new:
            raise UsageError(problem, hint="use a smaller chain id: it can never be changed")
        warn(problem)


def _advise_on_chain_id(spec: NetworkSpec) -> None:
    """Warns of a chain id that other networks have too, for a network that can still choose another."""
    if danger := chain_id_taken(spec.chain_id):
        warn(danger)
    if spec.member is not None and spec.chain_id == type(spec).model_fields["chain_id"].default:
        warn(
            f"test networks have the chain id {spec.chain_id} too, so their transactions are valid on this ledger; it"
            " can never be changed, so found a real ledger with a --chain-id of its own"
        )


def _mnemonic(value: str | None) -> str | None:
    """Reads the mnemonic from the option's value: the words, a file, `-` or `test`."""
    from quorumkit.ethereum.mnemonics import WELL_KNOWN, checked_mnemonic

    if value is None:
        return None
    if value == "test":
        return WELL_KNOWN
    path = Path(value).expanduser()
    try:
        if value == "-":
            text = click.prompt("Mnemonic", hide_input=True) if is_terminal(sys.stdin) else read_stdin()
        elif len(value.split()) > 1 and not os.path.exists(path):  # noqa: PTH110  (it takes names of any length)
            text = value
        else:
            text = read_text(path)
        words = checked_mnemonic(text)
    except FileNotFoundError:
        raise UsageError(f"--mnemonic: no file {path}", hint="give the words in quotes, or a file") from None
    except ValueError as error:
        raise UsageError(f"--mnemonic: {error}") from None
    if text is value and words != WELL_KNOWN:
        warn(
            "other users of this machine can see the arguments of a command; `--mnemonic -` asks for the words instead"
        )
    return words


# Facts about the engines for help texts.


def _and(names: Iterable[str]) -> str:
    return " and ".join(names)


DEFAULT_ENGINE = kinds()[0]
ENGINE = click.Choice(kinds())
CONSENSUS = click.Choice(list(consensus_kinds()))
DEFAULT_CONSENSUS = ", ".join(f"{engine_profile(kind).consensus[0]} with {kind}" for kind in kinds())
PRIVATE_BY_DEFAULT = _and(
    dict.fromkeys(profile.kind for profile in all_engine_profiles() if "transaction_manager" in profile.spec_defaults)
)
ALWAYS_FREE = _and(dict.fromkeys(profile.kind for profile in all_engine_profiles() if profile.gas_is_always_free))
