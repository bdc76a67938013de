"""Faults between members become problems on the node that can act. On real sockets, without clients."""

from __future__ import annotations

import asyncio
import shutil
import socket
from dataclasses import replace

import pytest

from quorumkit.errors import NodeError
from quorumkit.membership import peer_files
from quorumkit.membership.confirming import sign_welcome
from quorumkit.membership.invitations import parse_invitation
from quorumkit.membership.membership import Membership
from quorumkit.membership.names import Resolver
from quorumkit.membership.refusals import MemberRefusal
from quorumkit.membership.store import ExchangeStore
from quorumkit.util.addresses import Endpoint
from support.exchange_nodes import Chain, Participant
from support.invited_nodes import (
    change_files,
    exchange_of,
    found,
    join,
    peer_names,
    started,
    until_all_are_peers,
    until_known,
)
from support.ports import free_ports
from support.problems import assert_ends
from support.waiting import until

pytestmark = pytest.mark.virtual_time


def problems(node: Participant) -> dict[str, str]:
    return {each.code: str(each) for each in listed(node)}


def listed(node: Participant):
    return exchange_of(node).roster.problems.all


def copy_of(nodes, node: Participant, folder: str) -> Participant:
    """Returns a backup of a node, ready to start at the same address."""
    shutil.copytree(node.directory, nodes.folder / folder)
    nodes.participants.append(copy := Participant(node.settings, nodes.folder / folder, chain=node.chain))
    return copy


def move(node: Participant) -> Participant:
    node.settings = replace(node.settings, bind=Endpoint("127.0.0.1", free_ports(1)[0]))
    return node


def port_of(member: int, node: Participant) -> int:
    return ExchangeStore(node.directory).read_documents()[member - 1].exchange_port


async def invite_back(issuer: Participant, name: str):
    issued = await exchange_of(issuer).inviter.invite(name, 600, returns=True)
    return parse_invitation(issued["invitation"], "the test")


async def test_old_machine_of_a_member_that_has_moved_stands_aside(exchange_nodes) -> None:
    async with exchange_nodes(1) as nodes:
        bank = await found(nodes)
        old = await join(nodes, bank, "insurer")
        await old.die()
        new = await started(move(copy_of(nodes, old, "new")))
        assert port_of(2, bank) == new.settings.bind.port

        old.start()
        await until(lambda: "second_copy" in problems(old), "the old machine notices")
        assert not exchange_of(old).locked.is_set(), "its client must not start"
        assert [*problems(new)] == ["older_copy"]
        await exchange_of(bank).sync_all()
        assert port_of(2, bank) == new.settings.bind.port

        during = listed(old)
        await asyncio.gather(old.die(), new.die())
        await started(old)  # the member moves back
        await until(lambda: port_of(2, bank) == old.settings.bind.port, "the bank has the old address again")
        assert not problems(old)
        assert_ends("second_copy", during, listed(old))


async def test_members_name_the_closed_ports(exchange_nodes) -> None:
    async with exchange_nodes(1) as nodes:
        bank = await found(nodes)
        insurer = await join(nodes, bank, "insurer")
        await insurer.die()
        (port,) = free_ports(1)
        insurer.settings = replace(insurer.settings, p2p_port=port)
        exchange_of(await started(insurer)).watch_client(lambda: "running", lambda reason: None)
        assert await exchange_of(insurer).connect_back() == ["bank"]
        assert f"bank cannot connect to this node's port {port}: open" in problems(insurer)["port_closed"]
        assert not problems(bank)
        during = listed(insurer)
        with socket.create_server(("127.0.0.1", port)):
            await until(lambda: not problems(insurer), "the node notices by itself that the port is open")
        assert_ends("port_closed", during, listed(insurer))


async def test_invited_member_stays_a_peer_without_its_host_name(exchange_nodes, monkeypatch) -> None:
    monkeypatch.setattr(peer_files, "ABSENT_AFTER", 0.1)
    async with exchange_nodes(1) as nodes:
        bank = await found(nodes)
        await until_all_are_peers(bank, await join(nodes, bank, "insurer"))
        with monkeypatch.context() as outage:
            outage.setattr(Resolver, "is_missing", lambda self, host: True)
            await until(lambda: "the host name of insurer" in problems(bank).get("name_unresolved", ""), "the problem")
            assert peer_names(bank) == {"insurer"}
            during = listed(bank)
        await until(lambda: not problems(bank), "the name is back")
        assert_ends("name_unresolved", during, listed(bank))


async def test_node_from_before_its_rotations_says_so_and_a_rotation_heals_it(exchange_nodes) -> None:
    async with exchange_nodes(1) as nodes:
        bank = await found(nodes)
        insurer = await join(nodes, bank, "insurer")
        restored = copy_of(nodes, insurer, "backup")
        for _ in range(2):
            identity = await change_files(insurer, "account")
            await exchange_of(insurer).apply_keys()
            await until_known(identity, bank)
        await insurer.die()

        await started(restored)
        assert "`quorumkit keys rotate --key account --again`" in problems(restored)["keys_outdated"]
        assert exchange_of(bank)._local.contacts.troubled == {2}
        during = listed(restored)

        identity = await change_files(restored, "account")
        await exchange_of(restored).apply_keys()
        await until_known(identity, bank)
        await until(lambda: not problems(restored) and not exchange_of(bank)._local.contacts.troubled, "it is healed")
        assert_ends("keys_outdated", during, listed(restored))


async def test_keys_count_as_refused_only_if_most_answering_members_say_so(exchange_nodes, monkeypatch) -> None:
    def refuse(member):
        async def take_sender(*_, **__):
            raise MemberRefusal("replaced", "its keys were replaced")

        monkeypatch.setattr(exchange_of(member)._updater, "take_sender", take_sender)

    async with exchange_nodes(1) as nodes:
        bank = await found(nodes)
        insurer, port = await join(nodes, bank, "insurer"), await join(nodes, bank, "port")
        await until_all_are_peers(bank, insurer, port)
        refuse(port)
        await exchange_of(bank)._updater.sync_all()
        assert [each.code for each in listed(bank)] == ["refused"]
        assert problems(bank)["refused"].startswith("port refuses this node")
        refuse(insurer)
        await until(lambda: [*problems(bank)] == ["keys_outdated"], "it asks the insurer again by itself")


async def test_early_backup_returns_with_an_invitation_of_any_member(exchange_nodes) -> None:
    async with exchange_nodes(1) as nodes:
        bank = await found(nodes)
        insurer = await join(nodes, bank, "insurer")
        early = copy_of(nodes, insurer, "backup")
        early.chain = Chain()  # without peers it learns nothing from the chain
        port = await join(nodes, bank, "port")
        bank.chain.vote_in(port)
        customs = await join(nodes, port, "customs")
        await until_all_are_peers(insurer, port, customs)
        await asyncio.gather(bank.die(), insurer.die())

        await started(early)
        await exchange_of(customs).sync_all()
        assert "--returning" in problems(early)["unknown_member"]
        assert peer_names(early) == {"bank"}
        during = listed(early)

        with pytest.raises(NodeError, match="for the present node key of port"):
            await exchange_of(early).come_back(await invite_back(customs, "port"))
        invitation = await invite_back(customs, "insurer")  # customs is no validator
        assert await exchange_of(early).come_back(invitation)
        assert early.record.identity == insurer.record.identity
        await until_all_are_peers(early, port, customs)
        await until(lambda: not problems(early), "it accepts the others")
        assert_ends("unknown_member", during, listed(early))
        assert not await exchange_of(early).come_back(invitation)


async def test_members_that_have_all_moved_find_each_other_with_invitations(exchange_nodes) -> None:
    async with exchange_nodes(1) as nodes:
        bank = await found(nodes)
        members = [bank, await join(nodes, bank, "insurer"), await join(nodes, bank, "port")]
        await until_all_are_peers(*members)
        await asyncio.gather(*(each.die() for each in members))
        for each in members:
            await started(move(each))
        for each in members[1:]:
            await exchange_of(each).come_back(await invite_back(bank, each.directory.name))
        expected = [each.settings.bind.port for each in members]
        await until(lambda: all([port_of(n, each) for n in (1, 2, 3)] == expected for each in members), "the addresses")


async def test_unconnected_member_is_told_the_present_addresses(exchange_nodes) -> None:
    async with exchange_nodes(1) as nodes:
        bank = await found(nodes)
        insurer = await join(nodes, bank, "insurer")
        await asyncio.gather(bank.die(), insurer.die())
        exchange_of(await started(move(bank))).roster.see_connected(())
        await exchange_of(bank).sync_all()
        await started(insurer)
        await until(lambda: port_of(1, insurer) == bank.settings.bind.port, "before a routine sync", timeout=15)


async def test_welcome_with_a_name_wins_in_either_order(exchange_nodes) -> None:
    async with exchange_nodes(1) as nodes:
        bank = await found(nodes)
        local = exchange_of(bank)._local
        nameless, named, other = (
            sign_welcome(local, local.membership, 2, "ab" * 64, name) for name in (None, "port", "x")
        )
        for order in ((nameless, named), (named, nameless)):
            members = Membership(local.membership.lock)
            for welcome in order:
                members.welcome(welcome, source="node3")
            assert (members.welcomes.names, members.welcomes.signed) == ({2: "port"}, [named])
        with local.refusals_logged("node3"):
            members.welcome(other, source="node3")
        assert "node2 was welcomed with another key or name" in problems(bank)["rosters_differ"]
