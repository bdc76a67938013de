"""Finds contracts that behave differently on `bft`, from their code and storage."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from itertools import chain

from quorumkit.ethereum.hashing import keccak256
from quorumkit.migration.bytecode import CHAINID, NUMBER, SELFDESTRUCT, Code, analyse
from quorumkit.migration.contracts import Contract, Origin, is_predeploy
from quorumkit.migration.report import Finding
from quorumkit.operations.exports.state import MissingPreimagesError

MAX_CODE_SIZE = 24_576  # bytes; EIP-170

_PERMISSION_SELECTORS = {
    keccak256(name)[:4] for name in (b"getPermImpl()", b"getPermissionsImpl()", b"getNetworkBootStatus()")
}
"""Functions of GoQuorum's PermissionsUpgradable, PermissionsInterface and PermissionsImplementation."""


def find_changes(public: Iterable[Contract], private: Mapping[str, Contract]) -> list[Finding]:
    """Returns the findings for all contracts that move."""
    findings: list[Finding] = []
    by_number = {int(address, 16): contract for address, contract in private.items()}
    for contract in chain(public, private.values()):
        code = analyse(contract.code())
        findings += _code_findings(contract.address, code)
        if contract.parties:
            findings += _references(contract, code, by_number)
        if contract.parties and CHAINID in code.opcodes:
            message = "reads the chain id, as permits do: that is the old one at the plain URL, but not at its group's"
            findings.append(Finding(contract.address, "chain_id", message))
    return sorted(findings, key=lambda finding: (finding.kind, finding.address, finding.message))


def block_number_findings(contracts: Iterable[Contract], *, old_block: int, first_block: int) -> list[Finding]:
    """Returns a finding for each contract that reads the block number, if the new chain repeats old numbers."""
    if first_block > old_block:
        return []
    message = f"reads the block number, which goes back from {old_block} to {first_block}"
    readers = (each.address for each in contracts if NUMBER in each.opcodes())
    return [Finding(address, "block_number", message) for address in readers if not is_predeploy(address)]


def regulator_findings(
    sender: str, origin: Origin, covered: Collection[str], names: Mapping[str, str]
) -> list[Finding]:
    """Names the recipients that a node's old manager added, or may have added, to every transaction. `covered` has the
    node's own key and those of `transaction_manager.always_for`."""
    keys = [key for key in origin.always_sent_to or origin.last_sent_to if key not in covered]
    others = ", ".join(names.get(key, key) for key in keys)
    if origin.always_sent_to:
        fact = f"the old manager of {sender} added {others} to every transaction"
    else:
        fact = f"check whether the old manager of {sender} had {others} in alwaysSendTo"
    message = f"{fact}: such a party gets no new contracts until transaction_manager.always_for names it"
    return [Finding("", "always_send_to", message)] if keys else []


def preimage_findings(error: MissingPreimagesError, *, private: bool) -> list[Finding]:
    """Returns a finding for each account whose address or storage keys a node lacks."""
    state = f"the {'private' if private else 'public'} state of {error.node}"
    return [
        Finding(account, "preimage", f"cannot move: {state} has only the hash of its address or of a storage key")
        for account in error.accounts
    ] or [Finding("", "preimage", f"{state} has accounts whose addresses the node does not know")]


def _code_findings(address: str, code: Code) -> Iterator[Finding]:
    if code.size > MAX_CODE_SIZE:
        message = f"has {code.size} bytes of code: it runs, but cannot be deployed again before the Amsterdam fork"
        yield Finding(address, "size", message)
    if SELFDESTRUCT in code.opcodes:
        yield Finding(address, "selfdestruct", "has SELFDESTRUCT, which no longer deletes a contract (EIP-6780)")
    if code.selectors & _PERMISSION_SELECTORS:
        yield Finding(address, "permissions", "looks like a GoQuorum permission contract: bft nodes do not enforce it")


def _references(contract: Contract, code: Code, private: Mapping[int, Contract]) -> Iterator[Finding]:
    """Finds addresses of contracts with other parties in the code, and in the low 20 bytes of storage values."""
    stored = (value % 2**160 for _, value in contract.storage())
    for number in {number for number in stored if number in private} | (code.addresses & private.keys()):
        other = private[number]
        if other.parties and other.parties != contract.parties:
            effect = "read it, but not write to it" if {*other.parties} > {*contract.parties} else "no longer call it"
            message = f"refers to {other.address}, which has other parties: it can {effect}"
            yield Finding(contract.address, "other_parties", message)
