"""Port blocks: free, kept, requested, and never shared with another network."""

from __future__ import annotations

import contextvars
import os
import socket
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from quorumkit.errors import PortError
from quorumkit.model.spec_sections import PortsSpec
from quorumkit.platforms import ports
from quorumkit.platforms.ports import choose_each, claimed_ports, held_ports, port_is_free
from quorumkit.platforms.reservations import open_reservations
from quorumkit.util.addresses import LOOPBACK
from support.ports import free_block, free_ports
from support.samples import endpoints_number

ANY = PortsSpec()


@pytest.fixture(scope="module")
def first_ports() -> dict[str, int]:
    return {kind: free_block(50).start for kind in ("rpc", "p2p")}


@pytest.fixture(autouse=True)
def isolated_ports(first_ports: dict[str, int], monkeypatch: pytest.MonkeyPatch) -> None:
    """Probes real ports, unlike the other unit tests, in ranges that this process has reserved."""
    monkeypatch.setattr(ports, "_FIRST", first_ports)


@contextmanager
def listening(port: int = 0, host: str = LOOPBACK) -> Iterator[int]:
    with socket.socket() as server:
        server.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        server.bind((host, port or free_ports(1)[0]))
        server.listen()
        yield server.getsockname()[1]


def network(tmp_path: Path, name: str = "bank") -> Path:
    directory = tmp_path / name
    directory.mkdir()
    (directory / "quorumkit.yaml").write_text("name: bank\n")
    return directory


@dataclass(frozen=True)
class PortBlocks:
    """The first port of each block; node n has the n-th."""

    rpc: int
    p2p: int


def choose_ports(
    directory: Path,
    asked: PortsSpec,
    total: int,
    *,
    keep: PortBlocks | None = None,
    running: frozenset[int] = frozenset(),
) -> PortBlocks:
    """Chooses both blocks of a network; `keep` are its current blocks."""
    chosen = {}
    with open_reservations(directory) as register:
        for kind in ("rpc", "p2p"):
            first = getattr(keep, kind) if keep else None
            held = range(first, first + total) if first else ()
            ports_ = choose_each(register, kind, getattr(asked, kind), total, held=held, running=running)
            assert ports_ == [*range(ports_[0], ports_[0] + total)]
            chosen[kind] = ports_[0]
    return PortBlocks(**chosen)


def ports_of(blocks: PortBlocks, total: int) -> set[int]:
    return {*range(blocks.rpc, blocks.rpc + total), *range(blocks.p2p, blocks.p2p + total)}


def test_listening_port_is_not_free() -> None:
    with listening() as port:
        assert not port_is_free(port)
    assert port_is_free(port)


def test_port_taken_on_all_addresses_is_not_free() -> None:
    with listening(host="0.0.0.0") as port:
        assert not port_is_free(port)


def test_networks_that_start_together_choose_different_ports(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Even where they know nothing of each other, and their nodes do not listen yet."""

    def choose(name: str) -> PortBlocks:
        monkeypatch.setenv("QUORUMKIT_CACHE", str(tmp_path / f"cache of {name}"))
        directory = network(tmp_path, name)
        with claimed_ports():
            blocks = choose_ports(directory, ANY, 3)
            assert choose_ports(directory, ANY, 3, keep=blocks) == blocks, "its own claims do not count"
            if name == "one":
                other = contextvars.Context().run(choose, "other")  # as in another process
                assert ports_of(blocks, 3).isdisjoint(ports_of(other, 3))
        return blocks

    one = choose("one")
    assert choose("third") == one, "the claims have ended"


def test_range_is_used_from_its_start(tmp_path: Path, first_ports: dict[str, int]) -> None:
    blocks = choose_ports(network(tmp_path), ANY, 5)
    assert blocks == PortBlocks(**first_ports)
    assert all(port_is_free(port) for port in ports_of(blocks, 5))


def test_busy_port_moves_the_whole_block(tmp_path: Path) -> None:
    first = choose_ports(network(tmp_path, "first"), ANY, 5)
    with listening(first.rpc + 2) as busy:
        other = choose_ports(tmp_path / "first", ANY, 5)
        assert busy not in ports_of(other, 5)
        assert other.p2p == first.p2p


def test_previous_ports_are_kept(tmp_path: Path) -> None:
    with listening() as port:
        pass
    keep = PortBlocks(rpc=port, p2p=choose_ports(network(tmp_path), ANY, 1).p2p)
    assert choose_ports(tmp_path / "bank", ANY, 1, keep=keep) == keep


def test_busy_previous_ports_are_given_up(tmp_path: Path) -> None:
    with listening() as busy:
        keep = PortBlocks(rpc=busy, p2p=free_ports(1)[0])
        assert choose_ports(network(tmp_path), ANY, 1, keep=keep).rpc != busy


def test_ports_the_network_itself_listens_on_are_kept(tmp_path: Path) -> None:
    with listening() as rpc, listening() as p2p:
        keep = PortBlocks(rpc=rpc, p2p=p2p)
        assert choose_ports(network(tmp_path), ANY, 1, keep=keep, running=frozenset({rpc, p2p})) == keep


@pytest.mark.parametrize("kind", ["rpc", "p2p"])
def test_requested_port_in_use_is_reported_with_its_holder(kind: str, tmp_path: Path) -> None:
    with listening() as busy, pytest.raises(PortError, match=rf"ports\.{kind}: port {busy} is taken") as caught:
        choose_ports(network(tmp_path), PortsSpec(**{kind: busy}), 1)
    assert f"pid {os.getpid()}" in caught.value.message
    assert f"ports.{kind}" in (caught.value.hint or "")
    assert caught.value.exit_code == 1


def test_free_requested_port_is_used(tmp_path: Path) -> None:
    with listening() as port:
        pass
    assert choose_ports(network(tmp_path), PortsSpec(rpc=port), 1).rpc == port


def test_stopped_networks_do_not_share_ports(tmp_path: Path) -> None:
    taken: set[int] = set()
    for number in range(4):
        mine = ports_of(choose_ports(network(tmp_path, f"n{number}"), ANY, 5), 5)
        assert not mine & taken
        taken |= mine


def test_kinds_with_the_same_first_port_get_separate_blocks(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """As CometBFT's peers and transaction managers do."""
    monkeypatch.setattr(ports, "_FIRST", dict.fromkeys(("rpc", "tm"), ports._FIRST["rpc"]))
    with open_reservations(network(tmp_path)) as register:
        first, second = (choose_each(register, kind, None, 4) for kind in ("rpc", "tm"))
        assert not set(first) & set(second)
        assert choose_each(register, "rpc", None, 4, held=first) == first


def test_networks_that_choose_at_the_same_moment_do_not_collide(tmp_path: Path) -> None:
    directories = [network(tmp_path, f"n{number}") for number in range(12)]
    with ThreadPoolExecutor(12) as pool:
        chosen = list(pool.map(lambda directory: choose_ports(directory, ANY, 4), directories))
    assert len(set().union(*(ports_of(blocks, 4) for blocks in chosen))) == 12 * 8


def test_same_network_is_given_the_same_ports_again(tmp_path: Path) -> None:
    directory = network(tmp_path)
    first = choose_ports(directory, ANY, 5)
    assert choose_ports(directory, ANY, 5, keep=first) == first


def test_ports_of_a_destroyed_network_are_free_again(tmp_path: Path) -> None:
    directory = network(tmp_path, "gone")
    first = choose_ports(directory, ANY, 5)
    (directory / "quorumkit.yaml").unlink()
    assert choose_ports(network(tmp_path, "new"), ANY, 5) == first


@pytest.mark.parametrize("content", ["", "{", "[]", "5", '{"x": 5}', '{"x": {"rpc": []}}'])
def test_broken_register_is_reset(content: str, tmp_path: Path, cache: Path) -> None:
    one = choose_ports(network(tmp_path, "one"), ANY, 2)
    (register,) = cache.glob("*.json")
    register.write_text(content)
    assert choose_ports(network(tmp_path, "other"), ANY, 2) == one


def test_lack_of_a_free_block_is_reported(tmp_path: Path) -> None:
    with pytest.raises(PortError, match="no 15000 free ports in a row"):
        choose_ports(network(tmp_path), ANY, 15000)


def grown(directory: Path, held: list[int], total: int, **options: Any) -> list[int]:
    with open_reservations(directory) as register:
        return choose_each(register, "rpc", options.pop("asked", None), total, held=held, **options)


@pytest.mark.parametrize("fixed", [False, True])
def test_removed_nodes_port_may_be_claimed_by_another_network(fixed: bool, tmp_path: Path) -> None:
    held = grown(network(tmp_path), [], 3)
    with claimed_ports():
        assert ports._claim_all([held[1]])

        def start() -> list[int]:
            with claimed_ports():
                return grown(tmp_path / "bank", held, 3, gone=[2], fixed=fixed)

        assert contextvars.Context().run(start) == held  # as in another process


def test_half_made_claim_of_another_process_is_avoided(tmp_path: Path, first_ports: dict[str, int]) -> None:
    """The other process has bound its claim, and the system has paused it before it listens."""
    with socket.socket(socket.AF_UNIX) as claim, claimed_ports():
        claim.bind(ports._CLAIM.format(first_ports["rpc"]))
        assert first_ports["rpc"] not in grown(network(tmp_path), [], 3)


def test_added_nodes_get_the_next_ports(tmp_path: Path) -> None:
    directory = network(tmp_path)
    held = grown(directory, [], 3)
    assert grown(directory, held, 5) == [*range(held[0], held[0] + 5)]
    assert grown(directory, held, 2) == held[:2]


def test_added_nodes_get_a_new_block_if_there_is_no_room(tmp_path: Path) -> None:
    directory = network(tmp_path)
    held = grown(directory, [], 3)
    with listening(held[-1] + 2):
        ports_ = grown(directory, held, 5, running=frozenset(held), fixed=True)
    assert ports_[:3] == held
    assert ports_[4] == ports_[3] + 1
    assert not set(ports_[3:]) & set(range(held[0], held[-1] + 3))
    assert grown(directory, ports_, 5) == ports_  # also when there is room again
    # Another network leaves both blocks to it, running or not.
    for number in range(3):
        assert not set(grown(network(tmp_path, f"n{number}"), [], 5)) & set(ports_)


def test_another_networks_block_is_not_used(tmp_path: Path) -> None:
    first, second = network(tmp_path, "first"), network(tmp_path, "second")
    held = grown(first, [], 3)
    other = grown(second, [], 3)
    assert other[0] == held[-1] + 1
    assert not set(grown(first, held, 4)) & set(other)


def test_fixed_node_never_moves(tmp_path: Path) -> None:
    directory = network(tmp_path)
    held = grown(directory, [], 3)
    with listening(held[1]) as busy:
        with pytest.raises(PortError, match=rf"ports\.rpc: port {busy} is taken"):
            grown(directory, held, 3, fixed=True)
        assert busy not in grown(directory, held, 3)
    with pytest.raises(PortError, match=rf"node1 listens on {held[0]}"):
        grown(directory, held, 3, asked=held[0] + 100, fixed=True)
    assert grown(directory, held, 3, asked=held[0], fixed=True) == held


def test_port_of_a_lost_record_follows_its_neighbour() -> None:
    def held(*numbers: int | None) -> list[int]:
        present = [endpoints_number(number) if number else None for number in numbers]
        return held_ports(present, lambda node: node.rpc_bind.port)

    assert held() == held(None, None) == []
    assert held(1, 2, None) == [10001, 10002]
    assert held(1, None, 3, 7) == [10001, 10002, 10003, 10007]
    assert held(None, 2) == [10001, 10002]


def test_lost_node_that_was_added_later_takes_no_port_of_another_kind(tmp_path: Path, monkeypatch) -> None:
    """The ports of CometBFT and of the transaction managers come from the same range."""
    monkeypatch.setattr(ports, "port_is_free", lambda _: True)
    with open_reservations(tmp_path) as reservations:
        first = choose_each(reservations, "bft", None, 2)
        reservations.mine.ports["tm"] = range(first[-1] + 1, first[-1] + 3)
        grown = choose_each(reservations, "bft", None, 4, held=first)

        guessed = [*first, first[-1] + 1, grown[-1]]
        chosen = choose_each(reservations, "bft", None, 4, held=guessed, lost=[2, 3], fixed=True)
    assert [chosen[index] for index in (0, 1, 3)] == [*first, grown[-1]]
    assert chosen[2] not in {*first, grown[-1], *reservations.mine.ports["tm"]}


def test_kind_that_moves_shares_no_port_with_another_kind(tmp_path, monkeypatch):
    """A copied directory has ports, but no reservations. Some kinds have their blocks in the same range."""
    block = free_block(8)
    monkeypatch.setattr(ports, "_FIRST", {"rpc": block.start, "p2p": block.start})
    with listening(block[1]), claimed_ports(), open_reservations(network(tmp_path)) as reservations:
        moved = choose_each(reservations, "rpc", None, 2, held=block[:2])
        other = choose_each(reservations, "p2p", None, 2, held=block[2:4])
    assert len({block[1], *moved, *other}) == 5
