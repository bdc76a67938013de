"""A small application on a GoQuorum network of three nodes, for tests of `quorumkit migrate`.

tests/data/migration has this application's exports from GoQuorum 24.4.1, and the keys of its transaction managers,
which protect nothing. To write them again:

    QUORUMKIT_GOQUORUM=/path/to/geth PYTHONPATH=tests python -m support.migration
"""

from __future__ import annotations

import json
import shutil
import tempfile
from pathlib import Path

from quorumkit.ethereum.contracts import storage_contract
from quorumkit.model.node_record import read_record
from support.goquorum import GOQUORUM
from support.networks import brought_up, eventually, quorumkit

EXPORTS = Path(__file__).parent.parent / "data/migration"
STORAGE = storage_contract()

# Both factories create a contract from their call data, and store its address in slot 0.
FACTORY = "0x601080600b6000396000f3" + "366000600037" + "3660006000f0" + "60005500"
FACTORY2 = "0x601280600b6000396000f3" + "366000600037" + "60003660006000f5" + "60005500"


def key(network, number):
    return read_record(network.node(number)).identity.tm_key


def send(network, number, private_for=None, **fields):
    """Sends a transaction from a node's account, and returns its receipt once all recipients have it."""
    transaction = {"from": network.ask(number, "eth_accounts")[0], "gas": hex(3_000_000), **fields}
    if private_for is not None:
        transaction["privateFor"] = [key(network, other) for other in private_for]
    sent = network.ask(number, "eth_sendTransaction", transaction)
    for node in (*(private_for or ()), number):
        receipt = eventually(lambda node=node: network.ask(node, "eth_getTransactionReceipt", sent), "the receipt")
    assert receipt["status"] == "0x1", receipt
    return receipt


def deploy(network, number, private_for, data):
    return send(network, number, private_for, data=data)["contractAddress"].lower()


def values(network, contract, nodes=(1, 2, 3)):
    """Returns the value of a Storage contract on each node; None where the node does not have the contract."""
    answers = [network.ask(node, "eth_call", {"to": contract, "data": STORAGE.get_data()}, "latest") for node in nodes]
    return [None if answer == "0x" else int(answer, 16) for answer in answers]


def run_application(network):
    """Deploys the application, and returns its addresses by name. A transaction to `disputed` leaves node3 out."""
    contracts = {
        "public": deploy(network, 1, None, STORAGE.deploy_data(1)),
        "pair": deploy(network, 1, [2], STORAGE.deploy_data(12)),
        "disputed": deploy(network, 2, [1, 3], STORAGE.deploy_data(5)),
        "factory": deploy(network, 3, [2], FACTORY),
        "factory2": deploy(network, 3, [2], FACTORY2),
    }
    send(network, 2, [1], to=contracts["disputed"], data=STORAGE.set_data(6))
    for factory, child, value in (("factory", "child", 23), ("factory2", "child2", 32)):
        block = send(network, 3, [2], to=contracts[factory], data=STORAGE.deploy_data(value))["blockNumber"]
        contracts[child] = "0x" + network.ask(3, "eth_getStorageAt", contracts[factory], "0x0", "latest")[-40:]
    eventually(lambda: network.height(1) >= int(block, 16), "the last block")
    return contracts


def old_network(path, consensus):
    options = ("--engine", "goquorum", "--engine-binary", GOQUORUM, "--consensus", consensus)
    return brought_up(path, "-n", "1", "--observers", "2", *options)


def export_members(network, contracts, folder):
    """Exports as the members of a network that Quorumkit did not create would."""
    height = str(min(network.height(number) for number in (1, 2, 3)))

    def export(number, name, *options):
        url = network.node(number) / "data/geth.ipc"
        result = quorumkit("export", "state", "--url", url, "--height", height, "--to", folder / name, *options)
        assert result.code == 0, result.err

    export(1, "alloc.json", "--as", "alloc")
    export(2, "disputed.state", "--private", "--contract", contracts["disputed"])
    for number in (1, 2, 3):
        manager = network.node(number) / "tm"
        export(number, f"node{number}.state", "--private", "--tm", manager / "tm.ipc")
        for suffix in ("key", "pub"):
            shutil.copyfile(manager / f"tm.{suffix}", folder / f"node{number}.{suffix}")
    (folder / "contracts.json").write_text(json.dumps(contracts, indent=2) + "\n")


if __name__ == "__main__":
    shutil.rmtree(EXPORTS, ignore_errors=True)
    EXPORTS.mkdir()
    with tempfile.TemporaryDirectory() as temporary, old_network(Path(temporary) / "old", "qbft") as old:
        export_members(old, run_application(old), EXPORTS)
