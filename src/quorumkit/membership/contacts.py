"""Turns what happens between this node and the other members into problems, so that no refusal is only in the log."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Mapping
from pathlib import Path

from quorumkit.membership.http_api import RefusedError
from quorumkit.membership.messages import Document
from quorumkit.model.health import PORT_CLOSED, SECOND_COPY, UNKNOWN_MEMBER
from quorumkit.model.network import node_name
from quorumkit.model.node_status import KEYS_OUTDATED
from quorumkit.model.problems import Problem
from quorumkit.model.roster import WAY_BACK
from quorumkit.model.unknown_members import forget_unknown_members, note_unknown_member
from quorumkit.node.roster import LiveRoster
from quorumkit.util.addresses import is_literal_address
from quorumkit.util.sealed_http import Refusal

CERTIFICATE_FAILS, HANDSHAKE_FAILS = "cert", "tls"
"""Keys in `PullAnswer.open_ports` that say why a link's port has failed. Earlier releases ignore them."""

_REMEMBERED = 120.0
"""Seconds for which a refusal of this node stays a problem. A node that still runs repeats its request sooner."""
_MAX_REMEMBERED = 20
"""Limit for those problems, as everybody with the join secret can cause them."""


class Contacts:
    """The results of the latest contact with each member, by ordinal."""

    def __init__(self, roster: LiveRoster, label: Callable[[int], str], directory: Path) -> None:
        self._roster, self._label, self._directory = roster, label, directory
        self._refusing: dict[int, Problem] = {}
        self._replaced: dict[int, Problem] = {}
        """The members that call this node's keys replaced, each with the problem that follows if it is right."""
        self._accepting: set[int] = set()
        self._closed: dict[int, Collection[int]] = {}
        self._remedies: dict[int, str] = {}
        self._outdated: set[int] = set()
        self._passing: dict[object, tuple[Problem, asyncio.TimerHandle]] = {}

    @property
    def troubled(self) -> set[int]:
        """The members to ask again soon, to notice the end of a problem. One that is not connected may be back from an
        old backup, and learn the present addresses only in this way."""
        doubted = self._accepting if self._replaced else ()  # they may have heard of new keys since
        return {*self._refusing, *doubted, *self._closed, *self._outdated, *self._roster.unconnected}

    @property
    def closed_ports(self) -> set[int]:
        return {port for ports in self._closed.values() for port in ports}

    def refused_by(self, ordinal: int, error: RefusedError) -> None:
        """Notes that a member has refused this node's request."""
        label = self._label(ordinal)
        self._forget_answer(ordinal)
        # The other node may be the one that is wrong, or may not have heard the news yet.
        text = f"{label} refuses this node ({error.message})"
        self._refusing[ordinal] = Problem("refused", text, error.hint or "", label)
        if error.code == "replaced" and error.authentic:
            text = "the other members refuse its keys, which were replaced after this copy of the node was made"
            remedy = f"restore a later backup, or {_renewal(error.old_keys)}"
            self._replaced[ordinal] = Problem(KEYS_OUTDATED, text, remedy, needs_sync=error.old_keys is not None)
        self._publish()

    def reached(self, ordinal: int) -> None:
        """Notes that a member has answered this node's request."""
        self._forget_answer(ordinal)
        self._accepting.add(ordinal)
        self._publish()

    def lost(self, ordinal: int) -> None:
        """Forgets a member that does not answer or has left, as nothing shows any more that its problems last."""
        self._closed.pop(ordinal, None)
        self._outdated.discard(ordinal)
        self._forget_answer(ordinal)
        self._publish()

    def connected_back(self, ordinal: int, tried: Collection[int], answer: Mapping[str, bool], own: Document) -> None:
        """Notes whether a member could connect to these ports of this node. Other ports keep their last result."""
        self._remedies[ordinal] = _remedy_for_closed(answer, own)
        is_open = {port: answer.get(str(port), True) for port in tried}
        results = {**dict.fromkeys(self._closed.pop(ordinal, ()), False), **is_open}
        if closed := [port for port, result in results.items() if not result]:
            self._closed[ordinal] = closed
        self._publish()

    def accepted(self, ordinal: int) -> None:
        """Notes that this node has accepted the document that a member sent about itself."""
        self._outdated.discard(ordinal)
        forget_unknown_members(self._directory, node_name(ordinal))
        self._end(ordinal)

    def refuse(self, ordinal: int, refusal: Refusal, *, is_holder: bool) -> None:
        """Notes that this node has refused the document that a node sent about itself. `is_holder` says whether it has
        the member's present node key."""
        if refusal.code == "replaced" and is_holder:
            self._outdated.add(ordinal)
            self._publish()
        elif refusal.code in ("not_invited", "identity_changed") and not is_holder:
            text = f"it refuses a node that calls itself {self._label(ordinal)}, as no validator that it knows vouches"
            remedy = f"if this node was away while the members changed, {WAY_BACK}"
            self._remember(ordinal, Problem(UNKNOWN_MEMBER, f"{text} for it", remedy))
            note_unknown_member(self._directory, node_name(ordinal))
        elif refusal.code not in ("expelled", "replaced"):
            text = f"it refuses {self._label(ordinal)} ({refusal.message})"
            self._remember(ordinal, Problem("refusing", text, refusal.hint or ""))

    def saw_other_member(self, refusal: Refusal) -> None:
        """Notes that a member has given a number or a name to another node than this node has."""
        text = f"the members disagree about a newcomer ({refusal.message})"
        remedy = "compare `quorumkit members list` with the others, expel that member, and invite it again"
        self._remember(refusal.code, Problem("rosters_differ", text, remedy))

    def saw_older_copy(self, host: str) -> None:
        text = f"an older copy of this node has started at {host}, and does not take part"
        self._remember(SECOND_COPY, Problem("older_copy", text, "stop it, and delete its keys"))

    def _forget_answer(self, ordinal: int) -> None:
        self._refusing.pop(ordinal, None)
        self._replaced.pop(ordinal, None)
        self._accepting.discard(ordinal)

    def _refusals(self) -> list[Problem]:
        """The keys count as refused only if more members say so than accept them. Otherwise any one member could take
        this node out of its load balancer."""
        are_refused = len(self._replaced) > len(self._accepting)
        return [*(self._refusing | self._replaced if are_refused else self._refusing).values()]

    def _remember(self, about: object, problem: Problem) -> None:
        if known := self._passing.pop(about, None):
            known[1].cancel()
        if len(self._passing) < _MAX_REMEMBERED:
            self._passing[about] = problem, asyncio.get_running_loop().call_later(_REMEMBERED, self._end, about)
        self._publish()

    def _end(self, about: object) -> None:
        if known := self._passing.pop(about, None):
            known[1].cancel()
        self._publish()

    def _publish(self) -> None:
        closed = [
            Problem(
                PORT_CLOSED,
                f"{self._label(ordinal)} cannot connect to this node's "
                f"{'ports' if len(ports) > 1 else 'port'} {', '.join(map(str, sorted(ports)))}",
                self._remedies[ordinal],
                self._label(ordinal),
            )
            for ordinal, ports in sorted(self._closed.items())
        ]
        passing = [problem for problem, _ in self._passing.values()]
        self._roster.problems.set("contacts", [*self._refusals(), *closed, *passing])
        self._roster.see_outdated({*map(node_name, self._outdated)})


def _remedy_for_closed(answer: Mapping[str, bool], own: Document) -> str:
    """Returns what to do about ports that a member cannot connect to, given its `open_ports`."""
    if not own.has_link:
        return "open them in the firewall, and check that `member.host` leads to this machine"
    if CERTIFICATE_FAILS in answer:
        return (
            "the port is open, but that member refuses the certificate: `member.link.certificate` must be valid, have "
            f"{own.host} as a subject alternative name, and be followed in its file by its issuers"
        )
    if HANDSHAKE_FAILS in answer:
        route = "by SNI needs a name in `member.host`" if is_literal_address(own.host) else f"needs the SNI {own.host}"
        return (
            "the port is open, but something else than this node answers: a balancer must pass TLS through, and its "
            f"route {route}"
        )
    return "open it in the firewall, and check that `member.host` and your balancer, if any, lead to this node"


def _renewal(named: Collection[str] | None) -> str:
    """Returns the way to new keys, given `ErrorAnswer.old_keys`."""
    if named is None:
        return "join in a new directory, for which a validator runs `members invite NAME --replace`"
    # A new account comes with a new validator key. The parties approve a TM key only once all others are accepted.
    keys = [key for key in ("account" if "account" in named else "validator", "tm") if key in named]
    commands = " and then ".join(f"`quorumkit keys rotate --key {key} --again`" for key in keys)
    loss = (
        "; the other parties then give your contracts back, in their `votes`, but this node loses their "
        "receipts and events since the earlier change of its TM key, and the contracts that have no other party"
    )
    parties = loss if "tm" in keys else ""
    return f"run {commands or '`quorumkit keys rotate --key KEY` for each key that has changed since'}{parties}"
