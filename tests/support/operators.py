"""Runs commands on a fake network as the owner of all nodes, or as the operator of one."""

from __future__ import annotations

import json
import shlex

from quorumkit.cli.main import run
from quorumkit.model.spec_file import spec_to_yaml
from quorumkit.operations.membership import expulsion
from support.fake_platform import FakePlatform
from support.rules_network import RulesNetwork


class World:
    """A network whose operators run commands."""

    def __init__(self, platform: FakePlatform, monkeypatch, capsys, stopped=None):
        self.platform, self.stopped = platform, set() if stopped is None else stopped
        self._monkeypatch, self._capsys = monkeypatch, capsys
        self.log = []

    def nodes_of(self, operator):
        """Returns the handle of the operator of that node, or with None of all nodes."""
        self.platform.put(dict.fromkeys(self.stopped, "stopped"))
        return self.platform.open(*filter(None, [operator]))

    def run(self, operator, command, code=0):
        """Runs a command as an operator (see `nodes_of`), and returns its output."""
        self.log.append(f"{operator}$ quorumkit {command}")
        nodes = self.nodes_of(operator)
        nodes.directory.path.mkdir(exist_ok=True)
        nodes.directory.spec.write_bytes(spec_to_yaml(nodes.spec))
        self._monkeypatch.setattr("quorumkit.platforms.nodes.OpenNetwork", lambda *_, **__: nodes)
        self._monkeypatch.setattr("quorumkit.operations.network.load_network", lambda _: nodes)
        result = run(shlex.split(command))
        captured = self._capsys.readouterr()
        self.log.append((captured.err + captured.out).rstrip())
        assert result == code, captured
        return json.loads(captured.out) if "--json" in command else captured.out + captured.err

    def decisions(self, operator):
        return {each["id"]: each for each in self.run(operator, "votes --json")["decisions"]}


def on_chain(monkeypatch, capsys, path, validators=5):
    for number in range(1, validators + 2):
        (path / f"node{number}").mkdir()
    chain = RulesNetwork(monkeypatch, validators=validators, observers=1, directory=path)
    chain.follow_expulsions()

    async def deny(*_, **__):
        """The files of a network directory are not part of this test."""

    monkeypatch.setattr(expulsion, "set_peer_access", deny)
    world = World(chain.platform, monkeypatch, capsys, chain.stopped)
    world.chain = chain
    return world
