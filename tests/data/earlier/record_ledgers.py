"""Records a ledger with the code of the commit that defines its formats.

    .venv/bin/python tests/data/earlier/record_ledgers.py groups

The archive is written beside this script. It has the network directories, their backups, and `facts.json` with the
answers that the nodes gave then.
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

import pyrage

FOLDER = Path(__file__).resolve().parent
sys.path.insert(0, str(FOLDER.parent.parent))

from quorumkit.ethereum.accounts import AccountKey, Transaction, sign  # noqa: E402
from support import cells, counter, old_history  # noqa: E402
from support.commands import COMMAND  # noqa: E402
from support.members import edit_spec, waiting_for  # noqa: E402
from support.networks import RunningNetwork, destroy, eventually  # noqa: E402
from support.recorded_ledgers import KEY_SERVICE, Node, portable_device, start_together  # noqa: E402
from support.releases import release_environment  # noqa: E402

_LEFT_OUT = {".state", "LOCK", "LOG", "directory.lock", ".signed.lock"}
_CENTURY = 100 * 365 * 86_400
_RECEIPT = ("transactionHash", "blockHash", "status", "gasUsed", "contractAddress", "logs")


class Ledger:
    """Makes one ledger, and notes facts about it."""

    def __init__(self, folder, commit):
        self.folder, self.commit = folder, commit
        self.nodes, self.contracts, self.facts = {}, {}, {"answers": []}
        identity = pyrage.x25519.Identity.generate()
        (folder / "identity").write_text(str(identity))
        self.recipient = str(identity.to_public())

    def directory(self, name, **spec):
        network = RunningNetwork(self.folder / name, self.commit)
        if spec:
            network.path.mkdir()
            (network.path / "quorumkit.yaml").write_text(json.dumps({"name": self.folder.name, **spec}))
        return network

    def found(self, host, **spec):
        spec |= {"identities": "exchanged", "nodes": {"validators": 1}, "transaction_manager": {}}
        bank = self.directory("bank", chain_id=4711, member={"name": "bank", "host": host}, **spec)
        bank.up()
        self.nodes["bank"] = Node(bank, 1)
        return bank

    def join(self, name, host):
        member, file = self.directory(name), self.folder / "invitation"
        file.write_text(self.nodes["bank"].network.on_node("members invite", name, "--json").json["invitation"])
        member.run("join", "--invitation-file", file, "--host", host)
        file.unlink()
        self.nodes[name] = Node(member, len(self.nodes) + 1)
        return member

    def note(self, node, method, *params, fields=None):
        """Notes an answer that the node must give for ever."""
        answer = self.nodes[node].wait_for(method, *params)
        answer = {field: answer[field] for field in fields} if fields else answer
        self.facts["answers"].append({"node": node, "request": [method, *params], "answer": answer})

    def mined(self, sent, parties):
        for name in parties:
            receipt = self.nodes[name].receipt(sent)
            self.note(name, "eth_getTransactionReceipt", sent, fields=_RECEIPT)
        return receipt

    def create(self, name, *parties, code=cells.CREATION):
        sent = self.nodes[parties[0]].send([*map(self.nodes.get, parties)], data=code)
        self.contracts[name] = {"address": self.mined(sent, parties)["contractAddress"], "parties": [*parties]}
        self.call(name, "write", len(self.contracts))
        return self.contracts[name]["address"]

    def send(self, name, *call):
        """Sends a call from the contract's last party."""
        parties = [*map(self.nodes.get, self.contracts[name]["parties"])]
        return parties[-1].send(parties, to=self.contracts[name]["address"], data=cells.call(*call))

    def call(self, name, *call):
        self.mined(self.send(name, *call), self.contracts[name]["parties"])

    def use_wallet(self, key, *parties, query=""):
        """Creates a contract at the group's URL, and signs a transaction with the next nonce for the test to send."""
        path = f"/private/{','.join(parties[1:])}{query}"
        client = self.nodes[parties[0]].over_http(path)
        chain_id = int(client("eth_chainId"), 16)

        def signed(to, data):
            fields = (client.nonce(key.account), 5_000_000, bytes.fromhex(to[2:]), 0, bytes.fromhex(data[2:]))
            return sign(Transaction(chain_id, *fields, gas_price=0), key).raw

        address = client.receipt(client("eth_sendRawTransaction", signed("0x", cells.CREATION)))["contractAddress"]
        client.receipt(client("eth_sendRawTransaction", signed(address, cells.call("write", 5))))
        self.contracts["wallet"] = {"address": address, "parties": [*parties]}
        self.facts["wallet"] = {"node": parties[0], "path": path, "account": key.account, "chain_id": chain_id}
        self.facts["wallet"] |= {"nonce": client.nonce(key.account), "next": signed(address, cells.call("write", 6))}

    def note_state(self):
        """Notes the nodes' keys, the newest block, and the contracts as each node sees them, party or not."""
        first = next(iter(self.nodes.values()))
        block = self.mined(first.send(to=first("eth_accounts")[0]), self.nodes)["blockNumber"]
        self.facts |= {"nodes": {}, "contracts": self.contracts}
        for name, node in self.nodes.items():
            status = node.status
            keys = {field: status[field] for field in ("role", "account", "tm_key", "further_keys")}
            self.facts["nodes"][name] = {"directory": node.network.path.name, "number": node.number, "status": keys}
            for number in ("0x0", block):
                self.note(name, "eth_getBlockByNumber", number, False, fields=("hash", "stateRoot"))
            for contract in self.contracts.values():
                self.note(name, "eth_getStorageAt", contract["address"], "0x0", "latest")

    def leave_waiting(self, *parties):
        """Sends a public and a private transaction while the chain stands still, so that only the outbox has them."""
        node, nodes = self.nodes[parties[0]], [*map(self.nodes.get, parties)]
        sent = [node.send(data=cells.CREATION), node.send(nodes, data=cells.CREATION)]
        assert [node("eth_getTransactionReceipt", each) for each in sent] == [None, None]
        self.facts["waiting"] = {"parties": parties, "hashes": sent}

    def pack(self):
        for node in self.nodes.values():
            node.network.down()
        (self.folder / "facts.json").write_text(json.dumps(self.facts, indent=1))
        with tarfile.open(FOLDER / f"{self.folder.name}.tar.xz", "x:xz", preset=9) as archive:
            archive.add(self.folder, self.folder.name, filter=_wanted)


def _wanted(member):
    member.uid, member.gid, member.uname, member.gname = 0, 0, "", ""
    is_mark = member.name.endswith("/.state") or "/.state/founded" in member.name
    is_needed = is_mark or _LEFT_OUT.isdisjoint(Path(member.name).parts)
    return member if is_needed and (member.isfile() or member.isdir()) else None


def groups(ledger):
    network, wallet = ledger.directory("network"), AccountKey.fresh()
    network.up("-n", "1", "--observers", "2", "--private", "--api-keys", "--alloc", FOLDER / "bft.state")
    ledger.nodes = {f"node{number}": Node(network, number) for number in (1, 2, 3)}
    ledger.facts["api_keys"] = keys = {
        name: network.on_node("api-key add", name, "--node", "node1", "--rights", rights, "--json").json["key"]
        for name, rights in (("reader", "read"), ("wallet", "read,send,private"))
    }
    ledger.use_wallet(wallet, "node1", "node2", query=f"?key={keys['wallet']}")
    implementation = ledger.create("pair", "node1", "node2")
    ledger.create("proxy", "node1", "node2", code=cells.proxy_creation(implementation))
    ledger.call("pair", "copy", ledger.create("triple", "node1", "node2", "node3"))  # version 1 could not read it
    network.on_node("private add-party node2", ledger.create("grown", "node1", "node3"))
    ledger.contracts["grown"]["parties"].append("node2")
    network.on_node("private remove-party node3", ledger.create("shrunk", "node1", "node2", "node3"))
    ledger.contracts["shrunk"]["parties"].remove("node3")
    network.on_node("permissions enable")
    network.on_node("permissions grant", wallet.account, "--role", "send")
    network.on_node("rules set --gas-limit 999000000")
    network.on_node("rules set --fork amsterdam")
    network.up()
    for name in ("grown", "shrunk"):
        ledger.call(name, "write", 7)
    ledger.note_state()
    network.on_node("node stop node1 --yes")
    ledger.leave_waiting("node2", "node3")


def members(ledger):
    bank = ledger.found("127.254.1.1", keys={"seal": KEY_SERVICE})
    insurer, carrier = ledger.join("insurer", "127.254.1.2"), ledger.join("carrier", "127.254.1.3")
    bank.on_node("validators add insurer")
    ledger.use_wallet(AccountKey.fresh(), "bank", "insurer")
    ledger.create("pair", "bank", "insurer")
    ledger.create("own", "insurer")
    ledger.create("grown", "bank", "carrier")
    insurer.on_node("keys seal", "--with", KEY_SERVICE)
    for key in ("tm", "validator"):
        insurer.up()  # waits until the node runs again
        (decision,) = insurer.on_node("keys rotate --json", "--key", key, code=3).json["open"]
        bank.on_node("votes approve", waiting_for(bank, decision["id"]))
        insurer.on_node("keys rotate", "--key", key)
    for key in ("node", "account"):
        carrier.up()
        carrier.on_node("keys rotate", "--key", key)
    bank.on_node("private add-party insurer --parties bank,carrier", code=3)
    for member, code in ((carrier, 3), (insurer, 0)):
        member.on_node("votes approve", waiting_for(member, "parties-"), code=code)
    ledger.contracts["grown"]["parties"].append("insurer")
    for name in ("pair", "own", "grown"):
        ledger.call(name, "write", 7)
    bank.on_node("keys rotate --key validator", code=3)  # the insurer has yet to approve
    # `members invite` allows a year at most, after which the test could not use the invitation.
    issued = RunningNetwork(bank.node(1)).control("node_invite", "node1", "auditor", _CENTURY, False)
    (ledger.folder / "invitation").write_text(issued["invitation"])
    ledger.note_state()
    bank.down()
    ledger.leave_waiting("insurer", "carrier")


def recovered(ledger):
    network = ledger.directory("network", nodes={"validators": 3}, genesis={"first_block": 101, "node_balance": 0})
    network.up()
    ledger.nodes["node1"] = node = Node(network, 1)
    for lost in (3, 2):
        ledger.mined(node.send(data=cells.CREATION), ["node1"])
        network.on_node(f"node stop node{lost} --yes")
        node.send(to=node("eth_accounts")[0])
        eventually(lambda: network.reported()["node1"]["figures"].get("waits_for"), "the chain to stand still")
        shutil.rmtree(network.node(lost))
        plan = ledger.folder / f"without-node{lost}.json"
        network.on_node(f"recover plan --without node{lost}", "--output", plan)
        network.on_node("recover sign", plan)
        network.on_node("recover apply", plan)
    ledger.note("node1", "eth_getBlockByNumber", hex(50), False, fields=("hash", "stateRoot"))
    ledger.note_state()


def backups(ledger):
    bank = ledger.found("127.254.2.1", genesis={"node_balance": 0})
    insurer = ledger.join("insurer", "127.254.2.2")
    bank.on_node("rules set --gas-limit 999000000")  # nobody can pay for the rules contract, so a block has the grant
    blocks = (bank.ask(1, "eth_getBlockByNumber", hex(number), False) for number in range(bank.height() + 1))
    (granted,) = [block["number"] for block in blocks if block["withdrawals"]]
    ledger.use_wallet(AccountKey.fresh(), "insurer", "bank")
    ledger.create("pair", "bank", "insurer")
    ledger.create("own", "insurer")
    for name in ledger.nodes:
        ledger.note(name, "eth_getBlockByNumber", granted, False, fields=("hash", "withdrawals"))
        ledger.note(name, "quorumkit_markerAccount", fields=("address",))
    ledger.note_state()
    with (ledger.folder / "streamed.backup").open("wb") as file:
        words = ["backup", insurer.path, "--output", "-", "--recipient", ledger.recipient]
        subprocess.run([*COMMAND, *words], stdout=file, env=os.environ | release_environment(ledger.commit), check=True)
    (disk := ledger.folder / "disk").mkdir()
    edit_spec(insurer, "backup", to=str(disk), schedule="0 2 29 2 *", keep=1, recipients=[ledger.recipient])
    insurer.up("--restart")
    eventually(lambda: ledger.nodes["insurer"].status["last_backup"], "the first backup", pause=1)


def change_parties_and_void(ledger):
    bank, insurer, carrier = (node.network for node in ledger.nodes.values())
    ledger.use_wallet(AccountKey.fresh(), "bank", "insurer")
    ledger.create("pair", "carrier", "insurer")
    ledger.create("grown", "bank", "carrier")
    bank.on_node("private add-party insurer --parties bank,carrier", code=3)
    for member, code in ((carrier, 3), (insurer, 0)):
        member.on_node("votes approve", waiting_for(member, "parties-"), code=code)
    ledger.contracts["grown"]["parties"].append("insurer")

    # The insurer loses the only copy of a payload, as its disk goes back in time.
    edit_spec(insurer, "transaction_manager", copies=1)
    carrier.down()
    insurer.down()
    disk = shutil.copytree(insurer.node(2), ledger.folder / "disk", ignore=shutil.ignore_patterns("*.ipc", "*.sock"))
    insurer.up()
    ledger.nodes["insurer"].receipt(lost := ledger.send("pair", "write", 6))
    insurer.down()
    shutil.rmtree(insurer.node(2))
    disk.rename(insurer.node(2))
    start_together(insurer, carrier)
    for member, code in ((carrier, 3), (insurer, 0)):
        member.on_node("votes approve", waiting_for(member, "void-"), code=code)
    for name in ("pair", "grown"):
        ledger.call(name, "write", 7)
    for name in ("insurer", "carrier"):
        ledger.note(name, "eth_getTransactionReceipt", lost, fields=_RECEIPT)


def final(ledger):
    bank, old = ledger.directory("bank"), old_history.RECORDED
    keys = ("--alloc", old / "public.state", "--tm-key", old / "tm.key")
    bank.up("-n", "1", "--private", "--member", "bank", "--host", "127.254.3.1", "--link-port", "8447", *keys)
    bank.on_node("history add", old_history.PUBLIC, old_history.PRIVATE)
    ledger.nodes["bank"] = Node(bank, 1)
    ledger.join("insurer", "127.254.3.2")
    ledger.join("carrier", "127.254.3.3")
    change_parties_and_void(ledger)
    ledger.note_state()
    bank.down()
    ledger.leave_waiting("insurer", "carrier")


def device(ledger):
    bank = ledger.found("127.254.4.1", keys={"validator": portable_device()})
    ledger.join("insurer", "127.254.4.2")
    ledger.join("carrier", "127.254.4.3")
    change_parties_and_void(ledger)
    client, key = ledger.nodes["insurer"].over_http("/private/carrier"), AccountKey.fresh()
    contract, chain_id, first = counter.deploy(client), int(client("eth_chainId"), 16), client.nonce(key.account)
    ran, replaced, *pending, later = (
        counter.signed_add(key, chain_id, first + number, contract, amount)
        for number, amount in ((0, 1), (1, 100), (1, 1), (2, 1), (3, 1))
    )
    client.receipt(client("eth_sendRawTransaction", ran.raw))
    ledger.note_state()
    bank.down()
    for each in (replaced, *pending):
        client("eth_sendRawTransaction", each.raw)
    ledger.facts["signed"] = {"account": key.account, "contract": contract, "replaced": replaced.hash}
    ledger.facts["signed"] |= {"pending": [each.hash for each in pending], "nonce": first + 3, "next": later.raw}
    ledger.leave_waiting("insurer", "carrier")


LEDGERS = {
    groups: "3c8a85f35",
    members: "8bfc55ee0",
    recovered: "8bfc55ee0",
    backups: "85bb729df",
    final: "83a0cb11",
    device: "6ebca81f",
}


def main():
    scripts = {script.__name__: script for script in LEDGERS}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("ledger", choices=scripts)
    name = parser.parse_args().ledger
    with tempfile.TemporaryDirectory(prefix="quorumkit-record-") as temporary:
        (folder := Path(temporary, name)).mkdir()
        ledger = Ledger(folder, LEDGERS[scripts[name]])
        try:
            scripts[name](ledger)
            ledger.pack()
        finally:
            for spec in folder.glob("*/quorumkit.yaml"):
                destroy(spec.parent)


if __name__ == "__main__":
    main()
