"""A large `genesis.alloc`, whose accounts are lines of JSON in quorumkit.yaml."""

from __future__ import annotations

import pytest

from quorumkit.errors import SpecError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.large_alloc import cut_accounts, load_spec_text
from quorumkit.model.spec_file import parse_spec, spec_to_yaml
from quorumkit.model.spec_writing import write_fields
from quorumkit.model.values import load_yaml

FIRST, SECOND, THIRD = ("0x" + digits * 20 for digits in ("11", "22", "33"))
ALLOC = {FIRST: {"code": "0x00", "storage": {hex(slot): "0x1" for slot in range(1001)}}, SECOND: 10**30}
SMALL = f'name: a\ngenesis:\n  alloc:\n    "{FIRST}": {{"nonce": 1}}\n'


def test_large_alloc_is_yaml_and_survives_an_edit(tmp_path):
    spec, directory = parse_spec({"name": "a", "genesis": {"alloc": ALLOC}}), NetworkDirectory(tmp_path)
    directory.spec.write_bytes(spec_to_yaml(spec))

    write_fields(directory, {"nodes.observers": 1})

    text = directory.spec.read_text()
    assert cut_accounts(text)[1].keys() == ALLOC.keys()
    assert parse_spec(load_yaml(text)) == directory.read_spec()
    assert (directory.read_spec().genesis, directory.read_spec().nodes.observers) == (spec.genesis, 1)


@pytest.mark.parametrize(
    "added",
    [
        "",
        f"    '{THIRD}': 5 ether\n",
        f'    "{THIRD}": 1e23\n',
        f'    "{THIRD}": 5  # a comment\n',
        f'    # a comment\n    "{THIRD}": 5\n',
        f'\n    "{THIRD}":\n      nonce: 2\n',
        "  gas_limit: 6000000\n",
    ],
)
def test_edited_alloc_reads_as_in_yaml(added):
    assert load_spec_text(SMALL + added) == load_yaml(SMALL + added)


def test_repeated_account_is_refused(tmp_path):
    directory = NetworkDirectory(tmp_path)
    directory.spec.write_text(f'{SMALL}    "{FIRST}": 5\n')

    with pytest.raises(SpecError, match="not valid YAML"):
        directory.read_spec()
