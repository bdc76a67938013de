"""Validator pods that stop together and return: up to f, and more."""

from __future__ import annotations

import pytest

from support.cluster import Release
from support.pod_outages import check_outages

pytestmark = pytest.mark.slow


def test_blocks_continue_after_pods_are_deleted_and_clients_killed_together(release: Release) -> None:
    release.install("--set", "replicaCount=4")
    release.whole(4)
    check_outages(release)
