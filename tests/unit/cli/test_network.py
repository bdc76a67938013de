"""Output of the commands about a network, on a platform that starts no nodes."""

from __future__ import annotations

import io
import json
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from quorumkit.cli import display, nodes
from quorumkit.cli.main import run
from quorumkit.errors import RpcError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.node_status import NodeStatus
from quorumkit.operations import verify
from quorumkit.operations.lifecycle import image, up
from quorumkit.operations.lifecycle.url_changes import UrlChange
from quorumkit.operations.verify import VALUE, PrivateVerification, Verification
from quorumkit.platforms.base import Command
from support.clique import CLIQUE
from support.fake_platform import FakePlatform, echo_console
from support.fake_storage_node import Chain, FakeNode

Capture = pytest.CaptureFixture[str]


def with_clients(platform: FakePlatform, **values: int) -> None:
    """Gives the nodes clients on a new chain. `values` sets the contract's value on some nodes."""
    chain = Chain()
    for name in platform.states:
        platform.clients[name] = partial(FakeNode, chain, value=values.get(name, VALUE))


@pytest.fixture
def platform(generated: NetworkDirectory, monkeypatch: pytest.MonkeyPatch) -> FakePlatform:
    """The platform of `bank`, in the working directory."""
    monkeypatch.chdir(generated.path.parent)
    platform = FakePlatform(generated.load())
    with_clients(platform)

    platform.replace_all(monkeypatch)
    monkeypatch.setattr(up, "check_programs", lambda *arguments, **options: [])
    return platform


def printed(capsys: Capture, *words: str, code: int = 0) -> str:
    assert run(list(words)) == code
    return capsys.readouterr().out


def test_up_shows_the_nodes(platform: FakePlatform, capsys: Capture) -> None:
    out = printed(capsys, "up", "bank").splitlines()
    assert out[0] == "bank: 3 validators, 1 observer, geth 1.13.15, clique every 1 s, chain id 1337: running"
    assert out[1].split() == ["NODE", "ROLE", "STATE", "BLOCK", "PEERS", "RPC"]
    assert out[2].split() == ["node1", "validator", "running", "7", "3", "http://127.0.0.1:10001"]
    assert out[6:] == [f"connect your tools: quorumkit connect -d {Path.cwd()}/bank"]


def test_up_and_verify_shows_both(platform: FakePlatform, capsys: Capture) -> None:
    out = printed(capsys, "up", "bank", "--verify")
    assert "holds 42 on all 4 nodes at block 5, with the same hash" in out.splitlines()[-1]
    with_clients(platform)
    answer = json.loads(printed(capsys, "up", "bank", "--verify", "--json"))
    assert list(answer) == ["network", "engine", "consensus", "versions", "nodes", "verify"]
    assert answer["verify"]["ok"] is True


def test_up_reports_a_needed_restart_and_restarts_on_request(platform: FakePlatform, capsys: Capture) -> None:
    platform.configured = None  # by an earlier Quorumkit
    names = ["node1", "node2", "node3", "node4"]
    advice = (
        f"node1, node2, node3, node4 need a restart for a newer Quorumkit: quorumkit up --restart -d {Path.cwd()}/bank"
    )
    assert printed(capsys, "up", "bank").splitlines()[1] == advice
    assert "stop" not in platform.calls
    report = json.loads(printed(capsys, "up", "bank", "--json"))["restart"]
    assert report == {"nodes": names, "reasons": ["a newer Quorumkit"], "at_once": True, "done": False}
    assert "restarted: node1, node2, node3, node4" in printed(capsys, "up", "bank", "--restart")
    assert "start" in platform.calls[platform.calls.index("stop") :]
    assert json.loads(printed(capsys, "up", "bank", "--restart", "--json"))["restart"]["done"] is True


def test_up_stops_no_node_that_lacks_its_certificate(platform: FakePlatform, capsys: Capture) -> None:
    spec = Path("bank/quorumkit.yaml")
    spec.write_text(spec.read_text() + "rpc: {tls: true}\n")
    platform.configured = None
    assert run(["up", "bank", "--restart"]) == 2
    assert "nodes/node1/tls/tls.crt is missing" in capsys.readouterr().err
    assert "stop" not in platform.calls


def test_up_waits_for_the_gateway_only_if_the_running_nodes_have_it(
    platform: FakePlatform, capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def noted(spec: object) -> None:
        platform.calls.append("gateway")

    monkeypatch.setattr(up, "wait_for_gateway", noted)
    for configured, is_waited_for in ((None, False), (4e9, True)):  # before the spec had a gateway, and since then
        platform.configured = configured
        printed(capsys, "up", "bank")
        assert ("gateway" in platform.calls) is is_waited_for


def test_up_verifies_the_nodes_once_they_have_the_current_settings(
    platform: FakePlatform, capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    whole = verify.verify_network

    def noted(*arguments: Any, **options: Any) -> Any:
        platform.calls.append("verify")
        return whole(*arguments, **options)

    monkeypatch.setattr(verify, "verify_network", noted)
    platform.configured = None  # by an earlier Quorumkit
    printed(capsys, "up", "bank", "--restart", "--verify")
    assert [call for call in platform.calls if call in ("stop", "verify")] == ["stop", "verify"]


def test_up_reports_outdated_settings_when_it_cannot_verify(
    platform: FakePlatform, capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def refused(*arguments: Any, **options: Any) -> Any:
        raise RpcError("node1: this network has no private transactions")

    monkeypatch.setattr(verify, "verify_network", refused)
    assert run(["up", "bank", "--verify"]) == 1
    assert "no private transactions" in capsys.readouterr().err
    platform.configured = None  # by an earlier Quorumkit
    assert run(["up", "bank", "--verify"]) == 1
    stderr = capsys.readouterr().err
    assert "could not be verified: node1, node2, node3, node4 need a restart for a newer Quorumkit" in stderr
    assert f"quorumkit up --verify --restart -d {Path.cwd()}/bank" in stderr


def test_up_exits_with_1_where_verification_fails(platform: FakePlatform, capsys: Capture) -> None:
    with_clients(platform, node2=7)
    assert "  node2: reads 7, not 42" in printed(capsys, "up", "bank", "--verify", code=1)
    with_clients(platform, node2=7)
    assert json.loads(printed(capsys, "verify", "bank", "--json", code=1))["reads"]["node2"] == 7


def test_up_reports_changes(platform: FakePlatform, capsys: Capture, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(up, "check_programs", lambda *arguments, **options: ["geth is another one"])
    moved = [UrlChange("node1", "http://a", "http://b", "port 1 is taken")]
    monkeypatch.setattr("quorumkit.operations.lifecycle.up.changed_urls", lambda *arguments: moved)
    out = printed(capsys, "up", "bank")
    assert "geth is another one\nRPC URLs changed: node1 had http://a and has http://b: port 1 is taken\n" in out
    answer = json.loads(printed(capsys, "up", "bank", "--json"))
    assert answer["changed"] == ["geth is another one"]
    assert answer["moved"] == [moved[0].to_json()]


def test_status_shows_what_is_wrong(platform: FakePlatform, capsys: Capture) -> None:
    platform.put(dict.fromkeys(platform.states, "running"))
    platform.put({"node2": "stalled"})
    platform.errors["node2"] = "its client does not answer"
    out = printed(capsys, "status", "bank").splitlines()
    assert out[0].endswith(": 3 of 4 running")
    assert out[1].split()[:7] == ["NODE", "STATE", "ROLE", "BLOCK", "PEERS", "RPC", "PID"]
    assert out[3].split()[:5] == ["node2", "stalled", "validator", "7", "3/3"]
    assert out[-1] == "node2: its client does not answer"


def test_watched_status_prints_a_line_per_change(platform: FakePlatform, capsys: Capture) -> None:
    platform.put(dict.fromkeys(platform.states, "running"))
    platform.when_watched = lambda: platform.put(dict.fromkeys(platform.states, "stopped"))
    assert run(["status", "bank", "--watch", "--json"]) == 1
    first, *_, last = capsys.readouterr().out.splitlines()
    assert [node["state"] for node in json.loads(first)["nodes"]] == ["running"] * 4
    assert last == "}"  # of the error that the network has stopped
    platform.put(dict.fromkeys(platform.states, "running"))
    platform.when_watched = lambda: (_ for _ in ()).throw(KeyboardInterrupt)
    assert "4 of 4 running  (Ctrl-C ends)" in printed(capsys, "status", "bank", "-w", code=130)


def test_down_and_destroy_print_their_results(platform: FakePlatform, capsys: Capture) -> None:
    assert printed(capsys, "down", "bank") == "bank: was not running\n"
    platform.put({"node1": "running"})
    assert json.loads(printed(capsys, "down", "bank", "--json")) == {"network": "bank", "stopped": True}
    assert json.loads(printed(capsys, "destroy", "bank", "--yes", "--json")) == {"network": "bank", "destroyed": True}
    assert platform.calls[-2:] == ["stop", "delete storage"]
    assert not Path("bank").exists()


def test_nodes_are_stopped_started_and_restarted(platform: FakePlatform, capsys: Capture) -> None:
    assert printed(capsys, "node", "stop", "2", "node3", "-d", "bank") == "node2, node3: stopped\n"
    answer = json.loads(printed(capsys, "node", "restart", "1", "-d", "bank", "--json"))
    assert answer == {"network": "bank", "nodes": ["node1"], "done": "restarted"}
    assert printed(capsys, "node", "start", "2", "-d", "bank") == "node2: started\n"


def test_restart_returns_once_the_port_is_open(
    platform: FakePlatform, capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    look, opening = platform.report, [False, True, True]

    async def look_while_it_opens() -> list[NodeStatus]:
        statuses = await look()
        statuses[0].state, statuses[0].opening = "syncing", opening.pop()
        platform.put({})
        return statuses

    monkeypatch.setattr(platform, "report", look_while_it_opens)
    assert printed(capsys, "node", "restart", "1", "-d", "bank") == "node1: restarted\n"
    assert not opening


@pytest.mark.parametrize("change", ["start", "restart"])
def test_node_that_keeps_exiting_is_not_called_started(change: str, platform: FakePlatform, capsys: Capture) -> None:
    platform.becomes["node2"], platform.errors["node2"] = "failed", "nodekey: does not match"
    assert run(["node", change, "1", "2", "-d", "bank"]) == 1
    out, err = capsys.readouterr()
    assert out == ""
    assert (
        f"node2 did not start: nodekey: does not match\n  try: see `quorumkit logs node2 -d {Path.cwd()}/bank`" in err
    )


def test_stop_warns_if_it_halts_the_chain(platform: FakePlatform, capsys: Capture) -> None:
    running = dict.fromkeys(platform.states, "running")
    platform.put(running)
    stops = ["node", "stop", "1", "2", "3", "-d", "bank"]
    assert run(["node", "stop", "node4", "-d", "bank"]) == 0
    assert "warning" not in capsys.readouterr().err
    assert "Blocks stop" in json.loads(printed(capsys, *stops, "--json"))["warning"]
    platform.put(running)
    assert run(stops) == 0, "a script goes on"
    assert "warning: Blocks stop: " in capsys.readouterr().err


def test_stop_that_halts_the_chain_asks_at_a_terminal(platform: FakePlatform, monkeypatch: Any) -> None:
    platform.put(dict.fromkeys(platform.states, "running"))
    stops = ["node", "stop", "1", "2", "3", "-d", "bank"]
    monkeypatch.setattr(nodes, "is_terminal", lambda stream: True)
    monkeypatch.setattr("sys.stdin", io.StringIO("n\n"))
    assert run(stops) == 130
    assert {*platform.states.values()} == {"running"}
    assert run([*stops, "--yes"]) == 0


def test_json_logs_are_for_one_node(platform: FakePlatform, capsys: Capture) -> None:
    line = json.loads(printed(capsys, "logs", "2", "-d", "bank", "--json", "--lines", "3"))
    assert line == {"node": "node2", "line": "node2 follow=False lines=3"}
    assert run(["logs", "-d", "bank", "--json"]) == 2


def test_exec_runs_in_the_nodes_environment(platform: FakePlatform, capsys: Capture) -> None:
    words = ["exec", "node2", "-d", "bank", "--json", "--"]
    answer = json.loads(printed(capsys, *words, "sh", "-c", "echo $QUORUMKIT_NODE; echo x >&2; exit 3", code=3))
    assert answer == {"node": "node2", "exit_code": 3, "stdout": "node2\n", "stderr": "x\n"}
    assert run([*words, "no-such-program"]) == 1
    assert "is it installed, and on PATH?" in capsys.readouterr().out


def test_exec_without_json_replaces_the_process(platform: FakePlatform, monkeypatch: pytest.MonkeyPatch) -> None:
    ran: list[tuple[str, list[str], str]] = []

    class Replaced(Exception):
        pass

    def execvpe(program: str, arguments: list[str], environment: dict[str, str]) -> None:
        ran.append((program, arguments, environment.get("QUORUMKIT_NODE", "")))
        raise Replaced

    monkeypatch.setattr("os.execvpe", execvpe)
    for words in (["exec", "node2", "-d", "bank", "ls"], ["logs", "-d", "bank", "-f"]):
        with pytest.raises(Replaced):
            run(words)
    assert ran[0] == ("ls", ["ls"], "node2")
    assert ran[1][1] == ["echo", "node1", "node2", "node3", "node4", "follow=True", "lines=100"]


def test_console_evaluates_an_expression(platform: FakePlatform, capsys: Capture, monkeypatch) -> None:
    monkeypatch.setattr("quorumkit.platforms.nodes.client_console", echo_console)
    platform.put({"node2": "running"})
    answer = json.loads(printed(capsys, "console", "2", "-d", "bank", "--exec", "eth.blockNumber", "--json"))
    assert answer == {"node": "2", "result": "node2 eth.blockNumber"}
    assert run(["console", "2", "-d", "bank", "--json"]) == 2
    assert run(["console", "1", "-d", "bank", "--exec", "1"]) == 1
    assert f"quorumkit node start node1 -d {Path.cwd()}/bank" in capsys.readouterr().err
    assert run(["console", "-d", "bank"]) == 2


def test_failing_javascript_sets_the_exit_code(platform: FakePlatform, capsys: Capture, monkeypatch) -> None:
    platform.put({"node1": "running"})
    failing = Command(["printf", "some words\nFAILED\n"], Path(), failure="FAILED")
    monkeypatch.setattr("quorumkit.platforms.nodes.client_console", lambda *_, **__: failing)
    assert printed(capsys, "console", "1", "-d", "bank", "--exec", "x", code=1) == "some words\n"
    answer = json.loads(printed(capsys, "console", "1", "-d", "bank", "--exec", "x", "--json", code=1))
    assert answer["error"]["message"] == "some words"
    failing = Command(["sh", "-c", "echo broken >&2; exit 4"], Path(), failure="FAILED")
    assert printed(capsys, "console", "1", "-d", "bank", "--exec", "x", code=4) == ""
    answer = json.loads(printed(capsys, "console", "1", "-d", "bank", "--exec", "x", "--json", code=1))
    assert answer["error"]["message"] == "broken"


def test_nodes_with_own_keys_have_none_before_the_first_start(platform: FakePlatform, capsys: Capture) -> None:
    words = ["init", "other", "-n", "2", "--runtime", "compose", "--no-shared-data"]
    assert printed(capsys, *words).splitlines() == [
        "other: 2 nodes, which create their own keys when they start, in other",
        f"start it: quorumkit up -d {Path.cwd()}/other",
        f"or with Compose alone: quorumkit image build --dir {Path.cwd()}/other, then docker compose up -d in other",
    ]
    answer = json.loads(printed(capsys, *words, "--json"))
    assert answer == {"network": "other", "directory": str(Path("other").absolute()), "nodes": []}


def shown(capsys: Capture, **fields: Any) -> str:
    display.show_verification(Verification(seconds=1.0, **fields))
    return capsys.readouterr().out


def test_failed_verification_shows_each_nodes_answer(capsys: Capture) -> None:
    text = shown(
        capsys, reads={"node1": 42, "node2": 41, "node3": None, "node4": None}, errors={"node4": "gone"}, block=5
    )
    assert text.splitlines() == [
        "NOT verified after 1.0 s",
        "  node2: reads 41, not 42",
        "  node3: has not reached the block",
        "  node4: gone",
    ]
    assert "the nodes do not agree on block 5" in shown(capsys, reads={"node1": 42}, block=5)


@pytest.mark.virtual_time
def test_private_contract_verification_is_reported(capsys: Capture) -> None:
    fields: dict[str, Any] = {"reads": {"node1": 42, "node2": 42}, "hashes_equal": True, "block": 5}
    private = PrivateVerification(True, ["node1", "node2"])
    assert "reads 42 on node1 and node2, and nothing on any other" in shown(capsys, ok=True, private=private, **fields)
    leaked = PrivateVerification(False, ["node1", "node2"], {"node3": 42})
    assert "the private contract of node1 and node2: {'node3': 42}" in shown(capsys, private=leaked, **fields)
    assert "on its one node at block" in shown(capsys, ok=True, reads={"node1": 42}, block=5)


def replacement(signed: list[str], *, replaced: bool) -> dict[str, Any]:
    return {
        "name": "node3",
        "replaced": replaced,
        "signed": signed,
        "missing": ["node2", "node3"],
        "needed": 2,
        "counts": True,
        "account": "0xab",
        "enode_key": "cd",
    }


@pytest.fixture
def exchanged(platform: FakePlatform, monkeypatch: pytest.MonkeyPatch) -> FakePlatform:
    """A network whose nodes made their own keys; all run."""
    spec = platform.spec.model_copy(update={"identities": "exchanged"})
    monkeypatch.setattr(NetworkDirectory, "read_spec", lambda directory: spec)
    monkeypatch.setattr("quorumkit.operations.membership.identity_approval._RECORD_TIMEOUT", 0.01)
    platform.put(dict.fromkeys(platform.states, "running"))
    return platform


def test_node_is_replaced_once_enough_have_signed(exchanged: FakePlatform, capsys: Capture) -> None:
    answers = {"node1": replacement(["node1"], replaced=False), "node2": replacement(["node1", "node2"], replaced=True)}
    exchanged.answers["node_replace"] = lambda name, lost: answers[name]
    out = printed(capsys, "node", "replace", "node3", "-d", "bank")
    assert out == "node3: replaced; its account is now 0xab, and it is an observer\n"
    assert [call[0] for call in exchanged.calls if call[1] == "node_replace"] == ["node1", "node2"]


def test_while_signatures_are_missing_the_exit_code_is_3(exchanged: FakePlatform, capsys: Capture) -> None:
    exchanged.answers["node_replace"] = lambda name, lost: replacement(["node1"], replaced=False)
    exchanged.put({"node2": "stopped"})
    assert run(["node", "replace", "node3", "-d", "bank"]) == 3
    captured = capsys.readouterr()
    assert captured.out.startswith("node3: 1 of 2 signatures (node1); it takes effect when 1 more of node2 have signed")
    assert "compare with node3's operator: account 0xab, node key " in captured.out
    assert captured.err == "node2: node2: not running\n"
    answer = json.loads(printed(capsys, "node", "replace", "node3", "-d", "bank", "--json", code=3))
    assert answer["failures"] == {"node2": "node2: not running"}
    assert run(["node", "replace", "node9", "-d", "bank"]) == 2
    assert "its nodes are node1 to node4" in capsys.readouterr().err


def test_network_image_is_built_with_its_client(
    generated: NetworkDirectory, monkeypatch: pytest.MonkeyPatch, capsys: Capture
) -> None:
    from quorumkit.platforms.image import Image

    built: list[tuple[Any, ...]] = []

    def build(tag: str, profile: Any, binary: Any, progress: Any, **options: Any) -> Image:
        built.append((tag, profile.kind, binary, options))
        return Image(tag=tag, id="sha256:0123456789abcdef", size=140_000_000, inputs="", base="debian:12")

    monkeypatch.setattr(image, "build_image", build)
    monkeypatch.setattr(image, "docker", lambda *arguments: "")
    monkeypatch.setattr(image, "image_machine", lambda: "x86_64")
    monkeypatch.setattr(image, "install_clients", lambda spec, machine, override, _: (spec.engine.version, override))
    assert printed(capsys, "image", "build", "--dir", str(generated.path), "--tag", "bank:1") == (
        "bank:1: 140 MB, sha256:0123456789ab\n"
    )
    assert built[0] == ("bank:1", "geth", ("1.13.15", None), {"base": None, "again": False, "machine": "x86_64"})
    binary = Path("client").absolute()
    monkeypatch.setattr(image.installer_of("goquorum"), "version_of", lambda _: "24.4.0")
    answer = json.loads(
        printed(capsys, "image", "build", "--engine", "goquorum", "--engine-binary", "client", "--json")
    )
    assert answer["tag"].startswith("quorumkit/node:")
    assert built[1][1:3] == ("goquorum", ("24.4.0", binary))
    assert run(["image", "build", "--dir", str(generated.path), "--engine", "goquorum"]) == 2
    assert "its engine is geth, not goquorum" in capsys.readouterr().err
    printed(capsys, "image", "build", *CLIQUE)
    assert built[2][1:3] == ("geth", ("1.13.15", None))
    assert run(["image", "build", "--dir", str(generated.path), "--consensus", "raft"]) == 2
    assert "its consensus is clique, not raft" in capsys.readouterr().err
    assert run(["image", "build", "--consensus", "raft"]) == 2
    assert "consensus.kind: geth does not support raft" in capsys.readouterr().err
