"""Prints network summaries, node tables and verification results."""

from __future__ import annotations

import sys
import time
from collections.abc import Collection, Iterable, Sequence
from dataclasses import asdict
from typing import TYPE_CHECKING, Any

import click

from quorumkit.cli.output import is_terminal, print_done, print_json, print_line, print_table, warn
from quorumkit.model.advice import quoted
from quorumkit.model.consensus import address_to_vote_for, consensus_of
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.health import DECISION_WAITS, NOT_READY, PEERS_MISSING, causes_in, label_of
from quorumkit.model.network import Network, node_name
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.recovery import MISSED_RECOVERY
from quorumkit.model.software import nodes_by_software, software_in
from quorumkit.model.spec import NetworkSpec, dashboard_access, dashboard_endpoint, gateway_url
from quorumkit.model.values import format_ether
from quorumkit.util.amounts import duration_words

if TYPE_CHECKING:
    from quorumkit.operations.governance.voting import Decision
    from quorumkit.operations.other_chains import OtherChains
    from quorumkit.operations.verify import Verification

_LONG_WAIT = 600  # seconds


def summary(spec: NetworkSpec, statuses: Sequence[NodeStatus] = ()) -> str:
    """Describes a network in one line: nodes, client, consensus and chain id. Counts validators by the nodes' statuses,
    if given: the spec has only the validators of the first block."""
    pace = (
        ""
        if consensus_of(spec.consensus.kind).blocks_on_demand(spec.consensus)
        else f" every {spec.consensus.period} s"
    )
    running = [status.idle_period for status in statuses if status.ready]
    if idle := running[0] if running else spec.consensus.empty_block_period:
        pace += f" ({idle} s when idle)"
    return (
        f"{spec.name}: {_nodes_in_words(spec, statuses)}, {spec.engine.kind} "
        f"{spec.engine.version}, {spec.consensus.kind}{pace}, chain id {spec.chain_id}"
    )


def _nodes_in_words(spec: NetworkSpec, statuses: Sequence[NodeStatus]) -> str:
    if spec.member:
        name = node_name(spec.member.ordinal)
        alias = spec.member.name or next((status.aliases.get(name) for status in statuses), None)
        return f"member {alias} ({name})" if alias else f"member {name}"
    count = sum(status.role == "validator" for status in statuses) if statuses else spec.nodes.validators
    others = len(statuses) - count if statuses else spec.nodes.observers
    observers = f", {others} observer{'s' if others != 1 else ''}" if others else ""
    return f"{count} validator{'s' if count != 1 else ''}{observers}"


def shown(spec: NetworkSpec, names: Iterable[str]) -> str:
    """Lists nodes of the spec's directory. A member's node has the member's name."""
    return ", ".join((spec.member and spec.member.name) or name for name in names)


def network_json(directory: NetworkDirectory, network: Network) -> dict[str, Any]:
    """A new network and its nodes, for `--json`."""
    return {
        "network": network.spec.name,
        "directory": str(directory.path.absolute()),
        "chain_id": network.spec.chain_id,
        "nodes": [
            {
                "name": node.name,
                "ordinal": node.ordinal,
                "role": node.role,
                "enode": str(node.enode),
                "account": node.identity.account,
                "validator_address": address_to_vote_for(network.spec.consensus.kind, node.identity),
                "tm_public_key": node.identity.tm_key,
                "rpc_url": network.spec.rpc.for_users(node.endpoints.rpc_url),
            }
            for node in network.nodes
        ],
    }


def statuses_json(spec: NetworkSpec, statuses: Sequence[NodeStatus]) -> dict[str, Any]:
    """The nodes' statuses as `--json` prints them."""
    return {
        "network": spec.name,
        "engine": f"{spec.engine.kind} {spec.engine.version}",
        "consensus": spec.consensus.kind,
        **({"gateway": url} if (url := gateway_url(spec)) else {}),
        **({"dashboard": f"http://{endpoint}/"} if (endpoint := dashboard_endpoint(spec)) else {}),
        "versions": {name: asdict(each) for name, each in software_in(statuses).items()},
        "nodes": [status.to_json() for status in statuses],
    }


def show_nodes(network: Network) -> None:
    """Prints the nodes of a new network."""
    for node in network.nodes:
        print_line(f"{node.name}  {node.role}\n  enode    {node.enode}\n  account  {node.identity.account}")
        address = address_to_vote_for(network.spec.consensus.kind, node.identity)
        if address and address != node.identity.account:
            print_line(f"  validator address  {address}")
        if node.identity.tm_key:
            print_line(f"  TM key   {node.identity.tm_key}")


def show_started(statuses: Sequence[NodeStatus]) -> None:
    """Prints the nodes of a network that has just started."""
    print_table(
        ["NODE", "ROLE", "STATE", "BLOCK", "PEERS", "RPC"],
        [[label_of(s), s.role, s.state, _or_dash(s.block), _or_dash(s.peers), s.rpc_url] for s in statuses],
    )
    _show_tm_keys(statuses)
    show_problems(statuses)


def show_problems(statuses: Sequence[NodeStatus], *, without: Collection[str] = ()) -> None:
    """Prints each problem once, with the nodes that have it. Leaves out the codes in `without`, and what the table of
    the nodes shows already."""
    names: dict[str, list[str]] = {}
    for status, problem in causes_in(statuses):
        in_table = problem.code == PEERS_MISSING or (problem.code == NOT_READY and not status.error)
        if not in_table and problem.code not in without:
            names.setdefault(str(problem), []).append(label_of(status))
    for text, labels in names.items():
        print_line(f"{', '.join(labels)}: {text}")


def _show_versions(statuses: Sequence[NodeStatus]) -> None:
    """Prints one line for each combination of versions that members run."""
    aliases = {name: alias for status in statuses for name, alias in status.aliases.items()}
    for software, names in nodes_by_software(statuses).items():
        is_all = not aliases and names == [status.name for status in statuses]
        print_line(f"versions{'' if is_all else ' of ' + ', '.join(aliases.get(n, n) for n in names)}: {software}")


def _show_tm_keys(statuses: Sequence[NodeStatus]) -> None:
    """Prints the nodes' TM public keys, if the network has private transactions."""
    if rows := [[label_of(status), status.tm_key] for status in statuses if status.tm_key]:
        print_table(["PARTY", "TM PUBLIC KEY"], rows)


def show_beside(spec: NetworkSpec) -> None:
    """Prints the URLs of the gateway and the dashboard, if the network has them."""
    if url := gateway_url(spec):
        print_line(f"one URL for all nodes: {url}")
    if way := dashboard_access(spec):
        print_line(f"dashboard: {way}")


def show_accounts(directory: NetworkDirectory, spec: NetworkSpec) -> None:
    """Prints how to get the keys of the developer accounts, if there are any."""
    from quorumkit.operations.applications.developer_accounts import has_well_known_keys

    if accounts := spec.genesis.accounts:
        count = len(accounts.addresses)
        which = f"{count} accounts with {format_ether(accounts.balance)} each" if count > 1 else "an account with ether"
        print_line(f"{which}: quorumkit accounts --show-keys")
        if spec.runtime == "kubernetes" and has_well_known_keys(spec):
            warn(
                "the keys of these accounts are public: anybody who can reach the cluster's JSON-RPC can spend their "
                "ether"
            )


def show_statuses(
    spec: NetworkSpec,
    statuses: Sequence[NodeStatus],
    *,
    as_json: bool,
    watched: bool = False,
    waiting: Sequence[Decision] = (),
) -> None:
    """Prints the nodes' statuses; as JSON on one line if more statuses will follow (`watched`). `waiting` are the
    decisions that wait for this operator."""
    if as_json:
        decisions = {"decisions": [decision.to_json() for decision in waiting]} if waiting else {}
        print_json(statuses_json(spec, statuses) | decisions, one_line=watched)
        return
    if watched and is_terminal(sys.stdout):
        click.clear()
    running = sum(status.ready for status in statuses)
    print_line(f"{summary(spec, statuses)}: {running} of {len(statuses)} running{'  (Ctrl-C ends)' if watched else ''}")
    votes = any(status.validator_address for status in statuses)  # not used for votes with bft and raft
    print_table(
        ["NODE", "STATE", "ROLE", "BLOCK", "PEERS", "RPC", "PID", "DISK", *(["VALIDATOR ADDRESS"] if votes else [])],
        [
            [
                label_of(s),
                s.state,
                s.role,
                _or_dash(s.block),
                f"{_or_dash(s.peers)}/{s.expected_peers}",
                s.rpc_url,
                _or_dash(s.pid),
                str(s.disk or "-"),
                *([_or_dash(s.validator_address)] if votes else []),
            ]
            for s in statuses
        ],
    )
    _show_tm_keys(statuses)
    _show_versions(statuses)
    show_beside(spec)
    for status in statuses:
        if status.last_backup is not None:
            age = duration_words(max(0.0, time.time() - status.last_backup))
            due = time.strftime("; the next is due at %Y-%m-%d %H:%M UTC", time.gmtime(status.next_backup))
            print_line(f"{label_of(status)}: the last scheduled backup is {age} old{due if status.next_backup else ''}")
    show_problems(statuses, without=[DECISION_WAITS] if waiting else [])
    if any(_is_stuck(status) for status in statuses):
        print_line("if the missing validators are lost for good, the others can continue: quorumkit recover --help")
    for decision in waiting:
        print_line(f"a decision waits for you: {decision.subject} (see `quorumkit votes`)")


def _is_stuck(status: NodeStatus) -> bool:
    """Whether consensus has waited for long, and no recovery of other nodes explains that. A node that has found no
    peer since its start does not take part in consensus yet."""
    if status.figures.get("waits_for"):
        waited = status.figures.get("height_seconds") or 0
    elif status.state == "waiting" and "consensus_height" in status.figures and status.block_seen:
        waited = time.time() - status.block_seen
    else:
        return False
    return waited > _LONG_WAIT and not status.figures.get(MISSED_RECOVERY)


def show_verification(verification: Verification) -> None:
    """Prints the result of `quorumkit verify`."""
    count = len(verification.reads)
    if verification.ok:
        print_done(
            f"verified in {verification.seconds:.1f} s: contract {verification.contract} holds {verification.value} "
            f"on {f'all {count} nodes' if count > 1 else 'its one node'} at block {verification.block}, "
            "with the same hash"
        )
        if verification.others:
            if verification.private:
                print_done(f"a private contract of this node reads {verification.value}")
            show_other_chains(verification.others)
        elif verification.private:
            *others, last = verification.private.parties
            parties = f"{', '.join(others)} and {last}"
            print_done(f"a private contract reads {verification.value} on {parties}, and nothing on any other node")
        return
    print_line(f"NOT verified after {verification.seconds:.1f} s")
    if verification.private and not verification.private.ok:
        print_line(
            f"  the private contract of {' and '.join(verification.private.parties)}: {verification.private.reads}"
        )
    for name, value in verification.reads.items():
        if name in verification.errors:
            print_line(f"  {name}: {verification.errors[name]}")
        elif value is None:
            print_line(f"  {name}: has not reached the block")
        elif value != verification.value:
            print_line(f"  {name}: reads {value}, not {verification.value}")
    for name, height in verification.others.different.items() if verification.others else ():
        print_line(f"  {name}: has decided another block at consensus height {height}")
    if not verification.hashes_equal and not verification.errors:
        print_line(f"  the nodes do not agree on block {verification.block}")


def show_other_chains(others: OtherChains) -> None:
    """Prints which other members have the same chain, and what a single member could not check."""
    if others.same:
        print_done(f"{', '.join(others.same)} {'have' if others.same[1:] else 'has'} decided the same blocks")
    for text in others.not_checked:
        print_line(f"not checked: {text}")


def show_next_step(directory: NetworkDirectory, spec: NetworkSpec) -> None:
    """Prints how to start a new network. Without Quorumkit, Compose needs the node image first."""
    print_line("start it: quorumkit up")
    if spec.runtime == "compose":
        image = "" if spec.compose.image else f"quorumkit image build --dir {quoted(directory.path)}, then "
        print_line(f"or with Compose alone: {image}docker compose up -d in {directory.path}")


def _or_dash(value: Any) -> str:
    return "-" if value is None else str(value)


def show_member(directory: NetworkDirectory, spec: NetworkSpec) -> None:
    """Prints what the other members must reach, if the directory is a member's."""
    if spec.member and spec.link.port:
        behind = f", which must lead to port {spec.link.listen_port} of this machine" if spec.link.listen_port else ""
        print_line(f"the other members must reach {spec.member.host} at the port {spec.link.port}{behind}")
    elif spec.member and spec.member.host:
        from quorumkit.platforms.member_ports import member_ports

        ports = member_ports(spec, directory.node(f"node{spec.member.ordinal}")).for_members
        print_line(f"the other members must reach {spec.member.host} at the ports {', '.join(map(str, ports))}")
