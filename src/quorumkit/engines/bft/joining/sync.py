"""Syncs a new node, or one whose next blocks its peers have dropped.

A node far behind the others uses CometBFT's state sync; otherwise it fetches block by block.

For state sync, CometBFT needs one block that it can trust. No single member is trusted: each member that answers must
show a header of that height with its validators' signatures, verified from the validators of the genesis block on, and
all members must show the same header.

With pruned state, members keep 10,000 blocks: three hours at one block per second. A node that was offline for longer
joins again: CometBFT starts from a recent block of the others, and geth, which keeps its chain, fetches the rest from
its peers. The record of the validator's last signature is kept, so that it signs nothing twice.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import random
import statistics
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from quorumkit.engines.base import CHAIN_LOST
from quorumkit.engines.bft.accounts.marker_links import stored_links
from quorumkit.engines.bft.bridge.execution import MIN_KEPT_BLOCKS
from quorumkit.engines.bft.bridge.state_sync import (
    NO_STATE_SYNC,
    STATE_NEEDED,
    STATE_SYNC_BEGUN,
    STATE_SYNC_TABLE,
)
from quorumkit.engines.bft.catch_up import CATCHING_UP, MIN_BUFFERED_BLOCKS, has_write_buffer
from quorumkit.engines.bft.cometbft import CometRpc
from quorumkit.engines.bft.committed import COMMITTED_FILE, COPIED_AT, CommittedFile, read_committed
from quorumkit.engines.bft.fork_time import has_amsterdam, read_fork_time
from quorumkit.engines.bft.keys import sign_as_peer, skips_up_to
from quorumkit.engines.bft.light.light_client import (
    Ask,
    Height,
    Member,
    PeerBlock,
    ask_by_http,
    fetch_verified_block,
    first_blocks,
    genesis_validators,
    heights_of,
    latest_blocks,
)
from quorumkit.engines.bft.paths import CONFIG, RPC_SOCKET
from quorumkit.engines.bft.peers import LIGHT_PORT, Powers, light_urls, named_members
from quorumkit.engines.bft.recovered_chain import (
    consensus_genesis_of,
    recovery_to_fetch,
    reopen_first_height,
    start_height,
)
from quorumkit.engines.bft.recovery.recovery_plans import (
    look_for_recoveries,
    shown_recoveries,
    skip_old_heights,
    watch_for_recoveries,
)
from quorumkit.engines.bft.recovery.signing_height import (
    ASK_INTERVAL,
    find_last_signed_height,
    last_signed,
    restart_when_height_is_known,
)
from quorumkit.engines.bft.versions.peer_versions import shown_versions
from quorumkit.engines.geth_common.engine import toml_lines
from quorumkit.errors import NodeError, QuorumkitError, RestartNeededError, RpcError
from quorumkit.model.genesis_state import FIRST_BLOCK_FIELD, own_or_shared
from quorumkit.model.rules import AMSTERDAM
from quorumkit.util.addresses import Endpoint
from quorumkit.util.files import (
    remove_tree,
    write_if_changed,
)
from quorumkit.util.reporting import LogFunction
from quorumkit.util.tasks import run_until_first_exit, until

if TYPE_CHECKING:
    from quorumkit.engines.process_spec import TaskContext
    from quorumkit.model.node_record import NodeRecord


MIN_STATE_SYNC_BLOCKS = 500
"""Minimum number of blocks that others must be ahead for state sync. Fewer blocks can be fetched one by one (about 70
per second) before state sync has started."""
TRUSTED_DISTANCE = 100
"""Distance of the trusted block from the others' head. It is older than their snapshots, so that later blocks are
verified forwards, and recent enough for all of them to have it."""
MAX_EXECUTED_BLOCKS = 20_000
"""Maximum number of blocks that a node executes to have the state of each. Under load, geth executed about a hundred
blocks per second, and a replaced validator should vote again soon."""
_TRUST_PERIOD = "876000h0m0s"
"""100 years. If the trusted block is older than this period, CometBFT rejects it (light/verifier.go), tries again
forever, and fetches no single blocks meanwhile. The period protects nodes that stored a trusted block long ago. Here
the block was verified just now, and the newest block can have any age in a network that creates blocks on demand or was
switched off."""
_DISCOVERY = "5s"  # the minimum that CometBFT accepts (config/config.go)
_MAX_SERVERS = 4
_STORES = ("cs.wal", "evidence.db", "state.db", "blockstore.db")
"""CometBFT's databases, without the record of its last signature. The database that shows whether CometBFT has blocks
is deleted last, so that an interrupted deletion is repeated."""


class TwoChains(QuorumkitError):
    """Members show different blocks of the same height, both signed by enough of their validators."""


def trusted_height(heights: Mapping[str, Height]) -> int | None:
    """Returns the height of the block to trust, given the members' heights; None if they are not far ahead, or fewer
    than the two members that state sync needs have answered. Uses the median height, so that a few false answers have
    no effect."""
    if len(heights) < 2:
        return None
    head = statistics.median_low(height.latest for height in heights.values())
    return head - TRUSTED_DISTANCE if head >= MIN_STATE_SYNC_BLOCKS else None


def out_of_reach(height: int, heights: Iterable[Height]) -> list[int]:
    """Returns the heights of the members that a node at `height` cannot reach block by block, because no member has the
    next block, or the blocks that lead there."""
    members = list(heights)
    while next_heights := [each.latest for each in members if each.earliest <= height + 1 and each.latest > height]:
        height = max(next_heights)
    return [each.latest for each in members if each.latest > height]


def state_sync_settings(shown: Sequence[PeerBlock], *, minimum: int = 2) -> dict[str, Any] | None:
    """Returns CometBFT's `[statesync]` settings (config/config.go); None if fewer than `minimum` members showed a
    verified block.

    Raises:
        TwoChains: the members showed different blocks.
    """
    if len({each.block.hash for each in shown}) > 1:
        first = shown[0]
        other = next(each for each in shown if each.block.hash != first.block.hash)
        raise TwoChains(
            f"{first.url} and {other.url} show different blocks of height {first.block.height}, "
            "both signed by their validators",
            hint="more than a third of the validators signed twice, or somebody has keys of removed validators: "
            "find out which chain belongs to the network",
        )
    if len(shown) < minimum:
        return None
    block = shown[0].block
    servers = [each.url for each in shown[:_MAX_SERVERS]]
    return {
        "enable": True,
        "rpc_servers": ",".join(servers * 2 if len(servers) == 1 else servers),  # CometBFT requires at least two
        "trust_height": block.height,
        "trust_hash": block.hash.hex().upper(),
        "trust_period": _TRUST_PERIOD,
        "discovery_time": _DISCOVERY,
    }


def with_state_sync(config: bytes, settings: Mapping[str, Any] | None) -> bytes:
    """Returns `config.toml` with `settings` as its last table `[statesync]`, which replaces an earlier one; without
    that table if `settings` is None."""
    config = config.partition(STATE_SYNC_TABLE)[0]
    if settings is None:
        return config
    return config + STATE_SYNC_TABLE + toml_lines(settings).encode()


async def find_state_sync(
    genesis: Mapping[str, Any],
    urls: Sequence[str],
    ask: Ask,
    *,
    named: Powers | None = None,
    height: int = 0,
    only_if_needed: bool = False,
    is_needed: bool = False,
) -> dict[str, Any] | None:
    """Returns the `state_sync_settings` for a node that has blocks up to `height`, based on what the members at `urls`
    show; None if the node should fetch block by block. `genesis` is CometBFT's genesis.json. A member that does not
    answer, or only slowly, delays this by a few seconds at most.

    If there is no other way to sync, a single member is enough, as its block is signed.

    `named` are the members in the node's own files, all counted as validators. They are needed if the current
    validators cannot be verified from the genesis validators, because those are gone and no member has the blocks in
    between. With `only_if_needed`, the node fetches block by block as long as a member has the blocks; with
    `is_needed`, it cannot.
    """
    heights = await heights_of(genesis["chain_id"], urls, ask)
    trusted_heights: list[tuple[int, int]] = []
    if unreachable := out_of_reach(height, heights.values()):
        trusted_heights.append((statistics.median_low(unreachable) - TRUSTED_DISTANCE, 1))
    if is_needed and heights:
        trusted_heights.append((statistics.median_low(each.latest for each in heights.values()) - TRUSTED_DISTANCE, 1))
    elif height == 0 and not only_if_needed and (trusted_by_distance := trusted_height(heights)) is not None:
        trusted_heights.append((trusted_by_distance, 2))
    roots = [genesis_validators(genesis), *([named] if named else [])]
    for trusted, minimum in trusted_heights:
        candidates = [url for url, has in heights.items() if has.earliest <= trusted < has.latest]
        # Distributes the requests of joining nodes over the members.
        random.shuffle(candidates)
        members = [Member(url, genesis["chain_id"], ask) for url in candidates]
        shown = await first_blocks(
            [fetch_verified_block(member, roots, heights[member.url].earliest, trusted) for member in members], minimum
        )
        if settings := state_sync_settings(shown, minimum=minimum):
            return settings
    return None


async def state_sync_of(directory: Path, record: NodeRecord, ask: Ask, *, height: int) -> dict[str, Any] | None:
    """Returns the result of `find_state_sync` for the node in that directory."""
    genesis = consensus_genesis_of(directory)
    return await find_state_sync(
        genesis,
        light_urls(record),
        ask,
        named=named_members(record),
        height=height or start_height(directory),
        only_if_needed=(directory / NO_STATE_SYNC).exists(),
        is_needed=needs_state(directory, height),
    )


def needs_state(directory: Path, height: int) -> bool:
    """Returns whether geth executes no blocks before it has fetched a state."""
    return (directory / STATE_NEEDED).exists() or (height == 0 and (directory / STATE_SYNC_BEGUN).exists())


async def prepare(directory: Path, record: NodeRecord, log: LogFunction, ask: Ask = ask_by_http) -> None:
    """Configures how CometBFT and geth sync, before the node's processes start. geth fetches a state only if its
    configuration says so; it then switches back to executing all blocks, and the configuration is reset at the next
    start. A node with blocks must not use this setting: after a crash that loses blocks, geth would accept no payload
    until it has fetched a state.

    Raises:
        TwoChains: see there.
        NodeError: the node needs the others to continue, and none of them answers.
    """
    settings, height = None, height_of(directory)
    if height:  # geth has fetched that state; earlier releases kept the file
        (directory / STATE_SYNC_BEGUN).unlink(missing_ok=True)
        (directory / COPIED_AT).unlink(missing_ok=True)
    is_needed = needs_state(directory, height)
    if height == 0 or is_needed or was_offline(directory, record.consensus.period):
        settings = await state_sync_of(directory, record, ask, height=height)
    if settings is not None:
        trusted = f"starting from a block that they signed, above height {settings['trust_height']}"
        if is_needed:
            log("INFO", f"geth must fetch a state: {trusted}")
        elif height:
            log("WARN", f"the other nodes no longer have the blocks after height {height}: {trusted}")
        else:
            log("INFO", f"the other nodes are far ahead: {trusted}")
        if height:
            await asyncio.to_thread(forget_blocks, directory)
        if (directory / STATE_NEEDED).exists():
            (directory / STATE_NEEDED).replace(directory / STATE_SYNC_BEGUN)
    elif is_needed:
        raise NodeError(
            "the node was fetching the state of a recent block, and no other node has a block to continue with",
            hint="start the other nodes",
        )
    elif height == 0 and (directory / NO_STATE_SYNC).exists():
        log("WARN", "state sync found no snapshot: fetching all blocks one by one")
    trusted_at = settings["trust_height"] if settings else 0
    has_blocks = copy.height if (copy := read_committed(directory / COPIED_AT)) else height or start_height(directory)
    snap = trusted_at > 0 and has_blocks == 0 and not executes_all(record, trusted_at) and _can_snap(directory)
    _set_write_buffer(directory, record, 0 if snap else trusted_at - has_blocks)
    if snap and record.engine.state == "history":
        log("WARN", f"there are too many blocks to execute: the states before block {trusted_at} will be missing")
    config, client = directory / CONFIG, directory / "geth.toml"
    try:
        write_if_changed(config, with_state_sync(config.read_bytes(), settings))
        write_if_changed(client, with_sync_mode(client.read_bytes(), snap=snap))
    except OSError as error:
        log("WARN", f"{error.filename}: {error.strerror}: fetching all blocks one by one")


def _set_write_buffer(directory: Path, record: NodeRecord, blocks: int) -> None:
    """Decides whether geth starts with a write buffer (see `catch_up`), given the number of blocks to execute."""
    if blocks >= MIN_BUFFERED_BLOCKS and record.engine.state != "archive":
        (directory / CATCHING_UP).touch()
    else:
        (directory / CATCHING_UP).unlink(missing_ok=True)


async def restart_without_buffer(directory: Path) -> None:
    """Waits until geth no longer needs its write buffer, and CometBFT has a height, without which a restart would begin
    state sync again.

    Raises:
        RestartNeededError: always, at the end.
    """
    await until(lambda: asyncio.sleep(0, height_of(directory) > 0))
    raise RestartNeededError("geth has caught up, and writes its state with each block from now on")


def executes_all(record: NodeRecord, height: int) -> bool:
    """Returns whether geth executes all blocks of a chain with that height, and so has the state of each, rather than
    fetching a recent state from its peers. Private transactions run on the public state of their blocks, at a party
    that lost its private state, and on the chain of any node in a backup."""
    state = record.engine.state
    return record.tm is not None or state == "archive" or (state == "history" and height <= MAX_EXECUTED_BLOCKS)


def _can_snap(directory: Path) -> bool:
    """Returns False after filler blocks: a geth that has blocks with their state refuses snap sync."""
    genesis = own_or_shared(directory, "genesis.json")
    return not genesis.exists() or FIRST_BLOCK_FIELD not in json.loads(genesis.read_bytes())


def with_sync_mode(config: bytes, *, snap: bool) -> bytes:
    """Returns `geth.toml` with the sync mode changed."""
    modes = (b'SyncMode = "full"', b'SyncMode = "snap"')
    return config.replace(modes[not snap], modes[snap])


def height_of(directory: Path) -> int:
    """Returns the last height for which the node has the decision; 0 if it has no block yet."""
    remembered = CommittedFile(directory / COMMITTED_FILE)
    if remembered.is_empty:
        return 0
    return remembered.last.height if remembered.last else 1


def was_offline(directory: Path, period: float) -> bool:
    """Returns whether the others may have dropped blocks that the node needs, judged by the time of its last block."""
    try:
        since = (directory / COMMITTED_FILE).stat().st_mtime
    except FileNotFoundError:
        return False
    return time.time() - since > MIN_KEPT_BLOCKS * max(period, 1)


def mark_offline(directory: Path) -> None:
    """Makes the next start ask the other nodes, even if the last block is recent: it may come from a backup, or from a
    node that was behind too."""
    os.utime(directory / COMMITTED_FILE, (0, 0))


def forget_blocks(directory: Path, stores: Sequence[str] = _STORES) -> None:
    """Deletes CometBFT's databases, so that it starts with no blocks.

    Raises:
        OSError: a database cannot be deleted.
    """
    for name in stores:
        remove_tree((directory / COMMITTED_FILE).parent / name)


async def leave_old_consensus(directory: Path, record: NodeRecord) -> None:
    """Deletes CometBFT's databases if they are from before a recovery that geth has. Keeps a node that was restored
    from a backup from continuing a chain that the others have left by a recovery.

    Raises:
        NodeError: the restored node lacks a recovery.
        RestartNeededError: see `look_for_recoveries`.
    """
    start, last = start_height(directory), read_committed(directory / COMMITTED_FILE)
    skip_old_heights(directory)
    if last is not None and last.height < start:
        await asyncio.to_thread(forget_blocks, directory)
    elif start and last is not None and last.height == start and (last_signed(directory) or 0) <= start + 1:
        # CometBFT cannot start if it was killed while it stored the first block of a chain that begins above height 1
        # (consensus/replay.go). Its log stays, which has the node's own votes.
        await asyncio.to_thread(forget_blocks, directory, _STORES[1:])
        await asyncio.to_thread(reopen_first_height, directory)
    is_restored = skips_up_to(directory) > 0
    if is_restored and (advice := await look_for_recoveries(directory, record)):
        raise NodeError(f"the node was restored from a backup, and {advice}")


async def serve(context: TaskContext) -> None:
    """Decides how the node syncs, and then serves joining nodes until it is cancelled.

    Raises:
        RestartNeededError: the node must be restarted to continue.
        QuorumkitError: members show two chains, or too few report their height (`find_last_signed_height`); no node has
            the blocks that this node lost (`find_blocks`); or the port is not available.
    """
    from quorumkit.engines.bft.light.light_server import LightServer  # commands load this module, and need no aiohttp

    record = context.record()
    await leave_old_consensus(context.directory, record)
    may_vote = True
    if recovery_to_fetch(context.directory) is None:  # otherwise only geth starts, and the node restarts afterwards
        may_vote = await find_last_signed_height(context.directory, record, context.log)
        await find_blocks(context.directory, record, context.log)
        await prepare(context.directory, record, context.log)
    bind = Endpoint(record.endpoints.p2p_bind.host, record.endpoints.ports[LIGHT_PORT])
    server = LightServer(
        context.directory / RPC_SOCKET,
        skips_up_to=partial(skips_up_to, context.directory),
        sign=partial(sign_as_peer, context.directory),
        recoveries=partial(shown_recoveries, context.directory),
        versions=lambda: shown_versions(context.directory, context.record()),
        marker_accounts=partial(stored_links, context.directory),
        forks=lambda: {AMSTERDAM: read_fork_time(context.directory)} if has_amsterdam(record.engine.version) else {},
    )
    restarts = [] if may_vote else [restart_when_height_is_known(context.directory, context.record, context.log)]
    if has_write_buffer(context.directory):
        restarts.append(restart_without_buffer(context.directory))
    await run_until_first_exit(
        server.serve(bind, ready=context.ready),
        watch_for_recoveries(context, partial(height_of, context.directory)),
        restart_when_behind(context.directory, context.record),
        *restarts,
    )


# Restarts a node that is behind the others and can only catch up after a restart.
#
# CometBFT fetches blocks only after a start, until it has caught up. Then it takes part in consensus, where peers send
# it missing heights one by one: a few per second, not about seventy. So a node that was disconnected for an hour is
# restarted. A node is also restarted if it gets no more blocks because no peer has its next block: at the start it
# joins again (`prepare`).


MAX_BLOCKS_BEHIND = 100
"""Number of missing heights from which a restart and fetching is faster than waiting for consensus."""

POLL_INTERVAL = 30.0
"""Interval for comparing heights with other nodes, in seconds."""


async def restart_when_behind(directory: Path, record: Callable[[], NodeRecord], ask: Ask = ask_by_http) -> None:
    """Watches a running node. Returns only by raising an error, if the node must be restarted.

    Raises:
        RestartNeededError: the node must be restarted.
    """
    comet, before = CometRpc(directory / RPC_SOCKET), 0
    while True:
        await asyncio.sleep(POLL_INTERVAL)
        height = height_of(directory)
        if height and height == before:
            if await state_sync_of(directory, record(), ask, height=height):
                mark_offline(directory)
                raise RestartNeededError(f"the other nodes no longer have the blocks after height {height}")
        elif before:
            with contextlib.suppress(RpcError):  # CometBFT is starting or stopping
                if (behind := await _behind(comet, record(), ask)) > MAX_BLOCKS_BEHIND:
                    raise RestartNeededError(f"the node is {behind} blocks behind: restarting it to fetch them")
        before = height


async def _behind(comet: CometRpc, record: NodeRecord, ask: Ask) -> int:
    """Returns how many heights the median of the other nodes is ahead; 0 while the node fetches blocks. Asks nobody if
    the node's last block is recent."""
    status = await comet.status()
    if status.fetches or status.age < MAX_BLOCKS_BEHIND * max(record.consensus.period, 1) / 2:
        return 0
    heights = await heights_of(status.chain_id, light_urls(record), ask)
    return statistics.median_low(each.latest for each in heights.values()) - status.height if heights else 0


# Decides from where a node gets its blocks after its geth lost the chain.
#
# CometBFT stores the decided blocks: all of them, or the last 10,000. If it has all blocks, it can send them to geth
# again without other nodes. Otherwise, or if that would be much slower, the node joins again by state sync, for which
# CometBFT's databases are deleted. So the other nodes must first show that they have the same blocks: if geth lost the
# chain on all nodes at the same time, these databases are the only copy left.


_TIMEOUT = 30.0  # seconds; less than the time limit for this task to become ready (`processes`)
_MIN_STATE_SYNC_MEMBERS = 2
"""Number of members that state sync needs."""


async def find_blocks(
    directory: Path, record: NodeRecord, log: LogFunction, ask: Ask = ask_by_http, *, timeout: float = _TIMEOUT
) -> None:
    """Keeps CometBFT's databases if geth can get its blocks from them. Otherwise deletes them, after another node has
    shown that it has the same blocks. Call it before the node's processes start.

    Raises:
        NodeError: CometBFT does not have the first blocks, and no other node showed within `timeout` seconds that it
            has the chain. Nothing was deleted.
    """
    lost = directory / CHAIN_LOST
    remembered = CommittedFile(directory / COMMITTED_FILE)
    last = remembered.last
    if not lost.exists():
        return
    if remembered.is_empty:
        # Without this check, nodes that all lost everything would start a chain in which their validators may not vote.
        if last_signed(directory):
            missing = "CometBFT has no blocks"
            await _wait_for_other_node(1, missing, directory, record, ask, timeout)
    elif last is not None:
        if remembered.is_whole:
            is_slow = last.height >= MIN_STATE_SYNC_BLOCKS and record.engine.state == "pruned"
            joins_again = (
                is_slow and await _count_nodes_with(last.height, directory, record, ask) >= _MIN_STATE_SYNC_MEMBERS
            )
        else:
            missing = f"CometBFT has only the blocks from height {last.base} on"
            await _wait_for_other_node(last.height, missing, directory, record, ask, timeout)
            joins_again = True
        if joins_again:
            log("WARN", "geth lost its chain, and other nodes have it: joining the network again")
            await asyncio.to_thread(forget_blocks, directory)
        else:
            log("WARN", f"geth lost its chain: sending it the blocks up to height {last.height} from CometBFT's store")
    lost.unlink(missing_ok=True)


async def _wait_for_other_node(
    height: int, missing: str, directory: Path, record: NodeRecord, ask: Ask, timeout: float
) -> None:
    """Waits until another node shows that it has the chain."""
    try:
        async with asyncio.timeout(timeout):
            while not await _count_nodes_with(height, directory, record, ask):  # noqa: ASYNC110
                await asyncio.sleep(ASK_INTERVAL)
    except TimeoutError:
        raise NodeError(
            f"geth lost its chain, {missing}, and no other node has shown that it has the chain",
            hint="start the other nodes; if they lost their chains too, restore a backup (quorumkit restore FILE DIR)",
        ) from None


async def _count_nodes_with(height: int, directory: Path, record: NodeRecord, ask: Ask) -> int:
    """Returns how many other nodes show a signed block from which this node can continue. A CometBFT answers only once
    its geth has all blocks.

    That may be the block before this node's last one: at least a third of the validators keep that last block until it
    is decided there too.
    """
    genesis = consensus_genesis_of(directory)
    shown = await latest_blocks(genesis, light_urls(record), ask, named=named_members(record))
    return sum(block.height >= height - 1 for block in shown.values())
