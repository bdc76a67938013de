"""Commands that give files to other tools: chart, systemd."""

from __future__ import annotations

import os
import sys

import click

from quorumkit.cli.options import directory_argument, json_option
from quorumkit.cli.output import print_json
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
@json_option
def systemd(directory: NetworkDirectory, as_json: bool) -> None:
    """Print a systemd unit that starts a network of processes at boot.

    The unit runs `quorumkit up` and `quorumkit down` as the owner of the network directory, with the present PATH and
    cache. Run this command as that user.

    \b
    quorumkit systemd mynet | sudo tee /etc/systemd/system/quorumkit-mynet.service
    """
    from quorumkit.model.directory_owner import user_name
    from quorumkit.platforms.base import open_platform
    from quorumkit.platforms.launch import LAUNCH_NAME
    from quorumkit.platforms.single_node import SingleNodePlatform
    from quorumkit.platforms.systemd import render_unit, unit_name

    spec = directory.read_spec()
    if spec.runtime in _RESTARTED_BY:
        raise UsageError(
            f"{directory.path}: {_RESTARTED_BY[spec.runtime]} starts this network after a reboot",
            hint="a unit is needed only with runtime process; with Podman, run `up` after a reboot",
        )
    platform = open_platform(directory, spec)
    is_single = isinstance(platform, SingleNodePlatform) and platform.launch()
    owner = directory.path.stat().st_uid
    user = user_name(owner)
    environment = {"PATH": os.environ.get("PATH", os.defpath)}
    if owner == os.geteuid():  # the owner may be unable to use another user's cache
        environment["QUORUMKIT_CACHE"] = str(cache_directory())
    program = [sys.executable, "-P", "-m", "quorumkit"]
    starts_from = LAUNCH_NAME if is_single else SPEC_NAME
    path = directory.path.resolve()
    unit = render_unit(spec.name, path, user=user, program=program, environment=environment, spec=starts_from)
    if as_json:
        print_json({"name": unit_name(spec.name), "unit": unit})
    else:
        click.echo(unit, nl=False)
