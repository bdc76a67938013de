"""Docker volumes of nodes that generate their own keys."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Any

from ruamel.yaml.error import YAMLError

from quorumkit.errors import RuntimeUnavailableError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.network_id import DOCKER_LABEL
from quorumkit.model.node_record import RECORD_NAME
from quorumkit.platforms.compose.render import (
    unlabelled_volume_name,
    volume_name,
)
from quorumkit.platforms.identities import JOIN_SECRET, has_node_records, recorded_key
from quorumkit.util.commands import docker

# Finds the volumes that belong to a network.
#
# A volume has the network id in its name and label, so that no two networks share a volume. Older volumes have names
# without the id, and another network of the same name may use them. Such a volume belongs to this network only if one
# of its containers mounts it, or if the node on it has the key that the network directory has on record. If the
# directory has no records yet, the volume belongs to the network if the Compose project in the directory names it and
# is older.


_READ_KEYS = f"""
import json, pathlib
keys = {{}}
for record in pathlib.Path("/volumes").glob("*/{RECORD_NAME}"):
    try:
        node = json.loads(record.read_bytes())
        keys[record.parent.name] = node["enode_key"] if "enode_key" in node else node["node"]["identity"]["enode_key"]
    except (OSError, ValueError, KeyError, TypeError):
        pass
print(json.dumps(keys))
"""
"""Script for a container that has each node's directory at /volumes/NODE."""

CONFINED = (
    "--pull",
    "never",
    "--user",
    "0",
    "--network",
    "none",
    "--read-only",
    "--cap-drop",
    "ALL",
    "--cap-add",
    "DAC_READ_SEARCH",
)
"""Options for a container that reads volumes: root, which can read files of any user, without network or other
capabilities."""

_WRITING = ("--pull", "never", "--network", "none", "--read-only", "--cap-drop", "ALL")


def volume_command(volume: str, image: str, command: Sequence[str], *, user: str | None = None) -> list[str]:
    """Returns a `docker run` command that runs `command` with the node image, the volume at /node, and our stdin. The
    volume is read-only, except with `user` (UID:GID), who can write to the user's own files."""
    options = (
        (*_WRITING, "--user", user, "--volume", f"{volume}:/node")
        if user
        else (*CONFINED, "--volume", f"{volume}:/node:ro")
    )
    return ["docker", "run", "--rm", "--interactive", *options, "--entrypoint", command[0], image, *command[1:]]


@dataclass(frozen=True)
class Volumes:
    """Existing volumes of a network, by node."""

    labelled: Mapping[str, str]
    """Volumes that have the network id in their name and label."""
    unlabelled: Mapping[str, str]
    """The network's volumes from before there were network ids."""

    unknown: tuple[str, ...] = ()
    """Volumes with the network's name and another network id."""

    @property
    def by_node(self) -> dict[str, str]:
        return {**self.labelled, **self.unlabelled}


def find_volumes(
    directory: NetworkDirectory,
    project: str,
    network_id: str | None,
    nodes: Sequence[str],
    containers: Mapping[str, Mapping[str, Any]],
    *,
    image: str,
) -> Volumes:
    """Finds the network's volumes. `containers` are its containers, by service. `image` is the node image, used to read
    keys from volumes without a network id.

    Raises:
        RuntimeUnavailableError: Docker does not answer; or a volume with the network id in its name lacks the label.
    """
    present = set(docker("volume", "ls", "--quiet").split())
    labelled = {
        node: name for node in nodes if network_id and (name := volume_name(project, node, network_id)) in present
    }
    _check_labels([*labelled.values()], network_id)
    unlabelled = {node: name for node in nodes if (name := unlabelled_volume_name(project, node)) in present}
    own_unlabelled = _own_unlabelled_volumes(unlabelled, directory, containers, image=image) if unlabelled else {}
    prefixes = tuple(f"{unlabelled_volume_name(project, node)}_" for node in nodes)
    unknown = tuple(sorted(name for name in present - {*labelled.values()} if name.startswith(prefixes)))
    return Volumes(labelled, own_unlabelled, unknown)


def make_volume(project: str, node: str, network_id: str) -> str:
    """Returns the name of a node's volume. Creates the volume if it is missing, with the labels that Compose sets.

    Raises:
        RuntimeUnavailableError: Docker does not answer.
    """
    name = volume_name(project, node, network_id)
    labels = {"com.docker.compose.project": project, "com.docker.compose.volume": node, DOCKER_LABEL: network_id}
    docker("volume", "create", *(f"--label={label}={value}" for label, value in labels.items()), name)
    return name


def former_volumes(project: str, network_id: str) -> list[str]:
    """Returns the names of all volumes with the network's label, including those of nodes that were removed from the
    spec.

    Raises:
        RuntimeUnavailableError: Docker does not answer.
    """
    listed = docker("volume", "ls", "--quiet", "--filter", f"label={DOCKER_LABEL}={network_id}").split()
    name = re.compile(rf"{re.escape(unlabelled_volume_name(project, 'node'))}[1-9][0-9]*_{network_id}")
    return sorted(volume for volume in listed if name.fullmatch(volume))


def _check_labels(names: Sequence[str], network_id: str | None) -> None:
    for volume in json.loads(docker("volume", "inspect", *names)) if names else []:
        if (volume.get("Labels") or {}).get(DOCKER_LABEL) != network_id:
            raise RuntimeUnavailableError(
                f"the volume {volume['Name']} was not made for this network (it has no label "
                f"{DOCKER_LABEL}={network_id})",
                hint="move its files to a volume with another name, and remove it",
            )


def _own_unlabelled_volumes(
    unlabelled: Mapping[str, str],
    directory: NetworkDirectory,
    containers: Mapping[str, Mapping[str, Any]],
    *,
    image: str,
) -> dict[str, str]:
    mounted = {mount.get("Name") for container in containers.values() for mount in container.get("Mounts", [])}
    own = {node: name for node, name in unlabelled.items() if name in mounted}
    doubtful = {node: name for node, name in unlabelled.items() if node not in own and recorded_key(directory, node)}
    if doubtful:
        keys = _read_keys(doubtful, image=image)
        own |= {node: name for node, name in doubtful.items() if keys.get(node) == recorded_key(directory, node)}
    if not own and not has_node_records(directory):
        named = rendered_unlabelled(directory.compose)
        own = _made_by_compose({node: name for node, name in unlabelled.items() if node in named}, directory)
    return own


def _made_by_compose(volumes: Mapping[str, str], directory: NetworkDirectory) -> dict[str, str]:
    """Returns `volumes` after checking that `docker compose up` created them for this directory.

    Raises:
        RuntimeUnavailableError: a volume is older than the directory, so it may belong to another network.
    """
    if not volumes:
        return {}
    written = (directory.path / JOIN_SECRET).stat().st_mtime
    for volume in json.loads(docker("volume", "inspect", *volumes.values())):
        if datetime.fromisoformat(volume["CreatedAt"]).timestamp() < int(written):
            raise RuntimeUnavailableError(
                f"{directory.path}: the volume {volume['Name']} is older than this directory, and may belong to "
                "another network",
                hint="if it belongs to this network, run `docker compose create` here; otherwise rename this network",
            )
    return dict(volumes)


def _read_keys(volumes: Mapping[str, str], *, image: str) -> dict[str, str]:
    """Returns the enode keys in the nodes' records on these volumes."""
    mounts = [word for node, name in volumes.items() for word in ("--volume", f"{name}:/volumes/{node}:ro")]
    output = docker(
        "run",
        "--rm",
        *CONFINED,
        *mounts,
        "--entrypoint",
        "python3",
        image,
        "-I",
        "-c",
        _READ_KEYS,
    )
    try:
        return {str(node): str(key) for node, key in json.loads(output).items()}
    except (ValueError, AttributeError):
        return {}


def rendered_unlabelled(compose_file: Path) -> frozenset[str]:
    """Returns the nodes whose volumes have names without a network id in the rendered project."""
    from ruamel.yaml import YAML

    try:
        volumes = YAML(typ="safe", pure=True).load(compose_file.read_text(encoding="utf-8"))["volumes"]
        return frozenset(str(node) for node, settings in volumes.items() if not (settings or {}).get("name"))
    except (OSError, ValueError, LookupError, TypeError, AttributeError, YAMLError):
        return frozenset()
