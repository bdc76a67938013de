"""Commands: fault, rehearse."""

from __future__ import annotations

import asyncio
import secrets
import sys
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from quorumkit.cli.options import (
    WHOLE_NUMBER,
    ListByDefault,
    Renamed,
    Seconds,
    WholeDuration,
    WholeRange,
    directory_argument,
    directory_option,
    html_option,
    json_option,
)
from quorumkit.cli.output import ProgressLine, is_terminal, print_done, print_json, print_line
from quorumkit.cli.reader import reader
from quorumkit.errors import UsageError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.node_status import fault_words

if TYPE_CHECKING:
    from quorumkit.faults.fault import Fault
    from quorumkit.faults.rehearse import Rehearsal, Round


_Decorator = Callable[[Callable[..., None]], Callable[..., None]]


@click.group(cls=ListByDefault)
def fault() -> None:
    """Inject faults into nodes: kill, pause or disconnect them, add packet loss or latency, and heal them.

    Clocks, disks and databases can fail too. A fault lasts until `quorumkit fault heal`, or with --for until the time
    is over: then the command waits for the end, and Ctrl-C heals at once. The fault ends on time even if the command is
    killed, and `quorumkit down` ends all faults. `quorumkit status` shows them.

    \b
    quorumkit fault pause node3 --for 30s
    quorumkit fault partition node1 node2
    quorumkit fault heal
    """


_names = click.argument("names", metavar="NODE...", nargs=-1, required=True)
_for = click.option(
    "--for",
    "seconds",
    type=Seconds(min=0, min_open=True),
    metavar="SECONDS",
    help="Heal the fault after this time; the command waits until then.",
)
_processes = click.option(
    "--process",
    "processes",
    metavar="NAME",
    multiple=True,
    help="Only this process of the node, such as `cometbft`; can be repeated.  [default: all]",
)


def _fault_command(*options: _Decorator) -> Callable[[Callable[..., None]], click.Command]:
    """Makes a command that injects one kind of fault, with these options and the shared ones."""

    decorators: tuple[_Decorator, ...] = (_names, *options, _for, directory_option, json_option)

    def command(function: Callable[..., None]) -> click.Command:
        for decorate in reversed(decorators):
            function = decorate(function)
        return fault.command()(function)

    return command


@_fault_command(_processes)
def kill(names: tuple[str, ...], processes: tuple[str, ...], seconds: float | None, **shared: Any) -> None:
    """Kill nodes as a crash would (SIGKILL).

    They are restarted at once, as after any crash; with --for they stay down for that time.

    \b
    quorumkit fault kill node2 --process geth
    quorumkit fault kill node3 node4 --for 60
    """
    from quorumkit.faults.fault import Fault

    _inject(Fault("kill", processes, seconds), names, **shared)


@_fault_command(_processes)
def pause(names: tuple[str, ...], processes: tuple[str, ...], seconds: float | None, **shared: Any) -> None:
    """Pause nodes (SIGSTOP): their connections stay open, but they do not respond.

    \b
    quorumkit fault pause node3 --for 30s
    """
    from quorumkit.faults.fault import Fault

    _inject(Fault("pause", processes, seconds), names, **shared)


@_fault_command()
def partition(names: tuple[str, ...], seconds: float | None, **shared: Any) -> None:
    """Disconnect nodes from all others: traffic between the two sides is dropped.

    Connections within each side stay open, but no new ones are made until the fault is healed. JSON-RPC works on both
    sides. Needs x86-64 in containers and pods.

    \b
    quorumkit fault partition node1 node2 --for 20
    """
    from quorumkit.faults.fault import Fault

    _inject(Fault("partition", seconds=seconds), names, **shared)


@_fault_command(
    click.option(
        "--percent",
        type=click.FloatRange(0, 100, min_open=True),
        default=20.0,
        show_default=True,
        help="Share of the time in which the node receives nothing.",
    )
)
def loss(names: tuple[str, ...], percent: float, seconds: float | None, **shared: Any) -> None:
    """Add packet loss: nodes repeatedly lose all incoming peer traffic for a moment.

    Needs x86-64 in containers and pods.

    \b
    quorumkit fault loss node4 --percent 30 --for 60
    """
    from quorumkit.faults.fault import Fault

    _inject(Fault("loss", seconds=seconds, percent=percent), names, **shared)


@_fault_command(
    click.option(
        "--latency",
        "--by",
        "late",
        cls=Renamed,
        type=WholeDuration("ms", WholeRange(10, 10_000)),
        default=100,
        show_default=True,
        metavar="MS",
        help="Milliseconds by which traffic from peers is delayed, 10 to 10000.",
    )
)
def delay(names: tuple[str, ...], late: int, seconds: float | None, **shared: Any) -> None:
    """Add latency: traffic from peers arrives late, as from another continent.

    JSON-RPC is not delayed. Needs x86-64 in containers and pods.

    \b
    quorumkit fault delay node4 --latency 250 --for 60
    """
    from quorumkit.faults.fault import Fault

    _inject(Fault("delay", seconds=seconds, late=late), names, **shared)


@_fault_command(
    click.option(
        "--offset",
        "--by",
        "ahead",
        cls=Renamed,
        type=WholeDuration("s"),
        required=True,
        metavar="SECONDS",
        help="Seconds that the clock is ahead; negative: behind.",
    ),
    _processes,
)
def clock(names: tuple[str, ...], ahead: int, processes: tuple[str, ...], seconds: float | None, **shared: Any) -> None:
    """Set the clocks of nodes wrong, for their clients only.

    Needs x86-64. The node program itself sees the right time. Refused if enough validators would be more than 50 s
    ahead to move the chain's time forward: healing cannot undo that.

    \b
    quorumkit fault clock node2 --offset 30
    quorumkit fault clock node3 --offset -3600 --for 60
    """
    from quorumkit.faults.fault import Fault

    if not ahead:
        raise click.BadParameter("0 is the right time: `quorumkit fault heal` sets it", param_hint="--offset")
    _inject(Fault("clock", processes, seconds, ahead=ahead), names, **shared)


@_fault_command(_processes)
def disk_full(names: tuple[str, ...], processes: tuple[str, ...], seconds: float | None, **shared: Any) -> None:
    """Simulate a full disk: each write of the nodes' processes fails.

    The disk is not actually filled, so other programs are not affected.

    \b
    quorumkit fault disk-full node4 --for 60
    """
    from quorumkit.faults.fault import Fault

    _inject(Fault("disk-full", processes, seconds), names, **shared)


@_fault_command(click.option("--yes", is_flag=True, help="Do not ask for confirmation."))
def corrupt(names: tuple[str, ...], yes: bool, seconds: float | None, **shared: Any) -> None:
    """Damage the nodes' chain databases, as a failing disk does.

    Each node is stopped, the first 4 KiB of its database's file list are changed, and the node is started. It cannot
    read its chain, and its status says how to repair it. Try that, or restore the database with `heal`. Keys and a
    validator's last vote are not touched.

    \b
    quorumkit fault corrupt node4 --yes
    """
    from quorumkit.faults.fault import Fault

    if not yes:
        what = f"this stops {', '.join(names)} and damages its copy of the chain, until it is healed"
        if shared["as_json"] or not is_terminal(sys.stdin):
            raise UsageError(what, hint="confirm with --yes")
        click.confirm(f"{what[0].upper()}{what[1:]}. Continue?", abort=True)
    _inject(Fault("corrupt", seconds=seconds), names, **shared)


@fault.command()
@click.argument("names", metavar="[NODE...]", nargs=-1)
@directory_option
@json_option
def heal(names: tuple[str, ...], directory: NetworkDirectory, as_json: bool) -> None:
    """End the faults of these nodes, or of all nodes.

    \b
    quorumkit fault heal
    """
    from quorumkit.faults.inject import heal as heal_nodes
    from quorumkit.operations.network import load_network

    network = load_network(directory)
    healed = asyncio.run(heal_nodes(network, names))
    if as_json:
        print_json({"network": network.spec.name, "healed": healed})
    elif healed:
        print_done("healed: " + ", ".join(f"{name} ({' and '.join(kinds)})" for name, kinds in healed.items()))
    else:
        print_done("no active faults")


@fault.command("list")
@directory_argument
@json_option
def list_(directory: NetworkDirectory, as_json: bool) -> None:
    """Show the active faults.

    \b
    quorumkit fault list
    """
    from quorumkit.operations.network import load_network

    network = load_network(directory)
    faults = {status.name: status.faults for status in asyncio.run(network.status()) if status.faults}
    if as_json:
        print_json({"network": network.spec.name, "faults": faults})
        return
    for name, kinds in faults.items():
        print_line(f"{name}: {fault_words(kinds)}")
    if not faults:
        print_done("no active faults")


def _inject(fault: Fault, names: tuple[str, ...], *, directory: NetworkDirectory, as_json: bool) -> None:
    from quorumkit.faults.inject import hold_fault, put_fault
    from quorumkit.operations.network import load_network

    network = load_network(directory)
    if fault.seconds is None:
        chosen = asyncio.run(put_fault(network, fault, names))
    else:
        with ProgressLine(quiet=as_json) as progress:
            chosen = asyncio.run(hold_fault(network, fault, names, progress))
    if as_json:
        print_json({"network": network.spec.name, "nodes": chosen, "fault": fault.kind, "seconds": fault.seconds})
        return
    lasting = ", until `quorumkit fault heal`"
    if fault.kind == "kill" and fault.seconds is None:
        lasting = " and restarted"
    if fault.seconds is not None:
        lasting = f" for {fault.seconds:g} s, and healed"
    print_done(f"{', '.join(chosen)}: {_PAST[fault.kind]}{lasting}")


_PAST = {
    "kill": "killed",
    "pause": "paused",
    "partition": "disconnected from the other nodes",
    "loss": "packet loss added",
    "clock": "clock set wrong",
    "delay": "latency added",
    "disk-full": "disk full",
    "corrupt": "database damaged",
}


# `quorumkit rehearse`.


_SEEDS = 2**32


@click.command()
@directory_argument
@click.option("--rounds", type=WholeRange(1), default=10, show_default=True, metavar="R")
@click.option(
    "--seed",
    type=WHOLE_NUMBER,
    metavar="S",
    help="Repeat the faults of this seed.  [default: random]",
)
@click.option(
    "--rate",
    "--load",
    cls=Renamed,
    type=click.FloatRange(0, 100, min_open=True),
    default=4.0,
    show_default=True,
    metavar="RATE",
    help="Transactions per second to send meanwhile.",
)
@html_option
@json_option
def rehearse(
    directory: NetworkDirectory, rounds: int, seed: int | None, rate: float, html: Path | None, *, as_json: bool
) -> None:
    """Rehearse failures: inject random faults under a light load, and check after each that nothing was lost.

    Each round kills, pauses or disconnects nodes, or adds packet loss, latency, wrong clocks or full disks, sometimes
    on all nodes at once, for up to 10 s. Then it heals them, and `quorumkit check` must pass, with every transaction
    that a node acknowledged. Stops with exit code 1 at the first round that fails, and leaves the network as it is
    then. Use it only on networks that nobody else needs meanwhile.

    \b
    quorumkit rehearse --rounds 25 --html rehearsal.html
    quorumkit rehearse mynet --rounds 7 --seed 3735928559
    """
    from quorumkit.faults.rehearse import rehearse as rehearse_network
    from quorumkit.operations.network import load_network

    network = load_network(directory)
    network.require_all("rehearse", "it makes them fail in turn and compares their chains")
    chosen = secrets.randbelow(_SEEDS) if seed is None else seed
    again = reader().with_directory(f"quorumkit rehearse --seed {chosen}")
    if not as_json:
        print_line(f"{network.spec.name}: {rounds} rounds; to repeat them: {again} --rounds {rounds}")
    with ProgressLine(quiet=as_json) as progress:
        result = asyncio.run(
            rehearse_network(
                network,
                progress,
                seed=chosen,
                rounds=rounds,
                rate=rate,
                report=(lambda each: None) if as_json else _show_round,
            )
        )
    if html:
        from quorumkit.faults.rehearse import page_of

        html.write_text(page_of(network.plan, result, f"{again} --rounds {len(result.rounds)}"), encoding="utf-8")
    if as_json:
        print_json({"network": network.spec.name, **result.to_json()})
    else:
        _show_result(result, again)
        if html:
            print_line(f"report: {html}")
    if not result.ok:
        raise click.exceptions.Exit(1)


def _show_round(each: Round) -> None:
    if each.breaches:
        found = "; ".join(f"{violation.invariant}: {violation.text}" for violation in each.breaches)
        print_line(f"{each.round:3}  {each.fault}: {found}")
    else:
        print_line(f"{each.round:3}  {each.fault}: recovered after {each.healed_after:g} s, block {each.block}")


def _show_result(result: Rehearsal, again: str) -> None:
    last = result.rounds[-1]
    for reason in result.left_out:
        print_line(f"skipped: {reason}")
    if result.ok:
        print_done(
            f"passed {len(result.rounds)} rounds, up to block {last.block}, with {last.transactions} transactions; "
            f"history: {result.history}"
        )
        return
    print_line(f"round {last.round} failed; the network is left as it is. To repeat: {again} --rounds {last.round}")
    print_line(f"history: {result.history}")
