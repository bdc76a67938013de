"""Invitations, names, expulsions and the chain's validators, on real sockets and without clients."""

from __future__ import annotations

import asyncio
import json
import textwrap
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from quorumkit.errors import GenesisMismatchError, NodeError, UsageError
from quorumkit.membership import inviting
from quorumkit.membership.confirming import sign_welcome
from quorumkit.membership.http_api import ExchangeClient, RefusedError
from quorumkit.membership.invitations import Invitation, parse_invitation
from quorumkit.membership.joining import read_invitation
from quorumkit.membership.messages import PullRequest, to_wire
from quorumkit.membership.names import Resolver
from quorumkit.membership.shared_settings import member_spec, shared_spec
from quorumkit.membership.store import ExchangeStore, Joined
from quorumkit.model.members import MemberNetwork
from quorumkit.model.membership_spec import checked_member_name
from quorumkit.platforms.members import invited_by
from quorumkit.util.sealed_http import read_join_secret
from support.exchange_nodes import Chain, ExchangeNodes, Participant, form
from support.exchange_samples import enode_key, proven_of, spec_of
from support.invited_nodes import (
    exchange_of,
    found,
    invite,
    join,
    peer_names,
    redeemed,
    started,
    until_all_are_peers,
)
from support.waiting import until

pytestmark = pytest.mark.costly

SAMPLE = Invitation(name="insurer", secret="s" * 32, host="::1", port=9546, issuer=enode_key(1), genesis="ab" * 32)


def chain_of(node: Participant) -> Chain:
    assert node.chain is not None
    return node.chain


def states(node: Participant) -> list[str]:
    return [each["state"] for each in exchange_of(node).inviter.list_all()]


def local_of(node: Participant) -> Any:
    return exchange_of(node)._local


def stranger(nodes: ExchangeNodes, ordinal: int, spec: Any) -> Participant:
    """Starts a node that has only the join secret."""
    node = nodes.participant(ordinal, spec, name=f"stranger{ordinal}")
    nodes.participants.append(node)
    node.start()
    return node


@pytest.mark.parametrize(
    "saved",
    [
        f"{SAMPLE.text}\n".encode(),
        f"\r\n{SAMPLE.text}\r\n\r\n".encode("utf-8-sig"),
        SAMPLE.text.encode("utf-16"),
        json.dumps({"invitation": SAMPLE.text, "name": "insurer"}).encode(),
        "\n".join(textwrap.wrap(SAMPLE.text, 72, break_on_hyphens=False)).encode(),
        f"Here it is:\n{SAMPLE.text}\nRegards".encode(),
    ],
)
def test_invitation_is_read_however_it_was_saved(tmp_path: Path, saved: bytes) -> None:
    (tmp_path / "invitation").write_bytes(saved)
    assert read_invitation(tmp_path / "invitation") == SAMPLE


@pytest.mark.parametrize(("text", "problem"), [("", "not an invitation"), (SAMPLE.text[:-9], "incomplete")])
def test_other_text_is_refused_without_repeating_it(text: str, problem: str) -> None:
    with pytest.raises(UsageError, match=problem) as caught:
        parse_invitation(text, "file")
    assert SAMPLE.text[5:30] not in str(caught.value)


def test_invitation_given_in_place_of_its_file_is_not_shown() -> None:
    with pytest.raises(UsageError, match=r"^--invitation-file: "):
        read_invitation(Path(SAMPLE.text))


@pytest.mark.parametrize("name", ["node2", "node-2", "node", "2", "0xab", "Bank", "a" * 40, "a.b", "a,b", "bank-", ""])
def test_name_cannot_be_mistaken(name: str) -> None:
    with pytest.raises(ValueError, match=r"must be|reserved"):
        checked_member_name(name)


def test_newcomer_gets_only_the_shared_settings() -> None:
    own = spec_of(1, engine={"binary": "/bin/client", "cache": 512}, rpc={"api_keys": True}, genesis={"free_gas": True})
    sent = shared_spec(own)
    assert "/bin/client" not in sent
    assert "api_keys" not in sent
    hostile = sent.replace("engine:\n", "engine:\n  binary: /bin/client\n")
    spec = member_spec(Joined("insurer", 7, hostile, False), {"engine": {"cache": 64}}, {}, source="test")
    assert (spec.engine.binary, spec.engine.cache, spec.genesis, spec.chain_id) == (None, 64, own.genesis, own.chain_id)


async def test_invited_members_have_names_and_all_are_peers(exchange_nodes) -> None:
    async with exchange_nodes(1) as nodes:
        bank = await found(nodes)
        others = await asyncio.gather(*(join(nodes, bank, name) for name in ("insurer", "port", "customs")))
        assert {each.settings.ordinal for each in others} == {2, 3, 4}
        await until_all_are_peers(bank, *others)
        names = {"node1": "bank"} | {each.record.name: each.directory.name for each in others}
        for each in (bank, *others):
            await until(lambda each=each: each.record.aliases == names, "the names")  # type: ignore[misc]
            assert each.genesis == bank.genesis
        whole = SimpleNamespace(node=lambda _: bank.directory)
        invited = invited_by(whole, MemberNetwork.of(bank.settings.spec, bank.record, bank.directory))
        assert {(each.alias, each.own) for each in invited} == {(each.directory.name, False) for each in others}
        await asyncio.gather(bank.die(), others[0].die())
        assert peer_names(await started(others[0])) == {"bank", "port", "customs"}
        assert not others[0].logged("invalid")


async def test_invitation_works_once_but_its_node_may_repeat(exchange_nodes) -> None:
    async with exchange_nodes(1) as nodes:
        bank = await found(nodes)
        invitation, second = await invite(bank, "insurer"), await invite(bank, "insurer")
        first = await redeemed(nodes, invitation)
        await bank.die()
        await started(bank)
        assert (await redeemed(nodes, invitation)).settings.ordinal == first.settings.ordinal == 2
        with pytest.raises(NodeError, match="was used already"):
            await redeemed(nodes, invitation, folder="thief")
        with pytest.raises(NodeError, match="insurer is a member already"):
            await redeemed(nodes, second, folder="twin")
        assert states(bank) == ["used", "void"]
        with pytest.raises(NodeError, match="bank is a member already"):
            await invite(bank, "bank")


async def test_two_nodes_that_race_for_one_invitation_get_one_place(exchange_nodes) -> None:
    async with exchange_nodes(1) as nodes:
        invitation = await invite(await found(nodes), "insurer")
        racing = (redeemed(nodes, invitation, folder=folder) for folder in ("one", "two"))
        results = await asyncio.gather(*racing, return_exceptions=True)
        assert sorted(type(each).__name__ for each in results) == ["NodeError", "Participant"]


async def test_revoked_expired_and_unknown_invitations_are_refused(exchange_nodes, monkeypatch) -> None:
    async with exchange_nodes(1) as nodes:
        bank = await found(nodes)
        revoked, expired, good = await invite(bank, "a"), await invite(bank, "b", 10), await invite(bank, "c")
        assert [each["state"] for each in exchange_of(bank).inviter.revoke("a")] == ["revoked"]
        bank.clock_off = 20
        assert states(bank) == ["revoked", "expired", "open"]
        unknown = good.model_copy(update={"secret": "x" * 32})
        for invitation, problem in ((revoked, "was revoked"), (expired, "expired at"), (unknown, "does not know")):
            with pytest.raises(NodeError, match=problem):
                await redeemed(nodes, invitation)
        with pytest.raises(GenesisMismatchError, match="another node answers"):
            await redeemed(nodes, good.model_copy(update={"issuer": enode_key("other")}))
        assert states(bank)[2] == "open"
        monkeypatch.setattr(inviting, "MAX_OPEN", 1)
        with pytest.raises(NodeError, match="invitations are open"):
            await invite(bank, "d")
        with pytest.raises(GenesisMismatchError, match="another genesis"):
            await redeemed(nodes, good.model_copy(update={"genesis": "00" * 32}))


async def test_damaged_list_of_invitations_does_not_stop_the_node(exchange_nodes) -> None:
    async with exchange_nodes(1) as nodes:
        bank = await found(nodes)
        invitation = await invite(bank, "insurer")
        await bank.die()
        (bank.directory / "exchange/invitations.json").write_text("{")
        await started(bank)
        with pytest.raises(NodeError, match="does not know"):
            await redeemed(nodes, invitation)
        assert bank.logged("invitations.json", "delete the file")


async def test_join_secret_alone_admits_nobody(exchange_nodes) -> None:
    async with exchange_nodes(1) as nodes:
        bank = await found(nodes)
        node = stranger(nodes, 2, spec_of(1))
        await until(lambda: "has no invitation" in node.waits_for, "the refusal")
        assert bank.record.peers == ()


async def test_validators_that_redeem_at_once_give_different_ordinals(exchange_nodes) -> None:
    async with exchange_nodes(1) as nodes:
        bank = await found(nodes)
        insurer = await join(nodes, bank, "insurer")
        with pytest.raises(NodeError, match="insurer is no validator"):
            await invite(insurer, "port")
        chain_of(bank).vote_in(bank, insurer)
        invitations = [await invite(bank, "port"), await invite(insurer, "customs")]
        new = await asyncio.gather(*(redeemed(nodes, each) for each in invitations))
        assert {each.settings.ordinal for each in new} == {3, 4}
        await until_all_are_peers(bank, insurer, *await asyncio.gather(*map(started, new)))


async def test_newcomer_proves_its_welcome_to_a_node_that_was_away(exchange_nodes) -> None:
    async with exchange_nodes(1) as nodes:
        bank = await found(nodes)
        insurer = await join(nodes, bank, "insurer")
        await insurer.die()
        port = await redeemed(nodes, await invite(bank, "port"))
        await bank.die()
        await until_all_are_peers(await started(insurer), await started(port))


async def test_members_of_a_former_validator_stay_and_it_admits_no_more(exchange_nodes) -> None:
    async with exchange_nodes(1) as nodes:
        bank = await found(nodes)
        insurer, away = await join(nodes, bank, "insurer"), await join(nodes, bank, "away")
        await away.die()
        port, unused = await join(nodes, bank, "port"), await invite(bank, "late")
        await exchange_of(insurer).sync_all()  # as a node does before each vote to remove a validator
        chain_of(bank).vote_in(insurer)
        with pytest.raises(NodeError, match="bank is no validator"):
            await redeemed(nodes, unused)
        await until_all_are_peers(await started(away), port, await join(nodes, insurer, "customs"))

        local, document = local_of(bank), proven_of(9, spec=spec_of(1))
        welcome = sign_welcome(local, local.membership, 9, document.document.enode_key, "puppet")
        request = PullRequest(sender=document.signed, to=2, terms={}, stage="members", welcome=welcome)
        client = ExchangeClient(read_join_secret(nodes.secret), Resolver())
        with pytest.raises(RefusedError, match="welcome is not signed by a validator"):
            await client.pull(insurer.settings.bind, request)
        await client.close()


async def test_expelled_member_is_refused_by_all_also_later(exchange_nodes) -> None:
    async with exchange_nodes(1) as nodes:
        bank = await found(nodes)
        insurer, port = await join(nodes, bank, "insurer"), await join(nodes, bank, "port")
        await until_all_are_peers(bank, insurer, port)
        await asyncio.gather(insurer.die(), port.die())
        for node in (bank, await started(insurer)):
            exchange_of(node).roster.see_expelled({3})
        await until(lambda: (peer_names(bank), peer_names(insurer)) == ({"insurer"}, {"bank"}), "the expulsion")
        await insurer.die()  # after its start, no client tells it again
        assert peer_names(await started(insurer)) == {"bank"}
        assert peer_names(await join(nodes, bank, "customs")) == {"bank", "insurer"}
        await started(port)
        await until(lambda: port.logged("refuses this node", "expelled"), "the refusal")
        assert ExchangeStore(bank.directory).read_expelled() == {3}
        with pytest.raises(NodeError, match="expelled"):
            exchange_of(bank).set_peer_access("node3", allowed=True)
        with pytest.raises(NodeError, match="expelled"):
            await exchange_of(bank).replace("node3")
        with pytest.raises(NodeError, match="expelled"):
            await invite(bank, "port", replaces=True)


async def test_existing_network_switches_to_invitations(exchange_nodes) -> None:
    async with exchange_nodes(2) as nodes:
        await form(nodes)
        one, two = nodes.participants
        await two.die()
        observer = stranger(nodes, 3, spec_of(2))
        await observer.locked()
        await one.die()
        for node in (one, two):
            node.settings = replace(node.settings, spec=spec_of(2, admission="invitation"))
            await started(node)
        await until_all_are_peers(two, observer)  # node2 has never seen it
        refused = stranger(nodes, 4, spec_of(2))
        await until(lambda: "has no invitation" in refused.waits_for, "the refusal")
        await until_all_are_peers(one, two, await join(nodes, two, "insurer"))


async def test_messages_for_earlier_releases_have_no_new_fields(exchange_nodes) -> None:
    async with exchange_nodes(1) as nodes:
        bank = await found(nodes)
        insurer = await join(nodes, bank, "insurer")
        request = PullRequest(sender=local_of(insurer).own.signed, to=1, terms={}, stage="members")
        answer = await exchange_of(bank).answer(request, source="test")
        assert "welcome" not in json.loads(to_wire(request))
        earlier = {"sender", "documents", "reports", "commitments", "admissions", "locked", "membership", "taken_in"}
        assert json.loads(to_wire(answer)).keys() == earlier


async def test_all_four_founders_can_be_replaced(exchange_nodes) -> None:
    async with exchange_nodes(4) as nodes:
        chain, validators = Chain(), list(nodes.participants)
        for node in validators:
            node.chain = chain
        await form(nodes)
        away = stranger(nodes, 5, spec_of(4))
        away.chain = chain
        await away.locked()
        await away.die()
        for index in range(4):
            chain.vote_in(*validators)
            await validators[index].die()
            new = nodes.participant(index + 1, spec_of(4), name=f"new{index + 1}")
            new.chain = chain
            nodes.participants.append(new)
            new.start()
            await until(lambda new=new: "node replace" in new.waits_for, "the refusal")  # type: ignore[misc]
            signers = [each for each in validators if each is not validators[index]]
            progress = [(await exchange_of(each).replace(f"node{index + 1}")).standing for each in signers]
            assert [(len(each.signed), each.needed) for each in progress] == [(1, 3), (2, 3), (3, 3)]
            await new.locked()
            validators[index] = new
            await until_all_are_peers(*validators)
        chain.vote_in(*validators)
        await until_all_are_peers(*validators, await started(away))
        late = stranger(nodes, 6, spec_of(4))
        await late.locked()
        await until_all_are_peers(*validators, late)
        await validators[0].die()
        validators[0].log.clear()
        await until_all_are_peers(await started(validators[0]), *validators[1:])
        assert not validators[0].logged("invalid")


async def test_member_without_a_backup_returns_with_a_new_node(exchange_nodes) -> None:
    async with exchange_nodes(1) as nodes:
        bank = await found(nodes)
        insurer, port = await join(nodes, bank, "insurer"), await join(nodes, bank, "port")
        chain_of(bank).vote_in(bank, insurer, port)
        await bank.die()
        with pytest.raises(NodeError, match="no other member is called nobody"):
            await invite(insurer, "nobody", replaces=True)
        invitation = await invite(insurer, "bank", replaces=True)
        with pytest.raises(NodeError, match="look for bank's new node at"):
            await redeemed(nodes, invitation, folder="new bank")
        new = await redeemed(nodes, invitation, folder="new bank", port=bank.settings.bind.port)
        new.start()
        await until(lambda: "node replace" in new.waits_for, "the refusal")
        with pytest.raises(NodeError, match="another identity"):
            await exchange_of(insurer).replace("node1", enode_key("other"))
        key = (await exchange_of(insurer).replace("node1")).identity.enode_key
        waiting = {"name": "node1", "enode_key": key, "signed": ["node2"], "missing": ["node1", "node3"], "needed": 2}
        assert exchange_of(insurer).open_replacements() == [waiting]
        assert (await exchange_of(port).replace("node1", key)).standing.complete
        await new.locked()
        await until_all_are_peers(new, insurer, port)
        assert (await exchange_of(port).replace("node1")).former == (bank.record.identity.account.lower(),)
        assert (new.record.aliases["node1"], new.genesis) == ("bank", insurer.genesis)
