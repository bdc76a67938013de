"""Fake nodes with private contracts, which answer the methods of docs/explanation/private-contracts.md."""

from __future__ import annotations

import base64
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from quorumkit.ethereum.contracts import MARK, MARK_SLOT
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.spec_file import parse_spec
from quorumkit.operations.governance import voting
from quorumkit.operations.lifecycle.create import generate
from quorumkit.operations.privacy import private
from quorumkit.operations.privacy.private_contracts import group_path
from quorumkit.util.reporting import silent
from support.fake_platform import FakePlatform
from support.fake_rpc import FakeRpc, refusal
from support.samples import bft_addresses


class FakeParties:
    """A running network whose nodes share one record of contracts and changes. Each transaction runs at once."""

    def __init__(self, path: Path, monkeypatch: pytest.MonkeyPatch, **manager: Any) -> None:
        """Creates four nodes, which commands in `path` open. `manager` is the spec's `transaction_manager`."""
        spec = parse_spec({"name": "bank", "nodes": {"validators": 4}, "transaction_manager": manager})
        self.platform = FakePlatform(generate(NetworkDirectory(path), spec, bft_addresses(spec), silent), running=True)
        self.platform.replace_all(monkeypatch)
        monkeypatch.chdir(path)
        monkeypatch.delenv("QUORUMKIT_NODE_DIR", raising=False)
        monkeypatch.setattr(private, "_POLL_INTERVAL", 0.001)
        monkeypatch.setattr(voting, "_POLL", 0.001)
        monkeypatch.setattr(private, "_RETRY_DELAY", 0.001)
        self.keys = {node.name: str(node.identity.tm_key) for node in self.platform.plan.nodes}
        self.members = [_member(key, name) for name, key in self.keys.items()]
        self.contracts: dict[str, set[str]] = {}
        """Keys of the parties, by address."""
        self.states: dict[tuple[str, str], str] = {}
        """States other than `active`, by node and address."""
        self.marked: set[str] = set()
        """Contracts that `verify` has created."""
        self.changes: dict[str, dict[str, Any]] = {}
        self.warnings: list[str] = []
        self.chain_ids: dict[frozenset[str], int] = {}
        """Chain ids by the keys of a group's parties. Empty for nodes of a release that does not tell them."""
        self.silent: set[str] = set()
        """Keys of the parties that the nodes cannot reach."""
        self.requests: list[dict[str, Any]] = []
        """The proposals that were sent."""
        self.when_approved = "done"
        """State of a change after its last approval."""
        self.nodes = {name: self._node(name) for name in self.keys}
        self.platform.clients = {name: partial(self.nodes.get, name) for name in self.nodes}

    def add_member(self, name: str, *, former: bool = False) -> str:
        """Adds another operator's node, or a former key of a node. Returns the key."""
        key = base64.b64encode(bytes([len(self.members)]) * 32).decode()
        self.members.append(_member(key, name) | {"member": not former})
        self.keys.setdefault(name, key)
        return key

    def deploy(self, *parties: str) -> str:
        """Adds a contract of these names or keys, and returns its address."""
        address = f"0x{len(self.contracts) + 1:040}"
        self.contracts[address] = {self.keys.get(party, party) for party in parties}
        return address

    def found(self, chain_id: int, *parties: str) -> str:
        """Adds a contract to a group with that chain id, and returns its address."""
        address = self.deploy(*parties)
        self.chain_ids[frozenset(self.contracts[address])] = chain_id
        return address

    def parties_of(self, address: str) -> list[str]:
        """Returns names for present keys, and former keys as they are."""
        names = {key: name for name, key in self.keys.items()}
        return sorted(names.get(key, key) for key in self.contracts[address])

    def propose(self, name: str, request: dict[str, Any]) -> dict[str, Any]:
        """Answers `quorumkit_proposePartyChange` as this node."""
        before = self.contracts[request["contracts"][0]]
        asked = {field: request.get(field) for field in ("contracts", "add", "remove", "replace")}
        involved = {*before, *request.get("add", ()), *request.get("replace", {}).values()}
        voters = [each["key"] for each in self.members if each["member"] and each["key"] in involved]
        same = (at for at, each in self.changes.items() if each["state"] == "open" and asked.items() <= each.items())
        answer = {"address": next(same, None), "transaction": None, "voters": voters}
        if self.chain_ids:
            answer["group"] = self._group_after(before, involved - {*request.get("remove", ())}, request)
        if not request.get("dryRun") and answer["address"] is None:
            self.requests.append(request)
            address = f"0x{9000 + len(self.changes):040}"
            self.changes[address] = asked | {"address": address, "parties": [*before], "state": "open"}
            self.changes[address] |= {"voters": voters, "missing": [*voters]}
            answer |= {"address": address, "transaction": self.vote(name, address, True)}
        return answer | {"warnings": [{"message": text} for text in self.warnings] or None}

    def _group_after(self, before: set[str], after: set[str], request: dict[str, Any]) -> dict[str, Any]:
        keeps = request.get("keepChainId", after not in self.contracts.values())
        chain_id = self.chain_ids.get(frozenset(before if keeps else after), 99)
        warnings = [] if keeps else [f"another chain id for {request['contracts'][0]}"]
        return {"chainId": hex(chain_id), "path": group_path(chain_id), "keepsChainId": keeps, "warnings": warnings}

    def vote(self, name: str, address: str, approves: bool) -> str | None:
        """Answers `quorumkit_votePartyChange` as this node."""
        change = self.changes[address]
        if approves and self.keys[name] not in change["missing"]:
            return None
        if change["state"] != "open":
            raise refusal(f"the party change {address} takes no more votes")
        if not approves:
            change["state"] = "declined"
            return "0x01"
        change["missing"].remove(self.keys[name])
        if not change["missing"]:
            change["state"] = self.when_approved
            successors = change["replace"] or {}
            for contract in change["contracts"] if self.when_approved != "void" else ():
                self.contracts[contract] |= {*(change["add"] or ()), *successors.values()}
                self.contracts[contract] -= {*(change["remove"] or ()), *successors}
        return "0x01"

    def _node(self, name: str) -> FakeRpc:
        key = self.keys[name]
        return FakeRpc(
            quorumkit_privateMembers=lambda: self.members,
            quorumkit_privateContracts=partial(self._contracts_of, name),
            quorumkit_privateGroups=lambda: [each for each in self._contracts_of(name) if key in each["parties"]],
            quorumkit_partyChanges=lambda _: [each for each in self.changes.values() if key in each["voters"]],
            quorumkit_proposePartyChange=partial(self.propose, name),
            quorumkit_votePartyChange=partial(self.vote, name),
            eth_getStorageAt=lambda at, slot, _: MARK if at in self.marked and slot == MARK_SLOT else "0x" + "00" * 32,
            eth_getTransactionReceipt={"status": "0x1"},
            eth_blockNumber="0x7",
            eth_gasPrice="0x0",
        )

    def _contracts_of(self, name: str, page: object = None) -> Sequence[dict[str, Any]]:
        """Ignores the page, like an earlier release."""
        return [
            {"address": at, "parties": [*keys], "mandatory": None, "state": self.states.get((name, at), "active")}
            | {"chainId": hex(chain_id) if (chain_id := self.chain_ids.get(frozenset(keys))) else None}
            | {"unreachable": [*keys & self.silent]}
            for at, keys in self.contracts.items()
            if self.keys[name] in keys or (name, at) in self.states
        ]


def _member(key: str, name: str) -> dict[str, Any]:
    return {"key": key, "name": name, "member": True, "denied": False}
