"""The exchange on real sockets, without clients: from empty directories to the lock and beyond."""

from __future__ import annotations

import asyncio
import json
import socket
import stat
import tomllib
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from quorumkit.errors import CorruptFileError, NodeError, QuorumkitError
from quorumkit.membership import peer_files
from quorumkit.membership.maintain import MembershipUpdater
from quorumkit.membership.names import Names
from quorumkit.membership.peer_files import NodeFileUpdater
from quorumkit.membership.settings import TlsFiles
from quorumkit.model.node_record import TmRecord
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_file import parse_spec
from quorumkit.model.spec_sections import NodesSpec
from quorumkit.util.addresses import Endpoint
from support.certificates import authority, certify
from support.exchange_nodes import TIMEOUT, Client, ExchangeNodes, Participant, form
from support.waiting import until

pytestmark = [pytest.mark.costly, pytest.mark.virtual_time]


async def test_empty_directories_become_nodes_of_one_network(exchange_nodes) -> None:
    async with exchange_nodes(5) as nodes:
        await form(nodes)
        assert len({node.genesis for node in nodes.participants}) == 1
        for participant in nodes.participants:
            assert [peer.name for peer in participant.record.peers] == [
                other.directory.name for other in nodes.participants if other is not participant
            ]
            for file in participant.directory.rglob("*"):
                if file.is_file() and file.name not in {"genesis.json", "geth.toml", "node.json"}:
                    assert stat.S_IMODE(file.stat().st_mode) == 0o600, file


async def test_single_node_forms_a_network(exchange_nodes) -> None:
    async with exchange_nodes(1) as nodes:
        await form(nodes)


async def test_nodes_report_what_they_wait_for(exchange_nodes) -> None:
    async with exchange_nodes() as nodes:
        one, two, three = nodes.participants
        one.start()
        await until(lambda: "node2" in one.waits_for and "node3" in one.waits_for, one.waits_for)
        two.start()
        await until(lambda: "node2" not in one.waits_for, one.waits_for)
        await until(lambda: "identity of node3 (connection refused)" in one.waits_for, one.waits_for)
        await until(lambda: "identity of node3" in two.waits_for, two.waits_for)
        assert one.logged("the identity of", "node3")
        three.start()
        await asyncio.gather(*(participant.locked() for participant in nodes.participants))


async def test_node_killed_at_any_moment_resumes(exchange_nodes) -> None:
    async with exchange_nodes() as nodes:
        one, two, three = nodes.participants
        one.start()
        three.start()
        for pause in (0.0, 0.01, 0.02, 0.05, 0.1):
            two.start()
            await asyncio.sleep(pause)
            await two.die()
        two.start()
        await asyncio.gather(*(participant.locked() for participant in nodes.participants))
        assert len({participant.genesis for participant in nodes.participants}) == 1


async def test_restart_after_the_agreement_needs_no_other_node(exchange_nodes) -> None:
    async with exchange_nodes() as nodes:
        await form(nodes)
        genesis = nodes.participants[0].genesis
        await asyncio.gather(*(participant.die() for participant in nodes.participants))
        (nodes.participants[1].directory / "node.json").unlink()
        nodes.participants[1].start()
        await nodes.participants[1].locked()
        assert nodes.participants[1].genesis == genesis
        assert len(nodes.participants[1].record.peers) == 2


async def test_settings_that_give_another_genesis_are_refused_after_the_lock(exchange_nodes) -> None:
    async with exchange_nodes() as nodes:
        await form(nodes)
        one = nodes.participants[0]
        await one.die()
        one.settings = replace(one.settings, spec=one.settings.spec.model_copy(update={"chain_id": 7}))
        one.start()
        with pytest.raises(NodeError, match=r"config\.chainId"):
            await one.locked()


@pytest.mark.parametrize(
    ("change", "code"),
    [("chain_id", "chain_id"), ("period", "spec"), ("secret", "wrong_secret"), ("clock", "clock")],
)
async def test_node_with_other_settings_does_not_stop_the_others(exchange_nodes, change: str, code: str) -> None:
    """A second, misconfigured node2 runs beside the real node2."""

    async with exchange_nodes() as nodes:
        spec = nodes.participants[0].settings.spec
        if change == "chain_id":
            spec = spec.model_copy(update={"chain_id": 7})
        if change == "period":
            spec = spec.model_copy(update={"consensus": spec.consensus.model_copy(update={"period": 9})})
        misfit = nodes.participant(2, spec, at=4, name="misfit")
        if change == "secret":
            other = nodes.folder / "other-secret"
            other.write_text("another join secret, as long")
            misfit.settings = replace(misfit.settings, secret=other)
        if change == "clock":
            misfit.clock_off = 3600.0
        nodes.participants.append(misfit)
        misfit.start()
        one, two, three = nodes.participants[:3]
        one.start()
        three.start()
        await until(
            lambda: one.logged(f"refused [{code}]") and three.logged(f"refused [{code}]"), f"{one.log} {three.log}"
        )
        await until(lambda: "refuses this node" in misfit.waits_for, misfit.waits_for)
        assert misfit.logged("refuses this node"), misfit.log
        two.start()
        await asyncio.gather(*(each.locked() for each in (one, two, three)))
        assert misfit.exchange is not None
        assert not misfit.exchange.locked.is_set()


async def test_duplicate_ordinal_keeps_the_node_at_that_name(exchange_nodes) -> None:
    async with exchange_nodes() as nodes:
        one, two, three = nodes.participants
        second = nodes.participant(2, one.settings.spec, at=4, name="second")
        nodes.participants.append(second)
        second.start()
        one.start()
        three.start()
        await until(lambda: "node2" in one.waits_for, one.waits_for)
        two.start()
        await asyncio.gather(*(each.locked() for each in (one, two, three)))
        key = two.record.identity.enode_key
        assert all(key in str(each.record.peers) for each in (one, three))
        await until(lambda: second.logged("refuses this node"), f"{second.log}")
        assert any(
            each.logged("refused [ordinal_taken]") or each.logged("refused [identity_changed]")
            for each in (one, two, three)
        ), one.log


async def test_sixth_node_joins_as_an_observer(exchange_nodes) -> None:
    async with exchange_nodes() as nodes:
        await form(nodes)
        late = nodes.participant(4, nodes.participants[0].settings.spec, name="late")
        nodes.participants.append(late)
        late.start()
        await late.locked()
        assert late.record.role == "observer"
        assert late.genesis == nodes.participants[0].genesis
        for participant in nodes.participants[:3]:
            await until(
                lambda each=participant: "node4" in {peer.name for peer in each.record.peers}, f"{participant.log}"
            )  # type: ignore[misc]
        await asyncio.gather(*(node.die() for node in nodes.participants))
        late.start()
        await late.locked()


async def test_observers_added_to_the_spec_do_not_change_the_agreement(exchange_nodes) -> None:
    async with exchange_nodes() as nodes:
        await form(nodes)
        one, two, _ = nodes.participants
        grown = one.settings.spec.model_copy(update={"nodes": NodesSpec(validators=3, observers=1)})
        await one.die()
        one.settings = replace(one.settings, spec=grown)
        one.start()
        await one.locked()
        late = nodes.participant(4, grown, name="late")
        late.settings = late.settings.as_agreed(3)
        nodes.participants.append(late)
        late.start()
        await late.locked()
        await until(lambda: "node4" in {peer.name for peer in one.record.peers}, f"{one.log}")

        # Each node admits the nodes that its own operator wants.
        assert one.exchange and late.exchange
        one.exchange.set_peer_access("node4", allowed=False)
        await until(lambda: "node4" not in {peer.name for peer in one.record.peers}, "it is not a peer of node 1")
        assert "node4" in {peer.name for peer in two.record.peers}
        late.exchange.set_peer_access("node4", allowed=False)
        await until(lambda: late.record.denied and not late.record.peers, "it knows")
        await one.die()
        one.start()
        await one.locked()
        assert "node4" not in {peer.name for peer in one.record.peers}, "nor after a restart"
        one.exchange.set_peer_access("node4", allowed=True)
        await until(lambda: "node4" in {peer.name for peer in one.record.peers}, "it is let in again")
        with pytest.raises(NodeError, match="node999"):
            one.exchange.set_peer_access("node999", allowed=False)


async def test_lost_disk_is_refused_until_it_is_replaced(exchange_nodes) -> None:
    async with exchange_nodes() as nodes:
        await form(nodes)
        one, two, three = nodes.participants
        genesis, old = one.genesis, three.record.identity.enode_key
        await three.die()
        with pytest.raises(NodeError, match="no answer"):
            await one.exchange.replace("node3")  # type: ignore[union-attr]
        lost = nodes.participant(3, three.settings.spec, name="node3 with a new disk")
        nodes.participants.append(lost)
        lost.start()
        await until(lambda: "quorumkit node replace" in lost.waits_for, lost.waits_for)
        await until(lambda: one.logged("refused [identity_changed]"), f"{one.log}")
        await asyncio.sleep(0.3)
        assert not lost.exchange.locked.is_set()  # type: ignore[union-attr]
        assert not (lost.directory / "node.json").exists()
        with pytest.raises(NodeError, match="has not changed"):
            await one.exchange.replace("node2")  # type: ignore[union-attr]
        first = await one.exchange.replace("node3")  # type: ignore[union-attr]
        assert first.to_json() == {
            "name": "node3",
            "enode_key": first.identity.enode_key,
            "account": first.identity.account,
            "replaced": False,
            "signed": ["node1"],
            "missing": ["node2", "node3"],
            "needed": 2,
            "counts": True,
            "former": [three.record.identity.account.lower()],
        }
        again = await one.exchange.replace("node3")  # type: ignore[union-attr]
        assert again == first
        await asyncio.sleep(0.3)
        assert not lost.exchange.locked.is_set()  # type: ignore[union-attr]
        second = await two.exchange.replace("node3")  # type: ignore[union-attr]
        assert second.standing.complete
        identity = second.identity
        await lost.locked()
        assert lost.record.role == "observer"
        assert lost.genesis == genesis
        for each in (one, two):
            await until(lambda each=each: identity.enode_key in str(each.record.peers), f"{each.log}")  # type: ignore[misc]
            assert old not in str(each.record.peers)
        await asyncio.gather(*(participant.die() for participant in nodes.participants))
        lost.start()
        one.start()
        await asyncio.gather(lost.locked(), one.locked())
        assert identity.enode_key in str(one.record.peers)


async def test_moved_node_is_found_again_by_its_name(exchange_nodes) -> None:
    async with exchange_nodes() as nodes:
        hosts = [f"host{ordinal}.invalid" for ordinal in (1, 2, 3)]
        nodes.hosts.write_text("".join(f"127.0.0.1 {host}\n" for host in hosts))
        names = Names(1, tuple(Endpoint(host, port) for host, port in zip(hosts, nodes.ports, strict=False)))
        for each, host in zip(nodes.participants, hosts, strict=True):
            each.settings = replace(each.settings, names=names, host=host)
        await form(nodes)
        one = nodes.participants[0]
        assert "@127.0.0.1:30002" in str(one.record.peers[0].enode)
        nodes.hosts.write_text("127.0.0.1 host1.invalid host3.invalid\n127.0.0.5 host2.invalid\n")
        await until(lambda: "@127.0.0.5:30002" in str(one.record.peers[0].enode), f"{one.log}")
        assert "127.0.0.5:30002" in (one.directory / "geth.toml").read_text()
        assert one.logged("node2 moved from 127.0.0.1 to 127.0.0.5")
        nodes.hosts.write_text("127.0.0.1 host1.invalid host3.invalid\n")
        await asyncio.sleep(0.5)
        assert "@127.0.0.5:30002" in str(one.record.peers[0].enode), "a name that fails for a while moves nobody"


@pytest.mark.parametrize("kind", ["clique", "raft"])
async def test_removed_observer_is_no_peer_until_it_returns(
    exchange_nodes, monkeypatch: pytest.MonkeyPatch, kind: str
) -> None:
    answer = socket.EAI_AGAIN

    def no_address(host: str, *_: Any, **__: Any) -> Any:
        raise socket.gaierror(answer, f"no {host}")

    monkeypatch.setattr(peer_files, "RESOLVE_INTERVAL", 0.05)
    monkeypatch.setattr(peer_files, "ABSENT_AFTER", 0.3)

    async with exchange_nodes() as nodes:
        hosts = [f"host{ordinal}.invalid" for ordinal in (1, 2, 3, 4)]
        everyone = "".join(f"127.0.0.1 {host}\n" for host in hosts)
        nodes.hosts.write_text(everyone)
        names = Names(1, tuple(Endpoint(host, port) for host, port in zip(hosts, nodes.ports, strict=False)))
        spec = quorum_of(3, "raft") if kind == "raft" else nodes.participants[0].settings.spec
        for each, host in zip(nodes.participants, hosts, strict=False):
            each.settings = replace(
                each.settings,
                spec=spec,
                names=names,
                host=host,
                ports={"raft": 32000} if kind == "raft" else {},
                tm_bind=Endpoint("127.0.0.1", 33000) if kind == "raft" else None,
            )
            each.client = Client() if kind == "raft" else None
        await form(nodes)
        late = nodes.participant(4, spec)
        late.settings = replace(late.settings, names=names, host=hosts[3])
        late.client = Client() if kind == "raft" else None
        nodes.participants.append(late)
        late.start()
        await late.locked()
        one = nodes.participants[0]

        def peers() -> list[str]:
            return [peer.name for peer in one.record.peers]

        await until(lambda: peers() == ["node2", "node3", "node4"], f"{one.log}")
        await late.die()
        monkeypatch.setattr(socket, "getaddrinfo", no_address)
        nodes.hosts.write_text(f"127.0.0.1 {hosts[0]}\n127.0.0.1 {hosts[1]}\n")
        await asyncio.sleep(0.6)
        assert peers() == ["node2", "node3", "node4"], "nobody could be asked, so nobody is known to be gone"
        answer = socket.EAI_NONAME
        await until(lambda: peers() == ["node2", "node3"], f"{one.log}")
        assert sum("node4 can no longer be resolved" in line for line in one.log) == 1
        assert not one.logged("node3 can no longer be resolved"), "a node of the genesis is missed"
        nodes.hosts.write_text(everyone)
        await until(lambda: peers() == ["node2", "node3", "node4"], f"{one.log}")


async def test_damaged_files_are_named(exchange_nodes) -> None:
    async with exchange_nodes() as nodes:
        await form(nodes)
        one = nodes.participants[0]
        await one.die()
        for name in ("exchange/lock.json", "exchange/commitment.json", "exchange/members.json", "data/geth/nodekey"):
            file = one.directory / name
            whole = file.read_bytes() if file.exists() else None
            for damage in (b"", (whole or b"{}")[: len(whole or b"{}") // 2], b"{}", b"[]"):
                file.write_bytes(damage)
                with pytest.raises(QuorumkitError) as failure:
                    one.start()
                    await one.locked()
                assert name.rpartition("/")[2] in failure.value.message
                assert failure.value.hint
            file.write_bytes(whole) if whole else file.unlink()
        (one.directory / "data/geth/nodekey").unlink()
        with pytest.raises(QuorumkitError, match="nodekey is missing"):
            one.start()
            await one.locked()


async def test_secrets_appear_in_no_log_or_message(exchange_nodes) -> None:
    async with exchange_nodes() as nodes:
        await form(nodes)
        one = nodes.participants[0]
        message = "\n".join([*one.log, str(one.record), one.genesis.decode()])
        for secret in (one.directory / "data/geth/nodekey", one.directory / "password", nodes.secret):
            assert secret.read_text().strip() not in message
        for file in (one.directory / "exchange").iterdir():
            text = file.read_text()
            assert (one.directory / "data/geth/nodekey").read_text().strip() not in text
            assert (one.directory / "password").read_text().strip() not in text


async def test_first_start_keeps_the_files_that_are_there(exchange_nodes) -> None:
    async with exchange_nodes() as nodes:
        one = nodes.participants[0]
        (one.directory / "data/keystore").mkdir(parents=True)
        (one.directory / "password").write_text("half")
        (one.directory / "data/keystore/UTC--half").write_text("{")
        await form(nodes)
        assert (one.directory / "data/keystore/UTC--half").read_text() == "{"
        assert (one.directory / "password").read_text() == "half"


def tls_files(ca: Path, name: str, address: str = "127.0.0.1") -> TlsFiles:
    certify(ca, ca, name, address=address)
    return TlsFiles(ca / f"{name}.pem", ca / f"{name}.key", ca / "ca.pem")


async def test_tls_needs_a_certificate_for_the_nodes_name_from_the_same_ca(exchange_nodes) -> None:
    async with exchange_nodes() as nodes:
        ours, theirs = authority(nodes.folder / "ours"), authority(nodes.folder / "theirs")
        one, two, three = nodes.participants
        for participant in (one, two):
            participant.settings = replace(participant.settings, tls=tls_files(ours, participant.directory.name))
        wrong = tls_files(ours, "elsewhere", "127.0.0.99")
        three.settings = replace(three.settings, tls=wrong)
        for participant in nodes.participants:
            participant.start()
        await until(lambda: "node3 (certificate not accepted" in one.waits_for, one.waits_for)
        await three.die()
        three.settings = replace(three.settings, tls=replace(tls_files(theirs, "node3"), authority=ours / "ca.pem"))
        three.start()
        await asyncio.sleep(1)
        assert not one.exchange.locked.is_set()  # type: ignore[union-attr]
        await three.die()
        three.settings = replace(three.settings, tls=None)
        three.start()
        await asyncio.sleep(1)
        assert not one.exchange.locked.is_set()  # type: ignore[union-attr]
        await three.die()
        three.settings = replace(three.settings, tls=tls_files(ours, "node3"))
        three.start()
        await asyncio.gather(*(node.locked() for node in nodes.participants))


def quorum_of(total: int = 3, consensus: str = "qbft") -> NetworkSpec:
    engine, nodes = {"kind": "goquorum"}, {"validators": total}
    return parse_spec({"name": "bank", "nodes": nodes, "engine": engine, "consensus": {"kind": consensus}})


async def test_transaction_managers_learn_about_all_members(
    tmp_path: Path, free_ports: Callable[[int], list[int]]
) -> None:
    nodes = ExchangeNodes(tmp_path, free_ports)
    participants = [nodes.participant(ordinal, quorum_of()) for ordinal in (1, 2, 3)]
    late = nodes.participant(4, quorum_of())

    def listed(one: Participant) -> dict[str, str]:
        conf = tomllib.loads((one.directory / "tm/tm.conf").read_text())
        return dict(zip(conf["othernodes"], conf["otherkeys"], strict=True))

    def key_of(one: Participant) -> str:
        return (one.directory / "tm/tm.pub").read_text().strip()

    async def scene() -> None:
        for one in participants:
            one.start()
        for one in participants:
            await one.locked()
        everyone = {f"http://127.0.0.1:{33000 + n}/": key_of(one) for n, one in enumerate(participants, start=1)}
        for n, one in enumerate(participants, start=1):
            own = f"http://127.0.0.1:{33000 + n}/"
            assert listed(one) == {url: key for url, key in everyone.items() if url != own}
            assert one.record.tm == TmRecord(kind="builtin", apart=False)
            assert (one.record.identity.tm_key, f"http://{one.record.endpoints.tm}/") == (key_of(one), own)
        late.start()
        await late.locked()
        assert listed(late) == everyone
        for one in participants:
            await until(lambda one=one: key_of(late) in listed(one).values())  # type: ignore[misc]
            allowed = json.loads((one.directory / "data/permissioned-nodes.json").read_bytes())
            assert sum(late.record.identity.enode_key in enode for enode in allowed) == 1
        await asyncio.gather(*(one.die() for one in (*participants, late)))

    await timeout(scene())


async def test_private_transactions_can_be_enabled_node_by_node(
    tmp_path: Path, free_ports: Callable[[int], list[int]]
) -> None:
    nodes = ExchangeNodes(tmp_path, free_ports)
    fields = {"name": "bank", "nodes": {"validators": 3}}
    participants = [nodes.participant(ordinal, parse_spec(fields)) for ordinal in (1, 2, 3)]

    def key_of(one: Participant) -> str:
        return (one.directory / "tm/tm.pub").read_text()

    def known_to(one: Participant) -> set[str]:
        conf = tomllib.loads((one.directory / "tm/tm.conf").read_text())
        return {key_of(one), *conf.get("otherkeys", [])}

    async def scene() -> None:
        for one in participants:
            one.start()
        for one in participants:
            await one.locked()
        genesis = {participant.genesis for participant in participants}
        before = [participant.record for participant in participants]
        for ordinal, one in enumerate(participants, start=1):
            await one.die()
            one.settings = nodes.participant(ordinal, parse_spec({**fields, "transaction_manager": {}})).settings
            one.start()
            await one.locked()
        everybody = {key_of(participant) for participant in participants}
        for one, old in zip(participants, before, strict=True):
            await until(lambda one=one: known_to(one) == everybody, str(one.log))  # type: ignore[misc]
            assert one.record.tm is not None
            assert replace(one.record.identity, tm_key=None) == old.identity
            assert one.record.role == old.role == "validator"
        late = nodes.participant(4, parse_spec({**fields, "transaction_manager": {}}))
        late.start()
        await late.locked()
        assert known_to(late) == {*everybody, key_of(late)}
        assert {one.genesis for one in (*participants, late)} == genesis
        await asyncio.gather(*(one.die() for one in (*participants, late)))

    await timeout(scene())


async def test_raft_members_are_listed_by_name_in_the_same_order(
    tmp_path: Path, free_ports: Callable[[int], list[int]]
) -> None:
    """The names do not resolve yet: the client keeps looking them up."""
    nodes = ExchangeNodes(tmp_path, free_ports)
    participants = [nodes.participant(ordinal, quorum_of(3, "raft")) for ordinal in (3, 1, 2)]
    for participant in participants:
        participant.settings = replace(participant.settings, host=f"node{participant.settings.ordinal}.invalid")
    names = Names(1, tuple(Endpoint(f"node{n}.invalid", nodes.ports[n - 1]) for n in (1, 2, 3)))

    async def scene() -> None:
        for node in participants:
            node.start()
        for node in participants:
            await node.locked()
            # From now on addresses are names, as in a network with DNS.
            await node.die()
            node.settings = replace(node.settings, names=names)
            node.start()
            await node.locked()
        lists = {(one.directory / "data/static-nodes.json").read_text() for one in participants}
        (text,) = lists
        for node in participants:  # only keys count there, and names would be looked up at every connection
            allowed = json.loads((node.directory / "data/permissioned-nodes.json").read_bytes())
            assert {enode.partition("@")[2].partition(":")[0] for enode in allowed} == {"0.0.0.0"}
        max_ordinal = [enode.partition("@")[2] for enode in json.loads(text)]
        assert max_ordinal == [f"node{n}.invalid:{30000 + n}?discport=0&raftport={32000 + n}" for n in (1, 2, 3)]
        await asyncio.gather(*(one.die() for one in participants))

    await timeout(scene())


async def test_lost_tm_key_is_reported_and_not_replaced(tmp_path: Path, free_ports: Callable[[int], list[int]]) -> None:
    nodes = ExchangeNodes(tmp_path, free_ports)
    one = nodes.participant(1, quorum_of(1))

    async def scene() -> None:
        one.start()
        await one.locked()
        await one.die()
        for name in ("tm.key", "tm.pub"):
            (one.directory / "tm" / name).unlink()
        one.start()
        with pytest.raises(CorruptFileError, match=r"tm/tm\.key: .*missing"):
            await one.locked()

    await timeout(scene())


async def timeout(scene: Any) -> None:
    async with asyncio.timeout(TIMEOUT):
        await scene


async def test_new_raft_node_asks_until_the_leader_adds_it(
    tmp_path: Path, free_ports: Callable[[int], list[int]]
) -> None:
    nodes = ExchangeNodes(tmp_path, free_ports)
    participants = [nodes.participant(ordinal, quorum_of(3, "raft")) for ordinal in (1, 2, 3)]
    clients = [Client(leads=False, admission="as a voter") for _ in participants]
    late, lates = nodes.participant(4, quorum_of(3, "raft")), Client()
    for one, client in zip([*participants, late], [*clients, lates], strict=True):
        one.client = client

    async def scene() -> None:
        for participant in participants:
            participant.start()
        for participant in participants:
            await participant.locked()
        late.start()
        await late.locked()
        await until(lambda: any(node.logged("cannot add node4", "does not lead") for node in participants))
        assert lates.admission is None
        clients[1].leads = True
        await until(lambda: lates.admission is not None)
        assert clients[1].took_in == [str(late.record.node.enode)]
        assert clients[1].may_put_out == set()  # nobody was replaced
        assert late.record.role == "observer"
        await asyncio.gather(*(one.die() for one in (*participants, late)))

    await timeout(scene())


async def test_raft_leader_adds_no_node_before_it_has_its_address(tmp_path, free_ports, monkeypatch):
    nodes, asked = ExchangeNodes(tmp_path, free_ports), asyncio.Event()
    leader, late = (nodes.participant(ordinal, quorum_of(1, "raft")) for ordinal in (1, 2))
    leader.client, late.client = Client(leads=True, admission="as a voter"), Client()
    look_up, admit = NodeFileUpdater._addresses_of, MembershipUpdater.admit_peer

    async def look_up_late(self, membership, ordinal):
        if (self._settings.ordinal, ordinal) == (1, 2):
            await asked.wait()
        return await look_up(self, membership, ordinal)

    async def note_request(self, ordinal):
        asked.set()
        return await admit(self, ordinal)

    monkeypatch.setattr(NodeFileUpdater, "_addresses_of", look_up_late)
    monkeypatch.setattr(MembershipUpdater, "admit_peer", note_request)

    async def scene():
        await started(leader)
        await started(late)
        await until(lambda: late.client.admission is not None)
        await asyncio.gather(leader.die(), late.die())
        assert leader.client.took_in == [str(late.record.node.enode)]

    await timeout(scene())


async def started(participant: Participant) -> None:
    participant.start()
