"""Commands: private list, add-party, remove-party, replace-party, approve, decline, acknowledge."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING, TypeVar

import click

from quorumkit.cli.options import ListByDefault, Renamed, directory_option, dry_run_option, json_option
from quorumkit.cli.output import ProgressLine, print_done, print_json, print_line, print_table, warn
from quorumkit.cli.questions import asks, confirm_final
from quorumkit.errors import UsageError
from quorumkit.model.directory import NetworkDirectory

if TYPE_CHECKING:
    from quorumkit.operations.privacy.private import Intent, PartyChange
    from quorumkit.operations.privacy.private_contracts import Contract, Overview
    from quorumkit.platforms.handle import Connections

INCOMPLETE = 3
"""Exit code while other operators must still approve a change."""

_PAGE = 100  # contracts in the table
_ADDRESS = re.compile(r"0[xX][0-9a-zA-Z]*|[0-9a-fA-F]{40}")  # a TM public key ends with "="

T = TypeVar("T")

parties_option = click.option(
    "--parties", metavar="NODE,NODE...", help="Change all contracts that have exactly these parties."
)
chain_id_option = click.option(
    "--keep-chain-id/--new-chain-id",
    default=None,
    help="Take the group's chain id and nonces along, or leave them with the present parties.  [default: take them "
    "along unless another contract would lose its chain id]",
)
all_option = click.option("--all", "is_all", is_flag=True, help="Change all contracts of the party.")


@click.group(cls=ListByDefault)
def private() -> None:
    """Show private contracts, and add, remove or replace their parties.

    \b
    quorumkit private list
    quorumkit private add-party node3 0x5aae…
    """


def _with_nodes(directory: NetworkDirectory, work: Callable[[Connections], Awaitable[T]], only: str | None = None) -> T:
    """Runs `work` with connections to this operator's nodes."""
    from quorumkit.operations.network import load_network
    from quorumkit.operations.privacy.private_contracts import nodes_of

    connecting = nodes_of(load_network(directory), only)

    async def run() -> T:
        async with connecting as nodes:
            return await work(nodes)

    return asyncio.run(run())


@private.command("list")
@click.argument("name", metavar="[NODE]", required=False)
@click.option(
    "--limit",
    type=click.IntRange(min=0),
    metavar="N",
    help=f"Show at most N contracts; 0 shows all.  [default: {_PAGE}, and all with --json]",
)
@click.option("--after", metavar="CONTRACT", help="Begin after this address, which ended the previous page.")
@directory_option
@json_option
def list_(name: str | None, limit: int | None, after: str | None, directory: NetworkDirectory, as_json: bool) -> None:
    """Show the private contracts of one node or of all nodes, with their parties, states and pending changes.

    A contract is `active`; `waiting` while too few parties can be reached; `paused` (in JSON `held`) while a node
    lacks a payload or has an open notice of its removal; `blocked` while a party is not a member; `behind` while a node
    catches up; `stopped` if the parties' states differ; or `left` on a node that was removed from it. The contracts
    that `verify` and `check` create have a note.

    Contracts with the same parties are a group. Append its path to a party's JSON-RPC URL to get the private URL that
    follows the group when its parties change. SECURITY.md says what is promised for a final group. That promise is
    weaker on a node that has taken payloads of earlier releases, which the line below the groups shows.

    \b
    quorumkit private list
    quorumkit private list node2 --json
    quorumkit private list --limit 1000 --after 0x5aae…
    """
    from quorumkit.operations.privacy.private import parse_address
    from quorumkit.operations.privacy.private_contracts import Page, label_contracts, load_overview

    if limit is None and not as_json:
        limit = _PAGE
    page = Page(None if after is None else parse_address(after), limit or None)

    async def load(nodes: Connections) -> Overview:
        return await label_contracts(nodes, await load_overview(nodes, page=page))

    overview = _with_nodes(directory, load, name)
    if as_json:
        print_json(overview.to_json())
    else:
        _show(overview, is_first_page=after is None)


def _show(overview: Overview, *, is_first_page: bool) -> None:
    from quorumkit.operations.privacy.private_contracts import first_of, listed

    contracts = overview.contracts.values()
    rows = [[each.address, listed(each.parties), _state(each)] for each in contracts]
    notes = [f"created by `{each.label}`" if each.label else "" for each in contracts]
    if any(notes):
        print_table(["CONTRACT", "PARTIES", "STATE", "NOTE"], [[*row, n] for row, n in zip(rows, notes, strict=True)])
    elif rows:
        print_table(["CONTRACT", "PARTIES", "STATE"], rows)
    else:
        print_line("no private contracts" if is_first_page else "no more private contracts")
    if overview.next:
        print_line(f"more contracts follow: add --after {overview.next} for the next page, or --limit 0 for all")
    if groups := [[listed(g.parties), str(g.chain_id), "yes" if g.final else "no", g.path] for g in overview.groups]:
        print_line("")
        print_table(["GROUP", "CHAIN ID", "FINAL", "PATH OF ITS URL"], groups)
    _show_pasts(overview)
    for proposal in overview.pending:
        awaited = f"the approval of {listed(proposal.missing)}" if proposal.missing else "the state to arrive"
        print_line(f"change {proposal.address} waits for {awaited}")
        print_line(f"  parties: {listed(proposal.after)} (now {listed(proposal.before) or 'none: it is an import'})")
        print_line(f"  contracts: {first_of(proposal.contracts)}")
        for warning in proposal.warnings:
            warn(warning)
    for group in overview.not_final:
        warn(group.text)
    for reason in (*overview.paused, *overview.unreachable.values()):
        warn(f"contracts may be missing: {reason}")


def _show_pasts(overview: Overview) -> None:
    """Says whether the nodes have taken payloads of earlier releases, and which blocks they have lost."""
    labels = {party.name: party.alias for party in overview.parties.values() if party.alias}
    words = {
        "never": "never taken by",
        "taken": "once taken by",
        "accepted": "still accepted by",
        "unknown": "not reported by",
    }
    names: dict[str, list[str]] = {}
    for name, past in overview.nodes.items():
        names.setdefault(words[past.earlier_payloads], []).append(labels.get(name, name))
    if overview.groups:
        print_line(
            "payloads of earlier releases: " + "; ".join(f"{how} {', '.join(each)}" for how, each in names.items())
        )
    for name, past in overview.nodes.items():
        for first, last in past.lost_blocks:
            blocks = f"from block {first} on" if last is None else f"of the blocks {first} to {last}"
            warn(
                f"{labels.get(name, name)} has lost the private results {blocks} in a restore; other parties have them"
            )


def _state(contract: Contract) -> str:
    """Describes a contract's state; with the nodes' names if their states differ."""
    from quorumkit.operations.privacy.private_contracts import listed

    words = {"waiting": f"waiting for {listed(contract.unreachable)}", "held": "paused"}
    names: dict[str, list[str]] = {}
    for name, state in contract.nodes.items():
        names.setdefault(words.get(state, state), []).append(name)
    if len(names) == 1:
        return next(iter(names))
    return "; ".join(f"{state} on {', '.join(each)}" for state, each in names.items())


@private.command("add-party")
@click.argument("words", metavar="NODE... [CONTRACT...]", nargs=-1, required=True)
@parties_option
@chain_id_option
@directory_option
@dry_run_option
@json_option
def add_party(
    words: tuple[str, ...],
    parties: str | None,
    keep_chain_id: bool | None,
    directory: NetworkDirectory,
    dry_run: bool,
    as_json: bool,
) -> None:
    """Add parties to private contracts. They get the code and the present state, but no earlier transactions.

    All present and new parties must approve. The command approves for the nodes in the directory; the exit code is 3
    while approvals of other operators are missing. Contracts with the same parties change in the same block.

    \b
    quorumkit private add-party node3 0x5aae… 0xfb69…
    quorumkit private add-party node3 --parties node1,node2
    """
    from quorumkit.operations.privacy.private import adding

    _change(adding, words, parties, None, keep_chain_id, directory, dry_run=dry_run, as_json=as_json)


@private.command("remove-party")
@click.argument("words", metavar="NODE... [CONTRACT...]", nargs=-1, required=True)
@parties_option
@all_option
@chain_id_option
@directory_option
@dry_run_option
@json_option
def remove_party(
    words: tuple[str, ...],
    parties: str | None,
    is_all: bool,
    keep_chain_id: bool | None,
    directory: NetworkDirectory,
    dry_run: bool,
    as_json: bool,
) -> None:
    """Remove parties from private contracts. They keep the state as it was, and get no further transactions.

    All parties that are members of the network must approve, including those that leave. The command approves for the
    nodes in the directory; the exit code is 3 while approvals of other operators are missing.

    \b
    quorumkit private remove-party node3 0x5aae…
    quorumkit private remove-party node3 --all
    """
    from quorumkit.operations.privacy.private import removing

    _change(removing, words, parties, is_all, keep_chain_id, directory, dry_run=dry_run, as_json=as_json)


@private.command("replace-party")
@click.argument("words", metavar="NODE... [CONTRACT...]", nargs=-1, required=True)
@click.option(
    "--successor",
    "--by",
    cls=Renamed,
    metavar="NODE",
    help="The successor.  [default: the same node, with its new key]",
)
@parties_option
@all_option
@chain_id_option
@directory_option
@dry_run_option
@json_option
def replace_party(
    words: tuple[str, ...],
    successor: str | None,
    parties: str | None,
    is_all: bool,
    keep_chain_id: bool | None,
    directory: NetworkDirectory,
    dry_run: bool,
    as_json: bool,
) -> None:
    """Give a party's place in private contracts to its successor. `quorumkit node replace` does this by itself.

    The successor and all parties that are members of the network must approve. The command approves for the nodes in
    the directory; the exit code is 3 while approvals of other operators are missing.

    \b
    quorumkit private replace-party node3 --all
    quorumkit private replace-party node3 0x5aae… --successor node4
    """
    from quorumkit.operations.privacy.private import replacing

    def intent(names: Sequence[str]) -> Intent:
        return replacing(names, successor)

    _change(intent, words, parties, is_all, keep_chain_id, directory, dry_run=dry_run, as_json=as_json)


def _change(
    intent: Callable[[Sequence[str]], Intent],
    words: Sequence[str],
    parties: str | None,
    is_all: bool | None,
    keep_chain_id: bool | None,
    directory: NetworkDirectory,
    *,
    dry_run: bool,
    as_json: bool,
) -> None:
    """Runs a change of parties. `is_all` is None if the command has no such option."""
    from quorumkit.operations.privacy.private import Selection, change_parties

    words = _split(words)
    addresses = [word for word in words if _ADDRESS.fullmatch(word)]
    names = [word for word in words if word not in addresses]
    selection = Selection(addresses, _split([parties or ""]), keep_chain_id)
    if not names:
        raise UsageError("which party?", hint="name a node or a TM public key, such as node3")
    if sum(map(bool, (addresses, selection.parties, is_all))) != 1:
        ways = "their addresses, or --parties" if is_all is None else "their addresses, --parties, or --all"
        raise UsageError("which contracts?", hint=f"give one of: {ways}")
    with ProgressLine(quiet=as_json) as progress:
        notify = None if as_json else warn
        changes = _with_nodes(
            directory,
            lambda nodes: change_parties(nodes, intent(names), selection, progress, dry_run=dry_run, notify=notify),
        )
    if not changes and not as_json:
        print_done("no contract needs this change")
    _report(changes, dry_run=dry_run, as_json=as_json, has_warned=not dry_run)


def _split(words: Sequence[str]) -> list[str]:
    return " ".join(words).replace(",", " ").split()


def _report(changes: Sequence[PartyChange], *, dry_run: bool, as_json: bool, has_warned: bool = False) -> None:
    complete = not any(change.missing for change in changes)
    if as_json:
        print_json({"complete": complete, "changes": [change.to_json() for change in changes]})
    else:
        show_changes(changes, dry_run=dry_run, has_warned=has_warned)
    if not complete and not dry_run:
        raise click.exceptions.Exit(INCOMPLETE)


def show_changes(changes: Sequence[PartyChange], *, dry_run: bool = False, has_warned: bool = False) -> None:
    """Prints a line for each change and for its group, and its warnings unless they were shown beforehand."""
    from quorumkit.operations.privacy.private_contracts import first_of, listed

    for change in changes:
        contracts, after = first_of(change.contracts), listed(change.after)
        if dry_run:
            approval = (
                f", if {listed(change.missing)} approve{'s' * (len(change.missing) == 1)}" if change.missing else ""
            )
            print_line(f"{contracts}: the parties would be {after} (now {listed(change.before)}){approval}")
        elif change.missing:
            print_line(f"{contracts}: the parties will be {after}; missing approvals: {listed(change.missing)}")
            print_line(f"  each of their operators runs: {change.approval}", for_others=True)
        else:
            print_done(f"{contracts}: the parties are now {after}")
        if (group := change.group) and group.path:
            kept = "the same as before" if group.keeps_chain_id else "another than before"
            print_line(f"  chain id {group.chain_id}, {kept}; the group's URL ends with {group.path}")
        for warning in () if has_warned else change.warnings:
            warn(warning)


@private.command()
@click.argument("change")
@click.option("--yes", is_flag=True, help="Do not ask before an approval that rests on trust in others.")
@directory_option
@dry_run_option
@json_option
def approve(change: str, yes: bool, directory: NetworkDirectory, dry_run: bool, as_json: bool) -> None:
    """Approve a change of parties that another operator proposed. `quorumkit private list` shows its address.

    `quorumkit votes approve` does the same by id. The exit code is 3 while further approvals are missing. If you have
    declined your node's removal by mistake, this command corrects that.

    \b
    quorumkit private approve 0x6c7e…
    kubectl exec mynet-2 -- quorumkit private approve 0x6c7e…
    """
    from quorumkit.operations.privacy.private import vote

    shown: list[str] = []

    def confirm(subject: str, warnings: Sequence[str]) -> None:
        if asks(yes=yes, as_json=as_json):
            shown.extend(warnings)
            for warning in warnings:
                warn(warning)
            confirm_final(subject)

    with ProgressLine(quiet=as_json) as progress:
        result = _with_nodes(
            directory, lambda nodes: vote(nodes, change, progress, approves=True, dry_run=dry_run, confirm=confirm)
        )
    _report([result], dry_run=dry_run, as_json=as_json, has_warned=bool(shown))


@private.command()
@click.argument("change")
@directory_option
@dry_run_option
@json_option
def decline(change: str, directory: NetworkDirectory, dry_run: bool, as_json: bool) -> None:
    """Decline a change of parties, or withdraw your own proposal. The contracts keep their parties.

    \b
    quorumkit private decline 0x6c7e…
    """
    from quorumkit.operations.privacy.private import vote

    with ProgressLine(quiet=as_json) as progress:
        result = _with_nodes(directory, lambda nodes: vote(nodes, change, progress, approves=False, dry_run=dry_run))
    if as_json:
        print_json({"declined": result.address, "contracts": result.contracts})
    elif dry_run:
        print_line("; ".join([f"{result.address}: would be declined", *result.warnings]))
    else:
        print_done(f"{result.address}: declined; {'; '.join(result.warnings) or 'the contracts keep their parties'}")


@private.command()
@click.argument("incident")
@directory_option
@json_option
def acknowledge(incident: str, directory: NetworkDirectory, as_json: bool) -> None:
    """End the problem about changed or lost results, or a party that was left out. `quorumkit status` shows its id.

    \b
    quorumkit private acknowledge 3f9c2a71b0de
    """
    from quorumkit.operations.privacy import finality

    ended = _with_nodes(directory, lambda nodes: finality.acknowledge(nodes, incident))
    if as_json:
        print_json({"acknowledged": [vars(each) for each in ended]})
    else:
        print_done(f"acknowledged: {ended[0].text}" if ended else "no incident is open")
