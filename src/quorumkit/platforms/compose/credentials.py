"""The credentials of the nodes' containers, for their key service and their backups.

Compose replaces a container when a value of its environment changes. So a running container keeps its values, whatever
the shell has, until a command restarts the nodes one at a time.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from quorumkit.model.seal import own_credentials
from quorumkit.model.spec import NetworkSpec
from quorumkit.platforms.compose.render import passed_variables, variable_groups
from quorumkit.util.credentials import AUTHORITY, store_authority, updated
from quorumkit.util.key_services import for_container

_MAX_VALUE = 120_000
"""Linux starts no program with a variable of over 128 KiB, such as a bundle of all public authorities."""


def held(spec: NetworkSpec, container: Mapping[str, Any]) -> dict[str, str]:
    """Returns the credentials that a container has."""
    names, lines = passed_variables(spec), (line.partition("=") for line in container["Config"]["Env"] or ())
    return {name: value for name, is_set, value in lines if is_set and name in names}


def renewed(spec: NetworkSpec, present: Mapping[str, str]) -> dict[str, str]:
    """Returns this command's credentials, and those of `present` that it lacks. Raises KeyServiceError."""
    own = own_credentials()
    offered = own | (for_container(own) if spec.keys else {})
    if spec.backup and len(authority := store_authority(own)) < _MAX_VALUE:
        offered[AUTHORITY] = authority
    return updated(present, {name: offered[name] for name in passed_variables(spec) if name in offered})


def can_keep(spec: NetworkSpec, container: Mapping[str, Any]) -> bool:
    """Whether a container was created for the spec's key service and backups. If not, Compose replaces it anyway.
    Docker lists a variable that was passed without a value too."""
    listed = {line.partition("=")[0] for line in container["Config"]["Env"] or ()}
    return all(listed.intersection(group) for group in variable_groups(spec))
