"""The geth engine without geth: finding the binary, its command line, and its exit messages."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import tempfile
import time
import tomllib
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from dataclasses import replace
from itertools import pairwise
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from quorumkit.engines import go_build, go_cache
from quorumkit.engines.base import Binary, installer_of
from quorumkit.engines.bft.versions.version_files import write_versions
from quorumkit.engines.binaries import GoModule, only_for, take_packaged
from quorumkit.engines.clique.driver import CliqueDriver
from quorumkit.engines.geth_common.install import SERVER
from quorumkit.engines.go_toolchain import GoToolchain, go_on_path
from quorumkit.engines.node_files import check_state_scheme, record_of
from quorumkit.engines.process_spec import ProcessSpec, client_of, in_order
from quorumkit.errors import EngineError, GenesisMismatchError, RpcError
from quorumkit.ethereum.rpc import Rpc
from quorumkit.model.engine import engine_profile
from quorumkit.model.versions import Versions
from quorumkit.util.addresses import Endpoint
from quorumkit.util.files import sha256_of
from quorumkit.util.reporting import Progress, silent
from support.samples import planned, spec_of

GETH = engine_profile("geth", "clique")
INSTALLER = installer_of("geth", "clique")
BFT = installer_of("geth", "bft")


def program(path: Path, script: str) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(0o755)
    return path


def geth(path: Path, version: str = "1.13.15") -> Path:
    return program(path, f"printf 'Geth\\nVersion: {version}-stable\\nArchitecture: amd64\\n'")


@pytest.fixture(autouse=True)
def server(cache: Path) -> Path:
    """The JSON-RPC server, which both engines need beside geth."""
    return put_into_cache(program(cache / f"engines/{SERVER.name}-{SERVER.version}/{SERVER.name}", ""), SERVER.version)


def test_matching_geth_version_is_accepted(tmp_path: Path) -> None:
    path = geth(tmp_path / "geth")
    binary = INSTALLER.find("1.13.15", override=path)
    assert binary is not None
    assert (binary.path, binary.version) == (path, "1.13.15")
    assert len(binary.sha256) == 64


@pytest.mark.parametrize(
    ("script", "expected"),
    [
        ("true", "not geth"),
        ("false", "not geth"),
        ("echo 'Version: 1.13.15'", "not geth"),
        ("printf 'Geth\\nVersion: 1.14.0-stable\\n'", "geth 1.14.0, but the spec requests 1.13.15"),
        ("printf 'Geth\\nVersion: 1.13.1-stable\\n'", "geth 1.13.1, but the spec requests 1.13.15"),
    ],
)
def test_another_program_or_version_is_refused(script: str, expected: str, tmp_path: Path) -> None:
    path = program(tmp_path / "geth", script)
    with pytest.raises(EngineError, match=expected) as caught:
        INSTALLER.find("1.13.15", override=path)
    assert str(path) in caught.value.message
    assert caught.value.hint


def test_missing_or_non_executable_binary_is_refused(tmp_path: Path) -> None:
    (tmp_path / "plain").write_text("x")
    for name, reported in (("missing", "no such file"), (".", "no such file"), ("plain", "not executable")):
        with pytest.raises(EngineError, match=reported):
            INSTALLER.find("1.13.15", override=tmp_path / name)


def test_unrunnable_or_hanging_binary_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = program(tmp_path / "geth", "")
    path.write_bytes(b"\x7fELF nonsense")
    with pytest.raises(EngineError, match="cannot be run"):
        INSTALLER.find("1.13.15", override=path)

    def hang(*arguments: object, **options: object) -> None:
        raise subprocess.TimeoutExpired("geth", 30)

    monkeypatch.setattr(subprocess, "run", hang)
    with pytest.raises(EngineError, match="cannot be run"):
        INSTALLER.find("1.13.15", override=path)


def test_bare_file_name_refers_to_the_working_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It is not looked up on PATH."""
    program(tmp_path / "bin/geth", "true")
    geth(tmp_path / "here/geth")
    monkeypatch.setenv("PATH", str(tmp_path / "bin"), prepend=":")
    monkeypatch.chdir(tmp_path / "here")
    binary = INSTALLER.find("1.13.15", override=Path("geth"))
    assert binary is not None
    assert binary.path == tmp_path / "here/geth"


def put_into_cache(path: Path, version: str = "1.13.15") -> Path:
    now = path.stat()
    record = {"version": version, "sha256": "ab" * 32, "size": now.st_size, "mtime_ns": now.st_mtime_ns}
    path.with_suffix(".json").write_text(json.dumps(record))
    return path


def test_binary_in_the_cache_is_found(cache: Path) -> None:
    assert INSTALLER.find("1.13.15") is None
    path = put_into_cache(geth(cache / "engines/geth-1.13.15/geth"))
    binary = INSTALLER.find("1.13.15")
    assert binary is not None
    assert binary.path == path
    assert INSTALLER.install("1.13.15", progress=silent) == binary


@pytest.mark.parametrize("record", ["", "{", "[]", "null", "{}", '{"version": "1.13.15"}'])
def test_broken_cache_record_triggers_a_rebuild(record: str, cache: Path) -> None:
    path = put_into_cache(geth(cache / "engines/geth-1.13.15/geth"))
    path.with_suffix(".json").write_text(record)
    assert INSTALLER.find("1.13.15") is None


def test_modified_cached_binary_is_not_used(cache: Path) -> None:
    path = put_into_cache(geth(cache / "engines/geth-1.13.15/geth"))
    path.write_text("#!/bin/sh\n")
    assert INSTALLER.find("1.13.15") is None
    path.unlink()
    assert INSTALLER.find("1.13.15") is None


def test_another_version_cannot_be_built(cache: Path) -> None:
    with pytest.raises(EngineError, match=r"only releases of geth 1\.13 can be built, not 1\.10\.0") as caught:
        INSTALLER.install("1.10.0", progress=silent)
    assert "--engine-binary" in (caught.value.hint or "")


def test_build_does_not_start_without_disk_space(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorumkit.engines.go_build.shutil.disk_usage", lambda place: SimpleNamespace(free=279 * 10**7))
    with pytest.raises(EngineError, match=r"building geth and CometBFT takes 2\.8 GB of disk.* 2\.7 GB free") as caught:
        BFT.install("1.17.12", progress=silent)
    assert "QUORUMKIT_CACHE" in (caught.value.hint or "")


def test_failed_build_shows_the_compiler_error(tmp_path: Path, cache: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    program(tmp_path / "bin/go", 'test "$1" = env && echo go1.26.8 && exit\necho "dial tcp: no route" >&2\nexit 1')
    monkeypatch.setenv("PATH", str(tmp_path / "bin"), prepend=":")
    with pytest.raises(EngineError, match="geth could not be built: dial tcp: no route"):
        INSTALLER.install("1.13.15", progress=silent)
    assert INSTALLER.find("1.13.15") is None


def fake_go(path: Path, monkeypatch: pytest.MonkeyPatch, build: str) -> Path:
    """Puts a `go` on PATH that writes the arguments of each build into a file, which is returned. `build` is the shell
    script of a build, in which $1 is the output."""
    noted = path / "builds"
    profile = path / "module/cmd/geth/default.pgo"
    profile.parent.mkdir(parents=True)
    profile.touch()
    script = f"""
        test "$1" = env && echo go1.26.8 && exit
        test "$1 $2" = "mod edit" && echo "${{3#*=}}" | tr @ " " > selected && exit
        test "$1 $2" = "list -deps" && echo "$3" >> {path}/fetched && exit
        test "$1 $4" = "list -retracted" && {{ cat {path}/retracted 2> /dev/null; exit 0; }}
        test "$1" = list && cat selected && exit
        test "$1" = mod && echo '{{"Dir": "{path}/module"}}' && exit
        echo "CGO_ENABLED=$CGO_ENABLED $*" >> {noted}
        while test "$1" != -o; do shift; done
        shift
        {build}
    """
    program(path / "bin/go", script)
    monkeypatch.setenv("PATH", str(path / "bin"), prepend=":")
    monkeypatch.delenv("CC", raising=False)
    return noted


@pytest.mark.parametrize(("compiler", "tried"), [("exit 0", ["1", "0"]), ("exit 1", ["0"])])
def test_build_uses_cgo_and_falls_back_without_it(
    compiler: str, tried: list[str], tmp_path: Path, cache: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Here the build with C fails after all."""
    noted = fake_go(tmp_path, monkeypatch, "test $CGO_ENABLED = 1 && exit 1; echo built > $1")
    program(tmp_path / "bin/cc", compiler)
    assert BFT.install("1.17.12", progress=silent).path.read_text() == "built\n"
    builds = [line.split() for line in noted.read_text().splitlines()]
    assert [words[0] for words in builds if words[-1].endswith("/geth")] == [f"CGO_ENABLED={each}" for each in tried]


def test_programs_are_built_in_turn_to_share_compiled_packages(
    tmp_path: Path, cache: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Go compiles a package again for other tags or another profile."""
    monkeypatch.setattr(go_build, "memory_for_each_tool", lambda: None)
    shutil.rmtree(cache / "engines")
    alone = f"mkdir {tmp_path}/running || exit 1; sleep 0.1; rmdir {tmp_path}/running"
    noted = fake_go(tmp_path, monkeypatch, f"{alone}; echo a/package >&2; echo > $1")
    program(tmp_path / "bin/cc", "exit 0")
    reports: list[tuple[str, int, int]] = []
    binary = BFT.install("1.17.12", progress=lambda what, done=0, total=0: reports.append((what, done, total)))
    assert set(binary.helpers) == {"cometbft", "cometbft-0.40.0", SERVER.name}

    builds = [line.split() for line in noted.read_text().splitlines()]
    assert [words[-1].rpartition("/")[2] for words in builds] == ["geth", ".", "cometbft", "cometbft"]
    shared = {tuple(word for word in words if word.startswith(("-tags", "-pgo", "-trimpath"))) for words in builds}
    assert shared == {("-trimpath", "-tags=netgo,osusergo", f"-pgo={tmp_path}/module/cmd/geth/default.pgo")}
    assert len({tuple(word for word in words if word.startswith("-gcflags")) for words in builds}) == 1

    assert {(what.partition(" with ")[0], total) for what, _, total in reports} == {
        (f"building geth 1.17.12, CometBFT 0.40.1, CometBFT 0.40.0 and JSON-RPC server {SERVER.version}", reports[0][2])
    }
    done = [each for _, each, _ in reports]
    assert done == sorted(done) and done[-1] <= reports[0][2]


@pytest.mark.parametrize(
    ("cores", "done", "elapsed", "left"),
    [
        (2, 0, 0, "about 5 minutes"),
        (8, 0, 0, "about a minute"),
        (64, 0, 0, "about a minute"),
        (2, 10, 15, "about 7 minutes"),
        (2, 800, 80, "about 2 minutes"),
        (2, 800, 800, "about 11 minutes"),
        (2, 1590, 800, "less than a minute"),
    ],
)
def test_time_left_follows_the_speed_so_far(cores, done, elapsed, left, monkeypatch):
    monkeypatch.setattr(go_build, "processors", lambda: cores)
    monkeypatch.setattr(go_build, "_PACKAGE_SECONDS", 0.4)
    assert go_build.time_left(done, 1600, elapsed) == f"{left} left"


def test_cometbft_compiles_beside_the_end_of_geth_and_stops_if_that_fails(tmp_path, cache, monkeypatch):
    monkeypatch.setattr(go_build, "memory_for_each_tool", lambda: 2**30)
    script = f"""
        case $2 in */cometbft) touch {tmp_path}/began; exec sleep 600;; esac
        seq 900 >&2
        until test -e {tmp_path}/began; do sleep 0.01; done
        exit 1
    """
    noted = fake_go(tmp_path, monkeypatch, script)
    program(tmp_path / "bin/cc", "exit 1")
    with pytest.raises(EngineError, match="geth could not be built"):
        BFT.install("1.17.12", progress=silent)
    assert len(noted.read_text().splitlines()) == 2


def test_failed_build_of_cometbft_is_reported_and_geth_is_kept(tmp_path, cache, monkeypatch):
    fake_go(tmp_path, monkeypatch, "case $2 in */cometbft) exit 1;; esac; echo > $1")
    with pytest.raises(EngineError, match="CometBFT could not be built"):
        BFT.install("1.17.12", progress=silent)
    assert BFT.find("1.17.12", alone=True)


def test_modules_of_cometbft_are_fetched_while_geth_compiles(tmp_path, cache, monkeypatch):
    fake_go(tmp_path, monkeypatch, f"until grep -qs cmd/cometbft {tmp_path}/fetched; do sleep 0.01; done; echo > $1")
    assert only_for((), BFT).install("1.17.12", progress=silent)


@pytest.mark.parametrize(
    ("output", "reason", "hint"),
    [
        (r"# a/swiss\nmap.go:1:2: undefined: fastrand64\nanother/package", "undefined: fastrand64$", "another Go"),
        (r"go: downloading a v1\ngo: a@v1: dial tcp: no route", "no route$", "module proxy"),
        (r"a/large: compile: signal: killed", "was killed", "memory"),
        (r"# a/large\nwrite x: no space left on device", "no space left", "free 1.7 GB"),
    ],
)
def test_hint_fits_the_cause_of_a_failed_build(output, reason, hint, tmp_path, cache, monkeypatch):
    fake_go(tmp_path, monkeypatch, f"printf '{output}\\n' >&2; exit 1")
    program(tmp_path / "bin/cc", "exit 1")
    with pytest.raises(EngineError, match=reason) as caught:
        BFT.install("1.17.12", progress=silent)
    assert hint in caught.value.hint


def test_retracted_version_is_not_built(tmp_path, cache, monkeypatch):
    fake_go(tmp_path, monkeypatch, "echo > $1")
    (tmp_path / "retracted").write_text("retracted: it halts the chain")
    with pytest.raises(EngineError, match=r"geth 1\.17\.99 was retracted: it halts the chain"):
        BFT.install("1.17.99", progress=silent)
    assert BFT.install("1.17.11", progress=silent)  # its checksums are pinned, so Go is not asked


@pytest.mark.parametrize(
    ("own", "has_wheel", "used"),
    [
        ("go1.26.8", True, "go1.26.8 ("),
        ("go1.28.0", True, "go1.27.3 ("),
        ("go1.25.0", True, "go1.27.3 ("),
        ("go1.25.0", False, "go1.25.0, which lacks security fixes"),
        ("go1.28.0", False, None),
    ],
)
def test_packaged_go_replaces_one_that_is_too_new_or_lacks_fixes(own, has_wheel, used, tmp_path, cache, monkeypatch):
    fake_go(tmp_path, monkeypatch, "echo > $1")
    go = tmp_path / "bin/go"
    go.write_text(go.read_text().replace("go1.26.8", own))

    def fetch(progress: Progress) -> GoToolchain:
        if not has_wheel:
            raise EngineError("no packaged Go")
        return GoToolchain(str(go), "go1.27.3", dict(os.environ), disposable=None)

    monkeypatch.setattr(go_build, "go_from_wheel", fetch)
    reports = []
    with nullcontext() if used else pytest.raises(EngineError, match="no packaged Go"):
        INSTALLER.install("1.13.15", progress=lambda what, *_: reports.append(what))
        assert f"with {used}" in reports[0]


@pytest.mark.parametrize(
    ("agreed", "has_blocks", "chosen", "built"),
    [
        (None, False, [], {"0.40.1"}),
        ("0.40.1", True, [], {"0.40.1"}),
        ("0.40.0", False, [], {"0.40.1", "0.40.0"}),
        (None, True, [], {"0.40.1", "0.40.0"}),
        (None, False, ["0.40.0"], {"0.40.0"}),
        (None, False, ["0.40.0", "0.40.1"], {"0.40.1", "0.40.0"}),
    ],
)
def test_first_cometbft_is_built_only_for_nodes_that_need_it(agreed, has_blocks, chosen, built, tmp_path, monkeypatch):
    fake_go(tmp_path, monkeypatch, "echo > $1")
    node = tmp_path / "node2"
    (node / "data").mkdir(parents=True)
    if agreed:
        write_versions(node, Versions(agreed=agreed))
    if has_blocks:
        (node / "cometbft/data/blockstore.db").mkdir(parents=True)
    installer = BFT.choosing(chosen)
    assert {*only_for([tmp_path / "node1", node], installer).install("1.17.12", progress=silent).cometbft} == built
    assert {*installer.find("1.17.12").cometbft} == built  # as the node program looks for it
    assert "0.40.0" in installer.install("1.17.12", progress=silent).cometbft  # as for an image


def test_failed_build_cancels_the_next_build(tmp_path: Path, cache: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    noted = fake_go(tmp_path, monkeypatch, "echo 'dial tcp: no route' >&2; exit 1")
    program(tmp_path / "bin/cc", "exit 1")
    temporary = tmp_path / "tmp"
    temporary.mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(temporary))
    with pytest.raises(EngineError, match="geth could not be built: dial tcp: no route"):
        BFT.install("1.17.12", progress=silent)
    assert len(noted.read_text().splitlines()) == 1
    assert list(temporary.iterdir()) == []


def install_clients(folder: Path, monkeypatch: pytest.MonkeyPatch, *names: str) -> Path:
    """Installs a package quorumkit-clients with these programs, and returns their directory."""
    package = folder / "site/quorumkit_clients"
    listed = {}
    for name in names:
        path = program(package / "bin" / name, f"echo {name} of the package")
        path.chmod(0o644)  # as an installer leaves it that ignores the executable bit
        listed[name] = sha256_of(path)
    (package / "programs.json").write_text(json.dumps({"version": "0.3.0", "programs": listed}))
    monkeypatch.syspath_prepend(str(folder / "site"))
    return package / "bin"


def test_programs_come_from_the_first_source_that_has_them(
    tmp_path: Path, cache: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The order is: named by the user, the installed package, the cache."""
    built = put_into_cache(geth(cache / "engines/geth-1.17.12/geth", "1.17.12"), "1.17.12")
    comet = put_into_cache(program(cache / "engines/cometbft-0.40.1/cometbft", ""), "0.40.1")
    put_into_cache(program(cache / "engines/cometbft-0.40.0/cometbft", ""), "0.40.0")
    found = BFT.find("1.17.12")
    assert found and (found.path, found.helpers["cometbft"].path) == (built, comet)

    packaged = install_clients(tmp_path, monkeypatch, "geth-1.17.12", "cometbft-0.40.1", "cometbft-0.40.0")
    found = BFT.find("1.17.12")
    assert found and found.path.read_bytes() == (packaged / "geth-1.17.12").read_bytes()
    assert found.sha256 == sha256_of(found.path)
    assert os.access(found.path, os.X_OK) and found.path.is_relative_to(cache)
    assert found.helpers["cometbft"].path != comet
    assert found.helpers[SERVER.name].path.parent.parent == cache / "engines"  # the package has none
    assert BFT.find("1.17.12") == found

    named = geth(tmp_path / "geth", "1.17.12")
    found = BFT.find("1.17.12", override=named)
    assert found and found.path == named


def test_each_consensus_kind_has_its_own_geth_in_the_package(
    tmp_path: Path, cache: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    install_clients(tmp_path, monkeypatch, "geth-1.13.15", "geth-1.17.12", "cometbft-0.40.1", "cometbft-0.40.0")
    for installer, version in ((INSTALLER, "1.13.15"), (BFT, "1.17.12")):
        found = installer.find(version)
        assert found and f"geth-{version} of the package" in found.path.read_text()
        state = next(finding for finding in installer.findings() if finding.subject == f"geth {version}")
        assert state.verdict == "ok" and "from the package quorumkit-clients" in state.text


def test_packaged_programs_survive_uninstalling_the_package(
    tmp_path: Path, cache: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A running network may have to start its client again."""
    packaged = install_clients(tmp_path, monkeypatch, "geth-1.17.12", "cometbft-0.40.1", "cometbft-0.40.0")
    before = BFT.find("1.17.12")
    assert before
    shutil.rmtree(packaged.parent)
    assert BFT.find("1.17.12") == before


def test_mismatched_package_is_ignored_and_doctor_says_why(
    tmp_path: Path, cache: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    packaged = install_clients(tmp_path, monkeypatch, "geth-1.17.10", "cometbft-0.40.1", "cometbft-0.40.0")
    findings = {finding.subject: finding for finding in BFT.findings()}
    assert "from the package quorumkit-clients 0.3.0" in findings["CometBFT 0.40.0"].text
    other = findings["geth 1.17.12"]
    assert (
        other.verdict == "note" and "quorumkit-clients 0.3.0 is not used: it does not have this version" in other.text
    )
    assert BFT.find("1.17.12") is None

    put_into_cache(geth(cache / "engines/geth-1.17.12/geth", "1.17.12"), "1.17.12")
    (packaged / "cometbft-0.40.0").write_text("changed")
    assert "0.40.0" not in BFT.find("1.17.12").cometbft
    text = next(finding.text for finding in BFT.findings() if finding.subject == "CometBFT 0.40.0")
    assert text.startswith("not built yet") and "was changed or is missing" in text


def test_only_programs_missing_from_the_package_are_built(
    tmp_path: Path, cache: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    shutil.rmtree(cache / "engines")
    noted = fake_go(tmp_path, monkeypatch, "echo built > $1")
    install_clients(tmp_path, monkeypatch, "geth-1.17.12", "cometbft-0.40.1", "cometbft-0.40.0")
    binary = BFT.install("1.17.12", progress=silent)
    assert binary.helpers[SERVER.name].path.read_text() == "built\n"
    assert "of the package" in binary.path.read_text()
    assert len(noted.read_text().splitlines()) == 1


def test_older_client_gets_a_new_rpc_server(tmp_path: Path, cache: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """After an upgrade of Quorumkit, whose JSON-RPC server has changed."""
    older = put_into_cache(geth(cache / "engines/geth-1.17.10/geth", "1.17.10"), "1.17.10")
    fake_go(tmp_path, monkeypatch, "echo built > $1")
    binary = BFT.install("1.17.10", progress=silent)
    assert binary.path == older and binary.helpers["cometbft"].path.read_text() == "built\n"


def test_new_rpc_server_replaces_unused_old_servers(
    tmp_path: Path, cache: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    older = [cache / f"engines/{SERVER.name}-{name}/{SERVER.name}" for name in ("unused", "running", "used")]
    client = put_into_cache(geth(cache / "engines/geth-1.13.14/geth", "1.13.14"), "1.13.14")
    for path in [client, *older]:
        put_into_cache(program(path, ""), path.parent.name.rpartition("-")[2])
        os.utime(path.with_suffix(".json"), (0, 0))
    go_cache.hold(Binary(client, "1.13.14", "", helpers={SERVER.name: Binary(older[1], "running", "")}))
    assert go_cache.find_built(SERVER, "used")
    shutil.rmtree(cache / f"engines/{SERVER.name}-{SERVER.version}")
    install_clients(tmp_path, monkeypatch, f"{SERVER.name}-{SERVER.version}")
    assert take_packaged(SERVER, SERVER.version)
    assert [path.exists() for path in (client, *older)] == [True, False, True, True]


def test_builds_with_a_downloaded_compiler_take_turns_and_clean_up(
    tmp_path: Path, cache: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    home = tmp_path / "go-toolchain"
    monkeypatch.setattr(go_build, "go_on_path", lambda oldest: None)

    def fetch(progress: Progress) -> GoToolchain:
        home.mkdir()  # fails if another build is using it
        return GoToolchain(str(tmp_path / "go"), "go1.26.6", {}, disposable=home)

    def built(programs: object, toolchain: GoToolchain, progress: Progress) -> None:
        time.sleep(0.1)
        raise KeyboardInterrupt

    monkeypatch.setattr(go_build, "go_from_wheel", fetch)
    monkeypatch.setattr(go_build, "_build_all", built)
    with ThreadPoolExecutor() as pool:
        ended = [
            pool.submit(each.install, version, progress=silent)
            for each, version in ((INSTALLER, "1.13.15"), (BFT, "1.17.12"))
        ]
        assert [type(each.exception()) for each in ended] == [KeyboardInterrupt, KeyboardInterrupt]
    assert not home.exists()


def comet(path: Path, monkeypatch: pytest.MonkeyPatch, version: str = "v0.40.0") -> Path:
    modules = {path: [GoModule("github.com/cometbft/cometbft", version)]}
    monkeypatch.setattr("quorumkit.engines.bft.install.go_modules", lambda path: modules.get(path, []))
    return program(path, "echo 0.39.0")


@pytest.mark.parametrize(
    ("linked", "script", "versions"),
    [
        ("v0.40.5", "echo 0.39.0", "510"),
        ("(devel)", "echo 0.40.5+abc", "510"),
        ("(devel)", "echo 0.39.0 # types/time.WeightedMedianLegacy", "10"),
        ("(devel)", "echo 0.39.0", "0"),
    ],
)
def test_chosen_cometbft_comes_with_the_shipped_ones_before_it(linked, script, versions, tmp_path, monkeypatch):
    path = program(comet(tmp_path / "mine", monkeypatch, linked), script)
    *comets, _ = BFT.choosing([str(path)]).helpers_for(None).values()
    assert (comets[0].path, [each.version for each in comets]) == (path, [f"0.40.{patch}" for patch in versions])


@pytest.mark.skipif(go_on_path() is None, reason="PATH has no Go")
def test_unpinned_version_is_not_built_without_its_checksums(cache, monkeypatch):
    monkeypatch.setenv("GOPROXY", "off")
    with pytest.raises(EngineError, match=r"geth 1\.17\.99 cannot be fetched"):
        BFT.install("1.17.99", progress=silent)
    monkeypatch.setenv("GOSUMDB", "off")
    with pytest.raises(EngineError, match="checksums cannot be verified"):
        BFT.install("1.17.99", progress=silent)


def test_cometbft_that_cannot_run_is_refused_before_any_switch(tmp_path, cache, monkeypatch):
    (path := comet(tmp_path / "mine", monkeypatch, "v0.40.5")).write_bytes(b"for another processor")
    with pytest.raises(EngineError, match="cannot be run"):
        BFT.choosing([str(path)]).install("1.17.12", progress=silent)


def test_cometbft_is_found_beside_the_named_geth(tmp_path: Path, cache: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    named = geth(tmp_path / "bin/geth", "1.17.12")
    assert BFT.find("1.17.12", override=named) is None
    path = comet(tmp_path / "bin/cometbft", monkeypatch)
    found = BFT.find("1.17.12", override=named)
    assert found is not None
    assert (found.path, found.helpers["cometbft"].path, found.helpers["cometbft"].version) == (named, path, "0.40.0")
    comet(path, monkeypatch, "v0.38.0")
    with pytest.raises(EngineError, match=r"CometBFT 0\.38\.0 is not a patch release of 0\.40"):
        BFT.find("1.17.12", override=named)
    comet(tmp_path / "elsewhere", monkeypatch)
    with pytest.raises(EngineError, match="not CometBFT"):
        BFT.find("1.17.12", override=named)


@pytest.mark.parametrize(
    ("script", "found"),
    [
        ("echo go1.23", True),
        ("echo go1.26.8", True),
        ("echo go1.27.5 X:jsonv2", True),
        ("echo go1.28rc1", False),
        ("echo go1.28.0", False),
        ("echo go1.22.9", False),
        ("echo devel", False),
        ("exit 1", False),
    ],
)
def test_only_a_supported_go_is_used(script: str, found: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    program(tmp_path / "bin/go", script)
    monkeypatch.setenv("PATH", str(tmp_path / "bin"), prepend=":")
    assert (go_on_path() is not None) is found


def test_commands_name_no_path_below_the_network() -> None:
    """They run in the node's directory, so that sockets stay short and secrets out of sight."""
    network = planned(spec_of(2))
    command = client_of(GETH.processes(Binary(Path("/cache/geth"), "", ""), record_of(network, network.node(1)))).argv
    assert command[0] == "/cache/geth"
    assert not [word for word in command[1:] if word.startswith("/")]
    assert command[command.index("--datadir") + 1] == "data"
    assert command[command.index("--ipcpath") + 1] == "data/client.ipc"


def test_client_starts_without_account_sealing_or_http_port() -> None:
    network = planned(spec_of(2))
    command = client_of(GETH.processes(Binary(Path("/cache/geth"), "", ""), record_of(network, network.node(1)))).argv
    assert command[command.index("--networkid") + 1] == "1337"
    assert "--unlock" not in command  # it would unlock before it imports its peers' blocks
    assert "--http.addr=" in command  # the JSON-RPC server has the port
    assert "--mine" not in command


@pytest.mark.parametrize(("state", "mode"), [("archive", "archive"), ("pruned", "full")])
def test_state_scheme_follows_the_spec(state: str, mode: str) -> None:
    network = planned(spec_of(1, engine={"state": state, "cache": 64}))
    command = client_of(GETH.processes(Binary(Path("geth"), "", ""), record_of(network, network.node(1)))).argv
    assert command[command.index("--gcmode") + 1] == mode
    assert command[command.index("--cache") + 1] == "64"


def test_rpc_server_runs_private_transactions_only_if_enabled() -> None:
    def command(**manager: Any) -> list[str]:
        network = planned(spec_of(2, consensus={"kind": "bft"}, **manager))
        manager_at = Endpoint("127.0.0.1", 9001)
        nodes = tuple(
            replace(
                node,
                identity=replace(node.identity, tm_key=f"key{node.ordinal}"),
                endpoints=replace(node.endpoints, tm=manager_at),
            )
            for node in network.nodes
        )
        record = record_of(replace(network, nodes=nodes), nodes[0])
        binary = Binary(Path("geth"), "", "", helpers={"cometbft": Binary(Path("cometbft"), "", "")})
        parts = engine_profile("geth", "bft").processes(binary, record)
        return list(next(part.argv for part in parts if isinstance(part, ProcessSpec) and part.name == "rpc"))

    assert {"--tm", "--private-state"}.isdisjoint(command())
    flags = dict(pairwise(command(transaction_manager={"always_for": ["node2"]})))
    assert (flags["--tm"], flags["--private-state"], flags["--always-for"]) == ("tm/tm.ipc", "data/private", "key2")
    assert "--always-for" not in command(transaction_manager={})


def test_geth_keeps_past_states_unless_the_spec_says_otherwise(tmp_path: Path) -> None:
    profile = engine_profile("geth", "bft")

    def flags(**engine: Any) -> dict[str, str]:
        network = planned(spec_of(1, consensus={"kind": "bft"}, engine=engine))
        binary = Binary(Path("geth"), "", "", helpers={"cometbft": Binary(Path("cometbft"), "", "")})
        command = client_of(profile.processes(binary, record_of(network, network.node(1)))).argv
        return dict(pairwise(command))

    kept = flags()
    assert (kept["--state.scheme"], kept["--gcmode"], kept["--history.state"]) == ("path", "archive", "0")
    pruned = flags(state="pruned")
    assert (pruned["--state.scheme"], pruned["--gcmode"]) == ("path", "full")
    assert flags(state="archive")["--state.scheme"] == "hash"

    chain = tmp_path / profile.chain
    (chain / "ancient/state").mkdir(parents=True)
    for state in ("pruned", "history"):  # one can be changed into the other
        check_state_scheme(profile, state, [tmp_path])
    with pytest.raises(GenesisMismatchError, match="created with pruned or history"):
        check_state_scheme(profile, "archive", [tmp_path])


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("Fatal: Failed to unlock account 0x12", "Failed to unlock account 0x12"),
        ("CRIT [01-02|03:04:05.678] Failed to write block", "Failed to write block"),
        ("panic: runtime error: index out of range", "runtime error: index out of range"),
        ("flag provided but not defined: -x", "flag provided but not defined: -x"),
        ("INFO [01-02|03:04:05.678] Imported new chain segment", None),
        ("WARN [01-02|03:04:05.678] Fatal: is only quoted here", None),
        (
            "panic: (*withstack.withStack) 0x2f7620859a10",
            "the database cannot be written: no space left on device, or a disk error",
        ),
        ("", None),
    ],
)
def test_exit_messages_are_explained(line: str, reason: str | None) -> None:
    network = planned(spec_of(1))
    client = client_of(GETH.processes(Binary(Path("geth"), "", ""), record_of(network, network.node(1))))
    assert client.exit_reason(line) == reason


def test_geth_with_a_permanently_locked_database_is_stopped_with_the_reason() -> None:
    """After a failed write geth kept answering, and its node stayed behind until it was restarted by hand."""
    network = planned(spec_of(1, consensus={"kind": "bft"}))
    binary = Binary(Path("geth"), "", "", helpers={"cometbft": Binary(Path("cometbft"), "", "")})
    geth = client_of(engine_profile("geth", "bft").processes(binary, record_of(network, network.node(1))))
    line = (
        "ERROR[12-17|19:33:16.302] RPC method engine_forkchoiceUpdatedV3 crashed: write data/5886.log: file too large"
    )
    assert geth.is_hang_message(line)
    assert geth.exit_reason(line) == "write data/5886.log: file too large"
    # Any client can make this request.
    assert not geth.is_hang_message("ERROR[12-17|19:33:16.302] RPC method debug_traceCall crashed: no such index")


def test_cometbft_that_cannot_write_is_stopped_with_the_reason() -> None:
    """It keeps running but no longer votes: a full disk once halted a network even after space was freed."""
    network = planned(spec_of(1, consensus={"kind": "bft"}))
    binary = Binary(Path("geth"), "", "", helpers={"cometbft": Binary(Path("cometbft"), "", "")})
    parts = engine_profile("geth", "bft").processes(binary, record_of(network, network.node(1)))
    (comet,) = (part for part in parts if isinstance(part, ProcessSpec) and part.name == "cometbft")
    for line, reason in (
        (
            'E[2026] CONSENSUS FAILURE!!! module=consensus err="\\"failed to save\\": file too large" stack="x"',
            '"failed to save": file too large',
        ),
        (
            'E[2026] Periodic WAL flush failed module=consensus wal=a err="write a: no space left on device"',
            "write a: no space left on device",
        ),
    ):
        assert comet.is_hang_message(line)
        assert comet.exit_reason(line) == reason
    other = 'E[2026] failed signing vote module=consensus err="not now"'
    assert (comet.is_hang_message(other), comet.exit_reason(other)) == (False, None)


def test_json_rpc_server_stops_before_the_client() -> None:
    """Parts are stopped in reverse order, so geth accepts no transaction that the server does not store."""
    network = planned(spec_of(1, consensus={"kind": "bft"}))
    binary = Binary(Path("geth"), "", "", helpers={"cometbft": Binary(Path("cometbft"), "", "")})
    parts = in_order(engine_profile("geth", "bft").processes(binary, record_of(network, network.node(1))))
    names = [part.name for part in parts]
    assert names.index("geth") < names.index("bridge") < names.index("cometbft")
    assert names.index("geth") < names.index("rpc")


class FakeClient:
    """Answers like geth while a validator gets ready, and records the calls."""

    def __init__(self, answers: dict[str, list[Any]]) -> None:
        self.answers = answers
        self.asked: list[str] = []

    async def call(self, method: str, *params: Any, timeout: float = 10) -> Any:
        self.asked.append(method)
        answer = self.answers.get(method, [None])
        answer = answer.pop(0) if len(answer) > 1 else answer[0]
        if isinstance(answer, Exception):
            raise answer
        return answer


def peer(eth: object) -> list[dict[str, Any]]:
    return [{"protocols": {"eth": eth}}]


async def test_sealing_starts_after_peers_are_ready_and_the_stop_took_effect() -> None:
    client = FakeClient(
        {
            "admin_peers": [peer("handshake"), peer("handshake"), peer({"version": 68})],
            "eth_mining": [True, True, False],
        }
    )
    network = planned(spec_of(2))
    await CliqueDriver().seal(cast("Rpc", client), record_of(network, network.node(1)))
    assert client.asked == [
        *["admin_peers"] * 3,
        "miner_stop",
        *["eth_mining"] * 3,
        "miner_setExtra",
        "miner_start",
    ]


async def unlock(client: FakeClient, password: str) -> None:
    await CliqueDriver().open_account(cast("Rpc", client), "0x12", password)


async def test_wrong_password_is_distinguished_from_a_slow_client() -> None:
    refusal = RpcError("node1: personal_unlockAccount: could not decrypt key with given password")
    with pytest.raises(EngineError, match="could not decrypt key"):
        await unlock(FakeClient({"personal_unlockAccount": [refusal]}), "wrong")
    slow = RpcError("node1: personal_unlockAccount: no answer in 10 s")
    with pytest.raises(RpcError, match="no answer"):
        await unlock(FakeClient({"personal_unlockAccount": [slow]}), "right")


@pytest.mark.parametrize(
    ("syncing", "level"),
    [
        (False, True),
        ({"currentBlock": "0x5", "highestBlock": "0x7"}, False),
        ({"currentBlock": "0x5", "highestBlock": "0x5"}, True),
        # On a new chain the client reports indexing for half a minute.
        ({"currentBlock": "0x0", "highestBlock": "0x0", "txIndexRemainingBlocks": "0x1"}, True),
    ],
)
async def test_indexing_client_counts_as_synced(syncing: object, level: bool) -> None:
    client = FakeClient({"admin_peers": [peer({"version": 68})], "eth_syncing": [syncing]})
    assert await CliqueDriver().is_synced(cast("Rpc", client)) is level
    client = FakeClient({"admin_peers": [peer("handshake")], "eth_syncing": [False]})
    assert not await CliqueDriver().is_synced(cast("Rpc", client))


@pytest.mark.parametrize("nodes", [1, 2, 3, 10])
def test_client_syncs_from_its_first_peer(nodes: int) -> None:
    """What is left of MaxPeers without light clients is 1 (eth/backend.go, Start; eth/sync.go, nextSyncOp)."""
    network = planned(spec_of(nodes))
    config = tomllib.loads(GETH.node_files(network, network.node(1))["geth.toml"].decode())
    assert config["Node"]["P2P"]["MaxPeers"] - config["Eth"]["LightPeers"] == 1
    assert config["Eth"]["LightServ"] > 0


@pytest.mark.parametrize(
    ("content", "stays"), [(b"", False), (b"0x1234", False), (b"0x" + 32 * b"ab", True), (32 * b"ab" + b"\n", True)]
)
def test_half_written_secret_is_regenerated(content: bytes, stays: bool, tmp_path: Path) -> None:
    path = tmp_path / "data/geth/jwtsecret"
    GETH.clear_unfinished(tmp_path)
    path.parent.mkdir(parents=True)
    path.write_bytes(content)
    GETH.clear_unfinished(tmp_path)
    assert path.exists() == stays
