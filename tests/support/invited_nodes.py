"""A network that one member founds and others join by invitation, on real local sockets and without clients."""

from __future__ import annotations

import asyncio
import shutil
from dataclasses import replace
from pathlib import Path

from quorumkit.membership.exchange import Exchange
from quorumkit.membership.invitations import Invitation, parse_invitation
from quorumkit.membership.joining import redeem
from quorumkit.membership.names import Names
from quorumkit.membership.settings import ExchangeSettings
from quorumkit.membership.shared_settings import member_spec
from quorumkit.membership.store import ExchangeStore, Joined
from quorumkit.model.node_keys import (
    KEYSTORE,
    NODEKEY,
    PASSWORD,
    PublicIdentity,
    generate_secrets,
    load_identity,
    write_secrets,
)
from quorumkit.util.addresses import Endpoint
from support.exchange_nodes import Chain, ExchangeNodes, Participant
from support.exchange_samples import spec_of
from support.ports import free_ports
from support.waiting import until


def exchange_of(node: Participant) -> Exchange:
    assert node.exchange is not None
    return node.exchange


async def found(nodes: ExchangeNodes, name: str = "bank", **fields: object) -> Participant:
    """Starts the only node of `nodes` as a founder. The nodes that it invites share its chain."""
    founder = nodes.participants[0]
    spec = spec_of(1, member={"name": name, "host": "127.0.0.1"}, admission="invitation", **fields)
    founder.settings, founder.chain = replace(nodes.participant(1, spec).settings, names=Names(1)), Chain()
    return await started(founder)


async def started(node: Participant) -> Participant:
    node.start()
    await node.locked()
    return node


async def invite(issuer: Participant, name: str, seconds: float = 600, *, replaces: bool = False) -> Invitation:
    issued = await exchange_of(issuer).inviter.invite(name, seconds, replaces=replaces)
    return parse_invitation(issued["invitation"], "the test")


async def redeemed(
    nodes: ExchangeNodes, invitation: Invitation, *, folder: str = "", port: int | None = None
) -> Participant:
    """Redeems an invitation, and returns the node without starting it."""
    directory: Path = nodes.folder / (folder or invitation.name)
    bind = Endpoint("127.0.0.1", port or free_ports(1)[0])

    def settings_for(joined: Joined) -> ExchangeSettings:
        spec = member_spec(joined, {}, {}, source="the test")
        usual = nodes.participant(joined.ordinal, spec, at=1).settings
        return replace(usual, names=Names(1), bind=bind, secret=ExchangeStore(directory).secret_path)

    node = Participant(settings_for(await redeem(invitation, directory, settings_for)), directory)
    node.chain = nodes.participants[0].chain
    nodes.participants.append(node)
    return node


async def join(nodes: ExchangeNodes, issuer: Participant, name: str) -> Participant:
    return await started(await redeemed(nodes, await invite(issuer, name)))


def peer_names(node: Participant) -> set[str]:
    record = node.record
    return {record.aliases.get(peer.name, peer.name) for peer in record.peers}


async def until_all_are_peers(*members: Participant) -> None:
    """Waits until each of these nodes has all the others as peers."""

    async def has_others(node: Participant) -> None:
        others = {each.record.identity.enode_key for each in members if each is not node}
        await until(lambda: others <= {peer.enode.key for peer in node.record.peers}, f"{node.directory.name}'s peers")

    await asyncio.gather(*map(has_others, members))


_KEY_FILES = {"enode_key": (NODEKEY,), "account": (KEYSTORE, PASSWORD)}


async def change_files(node: Participant, field: str, *, stolen: bool = False) -> PublicIdentity:
    """Announces a new key for this field of the identity, and puts it in place."""
    source = node.directory.with_name(f"keys for {node.directory.name}")
    source.mkdir()
    write_secrets(source, generate_secrets())
    identity = replace(load_identity(node.directory), **{field: getattr(load_identity(source), field)})
    await exchange_of(node).announce_keys(identity, stolen=stolen)
    for path in _KEY_FILES[field]:
        shutil.rmtree(node.directory / path, ignore_errors=True)
        (source / path).replace(node.directory / path)
    shutil.rmtree(source)
    return identity


async def until_known(identity: PublicIdentity, *nodes: Participant) -> None:
    def knows(directory: Path) -> bool:
        return identity in [document.identity for document in ExchangeStore(directory).read_documents()]

    await until(lambda: all(knows(node.directory) for node in nodes), "the new keys", timeout=20)
