"""The rules of docs/explanation/private-contracts.md, through JSON-RPC on a real network."""

from __future__ import annotations

import pytest

from quorumkit.errors import RpcError
from quorumkit.ethereum.contracts import storage_contract
from quorumkit.model.node_record import read_record
from support.networks import brought_up, eventually

pytestmark = pytest.mark.network

STORAGE = storage_contract()


@pytest.fixture(scope="module")
def network(tmp_path_factory):
    with brought_up(tmp_path_factory.mktemp("n") / "rules", "-n", "1", "--observers", "2", "--private") as running:
        yield running


def keys(network, *numbers):
    return sorted(read_record(network.node(number)).identity.tm_key for number in numbers)


def receipt(network, number, sent):
    return eventually(lambda: network.ask(number, "eth_getTransactionReceipt", sent), "the receipt")


def send(network, number, parties, **fields):
    account = network.ask(number, "eth_accounts")[0]
    transaction = {"from": account, "gas": hex(500_000), "privateFor": keys(network, *parties), **fields}
    return receipt(network, number, network.ask(number, "eth_sendTransaction", transaction))


def value(network, number, contract, block="latest"):
    return int(network.ask(number, "eth_call", {"to": contract, "data": STORAGE.get_data()}, block), 16)


def minimal_proxy(implementation):
    """Returns the creation code of an EIP-1167 proxy."""
    return f"0x3d602d80600a3d3981f3363d3d373d3d3d363d73{implementation[2:]}5af43d82803e903d91602b57fd5bf3"


def change(network, voters, **request):
    """Has the first voter propose a change and the others approve it, and waits until it is done on all of them."""
    proposal = network.ask(voters[0], "quorumkit_proposePartyChange", request)
    for number in voters[1:]:
        receipt(network, number, proposal["transaction"])
        network.ask(number, "quorumkit_votePartyChange", proposal["address"], True)

    def is_done(number):
        states = {each["address"]: each["state"] for each in network.ask(number, "quorumkit_partyChanges")}
        return states.get(proposal["address"]) == "done"

    eventually(lambda: all(map(is_done, voters)), "the end of the change")
    return proposal


def test_proxy_loses_no_write_while_parties_change(network):
    implementation = send(network, 1, [2], data=STORAGE.deploy_data(0))["contractAddress"]
    proxy = send(network, 1, [2], data=minimal_proxy(implementation))["contractAddress"]
    past = send(network, 1, [2], to=proxy, data=STORAGE.set_data(1))["blockNumber"]

    (warning,) = change(network, [1, 2, 3], contracts=[proxy], add=["node3"])["warnings"]
    assert (warning["contract"], warning["uses"]) == (proxy, implementation)
    assert network.ask_http(3, "quorumkit_privateParties", proxy) == keys(network, 1, 2, 3)
    assert network.ask(3, "quorumkit_privateParties", implementation) is None
    assert value(network, 1, proxy, past) == 1
    with pytest.raises(RpcError, match=f"(?i){implementation}, which is private to node.*: add node3"):
        send(network, 1, [2, 3], to=proxy, data=STORAGE.set_data(2))
    failed = send(network, 3, [1, 2], to=proxy, data=STORAGE.set_data(2))
    assert failed["status"] == "0x0"
    assert implementation in failed["reason"].lower()
    assert receipt(network, 1, failed["transactionHash"]) == failed

    change(network, [2, 1, 3], contracts=[implementation], add=["node3"])
    change(network, [1, 2, 3], contracts=[proxy], remove=["node2"])
    written = send(network, 3, [1], to=proxy, data=STORAGE.set_data(3))
    assert receipt(network, 1, written["transactionHash"])["status"] == "0x1"
    assert [value(network, number, proxy) for number in (1, 2, 3)] == [3, 1, 3]
    states = {each["address"]: each["state"] for each in network.ask(2, "quorumkit_privateContracts")}
    assert (states[proxy], states[implementation]) == ("left", "active")


@pytest.mark.parametrize("parties", [[1], [2, 3]])
def test_imported_contract_opens_at_its_address(network, parties):
    template = send(network, 1, [], data=STORAGE.deploy_data(0))["contractAddress"]
    contract = "0x" + f"{len(parties):02x}" * 20
    account = {"parties": keys(network, *parties), "code": network.ask(1, "eth_getCode", template, "latest")}
    part = {"contract": contract, "account": account, "storage": {f"0x{0:064x}": f"0x{42:064x}"}}
    for number in parties:
        network.ask(number, "quorumkit_stageImport", [part])
    with pytest.raises(RpcError, match="does not exist"):
        network.ask_http(parties[0], "quorumkit_stageImport", [part])

    change(network, parties, contracts=[contract], **{"import": True})

    assert {value(network, number, contract) for number in parties} == {42}
