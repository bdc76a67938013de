"""Renders the systemd unit that starts a network of processes at boot. Pure."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from pathlib import Path

from quorumkit.errors import UsageError
from quorumkit.model.spec_file import SPEC_NAME

_UNIT = """\
# Save as /etc/systemd/system/{unit}, then:
#     systemctl daemon-reload && systemctl enable --now {unit}
[Unit]
Description=Quorumkit network {name}
Wants=network-online.target
After=network-online.target
RequiresMountsFor={directory}
# Without its spec, `up` would create another network in this place.
AssertPathExists={spec}

[Service]
# `up` returns when the nodes are in sync. The node program restarts clients that exit.
Type=oneshot
RemainAfterExit=yes
User={user}
{environment}
ExecStart={start}
ExecStop={stop}
TimeoutStopSec=300
# If `up` fails, the nodes that did start keep running, and `up` is repeated.
KillMode=process
Restart=on-failure
RestartSec=30
LimitNOFILE=65536
NoNewPrivileges=yes

[Install]
WantedBy=multi-user.target
"""
_UNSUPPORTED = re.compile(r"""[\x00-\x1f\x7f"'\\$\ud800-\udfff]""")
"""Characters that systemd reads differently from one setting to the next, or not at all."""


def unit_name(network: str) -> str:
    """Returns the file name of a network's unit."""
    return f"quorumkit-{network}.service"


def render_unit(
    network: str,
    directory: Path,
    *,
    user: str,
    program: Sequence[str],
    environment: Mapping[str, str],
    spec: str = SPEC_NAME,
) -> str:
    """Returns the unit of the network in `directory`, an absolute path. `program` is the command that runs Quorumkit,
    and `spec` the file in the directory that says what to start.

    Raises:
        UsageError: a path has a character that a unit cannot hold.
    """

    def command(verb: str) -> str:
        return " ".join(map(_quote, [*program, verb, str(directory)]))

    return _UNIT.format(
        unit=unit_name(network),
        name=network,
        directory=_quote(str(directory)),
        spec=_escape(str(directory / spec)),
        user=_escape(user),
        environment="\n".join(f"Environment={_quote(f'{name}={value}')}" for name, value in environment.items()),
        start=command("up"),
        stop=command("down"),
    )


def _escape(text: str) -> str:
    if found := _UNSUPPORTED.search(text):
        raise UsageError(
            f"{text!r}: a systemd unit cannot contain the character {found[0]!r}", hint="use a path without it"
        )
    return text.replace("%", "%%")


def _quote(word: str) -> str:
    return f'"{_escape(word)}"' if " " in word else _escape(word)
