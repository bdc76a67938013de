"""Three members of a GoQuorum network, whose application has all that makes a migration hard.

tests/data/migration/raft has the members' files from GoQuorum 24.4.1. Their keys protect nothing. To write them again:

    QUORUMKIT_GOQUORUM=/path/to/geth PYTHONPATH=tests python -m support.consortium_migration
"""

from __future__ import annotations

import contextlib
import json
import shutil
import tempfile
from pathlib import Path

from quorumkit.model.tm_keys import encode_private_key, pair_of_private_key
from support.goquorum import GOQUORUM
from support.migration import EXPORTS, FACTORY, STORAGE, deploy, key, send, values
from support.networks import RunningNetwork, begin, destroy, eventually, kill_all, quorumkit

RAFT_EXPORTS = EXPORTS / "raft"
MEMBERS = {"bank": 1, "insurer": 2, "auditor": 3}
TM_PASSWORD = "this key guards nothing"
_PRUNED = "{name: old, nodes: {validators: 3}, engine: {kind: goquorum, state: pruned, binary: %s}, %s}"


def _clock(opcode):
    """Returns a contract that stores a clock's value when it is created and called, and fails if that runs backwards,
    as ERC20Votes does with block numbers and a timelock with times."""
    return f"0x{opcode}600055600f80600f6000396000f3" + f"{opcode}60005411600d57{opcode}600055005bfe"


CHECKPOINTS, TIMELOCK = _clock("43"), _clock("42")


@contextlib.contextmanager
def old_consortium(path, consensus):
    """Runs a pruned GoQuorum network in which node2 sends privacy markers. Quorumkit's own networks have no markers,
    so this edits the files and runs the node program itself."""
    path.mkdir()
    (path / "quorumkit.yaml").write_text(_PRUNED % (GOQUORUM, f"consensus: {{kind: {consensus}}}"))
    network = RunningNetwork(path)
    network.run("init")
    genesis = json.loads((path / "genesis.json").read_text())
    genesis["config"]["privacyPrecompileBlock"] = 0
    (path / "genesis.json").write_text(json.dumps(genesis))
    record = json.loads((network.node(2) / "node.json").read_text())
    record["engine"]["client_arguments"] = ["--privacymarker.enable"]
    (network.node(2) / "node.json").write_text(json.dumps(record))
    nodes = [network.node(number) for number in MEMBERS.values()]
    with begin("node", "run", *nodes, "--state", path / ".state", "--logs", path / ".state/logs") as program:
        try:
            eventually(lambda: (path / ".state/control.sock").exists() and network.complete(), "the old network")
            yield network
        finally:
            kill_all(path)
            program.kill()
            destroy(path)


def run_application(old):
    """Deploys the application, and returns its addresses by name."""
    contracts = {
        "checkpoints": deploy(old, 1, None, CHECKPOINTS),
        "timelock": deploy(old, 1, None, TIMELOCK),
        "private_timelock": deploy(old, 1, [2], TIMELOCK),
        "factory": deploy(old, 1, [2, 3], FACTORY),
        "shared": deploy(old, 1, [2, 3], STORAGE.deploy_data(123)),
        "extended": deploy(old, 1, [2], STORAGE.deploy_data(7)),
    }
    send(old, 1, [2], to=contracts["factory"], data=STORAGE.deploy_data(12))  # the auditor's factory differs now
    contracts["child"] = "0x" + old.ask(1, "eth_getStorageAt", contracts["factory"], "0x0", "latest")[-40:]

    marker = send(old, 2, [3], data=STORAGE.deploy_data(23))["transactionHash"]
    contracts["marked"] = old.ask(2, "eth_getPrivateTransactionReceipt", marker)["contractAddress"].lower()

    bank, auditor = (old.ask(number, "eth_accounts")[0] for number in (1, 3))
    asking = {"from": bank, "gas": hex(4_000_000), "privateFor": [key(old, 3)]}
    sent = old.ask(1, "quorumExtension_extendContract", contracts["extended"], key(old, 3), auditor, asking)
    receipt = eventually(lambda: old.ask(3, "eth_getTransactionReceipt", sent), "the extension's proposal")
    contracts["extender"] = receipt["contractAddress"].lower()
    eventually(lambda: old.ask(3, "quorumExtension_activeExtensionContracts"), "the auditor to see the proposal")
    voting = {"from": auditor, "gas": hex(4_000_000), "privateFor": [key(old, 1)]}
    old.ask(3, "quorumExtension_approveExtension", contracts["extender"], True, voting)
    eventually(lambda: values(old, contracts["extended"]) == [7, 7, 7], "the extension")
    eventually(lambda: not old.ask(1, "quorumExtension_activeExtensionContracts"), "the end of the extension")
    send(old, 1, to=contracts["checkpoints"])
    return contracts


def export_members(old, contracts, folder, *public_options, only=False):
    """Gives each member a folder with what it has itself: exports, keystore, password, and a TM key, of which one is
    locked. With `only`, the private exports have no other contracts than these."""
    height = old.height(1)
    eventually(lambda: min(map(old.height, MEMBERS.values())) >= height, "the last block")
    for name, number in MEMBERS.items():
        own, node = folder / name, old.node(number)
        shutil.copytree(node / "data/keystore", own / "keystore")
        (own / "passwords").write_text(f"{(node / 'password').read_text().strip()}\n{TM_PASSWORD}\n")
        private = pair_of_private_key(node / "tm/tm.key").private
        (own / "tm.key").write_bytes(encode_private_key(private, TM_PASSWORD.encode() if number == 2 else None))
        held = [each for each in contracts.values() if old.ask(number, "eth_getCode", each, "latest") != "0x"]
        public = (contracts["checkpoints"], contracts["timelock"])
        chosen = [word for each in held if only and each not in public for word in ("--contract", each)]
        source = ("export", "state", "--url", node / "data/geth.ipc", "--height", str(height))
        for options in (
            ("--to", own / "public.state", *public_options),
            ("--to", own / "ours.state", "--private", "--tm", node / "tm/tm.ipc", *chosen),
            *([("--to", folder / "factory.state", "--private", "--contract", contracts["factory"])] * (number == 1)),
        ):
            result = quorumkit(*source, *options)
            assert result.code == 0, result.err
    (folder / "contracts.json").write_text(json.dumps(contracts, indent=2) + "\n")


if __name__ == "__main__":
    shutil.rmtree(RAFT_EXPORTS, ignore_errors=True)
    with tempfile.TemporaryDirectory() as temporary, old_consortium(Path(temporary) / "old", "raft") as network:
        deployed = run_application(network)
        del deployed["extender"]  # its code is GoQuorum's
        export_members(network, deployed, RAFT_EXPORTS, "--convert-times", f"{deployed['timelock']}=0", only=True)
