"""The inputs of the node image, without building it."""

from __future__ import annotations

import json
import re
import subprocess
from collections.abc import Sequence
from dataclasses import replace
from importlib import metadata
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from quorumkit.cli.network import image
from quorumkit.engines.base import Binary
from quorumkit.engines.binaries import GoModule
from quorumkit.errors import EngineError, RuntimeUnavailableError
from quorumkit.model.engine import engine_profile
from quorumkit.operations.lifecycle import image as build_image_stage
from quorumkit.platforms import image as build
from quorumkit.platforms.image import BASE, Base, Image, image_tag, inputs_digest, needed_requirements
from quorumkit.util.reporting import silent
from support.earlier import unpack
from support.paths import ROOT

LOCK = ROOT / "requirements.lock"
BINARY = Binary(Path("geth"), "1.13.15", "0" * 64)

SMALL_LOCK = """\
click==8.1 \\
    --hash=sha256:aa \\
    --hash=sha256:bb
    # via quorumkit
colorama==0.4 ; sys_platform == 'win32' \\
    --hash=sha256:cc
hatchling==1.0 \\
    --hash=sha256:dd
pip==24.0 \\
    --hash=sha256:ee
Ruamel_Yaml==0.19 \\
    --hash=sha256:ff
tomli==2.0 \\
    --hash=sha256:11
uvloop==1.0 \\
    --hash=sha256:22
"""


@pytest.fixture
def packages(monkeypatch: pytest.MonkeyPatch) -> dict[str, list[str]]:
    """The requirements of installed packages, by name."""
    asked = {
        "quorumkit": ["click>=8", "ruamel.yaml", "pip", "server[fast]"],
        "click": ['colorama; sys_platform == "win32"'],
        "ruamel-yaml": ['tomli; python_version < "3.12"', 'never; python_version < "3.11"'],
        "server": ['uvloop; extra == "fast"', 'slow; extra == "slow"'],
    }

    def requires(name: str) -> list[str]:
        if name not in asked:
            raise metadata.PackageNotFoundError(name)
        return asked[name]

    monkeypatch.setattr(metadata, "requires", requires)
    return asked


def names(requirements: str) -> list[str]:
    return re.findall(r"^(\S+)==", requirements, re.MULTILINE)


def test_only_runtime_dependencies_are_included(packages: dict[str, list[str]]) -> None:
    # tomli is for the image's Python even where another one builds it; uvloop for an extra that was asked for.
    assert names(needed_requirements(SMALL_LOCK)) == ["click", "Ruamel_Yaml", "tomli", "uvloop"]


def test_lock_entries_keep_their_hashes(packages: dict[str, list[str]]) -> None:
    text = needed_requirements(SMALL_LOCK)
    assert "click==8.1 \\\n    --hash=sha256:aa \\\n    --hash=sha256:bb\n" in text
    assert "# via" not in text


def test_newer_python_fetches_the_backports_that_the_image_needs() -> None:
    assert re.search(r"^backports-zstd==\S+ \\$", needed_requirements(LOCK.read_text()), re.MULTILINE)


def test_real_lock_gives_every_dependency_and_no_tool() -> None:
    taken = set(names(needed_requirements(LOCK.read_text())))
    assert {
        "aiohttp",
        "click",
        "btclib-secp256k1",
        "cffi",
        "pydantic-core",
        "ruamel-yaml",
        "typing-extensions",
    } <= taken
    assert not taken & {"pip", "hatchling", "editables", "pytest", "ruff", "pygments"}


def test_digest_follows_base_and_client_and_own_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    package = tmp_path / "package"
    package.mkdir()
    (package / "a.py").write_text("a = 1\n")
    (package / "__pycache__").mkdir()
    monkeypatch.setattr(build, "_package_root", lambda: package)
    first = inputs_digest(BINARY, BASE)
    (package / "__pycache__/a.pyc").write_bytes(b"compiled")
    assert inputs_digest(BINARY, BASE) == first
    changed = [inputs_digest(BINARY, "debian:12"), inputs_digest(Binary(Path("geth"), "1.13.15", "1" * 64), BASE)]
    for sha256 in "0" * 64, "1" * 64:
        helpers = {"cometbft": Binary(Path("cometbft"), "0.40.0", sha256)}
        changed.append(inputs_digest(replace(BINARY, helpers=helpers), BASE))
    (package / "a.py").write_text("a = 2\n")
    changed.append(inputs_digest(BINARY, BASE))
    (package / "a.py").rename(package / "b.py")
    changed.append(inputs_digest(BINARY, BASE))
    assert len({first, *changed}) == 7


def test_image_has_the_go_module_but_not_the_chart() -> None:
    """Both are links in a checkout. The node program reads the module for the JSON-RPC server's version."""
    own = {str(path) for path in build._own_files()}
    assert {"engines/rpc_module/go.mod", "engines/rpc_module/main.go"} <= own
    assert not [path for path in own if path.startswith("platforms/chart") or path.endswith("_test.go")]


def test_companion_programs_are_in_the_image(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    built: dict[str, Any] = {}

    def look(context: Path, tag: str, arguments: object, labels: dict[str, str], *_: object, **__: object) -> None:
        built.update(
            programs={path.name: path.read_text() for path in (context / "programs").iterdir()},
            materials=json.loads((context / "sbom.json").read_bytes())["components"],
            engine=labels["org.quorumkit.engine"],
        )

    (tmp_path / "site").mkdir()
    monkeypatch.setattr(build, "resolve_base_image", lambda name, progress, accept: Base(name, "sha256:1", None))
    monkeypatch.setattr(build, "_locked_packages", lambda progress, machine: tmp_path / "site")
    monkeypatch.setattr(build, "find_image", lambda tag: Image(tag, "sha256:1", "", BASE, 1))
    monkeypatch.setattr(build, "docker", lambda *arguments: "")
    monkeypatch.setattr(build, "_build", look)
    monkeypatch.setattr(
        build,
        "go_modules",
        lambda path: [GoModule(f"example/{path.name}", "v1.0.0"), GoModule("stdlib", "1.26")],
    )
    for name in "geth", "cometbft":
        (tmp_path / name).write_text(f"program {name}")
    comet = Binary(tmp_path / "cometbft", "0.40.0", "c" * 64)
    client = Binary(tmp_path / "geth", "1.17.11", "a" * 64, {"cometbft": comet})
    build.build_image("tag", engine_profile("geth", "bft"), client, silent)
    assert built["programs"] == {"geth": "program geth", "cometbft": "program cometbft"}
    assert built["engine"] == "geth 1.17.11 and cometbft 0.40.0"
    materials = [(each["type"], each["purl"]) for each in built["materials"] if "golang" in each["purl"]]
    assert materials == [
        ("application", "pkg:golang/github.com/ethereum/go-ethereum@v1.17.11"),
        ("application", "pkg:golang/example/cometbft@v0.40.0"),
        ("library", "pkg:golang/stdlib@1.26"),
    ]
    assert built["materials"][1]["hashes"] == [{"alg": "SHA-256", "content": "c" * 64}]


def test_concurrent_first_builds_share_their_packages(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    def overtaken_pip(command: list[str], **_: object) -> subprocess.CompletedProcess[str]:
        own = Path(command[command.index("--target") + 1])
        for folder in own, own.with_name(own.name.partition(".")[0]):
            (folder / "click").mkdir(parents=True)
        return subprocess.CompletedProcess(command, 0)

    monkeypatch.setenv("QUORUMKIT_CACHE", str(tmp_path))
    monkeypatch.setattr(subprocess, "run", overtaken_pip)
    site = build._locked_packages(silent, "x86_64")
    assert list(tmp_path.glob("image/*/*")) == [site / "click"]


def test_tag_is_valid_for_docker(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(build, "__version__", "1.2.0.dev3+g1234")
    assert image_tag("geth", "1.13.15") == "quorumkit/node:1.2.0.dev3-g1234-geth1.13.15"


@pytest.fixture
def builds(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> list[Sequence[str]]:
    """Records the base image of each build, and builds nothing."""
    made: list[Sequence[str]] = []
    monkeypatch.setattr(build, "resolve_base_image", lambda name, progress, accept: Base(name, "sha256:1", None))
    monkeypatch.setattr(build, "_locked_packages", lambda progress, machine: tmp_path)
    monkeypatch.setattr(build, "_copy_own_package", lambda site: None)
    monkeypatch.setattr(
        build, "_build", lambda context, tag, arguments, labels, progress, again: made.append(arguments["BASE"])
    )
    (tmp_path / "geth").write_text("client")
    return made


def present(monkeypatch: pytest.MonkeyPatch, base: str, inputs: str) -> None:
    image = Image("tag", "sha256:1", inputs, base, 1)
    monkeypatch.setattr(build, "find_image", lambda tag: image)


def test_image_of_the_same_inputs_is_not_built_again(
    builds: list[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    binary = Binary(tmp_path / "geth", "1.13.15", "0" * 64)
    present(monkeypatch, "mirror/debian:12", inputs_digest(binary, "mirror/debian:12"))
    build.build_image("tag", engine_profile("geth", "clique"), binary, silent)
    assert builds == []
    build.build_image("tag", engine_profile("geth", "clique"), binary, silent, base=BASE)
    build.build_image("tag", engine_profile("geth", "clique"), binary, silent, again=True)
    assert builds == [BASE, "mirror/debian:12"]


def test_base_that_was_named_once_is_kept_when_the_package_changes(
    builds: list[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    present(monkeypatch, "mirror/debian:12", "inputs of an older version")
    build.build_image("tag", engine_profile("geth", "clique"), Binary(tmp_path / "geth", "1.13.15", "0" * 64), silent)
    assert builds == ["mirror/debian:12"]


def test_missing_image_is_none_and_missing_daemon_is_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    from quorumkit.util.commands import refusal

    def missing(*arguments: str) -> str:
        raise refusal(["docker", *arguments], "Error response from daemon: No such image: x:1")

    monkeypatch.setattr("quorumkit.util.commands.docker", missing)
    assert build.find_image("x:1") is None

    def dead(*arguments: str) -> str:
        raise refusal(["docker", *arguments], "Cannot connect to the Docker daemon. Is the docker daemon running?")

    monkeypatch.setattr("quorumkit.util.commands.docker", dead)
    with pytest.raises(RuntimeUnavailableError, match="is not running"):
        build.find_image("x:1")


@pytest.fixture
def earlier_project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[tuple[str, ...]]:
    """Makes the working directory a Compose project of Quorumkit 0.1.0. Returns the docker commands of a build."""
    reports: list[tuple[str, ...]] = []
    monkeypatch.chdir(unpack("compose", tmp_path))

    monkeypatch.setattr(build_image_stage, "image_machine", lambda: "x86_64")
    monkeypatch.setattr(build_image_stage, "install_clients", lambda *_: BINARY)
    monkeypatch.setattr(build_image_stage, "build_image", lambda tag, *_, **__: Image(tag, "sha256:1", "", BASE, 1))
    monkeypatch.setattr(build_image_stage, "find_image", lambda tag: None)
    monkeypatch.setattr(build_image_stage, "docker", lambda *words: reports.append(words))
    return reports


def test_image_gets_the_name_that_an_old_project_uses(earlier_project: list[tuple[str, ...]]) -> None:
    result = CliRunner().invoke(image, ["build", "--json"])
    new = image_tag("geth", "1.13.15")
    assert json.loads(result.stdout)["also"] == "quorumkit/node:0.1.0-geth1.13.15"
    assert ("tag", new, "quorumkit/node:0.1.0-geth1.13.15") in earlier_project


def test_existing_image_keeps_its_name(earlier_project: list[tuple[str, ...]], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(build_image_stage, "find_image", lambda tag: Image(tag, "sha256:2", "", BASE, 1))
    assert CliRunner().invoke(image, ["build", "--dir", "."]).exit_code == 0
    assert [words[2] for words in earlier_project] == [build.chart_image_tag("geth", "1.13.15")]


@pytest.mark.parametrize(
    ("version", "engine", "consensus", "reason"),
    [
        ("1.13.15", "geth", "clique", None),
        ("1.17.11", "geth", "clique", "1.13.15 is the last version"),
        ("1.13.15", "geth", "bft", "cannot run bft"),
        ("1.13.15", "goquorum", "qbft", "not GoQuorum"),
    ],
)
def test_image_is_checked_for_a_client_that_can_run_the_network(
    version: str, engine: str, consensus: str, reason: str | None, tmp_path: Path
) -> None:
    client = tmp_path / "geth"
    client.write_text(f"#!/bin/sh\nprintf 'Geth\\nVersion: {version}-stable\\n'\n", encoding="utf-8")
    client.chmod(0o755)
    words = ["check", "--engine", engine, "--consensus", consensus, "--name", "node:2"]
    done = CliRunner().invoke(image, words, env={"QUORUMKIT_ENGINE_BINARY": str(client)})
    if reason is None:
        assert done.exit_code == 0
        return
    assert isinstance(done.exception, EngineError)
    assert reason in done.exception.message
    assert done.exception.hint == f"quorumkit image build --engine {engine} --consensus {consensus} --tag node:2"
