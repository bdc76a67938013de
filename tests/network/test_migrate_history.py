"""A migrated ledger keeps its past, and its indexers go on."""

import contextlib
import json
import random
import re
import threading
import urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from quorumkit.errors import RpcError
from quorumkit.ethereum.contracts import token_contract
from quorumkit.migration.contracts import contracts_in
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.spec_writing import write_fields
from support.chain_views import MARKER
from support.consortium_migration import old_consortium
from support.goquorum import GOQUORUM, needs_goquorum
from support.migration import STORAGE, deploy, key, send, values
from support.networks import TIMEOUT, RunningNetwork, brought_up, destroy, eventually, quorumkit
from support.old_history import (
    LOGGER,
    PRIVATE,
    PUBLIC,
    RECORDED,
    SECRET,
    answers_of,
    assert_same_answers,
    client_of,
    recorded,
    write_private_past,
)
from support.ponder import FINALITY, install_ponder, running_ponder
from support.recorded_ledgers import KEY_SERVICE
from support.releases import LAST_WITHOUT_TAGS

pytestmark = pytest.mark.network

BY_HAND = [pytest.mark.slow, needs_goquorum]
EVERYTHING = {"fromBlock": "0x0"}


@pytest.fixture
def new(tmp_path):
    yield RunningNetwork(tmp_path / "new")
    destroy(tmp_path / "new")


def run(*words, code=0):
    result = quorumkit(*words, env={"QUORUMKIT_PASSPHRASE": "a test"})
    assert result.code == code, result.out + result.err
    return result


def doctor_on_history(network):
    return " ".join(quorumkit("doctor", network.path).out.split()).partition(" history ")[2]


class Proxy(BaseHTTPRequestHandler):
    """The URL that an indexer keeps. It converts the old node's times, as Ponder cannot read raft's nanoseconds."""

    def do_POST(self):
        body, target = self.rfile.read(int(self.headers["Content-Length"])), self.server.target
        request = urllib.request.Request(target, body, {"Content-Type": "application/json"})
        with contextlib.suppress(OSError), urllib.request.urlopen(request, timeout=TIMEOUT) as response:
            answer = response.read()
            if target == self.server.old:
                answer = re.sub(rb'(?<="timestamp":")\w{18}', lambda time: b"%#x" % (int(time[0], 16) // 10**9), answer)
            self.send_response_only(200)
            self.send_header("Content-Type", "application/json")
            self.end_headers()
            self.wfile.write(answer)


@contextlib.contextmanager
def proxy_of(url):
    with ThreadingHTTPServer(("127.0.0.1", 0), Proxy) as server:
        server.old = server.target = url
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()


class Token:
    """A public ERC-20, and the rows that an indexer must have of it."""

    def __init__(self, node):
        self.rows = []
        creation = node.send(data=token_contract([bytes.fromhex(node.account[2:])]), gas=hex(2_000_000))
        self.address = node.receipt(creation)["contractAddress"]

    def transfer(self, node, count):
        for amount in range(len(self.rows) + 1, len(self.rows) + 1 + count):
            sent = node.send(to=self.address, data=f"0xa9059cbb{0xBEEF:064x}{amount:064x}")
            self.rows.append(("token", "event", sent, node.account, self.address, amount))
        assert node.receipt(sent)["status"] == "0x1"

    def at(self, url):
        return {"token": {"id": 1337, "rpc": url, "address": self.address, "startBlock": 0, "onlyEvents": True}}

    def assert_indexed(self, *indexers):
        for rows in indexers:
            eventually(lambda rows=rows: self.rows[-1] in (rows() or ()), "the last transfer in Ponder", pause=0.25)
            assert rows() == sorted(self.rows)


@pytest.mark.parametrize("consensus", ["clique", *(pytest.param(each, marks=BY_HAND) for each in ("qbft", "raft"))])
def test_running_restarted_and_new_indexers_have_all_events(tmp_path, new, consensus):
    path, ponder, is_clique = tmp_path / "old", tmp_path / "ponder", consensus == "clique"
    started = brought_up(path, "-n", "1", "--consensus", "clique") if is_clique else old_consortium(path, consensus)
    with contextlib.ExitStack() as indexers:
        with started as old:
            node = client_of(old, 1)
            token, final = Token(node), old.height(1) + FINALITY
            token.transfer(node, 3)
            install_ponder(ponder)
            if not is_clique:
                write_private_past(old)
            run("migrate", old.path, new.path, "--prepare")
            while old.height(1) <= final + 2:
                token.transfer(node, 1)
            proxy = indexers.enter_context(proxy_of(node.url))
            kept = token.at(f"http://127.0.0.1:{proxy.server_port}")
            running = indexers.enter_context(running_ponder(ponder, kept, "running"))
            token.assert_indexed(running)  # Ponder's start needs much processor time, so one starts at a time
            with running_ponder(ponder, kept, "restarted") as restarted:
                token.assert_indexed(restarted)
                token.transfer(node, 5)  # Ponder does not take these for final, and reads them again
                token.assert_indexed(running, restarted)
            numbers = [1] if is_clique else [1, 2, 3]
            for number in numbers if consensus != "raft" else ():
                old.ask(number, "miner_stop")
            last = run("migrate", old.path, new.path, "--json").json["block"]
            before = {number: answers_of(client_of(old, number).url, last) for number in numbers}
            node = client_of(new, 1)
            proxy.target = node.url
        token.transfer(node, 3)
        token.assert_indexed(running)
    for name in ("restarted", "new"):
        with running_ponder(ponder, token.at(node.url), name) as rows:
            token.assert_indexed(rows)
    assert "crash recovery" in (ponder / "restarted.log").read_text().lower(), "it has kept its database"
    for number, answers in before.items():
        assert_same_answers(client_of(new, number).url, answers)
        assert_same_answers(client_of(new, number, "/public").url, before[numbers[-1]])
        assert (SECRET in str([each[2] for each in answers])) == (number < numbers[-1])
    assert not (new.path / ".state/history").exists()


def write_under_load(old):
    """Mixes all kinds of transactions in blocks, until node1 has each fault of GoQuorum for blocks with markers.
    Returns the kind of each transaction, by its hash. node3 is no party."""
    public, private = deploy(old, 1, None, LOGGER), deploy(old, 1, [2], LOGGER)
    kinds, chance, sent = (
        {"transfer": (client_of(old, 3), {"to": "0x" + "be" * 20, "value": "0x1"})},
        random.Random(7),
        {},
    )
    for name, number, other in (("public", 3, None), ("private", 1, 2), ("marker", 2, 1)):
        node, parties = client_of(old, number), {"privateFor": [key(old, other)]} if other else {}
        kinds[f"{name} call"] = (
            node,
            {"to": private if other else public, "data": SECRET if other else "0x01", **parties},
        )
        kinds[f"{name} creation"] = node, {"data": LOGGER, **parties}
        kinds[f"{name} failure"] = node, {"data": "0xfe", **parties}
    kinds["access list call"] = client_of(old, 2), {"to": public, "data": "0x02", "accessList": []}

    def outcome(transaction):
        try:
            return old.ask(1, "eth_getTransactionReceipt", transaction) and "receipt"
        except RpcError as error:
            return error.message.rpartition(": ")[2]

    def send_and_wait(names):
        batch = {kinds[name][0].send(**kinds[name][1]): name for name in names}
        sent.update(batch)
        last = max(int(client_of(old, 3).receipt(each)["blockNumber"], 16) for each in batch)
        eventually(lambda: min(old.height(1), old.height(2)) >= last, "the block at the parties")
        return [*batch]

    def has_both_faults():
        send_and_wait(chance.sample([*kinds] * 2, 2 * len(kinds)))
        send_and_wait(["marker call", "marker creation", "public call"])
        return {None, "method handler crashed"} <= {*map(outcome, sent)}

    def has_wrong_receipts():
        _, second, _ = send_and_wait(["marker call", "marker call", "private call"])
        return outcome(second) == "receipt" and not old.ask(1, "eth_getPrivateTransactionReceipt", second)["logs"]

    eventually(has_both_faults, "blocks without receipts")
    eventually(has_wrong_receipts, "a block with wrong receipts")
    send_and_wait(["marker call", "public call"])  # GoQuorum gives both logs the index 0
    return sent


@pytest.mark.slow
@needs_goquorum
def test_busy_network_moves_with_all_receipts(tmp_path, new):
    """node1 has the blocks in its LevelDB, and node2 in the files for ancient blocks."""
    with old_consortium(tmp_path / "old", "qbft", "--immutabilitythreshold=5", berlin=True) as old:
        sent, last = write_under_load(old), old.height(3)
        index = old.node(2) / "data/geth/chaindata/ancient/receipts.cidx"
        eventually(lambda: index.stat().st_size > 6 * (last + 2), "node2 to move the blocks")

        by_url = ("export", "history", "--rpc", client_of(old, 1).url, "--output", tmp_path / "public.history")
        assert "with --datadir" in run(*by_url, code=1).err
        assert "name its own data directory" in run(*by_url, "--datadir", old.node(3) / "data", code=1).err
        run(*by_url, "--datadir", old.node(1) / "data")
        for number, kind in ((1, "private creation"), (2, "marker creation"), (3, None)):
            node, file = old.node(number), tmp_path / f"{number}.state"
            source = ("--rpc", node / "data/geth.ipc", "--tm", node / "tm/tm.ipc")
            report = run("export", "state", *source, "--private", "--output", file).out
            created = [*sent.values()].count(kind) + (number == 1)
            assert sum(bool(each.parties) for each in contracts_in(file).values()) == created
            assert ("has no private contracts" in report) == (kind is None)

        outsider = answers_of(client_of(old, 3).url, last)
        header = old.ask(1, "eth_getHeaderByNumber", hex(last))
        run("migrate", old.path, new.path)

    assert new.ask(3, "eth_getHeaderByNumber", hex(last))["size"] == header["size"]
    for number in (1, 2):
        assert_same_answers(client_of(new, number, "/public").url, outsider)
        node = client_of(new, number, "/ordered")
        logs, indexes = node("eth_getLogs", EVERYTHING | {"toBlock": hex(last)}), {}
        for log in logs:
            indexes.setdefault(log["blockNumber"], []).append(int(log["logIndex"], 16))
        assert all(each == [*range(len(each))] for each in indexes.values())
        for transaction, kind in sent.items():
            receipt = node("eth_getTransactionReceipt", transaction)
            if receipt["to"] == MARKER:
                receipt = node("eth_getPrivateTransactionReceipt", transaction)
            assert receipt["status"] == ("0x0" if "failure" in kind else "0x1"), kind
            assert len(receipt["logs"]) == ("call" in kind), kind
            assert receipt["logs"] == [log for log in logs if log["transactionHash"] == transaction], kind
            if "creation" in kind:
                assert node("eth_getCode", receipt["contractAddress"], "latest") != "0x", kind


def found_member(new):
    keys = ("--tm-key", RECORDED / "tm.key", "--host", "127.0.0.34")
    new.up("-n", "1", "--private", "--member", "bank", "--alloc", RECORDED / "public.state", *keys)
    return client_of(new, 1)


def test_members_private_history_is_guarded_sealed_backed_up_and_repaired(tmp_path, new):
    old, node = recorded(), found_member(new)
    with pytest.raises(RpcError, match=f"pruned history unavailable: .* from block {old['last'] + 1} on"):
        node("eth_getLogs", EVERYTHING)
    assert "needs the public history first" in new.on_node("history add", PRIVATE, code=1).err
    new.on_node("history add", PUBLIC)

    # The builtin manager of the old network had no privacy flags.
    export = tmp_path / "ours.state"
    export.write_text(re.sub(r'"parties":(\[.*?\])', r'\g<0>,"mandatory":\1', (RECORDED / export.name).read_text()))
    importing = ("migrate", export, new.path, "--parties", f"{old['private']}=bank")
    run(*importing)
    assert node("eth_getContractPrivacyMetadata", old["private"])["mandatoryFor"] == [key(new, 1)]
    assert node("eth_getLogs", EVERYTHING | {"address": old["public"]})
    with pytest.raises(RpcError, match="this node has private transactions from block"):
        node("eth_getLogs", EVERYTHING | {"address": old["private"]})
    with pytest.raises(RpcError, match="does not have its earlier states"):
        node("eth_call", {"to": old["private"], "data": SECRET}, hex(old["last"]))
    assert "lacks its private transactions" in doctor_on_history(new)

    run(*importing, "--history", PRIVATE, "--history", PUBLIC)
    group = client_of(new, 1, node("quorumkit_privateGroup", [])["path"])
    for url, name in ((node.url, "party"), (group.url, "party"), (f"{node.url}/public", "outsider")):
        assert_same_answers(url, old[name])
    query, past = EVERYTHING | {"topics": [SECRET]}, old["party"][-1][2]
    sent = send(new, 1, [], to=old["private"], data=SECRET)["transactionHash"]
    for client in (node, group):
        logs = client("eth_getFilterLogs", client("eth_newFilter", query))
        assert logs == client("eth_getLogs", query) == past + client.receipt(sent)["logs"]

    stored = {file: new.node(1) / f"data/{name}.history" for file, name in ((PUBLIC, "public"), (PRIVATE, "private"))}
    new.run("keys", "seal", "--with", KEY_SERVICE)
    assert PRIVATE.read_bytes()[200:232] not in stored[PRIVATE].read_bytes()
    run("backup", new.path, "--output", tmp_path / "backup")

    stored[PUBLIC].unlink()
    with stored[PRIVATE].open("r+b") as file:
        file.seek(500)
        file.write(bytes(8))
    assert run("check", new.path, "--timeout", "1", code=1).out.count("run `quorumkit history add FILE -d ") >= 1
    with pytest.raises(RpcError, match="is damaged"):
        node("eth_getLogs", query)
    send(new, 1, to=old["public"], data="0x03")
    added = new.on_node("history add", PUBLIC, PRIVATE, "--json").json["history"]
    assert [each["changed"] for each in added] == [True, True]
    assert PRIVATE.read_bytes()[200:232] not in stored[PRIVATE].read_bytes()
    new.assert_invariants()

    new.down()
    with contextlib.ExitStack() as stack:
        stack.callback(destroy, (copy := RunningNetwork(tmp_path / "copy")).path)
        run("restore", tmp_path / "backup", copy.path)
        assert "validators resume" in run("up", copy.path, code=1).err
        copy.on_node("validators resume")
        copy.up()
        assert_same_answers(client_of(copy, 1).url, old["party"])


@pytest.mark.slow
def test_network_that_moved_with_an_earlier_release_chooses_its_answers(new):
    old, new.release = recorded(), LAST_WITHOUT_TAGS
    new.up("-n", "1", "--observers", "1", "--alloc", RECORDED / "public.state")
    new.release, query = None, EVERYTHING | {"address": old["public"]}
    assert "is of an earlier release" in new.on_node("history add", PUBLIC, code=1).err
    new.down()
    new.up()
    assert new.ask(1, "eth_getLogs", query) == []
    assert re.search(r"as empty.*history add.*missing_history to refuse", doctor_on_history(new))

    write_fields(
        NetworkDirectory(new.path), {"rpc.missing_history": "refuse", "engine.client_arguments": ["--graphql"]}
    )
    assert "restart" in new.run("up").out
    new.down()
    new.up()
    assert "is for one node" in new.on_node("history add", PRIVATE, code=2).err
    new.on_node("history add --node node1", PUBLIC)
    assert_same_answers(client_of(new, 1, "/public").url, old["outsider"])
    with pytest.raises(RpcError, match="pruned history"):
        new.ask(2, "eth_getLogs", query)
    new.assert_invariants()
    new.verify()
    assert "the old network" in run("export", "state", new.path, "--height", "2", code=2).err
    body = json.dumps({"query": "query($n: Long = 2) {logs(filter: {fromBlock: $n}) {index}}"}).encode()
    with pytest.raises(urllib.error.HTTPError) as refusal:
        urllib.request.urlopen(client_of(new, 1, "/graphql").url, body, timeout=TIMEOUT)
    with refusal.value:
        assert b"use JSON-RPC" in refusal.value.read()

    new.on_node("history add", new.node(1) / "data/public.history")
    new.down()
    (new.node(2) / "data/public.history").write_bytes(b"")
    assert "history add" in run("backup", new.path, "--output", new.path.with_name("backup"), code=1).err
    quorumkit("up", new.path)
    assert "node repair node2 history" in run("check", new.path, "--timeout", "1", code=1).out
    new.on_node("node repair node2 history --yes")
    new.assert_invariants()


@pytest.mark.slow
@needs_goquorum
def test_forgotten_hashes_wrong_port_and_regulator_are_noticed(tmp_path, new):
    path = tmp_path / "old"
    path.mkdir()
    engine = {"kind": "goquorum", "state": "pruned", "binary": str(GOQUORUM), "client_arguments": ["--txlookuplimit=8"]}
    spec = {"name": "old", "nodes": {"validators": 1, "observers": 1}, "engine": engine, "consensus": {"kind": "ibft"}}
    (path / "quorumkit.yaml").write_text(json.dumps(spec))
    run("init", path)
    with (path / "nodes/node1/tm/tm.conf").open("a") as config:
        config.write(f'alwayssendto = ["{path}/nodes/node2/tm/tm.pub"]\n')
    with brought_up(path) as old:
        receipt = send(old, 1, [], data=STORAGE.deploy_data(1))
        contract, source = receipt["contractAddress"], ("--rpc", old.node(1) / "data/geth.ipc")

        def is_known(number):
            return old.ask(number, "eth_getTransactionReceipt", receipt["transactionHash"]) is not None

        eventually(lambda: not is_known(1), "GoQuorum to forget the hash")
        exporting = ("export", "state", *source, "--private", "--output", tmp_path / "ours.state", "--tm")
        port = re.search(r"^port = (\d+)", (old.node(1) / "tm/tm.conf").read_text(), re.MULTILINE)[1]
        assert "Q2T" in run(*exporting, f"http://127.0.0.1:{port}", code=1).err
        assert "1 of 1 contracts have their parties" in run(*exporting, old.node(1) / "tm/tm.ipc").out
        assert {*contracts_in(tmp_path / "ours.state")[contract].parties} == {key(old, 1), key(old, 2)}
        assert "--txlookuplimit 0" in run("migrate", old.path, new.path, "--prepare", code=1).err

        write_fields(NetworkDirectory(path), {"engine.client_arguments": ["--txlookuplimit=0"]})
        old.down()
        old.up()
        eventually(lambda: is_known(1) and is_known(2), "the repaired index")
        run("migrate", old.path, new.path)
        ours = tmp_path / "ours.history"
        run("export", "history", *source, "--output", tmp_path / "public.history", "--private-output", ours)
    assert "of another node" in new.on_node("history add --node node2", ours, code=1).err
    new.on_node("history add --node node1", ours)
    assert new.ask(2, "eth_getTransactionReceipt", receipt["transactionHash"]) == receipt
    send(new, 1, [], to=contract, data=STORAGE.set_data(2))
    later = deploy(new, 1, [], STORAGE.deploy_data(3))
    eventually(lambda: values(new, later, [2]) == [3], "the new contract at the regulator")
