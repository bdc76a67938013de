"""The genesis files: geth's, with all rules up to Osaka or Amsterdam, and CometBFT's, with the validators."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from functools import cache
from importlib.resources import files
from typing import TYPE_CHECKING, Any

from quorumkit.engines.bft.keys import VALIDATOR, named_validator
from quorumkit.engines.bft.validators.validator_contract import (
    ADDRESS,
    CONSENSUS_POWER,
    Validator,
    artifact,
    genesis_account,
)
from quorumkit.engines.geth_common.engine import FORKS, alloc_of
from quorumkit.model.engine import BuiltInContract
from quorumkit.model.rules import AMSTERDAM
from quorumkit.util.files import to_json

if TYPE_CHECKING:
    from quorumkit.model.engine import GenesisContent
    from quorumkit.model.network import Network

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
