"""Clusters that assign user ids, as OpenShift does, or that give pods an IPv6 address first."""

import json
import re

import pytest

from support.cluster import CHART, template


def test_values_for_openshift_leave_all_ids_to_the_cluster(tmp_path):
    values = tmp_path / "values.yaml"
    values.write_text(re.search(r"## OpenShift.*?```yaml\n(.*?)```", (CHART / "README.md").read_text(), re.DOTALL)[1])
    usual = template("--set=dashboardPod.enabled=true").stdout
    rendered = template("--set=dashboardPod.enabled=true", "--values", values).stdout
    ids = re.compile(r"runAsUser:|runAsGroup:|fsGroup:")
    assert ids.search(usual) and not ids.search(rendered)
    assert rendered.count("runAsNonRoot: true") == usual.count("runAsNonRoot: true") > 0


@pytest.mark.slow
def test_pods_run_as_an_unknown_user_and_answer_on_ipv6(default_tag, members, tmp_path):
    release, values = members[0], tmp_path / "values.json"
    assigned = {"runAsUser": 1000680000, "runAsGroup": 0, "fsGroup": 1000680000}
    values.write_text(json.dumps({"replicaCount": 2, "podSecurityContext": assigned}))
    settings = "network.consensus.kind=bft,network.privateTransactions=true,dashboardPod.enabled=true"
    release.install(f"--values={values}", f"--set=image.tag={default_tag},{settings}")
    assert "holds 42 on all 2 nodes" in release.test()
    release.delete_pods(1)
    release.whole(2)

    if not release.kubectl("exec", "bank-0", "--", "cat", "/proc/net/if_inet6", code=None):
        pytest.skip("the pods have no IPv6")
    call = ("--header=Content-Type: application/json", '--post-data={"jsonrpc":"2.0","id":1,"method":"eth_chainId"}')
    for pod, *request in [
        ("bank-0", "http://[::1]:9545/readyz"),
        ("bank-0", *call, "http://[::1]:8545"),
        ("deployment/bank-dashboard", "http://[::1]:4545"),
    ]:
        assert release.kubectl("exec", pod, "--", "wget", "-q", "-O", "-", *request)
