"""Account permissions on a real network."""

from __future__ import annotations

import asyncio

import pytest
from eth_account import Account

from quorumkit.errors import RpcError
from quorumkit.ethereum.accounts import AccountKey, Transaction, sign
from quorumkit.ethereum.contracts import predeploys, storage_contract
from quorumkit.ethereum.rpc import IpcRpc
from support.networks import brought_up, eventually

pytestmark = pytest.mark.network

POOL_SIZE = 200
SPEC = f"""\
name: bank
nodes: {{validators: 2}}
consensus: {{kind: bft}}
transaction_manager: {{}}
genesis: {{predeploys: [deterministic_deployment_proxy]}}
engine: {{client_arguments: [--txpool.globalslots={POOL_SIZE}, --txpool.globalqueue=16]}}
"""


@pytest.fixture(scope="module")
def network(bft, tmp_path_factory):
    path = tmp_path_factory.mktemp("n") / "bank"
    path.mkdir()
    (path / "quorumkit.yaml").write_text(SPEC)
    with brought_up(path) as network:
        assert network.on_node("permissions", "--json").json["enabled"] is False
        assert network.on_node("permissions enable", "--json").json["enabled"] is True
        eventually(lambda: all("lacks" not in network.ask(n, "quorumkit_markerAccount") for n in (1, 2)), "all roles")
        yield network


def signed(key, *, nonce=0, to=b"\x01" * 20, data=b""):
    return sign(Transaction(1337, nonce, 500_000, to, 0, data, gas_price=0), key)


def succeeds(network, transaction_hash):
    receipt = eventually(lambda: network.ask_http(2, "eth_getTransactionReceipt", transaction_hash), "the receipt")
    return receipt["status"] == "0x1"


def send(network, transaction):
    return network.ask_http(2, "eth_sendRawTransaction", transaction.raw)


def test_roles_are_granted_and_revoked(network):
    key, code = AccountKey.fresh(), bytes.fromhex(storage_contract().deploy_data(1)[2:])
    factory = bytes.fromhex(predeploys()["deterministic_deployment_proxy"].address[2:])
    with pytest.raises(RpcError, match=r"may not send transactions .* --role send"):
        send(network, signed(key))

    network.on_node("permissions grant", key.account)
    assert succeeds(network, send(network, signed(key)))
    for creation in (signed(key, nonce=1, to=b"", data=code), signed(key, nonce=1, to=factory, data=bytes(32) + code)):
        with pytest.raises(RpcError, match="may not deploy"):
            send(network, creation)

    network.on_node("permissions grant", key.account, "--role", "deploy")
    assert succeeds(network, send(network, signed(key, nonce=1, to=b"", data=code)))
    stranger = Account.create().sign_authorization({"chainId": 1337, "address": "0x" + "01" * 20, "nonce": 0})
    delegation = {"chainId": 1337, "nonce": 2, "gas": 500_000, "to": "0x" + "01" * 20, "authorizationList": [stranger]}
    raw = Account.sign_transaction(delegation | {"maxFeePerGas": 0, "maxPriorityFeePerGas": 0}, key.secret)
    with pytest.raises(RpcError, match="may not send"):
        network.ask_http(2, "eth_sendRawTransaction", raw.raw_transaction.to_0x_hex())

    accounts = network.on_node("permissions revoke", key.account, "--json").json["accounts"]
    assert key.account not in [account["address"].lower() for account in accounts]
    with pytest.raises(RpcError, match="may not send"):
        send(network, signed(key, nonce=2))


def test_allowed_transactions_pass_a_pool_full_of_forbidden_ones(network):
    allowed = AccountKey.fresh()
    network.on_node("permissions grant", allowed.account)
    forbidden = [signed(AccountKey.fresh()) for _ in range(2 * POOL_SIZE)]

    async def flood():
        """Fills both pools through geth's own sockets, like a peer that does not filter."""
        for number in (1, 2):
            async with await IpcRpc.connect(network.node(number) / "data/client.ipc") as geth:
                results = await geth.call_each(
                    "eth_sendRawTransaction", [(each.raw,) for each in forbidden], timeout=60
                )
                assert number == 2 or sum(isinstance(result, str) for result in results) >= POOL_SIZE

    asyncio.run(flood())
    assert succeeds(network, send(network, signed(allowed)))
    eventually(lambda: all(network.ask(n, "txpool_status")["pending"] == "0x0" for n in (1, 2)), "empty pools")
    blocks = (network.ask(1, "eth_getBlockByNumber", hex(number), False) for number in range(network.height() + 1))
    assert not {each for block in blocks for each in block["transactions"]} & {each.hash for each in forbidden}


def test_port_cannot_use_the_admins_account(network):
    contract = network.on_node("permissions", "--json").json["contract"]
    with pytest.raises(RpcError, match="cannot call the rules contract"):
        network.ask_http(
            1, "eth_sendTransaction", {"from": network.ask(1, "eth_accounts")[0], "to": contract, "gas": "0x99999"}
        )


def test_own_commands_keep_working(network):
    before = network.on_node("permissions", "--json").json["accounts"]
    network.verify()
    network.run("load", "--burst", "10", "--accounts", "2")
    assert network.on_node("permissions", "--json").json["accounts"] == before


def test_validators_can_vote_without_any_role(network):
    assert "no admin" in network.on_node("permissions revoke", "node1", "--role", "admin", code=1).err
    network.on_node("permissions revoke", "node1", "node2")
    one_vote = network.on_node("permissions disable", "--through", network.node(1), "--json", code=3).json
    assert (one_vote["enabled"], len(one_vote["votes"])) == (True, 1)
    network.on_node("permissions disable", "--through", network.node(2))
    assert succeeds(network, send(network, signed(AccountKey.fresh())))
