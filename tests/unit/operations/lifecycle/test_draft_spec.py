"""The options of `init` and `up` complete a spec of which the user has written only a part."""

from __future__ import annotations

import pytest

from quorumkit.cli.main import run
from quorumkit.model.device_key import device_keys
from quorumkit.model.directory import NetworkDirectory
from support.key_services import signing_program


def drafted(path, text):
    path.mkdir()
    (path / "quorumkit.yaml").write_text(text)
    return NetworkDirectory(path)


@pytest.mark.parametrize("name", ["", "name: ledger\n"])
def test_first_key_is_in_the_device(name, tmp_path):
    text = f"{name}keys:  # ours\n  validator: {signing_program(tmp_path / 'device')}\n"
    directory = drafted(tmp_path / "ledger", text)
    for _ in ("creates", "changes nothing"):
        assert run(["init", str(directory.path), "-n", "1"]) == 0
        assert directory.spec.read_text().startswith(text)
    spec = directory.read_spec()
    assert (spec.name, spec.nodes.total) == ("ledger", 1)
    assert [key.address for key in device_keys(directory.node("node1"))] == [spec.keys.validator]


@pytest.mark.parametrize(("text", "period"), [("", 60), ("consensus: {empty_block_period: 10s}\n", 10)])
def test_founder_gets_the_same_spec_as_without_a_draft(text, period, tmp_path):
    options = ["--member", "bank", "--host", "127.0.0.1", "--private", "--chain-id", "4711"]
    directory = drafted(tmp_path / "ledger", f"{text}keys: {{validator: 'command:/sign'}}\n")
    assert run(["init", str(directory.path), *options]) == 0
    assert run(["init", str(tmp_path / "other/ledger"), *options]) == 0
    found, usual = (NetworkDirectory(tmp_path / each).read_spec().model_dump() for each in ("ledger", "other/ledger"))
    usual["consensus"]["empty_block_period"] = period
    assert found == usual | {"keys": directory.read_spec().model_dump()["keys"]}


@pytest.mark.parametrize(
    ("text", "message"), [("nodes: {validators: 4}\n", "nodes.validators: 4, not 1"), ("kes: {}\n", "kes: ")]
)
def test_draft_that_is_wrong_or_contradicts_an_option_stays_as_it_is(text, message, tmp_path, capsys):
    directory = drafted(tmp_path / "ledger", text)
    assert run(["init", str(directory.path), "-n", "1"]) == 2
    assert message in capsys.readouterr().err
    assert (directory.spec.read_text(), directory.is_made()) == (text, False)
