"""A founder's chain id, and the lost files of a member's directory."""

import pytest
from click.testing import CliRunner

from quorumkit.cli.main import cli, run
from quorumkit.errors import CorruptFileError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.platforms.identities import keep_join_secret
from support.old_history import RECORDED

FOUNDER = ["--member", "bank", "--host", "127.0.0.1"]


@pytest.mark.parametrize(
    ("options", "warns"), [(FOUNDER, True), ([*FOUNDER, "--chain-id", "48213"], False), ([], False)]
)
def test_founder_hears_of_the_default_chain_id(tmp_path, options, warns):
    result = CliRunner().invoke(cli, ["init", str(tmp_path / "ledger"), "-n", "1", *options])
    assert (result.exit_code, "a --chain-id of its own" in " ".join(result.output.split())) == (0, warns)


@pytest.mark.parametrize(("options", "warns"), [([], False), (["--chain-id", "10"], True)])
def test_founder_of_a_migrated_ledger_is_not_told_to_change_its_chain_id(tmp_path, options, warns):
    words = ["init", str(tmp_path / "ledger"), "-n", "1", *FOUNDER, "--alloc", str(RECORDED / "public.state")]
    result = CliRunner().invoke(cli, [*words, *options])
    assert (result.exit_code, "--chain-id" in result.output) == (0, warns)


def test_lost_join_secret_is_never_a_new_one(tmp_path):
    with pytest.raises(CorruptFileError, match="missing or damaged"):
        keep_join_secret(NetworkDirectory(tmp_path))
    (tmp_path / "nodes/node2/exchange").mkdir(parents=True)
    (tmp_path / "nodes/node2/exchange/joined.json").touch()
    (copy := tmp_path / "nodes/node2/exchange/join-secret").write_text("the members' secret")
    keep_join_secret(NetworkDirectory(tmp_path))
    assert (tmp_path / "join-secret").read_text() == "the members' secret"
    copy.write_bytes(b"the \0\0\0\0ers' secret")
    keep_join_secret(NetworkDirectory(tmp_path))
    assert copy.read_text() == "the members' secret"


@pytest.mark.parametrize("command", ["init", "status"])
@pytest.mark.parametrize("content", [None, b"", b"name\0\0\0\0nk"])
def test_lost_spec_calls_for_the_backup_and_not_for_a_new_network(tmp_path, capsys, command, content):
    (tmp_path / "nodes").mkdir()
    (tmp_path / "genesis.json").touch()
    if content is not None:
        (tmp_path / "quorumkit.yaml").write_bytes(content)
    assert run([command, str(tmp_path)]) == 2
    assert "restore it from a backup" in capsys.readouterr().err


def test_damaged_configuration_of_the_transaction_manager_is_named_before_the_start(tmp_path, capsys):
    ledger = tmp_path / "ledger"
    assert run(["init", str(ledger), "-n", "1", "--private", *FOUNDER]) == 0
    (ledger / "nodes/node1/tm").mkdir(parents=True)
    (ledger / "nodes/node1/tm/tm.conf").write_bytes(bytes(8))
    assert run(["init", str(ledger)]) == 2
    assert "correct it, or remove it" in capsys.readouterr().err
