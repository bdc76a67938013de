"""Creates a member's directory from an invitation: `quorumkit join`."""

from __future__ import annotations

import asyncio
import shutil
import time
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any

from quorumkit.engines.binaries import installer_for
from quorumkit.errors import NodeError, UsageError
from quorumkit.membership.http_api import ExchangeClient
from quorumkit.membership.invitations import Invitation
from quorumkit.membership.joining import redeem
from quorumkit.membership.link_access import read_access
from quorumkit.membership.names import Names, Resolver
from quorumkit.membership.settings import ExchangeSettings
from quorumkit.membership.shared_settings import member_spec, shared_fields, spec_before_joining
from quorumkit.membership.state_file import fetch_state
from quorumkit.membership.store import ExchangeStore, Joined
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.directory_lock import locked
from quorumkit.model.genesis_state import STATE_NAME
from quorumkit.model.network import node_names
from quorumkit.model.node_keys import NODEKEY, load_identity
from quorumkit.model.node_status import NodeStatus
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_file import changed_spec, load_spec
from quorumkit.model.spec_input import expand
from quorumkit.model.spec_writing import ensure_spec
from quorumkit.operations.bootstrap import write_start_files
from quorumkit.operations.exports.alloc import copy_state
from quorumkit.operations.lifecycle.chain_copies import check_copy, copy_chain, has_had_chain
from quorumkit.operations.lifecycle.link import check_link, newcomer_fields
from quorumkit.operations.lifecycle.own_keys import OwnKeys
from quorumkit.operations.lifecycle.requested_spec import check_request, with_binary
from quorumkit.operations.lifecycle.up import start_network
from quorumkit.operations.other_chains import connect_back
from quorumkit.operations.waiting import wait_until_status
from quorumkit.platforms.container_engine import expected_engine
from quorumkit.platforms.identities import JOIN_SECRET
from quorumkit.platforms.member_ports import member_ports
from quorumkit.platforms.nodes import OpenNetwork, open_nodes
from quorumkit.platforms.ports import claimed_ports
from quorumkit.util.addresses import Endpoint
from quorumkit.util.files import SECRET_MODE, private_directory, sha256_of, write_atomic
from quorumkit.util.reporting import Progress
from quorumkit.util.sealed_http import read_join_secret

_NEWCOMER = "joining"
"""Name of the node's directory until the network has given the node its number."""
_PEERS_TIMEOUT = 15.0
"""Seconds to wait for the remaining peers once the node is in sync. They belong to others, and may be away."""


@dataclass(frozen=True)
class OwnSettings:
    """The settings that a new member chooses itself."""

    fields: Mapping[str, Any]
    """Fields of the spec by dotted path; None if an option was not given."""
    file: Path | None = None
    """A spec file with further fields."""
    binary: Path | None = None
    chain: Path | None = None
    """A copy of the public chain to start from."""
    state: Path | None = None
    """The member's own export of the state that the network began with. Without it, a member sends the file."""
    keys: OwnKeys = field(default_factory=OwnKeys)
    """Keys that the member brings from another network."""

    @property
    def source(self) -> str:
        return str(self.file or "the options given")


@dataclass(frozen=True)
class JoinResult:
    """A member's node after `join`."""

    network: OpenNetwork
    status: NodeStatus
    awaits_approval: bool
    """Whether the node replaces a lost one, and runs only once the validators have approved that."""


@claimed_ports()
def join_network(
    directory: NetworkDirectory,
    invitation: Invitation,
    own: OwnSettings,
    progress: Progress,
    *,
    timeout: float | None = None,
) -> JoinResult:
    """Redeems an invitation, starts the node, and waits until it is in sync. After an interruption, or in the directory
    that the invitation has created, the next call does what is left.

    Raises:
        UsageError: the directory has another network, or the settings are wrong. The invitation is then unused.
        QuorumkitError: see `redeem` and `start_network`.
    """
    if invitation.returns:
        return _in_sync(_come_back(directory, invitation, own, progress), progress, timeout)
    was_there = directory.path.exists()
    if own.chain:
        check_copy(own.chain, invitation.genesis)
    try:
        with locked(directory):
            spec = _enter(directory, invitation, own, progress)
            if spec.genesis.state_sha256 and not directory.genesis_state.exists():
                asyncio.run(_fetch_state(directory, spec, invitation, progress))
    except BaseException:
        if not was_there and not directory.exists() and not (directory.node(_NEWCOMER) / NODEKEY).exists():
            shutil.rmtree(directory.path, ignore_errors=True)
        raise
    network = open_nodes(directory, spec)
    if own.chain and not has_had_chain(spec, node := directory.node(node_names(spec)[0])):
        copy_chain(spec, own.chain, node, progress)
    if _awaits_approval(directory.node(node_names(spec)[0]), spec):
        network.platform.install(progress)
        if spec.runtime == "process":
            # The node learns its network's CometBFT only after this command has ended, so it must have all of them.
            installer_for(spec).install(
                spec.engine.version,
                override=directory.engine_override(spec),
                image=spec.engine.image,
                progress=progress,
            )
        write_start_files(network)
        asyncio.run(network.platform.start(None, progress))
        return JoinResult(network, asyncio.run(network.look())[0], awaits_approval=True)
    return _in_sync(network, progress, timeout)


def _in_sync(network: OpenNetwork, progress: Progress, timeout: float | None) -> JoinResult:
    start_network(network, progress, timeout=timeout)
    asyncio.run(network.until(lambda statuses: statuses[0].complete, timeout=_PEERS_TIMEOUT))
    progress("asking other members to connect to this node's ports")
    asyncio.run(connect_back(network))
    return JoinResult(network, asyncio.run(network.status())[0], awaits_approval=False)


def _come_back(
    directory: NetworkDirectory, invitation: Invitation, own: OwnSettings, progress: Progress
) -> OpenNetwork:
    """Starts the member's existing node, and has it take the present members from the invitation's issuer."""
    if not directory.exists():
        raise UsageError(
            f"the invitation is for the existing node of {invitation.name}, and {directory.path} has none",
            hint="name the member's directory, or restore its backup first; without either, "
            "ask a validator for `members invite NAME --replace`",
        )
    spec = directory.read_spec()
    if spec.member is None or spec.member.name != invitation.name:
        raise UsageError(
            f"the invitation is for the existing node of {invitation.name}, and {directory.path} has another",
            hint=f"run the command in {invitation.name}'s directory",
        )
    if own.file or own.binary or own.chain or own.state or own.keys:
        raise UsageError("a returning node keeps its settings, keys and chain", hint="give only --invitation-file")
    check_request(spec, own.fields, directory)
    network, name = open_nodes(directory, spec), node_names(spec)[0]
    _is_of_network(directory, directory.node(name), invitation)
    network.platform.install(progress)
    write_start_files(network)

    async def take_members() -> None:
        await network.platform.start(None, progress)
        await wait_until_status(network, name, _has_read_its_members, "not started", progress)
        progress(f"asking {invitation.endpoint}")
        (before,) = await network.status()
        if await network.at(name).ask("node_come_back", invitation.text) and before.pid:
            # Until the old client has ended, the status shows the halt that the invitation is meant to end.
            await wait_until_status(network, name, partial(_has_restarted, before.pid), "not restarted", progress)

    asyncio.run(take_members())
    return network


def _has_restarted(old_pid: int, status: NodeStatus) -> bool:
    return status.pid not in (None, old_pid) or status.state == "failed"


def _has_read_its_members(status: NodeStatus) -> bool:
    return status.started or status.state in ("restarting", "failed")


def _enter(directory: NetworkDirectory, invitation: Invitation, own: OwnSettings, progress: Progress) -> NetworkSpec:
    """Writes the member's spec, its join secret and its node's directory, unless they exist."""
    newcomer = directory.node(_NEWCOMER)
    if directory.exists():
        spec = directory.read_spec()
        if spec.member is None or spec.member.name != invitation.name:
            raise _in_use(directory)
        check_request(spec, own.fields, directory)
        if _is_of_network(directory, directory.node(node_names(spec)[0]), invitation):
            progress("this directory has joined before, and keeps its keys; new keys need a new directory")
            own.keys.install(directory.node(node_names(spec)[0]))
            _bring_state(directory, spec, own.state)
            return spec
        own = replace(own, fields={}, file=directory.spec, binary=None)
    store = ExchangeStore(newcomer)
    joined = store.read_joined()
    early = spec_before_joining(load_spec(own.file) if own.file else {}, own.fields, source=own.source)
    own = replace(own, fields={**own.fields, **newcomer_fields(invitation, early)})

    def check(offer: Joined) -> ExchangeSettings:
        """Refuses what does not fit the network, while the invitation is still unused."""
        spec = _spec(offer, own)
        check_link(spec, spec.link)
        if spec.runtime == "compose":
            expected_engine().check(spec)
        if own.keys:
            own.keys.check_fit(spec)
        _bring_state(directory, spec, own.state)
        return _settings(spec, newcomer)

    if joined is None:
        _check_host(own.fields.get("member.host"), invitation)
        progress(f"asking {invitation.endpoint}")
        private_directory(directory.nodes)
        own.keys.install(newcomer)
        joined = asyncio.run(redeem(invitation, newcomer, check, link=early.link))
    elif joined.name != invitation.name or not _is_of_network(directory, newcomer, invitation):
        raise _in_use(directory)
    spec = _spec(joined, own)
    ensure_spec(directory, spec)
    write_atomic(directory.path / JOIN_SECRET, store.secret_path.read_bytes(), mode=SECRET_MODE)
    node = directory.node(node_names(spec)[0])
    if node.exists():  # remains of the node that was lost
        node.rename(private_directory(directory.removed) / f"{node.name}.{int(time.time())}")
    newcomer.rename(node)
    return spec


def _bring_state(directory: NetworkDirectory, spec: NetworkSpec, given: Path | None) -> None:
    """Copies the member's own export, if it has one, after checking that the network began with the same state.

    Raises:
        UsageError: the network began with another state.
    """
    if given is None:
        return
    if spec.genesis.state_sha256 is None:
        raise UsageError("--alloc: the network did not begin with an exported state", hint="leave the option out")
    if sha256_of(given) != spec.genesis.state_sha256:
        raise UsageError(
            f"the network began with an exported state, and {given} differs from it",
            hint="export the same block with the same choices, or leave out --alloc to accept the founder's state",
        )
    copy_state(given, directory)


async def _fetch_state(
    directory: NetworkDirectory, spec: NetworkSpec, invitation: Invitation, progress: Progress
) -> None:
    """Fetches the state that the network began with, from the validator that invited, or else from another member.

    Raises:
        NodeError: no member has sent it.
    """
    documents = ExchangeStore(directory.node(node_names(spec)[0])).read_documents()
    endpoints = [invitation.endpoint, *(each.exchange for each in documents)]
    client = ExchangeClient(
        read_join_secret(directory.path / JOIN_SECRET), Resolver(None), access=read_access(spec.link)
    )
    try:
        await fetch_state(client, endpoints, str(spec.genesis.state_sha256), directory.genesis_state, progress)
    except NodeError as error:
        hint = f"run the command again; or ask a member for its {STATE_NAME}, and give it with --alloc"
        raise NodeError(error.message, hint=hint) from None
    finally:
        await client.close()


def _is_of_network(directory: NetworkDirectory, node: Path, invitation: Invitation) -> bool:
    """Returns whether the node has joined the invitation's network; False if it has joined none.

    Raises:
        UsageError: it is in another network.
    """
    lock = ExchangeStore(node).read_lock()
    if lock is not None and lock.genesis != invitation.genesis:
        raise _in_use(directory)
    return lock is not None


def _in_use(directory: NetworkDirectory) -> UsageError:
    return UsageError(
        f"{directory.path} already has another network or member than the invitation is for",
        hint="name a new directory; to give settings of your own, use --spec FILE",
    )


def _check_host(host: str | None, invitation: Invitation) -> None:
    if host and Endpoint(host, 1).is_loopback and not invitation.endpoint.is_loopback:
        raise UsageError(
            f"--host: the other members run on other machines, and cannot reach {host}",
            hint="give this machine's address or host name",
        )


def _spec(joined: Joined, own: OwnSettings) -> NetworkSpec:
    """Returns the member's spec.

    Raises:
        UsageError: the member's own settings are wrong, or contradict the network's.
    """
    written = load_spec(own.file) if own.file else {}
    source = own.source
    spec = member_spec(joined, written, own.fields, source=source)
    for path, value in shared_fields(expand(written)).items():
        if path != "admission" and changed_spec(spec, {path: value}, source=source) != spec:
            raise UsageError(f"{source}: {path} differs from the network's, which all members share", hint="remove it")
    if spec.runtime == "kubernetes":
        raise UsageError("runtime: a member's directory uses process or compose", hint="install the chart instead")
    return with_binary(spec, own.binary)


def _settings(spec: NetworkSpec, node: Path) -> ExchangeSettings:
    """Returns the settings that the node's first document needs."""
    assert spec.member is not None
    ports = member_ports(spec, node)
    own = ports.endpoints
    return ExchangeSettings(
        spec=spec,
        ordinal=spec.member.ordinal,
        names=Names(ports.exchange.port),
        secret=ExchangeStore(node).secret_path,
        host=own.p2p.host,
        bind=ports.exchange,
        p2p_bind=own.p2p_bind,
        p2p_port=own.p2p.port,
        rpc_bind=own.rpc_bind,
        rpc_url=own.rpc_url,
        ports=own.ports,
        tm_bind=own.tm_bind,
        link_port=spec.link.port or None,
    )


def _awaits_approval(node: Path, spec: NetworkSpec) -> bool:
    """Whether the node's ordinal still belongs to the node that it replaces."""
    key = load_identity(node, spec.engine_profile.further_keys).enode_key
    return all(document.enode_key != key for document in ExchangeStore(node).read_documents())
