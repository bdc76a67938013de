"""Commands that give files to other tools: chart, systemd."""

from __future__ import annotations

import os
import sys

import click

from quorumkit.cli.options import directory_argument, json_option
from quorumkit.cli.output import print_json, warn
from quorumkit.errors import UsageError
from quorumkit.model.directory import NetworkDirectory
from quorumkit.model.spec_file import SPEC_NAME
from quorumkit.util.files import cache_directory

_RESTARTED_BY = {"compose": "Docker", "kubernetes": "the cluster"}


@click.command()
@json_option
def chart(as_json: bool) -> None:
    """Print the path of the Helm chart that comes with this Quorumkit.

    \b
    helm install mynet "$(quorumkit chart)"
    """
    from quorumkit.platforms.kubernetes.chart import CHART

    if as_json:
        print_json({"path": str(CHART)})
    else:
        click.echo(CHART)


@click.command()
@directory_argument
@click.option(
    "--credentials", is_flag=True, help="Print the unit's environment file instead, with the secrets of this shell."
)
@json_option
def systemd(directory: NetworkDirectory, credentials: bool, as_json: bool) -> None:
    """Print a systemd unit that starts a network of processes at boot.

    The unit runs `quorumkit up` and `quorumkit down` as the owner of the network directory, with the present PATH and
    cache. Run this command as that user, in the shell in which `up` works.

    The unit has no secrets. It reads the variables for key services and backups from /etc/quorumkit/NETWORK.env.

    \b
    quorumkit systemd mynet | sudo tee /etc/systemd/system/quorumkit-mynet.service
    quorumkit systemd mynet --credentials | sudo install -D -m 600 /dev/stdin /etc/quorumkit/mynet.env
    """
    from quorumkit.model.directory_owner import user_name
    from quorumkit.model.network import node_names
    from quorumkit.model.node_record import read_record
    from quorumkit.platforms.base import open_platform
    from quorumkit.platforms.credentials import key_services_of, shell_credentials
    from quorumkit.platforms.launch import LAUNCH_NAME
    from quorumkit.platforms.single_node import SingleNodePlatform
    from quorumkit.platforms.systemd import (
        credentials_path,
        needed_variables,
        render_credentials,
        render_unit,
        unit_name,
    )

    spec = directory.read_spec()
    if spec.runtime in _RESTARTED_BY:
        raise UsageError(
            f"{directory.path}: {_RESTARTED_BY[spec.runtime]} starts this network after a reboot",
            hint="a unit is needed only with runtime process; with Podman, run `up` after a reboot",
        )
    platform = open_platform(directory, spec)
    is_single = isinstance(platform, SingleNodePlatform) and platform.launch()
    nodes = [directory.node(name) for name in node_names(spec)]
    backup = read_record(directory.path).backup if is_single else spec.backup  # a single node has no spec file
    services, file = key_services_of(spec, nodes), credentials_path(spec.name)
    variables = needed_variables(spec, [*services, *([backup.to] if backup else [])], shell_credentials())
    if not variables and (services or (backup and "://" in backup.to)):
        warn(f"this shell has no variables for the network's key services or backups; if they need any, so does {file}")
    if credentials:
        text = render_credentials(variables)
        if as_json:
            print_json({"path": file, "content": text})
        else:
            click.echo(text, nl=False)
        return
    owner = directory.path.stat().st_uid
    user = user_name(owner)
    environment = {"PATH": os.environ.get("PATH", os.defpath)}
    if owner == os.geteuid():  # the owner may be unable to use another user's cache
        environment["QUORUMKIT_CACHE"] = str(cache_directory())
    program = [sys.executable, "-P", "-m", "quorumkit"]
    starts_from = LAUNCH_NAME if is_single else SPEC_NAME
    path = directory.path.resolve()
    unit = render_unit(
        spec.name,
        path,
        user=user,
        program=program,
        environment=environment,
        spec=starts_from,
        needs_credentials=bool(variables),
    )
    if variables:
        warn(f"the unit needs {', '.join(variables)} in {file}, which `quorumkit systemd --credentials` prints")
    if as_json:
        more = {"credentials": {"path": file, "variables": [*variables]}} if variables else {}
        print_json({"name": unit_name(spec.name), "unit": unit} | more)
    else:
        click.echo(unit, nl=False)
