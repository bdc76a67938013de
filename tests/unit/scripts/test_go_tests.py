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
        ["-run=^TestQuick$", "./internal/private"],
    ]
    assert go_tests.selections(module, costly=True) == [["-skip=^TestQuick$", "./internal/private"]]


def test_quick_scenario_that_is_gone_is_an_error(module):
    (module / "internal/private/a_test.go").write_text("// func TestQuick(t *T) {}\nfunc TestQuickly(t *T) {}\n")
    with pytest.raises(SystemExit, match="has no TestQuick;"):
        go_tests.selections(module, costly=False)


def test_each_script_counts_as_a_test(module, monkeypatch):
    package = module / "internal/private"
    (package / "a_test.go").write_text("func TestQuick(t *T) {}\nfunc TestScripts(t *T) {}\n")
    for name in ("consent/notices/quick.txt", "consent/notices/quickly.txt", "scenes/shared.txt", "README.md"):
        (package / "testdata" / name).parent.mkdir(parents=True, exist_ok=True)
        (package / "testdata" / name).touch()
    monkeypatch.setattr(go_tests, "QUICK_SCENARIOS", ("TestQuick", "TestScripts/consent/notices/quick"))

    assert go_tests.tests_by_package(module)["internal/private"] == [
        "TestQuick",
        "TestScripts/consent/notices/quick",
        "TestScripts/consent/notices/quickly",
    ]
    assert go_tests.selections(module, costly=True) == [
        ["-skip=^TestQuick$|^TestScripts$/^consent$/^notices$/^quick$", "./internal/private"]
    ]
