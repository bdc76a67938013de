"""Compares the parties' versions of private contracts, and applies the operator's choices."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from quorumkit.errors import UsageError
from quorumkit.migration.contracts import Contract
from quorumkit.migration.report import ContractResult, Finding


@dataclass
class Plan:
    """The decision for each private contract."""

    moving: dict[str, Contract] = field(default_factory=dict)
    """The chosen version of each contract that moves, with its parties."""
    results: list[ContractResult] = field(default_factory=list)
    findings: list[Finding] = field(default_factory=list)


def plan_contracts(
    exports: Mapping[str, Mapping[str, Contract]],
    keys: Mapping[str, str],
    use: Mapping[str, str],
    leave: Collection[str],
) -> Plan:
    """Decides which contracts move. `exports` and `keys` are by node; `use` names a node by address.

    The parties of a contract are the nodes that have it, and the nodes that its deployment was sent to.

    Raises:
        UsageError: a choice names an unknown contract, or a node without that contract.
    """
    addresses = sorted({address for contracts in exports.values() for address in contracts})
    check_choices(addresses, use, leave)
    plan = Plan()
    for address in addresses:
        held = {name: contracts[address] for name, contracts in exports.items() if address in contracts}
        recipients = {key for contract in held.values() for key in contract.parties}
        parties = tuple(name for name in exports if name in held or keys[name] in recipients)
        if address in leave:
            plan.results.append(ContractResult(address, "left", parties))
            continue
        if address in use and use[address] not in held:
            raise UsageError(f"{use[address]} does not have {address}", hint=f"choose one of {', '.join(held)}")
        agree = len(held) == len(parties) and len({contract.version for contract in held.values()}) == 1
        versions = None if agree else {name: _version(held.get(name)) for name in parties}
        if not agree and address not in use:
            plan.results.append(ContractResult(address, "differs", parties, versions=versions))
            continue
        source = use.get(address) or next(iter(held))
        plan.moving[address] = replace(held[source], parties=tuple(sorted(keys[name] for name in parties)))
        detail = None if agree else f"the version of {source}"
        plan.results.append(ContractResult(address, "ready", parties, held[source].storage_root, detail, versions))
        for key in sorted(recipients - {*keys.values()}):
            plan.findings.append(Finding(address, "former_party", f"loses the party {key}, which is no node's key"))
    return plan


def check_choices(addresses: Collection[str], chosen: Collection[str], leave: Collection[str]) -> None:
    """Refuses choices for unknown contracts, and for contracts that are left behind."""
    if unknown := {*chosen, *leave} - {*addresses}:
        raise UsageError(f"{min(unknown)} is not a private contract of the old network", hint="--dry-run lists them")
    if both := {*chosen} & {*leave}:
        raise UsageError(f"{min(both)} cannot both move and be left behind")


def _version(contract: Contract | None) -> dict[str, Any] | None:
    if contract is None:
        return None
    return {
        "storage_root": contract.storage_root,
        "code_hash": f"0x{contract.code_hash.hex()}",
        "nonce": contract.nonce,
    }
