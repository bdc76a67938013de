"""Finding contracts that behave differently on bft."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest

from quorumkit.ethereum.contracts import predeploys
from quorumkit.ethereum.hashing import keccak256
from quorumkit.migration.contracts import contracts_in
from quorumkit.migration.findings import block_number_findings, find_changes
from quorumkit.migration.times import TimeChoices, time_findings

FIRST, SECOND = "0x" + "11" * 20, "0x" + "22" * 20


def contract(folder, address, code, stored="0x1", parties=()):
    rows = [{}, {"address": address, "nonce": "0x1", "code": f"0x{code}"}, {"slot": "", "value": stored}]
    (folder / address).write_text("".join(json.dumps(row) + "\n" for row in rows))
    return replace(contracts_in(folder / address)[address], parties=tuple(parties))


@pytest.mark.parametrize(
    ("code", "kinds"),
    [
        pytest.param("33ff", ["selfdestruct"], id="selfdestruct"),
        pytest.param("60ff00", [], id="push data"),
        pytest.param("00ff", [], id="unreachable"),
        pytest.param("fea264697066735bff", [], id="metadata"),
        pytest.param("00" * 24_576, [], id="at the limit"),
        pytest.param("00" * 24_577, ["size"], id="above the limit"),
        pytest.param("63" + keccak256(b"getPermImpl()")[:4].hex(), ["permissions"], id="permissions"),
    ],
)
def test_findings_in_code(tmp_path, code, kinds):
    assert [finding.kind for finding in find_changes([contract(tmp_path, FIRST, code)], {})] == kinds


@pytest.mark.parametrize(("code", "stored"), [("73" + SECOND[2:], "0x1"), ("00", SECOND)])
@pytest.mark.parametrize(
    ("parties", "effects"), [("AB", []), ("ABC", ["not write to it"]), ("A", ["no longer call it"])]
)
def test_reference_to_a_contract_with_other_parties(tmp_path, code, stored, parties, effects):
    private = {
        FIRST: contract(tmp_path, FIRST, code, stored, "AB"),
        SECOND: contract(tmp_path, SECOND, "00", parties=parties),
    }

    findings = find_changes((), private)

    assert all(finding.message.endswith(effect) for finding, effect in zip(findings, effects, strict=True))


def test_multicall3_is_no_finding(tmp_path):
    multicall = predeploys()["multicall3"]
    both = [contract(tmp_path, address, multicall.code[2:]) for address in (multicall.address.lower(), FIRST)]
    findings = [*time_findings(both, TimeChoices()), *block_number_findings(both, old_block=9, first_block=1)]
    assert [(each.address, each.kind) for each in findings] == [(FIRST, "time"), (FIRST, "block_number")]


def test_only_a_private_contract_that_reads_the_chain_id_is_a_finding(tmp_path):
    public, private = contract(tmp_path, FIRST, "46"), contract(tmp_path, SECOND, "46", parties="AB")
    assert [(each.address, each.kind) for each in find_changes([public], {SECOND: private})] == [(SECOND, "chain_id")]
