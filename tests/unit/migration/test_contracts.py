"""Reading private exports that GoQuorum 24.4.1 wrote."""

from __future__ import annotations

import json

import pytest

from quorumkit.errors import CorruptFileError, UsageError
from quorumkit.migration.contracts import contracts_in, read_private_export
from quorumkit.util.reporting import silent
from support.migration import EXPORTS

CONTRACTS = json.loads((EXPORTS / "contracts.json").read_text())


def test_export_has_only_the_contracts_of_its_node():
    contracts = contracts_in(EXPORTS / "node1.state")

    assert contracts.keys() == {CONTRACTS["pair"], CONTRACTS["disputed"]}
    pair = contracts[CONTRACTS["pair"]]
    assert [*pair.storage()] == [(f"0x{0:064x}", 12)]
    assert pair.parties == tuple(sorted((EXPORTS / f"node{number}.pub").read_text() for number in (1, 2)))


@pytest.mark.parametrize(
    ("damage", "error", "reason"),
    [
        (lambda text: text.replace('"value":"0xc"', '"value":"0xd"'), CorruptFileError, "the storage of"),
        (lambda text: text[: text.rindex('{"account"')], CorruptFileError, "state root"),
        (lambda text: text.replace('"parties":["', '"parties":["!'), CorruptFileError, "not TM public keys"),
        (lambda text: text.replace(',"private":true', ""), UsageError, "public state"),
        (lambda _: "{}", CorruptFileError, "not the state of a network"),
    ],
)
def test_damaged_export_is_refused(tmp_path, damage, error, reason):
    (tmp_path / "damaged").write_text(damage((EXPORTS / "node1.state").read_text()))

    with pytest.raises(error, match=reason):
        read_private_export(tmp_path / "damaged", silent)
