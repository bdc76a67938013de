"""Each file of a member is made missing, empty, damaged and read-only, while it runs and while it is stopped.

Either the member then works and starts again, or it names a remedy that works. A backup that counts restores a working
node. QUORUMKIT_DAMAGE is a regular expression for the rows to run, such as `.` or `tm/.* stopped`; by default a seeded
sample runs. Rows that the file in QUORUMKIT_DAMAGE_REPORT shows as passed are skipped, so a long run can be continued.
"""

import os
import random
import re
from pathlib import Path

import pytest

from support.damage import Bench, in_runs
from support.key_services import signing_program
from support.members import running_members

SEED, SAMPLE = 6, 3
CHOSEN = os.environ.get("QUORUMKIT_DAMAGE")

pytestmark = [pytest.mark.network, pytest.mark.usefixtures("bft"), *[pytest.mark.timeout(0)] * bool(CHOSEN)]


def test_damaged_member_is_never_green(tmp_path):
    damage_rows(tmp_path)


@pytest.mark.slow
def test_damaged_member_with_a_device_is_never_green(tmp_path):
    damage_rows(tmp_path, "priv_validator|device_proofs", {"validator": signing_program(tmp_path / "device")})


def damage_rows(tmp_path, files="", keys=None):
    report = Path(os.environ.get("QUORUMKIT_DAMAGE_REPORT", tmp_path / "report"))
    report = report.with_name(f"{report.name}-device") if keys else report
    report.touch()
    passed = {line.partition(": ")[0] for line in report.read_text().splitlines() if ": FAILED" not in line}
    failures = []
    with running_members(tmp_path, 2, keys=keys) as members, report.open("a") as lines:
        bench = Bench(*members, tmp_path)
        rows = [row for row in bench.rows if re.search(files, str(row))]
        runs = in_runs(row for row in rows if re.search(CHOSEN or "", str(row)) and str(row) not in passed)
        if not CHOSEN:  # each run draws its own lot, so that the sample stays if other files come and go
            runs = sorted(runs, key=lambda rows: random.Random(f"{SEED} {rows[0]}").random())[:SAMPLE]
        print(f"{sum(map(len, runs))} of {len(bench.rows)} rows, in {len(runs)} runs")
        for row, outcome in (result for rows in runs for result in bench.run(rows)):
            print(f"{row}: {outcome}", file=lines, flush=True)
            failures += [f"{row}: {outcome}"] * outcome.startswith("FAILED")
    assert not failures
