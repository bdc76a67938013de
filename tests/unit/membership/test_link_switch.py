"""Real exchanges switch to a link, configure it and report its problems. The link itself carries nothing here."""

import asyncio
import contextlib
import json
from dataclasses import replace
from unittest.mock import AsyncMock, Mock

import pytest

from quorumkit.errors import NodeError, PortError, QuorumkitError, UsageError
from quorumkit.membership import exchange, link, link_problems
from quorumkit.membership.connect_back import try_ports
from quorumkit.membership.contacts import Contacts
from quorumkit.membership.http_api import CertificateError, HandshakeError, ProxyError, UnreachableError
from quorumkit.membership.link_access import LinkAccess
from quorumkit.membership.link_problems import GRACE, LinkProblems
from quorumkit.membership.messages import LinkCredential, Signed, is_signed_by
from quorumkit.model.problems import ProblemList
from quorumkit.node.link import EXCHANGE_SOCKET, LinkReport
from quorumkit.util.tasks import background_tasks
from support.exchange_nodes import form
from support.exchange_samples import document_of, spec_of
from support.problems import assert_ends
from support.waiting import until

pytestmark = pytest.mark.virtual_time

DAY = 86_400
LINKED = document_of(2, host="bank.example", exchange_port=443, p2p_port=443, further_ports={"bft": 443})


class FakeLink:
    """Stands for `LinkProcess`, and keeps its last configuration."""

    report, failure, is_in_use, config = LinkReport(), None, False, None

    async def configure(self, config):
        self.config, self.is_in_use = config, True

    async def run(self):
        await asyncio.Event().wait()


@pytest.fixture
def pair(exchange_nodes):
    """Returns a context manager that provides two members with five ports, and a free port for a link."""

    @contextlib.asynccontextmanager
    async def provide():
        async with exchange_nodes(2) as nodes:
            spec = spec_of(2, consensus={"kind": "bft"})
            nodes.participants = [replace(nodes.participant(ordinal, spec), link=FakeLink()) for ordinal in (1, 2)]
            await form(nodes)
            yield *nodes.participants, nodes.ports[-1]

    return provide


async def restart(node, link_port):
    await node.die()
    node.settings = replace(node.settings, link_port=link_port)
    node.start()
    await node.locked()


def problems_of(node):
    return {each.code: each.text for each in node.exchange.roster.problems.all}


async def test_both_ends_use_the_link_once_one_has_switched_and_until_it_switches_back(pair):
    async with pair() as (first, second, port):
        direct = second.record.peers
        assert (first.link.config, second.link.config) == (None, None)
        assert first.settings.bind.port in await first.exchange.check_link()

        await restart(first, port)
        await until(lambda: second.link.config and second.record.peers != direct)
        assert await first.exchange.check_link() == [port]
        listening, dialing = first.link.config, second.link.config
        assert (listening["listen"], listening["peers"][0]["address"]) == (f"127.0.0.1:{port}", "")
        assert (dialing["listen"], dialing["peers"][0]["address"]) == ("", f"127.0.0.1:{port}")
        assert listening["services"]["exchange"]["address"] == str(EXCHANGE_SOCKET)
        assert dialing["services"]["exchange"]["address"] == str(second.settings.bind)
        for node, other in (first, second), (second, first):
            (peer,) = node.link.config["peers"]
            assert f"@{peer['loopback']}:9552" in str(node.record.peers[0].enode)
            assert node.exchange.link.host_behind(peer["loopback"]) == "127.0.0.1"
            assert is_signed_by(peer["key"], LinkCredential, Signed(**other.link.config["credential"]))

        await restart(first, None)
        await until(lambda: second.record.peers == direct and not second.link.config["peers"])


async def test_running_link_gets_new_credentials_and_loses_a_denied_member(pair, monkeypatch):
    monkeypatch.setattr(link, "CHECK_INTERVAL", 0.01)
    async with pair() as (first, _, port):

        def expires():
            return json.loads(first.link.config["credential"]["text"])["expires"]

        await restart(first, port)
        async with background_tasks(first.exchange.link.run()):
            assert [peer["name"] for peer in first.link.config["peers"]] == ["node2"]
            first.exchange.set_peer_access("node2", allowed=False)
            await until(lambda: not first.link.config["peers"])
            before, first.clock_off = expires(), 3600
            await until(lambda: expires() >= before + 3600)
            first.link.failure = "the link keeps exiting"
            await until(lambda: problems_of(first).get("link_failed") == first.link.failure)
            during, first.link.failure = first.exchange.roster.problems.all, None
            await until(lambda: "link_failed" not in problems_of(first))
            assert_ends("link_failed", during, first.exchange.roster.problems.all)

        first.link.report = LinkReport("the link cannot listen")
        with pytest.raises(PortError, match="cannot listen"):
            await restart(first, port)


async def test_member_keeps_its_ports_while_a_link_could_cut_off_another(pair, monkeypatch):
    async with pair() as (first, second, port):
        monkeypatch.setattr(exchange, "LINKS_TERM", "unknown")  # an earlier release ignores the question
        await restart(first, port)
        assert "keeps its five ports, as a link would cut off node2" in problems_of(first)["link_refused"]
        assert (first.link.config, first.exchange.port) == (None, first.settings.bind.port)

        await second.die()
        with pytest.raises(NodeError, match="no answer from node2"):
            await first.exchange.check_link()
        first.exchange.set_peer_access("node2", allowed=False)
        assert first.settings.bind.port in await first.exchange.check_link()
        during = first.exchange.roster.problems.all
        await restart(first, port)
        assert_ends("link_refused", during, first.exchange.roster.problems.all)


@pytest.mark.parametrize(
    ("error", "ports"),
    [
        (None, {"443": True}),
        (QuorumkitError("refused"), {"443": True}),
        (UnreachableError("closed"), {"443": False}),
        (TimeoutError(), {"443": False}),
        (CertificateError("expired"), {"443": False, "cert": False}),
        (HandshakeError("closed"), {"443": False, "tls": False}),
        (ProxyError("the proxy refuses"), {}),
    ],
)
async def test_links_port_is_open_if_an_exchange_answers_there(error, ports):
    assert await try_ports(Mock(pull=AsyncMock(side_effect=error)), LINKED, ["443"], Mock()) == ports


@pytest.mark.parametrize(
    ("host", "cause", "words"),
    [
        ("bank.example", {}, "open it in the firewall"),
        ("bank.example", {"cert": False}, "refuses the certificate"),
        ("bank.example", {"tls": False}, "route needs the SNI bank.example"),
        ("192.0.2.1", {"tls": False}, "by SNI needs a name"),
    ],
)
def test_owner_of_a_link_hears_what_has_failed(tmp_path, host, cause, words):
    roster = Mock(problems=ProblemList())
    contacts = Contacts(roster, {2: "insurer"}.get, tmp_path)
    contacts.connected_back(2, [443], {"443": False} | cause, Mock(has_link=True, host=host))
    [problem] = roster.problems.all
    assert (words in problem.remedy, "firewall" in problem.remedy) == (True, not cause)


class Reports:
    """The problems of a link with one peer, at times that the test chooses."""

    def __init__(self, monkeypatch):
        self.link, self.now = FakeLink(), 0
        self.local = Mock(label={2: "bank"}.get, now=lambda: 1000 * self.now, roster=Mock(problems=ProblemList()))
        self.local.client.access = LinkAccess()
        self._problems = LinkProblems(self.local)
        monkeypatch.setattr(link_problems, "time", Mock(monotonic=lambda: self.now))

    def after(self, seconds, report, unusable=None):
        self.now, self.link.report = self.now + seconds, report
        self._problems.update(self.link, {2: LINKED}, unusable)
        return self.local.roster.problems.all


CONNECTED = LinkReport(connected=frozenset({"bank"}))


@pytest.mark.parametrize(
    ("report", "unusable", "words"),
    [
        (LinkReport(), None, "has no connection with bank"),
        (replace(CONNECTED, reasons={"bank": "the proxy\nrefuses"}), None, "bank.example:443 (the proxy refuses)"),
        (CONNECTED, UsageError("tls.key is missing"), "tls.key is missing; the previous files stay in use"),
    ],
)
def test_only_a_lasting_failure_is_a_problem_and_is_logged_once(monkeypatch, report, unusable, words):
    reports = Reports(monkeypatch)
    assert reports.after(0, report, unusable) == reports.after(GRACE, CONNECTED) == []
    assert reports.after(1, report, unusable) == reports.after(GRACE - 1, report, unusable) == []
    for _ in range(2):
        (problem,) = reports.after(1, report, unusable)
        assert words in problem.text
    assert reports.local.log_throttled.call_count == 1
    assert reports.after(1, CONNECTED) == []


def test_problems_of_the_link_end_with_their_causes(monkeypatch):
    reports, missing = Reports(monkeypatch), UsageError("tls.key is missing")
    reports.after(0, LinkReport(), missing)
    during, after = reports.after(GRACE, LinkReport(), missing), reports.after(1, CONNECTED)
    assert_ends("link_down", during, after)
    assert_ends("link_files", during, after)


def test_certificate_is_a_warning_for_two_weeks_and_then_an_error(monkeypatch):
    reports = Reports(monkeypatch)
    reports.local.client.access = LinkAccess(expires=14 * DAY)
    found = [[each.warning for each in reports.after(seconds, CONNECTED)] for seconds in (0, 1, 14 * DAY)]
    assert found == [[], [True], [False]]
