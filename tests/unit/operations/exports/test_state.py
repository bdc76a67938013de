"""Exporting a state page by page to a verifiable file, and comparing states."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any, cast

import pytest

from quorumkit.cli.main import run
from quorumkit.engines.bft.state import BftState
from quorumkit.engines.geth_common.state import GethState
from quorumkit.engines.goquorum.driver import GoQuorumState
from quorumkit.engines.node_files import record_of
from quorumkit.errors import CorruptFileError, NewerFormatError, NodeError, NotRunningError, RpcError, UsageError
from quorumkit.ethereum.rpc import Rpc
from quorumkit.model.network import Network
from quorumkit.model.spec_file import read_spec
from quorumkit.operations import network as network_module
from quorumkit.operations.exports.state import Exported, IncompleteStateError, export_state, read_rows
from quorumkit.util.reporting import silent
from support.fake_platform import FakePlatform
from support.samples import planned, spec_of
from support.states import Account, DebugApi, address, hash_of

SOME = {address(number): Account(balance=number * 10**18) for number in range(1, 9)} | {
    address(20): Account(nonce=1, code=b"\x60\x00", storage={0: 42, 1: 7}),
    address(21): Account(nonce=1, code=b"\x60\x00", storage={key: key + 1 for key in range(10)}),
}


class Nodes:
    """The nodes of a network, each with a client of its own."""

    def __init__(self, network: Network, clients: dict[str, DebugApi], genesis: Path) -> None:
        self.platform = FakePlatform(network, running=True)
        self._readers = {
            node.name: GethState(cast("Rpc", clients[node.name]), record_of(network, node), genesis)
            for node in network.nodes
        }
        self.platform.answers = {"node_state_begin": self.begin, "node_state_read": self.read}

    async def begin(self, name: str, asked: str, number: int | None, accounts: list[str]) -> dict[str, Any] | None:
        start = await self._readers[asked].begin(number, accounts)
        return json.loads(json.dumps(start.to_json())) if start else None

    async def read(self, name: str, asked: str, position: str) -> dict[str, Any]:
        answer: dict[str, Any] = json.loads(json.dumps((await self._readers[asked].read(position)).to_json()))
        return answer


@pytest.fixture
def network(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Network:
    monkeypatch.chdir(tmp_path)
    Path("genesis.json").write_text(
        json.dumps({"alloc": {address(20)[2:]: {"balance": "0x0", "storage": {"0x0": "0x2a"}}}})
    )
    return planned(spec_of(2))


def nodes_of(network: Network, *clients: DebugApi) -> Nodes:
    names = [node.name for node in network.nodes]
    return Nodes(network, dict(zip(names, clients * 2, strict=False)), Path("genesis.json"))


async def exported(network: Network, nodes: Nodes, to: str | None = "a.state", **more: Any) -> Exported:
    path = Path(to) if to else None
    return await export_state(nodes.platform.open(), path, silent, **more)


async def test_export_has_all_accounts_and_slots_and_the_blocks_root(network: Network) -> None:
    found = await exported(network, nodes_of(network, DebugApi(SOME)), None)
    assert (found.node, found.block, found.accounts, found.slots) == ("node1", 5, 10, 12)
    assert found.file == str(Path("bank-5.state").absolute())
    rows = list(read_rows(Path("bank-5.state")))
    assert rows == sorted(rows, key=lambda row: row[:2])
    assert {row.fields["address"]: int(row.fields["balance"], 16) for row in rows if not row.slot} == {
        who: account.balance for who, account in SOME.items()
    }


@pytest.mark.parametrize("has_next", [True, False])
async def test_every_client_gives_the_same_file(network: Network, has_next: bool) -> None:
    geth, goquorum = DebugApi(SOME), DebugApi(SOME, page=256)
    geth.has_next = goquorum.has_next = has_next
    goquorum.as_goquorum = True
    record = record_of(network, network.nodes[0])
    record = record.model_copy(update={"consensus": record.consensus.model_copy(update={"blocks_on_demand": True})})
    rows = []
    for kind, client in ((GethState, geth), (GoQuorumState, goquorum)):
        reader = kind(cast("Rpc", client), record, Path("genesis.json"))
        start = await reader.begin(None)
        assert start is not None
        rows.append((await reader.read(start.position)).rows)
    assert rows[0] == rows[1]
    assert ("debug_storageRangeAt" in geth.calls) is has_next


async def test_pages_can_end_anywhere(network: Network, monkeypatch: pytest.MonkeyPatch) -> None:
    whole = await exported(network, nodes_of(network, DebugApi(SOME)))
    monkeypatch.setattr("quorumkit.engines.geth_common.state._PART_SIZE", 1)
    nodes = nodes_of(network, DebugApi(SOME))
    await exported(network, nodes, "b.state")
    assert Path("a.state").read_bytes() == Path("b.state").read_bytes()
    assert len(nodes.platform.calls) > whole.accounts


async def test_missing_data_comes_from_another_node(network: Network) -> None:
    """The first node has no preimages, and the next block changes the contract, so its slots are left out."""
    forgetful = DebugApi(SOME)
    forgetful.forgotten, forgetful.changed_next = {address(21)}, {address(21)}
    assert (await exported(network, nodes_of(network, forgetful, DebugApi(SOME)))).node == "node2"
    with pytest.raises(NodeError, match=f"not know the whole state after block 5: .*{hash_of(address(21))}"):
        await exported(network, nodes_of(network, forgetful, DebugApi(SOME)), "b.state", node="node1")
    assert not Path("b.state").exists()


async def test_addresses_without_preimages_are_found_in_blocks(network: Network) -> None:
    """All clients were killed before storing the preimages, without which a contract's storage cannot be read."""
    client = DebugApi(SOME)
    client.forgotten = {address(1), address(2), address(21)}
    client.changed_next = {address(20)}
    nodes = nodes_of(network, client)
    with pytest.raises(NodeError, match="not know the whole state"):
        await exported(network, nodes)

    class Blocks:
        async def __aenter__(self) -> Blocks:
            return self

        async def __aexit__(self, *exc: object) -> None: ...

        async def call(self, method: str, *params: Any) -> Any:
            if method == "eth_blockNumber":
                return hex(250)
            events = [{"address": address(21)}] if params == ("0x7",) else []
            sent = {"from": address(1), "to": None, "contractAddress": address(99), "logs": events}
            return [sent] if params == ("0x7",) else None

    nodes.platform.clients = dict.fromkeys(("node1", "node2"), lambda: cast("Rpc", Blocks()))
    assert (await exported(network, nodes)).slots == 12
    named = {row.account: row.fields.get("address") for row in read_rows(Path("a.state")) if not row.slot}
    assert [named[hash_of(address(number))] for number in (1, 2, 21)] == [address(1), None, address(21)]


async def test_account_without_preimage_is_listed_by_hash_unless_in_the_genesis(network: Network) -> None:
    client = DebugApi(SOME)
    client.forgotten = {address(1), address(20)}
    await exported(network, nodes_of(network, client))
    named = {row.account: row.fields.get("address") for row in read_rows(Path("a.state")) if not row.slot}
    assert named[hash_of(address(1))] is None
    assert named[hash_of(address(20))] == address(20)
    assert named[hash_of(address(2))] == address(2)
    keys = [
        row.fields.get("key") for row in read_rows(Path("a.state")) if row.slot and row.account == hash_of(address(20))
    ]
    assert keys == ["0x" + "00" * 32, None]
    with pytest.raises(NodeError, match=r"does not remember .* and a genesis needs it"):
        await exported(network, nodes_of(network, client), "alloc.json", form="alloc")
    assert sorted(path.name for path in Path().iterdir()) == ["a.state", "genesis.json"]


async def test_exported_accounts_can_seed_another_network(network: Network) -> None:
    found = await exported(network, nodes_of(network, DebugApi(SOME)), None, form="alloc")
    assert found.file == str(Path("bank-5.alloc.json").absolute())
    alloc = json.loads(Path(found.file).read_text())
    spec = spec_of(1, genesis={"alloc": alloc})
    assert {who: account.balance for who, account in spec.genesis.alloc.items()} == {
        who: account.balance for who, account in SOME.items()
    }
    contract = spec.genesis.alloc[address(20)]
    assert (contract.nonce, contract.code) == (1, "0x6000")
    assert {int(key, 16): int(value, 16) for key, value in contract.storage.items()} == {0: 42, 1: 7}


async def test_new_network_is_created_from_an_export(network: Network, capsys: pytest.CaptureFixture[str]) -> None:
    """Repeating it does no harm, and an exported predeploy is not added twice."""
    multicall = "0xcA11bde05977b3631167028862bE2a173976CA11"
    await exported(
        network,
        nodes_of(network, DebugApi(SOME | {multicall.lower(): Account(nonce=1, code=b"\1")})),
        "old.json",
        form="alloc",
    )
    for _ in range(2):
        assert run(["init", "new", "-n", "1", "--alloc", "old.json"]) == 0
    genesis = read_spec(Path("new/quorumkit.yaml")).genesis
    assert genesis.alloc[address(21)].storage.keys() == {f"0x{key:064x}" for key in range(10)}
    assert genesis.predeploys == ("deterministic_deployment_proxy",)
    Path("other.json").write_text(json.dumps({"config": {}, "alloc": {address(1)[2:]: {"balance": "0x1"}}}))
    capsys.readouterr()
    assert run(["init", "new", "--alloc", "other.json"]) == 2
    assert "already exists, with genesis.alloc: " in capsys.readouterr().err
    Path("other.json").write_text(json.dumps({"0x1": 7}))
    assert run(["init", "newer", "--alloc", "other.json"]) == 2
    assert "other.json: alloc.0x1: " in capsys.readouterr().err


async def test_failed_export_is_reported_and_leaves_no_file(network: Network) -> None:
    nodes = nodes_of(network, DebugApi(SOME))
    Path("there").touch()
    with pytest.raises(UsageError, match="there already exists"):
        await exported(network, nodes, "there")
    with pytest.raises(NodeError, match="node1 has no block 9 yet"):
        await exported(network, nodes, height=9)

    def gone(*asked: object) -> None:
        raise RpcError("missing trie node")

    nodes.platform.answers["node_state_read"] = gone
    with pytest.raises(NodeError, match="node1 no longer has the whole state after block 5: missing trie"):
        await exported(network, nodes)
    nodes.platform.put({"node1": "stopped", "node2": "stopped"})
    with pytest.raises(NotRunningError, match="bank: not running"):
        await exported(network, nodes)
    assert sorted(path.name for path in Path().iterdir()) == ["genesis.json", "there"]


async def test_system_contracts_are_read_by_their_known_keys(network: Network) -> None:
    ring = "0x0000f90827f1c53a10cb7a02335b175320002935"
    state = {ring: Account(nonce=1, storage={4: 9, 8190: 10})}
    client = DebugApi(state)
    client.forgotten = client.changed_next = {ring}

    def values(asked: dict[str, list[str]], block: object) -> dict[str, list[str]]:
        ((who, keys),) = asked.items()
        return {who: [f"0x{state[who].storage.get(int(key, 16), 0):064x}" for key in keys]}

    client.eth_getStorageValues = values  # type: ignore[attr-defined]
    reader = BftState(cast("Any", client), record_of(network, network.nodes[0]), Path("genesis.json"))
    found = await reader.remembered_slots("0x" + "b1" * 32, hash_of(ring), ring)
    assert {int(key, 16): value for key, value in found.items()} == state[ring].storage


async def test_modified_file_is_detected(network: Network) -> None:
    await exported(network, nodes_of(network, DebugApi(SOME)))
    lines = Path("a.state").read_text().splitlines(keepends=True)
    first_slot = next(place for place, line in enumerate(lines) if line.startswith('{"slot"'))

    def reading(*changed: str) -> None:
        Path("b.state").write_text("".join(changed))
        list(read_rows(Path("b.state")))

    with pytest.raises(IncompleteStateError, match="have the state root"):
        reading(*(line for line in lines if '"slot"' not in line and "storage_root" not in line))
    with pytest.raises(IncompleteStateError, match=r"the storage of 0x0{38}1[45] is not all there"):
        reading(*lines[:first_slot], *lines[first_slot + 1 :])
    with pytest.raises(IncompleteStateError, match="have the state root"):
        reading(*lines[:1], lines[1].replace('"nonce":"0x', '"nonce":"0x1'), *lines[2:])
    with pytest.raises(CorruptFileError, match=r"line 2: .*a slot of no account"):
        reading(lines[0], lines[first_slot], *lines[1:])
    plain = next(line for line in lines[1:] if '"slot"' not in line and "storage_root" not in line)
    with pytest.raises(CorruptFileError, match=r"line 4: .*is not greater"):
        reading(lines[0], plain, plain, plain)
    with pytest.raises(CorruptFileError, match=r"line 2: .*has another hash"):
        reading(lines[0], plain.replace('"address":"0x0', '"address":"0x1'))
    with pytest.raises(CorruptFileError, match="line 2"):
        reading(lines[0], '{"account": 7}\n')
    with pytest.raises(NewerFormatError):
        reading(lines[0].replace('"version":1', '"version":2'))
    for none in ("", "[]\n", "{}\n", "\xff"):
        with pytest.raises(CorruptFileError, match="not the state of a network"):
            reading(none)


def test_export_and_diff_commands_print_their_results(
    network: Network, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    ring = "0x0000f90827f1c53a10cb7a02335b175320002935"
    later = SOME | {
        address(1): Account(balance=3 * 10**18, nonce=2),
        address(20): Account(nonce=1, code=b"\x60\x01", storage={0: 43}),
        address(30): Account(balance=1, storage={1: 1}),
        ring: Account(nonce=1),
    }
    for name, state in (("a.state", SOME), ("b.state", later)):
        platform = nodes_of(network, DebugApi(state)).platform
        monkeypatch.setattr(network_module, "load_network", lambda directory, each=platform: each.open())
        assert run(["export", "state", "--to", name, "--node", "2", "--json"]) == 0
        assert json.loads(capsys.readouterr().out)["node"] == "node2"
    assert run(["export", "state", "--to", "c.state"]) == 0
    assert "12 accounts and 12 storage slots after block 5, verified by its state root, in " in capsys.readouterr().out
    assert run(["diff", "b.state", "c.state"]) == 0
    assert "all 11 accounts are the same" in capsys.readouterr().out
    assert run(["diff", "a.state", "b.state"]) == 1
    out = capsys.readouterr().out
    assert "3 of 11 accounts differ between a.state (block 5) and b.state (block 5)" in out
    assert f"{address(1)}: balance 1 ether → 3 ether; nonce 0 → 2\n" in out
    assert f"{address(20)}: different code; storage 0x0: 0x2a → 0x2b, and 1 more\n" in out
    assert f"{address(30)}: only in b.state, with 0.000000000000000001 ether, 1 storage slot\n" in out
    assert run(["diff", "b.state", "a.state", "--all", "--json"]) == 1
    found = json.loads(capsys.readouterr().out)
    assert (found["same"], found["different"], found["accounts"]) == (False, 4, 12)
    Path("net").mkdir()
    assert run(["diff", "net", "b.state"]) == 0
    assert "the same in net (block 5) and b.state" in capsys.readouterr().out
    Path("b.state").write_bytes(Path("b.state").read_bytes()[:-50])
    assert run(["diff", "a.state", "b.state"]) == 2
