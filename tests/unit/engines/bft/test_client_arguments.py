"""The node follows the user's own flags for geth."""

from __future__ import annotations

import pytest

from quorumkit.engines.bft.client_arguments import pool_limit, uses_geth_log_index


def test_pool_limit_is_the_users_or_the_default():
    assert pool_limit(["--txpool.globalslots=20000"], "globalslots", 8192) == 20000
    assert pool_limit(["--txpool.globalslots=20000"], "globalqueue", 2048) == 2048


@pytest.mark.parametrize(
    ("arguments", "uses"),
    [
        ([], False),
        (["--graphql"], True),
        (["--graphql=false"], False),
        (["--graphql", "--history.logs.disable"], False),
        (["--history.logs=0"], True),
        (["--history.logs.disable=false"], True),
    ],
)
def test_geth_keeps_its_log_index_only_on_request_or_for_graphql(arguments, uses):
    assert uses_geth_log_index(arguments) == uses
