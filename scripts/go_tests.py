"""Divides Go's tests between `make test` and `make test-costly`."""

from __future__ import annotations

import re
from pathlib import Path

SCENARIOS = "internal/private"
"""Nearly every test of this package starts a geth, so it takes over twenty times as long as all other packages."""

QUICK_SCENARIOS = (
    # Running transactions.
    "TestOnlyPartiesHaveContract",
    "TestCallToContractOfOtherPartiesFails",
    "TestCallWithOverrides",
    "TestSignedTransactionRunsOnceAsItsSigner",
    "TestConcurrentPayloadsReachOnlyTheirOwnParties",
    "TestTransactionsRunByTheRulesOfTheirBlockAlsoWhenTheStateIsRebuilt",
    "TestSinglePartyImports",
    # Consent.
    "TestMemberMustApproveItsRemoval",
    "TestMemberCannotBeDeclaredAbsent",
    "TestGroupKeepsItsChainIDAndNonces",
    "TestNewKeyKeepsContractsHistoryAndChainID",
    "TestAbsentPartyGetsANoticeAndItsOperatorDecides",
    # Isolation.
    "TestMissingPayloadHoldsOnlyItsGroupAndComesFromAnyParty",
    "TestTransactionWaitsOnlyForTheWiderGroupThatItReads",
    "TestPausedManagerHoldsBackNoPublicBlock",
    "TestNewNetworkTakesNoPayloadsWithoutTagsWhateverAMemberClaims",
    # Served results stay.
    "TestGuardStopsOnlyItsGroupUntilTheOperatorAcknowledges",
    "TestRebuiltNodeRefusesUntilItHasTheBlockThatItHadBefore",
    "TestRestoredNodeUndoesBlocksAfterTheBackupsChain",
    "TestUnannouncedCallHasOneReceipt",
    "TestSubscribedReceiptsAreThoseOfRequests",
    # Votes to void.
    "TestPartyWithANewKeyVotesFirst",
    "TestReturnedPartyIsFreedDespiteACheatsVote",
    # Stored formats.
    "TestGroupChainIDAndFirstNonceAreStable",
    "TestJournalOfFormat1StillGuardsItsBlocks",
    "TestLogsAreFoundByTheIndexAlsoInAnEarlierStore",
)
"""The tests of that package that `make test` has. `make test-costly` has its other tests."""


def tests_by_package(module: Path) -> dict[str, list[str]]:
    """Returns the names of the tests, by the path of their package in the module."""
    found: dict[str, list[str]] = {}
    for path in sorted(module.glob("**/*_test.go")):
        text = path.read_text(encoding="utf-8")
        names = re.findall(r"^func ((?!TestMain\()(?:Test|Fuzz|Example)\w*)\(", text, re.MULTILINE)
        found.setdefault(str(path.parent.relative_to(module)), []).extend(names)
    return found


def selections(module: Path, *, costly: bool) -> list[list[str]]:
    """Returns the arguments for each `go test` of one target. Exits if a quick scenario is gone, which Go ignores."""
    tests = tests_by_package(module)
    if gone := [name for name in QUICK_SCENARIOS if name not in tests[SCENARIOS]]:
        raise SystemExit(f"error: {SCENARIOS} has no {', '.join(gone)}; update QUICK_SCENARIOS in scripts/go_tests.py")
    quick = f"^({'|'.join(QUICK_SCENARIOS)})$"
    if costly:
        return [[f"-skip={quick}", f"./{SCENARIOS}"]]
    return [[f"./{package}" for package in tests if package != SCENARIOS], [f"-run={quick}", f"./{SCENARIOS}"]]
