"""Reservations of ports and subnets on a machine."""

from __future__ import annotations

from pathlib import Path

import pytest

from quorumkit.platforms.reservations import open_reservations


def network(tmp_path: Path, name: str) -> Path:
    directory = tmp_path / name
    directory.mkdir()
    (directory / "quorumkit.yaml").write_text("name: bank\n")
    return directory


def test_reservations_are_visible_to_other_networks(tmp_path: Path) -> None:
    one, other = network(tmp_path, "one"), network(tmp_path, "other")
    with open_reservations(one) as register:
        assert register.others == []
        register.mine.subnet = "172.28.0.0/24"
        register.mine.ports["rpc"] = range(8545, 8550)
    with open_reservations(other) as register:
        assert register.mine.subnet is None
        assert [(held.subnet, held.ports["rpc"]) for held in register.others] == [("172.28.0.0/24", range(8545, 8550))]
    with open_reservations(one) as register:
        assert register.mine.subnet == "172.28.0.0/24"


def test_deleted_network_holds_no_reservation(tmp_path: Path) -> None:
    one = network(tmp_path, "one")
    with open_reservations(one) as register:
        register.mine.subnet = "172.28.0.0/24"
    (one / "quorumkit.yaml").unlink()
    with open_reservations(network(tmp_path, "other")) as register:
        assert register.others == []


def test_failed_choice_is_not_recorded(tmp_path: Path) -> None:
    one = network(tmp_path, "one")
    with pytest.raises(RuntimeError), open_reservations(one) as register:
        register.mine.subnet = "172.28.0.0/24"
        raise RuntimeError
    with open_reservations(one) as register:
        assert register.mine.subnet is None


@pytest.mark.parametrize("content", ["", "nonsense", "[]", "null", '{"/x": 5}', '{"/tmp": {"ports": 1}}'])
def test_invalid_entries_are_dropped(content: str, tmp_path: Path, cache: Path) -> None:
    (cache / "holdings.json").write_text(content)
    with open_reservations(network(tmp_path, "one")) as register:
        register.mine.subnet = "172.28.0.0/24"
    with open_reservations(network(tmp_path, "other")) as register:
        assert [held.subnet for held in register.others] == ["172.28.0.0/24"]
