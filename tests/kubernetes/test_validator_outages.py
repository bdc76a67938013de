"""Validators of the chart's network that end at once and come back: up to as many as blocks go on without, and more."""

from __future__ import annotations

import pytest

from support.cluster import Release
from support.pod_outages import check_outages

pytestmark = pytest.mark.slow


def test_blocks_go_on_after_pods_were_deleted_and_clients_killed_at_once(release: Release) -> None:
    release.install("--set", "replicaCount=4")
    release.whole(4)
    check_outages(release)
