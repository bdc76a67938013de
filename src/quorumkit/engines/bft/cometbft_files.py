"""CometBFT's files: configuration, keys, genesis and last committed block.

Formats: CometBFT's p2p/key.go (node_key.json) and privval/file.go (priv_validator_key.json, priv_validator_state.json).
"""

from __future__ import annotations

import base64
import contextlib
import hashlib
import json
from collections.abc import Mapping
from dataclasses import dataclass, replace
from functools import cache
from importlib.resources import files
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from quorumkit.engines.bft.validators.validator_contract import (
    ADDRESS,
    CONSENSUS_POWER,
    Validator,
    artifact,
    genesis_account,
)
from quorumkit.engines.geth_common.engine import FORKS, MAX_HANDSHAKES, GethEngine, alloc_of, toml_lines, toml_tables
from quorumkit.errors import CorruptFileError, QuorumkitError
from quorumkit.model.engine import BuiltInContract
from quorumkit.model.key_files import read_key, sealed_public_half
from quorumkit.model.node_keys import NewKeys
from quorumkit.model.rules import AMSTERDAM
from quorumkit.util.addresses import Endpoint
from quorumkit.util.files import SECRET_MODE, remove_leftovers, to_json, write_atomic

if TYPE_CHECKING:
    from nacl.signing import SigningKey

    from quorumkit.model.engine import GenesisContent
    from quorumkit.model.network import Network, Node
    from quorumkit.model.node_record import NodeRecord, PeerRecord


VALIDATOR = "validator"
"""Name of the key that signs votes and proposals."""
PEER = "bft"
"""Name of the key that identifies the node to CometBFT's peers."""

NODE_KEY = Path("cometbft/config/node_key.json")
VALIDATOR_KEY = Path("cometbft/config/priv_validator_key.json")
SIGNED = Path("cometbft/data/priv_validator_state.json")
"""Record of the validator's last signature. Created with the key; afterwards only CometBFT writes it. If it is lost,
the node asks the others from which height it may vote (see `sync`)."""

LAST_HEIGHT = (1 << 63) - 1
"""Maximum height. A validator that has signed up to this height signs nothing any more."""
_LAST_ROUND = (1 << 31) - 1
_PRECOMMIT = 3
"""The last signature of a round."""

_RESTORE = "restore it from a backup; Quorumkit never replaces the keys of an existing node"
_FILES = {PEER: NODE_KEY, VALIDATOR: VALIDATOR_KEY}


def address_of(key: bytes) -> bytes:
    """Returns the 20-byte address of an ed25519 public key in CometBFT (crypto/ed25519, `Address`; p2p/key.go)."""
    return hashlib.sha256(key).digest()[:20]


def node_id(key: str) -> str:
    """Returns CometBFT's id of the peer with that public key (in hex)."""
    return address_of(bytes.fromhex(key)).hex()


def validator_address(key: str) -> str:
    """Returns CometBFT's address of the validator with that public key (in hex): the same as for a peer, in upper
    case."""
    return node_id(key).upper()


def named_validator(key: str) -> dict[str, Any]:
    """Returns the entry for the validator with that public key (in hex) in CometBFT's files."""
    public = base64.b64encode(bytes.fromhex(key)).decode()
    return {"address": validator_address(key), "pub_key": {"type": "tendermint/PubKeyEd25519", "value": public}}


def signing_state(height: int) -> bytes:
    """Returns the content of `SIGNED` for a validator that may sign above that height (privval/file.go, CheckHRS)."""
    return to_json(
        {"height": str(height), "round": _LAST_ROUND, "step": _PRECOMMIT}
        if height
        else {"height": "0", "round": 0, "step": 0}
    )


def skips_up_to(directory: Path) -> int:
    """Returns the height up to which the node's validator was told not to sign (`signing_state`); 0 if it has signed
    since, or the record cannot be read."""
    try:
        signed = json.loads((directory / SIGNED).read_bytes())
        return int(signed["height"]) if signed["round"] == _LAST_ROUND else 0
    except (OSError, ValueError, KeyError, TypeError):
        return 0


def has_signed(directory: Path, block: bytes) -> bool:
    """Returns whether the last vote of the node's validator was for the block with that hash."""
    try:
        signed = str(json.loads((directory / SIGNED).read_bytes()).get("signbytes", ""))
    except (OSError, ValueError, AttributeError):
        return False
    return bool(block) and block.hex() in signed.lower()


class ConsensusKeys:
    """Generates and reads CometBFT's keys. See `ExtraKeys`."""

    names: tuple[str, ...] = (PEER, VALIDATOR)

    def make(self) -> NewKeys:
        from nacl.signing import SigningKey

        peer, validator = SigningKey.generate(), SigningKey.generate()
        public = bytes(validator.verify_key)
        files: dict[Path, Any] = {
            SIGNED: json.loads(signing_state(0)),
            NODE_KEY: {"priv_key": _private(bytes(peer), bytes(peer.verify_key))},
            VALIDATOR_KEY: {
                **named_validator(public.hex()),
                "priv_key": _private(bytes(validator), public),
            },
        }
        return NewKeys(
            files={path: to_json(content) for path, content in files.items()},
            public={PEER: bytes(peer.verify_key).hex(), VALIDATOR: public.hex()},
        )

    def read(self, directory: Path) -> dict[str, str]:
        return {name: _public_half(directory / path) for name, path in _FILES.items()}

    def prove(self, directory: Path, message: bytes) -> dict[str, str]:
        return {name: _signing_key(directory / path).sign(message).signature.hex() for name, path in _FILES.items()}

    def is_proven(self, key: str, message: bytes, proof: str) -> bool:
        from nacl.exceptions import CryptoError
        from nacl.signing import VerifyKey

        try:
            VerifyKey(bytes.fromhex(key)).verify(message, bytes.fromhex(proof))
        except (CryptoError, ValueError):
            return False
        return True


def sign_as_peer(directory: Path, message: bytes) -> str:
    """Returns a signature in hex by the key `PEER`. Raises CorruptFileError."""
    return _signing_key(directory / NODE_KEY).sign(message).signature.hex()


def _private(seed: bytes, public: bytes) -> dict[str, str]:
    return {"type": "tendermint/PrivKeyEd25519", "value": base64.b64encode(seed + public).decode()}


def _public_half(path: Path) -> str:
    """Returns the public key that belongs to the private key in a file."""
    return sealed_public_half(path) or bytes(_signing_key(path).verify_key).hex()


def _signing_key(path: Path) -> SigningKey:
    from nacl.signing import SigningKey

    try:
        written: Mapping[str, Any] = json.loads(read_key(path))
        whole = base64.b64decode(written["priv_key"]["value"], validate=True)
        key = SigningKey(whole[:32])
        if whole[32:] != bytes(key.verify_key):
            raise ValueError("the public key does not match the private key")
    except FileNotFoundError:
        raise CorruptFileError(f"{path}: the key is missing", hint=_RESTORE) from None
    except (ValueError, KeyError, TypeError, IndexError):
        raise CorruptFileError(f"{path}: not a CometBFT key", hint=_RESTORE) from None
    return key


KEYS = ConsensusKeys()


# The last committed block, in a small file in CometBFT's data directory.
#
# The file is in that directory so that it is deleted or restored together with CometBFT's databases. At each start,
# before CometBFT answers, it tells which height CometBFT has at least. geth may be behind that height (it lost its last
# blocks), or ahead of it (CometBFT's databases are an older copy).


EARLIER_BLOCKS: Final = Path("cometbft/data/earlier-blocks")
"""See `bridge/earlier_blocks.py`."""
COMMITTED_FILE: Final = Path("cometbft/data/committed.json")
"""Path below the node's directory."""
COPIED_AT: Final = Path("data/geth/chaindata/copied-at.json")
"""The `COMMITTED_FILE` of the node whose chain was copied, as it was then. It exists until this node has joined."""

_STORE = "blockstore.db"


@dataclass(frozen=True)
class Committed:
    """A block that the validators decided."""

    height: int
    """Consensus height at which the block was decided."""
    hash: str
    base: int = 1
    """CometBFT may have deleted blocks below this height."""


class CommittedFile:
    """File with the last committed block. It is written before geth's head changes, so geth is never ahead of it,
    unless the user restored an older file."""

    def __init__(self, path: Path) -> None:
        self._path = path
        if path.parent.is_dir():
            remove_leftovers(path.parent)
        self.last = read_committed(path)
        """None if nothing was committed yet, or the file was lost."""

    @property
    def is_first(self) -> bool:
        """Whether CometBFT has no database yet, and so starts from the genesis or a snapshot, whatever geth has. The
        file then describes a deleted database."""
        return not (self._path.parent / _STORE).exists()

    @property
    def is_empty(self) -> bool:
        """Whether CometBFT has no blocks, as far as known. It may have been killed before its first block, and then
        starts again. If only this file was lost, CometBFT counts as having blocks."""
        return self.is_first or (self.last is not None and self.last.height < self.last.base)

    @property
    def is_whole(self) -> bool:
        """Whether CometBFT has all blocks from the first one on, so that it can send them to geth again."""
        return not self.is_empty and self.last is not None and self.last.base == 1

    def commit(self, height: int, block_hash: str, *, base: int | None = None) -> None:
        """Records a committed block. Does not sync the disk, as that would take longer than everything else. After a
        power failure, the file may be older than CometBFT's database, and CometBFT then replays a few more blocks.

        Raises:
            QuorumkitError: the file cannot be written.
        """
        if base is None:
            base = self.last.base if self.last else 1
        self._write(Committed(height, block_hash, base))

    def drop_below(self, height: int) -> None:
        """Records that CometBFT may delete blocks below that height. Call it before telling CometBFT."""
        if self.last is not None and height > self.last.base:
            self._write(replace(self.last, base=height))

    def _write(self, committed: Committed) -> None:
        value = {"height": committed.height, "hash": committed.hash, "base": committed.base}
        try:
            self._path.parent.mkdir(parents=True, exist_ok=True)
            write_atomic(self._path, json.dumps(value).encode() + b"\n", mode=SECRET_MODE, durable=False)
        except OSError as error:
            raise QuorumkitError(
                f"{self._path}: {error.strerror or error}: cannot record the committed block"
            ) from None
        self.last = committed


def read_committed(path: Path) -> Committed | None:
    """Reads the file. Returns None if it cannot be read, as the node can work without it."""
    with contextlib.suppress(OSError, ValueError, KeyError, TypeError):
        value: dict[str, Any] = json.loads(path.read_bytes())
        height, block_hash, base = value["height"], value["hash"], value.get("base", 1)
        if isinstance(height, int) and isinstance(base, int) and len(bytes.fromhex(block_hash[2:])) == 32:
            return Committed(height, block_hash, base)
    return None


# Members of a network, as CometBFT identifies them. Pure.


def endpoint_of(peer: PeerRecord, port: str) -> Endpoint | None:
    """Returns the endpoint of a peer's named port, on the host in its enode URL; None if the enode URL does not have
    that port."""
    number = peer.enode.fields.get(port, "")
    return Endpoint(peer.enode.endpoint.host, int(number)) if number.isdecimal() else None


def peers_of(record: NodeRecord) -> dict[str, Endpoint]:
    """Returns the endpoints of the node's CometBFT peers, by id. Leaves out peers whose port or key is not in the
    record."""
    endpoints = {}
    for peer in record.peers:
        endpoint, key = endpoint_of(peer, PORT), peer.further_keys.get(PEER)
        if key is not None and endpoint is not None:
            endpoints[node_id(key)] = endpoint
    return endpoints


def peer_names_of(record: NodeRecord) -> dict[str, str]:
    """Returns the names of the node's peers, by id."""
    return {node_id(peer.further_keys[PEER]): peer.name for peer in record.peers if PEER in peer.further_keys}


def names_of(record: NodeRecord) -> Mapping[str, str]:
    """Returns the names of the node and its peers, by validator address."""
    keys = {peer.name: peer.further_keys for peer in record.peers} | {record.name: record.identity.further_keys}
    return {validator_address(own[VALIDATOR]): name for name, own in keys.items() if VALIDATOR in own}


def light_urls(record: NodeRecord) -> list[str]:
    """Returns the URLs at which the node's peers serve signed headers. Leaves out peers whose port is not in the
    record."""
    return [f"http://{endpoint}" for peer in record.peers if (endpoint := endpoint_of(peer, LIGHT_PORT)) is not None]


def keys_by_url(record: NodeRecord, name: str) -> dict[str, str]:
    """Returns the keys with that name (in hex) of the peers in `light_urls`, by URL."""
    return {
        f"http://{endpoint}": peer.further_keys[name]
        for peer in record.peers
        if name in peer.further_keys and (endpoint := endpoint_of(peer, LIGHT_PORT)) is not None
    }


def named_members(record: NodeRecord) -> Powers:
    """Returns the members in the node's own files, all as validators; see `sync.find_state_sync`."""
    keys = (peer.further_keys.get(VALIDATOR) for peer in record.peers)
    return {bytes.fromhex(key): CONSENSUS_POWER for key in keys if key is not None}


# CometBFT's files without secrets. Pure.


PORT = "bft"
"""Name of the port for CometBFT's peers."""
LIGHT_PORT = "light"
"""Name of the port that serves joining nodes."""

_MAX_RATE = 104_857_600  # bytes per second and connection
_DEFAULT_FLUSH_PAUSE = 10  # milliseconds
_TIMEOUTS = {"timeout_prevote": "300ms", "timeout_precommit": "300ms"}
_TIMEOUT_DELTAS = {"timeout_prevote_delta": "500ms", "timeout_precommit_delta": "500ms", "timeout_propose_delta": "1s"}
"""Added to the timeouts after each round without a decision: on a busy machine, a large block may take many times as
long as on an idle one.
"""


def longest_timeout(period: float, round_number: int) -> float:
    """Returns the time for which CometBFT waits for a proposal, in seconds. Its other timeouts are shorter."""
    return period + 1.5 + round_number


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
            # A proposer waits until a block is due. The others must wait for that, and for the time to build it.
            "timeout_propose": f"{round(1000 * longest_timeout(period, 0))}ms",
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


# Genesis files: geth's, with all rules up to Osaka or Amsterdam, and CometBFT's, with the validators. Pure.


_BLOBS = {"target": 3, "max": 6, "baseFeeUpdateFraction": 3338477}
"""Cancun's values (EIP-4844). geth requires a schedule, although blocks contain no blobs."""

MAX_BLOCK_SIZE = 20 * 2**20
"""Maximum size of a CometBFT block, in bytes. It contains one geth block of at most 10 MiB (EIP-7934), encoded as a
proposal."""

RETAINED = 10_000
"""Minimum number of blocks that CometBFT keeps, and number of blocks for which evidence of double-signing is valid."""

_GENESIS_TIME = "2025-01-01T00:00:00Z"
"""Time of CometBFT's first block (spec/consensus/bft-time.md), the same for all networks. geth's blocks have their own
times."""


def client_genesis(content: GenesisContent) -> dict[str, Any]:
    """Returns geth's genesis. It has the merge at block 0, the system contracts of all forks up to Amsterdam
    (EIP-4788, 2935, 7002, 7251, 8282), and the validator contract."""
    fields = dict(content.consensus_fields)
    times = {f"{fork}Time": time for fork, time in content.fork_times.items()}
    if content.fork == AMSTERDAM:
        times["amsterdamTime"] = 0
    schedule = {"cancun": _BLOBS, "prague": _BLOBS} | dict.fromkeys(
        (fork for fork in content.fork_times if fork.startswith("bpo")), _BLOBS
    )
    contracts = {
        address.removeprefix("0x").lower(): {"balance": "0x0", "nonce": "0x1", "code": code}
        for address, code in _system_contracts().items()
    }
    validators = [Validator(one.account, bytes.fromhex(one.further_keys[VALIDATOR])) for one in content.validators]
    contracts[ADDRESS.removeprefix("0x").lower()] = genesis_account(validators)
    accounts = alloc_of(content)
    return {
        "config": {
            "chainId": content.chain_id,
            **{f"{fork}Block": 0 for fork in (*FORKS, "berlin", "london")},
            "terminalTotalDifficulty": 0,
            **{f"{fork}Time": 0 for fork in ("shanghai", "cancun", "prague", "osaka")},
            **times,
            "blobSchedule": schedule,
            "depositContractAddress": "0x" + "00" * 20,
            **fields.pop("config"),
        },
        "timestamp": "0x0",
        "gasLimit": hex(content.gas_limit),
        "baseFeePerGas": hex(content.base_fee),
        **fields,
        # If an account in `alloc` is a contract's address, keep both the contract's code and the balance.
        "alloc": {
            account: {**contracts.get(account, {}), **accounts.get(account, {})}
            for account in sorted({*contracts, *accounts})
        },
    }


def consensus_genesis(network: Network) -> dict[str, Any]:
    """Returns CometBFT's `genesis.json`, the same for every node of the network."""
    window = RETAINED * max(network.spec.consensus.period, 1)
    return {
        "genesis_time": _GENESIS_TIME,
        "chain_id": consensus_chain_id(network.spec.chain_id, network.genesis),
        "initial_height": "1",
        "consensus_params": {
            "block": {"max_bytes": str(MAX_BLOCK_SIZE), "max_gas": "-1"},
            "evidence": {
                "max_age_num_blocks": str(RETAINED),
                "max_age_duration": str(window * 10**9),  # ns
                "max_bytes": "1048576",
            },
            "validator": {"pub_key_types": ["ed25519"]},
            "version": {"app": "1"},
            "abci": {"vote_extensions_enable_height": "0"},
        },
        "validators": [
            named_validator(genesis_validator.further_keys[VALIDATOR])
            | {"power": str(CONSENSUS_POWER), "name": f"node{ordinal}"}
            for ordinal, genesis_validator in enumerate(network.genesis_validators, start=1)
        ],
        "app_hash": "",
    }


def consensus_chain_id(chain_id: int, genesis: Mapping[str, Any]) -> str:
    """Returns CometBFT's chain id, which is unique to this genesis, so that signatures are not valid on any other
    chain."""
    return f"quorumkit-{chain_id}-{hashlib.sha256(to_json(genesis)).hexdigest()[:16]}"


def built_in_contracts() -> dict[str, BuiltInContract]:
    """Returns the contracts in each of these genesis blocks, by lower-case address."""
    found = {
        address.lower(): BuiltInContract("a system contract of the client", code.lower())
        for address, code in _system_contracts().items()
    }
    validators = BuiltInContract("the validator contract", artifact()["deployedBytecode"].lower())
    return found | {ADDRESS.lower(): validators}


@cache
def _system_contracts() -> Mapping[str, str]:
    """Returns the code of go-ethereum's system contracts (params/protocol_params.go), by address."""
    contracts: Mapping[str, str] = json.loads(files(__package__).joinpath("system_contracts.json").read_text())
    return contracts


Powers = Mapping[bytes, int]
"""Voting power by ed25519 public key."""


# Paths below a node's directory that several parts of a node use.


GETH_IPC = GethEngine.client_ipc
CAUGHT_UP = Path("data/caught-up")
"""Empty file that exists once geth is at the last committed block (see `bridge.recovery`)."""
IDLE = Path("data/idle.json")
"""File that exists while the chain sleeps, from which the JSON-RPC server takes the time (see `bridge.idling`)."""
SIGNER_SOCKET = Path("signer.ipc")
"""Socket for geth's `--signer`."""
NO_KEYS = Path("data/no-keys")
"""Directory for `--keystore` if the node has no account: geth creates it empty."""
ABCI_SOCKET = Path("cometbft/abci.sock")
"""The bridge listens on this socket."""
RPC_SOCKET = Path("cometbft/rpc.sock")
"""CometBFT listens on this socket."""
CONFIG = Path("cometbft/config/config.toml")
GENESIS = Path("cometbft/config/genesis.json")
