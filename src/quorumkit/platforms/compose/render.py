"""Renders compose.yaml.

Works with Compose v2 and docker-compose 1.29. The project's name is in `.env` (COMPOSE_PROJECT_NAME), because 1.29
rejects a top-level `name`.
"""

from __future__ import annotations

import contextlib
import hashlib
import io
import os
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import Any

from quorumkit.engines.transaction_managers import manager_of
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.genesis_state import STATE_NAME
from quorumkit.model.network import Network, Node, NodeEndpoints
from quorumkit.model.network_id import DOCKER_LABEL
from quorumkit.model.spec import DASHBOARD_PORT, NetworkSpec, dashboard_endpoint, gateway_endpoint
from quorumkit.model.spec_file import SPEC_NAME
from quorumkit.platforms.addons import (
    CONFIG,
    DASHBOARD_SERVICE,
    DATA,
    FOLDER,
    SERVICE,
    SERVICES,
    dashboard_service,
    gateway_config,
    monitoring_files,
    monitoring_services,
)
from quorumkit.platforms.compose.selinux import with_labels
from quorumkit.platforms.founder import is_sole_founder
from quorumkit.platforms.ports import HEALTH_PORT, RPC_PORT
from quorumkit.util.addresses import Endpoint, HttpUrl
from quorumkit.util.credentials import OF_KEY_SERVICES, OF_OBJECT_STORES, OF_PROGRAMS
from quorumkit.util.files import write_if_changed

STOP_GRACE = "75s"
"""Slightly longer than the node program's own timeout for stopping the client."""

MANAGER_STOP_GRACE = "15s"

_MANAGER = "-tm"
_CONFIG_LABEL = "org.quorumkit.configuration"


def render_compose(
    network: Network,
    *,
    image: str,
    user: str,
    subnet: str,
    images: Mapping[str, str] | None = None,
    selinux: bool = False,
) -> dict[str, bytes]:
    """Returns `compose.yaml`, `.env` and the files of optional services, by path below the network directory. `user` is
    UID:GID of the nodes' files, as containers see them. `images` are the images of nodes that do not run `image`, by
    name. `selinux` has the engine label the mounted files."""
    spec = network.spec
    networks = {"quorum": {"ipam": {"config": [{"subnet": subnet}]}}}
    services = {node.name: _own_image(images, node.name) | _service(node, spec) for node in network.nodes}
    shared = {"x-node": _shared(spec, image, user)}
    if spec.manager_apart:
        shared["x-manager"] = _manager(spec, user)
        services |= {manager_service(node.name): _manager_service(network, node) for node in network.nodes}
    if spec.monitoring or spec.gateway or spec.dashboard:
        # The other containers read the node programs' status too.
        shared["x-node"]["environment"] = {"QUORUMKIT_HEALTH": f"0.0.0.0:{HEALTH_PORT}"}
    if passed_variables(spec):
        shared["x-node"]["environment"] = shared["x-node"].get("environment", {}) | _credentials(spec)
    names = [node.name for node in network.nodes]
    services |= _optional_services(spec, image, user, names)
    return _files(spec, {**shared, "services": services, "networks": networks}, names, selinux=selinux)


def manager_service(name: str) -> str:
    """Returns the service name of a node's transaction manager, if that has its own container."""
    return f"{name}{_MANAGER}"


AGREED = "QUORUMKIT_AGREED_NODES"
"""Variable with the number of nodes that agreed on the genesis, for containers that joined later."""

AGREED_FIELD = "x-agreed-nodes"
"""Field with the same number in compose.yaml, for later commands."""


def services_of(spec: NetworkSpec, names: Sequence[str]) -> list[str]:
    """Returns the services of the nodes `names`, with their transaction managers."""
    return [*names, *(manager_service(name) for name in names if spec.manager_apart)]


def render_exchanged_compose(
    spec: NetworkSpec,
    names: Sequence[str],
    endpoints: Sequence[NodeEndpoints],
    *,
    image: str,
    user: str,
    secret: str,
    network_id: str,
    unlabelled: Collection[str] = (),
    images: Mapping[str, str] | None = None,
    agreed: int | None = None,
    selinux: bool = False,
) -> dict[str, bytes]:
    """Returns the Compose project for nodes that generate their own keys. Each node has its own volume, and gets only
    the spec and the join secret (`secret`, a file in the network directory). Nodes find each other by service name.

    `user` is UID:GID of the join secret's file. `unlabelled` are nodes whose volumes have no network id in their names:
    they keep their settings, as Compose offers to replace a volume with changed settings by an empty one. Nodes after
    the first `agreed` joined after the genesis was agreed.
    """
    shared = _shared(spec, image, user) | {
        "environment": {
            "QUORUMKIT_EXCHANGE": _quoted("1"),
            "QUORUMKIT_SPEC": "/run/secrets/spec",
            "QUORUMKIT_JOIN_SECRET_FILE": "/run/secrets/join-secret",
            "QUORUMKIT_PEER_PREFIX": "node",
            "QUORUMKIT_RPC_BIND": f"0.0.0.0:{endpoints[0].rpc_bind.port}",
            # Other containers can query it too, so that one command reads the status of all nodes.
            "QUORUMKIT_HEALTH": f"0.0.0.0:{HEALTH_PORT}",
            **_credentials(spec),
        },
        "secrets": ["join-secret", "spec"],
        "networks": ["quorum"],
    }
    project = {
        "x-node": shared,
        "services": {
            name: _own_image(images, name)
            | {
                "hostname": name,
                "ports": [_published(endpoint, spec.rpc_address(ordinal))],
                "volumes": [f"{name}:/node", *_state_mount(spec)],
                **(
                    {"environment": {**shared["environment"], AGREED: _quoted(str(agreed))}}
                    if agreed and ordinal > agreed
                    else {}
                ),
            }
            for ordinal, (name, endpoint) in enumerate(zip(names, endpoints, strict=True), start=1)
        }
        | _optional_services(spec, image, user, names),
        "volumes": {name: {} if name in unlabelled else _volume(spec.name, name, network_id) for name in names},
        "secrets": {"join-secret": {"file": f"./{secret}"}, "spec": {"file": f"./{SPEC_NAME}"}},
        "networks": {"quorum": {}},
        **({AGREED_FIELD: agreed} if agreed else {}),
    }
    return _files(spec, project, names, selinux=selinux)


def render_member_compose(
    spec: NetworkSpec, name: str, ports: Sequence[str], *, image: str, user: str, secret: str, selinux: bool = False
) -> dict[str, bytes]:
    """Returns the Compose project for a member's one node `name`; `ports` are the options of `node run` that set its
    ports. The container uses the machine's network, so the node has the same addresses as it would have as a process,
    and JSON-RPC can stay on loopback."""
    shared, health = _shared(spec, image, user), spec.health_bind
    if health:
        shared["healthcheck"]["test"][-1] = f"http://{health.from_here}/readyz"
    else:
        del shared["healthcheck"]
    files = ["--spec", "/run/secrets/spec", "--join-secret-file", "/run/secrets/join-secret"]
    service: dict[str, Any] = {
        "network_mode": "host",
        **({"environment": _credentials(spec)} if passed_variables(spec) else {}),
        "command": [*map(_quoted, ["/node", "--exchange", *files, "--health", str(health or "127.0.0.1:0"), *ports])],
        "volumes": [f"./nodes/{name}:/node", *_state_mount(spec)],
        "secrets": ["join-secret", "spec"],
    }
    for folder in spec.link.folders:
        path = _quoted(str(folder).replace("$", "$$"))
        service["volumes"].append({"type": "bind", "source": path, "target": path, "read_only": True})
    if is_sole_founder(spec):  # Docker restarts the container by itself, also with an empty directory
        mark = NetworkDirectory(Path()).founding_mark
        service["volumes"].append(f"./{mark.parent}:/{mark.parent}")
        service["environment"] = {**service.get("environment", {}), "QUORUMKIT_FOUNDED": f"/{mark}"}
    secrets = {"join-secret": {"file": f"./{secret}"}, "spec": {"file": f"./{SPEC_NAME}"}}
    return _files(spec, {"x-node": shared, "services": {name: service}, "secrets": secrets}, [name], selinux=selinux)


def project_name(spec: NetworkSpec) -> str:
    """Returns the name of the Compose project. Several members of one network may share a machine."""
    return f"{spec.name}-node{spec.member.ordinal}" if spec.member else spec.name


def passed_variables(spec: NetworkSpec) -> list[str]:
    """Returns the names of the variables that the nodes' containers get."""
    return [*dict.fromkeys(name for group in variable_groups(spec) for name in group)]


def variable_groups(spec: NetworkSpec) -> list[Sequence[str]]:
    """Returns the variables of each part of the spec that needs some."""
    has_program = spec.keys is not None and any(each.startswith("command:") for each in spec.keys.services)
    groups = ((OF_KEY_SERVICES, spec.keys), (OF_PROGRAMS, has_program), (OF_OBJECT_STORES, spec.backup))
    return [names for names, is_needed in groups if is_needed]


def _credentials(spec: NetworkSpec) -> dict[str, None]:
    """Returns variables without values, which Compose takes from the environment of the command that starts it."""
    return dict.fromkeys(passed_variables(spec))


def _own_image(images: Mapping[str, str] | None, name: str) -> dict[str, Any]:
    return {"image": images[name]} if images and name in images else {}


def _optional_services(spec: NetworkSpec, image: str, user: str, names: Sequence[str]) -> dict[str, Any]:
    """Returns the optional services: monitoring, gateway and dashboard."""
    common = {**_confined(spec, user), "networks": ["quorum"], "logging": _logging()}
    services = monitoring_services(spec) if spec.monitoring else {}
    if spec.monitoring:
        services["prometheus"]["labels"] = _configuration_label(monitoring_files(names)[f"{FOLDER}/prometheus.yml"])
    if endpoint := gateway_endpoint(spec):
        services[SERVICE] = {
            "image": spec.compose.gateway_image,
            "labels": _configuration_label(_gateway_config(spec, names)),
            "ports": [_quoted(f"{endpoint}:{RPC_PORT}")],
            "volumes": [f"./{CONFIG}:/usr/local/etc/haproxy/haproxy.cfg:ro"],
        }
    if endpoint := dashboard_endpoint(spec):
        services[DASHBOARD_SERVICE] = {
            **_pulled(spec),
            **dashboard_service(image, names),
            **_operator_key(spec),
            "ports": [_quoted(f"{endpoint}:{DASHBOARD_PORT}")],
        }
    return {name: {**common, **service} for name, service in services.items()}


def _configuration_label(configuration: bytes) -> dict[str, str]:
    """Returns a label with the digest of a configuration, so that Compose recreates the container when the
    configuration changes. For services that read their configuration only at start."""
    return {_CONFIG_LABEL: hashlib.sha256(configuration).hexdigest()}


def _gateway_config(spec: NetworkSpec, names: Sequence[str]) -> bytes:
    return gateway_config(
        spec,
        Endpoint("0.0.0.0", RPC_PORT),  # noqa: S104 - the container's own network
        {name: Endpoint(name, RPC_PORT) for name in names},
        health_port=str(HEALTH_PORT),
        in_container=True,
    )


def volume_name(project: str, node: str, network_id: str) -> str:
    """Returns the name of a volume, which is unique to this network."""
    return f"{unlabelled_volume_name(project, node)}_{network_id}"


def unlabelled_volume_name(project: str, node: str) -> str:
    """Returns the name that Compose gives a volume by default."""
    return f"{project}_{node}"


def _volume(project: str, node: str, network_id: str) -> dict[str, Any]:
    return {"name": volume_name(project, node, network_id), "labels": {DOCKER_LABEL: _quoted(network_id)}}


def _shared(spec: NetworkSpec, image: str, user: str) -> dict[str, Any]:
    """Returns the common fields of all node services."""
    return {
        "image": image,
        **_pulled(spec),
        **_confined(spec, user),
        **_operator_key(spec),
        "stop_grace_period": STOP_GRACE,
        "healthcheck": {
            "test": ["CMD", "wget", "-q", "-O", "-", f"http://127.0.0.1:{HEALTH_PORT}/readyz"],
            "interval": "10s",
            "timeout": "5s",
            "retries": 3,
            "start_period": "60s",
        },
        "logging": _logging(),
    }


OPERATOR_KEY_FILE = "operator-key.env"
"""File in the network directory with the key that the dashboard's container uses for the nodes."""


def needs_operator_key(spec: NetworkSpec) -> bool:
    """Returns whether the project needs `OPERATOR_KEY_FILE`."""
    return spec.dashboard and spec.rpc.is_protected


def _operator_key(spec: NetworkSpec) -> dict[str, Any]:
    return {"env_file": [OPERATOR_KEY_FILE]} if needs_operator_key(spec) else {}


def _pulled(spec: NetworkSpec) -> dict[str, Any]:
    """Prevents Compose from pulling an image that was built locally: an image of the same name in a registry would be
    somebody else's."""
    return {} if spec.compose.image else {"pull_policy": "never"}


def _manager(spec: NetworkSpec, user: str) -> dict[str, Any]:
    """Returns the common fields of all transaction managers in their own containers."""
    assert spec.transaction_manager is not None
    manager = manager_of(spec.transaction_manager.kind)
    return {
        "image": manager.image(spec.transaction_manager),
        **_confined(spec, user),
        # The same directory as in the node's container, so that one configuration works in both.
        "working_dir": "/node",
        "stop_grace_period": MANAGER_STOP_GRACE,
        **manager.container(),
        "logging": _logging(),
    }


def _confined(spec: NetworkSpec, user: str) -> dict[str, Any]:
    """Returns the security and resource limits of every container."""
    return {
        "user": _quoted(user),
        "restart": "unless-stopped",
        "read_only": True,
        "tmpfs": ["/tmp"],  # noqa: S108
        "cap_drop": ["ALL"],
        "security_opt": ["no-new-privileges:true"],
        "mem_limit": spec.compose.memory,
        "pids_limit": spec.compose.pids,
    }


def _logging() -> dict[str, Any]:
    return {"driver": "json-file", "options": {"max-size": "20m", "max-file": _quoted("5")}}


def _files(spec: NetworkSpec, project: Mapping[str, Any], names: Sequence[str], *, selinux: bool) -> dict[str, bytes]:
    from ruamel.yaml import YAML

    yaml = YAML()
    yaml.indent(mapping=2, sequence=4, offset=2)
    yaml.width = 200
    text = io.StringIO()
    yaml.dump(_with_anchors(with_labels(project) if selinux else project), text)
    head = (
        f"# {spec.name}: rendered from quorumkit.yaml; edit that instead, then `quorumkit init`.\n"
        "# The project's name is in .env, as docker-compose 1.29 cannot read it from here.\n"
    )
    if not spec.compose.image:
        head += "# The image is built on this machine, once: quorumkit image build --dir .\n"
    return {
        "compose.yaml": (head + text.getvalue()).encode(),
        ".env": f"COMPOSE_PROJECT_NAME={project_name(spec)}\n".encode(),
        **(monitoring_files(names) if spec.monitoring else {}),
        **({CONFIG: _gateway_config(spec, names)} if spec.gateway else {}),
    }


def _quoted(text: str) -> str:
    """Returns a string in quotes, for text that YAML could read as another type."""
    from ruamel.yaml.scalarstring import DoubleQuotedScalarString

    quoted: str = DoubleQuotedScalarString(text)
    return quoted


def _published(endpoints: NodeEndpoints, address: str) -> str:
    """Returns the port mapping that publishes JSON-RPC at that address of this machine."""
    return _quoted(f"{Endpoint(address, HttpUrl.parse(endpoints.rpc_url).endpoint.port)}:{endpoints.rpc_bind.port}")


def _service(node: Node, spec: NetworkSpec) -> dict[str, Any]:
    return {
        "hostname": node.name,
        "ports": [_published(node.endpoints, spec.rpc_address(node.ordinal))],
        "volumes": [f"./nodes/{node.name}:/node", "./genesis.json:/genesis.json:ro", *_state_mount(spec)],
        **({"depends_on": [manager_service(node.name)]} if spec.manager_apart else {}),
        "networks": {"quorum": {"ipv4_address": node.endpoints.p2p.host}},
    }


def _state_mount(spec: NetworkSpec) -> list[str]:
    return [f"./{STATE_NAME}:/{STATE_NAME}:ro"] if spec.genesis.state_sha256 else []


def _manager_service(network: Network, node: Node) -> dict[str, Any]:
    """Returns the service of a node's transaction manager. It can access only its own part of the node's directory,
    which has the socket for the client."""
    assert node.endpoints.tm is not None and network.spec.transaction_manager is not None
    manager = manager_of(network.spec.transaction_manager.kind)
    return {
        "hostname": manager_service(node.name),
        "labels": _configuration_label(manager.files(network, node)[manager.config]),
        "volumes": [f"./nodes/{node.name}/tm:/node/tm"],
        "networks": {"quorum": {"ipv4_address": node.endpoints.tm.host}},
    }


def _with_anchors(project: Mapping[str, Any]) -> Any:
    """Writes the fields that services share only once, as an anchor that each service merges."""
    from ruamel.yaml.comments import CommentedMap
    from ruamel.yaml.mergevalue import MergeValue

    shared, merges = {}, {}
    for key in ("x-node", "x-manager"):
        if key in project:
            shared[key] = CommentedMap(project[key])
            shared[key].yaml_set_anchor(key.removeprefix("x-"), always_dump=True)
            merges[key] = MergeValue()
            merges[key].merge_pos = 0
            merges[key].append(shared[key])
    services = CommentedMap()
    for name, fields in project["services"].items():
        service = CommentedMap(fields)
        if name not in (*SERVICES, SERVICE, DASHBOARD_SERVICE):
            service.add_yaml_merge(merges["x-manager" if name.endswith(_MANAGER) else "x-node"])
        services[name] = service
    return CommentedMap({**project, **shared, "services": services})


# Ownership of files that containers must read. Containers never run as this machine's root.


IMAGE_USER = 10001
"""User and group of the nodes' files if root created the network."""


def chown_tree(directory: Path, uid: int, gid: int) -> None:
    """Changes the owner of a node's directory and everything in it; needs root.

    Works on descriptors, because a running container could replace a folder by a link, and the link's target would
    change its owner.
    """
    for _, _, names, folder in os.fwalk(directory, follow_symlinks=False):
        if os.fstat(folder).st_uid != uid:
            os.fchown(folder, uid, gid)
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                if os.stat(name, dir_fd=folder, follow_symlinks=False).st_uid != uid:
                    os.chown(name, uid, gid, dir_fd=folder, follow_symlinks=False)


def container_user(owned: Path) -> tuple[int, int]:
    """Returns the user and group for containers that read the files of this path's owner; never root."""
    stat = owned.stat()
    if os.geteuid() == 0 and stat.st_uid == 0:
        return IMAGE_USER, IMAGE_USER
    return stat.st_uid, stat.st_gid


def write_project(directory: Path, project: Mapping[str, bytes], owner: tuple[int, int]) -> None:
    """Writes the files of a Compose project, by path below the network directory, and creates the data directories of
    monitoring. `owner` is the containers' user and group."""
    for name, content in project.items():
        path = directory / name
        path.parent.mkdir(exist_ok=True)
        write_if_changed(path, content)
    if any(name.startswith(FOLDER) for name in project):
        for name in DATA:
            (directory / name).mkdir(mode=0o700, exist_ok=True)
        if os.geteuid() == 0:
            chown_tree(directory / FOLDER, *owner)
