"""Nodes change their keys, on real sockets and without clients."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Any

import pytest

from quorumkit.errors import NodeError
from quorumkit.membership.membership import AgreedGenesis, Membership
from quorumkit.membership.messages import Rotation, Signed, sign
from quorumkit.util.sealed_http import Refusal
from support.exchange_nodes import Participant, form
from support.exchange_samples import admission_of, enode_key, genesis_of, nodekey, proven_of
from support.invited_nodes import change_files, exchange_of, found, join, started, until_all_are_peers, until_known
from support.waiting import until


@pytest.mark.parametrize("who", ["bank", "insurer"])
async def test_member_keeps_its_name_through_rotations(exchange_nodes, who: str) -> None:
    async with exchange_nodes(1) as nodes:
        bank = await found(nodes)
        insurer, away = await join(nodes, bank, "insurer"), await join(nodes, bank, "away")
        await until_all_are_peers(bank, insurer, away)
        await away.die()
        node, other = (bank, insurer) if who == "bank" else (insurer, bank)
        assert bank.chain is not None
        for field in ("account", "enode_key", "account", "enode_key"):
            bank.chain.vote_in(bank, insurer)
            identity = await change_files(node, field)
            assert await exchange_of(node).apply_keys()
            assert (node.record.identity, node.record.aliases[node.record.name]) == (identity, who)
            await until_known(identity, other)
        identity = await change_files(node, "account")
        await node.die()  # a restart does the same
        await started(node)
        await until_known(identity, other, await started(away))
        bank.chain.vote_in(bank, insurer)
        await until_all_are_peers(bank, insurer, away, await join(nodes, node, "late"))
        for each in (node, other):
            await each.die()
            assert not (await started(each)).logged("invalid")


async def test_copy_with_the_old_account_is_refused(exchange_nodes) -> None:
    async with exchange_nodes(2) as nodes:
        await form(nodes)
        one, two = nodes.participants
        copy = Participant(two.settings, Path(shutil.copytree(two.directory, nodes.folder / "copy")))
        with pytest.raises(NodeError, match="announced"):
            await exchange_of(two).apply_keys()
        identity = await change_files(two, "account")
        await exchange_of(two).apply_keys()
        await until_known(identity, one)
        await two.die()
        nodes.participants.append(await started(copy))
        await exchange_of(copy)._updater.sync_all()  # type: ignore[union-attr]
        assert copy.logged("refuses this node", "has keys that it has replaced")


async def test_stolen_nodekey_signs_nothing_and_the_validators_approve(exchange_nodes) -> None:
    async with exchange_nodes(3) as nodes:
        await form(nodes)
        one, two, three = nodes.participants
        identity = await change_files(three, "enode_key", stolen=True)
        assert not await exchange_of(three).apply_keys()
        await until(lambda: "node replace" in three.waits_for, "the refusal")
        answers = [(await exchange_of(each).replace("node3")).to_json() for each in (one, two, two)]
        assert [each["replaced"] for each in answers] == [False, True, True]
        assert all(each["keeps_account"] for each in answers)
        await three.locked()
        assert three.record.identity == identity
        await until_all_are_peers(one, two, three)


async def test_member_with_an_earlier_release_prevents_a_rotation(exchange_nodes, monkeypatch) -> None:
    async with exchange_nodes(2) as nodes:
        await form(nodes)
        one, two = nodes.participants
        answer = exchange_of(one).answer

        async def as_before(*arguments: Any, **options: Any) -> Any:
            return (await answer(*arguments, **options)).model_copy(update={"rotations": False})

        monkeypatch.setattr(exchange_of(one), "answer", as_before)
        with pytest.raises(NodeError, match="node1: an earlier release"):
            await change_files(two, "account")


def rotation_of(ordinal: int, new: object, *, by: object) -> Signed:
    key = enode_key(by)
    statement = Rotation(
        genesis=genesis_of(), ordinal=ordinal, old=key, by=key, enode_key=enode_key(new), revision=10**12
    )
    return sign(statement, nodekey(by))


def three_members() -> Membership:
    return Membership(AgreedGenesis(genesis_of(), tuple(proven_of(ordinal) for ordinal in (1, 2, 3)), ()))


@pytest.mark.parametrize(("ordinal", "new", "by"), [(3, "new", 2), (4, "new", "stranger"), (3, 2, 3), (3, 3, 3)])
def test_only_the_holder_rotates_and_only_to_an_unused_key(ordinal: int, new: object, by: object) -> None:
    members = three_members()
    with pytest.raises(Refusal):
        members.admit(rotation_of(ordinal, new, by=by), source="test")
    assert not members.changed


def test_validators_override_a_thiefs_rotation_and_it_cannot_evade_them() -> None:
    fooled, warned = three_members(), three_members()
    assert fooled.admit(rotation_of(3, "thief", by=3), source="test")
    warned.admit(admission_of(3, "new", by=1), source="test")
    with pytest.raises(Refusal, match="while validators replace it"):
        warned.admit(rotation_of(3, "thief", by=3), source="test")
    for members in (fooled, warned):
        for signer in (1, 2):
            members.admit(admission_of(3, "new", by=signer), source="test")
        assert members.holder(3) == enode_key("new")
    assert enode_key("thief") in fooled.admissions.retired
