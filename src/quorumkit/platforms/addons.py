"""Configures the optional services of a network: HAProxy (gateway), Prometheus, Grafana and the dashboard.

Pure functions, except that alerts and the Grafana dashboard are read from the chart in this package.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from importlib.resources import files
from typing import Any

from quorumkit.model.spec import DASHBOARD_PORT, NetworkSpec
from quorumkit.model.spec_file import SPEC_NAME
from quorumkit.platforms.ports import HEALTH_PORT, RPC_PORT
from quorumkit.util.addresses import Endpoint

FOLDER = "monitoring"
"""Directory for the configuration and data of Prometheus and Grafana, below the network directory."""

DATA = (f"{FOLDER}/prometheus-data", f"{FOLDER}/grafana-data")
"""Data directories. They must exist and belong to the containers' user."""

_PROMETHEUS = "/etc/prometheus"
_PROVISIONING = "/etc/grafana/provisioning"
_DASHBOARD = "/etc/grafana/quorumkit/quorumkit.json"

SERVICES = ("prometheus", "grafana")


def prometheus_config(targets: Sequence[str], rules: str) -> dict[str, Any]:
    """Returns the configuration of Prometheus. `targets` are HOST:PORT of node programs, `rules` is the path of the
    alerts."""
    return {
        "global": {"scrape_interval": "15s", "evaluation_interval": "15s"},
        "rule_files": [rules],
        "scrape_configs": [{"job_name": "quorumkit", "static_configs": [{"targets": list(targets)}]}],
    }


def shared_file(name: str) -> bytes:
    """Returns `rules.yaml` or `dashboard.json` of the chart."""
    return files("quorumkit").joinpath("platforms", "chart", FOLDER, name).read_bytes()


def monitoring_files(names: Sequence[str]) -> dict[str, bytes]:
    """Returns the configuration files of both services, by path below the network directory; `names` are the nodes."""
    targets = [f"{name}:{HEALTH_PORT}" for name in names]
    source = {"name": "Prometheus", "type": "prometheus", "url": "http://prometheus:9090", "isDefault": True}
    dashboards = {"name": "quorumkit", "type": "file", "options": {"path": _DASHBOARD.rpartition("/")[0]}}
    return {
        # JSON is valid YAML.
        f"{FOLDER}/prometheus.yml": _json(prometheus_config(targets, f"{_PROMETHEUS}/rules.yaml")),
        f"{FOLDER}/rules.yaml": shared_file("rules.yaml"),
        f"{FOLDER}/datasource.yaml": _json({"apiVersion": 1, "datasources": [source]}),
        f"{FOLDER}/dashboards.yaml": _json({"apiVersion": 1, "providers": [dashboards]}),
        f"{FOLDER}/dashboard.json": shared_file("dashboard.json"),
    }


def monitoring_services(spec: NetworkSpec) -> dict[str, dict[str, Any]]:
    """Returns the settings that are specific to each service. Both publish a free port on 127.0.0.1."""
    prometheus, grafana = DATA
    return {
        "prometheus": {
            "image": spec.compose.prometheus_image,
            "command": [
                f"--config.file={_PROMETHEUS}/prometheus.yml",
                "--storage.tsdb.path=/prometheus",
                "--storage.tsdb.retention.time=30d",
            ],
            "ports": ["127.0.0.1::9090"],
            "volumes": [
                f"./{FOLDER}/prometheus.yml:{_PROMETHEUS}/prometheus.yml:ro",
                f"./{FOLDER}/rules.yaml:{_PROMETHEUS}/rules.yaml:ro",
                f"./{prometheus}:/prometheus",
            ],
        },
        "grafana": {
            "image": spec.compose.grafana_image,
            "environment": _GRAFANA,
            "ports": ["127.0.0.1::3000"],
            "volumes": [
                f"./{FOLDER}/datasource.yaml:{_PROVISIONING}/datasources/quorumkit.yaml:ro",
                f"./{FOLDER}/dashboards.yaml:{_PROVISIONING}/dashboards/quorumkit.yaml:ro",
                f"./{FOLDER}/dashboard.json:{_DASHBOARD}:ro",
                f"./{grafana}:/var/lib/grafana",
            ],
        },
    }


_GRAFANA = {
    # Anonymous users can view, and nobody can log in, so there is no password to guess.
    "GF_AUTH_ANONYMOUS_ENABLED": "true",
    "GF_AUTH_ANONYMOUS_ORG_ROLE": "Viewer",
    "GF_AUTH_BASIC_ENABLED": "false",
    "GF_AUTH_DISABLE_LOGIN_FORM": "true",
    "GF_SECURITY_DISABLE_INITIAL_ADMIN_CREATION": "true",
    "GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH": _DASHBOARD,
    # No requests to the internet.
    "GF_ANALYTICS_REPORTING_ENABLED": "false",
    "GF_ANALYTICS_CHECK_FOR_UPDATES": "false",
    "GF_ANALYTICS_CHECK_FOR_PLUGIN_UPDATES": "false",
    "GF_PLUGINS_PREINSTALL_DISABLED": "true",
}
"""https://grafana.com/docs/grafana/latest/setup-grafana/configure-grafana/"""


def _json(value: Any) -> bytes:
    return (json.dumps(value, indent=2) + "\n").encode()


# The dashboard container of a Compose project. Pure.


DASHBOARD_SERVICE = "dashboard"


def dashboard_service(image: str, names: Sequence[str]) -> dict[str, Any]:
    """Returns the settings that are specific to the dashboard. It queries the named nodes over HTTP and stores
    nothing."""
    urls = [
        option
        for name in names
        for option in (f"--rpc=http://{name}:{RPC_PORT}", f"--health=http://{name}:{HEALTH_PORT}")
    ]
    return {
        "image": image,
        "entrypoint": ["quorumkit", "dashboard", "--address=0.0.0.0", f"--port={DASHBOARD_PORT}", *urls],
        "healthcheck": {
            "test": ["CMD", "wget", "-q", "-O", "/dev/null", f"http://127.0.0.1:{DASHBOARD_PORT}/"],
            "interval": "30s",
        },
    }


# Configuration of the gateway: HAProxy, which forwards each client to a node that is ready. Pure.
#
# https://docs.haproxy.org/2.6/configuration.html


CONFIG = "gateway/haproxy.cfg"
"""Path below the network directory."""

SERVICE = "gateway"
"""Name of the gateway's Compose service, which is its host name for other containers."""

_NO_NODE_READY = '{"jsonrpc":"2.0","id":null,"error":{"code":-32000,"message":"no node is ready"}}'
_NO_PRIVATE_URL = (
    '{"jsonrpc":"2.0","id":null,"error":{"code":-32000,"message":"the gateway has no private URLs, because it forwards '
    'to any node; nothing was sent: use the URL that quorumkit connect --private-for prints"}}'
)

_SET_HOST = f"    http-request set-header Host localhost if {{ req.hdr(host),field(1,:) -m str {SERVICE} }}\n"
"""Sets the Host header, as nodes reject requests for host names that they do not know."""

_MARK_DOWN = " observe layer4 error-limit 1 on-error mark-down"
"""Marks a node as down at its first failed connection, without waiting for the next health check."""

_RESOLVERS = """
resolvers containers
    parse-resolv-conf
    hold valid 5s
"""
"""A recreated container has another address."""


def gateway_config(
    spec: NetworkSpec, bind: Endpoint, nodes: Mapping[str, Endpoint], *, health_port: str, in_container: bool
) -> bytes:
    """Returns the configuration of HAProxy. `nodes` are the JSON-RPC endpoints by node name. `health_port` on the same
    host reports whether a node is ready; it may name an environment variable of HAProxy. With `in_container`, the hosts
    are container names."""
    ordinals = {name: int(name.removeprefix("node")) for name in nodes}
    observers = [name for name, ordinal in ordinals.items() if ordinal > spec.nodes.validators]
    # With `rpc.public`, only observers serve clients. Otherwise validators serve clients only if no observer is ready.
    served = observers if spec.rpc.public else [*nodes]
    suffix = {name: " backup" if observers and name not in observers else "" for name in served}
    by_name = " resolvers containers init-addr last,libc,none" if in_container else ""
    servers = "\n".join(f"    server {name} {nodes[name]}{suffix[name]}" for name in served)
    tracking = "\n".join(f"    server {name} {nodes[name]} track nodes/{name}{suffix[name]}" for name in served)
    client = f"""\
    balance roundrobin
    # A client stays with its node while that is ready, so that it finds the transactions that it has just sent.
    # Requests from one address count as separate clients if their URLs have different paths.
    http-request set-var(txn.path) path
    http-request set-var(txn.client) src,concat(,txn.path)
    http-request set-path /
{_SET_HOST if in_container else ""}"""
    return f"""\
# {spec.name}: rendered from {SPEC_NAME}; edit that file instead, then run `quorumkit up`.
global
    maxconn 1000
    no strict-limits

defaults
    mode http
    timeout connect 2s
    timeout http-request 10s
    timeout client 5m
    timeout server 5m
    timeout tunnel 1h
    option redispatch 1
    option allbackups
    # On a reused connection that a node closes, HAProxy cannot tell whether the node received the request.
    option http-server-close
    http-error status 503 content-type application/json string '{_NO_NODE_READY}'
{_RESOLVERS if in_container else ""}
frontend gateway
    bind {bind}
    # The backends drop the path, so a request to a private URL would be published.
    acl private_url path -i -m reg ^/+private(/|$)
    http-request return status 404 content-type application/json string '{_NO_PRIVATE_URL}' if private_url
    use_backend websocket if {{ req.hdr(upgrade) -i websocket }}
    default_backend nodes

backend nodes
{client}    stick-table type string len 100 size 100k expire 1h
    stick on var(txn.client)
    option httpchk
    http-check send meth GET uri-lf /readyz/%[srv_name] ver HTTP/1.1 hdr Host localhost
    http-check expect status 200
    default-server check port {health_port} inter 1s downinter 200ms fall 2 rise 1{_MARK_DOWN}{by_name}
{servers}

# Connections to a node that is not ready any more are closed, so that clients reconnect and get new blocks.
backend websocket
{client}    stick on var(txn.client) table nodes
    default-server on-marked-down shutdown-sessions{by_name}
{tracking}
""".encode()
