"""Divides Go's tests between `make test` and `make test-costly`."""

from __future__ import annotations

import re
from collections.abc import Iterable
from pathlib import Path

SCENARIOS = "internal/private"
"""Nearly every test of this package starts a geth, so it takes over twenty times as long as all other packages."""

SCRIPTS = "TestScripts"
"""The test of that package that runs each file in its testdata, apart from the scenes that these include."""

QUICK_SCENARIOS = (
    # Running transactions.
    "TestOnlyPartiesHaveContract",
    "TestCallToContractOfOtherPartiesFails",
    "TestCallWithOverrides",
    "TestSignedTransactionRunsOnceAsItsSigner",
    "TestConcurrentPayloadsReachOnlyTheirOwnParties",
    "TestTransactionsRunByTheRulesOfTheirBlockAlsoWhenTheStateIsRebuilt",
    "TestScripts/consent/offers/single_party_imports",
    # Consent.
    "TestScripts/consent/changes/member_must_approve_its_removal",
    "TestScripts/consent/changes/member_cannot_be_declared_absent",
    "TestGroupKeepsItsChainIDAndNonces",
    "TestScripts/consent/keys/new_key_keeps_contracts",
    "TestScripts/consent/notices/operator_decides",
    # Isolation.
    "TestScripts/isolation/pauses/missing_payload_holds_only_its_group",
    "TestScripts/isolation/pauses/transaction_waits_only_for_the_group_that_it_reads",
    "TestPausedManagerHoldsBackNoPublicBlock",
    "TestNewNetworkTakesNoPayloadsWithoutTagsWhateverAMemberClaims",
    # Served results stay.
    "TestScripts/write_once/guard/guard_stops_only_its_group",
    "TestRebuiltNodeRefusesUntilItHasTheBlockThatItHadBefore",
    "TestRestoredNodeUndoesBlocksAfterTheBackupsChain",
    "TestScripts/write_once/pauses/unannounced_call_to_a_withheld_contract",
    "TestSubscribedReceiptsAreThoseOfRequests",
    # Votes to void.
    "TestScripts/way_out/new_keys/new_key_votes_first",
    "TestScripts/way_out/returned_parties/returned_party_is_freed_despite_a_cheats_vote",
    # Stored formats.
    "TestGroupChainIDAndFirstNonceAreStable",
    "TestJournalOfFormat1StillGuardsItsBlocks",
    "TestLogsAreFoundByTheIndexAlsoInAnEarlierStore",
)
"""The tests of that package that `make test` has. `make test-costly` has its other tests."""


def tests_by_package(module: Path) -> dict[str, list[str]]:
    """Returns the names of the tests, by the path of their package in the module. Each script counts as a test."""
    found: dict[str, list[str]] = {}
    for path in sorted(module.glob("**/*_test.go")):
        text = path.read_text(encoding="utf-8")
        names = re.findall(r"^func ((?!TestMain\()(?:Test|Fuzz|Example)\w*)\(", text, re.MULTILINE)
        found.setdefault(str(path.parent.relative_to(module)), []).extend(names)
    if SCRIPTS in found.get(SCENARIOS, []):
        folder = module / SCENARIOS / "testdata"
        scripts = sorted(path.relative_to(folder).with_suffix("") for path in folder.glob("**/*.txt"))
        found[SCENARIOS].remove(SCRIPTS)
        found[SCENARIOS] += [f"{SCRIPTS}/{script}" for script in scripts if str(script.parent) != "scenes"]
    return found


def pattern(names: Iterable[str]) -> str:
    """Returns the value of `-run` or `-skip` for exactly some tests. Go matches each part of a name by itself."""
    return "|".join("/".join(f"^{part}$" for part in name.split("/")) for name in names)


def selections(module: Path, *, costly: bool) -> list[list[str]]:
    """Returns the arguments for each `go test` of one target. Exits if a quick scenario is gone, which Go ignores."""
    tests = tests_by_package(module)
    if gone := [name for name in QUICK_SCENARIOS if name not in tests[SCENARIOS]]:
        raise SystemExit(f"error: {SCENARIOS} has no {', '.join(gone)}; update QUICK_SCENARIOS in scripts/go_tests.py")
    quick = pattern(QUICK_SCENARIOS)
    if costly:
        return [[f"-skip={quick}", f"./{SCENARIOS}"]]
    return [[f"./{package}" for package in tests if package != SCENARIOS], [f"-run={quick}", f"./{SCENARIOS}"]]
