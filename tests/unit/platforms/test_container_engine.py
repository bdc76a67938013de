"""What `init`, `up` and `doctor` make of each kind of container engine."""

import os
import platform
from types import SimpleNamespace

import pytest
from ruamel.yaml import YAML

from quorumkit.errors import RuntimeUnavailableError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.operations.checks.doctor import _containers
from quorumkit.operations.lifecycle.create import write_before_start
from quorumkit.operations.lifecycle.requested_spec import requested_spec
from quorumkit.platforms import container_engine
from quorumkit.platforms.container_engine import ContainerEngine, ask_engine
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.reporting import silent
from support.container_engines import DESKTOP, DOCKER, PODMAN, ROOTLESS, SELINUX, engine_script
from support.samples import spec_of

MEMBER = {"member.name": "bank", "member.host": "127.0.0.11"}
EXTRAS = {"monitoring": True, "gateway": True, "dashboard": True}
KINDS = {"generated": EXTRAS, "exchanged": {"identities": "exchanged", **EXTRAS}, "member": MEMBER}


@pytest.fixture(autouse=True)
def system(monkeypatch):
    monkeypatch.setattr(container_engine, "sys", found := SimpleNamespace(platform="linux"))
    return found


@pytest.fixture
def use(programs):
    return lambda script: programs("docker", f"{script}[ $1 != image ] || {{ echo 'No such image' >&2; exit 1; }}")


@pytest.fixture
def directory(tmp_path):
    return NetworkDirectory(tmp_path / "bank")


def init(directory, fields=None):
    """Does what `init` does, and returns the project's services."""
    spec = requested_spec(directory, {"runtime": "compose", "nodes.validators": 1, **(fields or {})})
    write_before_start(OpenNetwork(directory, spec), silent)
    return YAML(typ="safe").load(directory.compose)["services"]


@pytest.mark.parametrize("kind", KINDS)
def test_only_a_rootless_engine_gets_user_0_and_the_file_follows_the_engine(kind, use, directory):
    use(DOCKER)
    usual = init(directory, KINDS[kind])
    assert not any(each["user"].startswith("0:") for each in usual.values())
    use(PODMAN)
    assert {(each["user"], *each["cap_drop"]) for each in init(directory).values()} == {("0:0", "ALL")}
    use("exit 1\n")
    assert init(directory) == usual


@pytest.mark.parametrize("kind", KINDS)
def test_with_selinux_each_service_gets_the_same_files_with_labels(kind, use, directory):
    use(DOCKER)
    usual = init(directory, KINDS[kind])
    use(SELINUX)
    for name, service in init(directory).items():
        before, mounts = usual[name], [each.split(":") for each in service.pop("volumes", [])]
        expected = {each.split(":")[1]: each.endswith(":ro") for each in before.pop("volumes", [])}
        expected |= {f"/run/secrets/{secret}": True for secret in before.pop("secrets", [])}
        assert {each[1]: each[-1] == "ro,z" for each in mounts} == expected
        assert all(each[0].startswith("./") == (each[-1] in ("z", "ro,z")) for each in mounts)
        assert service == before


def test_podman_that_does_not_say_so_is_rootless_if_a_user_owns_its_storage(use, tmp_path):
    if os.geteuid() == 0:
        os.chown(tmp_path, 4242, 4242)
    for component, storage, expected in [
        ("Podman Engine", tmp_path, True),
        ("Podman Engine", "/", False),
        ("Podman Engine", tmp_path / "elsewhere", False),
        ("Engine", tmp_path, False),
    ]:
        use(engine_script(component, DockerRootDir=str(storage)))
        assert ask_engine().is_rootless == expected


def test_answer_of_podmans_own_command_is_understood(programs):
    host = '{"os": "linux", "arch": "arm64", "cgroupControllers": ["memory"], "security": {"rootless": true}}'
    programs("docker", f"""echo '{{"host": {host}, "version": {{"Version": "4.3.1"}}}}'""")
    assert ask_engine() == ContainerEngine("Podman", "4.3.1", "linux/arm64", is_rootless=True, needs_labels=True)


@pytest.mark.parametrize("answer", ["", "null", "{}", "hello"])
def test_unknown_answer_is_an_error(answer, programs):
    programs("docker", f"echo '{answer}'")
    with pytest.raises(RuntimeUnavailableError, match="neither Docker's nor Podman's"):
        ask_engine()


@pytest.mark.parametrize(
    ("name", "script", "identities"),
    [
        ("darwin", DOCKER, "exchanged"),
        ("darwin", "exit 1\n", "exchanged"),
        ("linux", DESKTOP, "exchanged"),
        ("linux", engine_script(OperatingSystem="Docker Desktop", KernelVersion=platform.release()), "generated"),
    ],
    ids=["macOS", "macOS without an engine", "Docker Desktop", "WSL"],
)
def test_new_nodes_get_volumes_in_a_virtual_machine(name, script, identities, use, system, directory):
    system.platform = name
    use(script)
    assert init(directory) == init(directory)
    assert directory.read_spec().identities == identities


def test_mounted_nodes_are_refused_in_a_virtual_machine_before_any_build(use, directory):
    use(DESKTOP)
    spec = spec_of(1, runtime="compose")
    with pytest.raises(RuntimeUnavailableError, match="virtual machine") as error:
        OpenNetwork(directory, spec).platform.install(silent)
    finding = _containers(spec)[0]
    assert (finding.verdict, finding.text) == ("missing", error.value.message)


@pytest.mark.parametrize("script", [ROOTLESS, DESKTOP], ids=["rootless", "Docker Desktop"])
def test_founder_is_refused_if_nobody_could_reach_its_container(script, use, directory):
    use(script)
    with pytest.raises(RuntimeUnavailableError, match="needs this machine's network"):
        init(directory, MEMBER)
    assert not directory.path.exists()
    assert "cannot run a member's node" in _containers()[0].text
    use(engine_script(version="29.5.0", SecurityOptions=["name=rootless"]))
    assert init(directory, MEMBER)["node1"]["network_mode"] == "host"


@pytest.mark.parametrize(("groups", "is_ignored"), [("1", True), ("2", False)])
def test_ignored_limits_are_reported(groups, is_ignored, use, directory):
    use(engine_script("Podman Engine", SecurityOptions=["name=rootless"], CgroupVersion=groups))
    assert ("container limits" in [each.subject for each in _containers()]) == is_ignored
    for compose in ({}, {"memory": "3g"}):
        network = OpenNetwork(directory, spec_of(1, runtime="compose", compose=compose))
        assert bool(network.platform.ignored_limits()) == (is_ignored and bool(compose))
