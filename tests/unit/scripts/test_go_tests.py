"""The division of Go's tests between `make test` and `make test-costly`."""

import pytest

import go_tests


@pytest.fixture
def module(tmp_path, monkeypatch):
    monkeypatch.setattr(go_tests, "QUICK_SCENARIOS", ("TestQuick",))
    for package in (".", "internal/private", "internal/private/wire"):
        (tmp_path / package).mkdir(parents=True, exist_ok=True)
        (tmp_path / package / "a_test.go").write_text("func TestQuick(t *T) {}\nfunc TestQuickly(t *T) {}\n")
    return tmp_path


def test_each_test_belongs_to_one_target(module):
    assert go_tests.selections(module, costly=False) == [
        ["./.", "./internal/private/wire"],
        ["-run=^(TestQuick)$", "./internal/private"],
    ]
    assert go_tests.selections(module, costly=True) == [["-skip=^(TestQuick)$", "./internal/private"]]


def test_quick_scenario_that_is_gone_is_an_error(module):
    (module / "internal/private/a_test.go").write_text("// func TestQuick(t *T) {}\nfunc TestQuickly(t *T) {}\n")
    with pytest.raises(SystemExit, match="has no TestQuick;"):
        go_tests.selections(module, costly=False)
