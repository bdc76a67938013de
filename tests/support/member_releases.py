"""Releases that are one member each."""

from __future__ import annotations

import json
import socket
from ipaddress import ip_address, ip_interface
from typing import Any

import psutil
import pytest

from support.cluster import CHART, Release, command, eventually


def address_beside(node: list[str]) -> str | None:
    """Returns this machine's IPv4 address for a cluster's node with these addresses: the node's own, or the gateway of
    its Docker network if it is a container, as with kind."""
    for name, addresses in psutil.net_if_addrs().items():
        for each in (each for each in addresses if each.family == socket.AF_INET):
            subnet = ip_interface(f"{each.address}/{each.netmask if name.startswith('br-') else 32}").network
            if any(ip_address(address) in subnet for address in node):
                return each.address
    return None


class Member(Release):
    """A release whose host is the name of its Service `POD-peer`."""

    def values(self, tag: str, member: dict[str, Any], **more: Any) -> str:
        values = {"replicaCount": 1, "image": {"tag": tag}, "consortium": {"service": {"type": "ClusterIP"}}, **more}
        return json.dumps(values | {"member": {"host": f"{self.name}-0-peer.{self.namespace}.svc", **member}})

    def start(self, tag: str, member: dict[str, Any], **more: Any) -> None:
        """Installs or upgrades the release."""
        words = ("helm", "upgrade", "--install", "-n", self.namespace, self.name, CHART, "--values=-")
        command(*words, input=self.values(tag, member, **more))

    def apply(self, tag: str, member: dict[str, Any], **more: Any) -> None:
        """Applies the chart as Argo CD would: rendered without a cluster."""
        words = ("helm", "template", "-n", self.namespace, self.name, CHART, "--kube-version=1.34.0", "--values=-")
        self.kubectl("apply", "--filename=-", input=command(*words, input=self.values(tag, member, **more)).stdout)

    def create_secret(self, name: str, **data: str) -> None:
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": data}
        self.kubectl("create", "--filename=-", input=json.dumps(secret))

    def this_machine(self) -> str:
        """Returns the address at which pods reach the test's servers. Skips the test if the cluster is elsewhere."""
        path = "jsonpath={.items[0].status.addresses[?(@.type=='InternalIP')].address}"
        host = address_beside(self.kubectl("get", "nodes", "-o", path).split())
        return host or pytest.skip("the cluster's node is neither this machine nor a container on it")

    def quorumkit(self, *words: str, code: int | None = 0) -> str:
        return self.kubectl("exec", f"{self.name}-0", "--", "quorumkit", *words, code=code)

    def running(self, *, peers: int) -> dict[str, Any]:
        def status() -> Any:
            return (node := self.node(0)) and (node["state"], node["peers"]) == ("running", peers) and node

        return dict(eventually(status, f"{self.name} runs with {peers} peers"))

    def lose_volume(self) -> None:
        self.kubectl("delete", "pvc", f"data-{self.name}-0", "--wait=false")
        self.delete_pods(0)

    def waiting_for_backup(self) -> dict[str, Any]:
        """Waits until the node says that its data is lost, and returns its status."""

        def status() -> Any:
            node = self.node(0)
            assert not (node and node["account"]), "it has founded a second ledger"
            return node and "data_lost" in [each["code"] for each in node.get("problems", [])] and node

        return dict(eventually(status, f"{self.name} waits for its backup"))

    def abandon(self) -> None:
        self.kubectl("delete", "statefulset", self.name, "--ignore-not-found")  # `apply` makes no release of Helm
        super().abandon()
