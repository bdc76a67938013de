"""A network that began with an exported state, and continues its block numbers, runs on pods and grows there."""

from __future__ import annotations

import json

import pytest

from quorumkit.operations.exports.state import read_header
from quorumkit.util.files import sha256_of
from support.cluster import CHART, IMAGE, Release, command, eventually
from support.networks import RunningNetwork, destroy, quorumkit
from support.old_history import PUBLIC, RECORDED, recorded

pytestmark = pytest.mark.slow

STATE = RECORDED / "public.state"
READ = "eth.getCode('{public}')".format(**recorded())
READ_OLD = f"eth.getBlock({read_header(STATE).block}).hash"


def test_migrated_network_moves_to_pods(default_tag, new_namespace, tmp_path):
    network, backup = RunningNetwork(tmp_path / "moved"), tmp_path / "backup"
    secret = {"QUORUMKIT_PASSPHRASE": "a test"}
    try:
        network.up("-n", "1", "--exchange", "--alloc", STATE)
        network.on_node("history add", PUBLIC)
        stored = network.on_node("console", "--exec", READ).out
        assert int(json.loads(stored), 16)
        assert quorumkit("backup", network.path, "--to", backup, env=secret).code == 0
        destroy(network.path)
        restored = quorumkit("restore", backup, network.path, "--runtime", "kubernetes", env=secret)
        assert restored.code == 0, restored.err
        cluster = {"namespace": new_namespace(), "image": f"{IMAGE}:{default_tag}", "storage": "1Gi"}
        with (network.path / "quorumkit.yaml").open("a") as spec:
            spec.write(f"kubernetes: {json.dumps(cluster)}\n")

        network.up()
        network.on_node("node add")

        assert network.on_node("console", "node2", "--exec", READ).out == stored
        added = network.on_node("history add", PUBLIC, "--json").json["history"]
        assert {each["node"]: each["changed"] for each in added} == {"node1": False, "node2": True}
        assert read_header(STATE).block_hash in network.on_node("console", "node2", "--exec", READ_OLD).out
        network.verify()
    finally:
        destroy(network.path)


def test_invited_pod_fetches_the_state_that_the_founder_was_given(default_tag, new_namespace):
    bank, insurer = (Release(new_namespace(), name) for name in ("bank", "insurer"))
    old = read_header(STATE)

    def install(release, member, **values):
        values |= {"replicaCount": 1, "image": {"tag": default_tag}, "consortium": {"service": {"type": "ClusterIP"}}}
        values["member"] = {"host": f"{release.name}-0-peer.{release.namespace}.svc", **member}
        command("helm", "install", "-n", release.namespace, release.name, CHART, "--values=-", input=json.dumps(values))

    def run(release, *words):
        eventually(lambda: (release.node(0) or {}).get("state") == "running", f"{release.name} runs")
        return release.kubectl("exec", f"{release.name}-0", "--", "quorumkit", *words)

    try:
        genesis = {"state_sha256": sha256_of(STATE), "first_block": old.block + 1, "previous_hash": old.block_hash}
        install(bank, {"name": "bank"}, network={"chainId": old.chain_id}, spec={"genesis": genesis})
        eventually(lambda: "/node/genesis.state" in str((bank.node(0) or {}).get("error")), "the request for the file")
        bank.kubectl("cp", str(STATE), "bank-0:/node/genesis.state")
        invitation = json.loads(run(bank, "members", "invite", "insurer", "--json"))["invitation"]
        insurer.kubectl("create", "secret", "generic", "invited", "--from-file=invitation=/dev/stdin", input=invitation)

        install(insurer, {"invitation": {"existingSecret": "invited"}})

        assert int(json.loads(run(insurer, "console", "--exec", READ)), 16)
        assert insurer.node(0)["block"] > old.block
        assert "refuses requests for them" in run(insurer, "doctor")
        adding = f"kubectl exec -i -n {insurer.namespace} insurer-0 -- quorumkit history add - < {PUBLIC}"
        command("sh", "-c", adding)
        assert old.block_hash in run(insurer, "console", "--exec", READ_OLD)
    finally:
        bank.abandon()
        insurer.abandon()
