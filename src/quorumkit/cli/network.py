"""Commands: init, up, down, status, destroy, upgrade, image."""

from __future__ import annotations

import asyncio
import signal
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from quorumkit.cli.display import (
    network_json,
    show_accounts,
    show_beside,
    show_member,
    show_next_step,
    show_nodes,
    show_started,
    show_statuses,
    show_verification,
    shown,
    statuses_json,
    summary,
)
from quorumkit.cli.options import (
    CONSENSUS,
    DEFAULT_CONSENSUS,
    DEFAULT_ENGINE,
    ENGINE,
    Seconds,
    cometbft_option,
    directory_argument,
    dry_run_option,
    json_option,
    network_from_options,
    refuse_unused,
    spec_options,
)
from quorumkit.cli.output import ProgressLine, is_terminal, print_done, print_json, print_line, warn
from quorumkit.cli.reader import work_in
from quorumkit.cli.votes import waiting_decisions, watch_with_decisions
from quorumkit.errors import KeyServiceError, UsageError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.node_directory import NodeDirectory
from quorumkit.model.spec_edits import with_last_runtime

if TYPE_CHECKING:
    from collections.abc import Sequence

    from quorumkit.model.node_status import NodeStatus
    from quorumkit.model.spec import NetworkSpec
    from quorumkit.operations.governance.voting import Decision
    from quorumkit.operations.lifecycle.restart import NeededRestart
    from quorumkit.operations.lifecycle.up import StartResult
    from quorumkit.operations.lifecycle.upgrade import UpgradeResult
    from quorumkit.platforms.nodes import OpenNetwork


def _without_v(_context: click.Context, _option: click.Parameter, version: str | None) -> str | None:
    """Takes a version as the clients' tags have it: `v1.17.12`."""
    return version and version.removeprefix("v")


@click.group()
def image() -> None:
    """Build the node image for containers.

    \b
    quorumkit image build
    """


@image.command()
@click.option(
    "-d",
    "--dir",
    "directory",
    type=click.Path(path_type=Path),
    help="Build the image that this network directory needs.  [default: ., or mynet, if it is a Compose project]",
)
@click.option("--tag", metavar="NAME", help="The image's name.  [default: quorumkit/node:VERSION-ENGINEVERSION]")
@click.option("--engine", type=ENGINE, help=f"The client to include.  [default: that of --dir, else {DEFAULT_ENGINE}]")
@click.option(
    "--consensus",
    type=CONSENSUS,
    help=f"The consensus kind to build for.  [default: that of --dir, else {DEFAULT_CONSENSUS}]",
)
@click.option(
    "--engine-binary",
    type=click.Path(path_type=Path),
    metavar="PATH",
    help="A client binary to use instead of building one.",
)
@click.option(
    "--engine-version",
    metavar="VERSION",
    callback=_without_v,
    help="A patch release of the client, which is built from its source.",
)
@cometbft_option
@click.option(
    "--base",
    metavar="IMAGE",
    help="A Debian 12 image to build in.  [default: that of the existing image, else debian:bookworm-slim]",
)
@click.option("--no-cache", "again", is_flag=True, help="Build it again even if nothing changed.")
@click.option("-q", "--quiet", is_flag=True, help="Print only the image's name, for scripts.")
@json_option
def build(
    *,
    directory: Path | None,
    tag: str | None,
    engine: str | None,
    consensus: str | None,
    engine_binary: Path | None,
    engine_version: str | None,
    cometbft: tuple[str, ...],
    base: str | None,
    again: bool,
    quiet: bool,
    as_json: bool,
) -> None:
    """Build the node image: the client and the node program on a minimal base.

    Needs Docker. The build downloads only the base image and Debian packages; everything else comes from this machine.

    \b
    quorumkit image build
    quorumkit image build --dir mynet
    quorumkit image build --base debian:12-slim --tag registry.example/quorumkit:1
    quorumkit image build --engine goquorum --engine-binary /path/to/geth
    """
    from quorumkit.operations.lifecycle.image import build_node_image, default_project

    if as_json:
        refuse_unused("with --json", "quiet")
    if not any([directory, tag, engine, consensus, engine_binary, engine_version, cometbft]):
        directory = default_project()
    with ProgressLine(quiet=as_json) as progress:
        built = build_node_image(
            progress,
            directory=directory,
            engine=engine,
            consensus=consensus,
            engine_binary=engine_binary,
            engine_version=engine_version,
            cometbft=cometbft,
            tag=tag,
            base=base,
            again=again,
        )
    if as_json:
        print_json(built.to_json())
    elif quiet:
        click.echo(built.chart_tag or built.tag)
    else:
        print_done(f"{built.tag}: {built.size / 1e6:.0f} MB, {built.id[:19]}")
        if built.also:
            print_line(f"also tagged {built.also}, the name in compose.yaml")
        if built.chart_tag not in (None, built.tag):
            print_line(f"also tagged {built.chart_tag}, the name in the Helm chart")


@image.command(hidden=True)
@click.option("--engine", type=ENGINE, required=True)
@click.option("--consensus", type=CONSENSUS, required=True)
@click.option("--name", required=True, help="The image's name, for messages.")
@click.option(
    "--engine-binary",
    type=click.Path(path_type=Path),
    envvar="QUORUMKIT_ENGINE_BINARY",
    required=True,
    help="The client in the image.",
)
def check(engine: str, consensus: str, name: str, engine_binary: Path) -> None:
    """Check that the client in this image can run a network. The Helm chart does so before an upgrade.

    \b
    quorumkit image check --engine geth --consensus clique --name quorumkit/node:2
    """
    from quorumkit.operations.lifecycle.image import check_client

    version = check_client(engine_binary, engine=engine, consensus=consensus, image=name)
    print_done(f"{name}: {engine} {version} runs {consensus}")


# `quorumkit destroy`.


@click.command()
@click.argument("path", metavar="DIR", type=click.Path(path_type=Path), required=False)
@click.option("-d", "--dir", "named", type=click.Path(path_type=Path), help="The same as DIR; there is no default.")
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@click.option("--linked", is_flag=True, help="Also remove the targets of links in the nodes' directories.")
@json_option
def destroy(path: Path | None, named: Path | None, as_json: bool, yes: bool, linked: bool) -> None:
    """Stop a network and remove its directory: keys, chain, everything.

    If a node's directory, or a file in it, is a link, its target is kept and printed, unless you give --linked or
    answer the second question with yes.

    \b
    quorumkit destroy mynet --yes
    """
    from quorumkit.operations.lifecycle.down import destroy_network, external_paths, load_for_stop
    from quorumkit.platforms.nodes import open_nodes

    directory = NetworkDirectory(_named_directory(path, named))
    work_in(directory)
    what = load_for_stop(directory)
    if what.problem and not as_json:
        warn(what.problem)
    places = external_paths(directory)
    if not yes:
        if as_json or not is_terminal(sys.stdin):
            raise UsageError("this permanently deletes all keys and the chain", hint="confirm with --yes")
        count = what.spec.nodes.total
        click.confirm(f"Permanently delete {directory.path} with the keys and the chain of {count} nodes?", abort=True)
        if places and not linked:
            for place in places:
                print_line(f"{place.link} is a link to {place.target}")
            linked = click.confirm("Delete the targets of these links as well?")
    agreed = places if linked else []
    with ProgressLine(quiet=as_json) as progress:
        left = asyncio.run(destroy_network(open_nodes(directory, what.spec), progress, linked=agreed))
    if as_json:
        more: dict[str, Any] = {"left": [str(place.target) for place in left]} if left else {}
        more |= {"warning": what.problem} if what.problem else {}
        print_json({"network": what.spec.name, "destroyed": True} | more)
        return
    print_done(f"{what.spec.name}: destroyed, {directory.path} is gone")
    for place in left:
        print_line(f"{place.target} was kept, because {place.link} was only a link to it; it may contain keys")


def _named_directory(path: Path | None, named: Path | None) -> Path:
    if (path is None) == (named is None):
        raise UsageError("which network?", hint="name it once: quorumkit destroy -d DIR")
    chosen = path or named
    assert chosen is not None
    return chosen


# `quorumkit down`.


@click.command()
@directory_argument
@json_option
def down(directory: NetworkDirectory, as_json: bool) -> None:
    """Stop a network. Keeps the chain and keys; `quorumkit up` continues from there.

    \b
    quorumkit down mynet
    """
    from quorumkit.operations.lifecycle.down import load_for_stop
    from quorumkit.platforms.nodes import open_nodes

    what = load_for_stop(directory)
    if what.problem and not as_json:
        warn(what.problem)
    with ProgressLine(quiet=as_json) as progress:
        ran = asyncio.run(open_nodes(directory, what.spec).platform.stop(None, progress))
    if as_json:
        more: dict[str, Any] = {"warning": what.problem} if what.problem else {}
        print_json({"network": what.spec.name, "stopped": ran} | more)
    else:
        print_done(f"{what.spec.name}: stopped" if ran else f"{what.spec.name}: was not running")


# `quorumkit init`.


@click.command()
@directory_argument
@spec_options
@json_option
def init(directory: NetworkDirectory, as_json: bool, **options: Any) -> None:
    """Create a network directory: spec, keys, genesis and every node's files. Starts nothing.

    In the directory of an existing network, adds missing files and leaves the rest unchanged. If the directory has
    only a part of a quorumkit.yaml, such as its section keys, the options are added to it.

    \b
    quorumkit init -n 5 mynet
    quorumkit init -n 4 --observers 2 --period 5 bank
    """
    from quorumkit.operations.lifecycle.create import write_before_start

    if isinstance(directory, NodeDirectory):
        raise UsageError(f"{directory.path}: the directory of a single node", hint="name a new directory as DIR")
    network = network_from_options(directory, options)
    spec = network.spec
    with ProgressLine(quiet=as_json) as progress:
        write_before_start(network, progress)
    is_planned = spec.identities == "generated"
    if as_json:
        nothing = {"network": spec.name, "directory": str(directory.path.absolute()), "nodes": []}
        print_json(network_json(directory, network.plan) if is_planned else nothing)
        return
    if is_planned:
        print_done(f"{summary(spec)}, in {directory.path}")
        show_nodes(network.plan)
    elif spec.member:
        print_done(f"{spec.name}: your node creates its keys when it starts; its settings are in {directory.spec}")
    else:
        print_done(
            f"{spec.name}: {spec.nodes.total} nodes, which create their own keys when they start, in {directory.path}"
        )
    show_accounts(directory, spec)
    show_next_step(directory, spec)


# `quorumkit status`.


@click.command()
@directory_argument
@click.option("-w", "--watch", is_flag=True, help="Show changes as they happen, until Ctrl-C.")
@json_option
def status(directory: NetworkDirectory, as_json: bool, watch: bool) -> None:
    """Show every node: state, role, block, peers, RPC URL, process id.

    \b
    quorumkit status
    quorumkit status mynet --watch
    quorumkit status --json
    """
    from quorumkit.operations.network import statuses_of
    from quorumkit.platforms.nodes import open_nodes

    network = open_nodes(directory, with_last_runtime(directory.state, directory.read_spec()))

    def show(statuses: Sequence[NodeStatus], waiting: Sequence[Decision]) -> None:
        show_statuses(network.spec, statuses, as_json=as_json, watched=watch, waiting=waiting)

    if watch:
        try:
            asyncio.run(watch_with_decisions(network, show))
        except KeyboardInterrupt:  # the normal end; the exit code still reports the signal
            raise click.exceptions.Exit(128 + signal.SIGINT) from None
    else:
        statuses = asyncio.run(statuses_of(network))
        show(statuses, asyncio.run(waiting_decisions(network, statuses)))


# `quorumkit up`.


@click.command()
@directory_argument
@spec_options
@click.option("--verify", is_flag=True, help="Verify the network afterwards, as `quorumkit verify` does.")
@click.option("--timeout", type=Seconds(min=1), metavar="SECONDS", help="How long to wait for all nodes.")
@click.option(
    "--restart",
    is_flag=True,
    help="Restart nodes to apply changes of quorumkit.yaml, one at a time if possible.",
)
@json_option
def up(
    directory: NetworkDirectory, as_json: bool, verify: bool, timeout: float | None, restart: bool, **options: Any
) -> None:
    """Start a network, and create it first if it does not exist.

    Returns when every node is connected to all its peers and blocks advance. Fails if a validator cannot sign.
    Safe to repeat on a running network.

    \b
    quorumkit up -n 5 --verify
    quorumkit up mynet --json
    """
    from quorumkit.operations.lifecycle.restart import restart_in_turn
    from quorumkit.operations.lifecycle.up import start_network
    from quorumkit.operations.lifecycle.url_changes import describe_moves

    if isinstance(directory, NodeDirectory):
        from quorumkit.platforms.single_node import regain_record

        asyncio.run(regain_record(directory))
    network = network_from_options(directory, options)
    spec = network.spec
    with ProgressLine(quiet=as_json) as progress:
        # With --restart, nodes are verified once they have the current settings.
        started = start_network(
            network, progress, verify=verify and not restart, timeout=timeout, notify=warn, restarts=restart
        )
        if verify and restart and not started.restart:
            started = start_network(network, progress, verify=True, timeout=timeout)
    needed = started.restart
    if needed and (restart or _confirm_restart(needed, as_json=as_json)):
        restart = True
        _check_before_restart(network, needed)
        with ProgressLine(quiet=as_json) as progress:
            if needed.at_once:
                asyncio.run(network.platform.stop(None, progress))
            elif asyncio.run(restart_in_turn(network, needed.nodes, progress, timeout)) and not as_json:
                warn("blocks paused during the restart, as the other validators are too few")
            started = start_network(network, progress, verify=verify, timeout=timeout)
    verification = started.verification
    _check_signing(network, started)
    if as_json:
        more: dict[str, Any] = {"moved": [move.to_json() for move in started.moved]} if started.moved else {}
        more |= {"changed": started.changed} if started.changed else {}
        more |= {"restart": needed.to_json(done=restart)} if needed else {}
        more |= {"verify": verification.to_json()} if verification else {}
        print_json(statuses_json(spec, started.statuses) | more)
    else:
        print_done(f"{summary(spec, started.statuses)}: running")
        if needed:
            print_line(f"restarted: {', '.join(needed.nodes)}" if restart else f"{needed}: quorumkit up --restart")
        for line in [*started.changed, *describe_moves(started.moved)]:
            print_line(line)
        show_started(started.statuses)
        show_beside(spec)
        show_member(directory, spec)
        show_accounts(directory, spec)
        print_line("connect your tools: quorumkit connect")
        if verification:
            show_verification(verification)
    if verification and not verification.ok:
        raise click.exceptions.Exit(1)


def _check_before_restart(network: OpenNetwork, needed: NeededRestart) -> None:
    """Raises an error if the nodes would not work after the restart."""
    from quorumkit.operations.lifecycle.link import check_restart
    from quorumkit.operations.lifecycle.restart import check_certificates
    from quorumkit.operations.lifecycle.signing import check_own_credentials

    check_certificates(network.directory, network.spec, needed.nodes)
    if network.spec.member:
        asyncio.run(check_restart(network))
    if needed.at_once:  # otherwise the node program goes on, with its credentials
        asyncio.run(check_own_credentials(network))


def _check_signing(network: OpenNetwork, started: StartResult) -> None:
    """Raises the errors of `check_signing`, after the notes that no later run would repeat."""
    from quorumkit.operations.lifecycle.signing import check_signing
    from quorumkit.operations.lifecycle.url_changes import describe_moves

    try:
        asyncio.run(check_signing(network))
    except KeyServiceError:
        for line in [*started.changed, *describe_moves(started.moved)]:
            warn(line)
        raise


def _confirm_restart(needed: NeededRestart, *, as_json: bool) -> bool:
    """Asks whether to restart the nodes now, on a terminal only: scripts use `--restart`."""
    if as_json or not (is_terminal(sys.stdin) and is_terminal(sys.stderr)):
        return False
    how = "all at once, so blocks pause" if needed.at_once else "one at a time"
    return click.confirm(f"{needed}. Restart now ({how})?", default=False, err=True)


# `quorumkit upgrade`.


@click.command()
@directory_argument
@click.option(
    "--engine-version",
    "version",
    metavar="VERSION",
    callback=_without_v,
    help="The client's version.  [default: the version that this Quorumkit installs]",
)
@click.option(
    "--engine-binary",
    "binary",
    type=click.Path(path_type=Path),
    metavar="PATH",
    help="The client binary to run from now on.",
)
@cometbft_option
@click.option("--image", metavar="IMAGE", help="The image to run from now on, for nodes in containers.")
@click.option(
    "--timeout",
    type=Seconds(min=1),
    metavar="SECONDS",
    help="How long each node may take to be in sync again.  [default: 180]",
)
@dry_run_option
@json_option
def upgrade(
    directory: NetworkDirectory,
    version: str | None,
    binary: Path | None,
    cometbft: tuple[str, ...],
    image: str | None,
    timeout: float | None,
    dry_run: bool,
    as_json: bool,
) -> None:
    """Upgrade the nodes' clients to another version or build, one node at a time.

    Blocks continue meanwhile. Nodes are upgraded from the last to the first, each only when the others are in sync. If
    a node does not start, its previous client is restored and the command stops. After an interruption, run the command
    again to continue.

    Without options the nodes get the client version of this Quorumkit, or the one that you set as engine.version or
    engine.binary in quorumkit.yaml.

    \b
    quorumkit upgrade
    quorumkit upgrade --engine-version 1.17.13 --cometbft 0.40.2
    quorumkit upgrade --engine-binary ./geth --dry-run
    """
    from quorumkit.operations.lifecycle.upgrade import RequestedClient, upgrade_network

    with ProgressLine(quiet=as_json) as progress:
        upgraded = upgrade_network(
            directory, RequestedClient(version, binary, image, cometbft), progress, timeout=timeout, dry_run=dry_run
        )
    if as_json:
        print_json(upgraded.to_json())
    else:
        (print_line if dry_run else print_done)(_outcome(upgraded, directory.read_spec(), dry_run=dry_run))
        for note in upgraded.notes:
            print_line(note)


def _outcome(upgraded: UpgradeResult, spec: NetworkSpec, *, dry_run: bool) -> str:
    name, client, nodes = upgraded.network, upgraded.client, upgraded.nodes
    if upgraded.cometbft:
        client += f" and CometBFT {upgraded.cometbft}"
    if not upgraded.running:
        return f"{name}: {'would run' if dry_run else 'will run'} {client} from the next start"
    if not nodes:
        finished = "; the interrupted upgrade is complete" if upgraded.resumed and not dry_run else ""
        return f"{name}: all nodes already run {client}{finished}"
    if dry_run:
        present = [f"  {shown(spec, [node])}, now {before}" for node, before in nodes.items()]
        return "\n".join([f"{name}: would upgrade to {client}, one node after the other:", *present])
    restarted = "each of them" if len(nodes) > 1 else "it"
    blocks = f"no blocks were made while {restarted} restarted" if upgraded.stood_still else "blocks continued"
    finished = ", which completes an interrupted upgrade" if upgraded.resumed else ""
    return f"{name}: {shown(spec, nodes)} now {'run' if len(nodes) > 1 else 'runs'} {client}{finished}; {blocks}"
