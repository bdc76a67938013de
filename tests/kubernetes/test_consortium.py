"""One network in several releases, each with a part of the nodes."""

from __future__ import annotations

import json
import secrets
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from support.cluster import CHART, Release, command, eventually
from support.rendered_chart import cautions, refused, rendered

HOSTS = [f"n{number}.example" for number in range(1, 10)]
PEERS = [{"ipBlock": {"cidr": "192.0.2.0/24"}}]


def part(first: int, count: int, *, validators: int = 4, hosts: list[str] = HOSTS) -> dict[str, Any]:
    return {
        "replicaCount": count,
        "validators": validators,
        "network": {"name": "ledger", "consensus": {"kind": "bft"}, "privateTransactions": True},
        "joinSecret": {"existingSecret": "join"},
        "consortium": {"hosts": hosts, "firstNode": first, "peers": PEERS},
    }


def test_release_has_only_its_own_pods() -> None:
    documents = rendered(part(3, 2))
    assert documents["StatefulSet", "mynet"]["spec"]["ordinals"] == {"start": 2}
    services = {name for kind, name in documents if kind == "Service"} - {"mynet-rpc", "mynet-peers"}
    assert services == {"mynet-2-rpc", "mynet-3-rpc", "mynet-2-peer", "mynet-3-peer"}


def test_helm_test_uses_only_the_releases_own_pods(new_namespace: Callable[[], str]) -> None:
    documents = rendered(part(3, 2), CHART, "--dry-run=server", "--namespace", new_namespace())
    urls = [word for word in documents["Pod", "mynet-verify"]["spec"]["containers"][0]["args"] if "--rpc" in word]
    assert urls == [f"--rpc=http://mynet-{index}.mynet-peers:8545" for index in (2, 3)]


@pytest.mark.parametrize(("partition", "updated"), [(0, [2, 3, 4]), (2, [2, 3, 4]), (4, [4]), (5, [])])
def test_partition_is_the_number_in_a_pods_name(partition: int, updated: list[int]) -> None:
    strategy = {"updateStrategy": {"type": "RollingUpdate", "partition": partition}}
    pods = rendered(part(3, 3) | strategy)["StatefulSet", "mynet"]["spec"]
    assert [2, 3, 4][pods["updateStrategy"]["rollingUpdate"]["partition"] :] == updated


def test_source_ranges_must_admit_the_releases_own_pods() -> None:
    def limited(count: int, **service: Any) -> dict[str, Any]:
        values = part(1, count)
        values["consortium"]["service"] = {"loadBalancerSourceRanges": ["192.0.2.0/24"], **service}
        return values

    def ranges(values: dict[str, Any]) -> Any:
        return rendered(values)["Service", "mynet-0-peer"]["spec"]["loadBalancerSourceRanges"]

    assert "set consortium.service.podRanges" in cautions(limited(2))
    assert ranges(limited(2, podRanges=["10.244.0.0/16"])) == ["192.0.2.0/24", "10.244.0.0/16"]
    assert ranges(limited(1)) == ["192.0.2.0/24"]


def test_other_organisations_reach_only_the_peer_ports() -> None:
    documents = rendered(part(1, 2))
    ports = {port["port"] for port in documents["Service", "mynet-0-peer"]["spec"]["ports"]}
    assert ports == {30303, 9546, 26656, 26657, 9001}
    policy = documents["NetworkPolicy", "mynet"]["spec"]
    for direction, side in (("ingress", "from"), ("egress", "to")):
        [rule] = [rule for rule in policy[direction] if rule.get(side) == PEERS]
        assert {port["port"] for port in rule["ports"]} == ports


@pytest.mark.parametrize(("first", "count", "kept"), [(1, 4, 3), (5, 3, 3), (7, 2, 1), (8, 2, None)])
def test_disruption_budget_is_the_share_of_the_release(first: int, count: int, kept: int | None) -> None:
    """Two of seven validators may fail."""
    budget = rendered(part(first, count, validators=7)).get(("PodDisruptionBudget", "mynet-validators"))
    assert (budget and budget["spec"]["minAvailable"]) == kept


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"validators": None}, "set validators and network.name"),
        ({"joinSecret": {}}, "the same join secret"),
        ({"replicaCount": 8}, "has 9 hosts, but needs 10"),
        ({"consortium": {"firstNode": 3}}, "needs consortium.hosts"),
        ({"consortium": {"hosts": ["a", "a"]}}, "/consortium/hosts"),
        ({"network": {"name": "ledger", "id": "0123456789abcdef"}}, "not with a network directory"),
    ],
)
def test_incomplete_values_are_refused(change: dict[str, Any], message: str) -> None:
    assert message in refused(part(3, 2) | change)


class Organisation(Release):
    """A release with one node. The other releases know only the name of its Service `POD-peer`."""

    @property
    def index(self) -> int:
        return "abc".index(self.name)

    @property
    def host(self) -> str:
        return f"{self.name}-{self.index}-peer.{self.namespace}.svc"

    def join(self, known: list[Organisation], secret: str, tag: str) -> None:
        self.kubectl("create", "secret", "generic", "join", f"--from-literal=join-secret={secret}")
        values = part(self.index + 1, 1, validators=2, hosts=[each.host for each in known]) | {"image": {"tag": tag}}
        values["consortium"] |= {"service": {"type": "ClusterIP"}, "peers": []}
        command("helm", "install", "-n", self.namespace, self.name, CHART, "--values=-", input=json.dumps(values))

    def wait_for(self, **fields: Any) -> dict[str, Any]:
        wanted = ({"state": "running"} | fields).items()
        return eventually(lambda: (node := self.node(self.index)) and node.items() >= wanted and node, f"{fields}")

    def run(self, *arguments: str) -> str:
        return self.kubectl("exec", f"{self.name}-{self.index}", "--", "quorumkit", *arguments).strip()


@pytest.fixture(scope="module")
def join_secret() -> str:
    return secrets.token_hex(32)


@pytest.fixture(scope="module")
def organisations(default_tag: str, join_secret: str, new_namespace: Callable[[], str]) -> Iterator[list[Organisation]]:
    """Three organisations, of which the first two have started a network."""
    made = [Organisation(new_namespace(), name) for name in "abc"]
    try:
        for founder in made[:2]:
            founder.join(made[:2], join_secret, default_tag)
        yield made
    finally:
        for organisation in made:
            organisation.abandon()


def test_two_releases_share_a_private_contract(organisations: list[Organisation]) -> None:
    first, second, _ = organisations
    assert first.wait_for(peers=1)["name"] == "node1"
    key = second.wait_for(peers=1)["tm_key"]
    address = first.run("console", "--exec", f"storage.deploy(7, ['{key}']).address")
    eventually(lambda: second.run("console", "--exec", f"eth.getCode({address})") != '"0x"', "node2 has the contract")
    assert second.run("console", "--exec", f"storage.at({address}).get()") == "7"
    assert "holds 42" in second.test()


def test_installed_release_keeps_its_node_numbers(organisations: list[Organisation]) -> None:
    second = organisations[1]
    upgrade = ["helm", "upgrade", "-n", second.namespace, second.name, CHART, "--reuse-values"]
    assert "was installed with 2" in command(*upgrade, "--set=consortium.firstNode=1", code=1).stderr


def test_organisations_join_and_leave(organisations: list[Organisation], join_secret: str, default_tag: str) -> None:
    first, second, third = organisations
    third.join(organisations, join_secret, default_tag)
    newcomer = third.wait_for(role="observer", peers=2)
    key = f"validator={newcomer['further_keys']['validator']}"
    for founder in (first, second):
        founder.run("node", "vote", "add", newcomer["account"], "--key", key)
    third.wait_for(role="validator")
    for remaining in (first, third):
        remaining.run("node", "vote", "remove", second.wait_for()["account"])
    block = second.wait_for(role="observer")["block"]
    second.grows_beyond(second.index, block + 3)
    second.abandon()
    party = first.wait_for()["tm_key"]
    address = third.run("console", "--exec", f"storage.deploy(8, ['{party}']).address")
    eventually(lambda: first.run("console", "--exec", f"eth.getCode({address})") != '"0x"', "node1 has the contract")
