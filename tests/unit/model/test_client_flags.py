"""A field of the spec's `engine` with a `ClientFlag` reaches the client without further code."""

from pathlib import Path
from typing import Annotated

import pytest

from quorumkit.engines.base import Binary, engine_of
from quorumkit.engines.node_files import record_of
from quorumkit.model.spec_sections import ClientFlag, EngineSpec, arguments_problem
from support.samples import planned, spec_of


class WithNewFields(EngineSpec):
    gas_cap: Annotated[int | None, ClientFlag("rpc.gascap")] = None
    debug_vm: Annotated[bool, ClientFlag("vmdebug")] = False


@pytest.mark.parametrize("fields", [{}, {"consensus": {"kind": "clique"}}, {"engine": {"kind": "goquorum"}}], ids=str)
def test_new_field_becomes_a_flag_without_a_new_field_in_the_record(fields):
    spec = spec_of(1, **fields)
    engine = WithNewFields(**dict(spec.engine), gas_cap=0, debug_vm=True)
    network = planned(spec.model_copy(update={"engine": engine}))
    record = record_of(network, network.node(1))
    assert record.engine.client_arguments == ("--rpc.gascap=0", "--vmdebug")
    binary = Binary(Path("geth"), "", "", helpers={"cometbft": Binary(Path("cometbft"), "", "")})
    assert engine_of(record).processes(binary, record)[0].argv[-4:] == ("--cache", "128", "--rpc.gascap=0", "--vmdebug")


def test_unset_field_gives_no_flag():
    assert WithNewFields().flags() == ("--cache=128",)


def test_flag_of_a_field_is_refused_as_an_argument():
    problem = arguments_problem(WithNewFields(client_arguments=("--vmdebug",)), spec_of(1).engine_profile)
    assert problem.endswith("--vmdebug is set by Quorumkit: see engine.debug_vm")
