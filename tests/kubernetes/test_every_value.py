"""Each chart value with null, numbers, booleans and ambiguous strings.

No pods run. An invalid value is refused by name; a valid value is rendered unchanged.
"""

from __future__ import annotations

import copy
import json
import shutil
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from quorumkit.ethereum.hashing import checksum_address
from quorumkit.model.engine import all_engine_profiles
from quorumkit.model.spec_sections import SAFE_MODULES, AccountSpec
from support.cluster import CHART, template
from support.rendered_chart import by_name, defaults, refused, rendered, run, spec_in

FIRST = Path(__file__).parent / "first-values.yaml"
"""All values of the first chart."""
EARLIER = Path(__file__).parents[1] / "data/earlier"


ON_CLIQUE = {"consensus": {"kind": "clique"}}
"""Values of `network` for settings that depend on the consensus kind."""


def paths(value: Any, path: str = "") -> Iterator[str]:
    """Every value's path, maps' too."""
    if path:
        yield path
    if isinstance(value, dict):
        for name, inner in value.items():
            yield from paths(inner, f"{path}.{name}" if path else name)


def put(values: dict[str, Any], path: str, value: Any) -> None:
    *outer, last = path.split(".")
    for name in outer:
        values = values.setdefault(name, {})
    values[last] = value


def at(path: str, value: Any) -> dict[str, Any]:
    """Returns values that set only this path."""
    values: dict[str, Any] = {}
    put(values, path, value)
    return values


def nulls(value: Any, path: str = "") -> Iterator[str]:
    if value is None:
        yield path
    for name, inner in (
        value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else []
    ):
        yield from nulls(inner, f"{path}.{name}")


def check_null(path: str) -> str | None:
    """Returns the chart's problems when that value is null."""
    done = run(at(path, None))
    if done.returncode == 0:
        documents = by_name(done.stdout)
        spec_in(documents)
        # An empty Kubernetes map may be omitted, but none of our fields may become null.
        empty = [f"{name}{where}" for name, document in documents.items() for where in nulls(document)]
        return f"{path}: null in {empty}" if empty else None
    name = path.rpartition(".")[2]
    if name in done.stderr and "don't meet the specifications of the schema" in done.stderr:
        return None
    return f"{path}: {done.stderr}"


def test_null_is_a_default_or_refused_by_name() -> None:
    with ThreadPoolExecutor(4) as pool:
        problems = [problem for problem in pool.map(check_null, paths(defaults())) if problem]
    assert not problems, "\n".join(problems)


def test_reused_values_of_the_previous_chart_are_enough(tmp_path: Path) -> None:
    """`helm upgrade --reuse-values` gives the new templates only the old chart's values.

    The old consensus kind is read back from the cluster.
    """
    chart = tmp_path / "quorumkit"
    shutil.copytree(CHART, chart)
    shutil.copy(FIRST, chart / "values.yaml")
    memory_then = {"limits": {"memory": "1Gi"}}  # and `engine.state` was a default of the chart's
    then = {"network": {**ON_CLIQUE, "engine": {"state": "archive"}}, "resources": memory_then}
    assert rendered({"network": ON_CLIQUE}, chart) == rendered(then)


def test_probes_that_are_null_are_left_out() -> None:
    probes = {"startup": None, "liveness": None}
    [container] = rendered({"probes": probes})["StatefulSet", "mynet"]["spec"]["template"]["spec"]["containers"]
    assert {name for name in container if name.endswith("Probe")} == {"readinessProbe"}


WRONG = [
    ("network.name", 123),
    ("network.name", 1e5),
    ("network.name", True),
    ("network.name", "1e5"),
    ("fullnameOverride", True),
    ("nameOverride", 7),
    ("replicaCount", "4"),
    ("replicaCount", 4.5),
    ("network.chainId", "1337"),
    ("network.genesis.nodeBalance", -1),
    ("network.genesis.nodeBalance", 1e21),
    ("image.tag", 1.1),
    ("image.tag", True),
    ("image.repository", 5),
    ("ingress.enabled", "false"),
    ("networkPolicy.enabled", "false"),
    ("serviceAccount.create", "yes"),
    ("rpc.ws.enabled", "true"),
    ("rpc.port", "8545"),
    ("rpc.nodePort", "30000"),
    ("persistence.size", 10),
    ("persistence.storageClass", "--"),
    ("podLabels.team", [1]),
    ("podAnnotations.note", {"a": 1}),
    ("podAnnotations.note", 1.5),
    ("rpc.hostNames", "rpc.example"),
    ("tolerations", "none"),
    ("network.engine.verbosity", 2),
    ("rpc.loadBalancerSourceRanges", ["10.0.0.1"]),
    ("ingress.hosts", ["rpc.example"]),
    ("extraVolumes", [{"emptyDir": {}}]),
    ("secretEnv", {"A B": "x"}),
    ("podDisruptionBudget.minAvailable", "half"),
    ("rpc.http.origins", ["https://app.example/"]),
    ("rpc.http.modules", ["eht"]),
    ("rpc.http.modules", []),
]


def test_invalid_value_is_refused_by_path() -> None:
    """Many at once: Helm reports all of them."""
    left = list(WRONG)
    while left:
        values: dict[str, Any] = {}
        once = [case for number, case in enumerate(left) if case[0] not in {other for other, _ in left[:number]}]
        for path, value in once:
            put(values, path, value)
        message = refused(values)
        assert "don't meet the specifications of the schema" in message
        for path, value in once:
            assert f"at '/{path.replace('.', '/')}" in message, f"{path}={value!r}: {message}"
        left = [case for case in left if case not in once]


@pytest.mark.parametrize("name", ["true", "null", "yes", "on", "e1", "nan"])
def test_ambiguous_name_stays_a_string(name: str) -> None:
    assert spec_in(rendered({"network": {"name": name}})).name == name
    assert (("StatefulSet", name)) in rendered({"fullnameOverride": name})


def test_numbers_from_set_are_used_as_written() -> None:
    account = checksum_address("00" * 19 + "aa")
    settings = (
        f"image.tag=2,network.genesis.nodeBalance=1000,network.genesis.alloc.{account}=5,"
        "podLabels.number=1000000,podLabels.yes=true,podAnnotations.big=20261124,commonLabels.n=0,"
        "nodeSelector.gpu=true,rpc.annotations.internal=true,persistence.annotations.keep=7"
    )
    documents = by_name(template("--set", settings).stdout)
    spec = spec_in(documents)
    assert (spec.genesis.node_balance, spec.genesis.alloc) == (1000, {account: AccountSpec(balance=5)})
    pods = documents["StatefulSet", "mynet"]["spec"]["template"]
    assert pods["spec"]["containers"][0]["image"] == "quorumkit/node:2"
    assert {name: pods["metadata"]["labels"][name] for name in ("number", "yes", "n")} == {
        "number": "1000000",
        "yes": "true",
        "n": "0",
    }
    assert pods["metadata"]["annotations"]["big"] == "20261124"
    assert pods["spec"]["nodeSelector"] == {"gpu": "true"}
    assert documents["Service", "mynet-rpc"]["metadata"]["annotations"] == {"internal": "true"}


@pytest.mark.parametrize(
    ("text", "wei"), [("1000 ether", 10**21), ("1e23", 10**23), ("0x539", 1337), ("0.5 Gwei", 5 * 10**8), ("7", 7)]
)
def test_amounts_are_accepted_in_the_usual_spellings(text: str, wei: int) -> None:
    account = "0x" + "aa" * 20
    spec = spec_in(rendered({"network": {"genesis": {"nodeBalance": text, "alloc": {account: text}}}}))
    assert (spec.genesis.node_balance, spec.genesis.alloc) == (wei, {account: AccountSpec(balance=wei)})


def test_unquoted_and_duplicate_accounts_are_reported() -> None:
    message = refused({"network": {"genesis": {"alloc": {"1390849295786071768276380950238675083608645509734": "1"}}}})
    assert "not an account address" in message
    assert "quote it" in message
    twice = {"0x" + "aa" * 20: "1", "0x" + "AA" * 20: "2"}
    assert "are the same account" in refused({"network": {"genesis": {"alloc": twice}}})


def test_storage_class_minus_means_none() -> None:
    def claim(name: str) -> dict[str, Any]:
        documents = rendered({"persistence": {"storageClass": name}})
        return dict(documents["StatefulSet", "mynet"]["spec"]["volumeClaimTemplates"][0]["spec"])

    assert claim("-")["storageClassName"] == ""
    assert claim("fast")["storageClassName"] == "fast"
    assert "storageClassName" not in claim("")


@pytest.mark.parametrize(
    "value", ["podLabels", "commonLabels", "rpc.labels", "serviceMonitor.labels", "test.podLabels"]
)
@pytest.mark.parametrize("label", ["app.kubernetes.io/name", "app.kubernetes.io/component"])
def test_selector_label_cannot_be_overridden(value: str, label: str) -> None:
    values = at(value, {label: "mine"})
    put(values, "serviceMonitor.enabled", True)
    message = refused(values)
    assert f"{value}: {label} is reserved" in message


def test_every_document_has_the_common_labels_and_no_key_twice() -> None:
    values = {
        "commonLabels": {"team": "ledger"},
        "podLabels": {"team": "pods"},
        "serviceAccount": {"create": True},
        "serviceMonitor": {"enabled": True},
        "ingress": {"enabled": True, "host": "a.example"},
        "secretEnv": {"A": "b"},
    }
    documents = rendered(values)  # a duplicate key does not parse
    assert {document["metadata"]["labels"]["team"] for document in documents.values()} == {"ledger"}
    template_ = documents["StatefulSet", "mynet"]["spec"]["template"]
    assert template_["metadata"]["labels"]["team"] == "pods"
    assert len(documents) == 24


def test_name_override_changes_all_selectors() -> None:
    documents = rendered({"nameOverride": "ledger"})
    text = json.dumps({str(key): value for key, value in documents.items()})
    assert '"app.kubernetes.io/name": "quorumkit"' not in text
    assert documents["Service", "mynet-rpc"]["spec"]["selector"]["app.kubernetes.io/name"] == "ledger"


def test_sidecars_get_the_nodes_restrictions_by_default() -> None:
    values = {
        "initContainers": [{"name": "first", "image": "a", "args": ["{{ .Release.Name }}"]}],
        "extraContainers": [{"name": "beside", "image": "b", "securityContext": {"runAsUser": 5}}],
    }
    pod = rendered(values)["StatefulSet", "mynet"]["spec"]["template"]["spec"]
    [first], [node, beside] = pod["initContainers"], pod["containers"]
    assert first["args"] == ["mynet"]
    assert first["securityContext"] == node["securityContext"]
    assert beside["securityContext"] == {"runAsUser": 5}
    assert pod["automountServiceAccountToken"] is False


def test_chart_container_and_volume_names_are_reserved() -> None:
    for value in ("initContainers", "extraContainers"):
        assert f"{value}: the name node is reserved" in refused({value: [{"name": "node"}]})
    assert "extraVolumes: the name data is reserved" in refused({"extraVolumes": [{"name": "data", "emptyDir": {}}]})


def test_variables_override_the_charts_and_secrets_go_into_a_secret() -> None:
    values = {
        "extraEnv": [{"name": "QUORUMKIT_HEALTH", "value": "0.0.0.0:9545"}, {"name": "N", "value": 8}],
        "secretEnv": {"TOKEN": "hush"},
        "envFrom": [{"configMapRef": {"name": "more"}}],
    }
    documents = rendered(values)
    [container] = documents["StatefulSet", "mynet"]["spec"]["template"]["spec"]["containers"]
    names = [each["name"] for each in container["env"]]
    assert len(names) == len(set(names))
    assert next(each for each in container["env"] if each["name"] == "N")["value"] == "8"
    assert documents["Secret", "mynet-env"]["stringData"] == {"TOKEN": "hush"}
    without = {key: document for key, document in documents.items() if key != ("Secret", "mynet-env")}
    assert "hush" not in json.dumps([*without.values()])
    assert "extraEnv: A is listed twice" in refused({"extraEnv": [{"name": "A", "value": "1"}] * 2})


def test_existing_claim_is_for_one_node() -> None:
    mine = {"persistence": {"existingClaim": "mine"}}
    assert "persistence.existingClaim" in refused(mine | {"replicaCount": 4})
    pods = rendered(mine | {"replicaCount": 1})["StatefulSet", "mynet"]["spec"]
    assert "volumeClaimTemplates" not in pods
    assert {"name": "data", "persistentVolumeClaim": {"claimName": "mine"}} in pods["template"]["spec"]["volumes"]


def test_ingress_hosts_are_accepted_by_json_rpc() -> None:
    ingress = {
        "enabled": True,
        "host": "a.example",
        "tlsSecret": "a-tls",
        "hosts": [{"host": "b.example", "paths": ["/x", {"path": "/y", "pathType": "Exact"}]}, {"host": "c.example"}],
        "tls": [{"secretName": "bc-tls", "hosts": ["b.example", "c.example"]}],
    }
    documents = rendered({"ingress": ingress})
    spec = documents["Ingress", "mynet-rpc"]["spec"]
    paths = {
        rule["host"]: [(path["path"], path["pathType"]) for path in rule["http"]["paths"]] for rule in spec["rules"]
    }
    assert paths == {
        "a.example": [("/", "Prefix")],
        "b.example": [("/x", "Prefix"), ("/y", "Exact")],
        "c.example": [("/", "Prefix")],
    }
    assert [each["secretName"] for each in spec["tls"]] == ["a-tls", "bc-tls"]
    [container] = documents["StatefulSet", "mynet"]["spec"]["template"]["spec"]["containers"]
    names = next(each["value"] for each in container["env"] if each["name"] == "QUORUMKIT_RPC_NAMES").split(",")
    assert set(paths) <= set(names)
    assert spec_in(documents).rpc.path_prefixes == ("/x", "/y"), "the Ingress passes its paths on"


def test_identity_providers_claims_and_authority_reach_the_nodes() -> None:
    pem = "-----BEGIN CERTIFICATE-----\nAA==\n-----END CERTIFICATE-----\n"
    jwt = {"issuer": "i", "jwksUrl": "https://id.example", "ca": pem, "scopeClaims": ["roles"], "scopePrefix": ""}
    documents = rendered({"rpc": {"apiKeys": True, "jwt": jwt}})
    found = spec_in(documents).rpc.jwt
    assert found is not None
    assert (found.scope_claims, found.scope_prefix) == (("roles",), "")
    assert documents["ConfigMap", "mynet-spec"]["data"][str(found.ca).removeprefix("/etc/quorumkit/")] == pem


@pytest.mark.parametrize(
    ("asked", "kept"),
    [
        ({}, 3),
        ({"minAvailable": 0}, 0),
        ({"minAvailable": 2}, 2),
        ({"minAvailable": "30%"}, 2),
        ({"maxUnavailable": 0}, 4),
        ({"maxUnavailable": 1}, 3),
        ({"maxUnavailable": "25%"}, 3),
        ({"maxUnavailable": "30%"}, 2),
        ({"maxUnavailable": 9}, 0),
    ],
)
def test_disruption_budget_is_always_a_number_of_validators(asked: dict[str, Any], kept: int) -> None:
    """Kubernetes would apply the other two forms to all pods: with six observers no validator could be evicted."""
    values = {"podDisruptionBudget": asked, "network": ON_CLIQUE, "validators": 4, "replicaCount": 10}
    spec = rendered(values)["PodDisruptionBudget", "mynet-validators"]["spec"]
    assert (spec["minAvailable"], spec.get("maxUnavailable")) == (kept, None)


def test_budget_has_one_limit() -> None:
    assert "podDisruptionBudget" in refused({"podDisruptionBudget": {"minAvailable": 1, "maxUnavailable": 1}})


def test_monitor_in_another_namespace_selects_this_namespace() -> None:
    monitor = {"enabled": True, "namespace": "monitoring"}
    found = rendered({"serviceMonitor": monitor})["ServiceMonitor", "mynet"]
    assert found["metadata"]["namespace"] == "monitoring"
    assert found["spec"]["namespaceSelector"] == {"matchNames": ["default"]}


def test_test_pod_is_scheduled_like_the_nodes() -> None:
    aliases = [{"ip": "10.0.0.1", "hostnames": ["a"]}]
    values = {
        "runtimeClassName": "gvisor",
        "schedulerName": "mine",
        "hostAliases": aliases,
        "priorityClassName": "high",
        "imagePullSecrets": [{"name": "r"}],
    }
    documents = rendered(values)
    for pod in (
        documents["StatefulSet", "mynet"]["spec"]["template"]["spec"],
        documents["Pod", "mynet-verify"]["spec"],
    ):
        assert {name: pod[name] for name in values} == values


def test_test_pod_reaches_the_nodes_and_accepts_no_traffic() -> None:
    documents = rendered()
    policy = documents["NetworkPolicy", "mynet-verify"]["spec"]
    labels = documents["Pod", "mynet-verify"]["metadata"]["labels"]
    assert policy["podSelector"]["matchLabels"].items() <= labels.items()
    assert policy["policyTypes"] == ["Ingress", "Egress"]
    assert "ingress" not in policy
    nodes = documents["NetworkPolicy", "mynet"]["spec"]["podSelector"]
    assert policy["egress"][0]["to"] == [{"podSelector": nodes}]
    assert {port["port"] for port in policy["egress"][0]["ports"]} == {"rpc", "health", "remote"}
    assert ("NetworkPolicy", "mynet-verify") not in rendered({"networkPolicy": {"enabled": False}})


def test_dashboard_reaches_the_nodes_and_accepts_only_named_clients() -> None:
    assert ("Deployment", "mynet-dashboard") not in rendered()
    documents = rendered({"dashboardPod": {"enabled": True, "hostNames": ["look.example"]}, "replicaCount": 2})
    pod = documents["Deployment", "mynet-dashboard"]["spec"]["template"]
    [container] = pod["spec"]["containers"]
    assert container["args"][-2:] == [
        "--rpc=http://mynet-1.mynet-peers:8545",
        "--health=http://mynet-1.mynet-peers:9545",
    ]
    assert {"mynet-dashboard.default.svc", "look.example"} <= set(container["args"][2].split("=")[1].split(","))
    assert container["securityContext"]["readOnlyRootFilesystem"] and pod["spec"]["securityContext"]["runAsNonRoot"]
    assert (pod["spec"]["automountServiceAccountToken"], "volumes" in pod["spec"]) == (False, False)
    service = documents["Service", "mynet-dashboard"]["spec"]
    assert service["type"] == "ClusterIP"
    assert service["selector"].items() <= pod["metadata"]["labels"].items()
    policy = documents["NetworkPolicy", "mynet-dashboard"]["spec"]
    assert policy["podSelector"]["matchLabels"].items() <= pod["metadata"]["labels"].items()
    assert "ingress" not in policy
    assert policy["egress"][0]["to"] == [{"podSelector": documents["NetworkPolicy", "mynet"]["spec"]["podSelector"]}]


def test_rpc_settings_go_into_the_spec() -> None:
    rpc = {
        "http": {"modules": ["eth", "debug"], "origins": ["https://app.example"]},
        "ws": {"enabled": True, "port": 8546},
        "dangerousModules": ["debug", "admin"],
    }
    engine = {"verbosity": 5, "clientArguments": ["--snapshot=false"]}
    documents = rendered({"rpc": rpc, "network": {**ON_CLIQUE, "engine": engine}})
    spec = spec_in(documents)
    assert (spec.rpc.http.modules, spec.rpc.http.origins) == (("eth", "debug"), ("https://app.example",))
    assert (spec.rpc.ws.enabled, spec.rpc.ws.modules) == (True, SAFE_MODULES)
    assert (spec.engine.verbosity, spec.engine.client_arguments) == (5, ("--snapshot=false",))
    ports = {port["name"]: port["targetPort"] for port in documents["Service", "mynet-rpc"]["spec"]["ports"]}
    assert ports == {"rpc": "rpc", "ws": "rpc"}


@pytest.mark.parametrize("module", ["admin", "debug", "personal", "miner", "clique"])
@pytest.mark.parametrize("part", ["http", "ws"])
def test_dangerous_modules_need_explicit_consent(part: str, module: str) -> None:
    message = refused({"rpc": {part: {"modules": ["eth", module]}}, "network": ON_CLIQUE})
    assert f"rpc.{part}.modules: with {module}" in message


def test_chart_knows_the_client_modules_and_reserved_flags() -> None:
    schema = json.loads((CHART / "values.schema.json").read_bytes())
    modules = {module for profile in all_engine_profiles() for module in profile.api_modules}
    assert set(schema["definitions"]["modules"]["items"]["enum"]) == modules
    assert "geth has no module istanbul" in refused({"rpc": {"dangerousModules": ["istanbul"]}})
    for flag in ("--datadir=/x", "--http.api=admin", "--ws", "--cache=1", "--unlock"):
        message = refused({"network": {**ON_CLIQUE, "engine": {"clientArguments": [flag]}}})
        assert f"network.engine.clientArguments: {flag.partition('=')[0]} is set by" in message
    for flag in ("attach", "-datadir", "--a b"):
        values = {"network": {**ON_CLIQUE, "engine": {"clientArguments": [flag]}}}
        assert flag == "--a b" or "/network/engine/clientArguments/0" in refused(values)
    flags = ["--cache.gc=5", "--rpc.gascap=0", "--identity=http"]
    rendered({"network": {**ON_CLIQUE, "engine": {"clientArguments": flags}}})


@pytest.mark.parametrize("kind", ["qbft", "raft"])
def test_notes_name_the_consensus_kind(kind: str, cluster: None) -> None:
    settings = f"network.engine.kind=goquorum,network.consensus.kind={kind},replicaCount=4"
    words = ["helm", "install", "mynet", str(CHART), "--dry-run=client", "--set", settings]
    result = subprocess.run(words, capture_output=True, text=True, check=True).stdout.partition("\nNOTES:\n")[2]
    assert f"4 validators, {kind} " in result
    assert "clique" not in result
    assert ("blocks on demand" in result) == (kind == "raft")


@pytest.fixture
def umbrella(tmp_path: Path) -> Path:
    """A chart that has this one among its dependencies, behind a condition."""
    path = tmp_path / "umbrella"
    (path / "charts").mkdir(parents=True)
    shutil.copytree(CHART, path / "charts/quorumkit")
    dependency = {"name": "quorumkit", "version": "0.1.0", "condition": "quorumkit.enabled", "tags": ["ledger"]}
    chart = {"apiVersion": "v2", "name": "umbrella", "version": "1.0.0", "dependencies": [dependency]}
    (path / "Chart.yaml").write_text(json.dumps(chart))
    (path / "values.yaml").write_text(json.dumps({"global": {"imageRegistry": "r.example", "n": 1}}))
    return path


def test_chart_works_as_a_subchart(umbrella: Path) -> None:
    values: dict[str, Any] = {
        "quorumkit": {"enabled": True, "replicaCount": 4, "network": {"name": None}},
        "global": {"more": {"a": None}},
    }
    documents = rendered(values, umbrella)
    assert documents["StatefulSet", "mynet"]["spec"]["replicas"] == 4
    assert spec_in(documents).name == "mynet"
    off = copy.deepcopy(values)
    off["quorumkit"]["enabled"] = False
    assert rendered(off, umbrella) == {}


def test_nulls_from_a_parent_chart_are_defaults_or_refused_by_name(umbrella: Path) -> None:
    for path in ("podSecurityContext", "probes.startup", "image.tag", "rpc.ws", "serviceAccount", "ingress.hosts"):
        assert ("StatefulSet", "mynet") in rendered({"quorumkit": at(path, None)}, umbrella), path
    done = run({"quorumkit": at("networkPolicy.enabled", None)}, umbrella)
    assert done.returncode != 0
    assert "networkPolicy" in done.stderr


def test_values_that_release_0_1_0_gave_the_chart_make_the_same_network() -> None:
    values = json.loads((EARLIER / "chart-values.json").read_bytes())
    documents = {(kind, name.replace("chart", "mynet")): each for (kind, name), each in rendered(values).items()}
    [container] = documents["StatefulSet", "mynet"]["spec"]["template"]["spec"]["containers"]
    assert container["image"] == "quorumkit/node:0.1.0-geth1.13.15"
    spec = spec_in(documents)
    assert (spec.consensus.kind, spec.engine.version, spec.nodes.validators) == ("clique", "1.13.15", 5)
    assert (spec.genesis.free_gas, spec.genesis.node_balance) == (False, 10**21)
