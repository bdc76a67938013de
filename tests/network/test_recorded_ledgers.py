"""Ledgers that earlier commits wrote give the answers that they gave then, and can be used further.

tests/data/earlier/README.md says what each ledger has.
"""

from __future__ import annotations

import contextlib
import json
import shutil

import pytest

from quorumkit.errors import RpcError
from support import cells, counter, old_history
from support.earlier import FACTS, only_copy, unpack
from support.key_services import files_with, secrets_of
from support.members import edit_spec, waiting_for
from support.networks import RunningNetwork, destroy, eventually, quorumkit
from support.recorded_ledgers import Node, start_together
from support.required import require

pytestmark = [pytest.mark.network, pytest.mark.usefixtures("bft")]


class Ledger:
    """An unpacked ledger."""

    def __init__(self, folder):
        self.folder = folder
        self.facts = json.loads((folder / "facts.json").read_bytes())
        self.nodes = {
            name: Node(RunningNetwork(folder / each["directory"]), each["number"])
            for name, each in self.facts["nodes"].items()
        }
        self.networks = [*{node.network.path: node.network for node in self.nodes.values()}.values()]

    def start(self):
        """Starts the nodes, and compares their keys and answers with the recorded ones."""
        start_together(*self.networks)
        for name, node in self.nodes.items():
            assert_same(self.facts["nodes"][name]["status"], node.status, name)
        for each in self.facts["answers"]:
            assert_same(each["answer"], self.nodes[each["node"]].wait_for(*each["request"]), each)

    def rebuild_private_state(self):
        """Has the nodes run the old payloads again, which must give the same answers."""
        for network in self.networks:
            network.down()
        for node in self.nodes.values():
            shutil.rmtree(node.path / "data/private")
        self.start()

    def assert_waiting_transactions_run(self):
        for name in self.facts["waiting"]["parties"]:
            for sent in self.facts["waiting"]["hashes"]:
                contract = self.nodes[name].receipt(sent)["contractAddress"]
                assert self.nodes[name].wait_for("eth_getCode", contract, "latest") != "0x"

    def assert_wallet_continues(self):
        """Sends the transaction that a wallet has signed with the group's chain id and its next nonce."""
        wallet = self.facts["wallet"]
        node = self.nodes[wallet["node"]]
        client = node.over_http(wallet["path"])
        assert int(client("eth_chainId"), 16) == wallet["chain_id"]
        assert client.nonce(wallet["account"]) == wallet["nonce"]
        assert client.receipt(client("eth_sendRawTransaction", wallet["next"]))["status"] == "0x1"
        assert node.value(self.facts["contracts"]["wallet"]["address"]) == cells.after_write(5, 6)

    def assert_writes_reach_only_the_parties(self):
        written = []
        for contract in self.facts["contracts"].values():
            address, parties = contract["address"], [*map(self.nodes.get, contract["parties"])]
            values = {name: node.value(address) for name, node in self.nodes.items()}
            values |= dict.fromkeys(contract["parties"], cells.after_write(parties[0].value(address), 11))
            written.append((parties[-1].write(address, parties, 11), address, values))
        for sent, address, values in written:
            for name, node in self.nodes.items():
                node.receipt(sent)
                assert node.value(address) == values[name], (name, address)


def assert_same(then, now, subject):
    """Compares two answers. Today's may have further fields."""
    if isinstance(then, dict):
        for field, value in then.items():
            assert_same(value, now[field], (subject, field))
    elif isinstance(then, list):
        assert len(now) == len(then), subject
        for items in zip(then, now, strict=True):
            assert_same(*items, subject)
    else:
        assert now == then, subject


@contextlib.contextmanager
def recorded(name, folder):
    with only_copy(name):
        ledger = Ledger(unpack(name, folder))
        try:
            yield ledger
        finally:
            for path in filter(lambda each: (each / ".state").exists(), [*ledger.folder.iterdir()]):
                destroy(path)


def test_private_groups_api_keys_and_voted_rules(tmp_path):
    with recorded("groups", tmp_path) as ledger:
        (network,), node = ledger.networks, ledger.nodes["node1"]
        ledger.start()
        ledger.assert_waiting_transactions_run()
        network.down()
        shutil.rmtree(network.node(3) / "data/geth/chaindata")  # it begins again with genesis.state
        ledger.rebuild_private_state()
        assert [each.value(FACTS["bft"]["contract"]) for each in ledger.nodes.values()] == [42] * 3

        ledger.assert_wallet_continues()
        ledger.assert_writes_reach_only_the_parties()

        reader = node.over_http(f"?key={ledger.facts['api_keys']['reader']}")
        assert reader("eth_chainId") == node("eth_chainId")
        with pytest.raises(RpcError, match="lacks the right"):
            reader("eth_sendRawTransaction", ledger.facts["wallet"]["next"])
        rules = network.on_node("rules --json").json
        assert (rules["fork"], rules["gas_limit"]) == ("amsterdam", 999_000_000)
        wallet = ledger.facts["wallet"]["account"]
        assert node("quorumkit_accountRoles", wallet) == ["send"]
        network.on_node("permissions revoke", wallet, "--role", "send")
        assert node("quorumkit_accountRoles", wallet) == []
        network.assert_invariants()


def test_members_with_sealed_and_replaced_keys(tmp_path):
    with recorded("members", tmp_path) as ledger:
        bank, insurer, _ = ledger.networks
        ledger.start()
        eventually((bank.path / ".state/founded/genesis").exists, "the founder's mark, which that commit lacked")
        assert "second ledger" not in bank.run("status").out
        ledger.assert_waiting_transactions_run()
        ledger.rebuild_private_state()
        ledger.assert_wallet_continues()
        ledger.assert_writes_reach_only_the_parties()

        # The bank had begun to replace its key. A vote lasts for a week, so the command may have to cast it again.
        prepared = (bank.node(1) / "rotation.json").read_text()
        (decision,) = bank.on_node("keys rotate --key validator --json", code=3).json["open"]
        insurer.on_node("votes approve", waiting_for(insurer, decision["id"]))
        bank.on_node("keys rotate --key validator")
        keys = ledger.nodes["bank"].status["further_keys"]
        assert keys != ledger.facts["nodes"]["bank"]["status"]["further_keys"]
        assert all(key in prepared for key in keys.values())

        auditor = Node(RunningNetwork(ledger.folder / "auditor"), 4)
        auditor.network.run("join", "--invitation-file", ledger.folder / "invitation", "--host", "127.254.1.4")
        sent = auditor.send(ledger.nodes.values(), data=cells.CREATION)
        for node in ledger.nodes.values():
            assert node.wait_for("eth_getCode", node.receipt(sent)["contractAddress"], "latest") != "0x"
        for name in ("bank", "insurer"):
            assert files_with(ledger.folder / name, secrets_of(ledger.nodes[name].path)) == []
        insurer.assert_invariants()


def test_new_node_follows_filler_blocks_and_two_recoveries(tmp_path):
    with recorded("recovered", tmp_path) as ledger:
        (network,) = ledger.networks
        recoveries = json.loads((network.node(1) / "recoveries.json").read_bytes())["recoveries"]
        assert [each["format"] for each in recoveries] == [2, 1]
        ledger.start()

        network.on_node("node add")
        network.on_node("validators add node4")
        network.on_node("rules set --gas-limit 999000000")  # in the contract that the first recovery has added

        for each in ledger.facts["answers"]:
            assert_same(each["answer"], Node(network, 4).wait_for(*each["request"]), each)
        network.verify()


def test_backups_marker_accounts_and_the_grant(tmp_path):
    with recorded("backups", tmp_path) as ledger:
        (bank, insurer), disk = ledger.networks, ledger.folder / "disk"
        (scheduled,) = disk.iterdir()
        old_disk = shutil.copytree(disk, tmp_path / "old-disk")

        edit_spec(insurer, "backup", to=str(disk), schedule="*/5 * * * * *")
        ledger.start()
        eventually(lambda: not scheduled.exists(), "a new backup to displace the one with the old name", pause=0.5)

        for source in (old_disk, ledger.folder / "streamed.backup"):
            destroy(insurer.path)
            restored = quorumkit("restore", source, insurer.path, "--identity", ledger.folder / "identity")
            assert restored.code == 0, restored.err
            if source == old_disk:
                edit_spec(insurer, "backup", to=str(disk))
            ledger.start()
        ledger.assert_wallet_continues()
        ledger.assert_writes_reach_only_the_parties()
        bank.on_node("rules set --gas-limit 998000000")  # in the contract that the grant has paid for
        insurer.assert_invariants()


def test_final_groups_a_voided_payload_links_and_a_history(tmp_path):
    with recorded("final", tmp_path) as ledger:
        ledger.start()
        ledger.assert_waiting_transactions_run()
        ledger.rebuild_private_state()
        ledger.assert_wallet_continues()
        ledger.assert_writes_reach_only_the_parties()
        old_history.assert_same_answers(ledger.nodes["bank"].over_http().url, old_history.recorded()["party"])
        for member in ledger.networks:
            assert member.on_node("private list --json").json["not_final"] == []
        ledger.networks[1].assert_invariants()


def test_key_in_a_device_served_results_and_pending_signed_transactions(tmp_path):
    require("openssl")
    with recorded("device", tmp_path) as ledger:
        ledger.start()
        ledger.assert_waiting_transactions_run()
        signed, group = ledger.facts["signed"], ledger.nodes["insurer"].over_http("/private/carrier")
        assert group.nonce(signed["account"]) == signed["nonce"]
        group.receipt(group("eth_sendRawTransaction", signed["next"]))
        states = [
            group("quorumkit_transactionStatus", each)["state"] for each in (signed["replaced"], *signed["pending"])
        ]
        assert (states, counter.total(group, signed["contract"])) == (["dropped", "included", "included"], 4)

        ledger.rebuild_private_state()  # whose results must match those that were served
        ledger.assert_wallet_continues()
        ledger.assert_writes_reach_only_the_parties()
        ledger.networks[0].assert_invariants()


def test_founders_mark_prevents_a_second_ledger(tmp_path):
    with recorded("backups", tmp_path) as ledger:
        bank = ledger.networks[0]
        shutil.rmtree(bank.node(1))
        (bank.path / "genesis.json").unlink()
        refused = quorumkit("up", bank.path)
        assert refused.code and "its data is lost" in refused.err and "not complete" not in refused.err
        assert "data_lost" in quorumkit("status", bank.path, "--json").out
        assert not (bank.node(1) / "genesis.json").exists()
