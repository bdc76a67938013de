"""The light client, on headers recorded from CometBFT 0.40.0: four validators, then a fifth, one stopped, three
removed."""

from __future__ import annotations

import asyncio
import base64
import copy
import json
import tomllib
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest
from nacl.signing import SigningKey

from quorumkit.engines.bft.bridge import service
from quorumkit.engines.bft.bridge.state_sync import NO_STATE_SYNC, STATE_SYNC_BEGUN, Snapshots, uses_state_sync
from quorumkit.engines.bft.committed import COMMITTED_FILE, CommittedFile
from quorumkit.engines.bft.joining import sync
from quorumkit.engines.bft.joining.sync import find_state_sync, out_of_reach, state_sync_settings, trusted_height
from quorumkit.engines.bft.keys import address_of
from quorumkit.engines.bft.light import light_client as light
from quorumkit.engines.bft.light.light_client import (
    Height,
    InvalidLightBlock,
    NewBlocks,
    PeerBlock,
    Signed,
    UnknownValidators,
    parse,
    verify,
)
from quorumkit.engines.bft.paths import GETH_IPC
from quorumkit.errors import NodeError, RestartNeededError, RpcError
from quorumkit.model.consensus import ConsensusSpec
from quorumkit.model.node_record import PeerRecord, TmRecord
from quorumkit.model.spec_sections import EngineSpec
from quorumkit.util.addresses import Enode
from support.fake_geth import FakeGeth
from support.light_blocks import CHAIN, FIRST, GENESIS, RECORDED, recorded

pytestmark = pytest.mark.virtual_time


def accept(commit: Any, validators: Any, known: Mapping[bytes, int] = FIRST) -> Signed:
    return verify(parse(commit, validators), known, chain_id=CHAIN, now=2e9)


@pytest.mark.parametrize(
    ("height", "by"),
    [
        (1, Signed(4, 4, 4, 4)),
        (9, Signed(5, 5, 4, 4)),  # one was admitted
        (14, Signed(4, 5, 3, 4)),  # one is stopped, and it took a second round
        (26, Signed(3, 3, 2, 4)),
    ],
)
def test_block_with_enough_signatures_is_accepted(height: int, by: Signed) -> None:
    assert accept(*recorded(height)) == by


def test_unknown_signers_are_reached_through_an_intermediate_block() -> None:
    with pytest.raises(UnknownValidators, match="1 of 4"):
        accept(*recorded(33))
    assert accept(*recorded(33), known=parse(*recorded(26)).validators) == Signed(2, 2, 2, 3)


def _paths(value: Any, path: tuple[Any, ...] = ()) -> list[tuple[Any, ...]]:
    if isinstance(value, dict):
        return [found for name, each in value.items() for found in _paths(each, (*path, name))]
    if isinstance(value, list):
        return [found for index, each in enumerate(value) for found in _paths(each, (*path, index))]
    return [path]


def _changed(value: Any) -> Any:
    if isinstance(value, bool):
        return not value
    if isinstance(value, int):
        return value + 1
    if value.isdecimal():
        return str(int(value) + 1)
    other = "B" if value[:1] in "Aa0123456789" else "A"
    return other + value[1:] if value else "AA"


COUNTS_FOR_NOTHING = {("commit", "canonical"), ("validators", "count")}
BOTH = {"commit": RECORDED["blocks"]["14"]["commit"], "validators": RECORDED["blocks"]["14"]["validators"]}
MUTATED = [
    path
    for path in _paths(BOTH)
    if path not in COUNTS_FOR_NOTHING
    and path[-1] not in {"proposer_priority", "address"}
    # The entry of an absent validator is ignored.
    and not (path[:4] == ("commit", "signed_header", "commit", "signatures") and path[4] == 1)
]


@pytest.mark.parametrize("path", MUTATED, ids=lambda path: ".".join(map(str, path)))
def test_any_modification_is_refused(path: tuple[Any, ...]) -> None:
    both = copy.deepcopy(BOTH)
    place: Any = both
    for part in path[:-1]:
        place = place[part]
    place[path[-1]] = _changed(place[path[-1]])

    with pytest.raises(InvalidLightBlock):
        accept(both["commit"], both["validators"])


def test_two_thirds_are_not_enough() -> None:
    commit, validators = recorded(26)
    commit["signed_header"]["commit"]["signatures"][0]["block_id_flag"] = 1

    with pytest.raises(InvalidLightBlock, match="2 of 3"):
        accept(commit, validators)


def test_nil_vote_does_not_count() -> None:
    commit, validators = recorded(26)
    commit["signed_header"]["commit"]["signatures"][0]["block_id_flag"] = 3

    with pytest.raises(InvalidLightBlock, match="2 of 3"):
        accept(commit, validators)


def test_forged_validator_set_is_refused() -> None:
    """The attacker signs everything correctly, but with unknown keys."""
    commit, validators = recorded(1)
    keys = [SigningKey.generate() for _ in validators["validators"]]
    for entry, key in zip(validators["validators"], keys, strict=True):
        entry["pub_key"]["value"] = base64.b64encode(bytes(key.verify_key)).decode()
    powers = {bytes(key.verify_key): 1 for key in keys}
    header, made = commit["signed_header"]["header"], commit["signed_header"]["commit"]
    header["validators_hash"] = light._validators_hash(powers).hex()
    made["block_id"]["hash"] = light._header_hash(header).hex()
    for entry, key in zip(made["signatures"], keys, strict=True):
        entry["validator_address"] = address_of(bytes(key.verify_key)).hex()
        message = light._vote(CHAIN, made, light._timestamp(entry["timestamp"]))
        entry["signature"] = base64.b64encode(key.sign(message).signature).decode()

    assert accept(commit, validators, powers) == Signed(4, 4, 4, 4)
    with pytest.raises(UnknownValidators):
        accept(commit, validators)


def test_future_or_foreign_block_is_refused() -> None:
    block = parse(*recorded(1))

    with pytest.raises(InvalidLightBlock, match="ahead"):
        verify(block, FIRST, chain_id=CHAIN, now=block.time - 60)
    with pytest.raises(InvalidLightBlock, match="another chain"):
        verify(block, FIRST, chain_id="quorumkit-1338-0123456789abcdef", now=2e9)


@pytest.mark.parametrize("nonsense", [None, [], {}, "x", 1, {"signed_header": None}, {"signed_header": {"header": []}}])
def test_garbage_is_refused(nonsense: Any) -> None:
    commit, validators = recorded(1)

    with pytest.raises(InvalidLightBlock):
        parse(nonsense if isinstance(nonsense, dict) else {"signed_header": nonsense}, validators)
    with pytest.raises(InvalidLightBlock):
        parse(commit, nonsense if isinstance(nonsense, dict) else {"validators": nonsense})


def test_trusted_height_follows_the_median() -> None:
    assert trusted_height({}) is None
    assert trusted_height({"a": Height(9000, 1)}) is None, "state sync takes two servers"
    assert trusted_height({"a": Height(400, 1), "b": Height(400, 1)}) is None, "block by block is sooner there"
    assert trusted_height({"a": Height(9000, 1), "b": Height(9001, 1), "liar": Height(10**12, 1)}) == 8901
    assert trusted_height({"a": Height(9000, 1), "b": Height(9001, 1), "liar": Height(0, 1)}) == 8900


def test_settings_fit_the_configuration_file() -> None:
    block = parse(*recorded(26))
    settings = state_sync_settings([PeerBlock("http://a:1", block), PeerBlock("http://b:2", block)])
    config = b'moniker = "x"\n\n[p2p]\npex = false\n'

    written = sync.with_state_sync(config, settings)

    assert tomllib.loads(written.decode())["statesync"] == settings
    assert settings is not None
    assert settings["rpc_servers"] == "http://a:1,http://b:2"
    assert settings["trust_hash"] == RECORDED["blocks"]["26"]["commit"]["signed_header"]["commit"]["block_id"]["hash"]
    hours = int(settings["trust_period"].partition("h")[0])
    assert hours > 50 * 365 * 24, "the newest block of a network that was switched off may have any age"
    assert sync.with_state_sync(written, settings) == written
    assert sync.with_state_sync(written, None) == config


def test_state_sync_needs_two_peers() -> None:
    block = parse(*recorded(26))
    assert state_sync_settings([PeerBlock("http://a:1", block)]) is None


def test_conflicting_chains_are_reported() -> None:
    with pytest.raises(sync.TwoChains, match="different blocks"):
        state_sync_settings([PeerBlock("http://a", parse(*recorded(26))), PeerBlock("http://b", parse(*recorded(33)))])


class Members:
    """Serves the recorded blocks like CometBFT's RPC. Some members are down, and some alter their responses."""

    def __init__(self, heights: Mapping[str, tuple[int, int]]) -> None:
        self.heights = heights
        self.liars: dict[str, Any] = {}
        self.asked: list[tuple[str, str]] = []

    async def ask(self, url: str, method: str, params: Mapping[str, Any]) -> Any:
        self.asked.append((method, params.get("height", "")))
        if url not in self.heights:
            raise RpcError(f"{url}: no answer")
        if url in self.liars:
            return self.liars[url](method, params)
        latest, earliest = self.heights[url]
        if method == "status":
            return {
                "node_info": {"network": CHAIN},
                "sync_info": {"latest_block_height": str(latest), "earliest_block_height": str(earliest)},
            }
        if (block := RECORDED["blocks"].get(params["height"])) is None or int(params["height"]) < earliest:
            raise RpcError(f"{url}: height {params['height']} is not available")
        return block[method]


@pytest.fixture
def near(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sync, "MIN_STATE_SYNC_BLOCKS", 30)
    monkeypatch.setattr(sync, "TRUSTED_DISTANCE", 1)


def find(members: Members, *urls: str, named: Mapping[bytes, int] | None = None) -> dict[str, Any] | None:
    return asyncio.run(find_state_sync(GENESIS, urls, members.ask, named=named))


@pytest.mark.usefixtures("near")
def test_verification_bisects_from_the_genesis_validators() -> None:
    members = Members({"http://a": (34, 1), "http://b": (34, 20)})

    settings = find(members, "http://a", "http://b", "http://dead")

    assert settings is not None
    assert settings["trust_height"] == 33
    assert set(settings["rpc_servers"].split(",")) == {"http://a", "http://b"}
    assert {("commit", "16"), ("commit", "26"), ("commit", "33")} <= set(members.asked)


@pytest.mark.usefixtures("near")
def test_configured_validators_are_the_fallback_for_genesis() -> None:
    members = Members({"http://a": (34, 31), "http://b": (34, 31)})

    assert find(members, "http://a", "http://b") is None
    assert find(members, "http://a", "http://b", named=parse(*recorded(33)).validators) is not None
    assert find(members, "http://a", "http://b", named={bytes(32): 1}) is None


@pytest.mark.usefixtures("near")
@pytest.mark.parametrize(
    "lie",
    [
        lambda method, params: None,
        lambda method, params: [],
        lambda method, params: {"sync_info": {"latest_block_height": "x"}, "node_info": {"network": CHAIN}},
        lambda method, params: RECORDED["blocks"]["34"][method] if method != "status" else _status(34),
        lambda method, params: RECORDED["blocks"]["34"]["commit"] if method != "status" else _status(34),
        lambda method, params: _status(10**12),
        lambda method, params: _status(-5),
    ],
)
def test_one_liar_among_three_changes_nothing(lie: Any) -> None:
    members = Members({"http://a": (34, 1), "http://b": (34, 1), "http://liar": (34, 1)})
    members.liars["http://liar"] = lie

    settings = find(members, "http://a", "http://b", "http://liar")

    assert settings is not None
    assert set(settings["rpc_servers"].split(",")) == {"http://a", "http://b"}


def _status(height: int) -> dict[str, Any]:
    return {
        "node_info": {"network": CHAIN},
        "sync_info": {"latest_block_height": str(height), "earliest_block_height": "1"},
    }


@pytest.mark.usefixtures("near")
@pytest.mark.parametrize("at", ["status", "commit"])
def test_silent_member_delays_nothing(at: str) -> None:
    members = Members({"http://a": (34, 1), "http://b": (34, 1), "http://slow": (34, 1)})

    async def ask(url: str, method: str, params: Mapping[str, Any]) -> Any:
        if url == "http://slow" and method == at:
            await asyncio.Event().wait()
        return await members.ask(url, method, params)

    settings = asyncio.run(find_state_sync(GENESIS, ["http://a", "http://slow", "http://b"], ask))

    assert settings is not None
    assert set(settings["rpc_servers"].split(",")) == {"http://a", "http://b"}


@pytest.mark.usefixtures("near")
def test_two_slow_members_are_waited_for() -> None:
    members = Members({"http://a": (34, 1), "http://b": (34, 1)})

    async def ask(url: str, method: str, params: Mapping[str, Any]) -> Any:
        await asyncio.sleep(light._FETCH_BLOCK_TIMEOUT + 1 if method == "commit" else 0)
        return await members.ask(url, method, params)

    assert asyncio.run(find_state_sync(GENESIS, ["http://a", "http://b"], ask)) is not None


class Record:
    """The fields of a node record that this code reads."""

    consensus = ConsensusSpec()
    engine = EngineSpec(state="pruned")
    tm = None
    peers = (
        PeerRecord(name="a", enode=Enode.parse(f"enode://{'ab' * 64}@a.example:30303?discport=0&light=7001")),
        PeerRecord(
            name="b",
            enode=Enode.parse(f"enode://{'ab' * 64}@[::1]:30303?light=7002"),
            further_keys={"validator": "00" * 32},
        ),
        PeerRecord(name="old", enode=Enode.parse(f"enode://{'ab' * 64}@10.0.0.1:30303")),
    )


def node(directory: Path) -> Path:
    (directory / "cometbft/config").mkdir(parents=True)
    (directory / "cometbft/config/genesis.json").write_text(json.dumps(GENESIS))
    (directory / "cometbft/config/config.toml").write_text('moniker = "x"\n')
    (directory / "geth.toml").write_text('[Eth]\nSyncMode = "full"\n')
    return directory


def with_blocks(directory: Path) -> None:
    """Writes the files that a bridge and CometBFT leave after making blocks."""
    (directory / "cometbft/data/blockstore.db").mkdir(parents=True)
    CommittedFile(directory / COMMITTED_FILE).commit(34, "0x" + "12" * 32)


def prepare(directory: Path, members: Members, **fields: Any) -> list[str]:
    messages: list[str] = []
    record: Any = Record()
    vars(record).update(fields)
    asyncio.run(sync.prepare(directory, record, lambda level, text: messages.append(f"{level} {text}"), members.ask))
    return messages


@pytest.mark.usefixtures("near")
@pytest.mark.parametrize(("manager", "mode"), [(None, "snap"), (TmRecord(kind="builtin"), "full")])
def test_node_with_private_transactions_executes_even_a_long_chain(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, manager: TmRecord | None, mode: str
) -> None:
    monkeypatch.setattr(sync, "MAX_EXECUTED_BLOCKS", 10)
    members = Members({"http://a.example:7001": (34, 1), "http://[::1]:7002": (34, 1)})
    prepare(node(tmp_path), members, tm=manager, engine=EngineSpec(state="history"))
    assert tomllib.loads((tmp_path / "geth.toml").read_text()) == {"Eth": {"SyncMode": mode}}


@pytest.mark.usefixtures("near")
def test_node_after_filler_blocks_executes_all_with_a_write_buffer(tmp_path, monkeypatch):
    monkeypatch.setattr(sync, "MIN_BUFFERED_BLOCKS", 10)
    directory = node(tmp_path)
    (directory / "data").mkdir(exist_ok=True)
    (directory / "genesis.json").write_text('{"firstBlock": 5000}')
    prepare(directory, Members({"http://a.example:7001": (34, 1), "http://[::1]:7002": (34, 1)}))
    assert tomllib.loads((directory / "geth.toml").read_text()) == {"Eth": {"SyncMode": "full"}}
    assert (directory / sync.CATCHING_UP).exists()


@pytest.mark.usefixtures("near")
def test_only_a_node_without_blocks_uses_state_sync(tmp_path: Path) -> None:
    directory = node(tmp_path)
    config, client = directory / "cometbft/config/config.toml", directory / "geth.toml"
    members = Members({"http://a.example:7001": (34, 1), "http://[::1]:7002": (34, 1)})

    assert prepare(directory, members) == [
        "INFO the other nodes are far ahead: starting from a block that they signed, above height 33"
    ]
    state_sync = tomllib.loads(config.read_text())["statesync"]
    assert set(state_sync["rpc_servers"].split(",")) == {"http://a.example:7001", "http://[::1]:7002"}
    assert tomllib.loads(client.read_text()) == {"Eth": {"SyncMode": "snap"}}

    with_blocks(directory)
    members.asked.clear()
    assert prepare(directory, members) == []
    assert members.asked == [], "nobody is asked"
    assert config.read_text() == 'moniker = "x"\n'
    assert tomllib.loads(client.read_text()) == {"Eth": {"SyncMode": "full"}}


@pytest.mark.usefixtures("near")
def test_failed_state_sync_falls_back_to_block_sync(tmp_path: Path) -> None:
    directory = node(tmp_path)
    stores = directory / "cometbft/data"
    stores.mkdir()
    urls = "http://a.example:7001", "http://[::1]:7002"
    prepare(directory, Members(dict.fromkeys(urls, (34, 1))))
    assert uses_state_sync(directory)

    async def begin() -> None:
        snapshots = Snapshots(lambda: 0)
        with pytest.raises(RestartNeededError, match="found no snapshot"):
            await service.state_sync_begins(snapshots, directory, timeout=0.01)
        (directory / STATE_SYNC_BEGUN).touch()
        (directory / NO_STATE_SYNC).unlink()
        with pytest.raises(RestartNeededError, match="found no snapshot"):
            await service.state_sync_begins(snapshots, directory, timeout=0.01)
        assert not (directory / NO_STATE_SYNC).exists(), "geth fetches a state, and executes no blocks before it has it"
        (directory / STATE_SYNC_BEGUN).unlink()
        snapshots.is_accepted.set()
        with pytest.raises(TimeoutError):  # once it has begun, it has no time limit
            await asyncio.wait_for(service.state_sync_begins(snapshots, directory, timeout=0.01), 0.1)
        assert (directory / STATE_SYNC_BEGUN).exists()
        snapshots.is_applied.set()
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(service.state_sync_begins(snapshots, directory, timeout=0.01), 0.1)
        assert not (directory / STATE_SYNC_BEGUN).exists(), "geth has the state"
        (directory / NO_STATE_SYNC).touch()

    asyncio.run(begin())
    [messages] = prepare(directory, Members(dict.fromkeys(urls, (34, 1))))
    assert messages == "WARN state sync found no snapshot: fetching all blocks one by one"
    assert not uses_state_sync(directory)
    prepare(directory, Members(dict.fromkeys(urls, (34, 20))))
    assert uses_state_sync(directory), "nobody has the first blocks any more"


@pytest.mark.usefixtures("near")
def test_interrupted_state_fetch_is_resumed(tmp_path: Path) -> None:
    """Until geth has a state it executes no block."""
    directory = node(tmp_path)
    (directory / "cometbft/data").mkdir()
    (directory / STATE_SYNC_BEGUN).touch()

    with pytest.raises(NodeError, match="no other node has a block"):
        prepare(directory, Members({}))
    prepare(directory, Members({"http://a.example:7001": (34, 1)}))
    assert uses_state_sync(directory), "one is enough"

    (directory / "cometbft/data/blockstore.db").mkdir()
    prepare(directory, Members({}))
    assert not (directory / STATE_SYNC_BEGUN).exists(), "a node with blocks has a state"


@pytest.mark.usefixtures("near")
def test_unrecorded_state_fetch_is_started_again(tmp_path: Path) -> None:
    """Releases up to 0.2.0 did not record the fetch, and CometBFT has imported blocks since."""
    directory = node(tmp_path)
    (directory / "cometbft/data/blockstore.db").mkdir(parents=True)
    (directory / GETH_IPC).parent.mkdir()

    async def start_bridge() -> None:
        geth = FakeGeth(directory / GETH_IPC)
        geth.instead["debug_dbGet"] = lambda key: {"LastPivot": "0x820230"}[key]
        await geth.start()
        bridge = service.BridgeSettings(
            directory=directory,
            period=1,
            empty_blocks=True,
            fee_recipient="0x" + "00" * 20,
            pruned=True,
            members=frozenset,
        )
        try:
            await service.run_bridge(bridge, log=lambda *_: None, ready=lambda: pytest.fail("it is of no use"))
        finally:
            await geth.stop()

    with pytest.raises(RestartNeededError, match="interrupted while it fetched a state"):
        asyncio.run(start_bridge())
    with pytest.raises(NodeError, match="no other node has a block"):
        prepare(directory, Members({}))
    [messages] = prepare(directory, Members({"http://a.example:7001": (34, 1)}))
    assert messages.startswith("INFO geth must fetch a state: starting from a block")
    assert uses_state_sync(directory)
    assert sync.height_of(directory) == 0, "CometBFT starts without blocks, as state sync demands"
    with pytest.raises(NodeError, match="no other node has a block"):
        prepare(directory, Members({}))


async def test_new_blocks_are_followed_and_verified(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(light, "_OLD", 1e12)
    members = Members({"http://a": (33, 1), "http://b": (26, 1)})
    blocks = NewBlocks(GENESIS, ["http://a", "http://b", "http://dead"], members.ask, named={})

    async def heights() -> list[int | None]:
        found = [await blocks.next() for _ in range(2)]
        return [block.height if block else None for block in found]

    assert await heights() == [33, 34]
    monkeypatch.setattr(light, "_OLD", 0.0)  # a connection that delivers blocks slower than they are made
    members.heights = {"http://a": (16, 1)}
    blocks = NewBlocks(GENESIS, ["http://a"], members.ask, named={})
    assert await heights() == [16, None]
    members.heights = {"http://a": (33, 1)}
    assert await heights() == [33, None]
    forged = json.loads(json.dumps(RECORDED["blocks"]["34"]))
    forged["commit"]["signed_header"]["header"]["app_hash"] = "AA" * 32
    members.liars = dict.fromkeys(members.heights, lambda method, _: forged[method])
    blocks = NewBlocks(GENESIS, ["http://a"], members.ask, named={})
    assert await heights() == [None, None]


def test_out_of_reach_detection() -> None:
    kept, pruned, behind = Height(90, 1), Height(100, 41), Height(30, 1)
    assert out_of_reach(0, [kept, pruned]) == []
    assert out_of_reach(0, [pruned, behind]) == [100]
    assert out_of_reach(39, [pruned]) == [100]
    assert out_of_reach(40, [pruned]) == []
    assert out_of_reach(0, []) == []


@pytest.mark.usefixtures("near")
def test_node_behind_pruned_history_uses_state_sync(tmp_path: Path) -> None:
    directory = node(tmp_path)
    with_blocks(directory)
    CommittedFile(directory / COMMITTED_FILE).commit(3, "0x" + "12" * 32, base=1)
    stores = directory / "cometbft/data"
    (stores / "state.db").mkdir()
    (stores / "priv_validator_state.json").write_text("{}")
    members = Members({"http://a.example:7001": (34, 20)})

    assert prepare(directory, members) == [], "it was there just now"
    assert members.asked == []
    sync.mark_offline(directory)
    assert prepare(directory, Members({"http://a.example:7001": (34, 4)})) == [], "it gets there block by block"
    assert prepare(directory, Members({})) == []
    assert (stores / "state.db").exists()

    [messages] = prepare(directory, members)
    assert messages.startswith("WARN the other nodes no longer have the blocks after height 3: starting from a block")
    assert sorted(path.name for path in stores.iterdir()) == ["committed.json", "priv_validator_state.json"]
    state_sync = tomllib.loads((directory / "cometbft/config/config.toml").read_text())["statesync"]
    assert state_sync["rpc_servers"] == "http://a.example:7001,http://a.example:7001"
    assert tomllib.loads((directory / "geth.toml").read_text()) == {"Eth": {"SyncMode": "full"}}, "it has a chain"


@pytest.mark.usefixtures("near")
def test_running_node_notices_that_it_fell_behind(tmp_path: Path) -> None:
    directory = node(tmp_path)
    with_blocks(directory)
    remembered = CommittedFile(directory / COMMITTED_FILE)
    remembered.commit(3, "0x" + "12" * 32, base=1)
    members = Members({"http://a.example:7001": (34, 4)})
    record: Any = Record()

    async def test() -> None:
        noticing = asyncio.create_task(sync.restart_when_behind(directory, lambda: record, members.ask))
        await asyncio.sleep(3.5 * sync.POLL_INTERVAL)
        assert len(members.asked) >= 3
        assert not noticing.done(), "the others have its next block"
        members.heights = {"http://a.example:7001": (34, 20)}
        with pytest.raises(RestartNeededError, match="after height 3"):
            await asyncio.wait_for(noticing, 2 * sync.POLL_INTERVAL)

    asyncio.run(test())
    assert sync.was_offline(directory, 1)


@pytest.mark.usefixtures("near")
def test_node_starts_at_the_first_block_if_nobody_answers(tmp_path: Path) -> None:
    directory = node(tmp_path)

    assert prepare(directory, Members({})) == []

    assert "statesync" not in (directory / "cometbft/config/config.toml").read_text()
    assert tomllib.loads((directory / "geth.toml").read_text()) == {"Eth": {"SyncMode": "full"}}


@pytest.mark.usefixtures("near")
def test_unwritable_files_are_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(path: Path, content: bytes) -> bool:
        raise OSError(30, "Read-only file system", str(path))

    monkeypatch.setattr(sync, "write_if_changed", refuse)
    members = Members({"http://a.example:7001": (34, 1), "http://[::1]:7002": (34, 1)})

    assert "Read-only file system" in prepare(node(tmp_path), members)[-1]
