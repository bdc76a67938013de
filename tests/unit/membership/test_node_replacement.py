"""Replacement of lost nodes in a running network, on real sockets and without clients."""

from __future__ import annotations

import asyncio
import contextlib
import shutil
import socket
import threading
from collections.abc import Iterable
from dataclasses import replace
from typing import Any

import pytest

from quorumkit.errors import NodeError, UsageError
from quorumkit.membership.http_api import ExchangeClient
from quorumkit.membership.messages import Admission, PullAnswer, PullRequest, sign
from quorumkit.membership.store import ExchangeStore
from quorumkit.model.node_keys import KEYSTORE, PASSWORD, generate_secrets, write_secrets
from quorumkit.operations.membership.identity_approval import Collected, collect, outcome
from quorumkit.util.sealed_http import Refusal
from support.exchange_nodes import ExchangeNodes, Participant, form
from support.exchange_samples import proven_of, spec_of
from support.waiting import until

pytestmark = pytest.mark.costly


def exchange_of(each: Participant) -> Any:
    assert each.exchange is not None
    return each.exchange


def keys_of(participants: Iterable[Participant]) -> set[str]:
    return {participant.record.identity.enode_key for participant in participants}


def peers_of(each: Participant) -> set[str]:
    """Returns the enode keys of the peers in a node's record."""
    return {peer.enode.key for peer in each.record.peers}


async def lose(stage: ExchangeNodes, ordinal: int, name: str = "") -> Participant:
    """Restarts the node with an empty disk."""
    await stage.participants[ordinal - 1].die()
    new = stage.participant(ordinal, spec_of(stage.total), name=name or f"node{ordinal} with a new disk")
    stage.participants.append(new)
    new.start()
    await until(lambda: "quorumkit node replace" in new.waits_for, new.waits_for)
    return new


async def admit(stage: ExchangeNodes, name: str, signers: list[Participant]) -> Collected:
    by_name = {f"node{signer.settings.ordinal}": signer for signer in signers}

    async def ask(other: str) -> dict[str, Any]:
        report: dict[str, Any] = (await exchange_of(by_name[other]).replace(name)).to_json()
        return report

    return await collect(ask, list(by_name))


@pytest.mark.parametrize(("total", "lost"), [(3, [2]), (10, [2, 5, 9])])
async def test_new_node_joins_after_a_replacement(exchange_nodes, total: int, lost: list[int]) -> None:
    async with exchange_nodes(total) as nodes:
        await form(nodes)
        first = list(nodes.participants)
        left = [each for each in first if each.settings.ordinal not in lost]
        new = [await lose(nodes, ordinal) for ordinal in lost]  # all are down at once
        for each in new:
            result = await admit(nodes, f"node{each.settings.ordinal}", left)
            assert result.complete, result
        await asyncio.gather(*(each.locked() for each in new))
        for ordinal in (total + 1, total + 2):
            late = nodes.participant(ordinal, spec_of(total), name=f"late{ordinal}")
            nodes.participants.append(late)
            late.start()
            await late.locked()
            assert late.genesis == first[0].genesis
            await until(lambda late=late: keys_of(new) <= peers_of(late), f"{late.log}")  # type: ignore[misc]
            assert keys_of(each for each in first if each not in left).isdisjoint(peers_of(late))


async def test_replacement_takes_effect_with_the_last_signature(exchange_nodes) -> None:
    async with exchange_nodes(5) as nodes:
        await form(nodes)
        one, two, three, four, five = nodes.participants
        lost = await lose(nodes, 5)
        old = five.record.identity.account.lower()
        report = [(await exchange_of(each).replace("node5")).to_json() for each in (one, two)]
        assert [len(each["signed"]) for each in report] == [1, 2]
        message = "node5: 2 of 3 signatures (node1, node2); it takes effect when 1 more of node3, node4 have signed: "
        assert outcome(Collected(report[1], {})).startswith(message)
        # Each node restarts in between: signatures are stored on disk and reach the other nodes.
        await asyncio.gather(one.die(), two.die())
        assert not exchange_of(lost).locked.is_set()
        last = (await exchange_of(three).replace("node5")).to_json()
        if not last["replaced"]:  # the two nodes stopped before it had both signatures
            one.start()
            two.start()
            await asyncio.gather(one.locked(), two.locked())
            last = (await exchange_of(three).replace("node5")).to_json()
        assert last["replaced"]
        await lost.locked()
        again = (await exchange_of(four).replace("node5")).to_json()
        # as when a command was killed after the last signature
        assert (again["replaced"], again["former"]) == (True, [old])


async def test_identity_with_another_nodes_account_is_not_signed(exchange_nodes) -> None:
    """The identity could not be admitted, and the node's ordinal would be lost for good."""

    async with exchange_nodes() as nodes:
        await form(nodes)
        one, two, three = nodes.participants
        await three.die()
        new = nodes.participant(3, spec_of(3), name="node3 with node2's keystore")
        secrets = generate_secrets()
        new.directory.mkdir(mode=0o700)
        write_secrets(new.directory, secrets)
        for folder in (new.directory, two.directory):
            assert (folder / PASSWORD).exists()
        shutil.rmtree(new.directory / KEYSTORE)
        shutil.copytree(two.directory / KEYSTORE, new.directory / KEYSTORE)
        shutil.copy(two.directory / PASSWORD, new.directory / PASSWORD)
        nodes.participants.append(new)
        new.start()
        # Each node may hear of the other first, and refuse it.
        messages = ("quorumkit node replace", "in common")
        await until(lambda: any(words in new.waits_for for words in messages), new.waits_for)
        for each in (one, two):
            with pytest.raises(NodeError, match=r"account or a key (of another node|in common)"):
                await exchange_of(each).replace("node3")
            assert not exchange_of(each)._local.membership.admissions.signed


async def test_join_secret_alone_takes_over_nothing(exchange_nodes) -> None:
    """A new node joins with the secret and sends its own admissions for every ordinal."""

    async with exchange_nodes() as nodes:
        await form(nodes)
        ones = list(nodes.participants)
        evil = nodes.participant(4, spec_of(3), name="evil")
        nodes.participants.append(evil)
        evil.start()
        await evil.locked()
        local = exchange_of(evil)._local
        lock = local.membership.lock
        for revision in (local.now(), 2**53 - 1):
            for ordinal in (1, 2, 3):
                forged = Admission.model_construct(
                    format=2,
                    genesis=lock.genesis,
                    ordinal=ordinal,
                    old=lock.documents[ordinal - 1].document.enode_key,
                    enode_key=local.own.document.enode_key,
                    revision=revision,
                    by=local.own.document.enode_key,
                )
                # Bypass the node's own checks.
                local.membership.admissions._pending["", ordinal] = forged, sign(forged, local.nodekey())
            for each in ones:
                await exchange_of(each)._updater._try_to_sync(4)
        for each in ones:
            assert each.logged("refused [not_admitted]"), each.log
            assert each.record.role == "validator"
            assert keys_of(ones) - keys_of([each]) <= peers_of(each)


async def test_replaced_node_that_still_runs_reports_its_refusal(exchange_nodes) -> None:
    """For example, its key was stolen and its operator started a new node at its name."""

    async with exchange_nodes(4) as nodes:
        await form(nodes)
        one, two, three, four = nodes.participants
        new = await lose(nodes, 4)
        result = await admit(nodes, "node4", [one, two, three])
        assert result.complete
        await new.locked()
        thief = four
        thief.settings = replace(four.settings, bind=replace(four.settings.bind, port=nodes.ports[5]))
        thief.start()
        await until(lambda: thief.logged("refuses this node: ", "was replaced"), f"{thief.log[-5:]}")
        with contextlib.suppress(NodeError):
            await exchange_of(thief).replace("node3")
        assert one.record.role == "validator"
        assert keys_of([thief]).isdisjoint(peers_of(one))
        assert exchange_of(one)._local.membership.holder(3) == three.record.identity.enode_key


async def test_node_can_move_again_after_its_clock_was_ahead(exchange_nodes) -> None:
    async with exchange_nodes() as nodes:
        one, two, three = nodes.participants
        two.clock_off = 50.0  # the largest offset that is accepted
        await form(nodes)
        await two.die()
        two.clock_off = 0.0
        two.settings = replace(two.settings, p2p_port=30999)
        two.start()
        await two.locked()
        for each in (one, three):
            await until(
                lambda each=each: 30999 in [peer.enode.endpoint.port for peer in each.record.peers],  # type: ignore[misc]
                f"{each.log}",
            )


async def test_clock_set_back_does_not_exclude_a_node(exchange_nodes) -> None:
    async with exchange_nodes() as nodes:
        one, two, three = nodes.participants
        two.clock_off = 7200.0
        for each in (one, two, three):
            each.start()
        await until(lambda: "refuses this node: clock" in two.waits_for, two.waits_for)
        two.clock_off = 0.0  # NTP has corrected the clock
        await asyncio.gather(*(participant.locked() for participant in nodes.participants))


async def test_unexpected_errors_with_peers_do_not_stop_a_node(exchange_nodes, monkeypatch: pytest.MonkeyPatch) -> None:
    """Before and after the lock, the error is logged with its traceback and the node continues."""
    broken = [True]
    whole = ExchangeClient.pull

    async def pull(self: ExchangeClient, to: Any, request: Any) -> Any:
        if broken[0] and request.to == 3:
            raise RecursionError("nobody thought of that\x1b[31m")
        return await whole(self, to, request)

    monkeypatch.setattr(ExchangeClient, "pull", pull)

    async with exchange_nodes() as nodes:
        one, two, three = nodes.participants
        one.start()
        two.start()
        await until(lambda: one.logged("ERROR", "the exchange with node3", "nobody thought of that?[31m"), f"{one.log}")
        assert one.logged("ERROR", "Traceback")
        broken[0] = False
        three.start()
        await asyncio.gather(*(participant.locked() for participant in nodes.participants))
        broken[0] = True
        one.log.clear()
        await exchange_of(one)._updater.sync_all()
        assert one.logged("ERROR", "the exchange with node3")
        assert all(participant.task is not None and not participant.task.done() for participant in nodes.participants)


async def test_commitment_is_on_disk_before_it_is_sent(exchange_nodes, monkeypatch: pytest.MonkeyPatch) -> None:
    """Until then the node sends no commitment that it could forget in a restart."""
    heard: list[list[Any]] = []
    whole = ExchangeStore.write_commitment

    async with exchange_nodes() as nodes:

        def write_commitment(self: ExchangeStore, word: Any) -> None:
            for participant in nodes.participants:
                agreement = exchange_of(participant)._local.agreement
                if exchange_of(participant)._local.store is self:
                    heard.append([*agreement.received.commitments_of([participant.settings.ordinal])])
                    assert agreement.committed == word.genesis
            whole(self, word)

        monkeypatch.setattr(ExchangeStore, "write_commitment", write_commitment)
        await form(nodes)
        assert heard == [[], [], []]


async def test_misdirected_request_is_refused(exchange_nodes) -> None:
    async with exchange_nodes() as nodes:
        await form(nodes)
        one, two, _ = nodes.participants
        local = exchange_of(two)._local
        request = PullRequest(sender=local.own.signed, to=3, terms=local.terms, stage="members")
        with pytest.raises(Refusal) as refused:
            await exchange_of(one).answer(request, source="127.0.0.1")
        assert refused.value.code == "misdirected"


async def test_name_that_leads_to_another_node_is_reported(exchange_nodes) -> None:
    async with exchange_nodes() as nodes:
        one, two, three = nodes.participants
        hosts = list(nodes.names.hosts)
        one.settings = replace(one.settings, names=replace(nodes.names, hosts=(hosts[0], hosts[1], hosts[1])))
        with pytest.raises(UsageError):
            one.start()  # a name listed twice is detected at once; a name that resolves to another node is not
        local = replace(one.settings, names=replace(nodes.names, hosts=(hosts[0], hosts[2], hosts[1])))
        one.settings = local
        for participant in nodes.participants:
            participant.start()
        await until(lambda: one.logged("refused [misdirected]") or "misdirected" in one.waits_for, f"{one.log}")
        agreement = exchange_of(one)._local.agreement
        answer = PullAnswer(sender=exchange_of(two)._local.own.signed)
        with pytest.raises(Refusal) as refused:
            exchange_of(one)._collector.merge(3, answer)
        assert refused.value.code == "misdirected"
        await three.die()
        assert agreement.ordinal == 1


async def test_silent_observers_delay_no_restart_or_replacement(
    exchange_nodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An attacker with the join secret can add many observers whose names never answer."""
    monkeypatch.setattr("quorumkit.membership.http_api.ANSWER_TIMEOUT", 600.0)  # a node that waited would not go on
    given_up = threading.Event()
    look_up = socket.getaddrinfo

    def slowly(host: Any, *arguments: Any, **more: Any) -> Any:
        if str(host).startswith("slow"):
            given_up.wait(600)
            raise socket.gaierror(socket.EAI_AGAIN, "no answer")
        return look_up(host, *arguments, **more)

    monkeypatch.setattr(socket, "getaddrinfo", slowly)

    async def silence(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read(-1)
        writer.close()

    async with exchange_nodes() as nodes:
        try:
            await form(nodes)
            one, two = nodes.participants[:2]
            silent = await asyncio.start_server(silence, "127.0.0.1")
            port = silent.sockets[0].getsockname()[1]
            members = exchange_of(one)._local.membership
            for ordinal in range(4, 40):
                host = f"slow{ordinal}.example" if ordinal % 3 else "127.0.0.1"
                members.offer(proven_of(ordinal, spec=spec_of(3), host=host, exchange_port=port), source="x")
            exchange_of(one)._updater.members_changed()
            await until(lambda: len(exchange_of(two)._local.membership.current) == 39, f"{two.log}")
            await lose(nodes, 3)
            async with asyncio.timeout(60):
                for each in (one, two):
                    await each.die()
                    each.start()
                    await each.locked()
                assert (await admit(nodes, "node3", [one, two])).complete
            silent.close()
        finally:
            given_up.set()
