"""Three members of a GoQuorum network, whose application has all that makes a migration hard.

tests/data/migration/qbft and raft have the members' files from GoQuorum 24.4.1. Their keys protect nothing. To write
them again:

    QUORUMKIT_GOQUORUM=/path/to/geth PYTHONPATH=tests python -m support.consortium_migration
"""

from __future__ import annotations

import contextlib
import json
import shutil
import tempfile
from pathlib import Path

from quorumkit.errors import RpcError
from quorumkit.ethereum.keystores import encrypt_key
from quorumkit.model.node_keys import account_of
from quorumkit.model.tm_keys import encode_private_key, pair_of_private_key
from support.goquorum import GOQUORUM
from support.migration import EXPORTS, FACTORY, STORAGE, deploy, key, send, values
from support.networks import RunningNetwork, begin, destroy, eventually, kill_all

MEMBERS = {"bank": 1, "insurer": 2, "auditor": 3}
PASSWORD = "this key guards nothing"
_SECOND_KEY = bytes([7]) * 32
SECOND_ACCOUNT = account_of(_SECOND_KEY)
"""A further account of the bank, whose keystore has another password."""
_PRUNED = "{name: old, nodes: {validators: 3}, engine: {kind: goquorum, state: pruned, binary: %s}, %s}"


def _clock(opcode):
    """Returns a contract that stores a clock's value when it is created and called, and fails if that runs backwards,
    as ERC20Votes does with block numbers and a timelock with times."""
    return f"0x{opcode}600055600f80600f6000396000f3" + f"{opcode}60005411600d57{opcode}600055005bfe"


CHECKPOINTS, TIMELOCK = _clock("43"), _clock("42")


def _is_complete(network):
    with contextlib.suppress(RpcError):  # the node program does not listen yet
        return network.complete()
    return False


@contextlib.contextmanager
def old_consortium(path, consensus, *arguments, berlin=False):
    """Runs a pruned GoQuorum network in which node2 sends privacy markers. Quorumkit's own networks have no markers,
    so this edits the files and runs the node program itself. `arguments` are further ones for node2's client.
    With `berlin` the network takes access lists, but GoQuorum crashes on some private calls that write."""
    path.mkdir()
    (path / "quorumkit.yaml").write_text(_PRUNED % (GOQUORUM, f"consensus: {{kind: {consensus}}}"))
    network = RunningNetwork(path)
    network.run("init")
    genesis = json.loads((path / "genesis.json").read_text())
    genesis["config"] |= {"privacyPrecompileBlock": 0} | ({"berlinBlock": 0} if berlin else {})
    (path / "genesis.json").write_text(json.dumps(genesis))
    record = json.loads((network.node(2) / "node.json").read_text())
    record["engine"]["client_arguments"] = ["--privacymarker.enable", *arguments]
    (network.node(2) / "node.json").write_text(json.dumps(record))
    nodes = [network.node(number) for number in MEMBERS.values()]
    with begin("node", "run", *nodes, "--state", path / ".state", "--logs", path / ".state/logs") as program:
        try:
            eventually(lambda: _is_complete(network), "the old network")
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

    for name, party in (("marked", 3), ("passed_on", 1)):
        marker = send(old, 2, [party], data=STORAGE.deploy_data(23))["transactionHash"]
        contracts[name] = old.ask(2, "eth_getPrivateTransactionReceipt", marker)["contractAddress"].lower()

    for name in ("extended", "passed_on"):  # the insurer, which created the second, does not learn of its extension
        contracts[f"{name}_extender"] = _extend(old, contracts[name])
    send(old, 1, to=contracts["checkpoints"])
    return contracts


def _extend(old, contract):
    """Has the bank extend a contract to the auditor, and returns the contract that GoQuorum creates for that."""
    bank, auditor = (old.ask(number, "eth_accounts")[0] for number in (1, 3))
    asking = {"from": bank, "gas": hex(4_000_000), "privateFor": [key(old, 3)]}
    sent = old.ask(1, "quorumExtension_extendContract", contract, key(old, 3), auditor, asking)
    extender = eventually(lambda: old.ask(3, "eth_getTransactionReceipt", sent), "the proposal")["contractAddress"]
    eventually(lambda: old.ask(3, "quorumExtension_activeExtensionContracts"), "the auditor to see the proposal")
    voting = {"from": auditor, "gas": hex(4_000_000), "privateFor": [key(old, 1)]}
    old.ask(3, "quorumExtension_approveExtension", extender, True, voting)
    eventually(lambda: values(old, contract, [3]) != [None], "the extension")
    eventually(lambda: not any(old.ask(n, "quorumExtension_activeExtensionContracts") for n in (1, 3)), "its end")
    return extender.lower()


def export_members(old, contracts, folder, *public_options, only=False):
    """Gives each member a folder with what it has itself: exports, keystore, password, and a TM key, of which one is
    locked. With `only`, the private exports have no other contracts than these."""
    height = old.height(1)
    eventually(lambda: min(map(old.height, MEMBERS.values())) >= height, "the last block")
    commands = []  # they run at once, as QBFT goes on, and a pruned node has only the last 128 states
    for name, number in MEMBERS.items():
        own, node = folder / name, old.node(number)
        shutil.copytree(node / "data/keystore", own / "keystore")
        if number == 1:
            second = encrypt_key(_SECOND_KEY, PASSWORD, address=SECOND_ACCOUNT[2:])
            (own / "keystore/second").write_text(json.dumps(second))
        (own / "passwords").write_text(f"{(node / 'password').read_text().strip()}\n{PASSWORD}\n")
        private = pair_of_private_key(node / "tm/tm.key").private
        (own / "tm.key").write_bytes(encode_private_key(private, PASSWORD.encode() if number == 2 else None))
        held = [each for each in contracts.values() if old.ask(number, "eth_getCode", each, "latest") != "0x"]
        public = (contracts["checkpoints"], contracts["timelock"])
        chosen = [word for each in held if only and each not in public for word in ("--contract", each)]
        source = ("export", "state", "--rpc", node / "data/geth.ipc", "--height", str(height))
        factory = ("--output", folder / "factory.state", "--private", "--contract", contracts["factory"])
        for options in (
            ("--output", own / "public.state", *public_options),
            ("--output", own / "ours.state", "--private", "--tm", node / "tm/tm.ipc", *chosen),
            *([factory] if number == 1 else []),
        ):
            commands.append(begin(*source, *options))
    errors = [command.communicate()[1] for command in commands]
    assert not any(command.returncode for command in commands), errors
    (folder / "contracts.json").write_text(json.dumps(contracts, indent=2) + "\n")


if __name__ == "__main__":
    for kind in ("qbft", "raft"):
        shutil.rmtree(EXPORTS / kind, ignore_errors=True)
        with tempfile.TemporaryDirectory() as temporary, old_consortium(Path(temporary) / "old", kind) as network:
            # The extenders' code is GoQuorum's.
            deployed = {name: each for name, each in run_application(network).items() if "extender" not in name}
            times = ("--convert-times", f"{deployed['timelock']}=0") if kind == "raft" else ()
            export_members(network, deployed, EXPORTS / kind, *times, only=True)
