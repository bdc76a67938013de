"""Renders the systemd unit that starts a network of processes at boot, and the file with its credentials. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path

from quorumkit.errors import UsageError
from quorumkit.model.spec import NetworkSpec
from quorumkit.model.spec_file import SPEC_NAME
from quorumkit.util.credentials import WRONG_PIN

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
# The credentials for key services and backups, as `quorumkit systemd --credentials` prints them.
EnvironmentFile={credentials}
ExecStart={start}
ExecStop={stop}
TimeoutStopSec=300
# If `up` fails, the nodes that did start keep running, and `up` is repeated.
KillMode=process
Restart=on-failure
RestartSec=30
# A wrong PIN is not repeated, as that would lock the token.
RestartPreventExitStatus={wrong_pin}
LimitNOFILE=65536
NoNewPrivileges=yes

[Install]
WantedBy=multi-user.target
"""
_UNSUPPORTED = re.compile(r"""[\x00-\x1f\x7f"'\\$\ud800-\udfff]""")
"""Characters that systemd reads differently from one setting to the next, or not at all."""

_OF_CONNECTIONS = "(?i:(HTTPS?|ALL|NO)_PROXY)|SSL_CERT_(FILE|DIR)"
_OF_SERVICES = {
    "vault": "VAULT_(TOKEN|TOKEN_FILE|NAMESPACE|CACERT|CACERT_BYTES)|SSL_CERT_(FILE|DIR)",
    # After our own come those of SoftHSM, YubiHSM, nShield, Luna and Google's library.
    "pkcs11": "(QUORUMKIT_PKCS11|SOFTHSM2|YUBIHSM|CKNFAST|NFAST|KMS_PKCS11)_.+|ChrystokiConfigurationPath"
    "|LD_LIBRARY_PATH",
    "command": f"(QUORUMKIT_SEAL|VAULT|BAO|AWS|AZURE|GOOGLE|CLOUDSDK)_.+|(REQUESTS|CURL)_CA_BUNDLE|{_OF_CONNECTIONS}",
    "s3": f"AWS_.+|{_OF_CONNECTIONS}",
    "gs": f"GOOGLE_.+|{_OF_CONNECTIONS}",
    "az": f"AZURE_.+|{_OF_CONNECTIONS}",
}
"""Patterns for the names of the variables that each kind of key service or object store reads."""


def needed_variables(spec: NetworkSpec, services: Collection[str], environment: Mapping[str, str]) -> dict[str, str]:
    """Returns the part of a shell's environment that a network's nodes read. `services` are the addresses of its key
    services and its backups. Other secrets of the shell must not get onto the disk."""
    patterns = [_OF_SERVICES[kind] for address in services if (kind := address.partition(":")[0]) in _OF_SERVICES]
    if spec.rpc.jwt:  # the nodes fetch the identity provider's keys
        patterns.append(_OF_CONNECTIONS)
    if spec.transaction_manager and spec.transaction_manager.kind != "builtin":
        patterns.append("JAVA_(HOME|OPTS)")
    return {
        name: value
        for name, value in sorted(environment.items())
        if value and re.fullmatch(r"\w+", name, re.ASCII) and any(re.fullmatch(each, name) for each in patterns)
    }


def credentials_path(network: str) -> str:
    """Returns the path of a unit's environment file. It is outside the network directory, which backups copy."""
    return f"/etc/quorumkit/{network}.env"


def render_credentials(variables: Mapping[str, str]) -> str:
    """Returns an environment file, which systemd and a shell read alike.

    Raises:
        UsageError: a value is not text, for which systemd would refuse the whole file.
    """
    lines = []
    for name, value in variables.items():
        if re.search(r"[\ud800-\udfff]", value):
            raise UsageError(f"{name}: systemd takes only text in UTF-8")
        escaped = re.sub(r'["\\`$]', r"\\\g<0>", value)
        lines.append(f'{name}="{escaped}"\n')
    return "".join(lines)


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
    needs_credentials: bool = False,
) -> str:
    """Returns the unit of the network in `directory`, an absolute path. `program` is the command that runs Quorumkit,
    and `spec` the file in the directory that says what to start. A unit that `needs_credentials` fails without their
    file, so that this shows when the unit is installed.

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
        credentials=("" if needs_credentials else "-") + credentials_path(network),
        wrong_pin=WRONG_PIN,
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
