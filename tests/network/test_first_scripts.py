"""What a developer's first scripts do on a new network with blocks on demand."""

import pytest

from quorumkit import start_network
from quorumkit.errors import RpcError
from support.networks import RunningNetwork

pytestmark = pytest.mark.network


@pytest.fixture
def network(bft, tmp_path):
    with start_network(path=tmp_path / "net", nodes=1, blocks_on_demand=True) as started:
        yield RunningNetwork(started.path)


def test_console_loads_scripts_from_the_current_folder_and_then_from_the_nodes(network, tmp_path, monkeypatch):
    def load(name, code=0):
        return network.on_node("console node1", "--exec", f"loadScript('{name}'); answer", code=code).out.strip()

    (folder := tmp_path / "my scripts, v2").mkdir()
    monkeypatch.chdir(folder)
    (network.node(1) / "deploy.js").write_text("var answer = 1")
    assert load("deploy.js") == "1"
    (folder / "deploy.js").write_text("loadScript('part.js'); var answer = part + 2")
    assert f"{folder}/part.js: no such file" in load("deploy.js", code=1), "the node's script must not run instead"
    (folder / "part.js").write_text("var part = 40")
    assert load("deploy.js") == load(folder / "deploy.js") == "42"


def test_old_state_is_served_or_promised(network):
    receiver = "0x" + "ab" * 20
    script = f"""for (var i = 0; i < 140; i++) {{
        var sent = eth.sendTransaction({{from: eth.accounts[0], to: "{receiver}", value: 1}});
        while (!eth.getTransactionReceipt(sent)) admin.sleep(0.01);
        if (i == 2) var third = eth.getTransactionReceipt(sent).blockNumber;
    }} third"""
    block = hex(int(network.on_node("console node1", "--exec", script).out))
    try:
        network.ask(1, "eth_getBalance", receiver, block)
    except RpcError as error:  # unless this machine has needed over a minute for the blocks
        assert "still indexing its old states" in error.message
        print(error.message)
    assert network.ask_old_state(1, "eth_getBalance", receiver, block) == "0x3"
