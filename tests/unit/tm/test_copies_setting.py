"""The spec's `transaction_manager.copies` takes effect or is refused."""

from __future__ import annotations

import pytest

from quorumkit.errors import SpecError
from quorumkit.model.spec_file import load_spec_text, parse_spec, spec_to_yaml


def spec_with(copies, engine="geth"):
    return parse_spec({"name": "net", "engine": {"kind": engine}, "transaction_manager": {"copies": copies}})


@pytest.mark.parametrize(("written", "read"), [(1, 1), ("3", 3), ("all", "all")])
def test_setting_survives_the_file(written, read):
    assert parse_spec(load_spec_text(spec_to_yaml(spec_with(written)).decode())).transaction_manager.copies == read


@pytest.mark.parametrize(("copies", "engine"), [(0, "geth"), ("most", "geth"), (True, "geth"), (2, "goquorum")])
def test_setting_without_effect_is_refused(copies, engine):
    with pytest.raises(SpecError, match=r"transaction_manager.copies: (must be a number from 1|not with goquorum)"):
        spec_with(copies, engine)
