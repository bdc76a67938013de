"""`quorumkit connect`: its output and the snippets."""

from __future__ import annotations

import json
import shlex
from collections.abc import Callable
from pathlib import Path

import pytest

from quorumkit.cli.main import run
from quorumkit.errors import RpcError
from quorumkit.ethereum.mnemonics import WELL_KNOWN
from quorumkit.model.api_keys import change_keys
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.node_status import State
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_file import parse_spec
from quorumkit.operations.applications.connect import NO_KEY, TOOLS, connection_to, snippet
from quorumkit.operations.applications.developer_accounts import AccountOptions, add_developer_accounts
from quorumkit.operations.lifecycle.create import generate
from quorumkit.util.reporting import silent
from support.fake_platform import FakePlatform
from support.fake_rpc import FakeRpc, refusal
from support.samples import bft_addresses, fixed_addresses, spec_of

Capture = pytest.CaptureFixture[str]
ACCOUNT = "0xf39Fd6e51aad88F6F4ce6aB8827279cffFb92266"
KEY = "0xac0974bec39a17e36ba4a6b4d238ff944bacb478cbed5efcae784d7bf4f2ff80"
URL = "http://127.0.0.1:8545"


def network_in(path: Path, monkeypatch: pytest.MonkeyPatch, *, accounts: int) -> FakePlatform:
    """Creates three running nodes."""
    directory = NetworkDirectory(path)
    asked = AccountOptions(count=accounts, mnemonic=WELL_KNOWN if accounts else None)
    spec = spec_of(rpc={"developer": True})
    generate(directory, add_developer_accounts(directory, spec, asked), fixed_addresses, silent)
    platform = FakePlatform(directory.load(), running=True)
    platform.replace_all(monkeypatch)
    return platform


@pytest.fixture
def platform(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakePlatform:
    monkeypatch.chdir(tmp_path)
    return network_in(tmp_path / "mynet", monkeypatch, accounts=2)


def printed(capsys: Capture, *words: str) -> tuple[str, str]:
    assert run(["connect", *words]) == 0
    return capsys.readouterr()


def variables(text: str) -> dict[str, str]:
    """Returns the variables that a shell would set."""
    return dict(words[1].split("=", 1) for line in text.splitlines() if (words := shlex.split(line))[0] == "export")


def test_shows_the_url_and_no_key(platform: FakePlatform, capsys: Capture) -> None:
    out, err = printed(capsys)
    for reported in ("http://127.0.0.1:10001", "ws://127.0.0.1:10001", "1337", ACCOUNT, *TOOLS):
        assert reported in out
    assert KEY not in out
    assert err == ""
    answer = json.loads(printed(capsys, "--json")[0])
    assert (answer["node"], answer["chain_id"], answer["account"]) == ("node1", 1337, ACCOUNT)
    assert KEY not in str(answer)
    assert KEY in json.loads(printed(capsys, "--json", "--to", "viem")[0])["snippet"]


def test_account_is_named_as_a_developer_account(platform: FakePlatform, capsys: Capture) -> None:
    assert f"{ACCOUNT}  (developer account, for tests only: its key is public)" in printed(capsys)[0]
    assert json.loads(printed(capsys, "--json")[0])["account_kind"] == "developer"


def test_uses_the_first_ready_node_or_the_named_node(platform: FakePlatform, capsys: Capture) -> None:
    platform.states["node1"] = "syncing"
    assert variables(printed(capsys, "--to", "env")[0])["ETH_RPC_URL"].endswith(":10002")
    assert variables(printed(capsys, "--to", "env", "--node", "3")[0])["ETH_RPC_URL"].endswith(":10003")
    assert run(["connect", "--node", "node9"]) == 2
    assert "no node 'node9'" in capsys.readouterr().err


def test_node_after_a_removed_node_is_found_by_name(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: Capture
) -> None:
    monkeypatch.chdir(tmp_path)
    spec = spec_of(3, 1, nodes={"validators": 3, "observers": 1, "removed": [2]})
    generate(NetworkDirectory(tmp_path / "mynet"), spec, fixed_addresses, silent)
    platform = FakePlatform(NetworkDirectory(tmp_path / "mynet").load(), running=True)
    platform.replace_all(monkeypatch)
    for name in ("node3", "node4"):
        assert json.loads(printed(capsys, "--json", "--node", name)[0])["node"] == name


def test_snippet_goes_to_stdout_and_warnings_to_stderr(platform: FakePlatform, capsys: Capture) -> None:
    platform.states.update(dict.fromkeys(platform.states, "stopped"))
    out, err = printed(capsys, "--to", "env")
    assert variables(out)["PRIVATE_KEY"] == KEY
    assert err == f"warning: node1 is stopped; start the network: quorumkit up -d {Path.cwd()}/mynet\n"


def test_unknown_account_gets_a_placeholder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: Capture) -> None:
    network_in(tmp_path / "bank", monkeypatch, accounts=0)
    out, err = printed(capsys, str(tmp_path / "bank"), "--to", "ethers")
    assert NO_KEY in out
    assert "quorumkit faucet ADDRESS" in err
    assert printed(capsys, str(tmp_path / "bank"), "--to", "curl")[1] == "", "that takes no key"


def test_unreachable_node_gets_a_tunnel(platform: FakePlatform, capsys: Capture) -> None:
    platform.tunnels["node1"] = ["kubectl", "port-forward", "pod/bank-0"]
    out, err = printed(capsys, "--to", "env")
    assert variables(out)["ETH_RPC_URL"] == URL
    assert "kubectl port-forward pod/bank-0 8545" in err
    assert json.loads(printed(capsys, "--json")[0])["tunnel"][0] == "kubectl"


def pasted(tool: str, spec: NetworkSpec) -> str:
    return snippet(tool, connection_to(spec, URL, account=ACCOUNT, private_keys=[KEY]))


@pytest.mark.parametrize("tool", TOOLS)
def test_each_snippet_is_complete(tool: str) -> None:
    text = pasted(tool, spec_of(chain_id=4242))
    assert URL in text
    assert "$" not in text.replace("${receipt.blockNumber}", "")
    if tool not in ("curl", "foundry", "web3js", "web3py"):
        assert "4242" in text


def test_hardhat_gets_an_entry_with_the_keys_of_all_developer_accounts(platform: FakePlatform, capsys: Capture) -> None:
    text = printed(capsys, "--to", "hardhat")[0]
    assert "defineConfig" not in text, "it would replace the plugins and the compiler of the user's project"
    assert text.count("'0x") == 2
    assert KEY in text


def test_viem_gets_multicall3_only_if_the_genesis_has_it() -> None:
    with_it = spec_of(genesis={"predeploys": ["multicall3"]})
    assert "contracts: { multicall3: { address: '0xcA11bde05977b3631167028862bE2a173976CA11' } }" in pasted(
        "viem", with_it
    )
    assert "multicall3" not in pasted("viem", spec_of())


def test_ethers_polls_fast_only_for_blocks_on_demand() -> None:
    on_demand = NetworkSpec.model_validate({"name": "mynet", "consensus": {"kind": "bft", "empty_blocks": False}})
    assert "provider.on('block'" in pasted("ethers", on_demand)
    assert "provider.on('block'" not in pasted("ethers", NetworkSpec(name="mynet"))


def test_old_evm_version_is_passed_to_compilers_and_libraries() -> None:
    clique = spec_of()
    assert "ExtraDataToPOAMiddleware, layer=0" in pasted("web3py", clique)
    assert variables(pasted("foundry", clique))["FOUNDRY_EVM_VERSION"] == "london"
    assert "evmVersion: 'berlin'" in pasted("hardhat", spec_of(genesis={"free_gas": True}))
    quorum = spec_of(engine={"kind": "goquorum"})
    assert "evmVersion: 'istanbul'" in pasted("hardhat", quorum)
    for tool in ("ethers", "viem", "web3js", "web3py", "hardhat"):
        assert "gasPrice" in pasted(tool, quorum), "it refuses any other price than 0"
    current = NetworkSpec(name="mynet")
    assert "FOUNDRY_EVM_VERSION" not in pasted("foundry", current)
    assert "POA" not in pasted("web3py", current)


def test_node_status_is_not_evaluated_by_the_shell() -> None:
    hostile = connection_to(spec_of(rpc={"developer": True}), "http://host:1/$(touch x)'`\n;export PATH=/")
    text = snippet("env", hostile)
    assert list(variables(text)) == ["ETH_RPC_URL", "ETH_WS_URL", "CHAIN_ID", "ETH_FROM", "PRIVATE_KEY"]
    assert not set("$`';") & set(text)


@pytest.fixture
def with_spec(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[..., FakePlatform]:
    """Returns a function that creates three running `bft` nodes with these fields in their spec."""

    def create(**fields: object) -> FakePlatform:
        directory, spec = NetworkDirectory(tmp_path), parse_spec({"name": "bank", "nodes": {"validators": 3}, **fields})
        network = FakePlatform(generate(directory, spec, bft_addresses(spec), silent), running=True)
        network.answers["node_api_keys"] = lambda name, _, add, remove: change_keys(directory.node(name), add, remove)
        network.replace_all(monkeypatch)
        return network

    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("QUORUMKIT_API_KEY", raising=False)
    return create


def new_key(capsys: Capture, *words: str) -> str:
    assert run(["api-key", "add", *words, "--json"]) == 0
    return json.loads(capsys.readouterr().out)["key"]


def refused(capsys: Capture, *words: str, code: int = 2) -> str:
    assert run(["connect", *words]) == code
    out, err = capsys.readouterr()
    assert out == ""
    return err


def test_api_key_selects_its_node(with_spec, capsys: Capture) -> None:
    with_spec(rpc={"api_keys": True})
    key = new_key(capsys, "app", "--node", "2", "--rights", "read,send")
    out, err = printed(capsys, "--api-key", key)
    assert f"http://127.0.0.1:10002?key={key}" in out
    assert "app, with the rights read, send" in out
    assert err == ""
    answer = json.loads(printed(capsys, "--api-key", key, "--json")[0])
    assert (answer["node"], answer["api_key"]) == ("node2", {"name": "app", "rights": ["read", "send"]})


@pytest.mark.parametrize("state", ["running", "stopped"])
def test_api_key_that_the_node_lacks_is_refused(with_spec, capsys: Capture, state: State) -> None:
    network = with_spec(rpc={"api_keys": True})
    key = new_key(capsys, "app", "--node", "2")
    network.put(dict.fromkeys(network.states, state))
    error = refused(capsys, "--api-key", key, "--node", "3")
    assert "node3 does not know the API key" in error
    assert "use --node node2" in error
    assert key not in error
    assert "quorumkit api-key add NAME --node node1" in refused(capsys, "--api-key", key[:-1])


def test_gateway_is_used_only_with_a_key_of_all_nodes(with_spec, capsys: Capture) -> None:
    with_spec(rpc={"api_keys": True}, gateway=True)
    keys = new_key(capsys, "everywhere"), new_key(capsys, "one", "--node", "3")
    assert [json.loads(printed(capsys, "--api-key", key, "--json")[0])["node"] for key in keys] == [None, "node3"]


def test_credential_that_cannot_be_checked_is_used_with_a_warning(with_spec, capsys: Capture) -> None:
    provider = {"issuer": "https://id.example", "jwks_url": "https://id.example/keys"}
    network = with_spec(rpc={"api_keys": True, "jwt": provider})
    out, err = printed(capsys, "--api-key", "head.claims.signature")
    assert ("?key=head.claims.signature" in out, "was not checked" in err) == (True, True)
    del network.answers["node_api_keys"]
    out, err = printed(capsys, "--api-key", "qk_1")
    assert ("?key=qk_1" in out, "was not checked" in err) == (True, True)


def test_missing_api_key_gets_a_placeholder(with_spec, capsys: Capture) -> None:
    with_spec(rpc={"api_keys": True})
    out, err = printed(capsys)
    assert ("?key=YOUR_API_KEY" in out, "pass --api-key" in err) == (True, True)


@pytest.mark.parametrize(
    ("fields", "url"),
    [
        ({"transaction_manager": None}, "http://127.0.0.1:10001"),
        ({"transaction_manager": {}}, "http://127.0.0.1:10001/ordered"),
        ({"transaction_manager": {}, "rpc": {"api_keys": True}}, "http://127.0.0.1:10001/ordered?key=YOUR_API_KEY"),
    ],
)
def test_ponder_gets_a_partys_logs_in_order(with_spec, capsys: Capture, fields, url) -> None:
    with_spec(**fields)
    assert f"id: 1337, rpc: '{url}'" in printed(capsys, "--tool", "ponder")[0]
    assert "/ordered" not in printed(capsys, "--tool", "viem")[0]


def test_private_url_has_the_chain_id_of_its_parties(with_spec, capsys: Capture) -> None:
    network = with_spec(transaction_manager={}, rpc={"api_keys": True})
    node = FakeRpc(quorumkit_privateGroup=lambda parties: {"chainId": "0xabc", "names": ["node1", *parties]})
    network.clients["node1"] = lambda: node
    key = new_key(capsys, "app", "--node", "1")
    out, err = printed(capsys, "--private-for", "2, node3", "--api-key", key, "--json")
    answer = json.loads(out)
    assert answer["url"] == f"http://127.0.0.1:10001/private/node2,node3?key={key}"
    assert (answer["chain_id"], answer["parties"]) == (0xABC, ["node1", "node2", "node3"])
    assert "the key app lacks the right `private`" in err


@pytest.mark.parametrize(
    ("error", "code", "reason"),
    [
        (refusal("quorumkit_privateGroup: node9 is unknown", -32602), 2, "--private-for: node9 is unknown"),
        (refusal("no such method", -32601), 2, "quorumkit up --restart"),
        (RpcError("connection lost"), 1, "connection lost"),
    ],
)
def test_refusal_of_a_private_url_is_explained(with_spec, capsys: Capture, error, code: int, reason: str) -> None:
    with_spec(transaction_manager={}).clients["node1"] = lambda: FakeRpc(quorumkit_privateGroup=error)
    assert reason in refused(capsys, "--private-for", "node9", code=code)


def test_private_url_needs_parties_and_a_running_node(with_spec, capsys: Capture) -> None:
    network = with_spec(transaction_manager={})
    assert "needs at least one party" in refused(capsys, "--private-for", ",")
    network.put({"node1": "stopped"})
    assert "only a running node knows the chain id" in refused(capsys, "--private-for", "2", code=1)


def test_private_url_needs_private_transactions(platform: FakePlatform, capsys: Capture) -> None:
    assert "bank has no private transactions" in refused(capsys, "--private-for", "2")


def test_tools_get_the_private_url_that_follows_the_parties(with_spec, capsys: Capture) -> None:
    network = with_spec(transaction_manager={})
    group = {"chainId": hex(77), "names": ["node1", "node2"], "path": "/private/group/77"}
    network.clients["node1"] = lambda: FakeRpc(quorumkit_privateGroup=group)
    following, fixed = "http://127.0.0.1:10001/private/group/77", "http://127.0.0.1:10001/private/node2"
    assert f"ETH_RPC_URL={following}\n" in printed(capsys, "--private-for", "2", "--to", "env")[0]
    out, _ = printed(capsys, "--private-for", "2")
    assert (f"RPC URL    {following}" in out, f"fixed URL  {fixed}" in out) == (True, True)
    answer = json.loads(printed(capsys, "--private-for", "2", "--json")[0])
    assert (answer["url"], answer["group_url"]) == (fixed, following)
