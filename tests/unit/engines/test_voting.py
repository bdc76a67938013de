"""Validator sets and votes in each engine."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest
import rlp  # type: ignore[import-untyped]
from eth_account import Account
from eth_keys.datatypes import PrivateKey
from eth_utils.conversions import to_hex
from eth_utils.crypto import keccak
from hexbytes import HexBytes

from quorumkit.engines.base import Validator, ValidatorSet, Vote, driver_of
from quorumkit.engines.bft.accounts import own_transactions
from quorumkit.engines.bft.keys import VALIDATOR, validator_address
from quorumkit.engines.bft.paths import RPC_SOCKET
from quorumkit.engines.bft.validators.validator_contract import ADDRESS, genesis_account
from quorumkit.engines.bft.validators.validator_contract import Validator as Seat
from quorumkit.engines.node_files import record_of
from quorumkit.errors import NodeError, RpcError
from quorumkit.ethereum.accounts import AccountKey
from quorumkit.model.node_record import NodeRecord
from quorumkit.model.spec_file import parse_spec
from support.evm import Evm
from support.fake_comet import FakeComet
from support.samples import planned

pytestmark = pytest.mark.virtual_time


def account(number: int) -> str:
    return f"0x{number:040x}"


def secret_of(address: str) -> bytes:
    """Replaces that account's keystore."""
    return bytes.fromhex(f"{int(address, 16):064x}")


@pytest.fixture(autouse=True)
def _keystores(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(own_transactions, "load_account_key", lambda directory, address: secret_of(address))


@pytest.fixture(autouse=True)
def quickly(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorumkit.engines.goquorum.raft.RAFT_POLL_INTERVAL", 0.001)
    monkeypatch.setattr("quorumkit.engines.goquorum.raft.RAFT_CHANGE_TIMEOUT", 1.0)


class Client:
    """Answers by method and records the calls."""

    def __init__(self, **answers: Any) -> None:
        self.answers = answers
        self.commands: list[tuple[Any, ...]] = []

    async def call(self, method: str, *params: Any, timeout: float = 10) -> Any:
        self.commands.append((method, *params))
        answer = self.answers.get(method)
        return answer(*params) if callable(answer) else answer


class Geth(Client):
    """Runs the real validator contract on py-evm. Transactions are mined at once."""

    def __init__(self, validators: int) -> None:
        super().__init__(
            eth_call=self._call,
            eth_fillTransaction=self._fill,
            eth_getTransactionCount=lambda *_: hex(len(self.commands)),  # a new nonce each time
            eth_sendRawTransaction=self._send,
            eth_getLogs=self._logs,
        )
        seats = [Seat(account(n), bytes.fromhex(f"{n:064x}")) for n in range(1, validators + 1)]
        self.evm = Evm({ADDRESS: genesis_account(seats)})
        self.logs: list[dict[str, Any]] = []
        self.busy = 0
        self.answers["eth_blockNumber"] = lambda: hex(self.evm.number)

    def _call(self, call: Mapping[str, str], block: str) -> str:
        if "from" not in call:
            return self.evm.read(call["to"], call["data"])
        outcome = self.evm.send(call["from"], call["to"], call["data"], gas=int(call["gas"], 16), keep=False)
        if not outcome.ok:
            error = RpcError("execution reverted")
            error.data = outcome.output
            raise error
        return outcome.output

    def _fill(self, call: Mapping[str, str]) -> dict[str, Any]:
        return {"tx": {"maxPriorityFeePerGas": "0x0", "maxFeePerGas": "0x7"}}

    def _send(self, raw: str) -> str:
        if self.busy:
            self.busy -= 1
            raise RpcError("replacement transaction underpriced")
        self.evm.next_block()
        sender, (*_, gas, to, value, data, _, _, _, _) = Account.recover_transaction(raw), rlp.decode(HexBytes(raw)[1:])
        assert value == b""
        voter = next(n for n in range(1, 10) if AccountKey(secret_of(account(n))).account == sender.lower())
        outcome = self.evm.send(account(voter), to.hex(), data.hex(), gas=int.from_bytes(gas, "big"))
        assert outcome.ok
        self.logs += [{**log, "blockNumber": hex(self.evm.number)} for log in outcome.logs]
        return "0x"

    def _logs(self, wanted: Mapping[str, Any]) -> list[dict[str, Any]]:
        return [log for log in self.logs if log["topics"][0] in wanted["topics"]]


def records(kind: str, engine: str = "geth", nodes: int = 5) -> list[NodeRecord]:
    nodes_of = {"validators": 4, "observers": nodes - 4}
    spec = parse_spec({"name": "bank", "nodes": nodes_of, "engine": {"kind": engine}, "consensus": {"kind": kind}})
    network = planned(spec)
    return [record_of(network, node) for node in network.nodes]


def proposes(client: Client, voter: NodeRecord, candidate: NodeRecord, admits: bool | None) -> None:
    driver = driver_of(voter.engine.kind, voter.consensus.kind)
    address = (
        candidate.identity.account if voter.consensus.kind in ("bft", "clique") else candidate.identity.node_address
    )
    keys = dict(candidate.identity.further_keys)

    async def server(*_: Any) -> contextlib.nullcontext[Client]:
        """Lets the client answer for the node's JSON-RPC server too."""
        return contextlib.nullcontext(client)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(own_transactions, "_server", server)
        asyncio.run(driver.propose(client, Path(), voter, address.lower(), keys, admits=admits))  # type: ignore[arg-type]


def validators(client: Client, record: NodeRecord, directory: Path = Path(), blocks: int = 0) -> ValidatorSet:
    driver = driver_of(record.engine.kind, record.consensus.kind)
    return asyncio.run(driver.validators(client, directory, record, blocks=blocks))  # type: ignore[arg-type]


def test_bft_validators_vote_in_the_contract_until_a_majority_agrees() -> None:
    geth, nodes = Geth(4), records("bft")
    proposes(geth, nodes[0], nodes[4], True)
    geth.busy = 2  # its account sends something else at the same time
    proposes(geth, nodes[1], nodes[4], True)
    found = validators(geth, nodes[0])
    assert (found.needed, len(found.validators)) == (3, 4)
    assert found.voters_for(account(5), admits=True) == {account(1), account(2)}

    proposes(geth, nodes[1], nodes[4], None)
    before = len(geth.commands)
    proposes(geth, nodes[1], nodes[4], None)  # no vote is left
    assert not [reported for reported in geth.commands[before:] if reported[0] == "eth_sendRawTransaction"]
    assert validators(geth, nodes[0]).voters_for(account(5), admits=True) == {account(1)}

    for voter in (1, 2):
        proposes(geth, nodes[voter], nodes[4], True)
    found = validators(geth, nodes[0])
    assert found.addresses == {account(n) for n in range(1, 6)}
    assert found.votes == ()
    proposes(geth, nodes[3], nodes[4], True)  # already a validator
    assert validators(geth, nodes[0]) == found


def test_contract_errors_are_explained() -> None:
    geth, nodes = Geth(4), records("bft")
    with pytest.raises(NodeError, match=r"node5.* is not a validator, so it has no vote"):
        proposes(geth, nodes[4], nodes[4], True)
    with pytest.raises(NodeError, match=r"node1: .* add another first"):
        proposes(geth, nodes[0], nodes[3], False)
    with pytest.raises(NodeError, match="node1: the node's JSON-RPC is public"):
        proposes(geth, nodes[0].model_copy(update={"public": True}), nodes[4], True)
    with pytest.raises(NodeError, match="the validator key is unknown"):
        driver = driver_of("geth", "bft")
        asyncio.run(driver.propose(geth, Path(), nodes[0], account(5), {}, admits=True))  # type: ignore[arg-type]
    geth.answers["eth_call"] = lambda call, block: (
        geth.evm.read(call["to"], call["data"]) if "from" not in call else gone()
    )
    with pytest.raises(RpcError, match="connection lost"):
        proposes(geth, nodes[0], nodes[4], True)


def gone() -> None:
    raise RpcError("connection lost")


def test_bft_reports_proposers_signers_and_admission_heights(tmp_path: Path) -> None:
    geth, nodes, comet = Geth(4), records("bft"), FakeComet()
    for voter in range(3):
        proposes(geth, nodes[voter], nodes[4], True)
    keys = [validator_address(node.identity.further_keys[VALIDATOR]) for node in nodes]
    comet.where = "11/0/3"
    comet.commits = {height: (keys[height % 2], keys[: 2 + height % 2]) for height in range(3, 11)}

    async def ask() -> ValidatorSet:
        async with comet.listening(tmp_path / RPC_SOCKET):
            driver = driver_of("geth", "bft")
            return await driver.validators(geth, tmp_path, nodes[0], blocks=6)  # type: ignore[arg-type]

    found = asyncio.run(ask())
    assert found.blocks == 6
    own_keys = [node.identity.further_keys[VALIDATOR] for node in nodes]
    assert found.validators[:3] == (
        Validator(account(1), 0, proposed=3, signed=6, key=own_keys[0]),
        Validator(account(2), 0, proposed=3, signed=6, key=own_keys[1]),
        Validator(account(3), 0, proposed=0, signed=3, key=own_keys[2]),
    )
    assert found.validators[4] == Validator(account(5), geth.evm.number, proposed=0, signed=0, key=own_keys[4])
    assert ValidatorSet.from_json(found.to_json()) == found

    geth.answers["eth_getLogs"] = lambda wanted: gone()  # the logs of some blocks are missing
    assert asyncio.run(ask()).validators[4].since is None


def test_clique_signers_cast_their_votes_in_the_blocks_that_they_seal() -> None:
    nodes = records("clique")
    signers = [account(n) for n in range(1, 5)]
    vote = {"signer": account(2), "block": 3, "address": account(5), "authorize": True}
    client = Client(
        clique_getSnapshot={"number": 7, "signers": {signer: {} for signer in signers}, "votes": [vote]},
        clique_proposals={account(5): True, account(4): True, account(3): False},  # 4 is already a validator
        clique_getSigners=signers,
    )
    found = validators(client, nodes[0])
    assert (found.block, found.needed, found.blocks) == (7, 3, 0)
    assert set(found.votes) == {
        Vote(account(2), account(5), True),
        Vote(account(1), account(5), True),
        Vote(account(1), account(3), False),
    }
    proposes(client, nodes[0], nodes[4], True)
    proposes(client, nodes[0], nodes[4], None)
    assert client.commands[-3:] == [
        ("clique_propose", account(5), True),
        ("clique_getSigners",),
        ("clique_discard", account(5)),
    ]
    with pytest.raises(NodeError, match=r"node5.* is not a validator, so it has no vote"):
        proposes(client, nodes[4], nodes[0], False)


def sealed(number: int, key: bytes) -> dict[str, str]:
    """The header of a block that the account of that key sealed (EIP-225), as JSON-RPC has it."""
    vanity = bytes(32)
    fields = {
        "parentHash": bytes(32),
        "sha3Uncles": bytes(32),
        "miner": bytes(20),
        "stateRoot": bytes(32),
        "transactionsRoot": bytes(32),
        "receiptsRoot": bytes(32),
        "logsBloom": bytes(256),
        "difficulty": 2,
        "number": number,
        "gasLimit": 30_000_000,
        "gasUsed": 0,
        "timestamp": number,
        "extraData": vanity,
        "mixHash": bytes(32),
        "nonce": bytes(8),
    }
    seal = PrivateKey(key).sign_msg_hash(keccak(rlp.encode(list(fields.values())))).to_bytes()
    texts = {name: hex(value) if isinstance(value, int) else to_hex(value) for name, value in fields.items()}
    return texts | {"extraData": to_hex(vanity + seal)}


@pytest.mark.parametrize("engine", ["geth", "goquorum"])
def test_clique_proposers_are_recovered_from_seals(engine: str) -> None:
    """GoQuorum has no `clique_getSigner`."""
    keys = [bytes([n]) * 32 for n in (1, 2, 3)]
    signers = [Account.from_key(key).address.lower() for key in keys]
    client = Client(
        clique_getSnapshot={"number": 7, "signers": {signer: {} for signer in signers}, "votes": None},
        clique_proposals={},
        eth_getHeaderByNumber=lambda number: sealed(int(number, 16), keys[int(number, 16) % 2]),
    )
    node = records("clique", engine)[0]
    found = validators(client, node, blocks=100)
    assert found.blocks == 7
    assert {validator.address: validator.proposed for validator in found.validators} == dict(
        zip(signers, (3, 4, 0), strict=True)
    )
    assert [
        validator.proposed for validator in validators(client, node, blocks=1).validators if validator.proposed
    ] == [1]
    client.answers["eth_getHeaderByNumber"] = lambda number: None
    with pytest.raises(RpcError, match="eth_getHeaderByNumber: unexpected answer"):
        validators(client, node, blocks=1)


def test_qbft_votes_like_clique_and_reports_committers() -> None:
    nodes = records("qbft", "goquorum")
    addresses = [node.identity.node_address for node in nodes]
    vote = {"validator": addresses[1], "block": 3, "address": addresses[4], "authorize": True}
    client = Client(
        istanbul_getSnapshot={"number": 7, "votes": [vote]},
        istanbul_getValidators=addresses[:4],
        istanbul_candidates={addresses[4]: True},
        istanbul_getSignersFromBlock=lambda number: {"Author": addresses[0], "Committers": addresses[:3]},
    )
    found = validators(client, nodes[0], blocks=5)
    by_address = {validator.address: (validator.proposed, validator.signed) for validator in found.validators}
    assert by_address == dict(zip(map(str.lower, addresses), [(5, 5), (0, 5), (0, 5), (0, 0)], strict=False))
    assert len(found.voters_for(addresses[4].lower(), admits=True)) == 2
    proposes(client, nodes[0], nodes[4], False)
    assert client.commands[-1] == ("istanbul_propose", addresses[4].lower(), False)
    nodes = records("clique", "goquorum")
    client = Client(
        clique_getSnapshot={"number": 7, "signers": {}, "votes": None},
        clique_proposals={},
        clique_getSigners=[account(1)],
    )
    assert validators(client, nodes[0]).validators == ()
    proposes(client, nodes[0], nodes[4], True)
    assert client.commands[-1][0] == "clique_propose"


def test_raft_promotes_learners_and_removes_demoted_voters() -> None:
    nodes = records("raft", "goquorum")
    roles = ["minter", "verifier", "verifier", "learner"]
    members = [
        {"nodeId": node.identity.enode_key, "role": role, "raftId": str(number)}
        for number, (node, role) in enumerate(zip(nodes, roles, strict=False), 1)
    ]
    client = Client(raft_cluster=members, eth_blockNumber="0x7")
    found = validators(client, nodes[0], blocks=100)
    assert (len(found.validators), found.needed, found.blocks) == (3, 1, 0)
    proposes(client, nodes[0], nodes[1], True)  # votes already
    proposes(client, nodes[0], nodes[3], None)
    proposes(client, nodes[0], nodes[3], True)
    assert [reported for reported in client.commands if reported[0] == "raft_promoteToPeer"] == [
        ("raft_promoteToPeer", 4)
    ]
    with pytest.raises(NodeError, match="not in raft's list"):
        proposes(client, nodes[0], nodes[4], True)
    # The list is empty during an election, as when the removed node was the leader.
    answers = [members, [], members[1:]]
    client = Client(raft_cluster=lambda: answers.pop(0))
    proposes(client, nodes[1], nodes[0], False)
    assert [reported for reported in client.commands if reported[0] != "raft_cluster"] == [("raft_removePeer", 1)]
    client = Client(raft_cluster=members)
    with pytest.raises(NodeError, match="did not remove the node"):
        proposes(client, nodes[1], nodes[0], False)
