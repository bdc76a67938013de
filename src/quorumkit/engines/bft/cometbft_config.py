"""Renders CometBFT's configuration."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from quorumkit.engines.bft.genesis import MAX_BLOCK_SIZE, consensus_genesis
from quorumkit.engines.bft.keys import NODE_KEY, PEER, VALIDATOR_KEY, node_id
from quorumkit.engines.bft.paths import ABCI_SOCKET, CONFIG, GENESIS, RPC_SOCKET
from quorumkit.engines.bft.peers import PORT
from quorumkit.engines.geth_common.engine import MAX_HANDSHAKES, toml_lines, toml_tables
from quorumkit.util.addresses import Endpoint
from quorumkit.util.files import to_json

if TYPE_CHECKING:
    from quorumkit.model.network import Network, Node

_MAX_RATE = 104_857_600  # bytes per second and connection
_DEFAULT_FLUSH_PAUSE = 10  # milliseconds
_NODES_TO_SPARE_ONE = 4
_TIMEOUTS = {"timeout_prevote": "300ms", "timeout_precommit": "50ms"}
"""Every round without a block ends with the whole `timeout_precommit`. Votes that come later can still decide it."""
_TIMEOUT_DELTAS = {"timeout_prevote_delta": "500ms", "timeout_precommit_delta": "500ms", "timeout_propose_delta": "2s"}
"""Added to the timeouts after each round without a decision: on a busy machine, a large block may take many times as
long as on an idle one.
"""


def longest_timeout(period: float, round_number: int) -> float:
    """Returns the longest time for which a node waits for a proposal, in seconds. Its other timeouts are shorter."""
    return period + 1.5 + 2 * round_number


def propose_timeout(period: float, nodes: int) -> float:
    """Returns CometBFT's timeout for the first proposal of a height, in seconds. A proposer waits until its block is
    due, and the others must wait for that. Each turn of an absent validator takes the whole timeout, so it is short if
    the network is large enough to go on without one. The bridge extends it when needed (`bridge/patience.py`)."""
    return period + 0.4 if period >= 1 and nodes >= _NODES_TO_SPARE_ONE else longest_timeout(period, 0)


def consensus_files(network: Network, node: Node) -> dict[str, bytes]:
    """Returns CometBFT's configuration and genesis."""
    return {
        str(CONFIG): config_of(network, node),
        str(GENESIS): to_json(consensus_genesis(network)),
    }


def peer_address(node: Node) -> str:
    """Returns the address at which CometBFT dials a node: `ID@HOST:PORT`."""
    endpoint = Endpoint(node.endpoints.p2p.host, node.endpoints.ports[PORT])
    return f"{node_id(node.identity.further_keys[PEER])}@{endpoint}"


def gossip_pause(peers: int) -> int:
    """Returns the interval for checking what a peer needs, in milliseconds. CometBFT checks each peer separately, which
    used more processor time with 15 peers than everything else. So the interval grows with the number of peers, up to
    CometBFT's default."""
    return min(max(25, 6 * peers), 100)


def flush_pause(peers: int) -> int:
    """Returns the time for which messages to a peer are collected, in milliseconds. A node tells each peer of each
    vote, and CometBFT pads each write to a kilobyte. So its default suits only small networks."""
    return min(max(_DEFAULT_FLUSH_PAUSE, 5 * peers // 2), 50)


def listening_pause(validators: int, period: float) -> int:
    """Returns the time after each decision in which a node does not propose, in milliseconds. A proposer processes no
    messages until its block is due. With a single proposer, nodes that were behind therefore received one height every
    two periods, and never caught up. This does not delay blocks, as geth builds them in the second half of a period at
    the earliest."""
    return round(300 * period) if validators == 1 else 0


def config_of(network: Network, node: Node) -> bytes:
    """Returns `config.toml` (config/toml.go). Settings that are left out have CometBFT's defaults.

    Only peers can reach CometBFT over the network: its RPC is a unix socket in the node's directory, and incoming
    connections are accepted by the peer's key only (`filter_peers`, which asks the bridge).
    """
    peers = network.peers_of(node)
    period = network.spec.consensus.period
    verbosity = network.spec.engine.verbosity
    bind = Endpoint(node.endpoints.p2p_bind.host, node.endpoints.ports[PORT])
    root = {
        "proxy_app": f"unix://{ABCI_SOCKET}",
        "abci": "socket",
        "moniker": node.name,
        "filter_peers": True,
        "log_level": "info" if verbosity is not None and verbosity > 3 else "error",
        "log_format": "plain",
        # The defaults. A sealed node overrides them with variables, which CometBFT reads only for settings in the file.
        "node_key_file": f"config/{NODE_KEY.name}",
        "priv_validator_key_file": f"config/{VALIDATOR_KEY.name}",
    }
    tables: dict[str, dict[str, Any]] = {
        "rpc": {
            "laddr": f"unix://{RPC_SOCKET}",
            "unsafe": True,  # the node program makes it dial peers with new addresses
            "max_body_bytes": 2 * MAX_BLOCK_SIZE,
        },
        "p2p": {
            "laddr": f"tcp://{bind}",
            "pex": False,
            "addr_book_strict": False,
            "allow_duplicate_ip": True,
            "max_num_inbound_peers": MAX_HANDSHAKES,
            "persistent_peers": ",".join(map(peer_address, peers)),
            "unconditional_peer_ids": ",".join(node_id(peer.identity.further_keys[PEER]) for peer in peers),
            "persistent_peers_max_dial_period": "2s",
            "send_rate": _MAX_RATE,
            "recv_rate": _MAX_RATE,
            "max_packet_msg_payload_size": 65536,
        },
        "mempool": {"type": "flood", "size": 500, "max_txs_bytes": 8 * 2**20},
        "consensus": {
            "timeout_propose": f"{round(1000 * propose_timeout(period, len(peers) + 1))}ms",
            **_TIMEOUTS,
            **_TIMEOUT_DELTAS,
            "timeout_commit": f"{listening_pause(network.spec.nodes.validators, period)}ms",
            "create_empty_blocks": network.spec.consensus.empty_blocks,
            "peer_gossip_sleep_duration": f"{gossip_pause(len(peers))}ms",
            # 100 years. By default, CometBFT rejects blocks whose time is more than a minute ahead of its wall clock.
            # If all clocks had been ahead and were corrected, no block would be accepted until real time has caught up.
            # The bridge checks block times with more than the wall clock (`proposal.too_far_ahead`).
            "block_time_tolerance": "876000h",
        },
        "storage": {"discard_abci_responses": True},
        "tx_index": {"indexer": "null"},
    }
    if (pause := flush_pause(len(peers))) != _DEFAULT_FLUSH_PAUSE:
        tables["p2p"]["flush_throttle_timeout"] = f"{pause}ms"
    head = f"# {node.name} of {network.spec.name}: rendered from quorumkit.yaml; edit that instead.\n"
    return f"{head}{toml_lines(root)}\n{toml_tables(tables)}".encode()
