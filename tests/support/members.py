"""Up to four members with one node each, of which the first is the only validator."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
from collections.abc import Callable, Collection, Iterator
from pathlib import Path
from typing import Any

import psutil
from ruamel.yaml import YAML

from quorumkit.errors import RpcError
from support import cells
from support.networks import RunningNetwork, destroy, eventually, quorumkit
from support.releases import LAST_WITHOUT_TAGS, release_environment

NAMES = ("bank", "insurer", "carrier", "auditor")


def four_members(tmp_path: Path) -> contextlib.AbstractContextManager[list[RunningNetwork]]:
    return running_members(tmp_path, 4)


@contextlib.contextmanager
def running_members(
    tmp_path: Path,
    count: int,
    *,
    earlier: Collection[str] = (),
    release: str = LAST_WITHOUT_TAGS,
    engine: dict[str, str] | None = None,
    keys: dict[str, str] | None = None,
    before_last: Callable[[list[RunningNetwork]], None] | None = None,
    **consensus: int,
) -> Iterator[list[RunningNetwork]]:
    """The members in `earlier` run the commit `release`. `consensus` has fields of the founder's spec. By default, an
    idle chain gets a block every 60 s. `engine` has fields of every member's spec, and `keys` of those that join.
    `before_last` gets the other members before the last one joins."""
    members = [
        RunningNetwork(tmp_path / name / "ledger", release if name in earlier else None) for name in NAMES[:count]
    ]
    hosts = [f"127.{100 + os.getpid() % 100}.{os.getpid() // 100 % 250}.{number}" for number in range(11, 15)]
    with contextlib.ExitStack() as stack:
        for name, member, host in zip(NAMES, members, hosts, strict=False):
            path, env = member.path, release_environment(member.release)
            path.parent.mkdir()
            stack.callback(destroy, path)
            if name == NAMES[0]:
                options = ["-n", "1", "--private", "--member", name, "--host", host]
                # A new network would begin with a CometBFT that an earlier release may lack.
                own = engine or ({"cometbft": "0.40.0"} if earlier and not member.release else {})
                if consensus or own:
                    member.run("init", *options)
                    edit_spec(member, "consensus", **consensus)
                    edit_spec(member, "engine", **own)
                started = quorumkit("up", path, *([] if consensus or own else options), env=env)
            else:
                if before_last and member is members[-1]:
                    before_last(members[:-1])
                invitation = members[0].on_node("members invite", name, "--json").json["invitation"]
                (spec := path.with_name("own.yaml")).write_text(
                    json.dumps({name: fields for name, fields in (("engine", engine), ("keys", keys)) if fields})
                )
                started = quorumkit(
                    "join",
                    path,
                    *(["--spec", spec] if engine or keys else []),
                    "--invitation-file",
                    "-",
                    "--host",
                    host,
                    input=invitation,
                    env=env,
                )
            assert started.code == 0, started.err
        yield members


def own_status(member: RunningNetwork) -> dict[str, Any]:
    (status,) = member.status().values()
    return status


def link_of(member: RunningNetwork) -> psutil.Process:
    """Returns the link's process, which is a child of the node program, as the client is."""
    program = psutil.Process(own_status(member)["pid"]).parent()
    return eventually(lambda: next((each for each in program.children() if "link" in each.cmdline()), None), "the link")


def send(member: RunningNetwork, parties: list[RunningNetwork], **fields: str) -> dict[str, Any]:
    """Sends a private transaction, and returns its receipt."""
    own, keys = own_status(member), [own_status(party)["tm_key"] for party in parties]
    fields |= {"from": own["account"], "gas": cells.GAS}
    sent = member.ask(own["ordinal"], "eth_sendTransaction", fields | {"privateFor": keys})

    def look() -> Any:
        with contextlib.suppress(RpcError):  # geth is indexing transactions after its start
            return member.ask(own["ordinal"], "eth_getTransactionReceipt", sent)
        return None

    receipt: dict[str, Any] = eventually(look, "the receipt")
    assert receipt["status"] == "0x1", receipt
    return receipt


def waiting_for(member: RunningNetwork, start: str) -> str:
    """Waits until a decision whose id has that start waits for the member, and returns the id."""

    def look() -> str | None:
        decisions = member.on_node("votes", "--json").json["decisions"]
        return next((each["id"] for each in decisions if each["id"].startswith(start) and each["waits_for"]), None)

    return str(eventually(look, f"the decision {start}", pause=0.5))


def edit_spec(member: RunningNetwork, section: str, **fields: object) -> None:
    yaml, path = YAML(), member.path / "quorumkit.yaml"
    spec = yaml.load(path)
    spec.setdefault(section, {}).update(fields)
    yaml.dump(spec, path)


def back_up(member: RunningNetwork, folder: Path) -> Callable[[], None]:
    """Returns a function that replaces the stopped member's directory with this backup."""
    env = {"QUORUMKIT_PASSPHRASE": "these keys guard nothing"} | release_environment(member.release)
    folder.mkdir()
    assert quorumkit("backup", member.path, "--output", folder, env=env).code == 0

    def restore() -> None:
        shutil.rmtree(member.path)
        assert quorumkit("restore", folder, member.path, env=env).code == 0

    return restore
