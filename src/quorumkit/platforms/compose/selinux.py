"""Has the container engine label a project's mounted files, so that SELinux lets containers open them."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any


def with_labels(project: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the project with the option `z` on each mount from the network directory. Secrets become such mounts, as
    Compose cannot label them. Folders elsewhere keep their labels, on which other programs may depend."""
    shared = project["x-node"]

    def labelled(name: str, service: Mapping[str, Any]) -> dict[str, Any]:
        secrets = {**(shared if name.startswith("node") else {}), **service}.get("secrets", ())
        mounts = [*service.get("volumes", ())]
        mounts += [f"{project['secrets'][secret]['file']}:/run/secrets/{secret}:ro" for secret in secrets]
        return _without_secrets(service) | ({"volumes": [*map(_labelled_mount, mounts)]} if mounts else {})

    services = {name: labelled(name, service) for name, service in project["services"].items()}
    return _without_secrets(project) | {"x-node": _without_secrets(shared), "services": services}


def _labelled_mount(mount: Any) -> Any:
    if isinstance(mount, str) and mount.startswith("./"):
        return f"{mount},z" if mount.endswith(":ro") else f"{mount}:z"
    return mount


def _without_secrets(fields: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if name != "secrets"}
