"""The code in docs/how-to/private-for.md and the console's `storage`, on the default engine, and on GoQuorum
24.4.1 if QUORUMKIT_GOQUORUM names its binary. Downloads web3.py and web3js-quorum."""

from __future__ import annotations

import asyncio
import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from importlib.resources import files
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from quorumkit.ethereum.contracts import storage_contract
from quorumkit.model.node_record import read_record
from support.goquorum import GOQUORUM, needs_goquorum
from support.networks import TIMEOUT, RunningNetwork, brought_up, eventually
from support.ports import free_ports
from support.private_requests import nothing_private_is_published

PAGE = Path(__file__).parents[2] / "docs/how-to/private-for.md"
FETCH_TIMEOUT = 300
pytestmark = pytest.mark.network

Run = Callable[[str, str], list[str]]


def code_below(title: str, language: str) -> str:
    section = PAGE.read_text(encoding="utf-8").split(f"\n### {title}\n")[1].split("\n###")[0]
    (code,) = re.findall(rf"```{language}\n(.*?)```", section, re.DOTALL)
    return str(code)


def fetched(command: list[str], directory: Path) -> None:
    done = subprocess.run(command, cwd=directory, capture_output=True, text=True, timeout=FETCH_TIMEOUT, check=False)
    if done.returncode:
        pytest.skip(f"{command[0]} fetched nothing: {(done.stderr or done.stdout).strip()[-300:]}")


@pytest.fixture(
    scope="module",
    params=[
        pytest.param(("--private",), id="bft"),
        pytest.param(("--engine", "goquorum", "--engine-binary", str(GOQUORUM)), id="goquorum", marks=needs_goquorum),
    ],
)
def network(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningNetwork]:
    """Three nodes; the first one's transaction manager has a port, which `up` left in its tm.conf."""
    path = tmp_path_factory.mktemp("n") / "bank"
    arguments = ("-n", "3", *request.param)
    with brought_up(path, *arguments) as network:
        assert network.down() is True
        conf = path / "nodes/node1/tm/tm.conf"
        conf.write_text(f"{conf.read_text()}privateport = {free_ports(1)[0]}\n")
        network.up()
        yield network


def manager_port(network: RunningNetwork) -> str:
    (port,) = re.findall(r"^privateport = (\d+)$", (network.node(1) / "tm/tm.conf").read_text(), re.MULTILINE)
    return str(port)


def key_of(network: RunningNetwork, number: int) -> str:
    return (network.node(number) / "tm/tm.pub").read_text().strip()


def environment(network: RunningNetwork) -> dict[str, str]:
    status = network.status()
    return {
        "RPC_URLS": " ".join(status[f"node{number}"]["rpc_url"] for number in (1, 2, 3)),
        "PARTY": key_of(network, 2),
        "MANAGER": f"http://127.0.0.1:{manager_port(network)}",
    }


@pytest.fixture(scope="module")
def python(tmp_path_factory: pytest.TempPathFactory, network: RunningNetwork) -> Run:
    directory = tmp_path_factory.mktemp("python")
    pip = [shutil.which("uv", path=str(Path(sys.executable).parent)) or "uv", "pip", "install", "--quiet"]
    fetched([*pip, "--python", sys.executable, "--target", str(directory / "lib"), "web3==7.12.0"], directory)
    command = [sys.executable, "-I", "-c", f"import sys; sys.path.insert(0, {str(directory / 'lib')!r}); "]
    return lambda title, language: run_code(
        [*command[:-1], command[-1] + "exec(sys.stdin.read())"],
        directory,
        code_below("From Python", language) + code_below(title, language),
        network,
    )


@pytest.fixture(scope="module")
def javascript(tmp_path_factory: pytest.TempPathFactory, network: RunningNetwork) -> Run:
    if shutil.which("npm") is None:
        pytest.skip("there is no npm")
    directory = tmp_path_factory.mktemp("javascript")
    packages = ("web3@1.10.4", "web3js-quorum@22.4.0")
    fetched(["npm", "install", "--ignore-scripts", "--no-audit", "--no-fund", "--prefer-offline", *packages], directory)
    return lambda title, language: run_code(["node", "-"], directory, code_below(title, language), network)


def run_code(command: list[str], directory: Path, code: str, network: RunningNetwork) -> list[str]:
    shutil.copy(str(files("quorumkit.ethereum").joinpath("solidity", "Storage.json")), directory / "Storage.json")
    done = subprocess.run(
        command,
        input=code,
        cwd=directory,
        env=os.environ | environment(network),
        capture_output=True,
        text=True,
        timeout=TIMEOUT,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout.split()


@pytest.mark.parametrize("title", ["With the node's account", "Step by step", "As GoQuorum's libraries do"])
def test_from_python(python: Run, title: str) -> None:
    assert python(title, "python") == ["42", "42", "None"]


def test_from_python_with_a_signature_of_the_public_transaction(network: RunningNetwork, python: Run) -> None:
    if is_goquorum(network):
        pytest.skip("GoQuorum's private transactions have a signature of their own")
    assert python("With a key of your own", "python") == ["42", "42", "None"]


def is_goquorum(network: RunningNetwork) -> bool:
    return read_record(network.node(1)).engine.kind == "goquorum"


def test_contract_is_extended_to_a_party_that_can_lose_its_state(network: RunningNetwork) -> None:
    made = f"var c = storage.deploy(7, ['{key_of(network, 2)}']); storage.set(c, 8); c.address"
    address = console(network, 1, made).strip('"')
    account = console(network, 3, "eth.accounts[0]").strip('"')

    def outcome(number: int, request: str, field: str) -> str:
        """The field of the receipt of a request for an extension, or for a vote."""
        wait = "while (!(got = eth.getTransactionReceipt(sent))) admin.sleep(0.2);"
        return console(network, number, f"var sent = quorumExtension.{request}, got; {wait} got.{field}").strip('"')

    def by(party: int) -> str:
        return f"{{from: eth.accounts[0], privateFor: ['{key_of(network, party)}']}}"  # GoQuorum needs a recipient

    request = f"extendContract('{address}', '{key_of(network, 3)}', '{account}', {by(3)})"
    extension = outcome(1, request, "contractAddress")
    # With GoQuorum the party that asks and the new one decide alone.
    for number in (3,) if is_goquorum(network) else (2, 3):
        assert console(network, 1, f"quorumExtension.getExtensionStatus('{extension}')") == '"ACTIVE"'
        vote = f"approveExtension('{extension}', true, {by(1)})"
        assert outcome(number, vote, "status") == "0x1"
    eventually(lambda: has_value(network, 3, address, 8), "the value at the new party")
    if is_goquorum(network):
        return
    assert console(network, 3, "quorumExtension.activeExtensionContracts") == "[]"
    parties = [key_of(network, 1), key_of(network, 2)]
    console(network, 3, f"storage.set(storage.at('{address}'), 9, {parties})")
    network.on_node("node stop", "node3")
    shutil.rmtree(network.node(3) / "data/private")
    network.on_node("node start", "node3")
    for number in (1, 2, 3):
        eventually(lambda number=number: has_value(network, number, address, 9), f"the value at node{number}")
    assert network.run("check", "--json").json["ok"]


def mined(network: RunningNetwork, **transaction: Any) -> dict[str, Any]:
    """Sends a transaction from the first node's account, and returns its receipt."""
    sent = network.ask(1, "eth_sendTransaction", {"from": network.ask(1, "eth_accounts")[0], **transaction})
    return eventually(lambda: network.ask(1, "eth_getTransactionReceipt", sent), "the receipt")


def test_subscribers_get_public_events_and_at_parties_private_ones(network: RunningNetwork) -> None:
    if is_goquorum(network):
        pytest.skip("GoQuorum has its own subscriptions")
    storage, parties = storage_contract(), {"privateFor": [key_of(network, 2)]}
    public = mined(network, data=storage.deploy_data(0))["contractAddress"]
    private = mined(network, data=storage.deploy_data(0), **parties)["contractAddress"]
    query, status = {"address": [public, private]}, network.status()
    filters = {number: network.ask(number, "eth_newFilter", query) for number in (2, 3)}

    async def listen() -> None:
        async with aiohttp.ClientSession() as session:
            party, other = [await session.ws_connect(status[name]["rpc_url"]) for name in ("node2", "node3")]
            for socket in (party, other):
                await socket.send_json(
                    {"jsonrpc": "2.0", "id": 1, "method": "eth_subscribe", "params": ["logs", query]}
                )
                assert "result" in await socket.receive_json(timeout=TIMEOUT)
            for value, to, hearing in (
                (1, public, (party, other)),
                (2, private, (party,)),
                (3, public, (party, other)),
            ):
                fields = parties if to == private else {}
                receipt = await asyncio.to_thread(mined, network, to=to, data=storage.set_data(value), **fields)
                for socket in hearing:
                    assert [(await socket.receive_json(timeout=TIMEOUT))["params"]["result"]] == receipt["logs"]

    asyncio.run(listen())
    for number, values in ((2, [1, 2, 3]), (3, [1, 3])):
        assert [int(log["data"], 16) for log in network.ask(number, "eth_getFilterChanges", filters[number])] == values


def test_constructor_reads_a_private_contract_of_the_sender_alone(network: RunningNetwork) -> None:
    if is_goquorum(network):
        pytest.skip("GoQuorum does not try a transaction before it sends it")
    storage = storage_contract()
    first = mined(network, data=storage.deploy_data(7), privateFor=[])["contractAddress"]
    # Calls get() of the first contract, reverts if the answer is not one word, and stores the answer in slot 0.
    code = f"0x63{storage.get_data()[2:]}5f5260205f6004601c73{first[2:]}5afa3d602014602f575f5ffd5b5f515f55"
    second = mined(network, data=code, privateFor=[])["contractAddress"]
    assert int(network.ask(1, "eth_getStorageAt", second, "0x0", "latest"), 16) == 7


def test_from_javascript(javascript: Run) -> None:
    assert javascript("From JavaScript", "js")[-3:] == ["42", "42", "null"]  # it also prints progress


def test_unrecognised_private_request_is_never_published(network: RunningNetwork) -> None:
    if is_goquorum(network):
        pytest.skip("GoQuorum's errors are other ones")
    nothing_private_is_published(network)


def console(network: RunningNetwork, number: int, code: str, *, exit_code: int = 0) -> str:
    result = network.on_node("console", f"node{number}", "--exec", code, code=exit_code)
    return (result.out + result.err).strip()


def has_value(network: RunningNetwork, number: int, address: str, value: int) -> bool:
    read = f"eth.getCode('{address}') != '0x' && storage.at('{address}').get()"
    return console(network, number, read) == str(value)


def test_in_the_console(network: RunningNetwork) -> None:
    made = f"var c = storage.deploy(7, ['{key_of(network, 2)}']); storage.set(c, 8); c.address + ' ' + c.get()"
    address, value = console(network, 1, made).strip('"').split()
    assert value == "8"
    eventually(lambda: has_value(network, 2, address, 8), "the value at the party")
    assert "not a party" in console(network, 3, f"storage.at('{address}').get()", exit_code=1)
    assert console(network, 3, f"eth.getCode('{address}')") == '"0x"'


def test_invalid_party_list_never_makes_a_public_contract(network: RunningNetwork) -> None:
    calls = [
        *(f"storage.deploy(7, {parties})" for parties in ("['x']", "'x'", "[]", "null", "undefined", "['AAAA']")),
        *("storage.deploy(7, ['x'], 1)", "storage.deploy(['x'])", "storage.set(c, 9, null)", "storage.set(c, 9, '')"),
    ]
    code = "var c = storage.deploy(7), before = eth.getTransactionCount(eth.accounts[0]), results = [];"
    code += "".join(
        f"try {{ {call}; results.push('done') }} catch (error) {{ results.push(error.message) }};" for call in calls
    )
    answer = console(network, 1, f"{code} JSON.stringify([eth.getTransactionCount(eth.accounts[0]) - before, results])")
    sent, messages = json.loads(json.loads(answer))
    assert sent == 0
    assert len(messages) == len(calls)
    assert all(
        re.search(
            "list of TM public keys|not a TM public key|is not a member of the network|usage: |is a number", reported
        )
        for reported in messages
    )


def test_whole_private_load_is_mined(network: RunningNetwork) -> None:
    first = hex(max(int(network.ask(node, "eth_blockNumber"), 16) for node in (1, 2, 3)))
    report = network.run("load", "--kind", "private", "--burst", "120", "--accounts", "8", "--json").json
    assert (report["lost"], report["counts"]["included"]) == ({}, 120)

    def has_run_at_two_parties() -> bool:
        """Each call stores and logs its own number."""
        logs = [log for node in (1, 2, 3) for log in network.ask(node, "eth_getLogs", {"fromBlock": first})]
        numbers = [int(log["data"][-64:], 16) for log in logs if log["blockNumber"] != first]
        return sorted(filter(None, numbers)) == sorted(2 * [*range(1, 121)])

    eventually(has_run_at_two_parties, "each call has run at its two parties, and not at the third node")


@needs_goquorum
@pytest.mark.slow
def test_console_does_not_wait_for_a_further_block(tmp_path: Path) -> None:
    """Raft makes a block only for a transaction, so no later block may come."""
    arguments = ("-n", "2", "--engine", "goquorum", "--consensus", "raft", "--engine-binary", str(GOQUORUM))
    with brought_up(tmp_path / "raft", *arguments) as network:
        deployed = console(
            network, 1, "for (var i = 0, read = 0; i < 12; i++) read += storage.deploy(i).get() * 1; read"
        )
        assert deployed == "66"
