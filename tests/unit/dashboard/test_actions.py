"""The dashboard's actions and their authorisation."""

from __future__ import annotations

import asyncio
import json
import re
from types import SimpleNamespace
from typing import Any

import pytest
from aiohttp import ClientSession

from quorumkit.dashboard.actions import Action, Actions
from quorumkit.dashboard.changes import ChangeCounter
from quorumkit.dashboard.live import LiveNetwork
from quorumkit.dashboard.server import Server
from quorumkit.errors import NodeError
from quorumkit.model.directory import NetworkDirectory
from support.dashboard import Fixture
from support.voting_chain import Chain
from support.waiting import until

TOKEN = "a-token"


@pytest.fixture
def fixture(generated: NetworkDirectory, monkeypatch: pytest.MonkeyPatch) -> Fixture:
    return Fixture(generated, monkeypatch, token=TOKEN)


def actions_of(watching: LiveNetwork) -> Actions:
    assert watching.actions is not None
    return watching.actions


async def test_actions_need_the_token(fixture: Fixture) -> None:
    async with (
        fixture.watching() as watching,
        Server(watching).guard.listening(host="127.0.0.1") as port,
        ClientSession() as session,
    ):

        async def post(path: str = "/api/do/restart/node2", **headers: str) -> tuple[int, Any]:
            named = {name.replace("_", "-"): value for name, value in headers.items()}
            async with session.post(f"http://127.0.0.1:{port}{path}", headers=named) as answer:
                return answer.status, await answer.text()

        right = {"Authorization": f"Bearer {TOKEN}"}
        assert (await post())[0] == 403
        assert (await post(Authorization="Bearer another"))[0] == 403
        assert (await post(Authorization="Bearer \xe9"))[0] == 403
        assert (await post(f"/api/do/restart/node2?token={TOKEN}"))[0] == 403
        assert (await post(**right, Origin="http://127.0.0.1:3000"))[0] == 403
        assert (await post(**right, Sec_Fetch_Site="cross-site"))[0] == 403
        assert (await post(**right, Host="evil.example"))[0] == 421
        assert (await post("/api/do/destroy/node2", **right))[0] == 404
        async with session.get(f"http://127.0.0.1:{port}/api/do/restart/node2", headers=right) as answer:
            assert answer.status == 404
        assert not [call for call in fixture.platform.calls if call[0] == "restart"]
        assert await post(**right, Origin=f"http://127.0.0.1:{port}") == (200, '{"done": "node2: restarted"}')
        assert await post("/api/do/stop/node9", **right) == (200, '{"error": "no node \'node9\' in bank"}')


async def test_actions_are_off_by_default(generated: NetworkDirectory, monkeypatch: pytest.MonkeyPatch) -> None:
    fixture = Fixture(generated, monkeypatch)

    async with (
        fixture.watching() as watching,
        Server(watching).guard.listening(host="127.0.0.1") as port,
        ClientSession() as session,
        session.post(f"http://127.0.0.1:{port}/api/do/restart/node2") as answer,
    ):
        assert answer.status == 405


async def test_action_that_would_halt_blocks_needs_confirmation(fixture: Fixture) -> None:
    async with fixture.watching() as watching:
        actions = actions_of(watching)
        assert await actions.do("stop", "node3", confirmed=False) == {"done": "node3: stopped"}
        await until(lambda: b'"validators_up": 2' in watching.state())
        reason = "Blocks stop: 1 of 3 validators would be up, but blocks need 2, so 1 may be down."
        harmful: list[Action] = ["stop", "restart", "pause"]
        for action in harmful:
            assert await actions.do(action, "2", confirmed=False) == {"confirm": reason}
        assert await actions.do("restart", "node4", confirmed=False) == {"done": "node4: restarted"}  # an observer
        assert fixture.platform.states["node2"] == "running"
        assert await actions.do("start", "node3", confirmed=False) == {"done": "node3: started"}
        assert await actions.do("stop", "node2", confirmed=True) == {"done": "node2: stopped"}
        assert actions.under_way == {}


async def test_pause_expires_or_is_healed(fixture: Fixture) -> None:
    fixture.platform.answers = {
        "node_fault": lambda *_: None,
        "node_heal": lambda name, _: {name: ["pause"]},
    }

    async with fixture.watching() as watching:
        actions = actions_of(watching)
        assert await actions.do("pause", "node1", confirmed=False) == {"done": "node1: paused for 30 s"}
        (fault,) = (call for call in fixture.platform.calls if call[1:2] == ("node_fault",))
        assert fault[3]["seconds"] == 30
        assert await actions.do("heal", "node1", confirmed=False) == {"done": "node1: healed"}


async def test_actions_run_one_at_a_time_and_end_with_the_dashboard(
    fixture: Fixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    ended = False

    async def stop_nodes(names: Any, progress: Any) -> None:
        nonlocal ended
        try:
            await asyncio.Event().wait()
        finally:
            ended = True

    monkeypatch.setattr(fixture.platform, "stop", stop_nodes)

    async with fixture.watching() as watching:
        actions = actions_of(watching)
        caller = asyncio.create_task(actions.do("stop", "node1", confirmed=False))
        await until(lambda: b'"under_way": {"node1": "stopping"}' in watching.state())
        with pytest.raises(NodeError, match=r"node1: busy \(stopping\)"):
            await actions.do("restart", "node1", confirmed=False)
        caller.cancel()  # the page was closed
        await asyncio.gather(caller, return_exceptions=True)
        assert not ended
    assert ended


async def test_validators_are_voted_in_and_out(fixture: Fixture) -> None:
    async with fixture.watching() as watching:
        chain = Chain(fixture.platform, 3)
        actions = actions_of(watching)
        answer = await actions.do("expel", "node3", confirmed=False)
        assert answer == {"confirm": "Careful: with 2 validators none may fail; now 1 may."}
        assert chain.names == ["node1", "node2", "node3"]
        answer = await actions.do("expel", "node3", confirmed=True)
        assert re.fullmatch("node3: no longer a validator as of block [0-9]+, by the votes of .*", answer["done"])
        assert chain.names == ["node1", "node2"]
        answer = await actions.do("admit", "node4", confirmed=False)
        assert re.fullmatch("node4: validator as of block .*", answer["done"])


@pytest.mark.usefixtures("in_tmp_path")
async def test_running_node_of_another_member_is_voted_in_without_a_warning(fixture: Fixture) -> None:
    seats = Chain(fixture.platform, 3).of | {"node4": None}
    peers = [{"node": name, "validator": seat, "has_fork": True} for name, seat in seats.items()]
    fixture.platform.answers["node_fork_support"] = lambda *_: peers
    view = SimpleNamespace(network=fixture.platform.open("node1"), changes=ChangeCounter())
    assert "the vote is open" in (await Actions(view, "token").do("admit", "node4", confirmed=False))["done"]


async def test_pending_votes_are_shown(fixture: Fixture) -> None:
    def shown(watching: LiveNetwork) -> Any:
        return json.loads(watching.state())["votes"]

    async with fixture.watching() as watching:
        assert shown(watching) is None  # no node reports votes
        chain = Chain(fixture.platform, 3)
        chain.votes[chain.of["node2"], chain.of["node4"]] = True
        fixture.platform.notify()
        await until(lambda: shown(watching) is not None)
        pending = [{"candidate": "node4", "admits": True, "voters": ["node2"]}]
        figures = {"validators": 3, "nodes": ["node1", "node2", "node3"], "quorum": 2, "tolerated": 1, "needed": 2}
        assert shown(watching) == figures | {"pending": pending}


async def test_decision_that_waits_for_the_operator_is_in_the_banner(fixture: Fixture) -> None:
    async with fixture.watching() as watching:
        chain = Chain(fixture.platform, 3)
        chain.votes[chain.of["node2"], chain.of["node4"]] = True
        fixture.platform.notify()
        await until(lambda: json.loads(watching.state())["wellbeing"]["reasons"])
        state = json.loads(watching.state())
        assert state["wellbeing"]["reasons"][0]["text"] == "A decision waits for you: make node4 a validator"
        assert [(each["id"], each["waits_for"]) for each in state["decisions"]] == [("add-node4", ["node1", "node3"])]
        assert state["decisions"][0]["command"] == f"quorumkit votes approve add-node4 -d {fixture.directory.path}"
