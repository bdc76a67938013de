"""Each kind of problem has a test in which its commands are pasted, and in which it ends with its cause.

Those that need a node, an exchange or a chain are beside the other tests of that part.
"""

from __future__ import annotations

import asyncio
import re
import time
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from quorumkit.backup.schedule import Arrival, Notes
from quorumkit.engines.base import ChainComparison
from quorumkit.engines.bft.bridge import abci_pb2 as abci
from quorumkit.engines.bft.bridge.signatures import Signatures, double_vote_problems, validator_address
from quorumkit.engines.bft.governance import expulsions
from quorumkit.engines.bft.governance.marker_accounts import MarkerAccounts
from quorumkit.engines.bft.governance.parties import PartyWatch
from quorumkit.engines.bft.light.peer_chains import chain_problems
from quorumkit.engines.bft.private_status import group_problems
from quorumkit.engines.node_files import record_of
from quorumkit.engines.process_spec import ProcessSpec
from quorumkit.errors import KeyServiceError, NodeError, RpcError
from quorumkit.membership import founding
from quorumkit.membership.contacts import Contacts
from quorumkit.membership.exchange import IdentityExchange
from quorumkit.model.backup_spec import BackupSpec
from quorumkit.model.health import problems_of
from quorumkit.model.node_status import CERTIFICATE_EXPIRY, STUCK_TRANSACTIONS, DiskUsage, NodeStatus
from quorumkit.model.problems import KINDS, ProblemList
from quorumkit.model.recovery import MISSED_RECOVERY
from quorumkit.node import key_service
from quorumkit.node.roster import LiveRoster
from quorumkit.node.state import RunningState
from quorumkit.util.key_services.vault import Lease, Vault
from quorumkit.util.tasks import background_tasks
from support.fake_rpc import FakeRpc
from support.paths import ROOT
from support.problems import assert_ends
from support.samples import planned, spec_of
from support.settings import SAMPLES
from support.waiting import until

pytestmark = pytest.mark.virtual_time

NETWORK = planned(spec_of(2, 1, consensus={"kind": "bft"}))
RECORD = record_of(NETWORK, NETWORK.nodes[0])
SEATS = {node.identity.account.lower(): node.identity.further_keys["validator"] for node in NETWORK.nodes[:2]}


def test_every_kind_has_its_test():
    sources = (path.read_text(encoding="utf-8") for path in (ROOT / "tests/unit").rglob("test_*.py"))
    tested = {code for source in sources for code in re.findall(r'assert_ends\(\s*"(\w+)"', source)}
    assert tested == set(KINDS), "give a new kind of problem a test that calls `assert_ends`"


def reporting_to(problems):
    return Mock(on_problems=problems.set)


def test_problems_that_follow_from_the_status():
    well = NodeStatus("node1", 1, "validator", "running", peers=2, expected_peers=2, block=7)

    def with_(**fields):
        return problems_of(replace(well, **fields))

    after = problems_of(well)
    assert after == []
    assert_ends("not_ready", with_(state="stalled"), after)
    assert_ends("peers_missing", with_(peers=1), after)
    assert_ends("injected_fault", with_(faults={"pause": {}}), after)
    assert_ends("disk", with_(disk=DiskUsage(9, 1, 1, 1.0)), with_(disk=DiskUsage(9, 99, 1, 99.0)))
    assert_ends("clock", with_(figures={"clock_ahead_seconds": 60}), with_(figures={"clock_ahead_seconds": 1}))
    renewed = with_(figures={CERTIFICATE_EXPIRY: int(time.time()) + 10**7})
    assert_ends("certificate", with_(figures={CERTIFICATE_EXPIRY: 1}), renewed)
    assert_ends("private", with_(figures={"private_problem": "no payload"}), with_(figures={"private_problem": None}))
    assert_ends("transactions_stuck", with_(figures={STUCK_TRANSACTIONS: "a gap"}), after)
    assert_ends("slow_block", with_(figures={"waits_for": "a vote"}), with_(figures={"waits_for": None}))
    assert_ends("missed_recovery", with_(figures={MISSED_RECOVERY: "run `quorumkit recover apply FILE`"}), after)


async def test_members_and_processes_that_return():
    status, problems = NodeStatus("node1"), ProblemList()
    state = RunningState(status, lambda *_: None, roster=(roster := LiveRoster(status, problems)))
    roster.see_record(RECORD)
    state.begin(RECORD)
    state.on_seats(SEATS)
    state.on_voting_peers(())
    state.on_outages([(ProcessSpec("tm", ("tm",), restarts_alone=True), "keeps exiting")])
    during = problems.all
    state.on_voting_peers({"node2", "node3"})
    state.on_outages([])
    assert_ends("validator_absent", during, problems.all)
    assert_ends("no_quorum", during, problems.all)
    assert_ends("member_absent", during, problems.all)
    assert_ends("process_down", during, problems.all)


def test_private_groups():
    incident = {"id": "0x" + "ab" * 32, "text": "it was late"}
    status = {
        "held": [{"since": 0, "text": "a payload is missing"}],
        "incidents": [incident | {"kind": kind} for kind in ("left_out", "rewritten", "lost", "clash", "key_lost")],
        "failing": ["a vote fails"],
        "disputes": [{"change": "0x" + "ab" * 20, "text": "the copies may differ"}],
        "notFinal": [{"outdated": [], "text": "bank has not signed"}],
        "lacking": [{"name": "bank", "payloads": 2, "since": 0}],
    }
    during, after = ([*group_problems(each, now=100)] for each in (status, dict.fromkeys(status)))
    assert_ends("group_held", during, after)
    assert_ends("party_left_out", during, after)
    assert_ends("results_rewritten", during, after)
    assert_ends("address_taken", during, after)
    assert_ends("results_lost", during, after)
    assert_ends("payload_lost", during, after)
    assert_ends("hand_over_fails", during, after)
    assert_ends("removal_disputed", during, after)
    assert_ends("not_final", during, after)
    assert_ends("payloads_lacking", during, after)


def test_awaited_handover_names_its_own_way_out():
    [problem] = group_problems({"held": [{"since": 0, "text": "no state", "cause": "state"}]}, now=100)
    assert "deny" in problem.remedy


def test_disputes_past_the_listed_ones_are_counted():
    disputes = [{"change": f"0x{number:040x}", "text": "the copies may differ"} for number in range(8)]
    assert [*group_problems({"disputes": disputes}, now=100)][-1].text.endswith("(and 3 more)")


async def test_party_that_has_left_and_is_removed():
    def server(parties, changes):
        return FakeRpc(
            quorumkit_privateMembers=[{"key": "own", "member": True}],
            quorumkit_privateGroups=[{"parties": parties}],
            quorumkit_partyChanges=changes,
            quorumkit_privateContracts=lambda page: [] if page["after"] else [{"address": "0x1", "state": "blocked"}],
            eth_getStorageAt="0x0",
        )

    watch = PartyWatch(SimpleNamespace(name="node1", aliases={"node1": "bank"}, identity=SimpleNamespace(tm_key="own")))
    during = await watch.problems(server(["own", "gone"], [{"state": "open", "missing": ["own"]}]))
    after = await watch.problems(server(["own"], []))
    assert_ends("contracts_blocked", during, after)
    assert_ends("decision_waits", during, after)


@pytest.mark.parametrize("lacks", ["role", "ether"])
async def test_marker_account_that_gets_what_it_lacks(tmp_path, lacks):
    problems = ProblemList()
    accounts = MarkerAccounts(tmp_path, lambda: RECORD, reporting_to(problems))

    async def look(**answer):
        account = {"address": "0x" + "12" * 20, **answer}
        with pytest.raises(RpcError):  # the later steps need a chain
            await accounts._look(Mock(), Mock(call=AsyncMock(side_effect=[account, RpcError("no members")])))
        return problems.all

    assert_ends("marker_account", await look(wasMissed=True, lacks=lacks), await look(wasMissed=False))


def test_backups():
    settings, made = BackupSpec(**SAMPLES["backup"]), Notes(since=0, made=time.time())

    def with_(**fields):
        return replace(made, **fields).problems(settings, time.time())

    assert_ends("backup_failed", with_(failure="the disk is full"), with_())
    assert_ends("backup_overdue", with_(made=1.0), with_())
    assert_ends("backups_not_deleted", with_(arrival=Arrival(not_deleted="refused")), with_())
    assert_ends("backups_apart", with_(arrival=Arrival("s3://b/copy/1", is_apart=True)), with_())


def test_other_chains():
    during = chain_problems(ChainComparison(9, different={"node2": 9}), {"node2": 100}, {})
    after = chain_problems(ChainComparison(9), {"node2": 1}, {})
    assert_ends("fork", during, after)
    assert_ends("behind", during, after)


def test_double_vote_of_a_key_that_loses_its_seat(tmp_path):
    (tmp_path / "data").mkdir()
    account, key = [*SEATS.items()][1]
    block = abci.RequestFinalizeBlock()
    block.misbehavior.add(height=9).validator.address = bytes.fromhex(validator_address(key))
    Signatures(tmp_path, dict, Mock(), Mock()).see(block)
    during, after = (double_vote_problems(tmp_path, RECORD, each) for each in (SEATS, SEATS | {account: "ab" * 32}))
    assert_ends("double_vote", during, after)


async def test_expelled_member_that_disconnects(tmp_path, monkeypatch):
    monkeypatch.setattr(expulsions, "lost_validators", lambda directory: {"0x2": 2})
    problems, comet = ProblemList(), Mock(call=AsyncMock())
    watch = expulsions.Expulsions(tmp_path, RECORD, reporting_to(problems), comet)

    async def connected(ids):
        comet.call.return_value = {"peers": [{"node_info": {"id": each}} for each in ids]}
        await watch._end_connections()
        return problems.all

    assert_ends("still_connected", await connected(expulsions.peer_names_of(RECORD)), await connected([]))


async def test_refusals(tmp_path):
    problems = ProblemList()
    contacts = Contacts(LiveRoster(NodeStatus("node1"), problems), "node{}".format, tmp_path)
    contacts.refused_by(2, Mock(code="clock", message="its clock is wrong", hint="see `quorumkit status`"))
    contacts.refuse(2, Mock(code="clock", message="its clock is wrong", hint="set it"), is_holder=True)
    contacts.saw_other_member(Mock(code="welcome", message="node3 has another key"))
    contacts.saw_older_copy("10.0.0.2")
    during = problems.all
    contacts.reached(2)
    contacts.accepted(2)
    assert_ends("refused", during, problems.all)
    assert_ends("refusing", during, problems.all)
    await asyncio.sleep(121)  # only the silence of the other node shows the end
    assert_ends("rosters_differ", during, problems.all)
    assert_ends("older_copy", during, problems.all)


async def test_invitation_that_is_taken_away(tmp_path, monkeypatch):
    monkeypatch.setattr(
        "quorumkit.membership.exchange.parse_invitation", lambda text, _: SimpleNamespace(returns=bool(text))
    )
    (file := tmp_path / "invitation").write_text("expired")
    problems = ProblemList()
    exchange = Mock(locked=AsyncMock(), come_back=AsyncMock(side_effect=NodeError("it has expired")))
    exchange.roster.problems = problems
    async with background_tasks(IdentityExchange._follow_invitation(Mock(_exchange=exchange, _invitation_file=file))):
        await until(lambda: problems.all)
        during = problems.all
        file.unlink()
        await until(lambda: not problems.all)
    assert_ends("invitation", during, problems.all)


async def test_key_service_that_works_again(tmp_path, monkeypatch):
    vault, unwrap = Mock(Vault), Mock(side_effect=KeyServiceError("it is sealed"))
    fakes = {"read_seal": Mock(), "is_open": Mock(), "unwrap": unwrap, "key_service": lambda _: vault}
    for name, fake in fakes.items():
        monkeypatch.setattr(key_service, name, fake)

    def look():
        problem = key_service._look_ahead(tmp_path, {}, key_service._remedy("container")).problem
        return [problem] if problem else []

    sealed, unwrap.side_effect = look(), None
    vault.renew.return_value = Lease(left=60, whole=3600, at_most=60, has_parent=False)
    expiring, vault.renew.return_value = look(), None
    assert_ends("key_service_fails", sealed, expiring)
    assert_ends("key_token_expires", expiring, look())


def test_device_that_signs_again(tmp_path, monkeypatch):
    key = Mock(address="command:device", probe=Mock(side_effect=KeyServiceError("it is away")))
    monkeypatch.setattr(key_service, "device_keys", lambda _: [key])

    def look(slow_from):
        monkeypatch.setattr(key_service, "_SLOW", slow_from)
        problem = key_service._look_ahead(tmp_path, {}, key_service._remedy("container")).problem
        return [problem] if problem else []

    away, key.probe.side_effect = look(60), None
    assert_ends("device_fails", away, slow := look(-1))
    assert_ends("device_slow", slow, look(60))


async def test_founder_whose_mark_and_data_come_back(tmp_path, monkeypatch):
    mark = AsyncMock(start_over="remove the mark")
    store = Mock(lock_path=tmp_path / "lock", locked_nodes=lambda: 1, read_joined=lambda: None)
    monkeypatch.setattr(founding, "mark_of", lambda *_: mark)
    monkeypatch.setattr(founding, "ExchangeStore", lambda _: store)

    def start():
        node, exchange = Mock(problems=ProblemList(), gate=AsyncMock()), Mock(run=asyncio.Event().wait)
        exchange.settings.ordinal = 1
        (extension := founding.FoundOnce(exchange, "true")).attach(node)
        return node.problems, background_tasks(extension.run())

    async def settled():
        await asyncio.sleep(31)
        return problems.all

    mark.exists.side_effect = NodeError("the cluster does not answer")
    problems, running = start()
    async with running:
        unknown, mark.exists.side_effect = await settled(), None
        lost = await settled()
    assert_ends("founding_unknown", unknown, lost)

    store.lock_path.touch()  # its backup is restored
    mark.write.side_effect = NodeError("the cluster does not answer")
    problems, running = start()
    async with running:
        unmarked, mark.write.side_effect = await settled(), None
        assert_ends("data_lost", lost, unmarked)
        assert_ends("founding_unmarked", unmarked, await settled())
