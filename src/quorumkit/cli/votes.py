"""Commands: votes. Also the output of all commands that vote."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

import click

from quorumkit.cli.options import ListByDefault, json_option, nodes_argument, nodes_option
from quorumkit.cli.output import ProgressLine, print_done, print_json, print_line, warn
from quorumkit.cli.private import INCOMPLETE, show_changes
from quorumkit.cli.questions import asks, confirm_final
from quorumkit.errors import QuorumkitError
from quorumkit.model.rules import OPEN_VOTES
from quorumkit.util.tasks import background_tasks, poll

if TYPE_CHECKING:
    from quorumkit.model.node_status import NodeStatus
    from quorumkit.operations.governance.rules_votes import Outcome
    from quorumkit.operations.governance.voting import Decision
    from quorumkit.operations.privacy.private_members import PartyUpdates
    from quorumkit.platforms.nodes import OpenNetwork

_STATUS_TIMEOUT = 15.0  # seconds that `status` waits for the decisions; a busy machine needs several
_CONTAINERS_TIMEOUT = 30.0  # the same if the chain has votes, and each call needs a command in a container or pod
_DECISIONS_POLL = 5.0  # seconds

yes_option = click.option("--yes", is_flag=True, help="Do not ask before a change that cannot be undone.")


@click.group(cls=ListByDefault)
def votes() -> None:
    """Show the open decisions, and approve or decline them.

    A decision opens when an operator runs a command that needs the votes of others, such as `validators add`.

    \b
    quorumkit votes
    quorumkit votes approve add-node5
    """


@votes.command("list")
@nodes_argument
@json_option
def list_(nodes: OpenNetwork, as_json: bool) -> None:
    """Show the open decisions on validators, rules, members and parties, and which of them wait for you.

    The list also has your next step in a change of a member's keys. The exit code is 1 if a part cannot be read.

    \b
    quorumkit votes
    """
    from quorumkit.operations.membership.decisions import list_decisions

    unread: list[str] = []
    decisions = asyncio.run(list_decisions(nodes, unread.append))
    if as_json:
        print_json({"network": nodes.spec.name, "decisions": [each.to_json() for each in decisions], "unread": unread})
    for decision in [] if as_json else decisions:
        print_line(f"{decision.id}: {decision.subject}{' (cannot be undone)' if decision.final else ''}")
        if decision.kind != "hand-over" or decision.declined:
            print_line(f"  {_count(decision)}")
        for warning in decision.warnings:
            print_line(f"  warning: {warning}")
        if decision.waits_for:
            print_line(f"  waits for you: quorumkit votes approve {decision.id}")
    for reason in [] if as_json else unread:
        warn(reason)
    if unread:
        raise click.exceptions.Exit(1)
    if not decisions and not as_json:
        print_line("no open decisions")


@votes.command()
@click.argument("name", metavar="ID")
@nodes_option
@click.option("--force", is_flag=True, help="Continue even if blocks may stop, or fewer nodes may fail afterwards.")
@yes_option
@json_option
def approve(name: str, nodes: OpenNetwork, force: bool, yes: bool, as_json: bool) -> None:
    """Vote for an open decision, with the same checks as the command that proposed it.

    The exit code is 3 while further votes or steps are missing, and 0 if the decision has passed, now or before. On a
    terminal, the command first asks if the decision has a warning or cannot be undone.

    \b
    quorumkit votes approve add-node5
    """
    from quorumkit.operations.membership.decisions import answer
    from quorumkit.operations.privacy.private_members import ignore

    notify, confirm = ignore if as_json else warn, confirm_final if asks(yes=yes, as_json=as_json) else ignore
    with ProgressLine(quiet=as_json) as progress:
        result = asyncio.run(answer(nodes, name, progress, approves=True, force=force, notify=notify, confirm=confirm))
    if as_json:
        further = [each.to_json() for each in result.further]
        print_json(result.decision.to_json() | {"further": further, "complete": result.complete})
    elif not result.was_open:
        print_done(f"passed already, so your vote is not needed: {result.decision.subject}")
    elif result.decision.passed and result.decision.kind != "hand-over":
        print_done(f"passed: {result.decision.subject}")
    elif result.decision.passed and result.complete and not result.further:
        print_done(f"done: {result.decision.subject}")
    end_if_open([result.decision, *result.further], as_json=as_json, complete=result.complete)


@votes.command()
@click.argument("name", metavar="ID")
@nodes_option
@json_option
def decline(name: str, nodes: OpenNetwork, as_json: bool) -> None:
    """Vote against an open decision, or withdraw your vote for it. It then no longer waits for you.

    One party ends a change of parties. A decision of the validators can still pass without you.

    \b
    quorumkit votes decline add-node5
    """
    from quorumkit.operations.membership.decisions import answer
    from quorumkit.operations.privacy.private_members import ignore

    with ProgressLine(quiet=as_json) as progress:
        decision = asyncio.run(
            answer(nodes, name, progress, approves=False, notify=ignore if as_json else warn)
        ).decision
    if as_json:
        print_json(decision.to_json())
    else:
        print_done(
            f"declined: {decision.subject}; {_count(decision) if decision.approved else 'the decision is closed'}"
        )


def _count(decision: Decision) -> str:
    """Describes the votes so far."""
    parts = [f"{len(decision.approved)} of {decision.needed} votes"]
    for words, names in (("for", decision.approved), ("against", decision.declined), ("no answer", decision.missing)):
        parts += [f"{words}: {', '.join(names)}"] if names else []
    return "; ".join(parts)


def end_if_open(decisions: Sequence[Decision], *, as_json: bool, complete: bool = True) -> None:
    """Says who must still vote, and how, and ends the command with the exit code for an open decision if there is one,
    or if other work is not `complete`."""
    waiting = [decision for decision in decisions if not decision.passed]
    for decision in [] if as_json else waiting:
        if decision.kind == "hand-over":
            print_line(f"next step: {decision.subject}")
        else:
            print_line(f"open vote to {decision.subject}: {_count(decision)}")
        is_own = bool(decision.waits_for) and decision.missing == decision.waits_for
        who = "you run" if is_own else "their operators run"
        print_line(f"  {who}: quorumkit votes approve {decision.id}", for_others=not is_own)
    if waiting or not complete:
        raise click.exceptions.Exit(INCOMPLETE)


def outcome_json(outcome: Outcome) -> dict[str, Any]:
    """Returns the fields about the votes for the `--json` of a command that changes rules."""
    waiting = [decision.to_json() for decision in outcome.decisions if not decision.passed]
    return {"passed": outcome.passed, "voted": outcome.voted, "open": waiting}


def end_hand_over(
    decisions: Sequence[Decision], roles: str | None, parties: PartyUpdates, *, as_json: bool, complete: bool = True
) -> None:
    """Shows the changes of private contracts, and what a member's old keys still have. Ends like `end_if_open`."""
    if not as_json:
        if roles:
            warn(f"the old account still has roles: {roles}")
        show_changes(parties.changes)
        for failure in parties.failures:
            warn(f"private contracts may still have the old key: {failure}")
        if parties.failures:
            print_line("see `quorumkit private list`; the same command continues")
    end_if_open(decisions, as_json=as_json, complete=complete and not roles and parties.complete)


async def waiting_decisions(nodes: OpenNetwork, statuses: Sequence[NodeStatus]) -> list[Decision]:
    """Returns the decisions that wait for this operator, for `status`, which must stay quick and must not fail. The
    owner of all nodes casts all votes at once, so there it first checks whether the chain has any votes: by one node's
    socket, or else by the statuses, as each call into a container or pod takes long."""
    if not (ready := [status for status in statuses if status.ready]):
        return []
    is_near = nodes.is_near(ready[0].name)
    with contextlib.suppress(QuorumkitError, TimeoutError):
        async with asyncio.timeout(_STATUS_TIMEOUT if is_near else _CONTAINERS_TIMEOUT):
            if not nodes.controls_all or (
                await _has_votes(nodes, ready[0].name)
                if is_near
                else any(each.figures.get(OPEN_VOTES) for each in ready)
            ):
                from quorumkit.operations.membership.decisions import list_decisions

                return [decision for decision in await list_decisions(nodes) if decision.waits_for]
    return []


async def _has_votes(nodes: OpenNetwork, name: str) -> bool:
    return bool((await nodes.at(name).validators()).votes or (await nodes.at(name).rules()).votes)


async def watch_with_decisions(
    nodes: OpenNetwork, show: Callable[[Sequence[NodeStatus], Sequence[Decision]], None]
) -> None:
    """Calls `show` whenever the statuses or the waiting decisions change. The decisions are read in the background, so
    that they delay no status. Raises like `watch_statuses`."""
    from quorumkit.operations.network import watch_statuses

    statuses: Sequence[NodeStatus] = ()
    waiting: Sequence[Decision] = ()
    has_statuses = asyncio.Event()

    async def follow_decisions() -> None:
        nonlocal waiting
        await has_statuses.wait()
        async for found in poll(lambda: waiting_decisions(nodes, statuses), every=_DECISIONS_POLL):
            if found != [*waiting]:
                show(statuses, waiting := found)

    async with background_tasks(follow_decisions()):
        async for statuses in watch_statuses(nodes):
            show(statuses, waiting)
            has_statuses.set()
