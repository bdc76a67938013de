"""Checks what a program can check of docs/how-to/before-production.md, on a running network."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Sequence
from typing import Any

from quorumkit.errors import QuorumkitError
from quorumkit.model.health import problems_in
from quorumkit.model.node_directory import NodeDirectory
from quorumkit.model.node_status import NOT_FINAL, NodeStatus
from quorumkit.model.spec import NetworkSpec
from quorumkit.operations.applications.developer_accounts import has_well_known_keys
from quorumkit.operations.governance.rules_votes import has_rules
from quorumkit.operations.governance.validators import WITNESSED, load_validators
from quorumkit.operations.keys.sealing import list_keys
from quorumkit.operations.privacy.private_contracts import can_change_parties
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.amounts import duration_words, size_words
from quorumkit.util.reporting import Finding

_BACKUP_DAYS = 7
"""Age of the last backup from which it is noted."""
_DAY = 86_400  # seconds


async def check_readiness(nodes: OpenNetwork, statuses: Sequence[NodeStatus]) -> list[Finding]:
    """Returns a finding for each item of the checklist; none if no node runs. All are `ok` or notes, as a network for
    tests needs none of them."""
    statuses = [status for status in statuses if status.started]
    if not statuses:
        return []
    spec = nodes.spec
    # A node's own directory has no spec, and its record does not have these settings.
    has_spec = not isinstance(nodes.directory, NodeDirectory)
    findings = [
        await _validators(nodes, statuses[0].name),
        *([_members(spec), await _keys(nodes)] if has_spec else []),
        await _roles(nodes, statuses[0].name),
        *([_private(nodes, statuses)] if can_change_parties(spec) else []),
        *await _history(nodes, statuses),
        _api_keys(spec),
        _tls(spec),
        *([_link(spec)] if spec.member and spec.consensus.kind == "bft" else []),
        _backups(nodes, statuses),
        *_disks(statuses),
        *([_alerts(spec)] if has_spec else []),
    ]
    wrong: dict[str, Finding] = {}
    for status, problem in problems_in(statuses):
        if item := problem.kind.checklist:
            text = f"{nodes.label(status.name)}: {problem.text}"
            wrong.setdefault(item, Finding(item, "note", text, problem.remedy or None))
    # The note on validators names all that are absent, so a single problem does not replace it.
    return [
        each if (each.subject, each.verdict) == ("validators", "note") else wrong.get(each.subject, each)
        for each in findings
    ]


async def _validators(nodes: OpenNetwork, witness: str) -> Finding:
    with contextlib.suppress(QuorumkitError):
        overview = await load_validators(nodes, blocks=WITNESSED)
        seats = overview.seats
        count = len(seats.holders)
        if seats.absent:
            absent = ", ".join(
                sorted(overview.name_of(one) for one in overview.chain.addresses if not overview.runs(one))
            )
            text = f"{seats}; not signing: {absent}"
            return Finding("validators", "note", text, "start or replace them: quorumkit validators")
        if seats.spare:
            return Finding("validators", "ok", f"{count}, of which {seats.spare} may fail")
        advice = "have at least four: quorumkit validators add NODE"
        return Finding("validators", "note", f"{count}, so blocks stop if one fails", advice)
    return _unknown("validators", nodes, witness)


def _unknown(subject: str, nodes: OpenNetwork, witness: str) -> Finding:
    text = f"not checked, as {nodes.label(witness)} does not answer"
    return Finding(subject, "note", text, "see quorumkit status")


def _members(spec: NetworkSpec) -> Finding:
    if spec.member is None:
        advice = "let each organisation run its own node: docs/how-to/several-organisations.md"
        return Finding("members", "note", "one operator controls all nodes", advice)
    if spec.admission == "secret":
        advice = "set `admission: invitation` on every node"
        return Finding("members", "note", "everybody who has had the join secret can add a node", advice)
    return Finding("members", "ok", "new nodes need an invitation")


def _link(spec: NetworkSpec) -> Finding:
    if spec.link.port:
        return Finding("link", "ok", f"the other members need only port {spec.link.port}, with TLS")
    advice = "set member.link.port for one port with TLS: docs/how-to/one-port.md"
    return Finding("link", "note", "the other members need several ports, of which some have no TLS", advice)


async def _keys(nodes: OpenNetwork) -> Finding:
    spec = nodes.spec
    if spec.genesis.accounts:
        where = "are public" if has_well_known_keys(spec) else "come from an unencrypted mnemonic"
        advice = "give these accounts no roles and nothing of value, or create the network with --accounts 0"
        return Finding("keys", "note", f"the keys of the developer accounts {where}", advice)
    if spec.identities == "generated":
        advice = "protect this directory and its copies, or create the network with --exchange or --member"
        return Finding("keys", "note", "one command created the keys of all nodes", advice)
    found = await list_keys(nodes, nodes.own)
    if found.failures:
        return _unknown("keys", nodes, next(iter(found.failures)))
    keys = [key for node in found.answers.values() for key in node["keys"]]
    devices = ", ".join(key["device"] for key in keys if key.get("device"))
    others = ", ".join(dict.fromkeys(key["key"] for key in keys if not key.get("device")))
    in_memory = f"; a validator key stays in {devices}, and these are in memory: {others}" if devices else ""
    if not all(node["service"] for node in found.answers.values()):
        text = f"whoever gets a node's disk has its {'other ' if devices else ''}keys{in_memory}"
        return Finding("keys", "note", text, "seal them: docs/how-to/seal-keys.md")
    return Finding("keys", "ok", f"each node created its own, and they are sealed{in_memory}")


async def _roles(nodes: OpenNetwork, witness: str) -> Finding:
    if not has_rules(nodes.spec):
        text = f"{nodes.spec.consensus.kind} has no account permissions, and its client gets no fixes"
        return Finding("roles", "note", text, "move to bft: docs/how-to/leave-goquorum.md")
    with contextlib.suppress(QuorumkitError):
        rules = await nodes.at(witness).rules()
        if not rules.has_permissions:
            advice = "quorumkit permissions enable"
            return Finding("roles", "note", "every account may send transactions and deploy contracts", advice)
        if len(rules.admins) < 2:
            advice = "add a second: quorumkit permissions grant ACCOUNT --role admin"
            return Finding("roles", "note", "permissions are on, but depend on one admin's key", advice)
        return Finding("roles", "ok", f"permissions are on, with {len(rules.admins)} admins")
    return _unknown("roles", nodes, witness)


def _private(nodes: OpenNetwork, statuses: Sequence[NodeStatus]) -> Finding:
    """Groups that are not final are a problem of their node, which replaces this finding."""
    for status in statuses:
        if not status.ready:
            return _unknown("private", nodes, status.name)
        if status.tm_key and NOT_FINAL not in status.figures:
            text = f"{nodes.label(status.name)} runs an earlier Quorumkit, whose private results a party can change"
            return Finding("private", "note", text, "upgrade it: docs/how-to/upgrade.md")
    return Finding("private", "ok", "the results of all private groups are final")


async def _history(nodes: OpenNetwork, statuses: Sequence[NodeStatus]) -> list[Finding]:
    """Returns a finding if the network continues another chain."""

    async def ask(name: str) -> Any:
        async with await nodes.client(name) as rpc:
            return await rpc.call("quorumkit_history")

    has_moved = nodes.spec.genesis.first_block > 1
    if not has_moved and not isinstance(nodes.directory, NodeDirectory):
        return []
    found = await nodes.each(ask, [status.name for status in statuses])
    for name, has in found.answers.items():
        if not has["public"] or has["lacksPrivate"]:
            what = "its private transactions" if has["public"] else "the blocks"
            effect = "refuses requests for them" if has["refuses"] else "shows them as empty, which misleads indexers"
            text = f"{nodes.label(name)} lacks {what} before block {int(has['firstBlock'], 16)}, and {effect}"
            if alike := [nodes.label(each) for each, its in found.answers.items() if each != name and its == has]:
                text += f"; the same applies to {', '.join(alike)}"
            option = f" --node {nodes.label(name)}" if has["public"] else ""
            other = f"set rpc.missing_history to {'empty' if has['refuses'] else 'refuse'}"
            advice = f"run quorumkit history add FILE{option}, or {other}: docs/how-to/leave-goquorum.md"
            return [Finding("history", "note", text, advice)]
    if found.failures:
        return [_unknown("history", nodes, next(iter(found.failures)))] if has_moved else []
    return [Finding("history", "ok", "the blocks from before the migration are there")]


def _api_keys(spec: NetworkSpec) -> Finding:
    if spec.rpc.api_keys:
        return Finding("API keys", "ok", "JSON-RPC requires them")
    text = "everybody who reaches JSON-RPC can use the node's account"
    return Finding("API keys", "note", text, "set rpc.api_keys: docs/how-to/api-keys.md")


def _tls(spec: NetworkSpec) -> Finding:
    if not spec.rpc.tls:
        advice = "set rpc.tls before JSON-RPC leaves the machine, unless a proxy encrypts it: docs/how-to/tls.md"
        return Finding("TLS", "note", "JSON-RPC is not encrypted", advice)
    return Finding("TLS", "ok", "JSON-RPC is encrypted, and no certificate expires soon")


def _backups(nodes: OpenNetwork, statuses: Sequence[NodeStatus]) -> Finding:
    advice = "set `backup` in the spec, or make one every day: quorumkit backup --output DIR"
    made = min(status.last_backup or 0 for status in statuses)
    with contextlib.suppress(FileNotFoundError):
        made = max(made, nodes.directory.last_backup.stat().st_mtime)
    if not made:
        return Finding("backups", "note", "none is known in this directory", advice)
    age = max(0.0, time.time() - made)
    text = f"the last one is {duration_words(age)} old"
    if nodes.directory.last_backup.exists() and (path := nodes.directory.last_backup.read_text("utf-8", "replace")):
        advice = "mount another disk there, or use an object store"
        return Finding("backups", "note", f"{text}, but {path} is on the node's own disk", advice)
    return Finding("backups", "ok", text) if age < _BACKUP_DAYS * _DAY else Finding("backups", "note", text, advice)


def _disks(statuses: Sequence[NodeStatus]) -> list[Finding]:
    free = [status.disk.free_bytes for status in statuses if status.disk]  # earlier releases do not report it
    return [Finding("disks", "ok", f"{size_words(min(free))} free, and none is known to fill up soon")] if free else []


def _alerts(spec: NetworkSpec) -> Finding:
    if spec.monitoring:
        return Finding("alerts", "ok", "monitoring is on")
    if spec.ports.health:
        return Finding("alerts", "ok", f"metrics are at port {spec.ports.health}, for your Prometheus")
    field = "ports.health" if spec.runtime == "process" else "monitoring"
    return Finding("alerts", "note", "no monitoring is set up", f"set {field}: docs/how-to/monitoring.md")
