"""Three members leave GoQuorum. Each sees only its own files, and runs `quorumkit migrate` once."""

from __future__ import annotations

import contextlib
import json
import shutil
from dataclasses import dataclass
from pathlib import Path

import pytest

from quorumkit.errors import RpcError
from quorumkit.model.node_record import read_record
from quorumkit.model.tm_keys import pair_of_private_key
from quorumkit.operations.exports.state import read_header
from support.consortium_migration import MEMBERS, SECOND_ACCOUNT, export_members, old_consortium, run_application
from support.goquorum import needs_goquorum
from support.governed_application import Governed, compile_contracts
from support.migration import EXPORTS, STORAGE, key, values
from support.networks import TIMEOUT, RunningNetwork, begin, destroy, eventually, quorumkit

pytestmark = pytest.mark.network


@dataclass
class Member:
    name: str
    files: Path

    @property
    def network(self):
        return RunningNetwork(self.files / "ledger")

    @property
    def options(self):
        keys = ("--keystore", self.files / "keystore", "--tm-key", self.files / "tm.key")
        return ("--host", f"127.0.0.{30 + MEMBERS[self.name]}", *keys, "--password-file", self.files / "passwords")

    def join(self, founder, *options):
        invitation = self.files / "invitation"
        invitation.write_text(founder.network.on_node("members invite", self.name, "--json").json["invitation"])
        self.network.run("join", "--invitation-file", invitation, *self.options, *options)

    def migrate(self, *options):
        return ("migrate", self.files / "ours.state", self.network.path, "--timeout", str(TIMEOUT), "--json", *options)

    def ask(self, method, *params):
        return self.network.ask(MEMBERS[self.name], method, *params)

    def value(self, contract):
        return values(self.network, contract, [MEMBERS[self.name]])[0]

    def send(self, **fields):
        """Sends from the member's old account, as the application did, and returns the status."""
        accounts = ["0x" + json.loads(each.read_text())["address"] for each in sorted(self.files.glob("keystore/*"))]
        assert self.ask("eth_accounts") == accounts
        sent = self.ask("eth_sendTransaction", {"from": accounts[0], "gas": hex(1_000_000), **fields})
        return eventually(lambda: self.ask("eth_getTransactionReceipt", sent), "the receipt")["status"]


@contextlib.contextmanager
def members_of(folder):
    members = [Member(name, folder / name) for name in MEMBERS]
    try:
        yield members
    finally:
        for member in members:
            destroy(member.network.path)


@contextlib.contextmanager
def moved_members(folder, *, is_raft, timelocks=()):
    """Moves the members, and yields their nodes' URLs. `timelocks` are further options for private times."""
    contracts = json.loads((folder / "contracts.json").read_text())
    names = {address: name for name, address in contracts.items()}
    times = ("--convert-times", f"{contracts['private_timelock']}=0", *timelocks) if is_raft else ()
    keys = [pair_of_private_key(folder / name / "tm.key").public_base64 for name in ("bank", "auditor")]
    parties = ("--parties", f"{contracts['passed_on']}={','.join(keys)}")

    def statuses(output):
        return {names[each["address"]]: each["status"] for each in json.loads(output)["contracts"]}

    with members_of(folder) as (bank, insurer, auditor), contextlib.ExitStack() as commands:
        founding = ("-n", "1", "--private", "--member", "bank", "--alloc", bank.files / "public.state")
        bank.network.run("up", *founding, *bank.options)
        old_block = read_header(bank.files / "public.state").block
        assert int(bank.ask("eth_blockNumber"), 16) > old_block
        with pytest.raises(RpcError, match="ask a node of the old network"):
            bank.ask("eth_getStorageAt", contracts["checkpoints"], "0x0", hex(old_block - 1))

        waiting = [commands.enter_context(begin(*bank.migrate(*times)))]  # before its parties have joined
        commands.callback(lambda: [command.kill() for command in waiting])
        insurer.join(bank, "--alloc", insurer.files / "public.state")
        auditor.join(bank)  # it gets the public state from the bank
        waiting.append(commands.enter_context(begin(*insurer.migrate(*times, *parties))))

        # The auditor missed the transaction that created the child, so only its factory needs a decision.
        first = quorumkit(*auditor.migrate())
        assert [command.communicate() for command in waiting if command.poll() is not None] == []
        moved = dict.fromkeys(
            [name for name in contracts if name.startswith(("shared", "extended", "marked", "passed_on"))], "moved"
        )
        assert (first.code, statuses(first.out)) == (1, {"factory": "differs", **moved}), first.err
        assert contracts["child"][2:] not in json.dumps(auditor.ask("quorumkit_partyChanges")).lower()
        second = quorumkit(*auditor.migrate("--use", f"{contracts['factory']}={folder / 'factory.state'}"))
        assert second.code == 0, second.out + second.err
        for command in waiting:
            out, err = command.communicate(timeout=TIMEOUT)
            assert (command.returncode, {*statuses(out).values()}) == (0, {"moved"}), err

        def read(name):
            return [member.value(contracts[name]) for member in (bank, insurer, auditor)]

        assert [read(name) for name in ("child", "extended", "marked")] == [[12, 12, None], [7] * 3, [None, 23, 23]]
        assert read("passed_on") == [23] * 3
        assert not [each for each in bank.ask("quorumkit_partyChanges") if each["state"] == "open"]
        assert bank.send(to=contracts["checkpoints"]) == insurer.send(to=contracts["timelock"]) == "0x1"
        insurer_key = (insurer.network.node(2) / "tm/tm.pub").read_text()
        assert bank.send(to=contracts["private_timelock"], privateFor=[insurer_key]) == "0x1"
        assert bank.send(to=contracts["child"], data=STORAGE.set_data(13), privateFor=[insurer_key]) == "0x1"
        eventually(lambda: read("child") == [13, 13, None], "the new value")
        second = {"from": SECOND_ACCOUNT, "to": contracts["child"], "privateFor": [insurer_key]}
        assert bank.send(**second, data=STORAGE.set_data(14)) == "0x1"
        yield [_url(member.network, MEMBERS[member.name]) for member in (bank, insurer)]


def _url(network, number):
    return read_record(network.node(number)).endpoints.rpc_url


@pytest.mark.parametrize("consensus", ["raft", pytest.param("qbft", marks=pytest.mark.slow)])
def test_members_move_with_one_run_each(tmp_path, consensus):
    with moved_members(shutil.copytree(EXPORTS / consensus, tmp_path / "members"), is_raft=consensus == "raft") as urls:
        assert len({*urls}) == 2


@pytest.fixture(scope="module")
def compiled(tmp_path_factory):
    return compile_contracts(tmp_path_factory.mktemp("solc"))


@pytest.mark.slow
@needs_goquorum
@pytest.mark.parametrize("consensus", ["qbft", "raft"])
def test_application_continues_with_only_its_urls_changed(tmp_path, compiled, consensus):
    is_raft = consensus == "raft"
    with old_consortium(tmp_path / "old", consensus) as old:
        contracts = run_application(old)
        public, private = (Governed(compiled, [_url(old, 1), _url(old, 2)], each) for each in (None, [key(old, 2)]))
        for kind, application in {"public": public, "private": private}.items():
            application.deploy(ticks=10**9 if is_raft else 1)
            application.use()
            contracts |= {f"{kind}{name}": address.lower() for name, address in application.addresses.items()}
        # Slot 2 of a TimelockController has its delay.
        times = {
            name: ("--convert-times", f"{contracts[name]}=all,2") for name in ("publicTimelock", "privateTimelock")
        }
        options = ("--convert-times", f"{contracts['timelock']}=0", *times["publicTimelock"]) if is_raft else ()
        export_members(old, contracts, tmp_path / "members", *options)

    with moved_members(tmp_path / "members", is_raft=is_raft, timelocks=times["privateTimelock"]) as urls:
        for application in (public, private):
            application.urls = urls
            application.use()
            application.use()  # with an operation that was scheduled on the new chain
