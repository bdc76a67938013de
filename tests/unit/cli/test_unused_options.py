"""An option that would have no effect is refused."""

from __future__ import annotations

from pathlib import Path

import pytest

from quorumkit.cli.main import run
from quorumkit.model.directory import NetworkDirectory

URL = "http://127.0.0.1:1"


@pytest.mark.parametrize(
    ("command", "reason"),
    [
        (f"verify bank --rpc {URL}", "DIR has no effect with --rpc"),
        (f"dashboard -d bank --rpc {URL}", "--dir has no effect with --rpc"),
        (f"export state --through bank/nodes/node1 --url {URL}", "--through has no effect with --rpc"),
        ("check bank --watch --timeout 5", "--timeout has no effect with --watch"),
        ("connect bank --api-key qk_1", "--api-key has no effect here"),
        ("load --compare file file --kind erc20", "--kind has no effect with --compare"),
        ("accounts -d bank --show-keys export keys", "--show-keys has no effect in front of `export`"),
        ("image build --quiet --json", "--quiet has no effect with --json"),
        ("node run bank/nodes/node1 --peers a,b", "--peers has no effect without --exchange"),
        ("node run bank/nodes/node1 --remote-key-file file", "--remote-key-file has no effect without --remote"),
        ("node run bank/nodes/node1 --gateway file", "--gateway has no effect without --health"),
        ("restore file new --identity file --passphrase-file file", "exclude each other"),
        ("upgrade bank --engine-binary file --image geth:1", "both name the client"),
        ("up pods --engine-binary file", "the nodes run in containers of a given image"),
    ],
)
def test_option_without_effect_is_refused(
    command: str,
    reason: str,
    generated: NetworkDirectory,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.chdir(generated.path.parent)
    Path("file").touch()
    Path("pods").mkdir()
    Path("pods/quorumkit.yaml").write_text("name: pods\nruntime: kubernetes\n")
    assert run(command.split()) == 2
    assert reason in "".join(capsys.readouterr())
