"""The URL `/private/NODES`: all that is sent there is private, whichever tool sends it and whoever signs it."""

import json
import os
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from functools import cache, partial
from pathlib import Path

import aiohttp
import pytest

from quorumkit import open_network
from quorumkit.errors import RpcError
from quorumkit.ethereum.accounts import AccountKey, Transaction, contract_address, sign
from quorumkit.ethereum.contracts import token_contract
from support import counter
from support.networks import TIMEOUT, brought_up, eventually, without_blocks
from support.private_client import GAS, STORAGE, Client, clients_of, keys_of
from support.tools import NPM, install_or_skip

pytestmark = pytest.mark.network

DATA = Path(__file__).parents[1] / "data"
COUNTER = counter.ARTIFACT
PROXY = "0x3d602d80600a3d3981f3363d3d373d3d3d363d73ADDRESS5af43d82803e903d91602b57fd5bf3"
"""Creation code of an EIP-1167 proxy."""
MARKER = f"0x{0x7A:040x}"

INSTALL = {
    "ethers": (*NPM, "ethers@6"),
    "viem": (*NPM, "viem@2"),
    "hardhat": (*NPM, "hardhat@2", "@nomicfoundation/hardhat-ethers@3", "ethers@6"),
    "contracts": (
        *NPM,
        "--force",  # Safe's package asks for ethers 5, but only its compiled contracts are used
        *("hardhat@2", "@nomicfoundation/hardhat-ethers@3", "ethers@6", "solc@0.8.30"),
        *("@openzeppelin/contracts@5.4", "@openzeppelin/hardhat-upgrades@3"),
        *("@uniswap/v2-core@1", "@safe-global/safe-contracts@1.4.1-2"),
    ),
    "foundry": (*NPM, "@foundry-rs/cast"),
    "forge": (*NPM, "@foundry-rs/forge", "solc@0.8.30"),
    "web3py": (str(Path(sys.executable).with_name("uv")), "pip", "install", "--quiet", "--target", ".", "web3>=7"),
}


@pytest.fixture(scope="module")
def network(bft, tmp_path_factory):
    with brought_up(tmp_path_factory.mktemp("url") / "mynet", "-n", "1", "--observers", "2", "--private") as network:
        yield network


@pytest.fixture(scope="module")
def nodes(network):
    return clients_of(network)


@pytest.fixture(scope="module")
def private(network):
    """The private URL of node1 and node2, at node1."""
    return Client(network.run("connect", "--private-for", "node2", "--json").json["url"])


@pytest.fixture(scope="module")
def install(tmp_path_factory):
    """Installs a tool once, and returns its directory."""

    @cache
    def install(tool):
        path = tmp_path_factory.mktemp(tool)
        (path / "package.json").write_text("{}")
        install_or_skip(tool, INSTALL[tool], path)
        return path

    return install


def run_in(path, *command, **variables):
    # Foundry's own programs come first, because its wrappers in .bin exit with 0 after an error.
    programs = [*path.glob("node_modules/@foundry-rs/*/bin"), path / "node_modules/.bin", os.environ["PATH"]]
    environment = os.environ | {"PYTHONPATH": str(path), "PATH": os.pathsep.join(map(str, programs))}
    done = subprocess.run(
        command, cwd=path, env=environment | variables, capture_output=True, text=True, timeout=TIMEOUT, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def assert_only_markers_since(first_block, node):
    blocks = [node("eth_getBlockByNumber", hex(n), True) for n in range(first_block + 1, height_of(node) + 1)]
    transactions = [transaction for block in blocks for transaction in block["transactions"]]
    assert {each["to"] for each in transactions} == {MARKER}
    assert {len(each["input"]) for each in transactions[1:]} == {130}  # the first may be the record of a new group
    assert {each["from"] for each in transactions} <= {node.account, node("quorumkit_markerAccount")["address"]}


def assert_only_parties_have(contract, nodes):
    height = height_of(nodes[0])
    eventually(lambda: min(map(height_of, nodes)) >= height, "the block on all nodes")
    total = [int(node("eth_getStorageAt", contract, "0x0", "latest"), 16) for node in nodes]
    assert total == [7, 7, 0]
    assert [len(node("eth_getLogs", {"fromBlock": "0x0", "address": contract})) for node in nodes] == [1, 1, 0]
    assert nodes[2]("eth_getCode", contract, "latest") == "0x"


def height_of(node):
    return int(node("eth_blockNumber"), 16)


@pytest.mark.parametrize("signer", ["node", "key"])
@pytest.mark.parametrize(
    "tool",
    ["ethers", *(pytest.param(tool, marks=pytest.mark.slow) for tool in ("web3py", "viem", "hardhat", "foundry"))],
)
def test_tool_deploys_and_calls_a_private_proxy(network, nodes, install, tool, signer):
    path = install(tool)
    settings = network.run("connect", "--private-for", "node2", "--to", "env" if tool == "foundry" else tool).out
    source, name, command = {
        "ethers": ("ethers.mjs", "main.mjs", ["node"]),
        "viem": ("viem.mjs", "main.mjs", ["node"]),
        "web3py": ("web3py.txt", "main.py", [sys.executable]),
        "hardhat": ("hardhat.cjs", "hardhat.config.cjs", ["hardhat", "--network", "mynet", "deploy", "--config"]),
        "foundry": ("foundry.sh", "main.sh", ["bash", "-eo", "pipefail"]),
    }[tool]
    program = (DATA / "private_url" / source).read_text()
    if tool == "hardhat":
        program = program.replace("{ NETWORK }", f"{{\n{settings}}}")
    else:
        program = settings.replace("provider.destroy()", "") + program  # with the sample transaction of the settings
    (path / name).write_text(program)
    first_block = height_of(nodes[0])

    contracts = {"ABI": json.dumps(COUNTER["abi"]), "IMPLEMENTATION": COUNTER["bytecode"]["object"], "PROXY": PROXY}
    proxy, in_event, in_call = run_in(path, *command, name, SIGNER=signer, **contracts).splitlines()[-1].split()

    assert (in_event, in_call) == ("7", "7")
    assert_only_parties_have(proxy, nodes)
    assert_only_markers_since(first_block, nodes[0])


@pytest.mark.parametrize(("library", "count"), [("ethers", 100), pytest.param("viem", 600, marks=pytest.mark.slow)])
def test_library_sends_many_calls_at_once(private, install, library, count):
    path, contract = install(library), counter.deploy(private)
    shutil.copy(DATA / "private_url/at_once.mjs", path)
    call = {"ABI": json.dumps(COUNTER["abi"]), "CONTRACT": contract, "KEY": f"0x{AccountKey.fresh().secret.hex()}"}

    hashes = json.loads(run_in(path, "node", "at_once.mjs", LIBRARY=library, COUNT=str(count), URL=private.url, **call))

    assert [private.receipt(each)["status"] for each in hashes] == ["0x1"] * count
    assert counter.total(private, contract) == count


@pytest.mark.slow
def test_cast_builds_on_a_pending_transaction_and_replays_it(network, nodes, install):
    group = Client(f"{nodes[1].url}/private/node1,node3")
    owner, payee = AccountKey.fresh(), AccountKey.fresh()
    token = group.receipt(group.send(data=token_contract([owner.address]), gas=hex(2_000_000)))["contractAddress"]
    network.on_node("faucet", owner.account, "1", "ether")  # `cast run` charges the price that was signed
    cast = partial(run_in, install("foundry"), "cast", ETH_RPC_URL=group.url)

    def pay(key, to):
        return cast("send", "--async", "--private-key", key.secret.hex(), token, "transfer(address,uint256)", to, "5")

    group.receipt(pay(owner, owner.account).strip())  # geth takes one transaction at a time from a new marker account
    with without_blocks(network):
        nodes[1].send(to=payee.account)  # a public transaction comes first in the block
        sent = [pay(owner, payee.account).strip(), pay(payee, owner.account).strip()]
    assert [group.receipt(each)["status"] for each in sent] == ["0x1", "0x1"]
    assert "successfully executed" in cast("run", "--quick", sent[0], FOUNDRY_OFFLINE="true")


@pytest.fixture
def forge(install):
    """Runs forge in a project with the contract Counter and a script that deploys it."""
    path = install("forge")
    for name in ("Deploy.sol", "solc"):
        shutil.copy(DATA / "private_url" / name, path)
    (path / "Counter.sol").write_text(COUNTER["source"])
    (path / "foundry.toml").write_text(f'[profile.default]\nsolc = "{path}/solc"\nevm_version = "cancun"\nlibs = []\n')
    return partial(run_in, path, "forge")


@pytest.mark.slow
@pytest.mark.parametrize("signer", ["node", "key"])
@pytest.mark.parametrize("command", ["script", "create"])
def test_forge_deploys_a_private_contract(nodes, private, forge, command, signer):
    key = ["--private-key", AccountKey.fresh().secret.hex()]
    account = ["--unlocked", "--sender" if command == "script" else "--from", private.account]
    options = ["--broadcast", "--json", "--rpc-url", private.url, *(account if signer == "node" else key)]
    first_block = height_of(nodes[0])

    if command == "script":
        contract = json.loads(forge("script", "Deploy.sol", *options).splitlines()[0])["returns"]["counter"]["value"]
    else:
        contract = json.loads(forge("create", "Counter.sol:Counter", *options))["deployedTo"]
        private.receipt(private.send(to=contract, data=counter.add(7)))

    assert_only_parties_have(contract, nodes)
    assert_only_markers_since(first_block, nodes[0])


@pytest.mark.slow
def test_forge_uses_a_private_factory_for_create2(nodes, private, forge, install):
    public_factory = "0x4e59b44847b379578588920cA78FbF26c0B4956C"
    script = (DATA / "private_url/Deploy.sol").read_text().replace("new Counter(", "new Counter{salt: 0}(")
    (install("forge") / "Deploy.sol").write_text(script)
    key = AccountKey.fresh().secret.hex()
    command = ["script", "Deploy.sol", "--broadcast", "--json", "--rpc-url", private.url, "--private-key", key]
    with pytest.raises(AssertionError, match="--create2-deployer"):
        forge(*command)

    code = private("eth_getCode", public_factory, "latest")
    factory = private.receipt(private.send(data=f"0x604580600e600039806000f350fe{code[2:]}"))["contractAddress"]
    returned = json.loads(forge(*command, "--create2-deployer", factory).splitlines()[0])["returns"]
    assert_only_parties_have(returned["counter"]["value"], nodes)


def signed_for(client, key, *, to="0x", data, nonce=None, value=0):
    chain_id, nonce = int(client("eth_chainId"), 16), client.nonce(key.account) if nonce is None else nonce
    return sign(Transaction(chain_id, nonce, GAS, bytes.fromhex(to[2:]), value, bytes.fromhex(data[2:])), key)


def test_signed_transaction_has_the_hash_of_its_signer_at_all_parties(nodes, private):
    key = AccountKey.fresh()
    nonce = private.nonce(key.account)
    signed = signed_for(private, key, data=STORAGE.deploy_data(5))
    assert private("eth_sendRawTransaction", signed.raw) == signed.hash
    assert private.nonce(key.account) == nonce + 1
    assert private("eth_getTransactionByHash", signed.hash)["from"] == key.account

    other_party = Client(f"{nodes[1].url}/private/node1")
    for party in (private, other_party, nodes[1]):
        receipt = party.receipt(signed.hash)
        assert (receipt["transactionHash"], receipt["from"], receipt["status"]) == (signed.hash, key.account, "0x1")
        assert receipt["contractAddress"] == contract_address(key.account, nonce)
        transaction = party("eth_getTransactionByHash", signed.hash)
        assert (transaction["hash"], transaction["input"]) == (signed.hash, STORAGE.deploy_data(5))
        assert transaction["blockHash"] == receipt["blockHash"]
    assert other_party.nonce(key.account) == nonce + 1
    assert nodes[2]("eth_getTransactionReceipt", signed.hash) is None
    assert nodes[0].nonce(key.account) == 0


def test_signed_transaction_runs_once_and_in_one_group(nodes, private):
    signed = signed_for(private, AccountKey.fresh(), data=STORAGE.deploy_data(5))
    private.receipt(private("eth_sendRawTransaction", signed.raw))
    nodes[1].receipt(signed.hash)
    for url, refusal in (
        (private.url, "nonce too low"),
        (f"{nodes[1].url}/private/node1", "nonce too low"),
        (f"{nodes[0].url}/private/node3", "chain id"),
        (nodes[0].url, "chain id"),
    ):
        with pytest.raises(RpcError, match=f"(?i){refusal}"):
            Client(url)("eth_sendRawTransaction", signed.raw)


def test_transaction_that_is_sent_at_two_parties_has_one_receipt(nodes, private):
    parties, key = [private, Client(f"{nodes[1].url}/private/node1")], AccountKey.fresh()

    def send(party, raw):
        try:
            return party("eth_sendRawTransactionSync", raw)
        except RpcError as error:  # the first marker has run already
            assert "nonce too low" in str(error)

    for _ in range(3):
        signed = signed_for(private, key, data=STORAGE.deploy_data(5))
        with ThreadPoolExecutor(2) as threads:
            answers = [*filter(None, threads.map(send, parties, [signed.raw] * 2))]
        receipts = [*answers, *(party.receipt(signed.hash) for party in parties)]
        assert receipts == [receipts[0] | {"status": "0x1"}] * len(receipts)


def test_transaction_whose_nonce_another_has_taken_has_a_reason_and_no_receipt(nodes, private):
    parties, key = [private, Client(f"{nodes[1].url}/private/node1")], AccountKey.fresh()
    rivals = [signed_for(private, key, data=STORAGE.deploy_data(value)) for value in (1, 2)]
    with ThreadPoolExecutor(2) as threads:
        sent = [
            threads.submit(party, "eth_sendRawTransactionSync", each.raw)
            for party, each in zip(parties, rivals, strict=True)
        ]
    [(error, lost)] = [(each.exception(), rival) for each, rival in zip(sent, rivals, strict=True) if each.exception()]
    assert "nonce" in str(error)
    for method in ("eth_getTransactionReceipt", "eth_getTransactionByHash"):
        assert [party(method, lost.hash) for party in parties] == [None, None]
    assert {party("quorumkit_transactionStatus", lost.hash)["state"] for party in parties} <= {"dropped", "unknown"}


def test_url_refuses_what_it_cannot_keep_private(nodes, private):
    public = nodes[0].deploy(1)["contractAddress"]
    key, creation = AccountKey.fresh(), {"from": private.account, "data": STORAGE.deploy_data(5), "gas": hex(GAS)}
    nonce = nodes[0].nonce()
    for method, argument, refusal in (
        ("eth_sendRawTransaction", signed_for(nodes[0], key, data="0x00").raw, "chain id"),
        ("eth_sendRawTransactionSync", signed_for(nodes[0], key, data="0x00").raw, "chain id"),
        ("eth_sendRawTransaction", signed_for(private, key, data="0x00", nonce=0).raw, "nonce too low"),
        ("eth_sendRawTransaction", signed_for(private, key, data="0x00", value=1).raw, "ether"),
        ("eth_sendRawTransaction", "0x1234", "nothing was sent"),
        ("eth_sendTransaction", creation | {"privateFor": ["node3"]}, "other parties than the URL"),
        ("eth_sendTransaction", creation | {"to": public}, "public contract"),
        ("eth_signTransaction", creation, "not available at a private URL"),
        ("eth_fillTransaction", creation, "not available at a private URL"),
        ("eth_resend", creation, "not available at a private URL"),
    ):
        with pytest.raises(RpcError, match=refusal):
            private(method, argument)
    with pytest.raises(RpcError, match=r"node9 is not a member.*node1, node2 and node3"):
        Client(f"{nodes[0].url}/private/node2,node9")("eth_sendTransaction", creation)
    assert (nodes[0].nonce(), nodes[0].nonce(key.account)) == (nonce, 0)


def test_parties_are_the_same_in_any_order_and_spelling(network, nodes):
    key = keys_of(network)[2].replace("/", "%2F")
    paths = ("node2,node3", "Node3,node2/", "node1,node2,node3", f"node2,{key}")
    assert len({Client(f"{nodes[0].url}/private/{path}")("eth_chainId") for path in paths}) == 1


async def test_websocket_sends_privately_and_delivers_the_event(private):
    key = AccountKey.fresh()
    async with aiohttp.ClientSession() as session, session.ws_connect(private.url) as socket:

        async def call(method, *params):
            await socket.send_json({"jsonrpc": "2.0", "id": 1, "method": method, "params": params})
            return (await socket.receive_json(timeout=TIMEOUT))["result"]

        chain_id = int(await call("eth_chainId"), 16)
        nonce = int(await call("eth_getTransactionCount", key.account, "pending"), 16)
        contract = contract_address(key.account, nonce)
        await call("eth_subscribe", "logs", {"address": contract})
        for offset, (to, data) in enumerate((("0x", STORAGE.deploy_data(1)), (contract, STORAGE.set_data(2)))):
            unsigned = Transaction(chain_id, nonce + offset, GAS, bytes.fromhex(to[2:]), 0, bytes.fromhex(data[2:]))
            sent = await call("eth_sendRawTransaction", sign(unsigned, key).raw)
        event = (await socket.receive_json(timeout=TIMEOUT))["params"]["result"]
    assert (event["transactionHash"], int(event["data"], 16)) == (sent, 2)


def test_traces_show_the_private_call_at_a_party(network, nodes, private):
    contract = private.deploy(1)["contractAddress"]
    call = {"from": private.account, "to": contract, "data": STORAGE.set_data(2)}
    sent = private.receipt(private("eth_sendTransaction", call))["transactionHash"]
    for node in nodes:
        node.receipt(sent)
    calls = {"tracer": "callTracer"}
    party = partial(network.ask, 2)  # only the socket serves the module debug
    for trace in (party("debug_traceTransaction", sent, calls), party("debug_traceCall", call, "latest", calls)):
        assert (trace["to"], trace["input"]) == (contract, call["data"])
    assert "SSTORE" in {step["op"] for step in party("debug_traceTransaction", sent)["structLogs"]}
    assert network.ask(3, "debug_traceTransaction", sent, calls)["to"] == MARKER


def test_group_keeps_its_url_chain_id_and_nonces_when_its_parties_change(network, nodes):
    settings = network.run("connect", "--node", "node2", "--private-for", "node2", "--json").json
    group, key = Client(settings["group_url"]), AccountKey.fresh()
    creation = signed_for(group, key, data=STORAGE.deploy_data(5))
    contract = group.receipt(group("eth_sendRawTransaction", creation.raw))["contractAddress"]
    signed_before = signed_for(group, key, to=contract, data=STORAGE.set_data(6))

    changed = network.on_node("private add-party node3 --parties node2")
    assert f"chain id {settings['chain_id']}, the same as before" in changed.out
    with pytest.raises(RpcError, match=f"its URL ends with /private/group/{settings['chain_id']}"):
        Client(settings["url"])("eth_sendRawTransaction", signed_before.raw)
    groups = network.on_node("private list", "--json").json["groups"]
    (listed,) = (each for each in groups if each["chain_id"] == settings["chain_id"])
    at_new_party = Client(nodes[2].url + listed["path"])
    with pytest.raises(RpcError, match="nonce too low"):
        at_new_party("eth_sendRawTransaction", creation.raw)
    receipt = at_new_party.receipt(at_new_party("eth_sendRawTransaction", signed_before.raw))
    assert [node.stored(contract, receipt) for node in nodes[1:]] == [6, 6]

    network.on_node("private remove-party node2", contract)
    with pytest.raises(RpcError, match="no party of a private group"):
        group.send(to=contract, data=STORAGE.set_data(7))
    later = signed_for(at_new_party, key, to=contract, data=STORAGE.set_data(8))
    block = at_new_party.receipt(at_new_party("eth_sendRawTransaction", later.raw))["blockNumber"]
    eventually(lambda: min(map(height_of, nodes)) >= int(block, 16), "the block on all nodes")
    assert [int(node("eth_getStorageAt", contract, "0x0", block), 16) for node in nodes] == [0, 6, 8]


@pytest.mark.slow
def test_real_contracts_outlive_a_new_party_and_a_replaced_node(bft, install, tmp_path):
    """Permits of OpenZeppelin and Uniswap, a Safe, and OpenZeppelin's upgrades, with one configuration throughout."""
    path = install("contracts")
    (path / "contracts").mkdir()
    shutil.copy(DATA / "private_url/Token.sol", path / "contracts")
    with brought_up(tmp_path / "mynet", "-n", "1", "--observers", "2", "--private") as network:
        settings = network.run("connect", "--private-for", "node2", "--to", "hardhat").out
        program = (DATA / "private_url/lasting.cjs").read_text().replace("{ NETWORK }", f"{{\n{settings}}}")
        (path / "hardhat.config.cjs").write_text(program)
        hardhat = partial(run_in, path, "hardhat", "--network", "mynet")
        hardhat("deploy")
        for number, change in enumerate(("private add-party node3 --parties node1,node2", "node replace node2")):
            hardhat("sign")
            if change.startswith("node"):
                network.on_node("node stop node2")
                shutil.rmtree(network.node(2))
            assert "another chain id" not in network.on_node(change).err
            assert hardhat("use").splitlines()[-1].split() == [str(number + 1)] * 3 + ["upgraded"]


def test_python_api_gives_the_private_url_and_changes_parties(network, nodes):
    with open_network(network.path) as opened:
        first, second, third = opened.nodes
        assert (first.account.lower(), second.tm_key) == (nodes[0].account, keys_of(network)[1])
        receipt = Client(first.private_url([second])).deploy(7)
        assert "INFO" in first.logs()
        contract = receipt["contractAddress"]
        assert [node.stored(contract, receipt) for node in nodes] == [7, 7, None]

        opened.add_party(third, contract)
        with pytest.raises(RpcError, match="use this node's private URL /private/node2,node3;"):
            Client(first.private_url(second)).send(to=contract, data=STORAGE.set_data(8))
        opened.remove_party("node2", contract)
        client = Client(first.private_url(third))
        receipt = client.receipt(client.send(to=contract, data=STORAGE.set_data(8)))
    assert [node.stored(contract, receipt) for node in nodes] == [8, 7, 8]
