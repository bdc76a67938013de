"""Follows the version of CometBFT that the network has agreed on, and votes for the next once all members have it."""

from __future__ import annotations

import asyncio
import contextlib
import re
import time
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import replace
from pathlib import Path

from quorumkit.engines.base import ClientEvents
from quorumkit.engines.bft.cometbft import listed
from quorumkit.engines.bft.governance.reading import GovernanceReader, Reading
from quorumkit.engines.bft.governance.rules_client import can_pay_deployment, change_rules
from quorumkit.engines.bft.keys import VALIDATOR
from quorumkit.engines.bft.versions.peer_versions import PeerVersions, ask_versions
from quorumkit.engines.bft.versions.rejections import rejection_problems
from quorumkit.engines.bft.versions.version_files import read_versions, write_versions
from quorumkit.errors import NodeError, QuorumkitError, RpcError
from quorumkit.ethereum.rpc import Rpc, expecting
from quorumkit.model.node_record import NodeRecord
from quorumkit.model.problems import Problem
from quorumkit.model.rules import AT_ONCE, RulesState, format_time, switch_name
from quorumkit.model.software import VERSIONS, as_figure
from quorumkit.model.versions import VERSION, Versions, is_at_least, newest_of

SETTLING = 120.0
"""Seconds for which all members must have a version before the nodes vote for it. The last member's upgrade ends in
that time, or is undone."""
_TURN = 5.0  # seconds that each validator leaves to those before it, so that only one pays for the rules contract
_CHAIN_POLL = 1.0  # seconds
_PEER_POLL, _QUIET_POLL = 1.0, 5.0  # seconds for each node: while something is open, and otherwise


def network_version(
    own: Versions, rules: RulesState | None, peers: Mapping[str, Versions], validators: Collection[str], name: str
) -> str:
    """Returns the version of the network's last switch, as the node `name` sees it. Pure.

    The chain has all switches, but not the version that the network began with. For that the node goes by the
    validators. Half of them can move it to a later version. For an earlier one it takes most validators and most peers,
    as a node that catches up may count former validators.
    """
    told = {node: each.agreed for node, each in {**peers, name: own}.items()}
    by_validators = [told[node] for node in validators if node in told]
    version = own.agreed
    for other in {*by_validators} - {own.agreed}:
        votes, all_votes = by_validators.count(other), [*told.values()].count(other)
        if is_at_least(other, version):
            version = other if 2 * votes >= len(validators) else version
        elif 2 * votes > len(validators) and 2 * all_votes > len(peers):
            version = other
    return newest_of(
        [version, *(each for each, at in rules.switches.items() if at <= rules.time)] if rules else [version]
    )


class VersionWatch:
    """Follows the versions of one node and its peers. `choice.serve` restarts the node for what this class stores."""

    def __init__(self, directory: Path, record: Callable[[], NodeRecord], report: ClientEvents) -> None:
        self._directory, self._record, self._report = directory, record, report
        self._peers: PeerVersions | None = None
        self._reading: Reading | None = None
        self._ready_since: float | None = None
        self._failure: str | None = None
        """The reason why this node's last vote failed."""

    async def follow_chain(self, reader: GovernanceReader) -> None:
        """Runs until it is cancelled. It waits for no peer, so that all nodes switch at the same time."""
        while True:
            await self.read_chain(reader)
            await asyncio.sleep(_CHAIN_POLL)

    async def follow_peers(self, rpc: Rpc) -> None:
        """Runs until it is cancelled."""
        while True:
            await self.ask_peers(rpc)
            asked, nodes = time.monotonic(), len(self._record().peers) + 1
            await asyncio.sleep(_PEER_POLL * nodes)
            while self._is_quiet() and time.monotonic() < asked + _QUIET_POLL * nodes:  # noqa: ASYNC110
                await asyncio.sleep(_PEER_POLL * nodes)

    async def read_chain(self, reader: GovernanceReader) -> None:
        """Stores the network's version, and publishes the versions and their problems."""
        if self._reading is None or self._reading.block_hash != self._report.head:
            with contextlib.suppress(RpcError):  # geth is busy, or still fetches the state
                self._reading = await reader.latest()
        if (stored := read_versions(self._directory)) is None:
            return
        name, rules = self._record().name, self._reading.rules if self._reading else None
        agreed = network_version(stored, rules, self._answers, self._validators(), name)
        own = replace(stored, agreed=agreed) if stored.has(agreed) else stored
        if rules:
            own = replace(own, planned=tuple(each for each, at in rules.switches.items() if at > rules.time))
        if own != stored:
            with contextlib.suppress(OSError):  # the status reports a full disk
                write_versions(self._directory, own)
        self._report.publish(VERSIONS, as_figure({name: own, **self._answers}))
        problems = self._problems(replace(own, agreed=agreed))
        self._report.on_problems("versions", [*problems, *await rejection_problems(self._directory)])

    async def ask_peers(self, rpc: Rpc) -> None:
        """Takes the peers' versions, and votes for the next switch if all members have been ready for a while."""
        self._peers = await _with_earlier_geths(rpc, self._record(), await ask_versions(self._record()))
        own, reading = read_versions(self._directory), self._reading
        if not (own and reading and (version := own.next_switch)) or self._waited_for(own, version):
            self._ready_since = self._failure = None
            return
        self._ready_since = self._ready_since or time.monotonic()
        rules, account = reading.rules, self._record().identity.account.lower()
        # An operator who has declined the switch, or has voted for a time, is not overruled.
        has_voted = any((vote.voter, vote.name) == (account, switch_name(version)) for vote in rules.votes)
        if account not in rules.validators or has_voted:
            return
        turn = 0 if rules.deployed else rules.validators.index(account)
        if time.monotonic() >= self._ready_since + SETTLING + _TURN * turn:
            try:
                await self._vote(rpc, version)
                self._failure = None
            except QuorumkitError as error:  # the next attempt waits as long again
                self._failure, self._ready_since = error.message, None

    async def _vote(self, rpc: Rpc, version: str) -> None:
        record = self._record()
        # Only an operator's vote may ask for the grant.
        if not await can_pay_deployment(rpc, record.chain_id, record.identity.account):
            raise NodeError("its account cannot pay for the rules contract")
        await change_rules(rpc, self._directory, record, "deploy", ())
        await change_rules(rpc, self._directory, record, "vote", (switch_name(version), AT_ONCE))
        self._report.log("INFO", f"all members have CometBFT {version}: voted to switch to it")

    @property
    def _answers(self) -> Mapping[str, Versions]:
        return self._peers.by_node if self._peers else {}

    def _is_quiet(self) -> bool:
        """Returns whether all peers have answered, run the same as this node, and wait for no switch."""
        own = read_versions(self._directory)
        return bool(own and not own.next_switch) and all(self._answers.get(p.name) == own for p in self._record().peers)

    def _validators(self) -> list[str]:
        """Returns the validators among this node and its peers."""
        record, seats = self._record(), {*self._reading.seats.values()} if self._reading else set()
        keys = {peer.name: peer.further_keys for peer in record.peers} | {record.name: record.identity.further_keys}
        return [name for name in keys if keys[name].get(VALIDATOR) in seats]

    def _waited_for(self, own: Versions, version: str) -> list[str]:
        """Returns the members that do not have a version, or do not answer."""
        record = self._record()
        answers = {**self._answers, record.name: own}
        members = {record.name, *(self._peers.known if self._peers else ())}
        return sorted(name for name in members if name not in answers or not answers[name].has(version))

    def _conditions(self, missing: Collection[str], answering: Collection[str]) -> str:
        """Says what the members that the switch waits for must do."""
        aliases = self._record().aliases
        lacking = sorted(aliases.get(name, name) for name in missing if name in answering)
        away = sorted(aliases.get(name, name) for name in missing if name not in answering)
        conditions = [f"{listed(lacking)} can run it"] if lacking else []
        conditions += [f"{listed(away)} {'are' if away[1:] else 'is'} back"] if away else []
        return " and ".join(conditions)

    def _problems(self, own: Versions) -> Iterator[Problem]:
        if not own.fitting:
            versions = [own.agreed, *([own.to_run] if own.has(own.agreed) else [])]
            text = f"it runs CometBFT {own.cometbft}, but the network needs {own.agreed}"
            yield Problem("wrong_version", text, _install(*versions))
        for name, peer in self._answers.items():
            if not peer.has(own.agreed):
                member = self._record().aliases.get(name, name)
                text = f"{member} lacks CometBFT {own.agreed}, so it cannot follow the network's blocks"
                upgrade = f"run `upgrade --cometbft {own.agreed}`, or use an image that was built with that option"
                remedy = upgrade if peer.quorumkit else "install the present release of Quorumkit"
                yield Problem("member_outdated", text, f"its operator must {remedy}", member)
        if (version := own.next_switch) and self._peers:
            yield self._open_switch(own, version)

    def _open_switch(self, own: Versions, version: str) -> Problem:
        at = self._reading.rules.switches.get(version) if self._reading else None
        text, vote = f"the network switches to CometBFT {version}", f"`quorumkit rules set --cometbft {version}`"
        vote += ", which cannot be undone"
        if missing := self._waited_for(own, version):
            answers = {**self._answers, self._record().name: own}
            text += f" once {self._conditions(missing, answers)}{f', or at {format_time(at)}' if at else ''}"
            ready = [name for name in self._validators() if name in answers and answers[name].has(version)]
            can_pass = self._reading is not None and 3 * len(ready) > 2 * len(self._reading.seats)
            remedy = f"to switch without them, run {vote}" if can_pass else ""
            remedy = remedy if own.has(version) else _install(version)
        elif self._failure:
            text, remedy = f"{text} by vote, and this node could not vote ({self._failure})", f"run {vote}"
        else:
            text, remedy = f"{text} in a few minutes, unless validators decline", f"to vote now, run {vote}"
        return Problem("switch_waits", text, remedy)


def _install(*versions: str) -> str:
    options = " ".join(f"--cometbft {each}" for each in versions)
    return f"run `quorumkit upgrade {options}`, or use an image that was built with that option"


async def _with_earlier_geths(rpc: Rpc, record: NodeRecord, peers: PeerVersions) -> PeerVersions:
    """Adds geth's version for peers of earlier releases, from the name that their geth tells this node's."""
    earlier = {peer.enode.key: peer.name for peer in record.peers if peers.by_node.get(peer.name) == Versions()}
    with contextlib.suppress(RpcError), expecting("geth: admin_peers"):
        for each in await rpc.call("admin_peers") if earlier else ():
            name = earlier.get(each["enode"].removeprefix("enode://").partition("@")[0])
            if name and (match := re.search(f"/v({VERSION})", each["name"])):
                peers.by_node[name] = Versions(geth=match[1])
    return peers
