"""Three members import what they exported from a real GoQuorum, into fake nodes."""

from __future__ import annotations

import asyncio
import json
from dataclasses import replace

import pytest

from quorumkit.migration.agreement import Agreement
from quorumkit.migration.contracts import contracts_in, origin_of, read_private_export
from quorumkit.util.reporting import silent
from support.fake_migration import FakeImporter, importer_of
from support.migration import EXPORTS

NAMES = ("bank", "insurer", "auditor")


@pytest.mark.parametrize("consensus", ["qbft", "raft"])
async def test_each_contract_reaches_exactly_its_parties_or_stops_for_a_decision(consensus):
    folder, changes = EXPORTS / consensus, []
    address = json.loads((folder / "contracts.json").read_text())
    exports = {name: contracts_in(folder / name / "ours.state") for name in NAMES}
    assert len({read_private_export(folder / name / "ours.state", silent).block_hash for name in NAMES}) == 1
    assert origin_of(folder / "bank/ours.state").nanoseconds == (consensus == "raft")
    everybody, (auditor,) = (
        exports["bank"][address["shared"]].parties,
        exports["bank"][address["passed_on"]].extended_to,
    )
    (insurer,) = {*exports["insurer"][address["marked"]].parties} - {auditor}
    (bank,) = {*everybody} - {insurer, auditor}
    members = dict(zip((bank, insurer, auditor), NAMES, strict=True))
    nodes = {name: FakeImporter(key, changes) for key, name in members.items()}

    async def unmoved():
        """Lets all members run until they wait only for a decision."""
        runs = {name: Agreement(importer_of(nodes[name]), exports[name], (), (), silent) for name in NAMES}
        for _ in range(4):
            await asyncio.gather(*(run.run(0) for run in runs.values()))
        found = [(name, each) for name, run in runs.items() for each in await run.results() if each.status == "differs"]
        return {(name, each.address): each.detail for name, each in found}

    for node in nodes.values():
        node.members = members
    found = await unmoved()
    assert found.keys() == {("auditor", address["factory"]), ("bank", address["passed_on"])}
    assert "you extended it to auditor" in found["bank", address["passed_on"]]
    assert address["passed_on"] not in nodes["insurer"].contracts

    exports["insurer"][address["passed_on"]] = replace(exports["insurer"][address["passed_on"]], parties=everybody)
    exports["auditor"][address["factory"]] = contracts_in(folder / "factory.state")[address["factory"]]
    assert await unmoved() == {}
    assert {name: node.contracts.keys() for name, node in nodes.items()} == {
        name: exports[name].keys() for name in NAMES
    }
    assert address["child"] not in json.dumps(nodes["auditor"].quorumkit_partyChanges())
    assert {change["state"] for change in changes} == {"done", "declined"}
