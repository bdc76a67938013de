"""Methods of the control socket for votes and API keys, on a node with a fake client."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from quorumkit.engines.base import Validator, ValidatorSet
from quorumkit.engines.node_files import record_of
from quorumkit.model.api_keys import ApiKey, read_keys
from quorumkit.node.access import access_methods
from quorumkit.node.control import ControlServer
from quorumkit.node.methods import voting_methods
from support import fake_engine
from support.fake_engine.driver import FakeDriver
from support.samples import planned, spec_of

pytestmark = pytest.mark.virtual_time

KEY = ApiKey("app", "00" * 32, ("read",), None, "").to_json()


class IdleNode:
    """The part of `Node` that the methods use."""

    def __init__(self, directory: Path) -> None:
        network = planned(spec_of(1, engine={"kind": fake_engine.KIND}))
        self.directory, self.record = directory, record_of(network, network.node(1))
        self.events: list[str] = []
        self.has_stopped = asyncio.Event()
        self.has_stopped.set()
        self.methods = {**voting_methods(lambda name: self), **access_methods(lambda name: self)}

    def log(self, level: str, text: str) -> None:
        self.events.append(text)

    async def stop(self) -> None:
        self.events.append("stop")
        await self.has_stopped.wait()

    def start(self) -> None:
        self.events.append("start")

    @contextlib.asynccontextmanager
    async def client(self, **methods: Any) -> AsyncIterator[None]:
        """Serves these methods on the client's socket."""
        server = ControlServer(self.directory / self.record.engine_profile.ipc, methods, asyncio.Event)
        await server.listen()
        try:
            yield
        finally:
            await server.close()


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> IdleNode:
    fake_engine.register(monkeypatch)
    return IdleNode(tmp_path)


@pytest.fixture
def resumable(monkeypatch: pytest.MonkeyPatch) -> None:
    """Makes the driver report a halt at height 9."""

    async def resume_voting(*_: object, force: bool, dry_run: bool) -> int:
        return 9

    monkeypatch.setattr(FakeDriver, "resume_voting", resume_voting, raising=False)


async def test_vote_reaches_the_client(node: IdleNode) -> None:
    validators = ["0xaa"]
    async with node.client(fake_validators=lambda: validators, fake_vote=lambda who, admits: validators.append(who)):
        await node.methods["node_propose"]("node1", "0xbb", {}, True)
        answer = await node.methods["node_validators"]("node1")
    assert ValidatorSet.from_json(answer).validators == (Validator("0xaa"), Validator("0xbb"))


async def test_engine_without_halts_has_nothing_to_resume(node: IdleNode) -> None:
    assert (await node.methods["node_resume_voting"]("node1"), node.events) == (None, [])


async def test_resumed_validator_is_restarted_unless_it_is_a_dry_run(node: IdleNode, resumable: None) -> None:
    assert (await node.methods["node_resume_voting"]("node1", False, True), node.events) == (9, [])
    assert await node.methods["node_resume_voting"]("node1") == 9
    assert node.events == ["the operator allowed the node to vote from height 9 on", "stop", "start"]


async def test_resumed_validator_starts_although_the_caller_has_left(node: IdleNode, resumable: None) -> None:
    node.has_stopped.clear()
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(node.methods["node_resume_voting"]("node1"), 0.01)
    assert node.events[1:] == ["stop", "start"]


async def test_server_reloads_the_keys_after_they_are_stored(node: IdleNode) -> None:
    loaded: list[list[ApiKey]] = []
    async with node.client(quorumkit_reloadApiKeys=lambda: loaded.append(read_keys(node.directory))):
        assert await node.methods["node_api_keys"]("node1", [KEY]) == [KEY]
        assert await node.methods["node_api_keys"]("node1", [], ["app"]) == []
    assert loaded == [[ApiKey.from_json(KEY)], []]


async def test_key_is_stored_while_the_server_is_down(node: IdleNode) -> None:
    await node.methods["node_api_keys"]("node1", [KEY])
    assert read_keys(node.directory) == [ApiKey.from_json(KEY)]


async def test_operator_key_comes_from_the_server(node: IdleNode) -> None:
    async with node.client(quorumkit_operatorKey=lambda: "qk_operator"):
        assert await node.methods["node_operator_key"]("node1") == "qk_operator"
