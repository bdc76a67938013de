"""Real members go through the manual's procedures in random order, and are compared with a model after each step.

QUORUMKIT_LIFE="7 50"                      seed 7, with 50 steps
QUORUMKIT_LIFE="move:bank restore:bank:0"  these steps, as a failure prints them
QUORUMKIT_LIFE="links 7 50"                either of these, with members that have links
QUORUMKIT_LIFE_FROM=COMMIT                 an earlier release, from which the first members upgrade
"""

from __future__ import annotations

import os
from random import Random

import pytest

from support.life.steps import Life
from support.members import NAMES
from support.releases import FIRST_WITH_TAGS, LAST_WITHOUT_TAGS, PREVIOUS

pytestmark = [pytest.mark.network, pytest.mark.usefixtures("bft"), pytest.mark.timeout(0)]  # each wait has its limit

FOUND = {
    "all known members have moved": "move:bank restore:insurer:0",
    "two keys are newer than the backup": "rotate:carrier:tm rotate:carrier:validator restore:carrier:0",
    "a node was removed under the key that it has lost": "rotate:insurer:tm remove_party:insurer:1 restore:insurer:0",
    "a replacement arrives before its welcome": "join:member5 replace:member5 rotate:bank:node restore:carrier:0",
    "a contract has an old key of an expelled member": (
        "remove_party:insurer:1 replace:bank join:member5 vote_in:member5 expel:bank "
        "restore:carrier:0 rotate:carrier:tm"
    ),
    "the founder's backup knows no other member": "restore:bank:0",
    "an expelled member is still connected": "join:member5 expel:auditor",
    "an admin has no seat": "join:member5 switch_permissions switch_admin:member5 rotate:member5:account",
    "the founder's backup sees a halt, and trusts no member": "rotate:bank:node:stolen restore:bank:0",
    "the founder's backup sees a halt, and lacks a recovery": (
        "join:member5 join:member6 recover:carrier:insurer vote_in:member5 vote_in:member6 restore:bank:0"
    ),
}
"""Scripts that have failed, cut to the steps that matter."""


def live(folder, text, release=None):
    life, steps = Life(folder, release), text.split()
    if steps[0] == "links":
        life.model.has_links, life.script = True, [steps.pop(0)]
    if steps[0].isdecimal():
        random = Random(int(steps[0]))
        steps = (life.model.choose(random) for _ in range(int(steps[1])))
    try:
        life.found()
        for step in steps:
            life.take(step)
    except Exception as error:
        error.add_note(f"QUORUMKIT_LIFE='{text}' failed; QUORUMKIT_LIFE='{' '.join(life.script)}' repeats its steps")
        raise
    finally:
        life.end()


@pytest.mark.slow
def test_members_with_links_follow_the_model(tmp_path):
    live(tmp_path, "links kill_link:bank rotate_past:insurer:carrier move:bank restore:insurer:0 replace:auditor")


@pytest.mark.slow
def test_validators_switch_to_links_while_blocks_continue(tmp_path):
    live(tmp_path, "switch_to_links join:member5")


def test_members_follow_the_model(tmp_path):
    live(tmp_path, os.environ.get("QUORUMKIT_LIFE") or "2 10", os.environ.get("QUORUMKIT_LIFE_FROM"))


@pytest.mark.slow
@pytest.mark.parametrize("script", FOUND.values(), ids=FOUND)
def test_script_that_has_failed(tmp_path, script):
    live(tmp_path, script)


@pytest.mark.slow
def test_private_results_outlast_an_upgrade_and_absent_parties(tmp_path):
    upgrades = [f"upgrade:{name}" for name in NAMES]
    absences = [f"{step}:{name}" for name in NAMES[:2] for step in ("go_away", "come_back")]
    live(tmp_path, " ".join([*upgrades, *absences, "restore:carrier:0"]), LAST_WITHOUT_TAGS)


@pytest.mark.slow
def test_members_upgrade_from_the_first_release_with_tags_while_another_joins(tmp_path):
    early = "upgrade:bank go_away:insurer come_back:insurer join:member5"
    late = "upgrade:insurer upgrade:carrier upgrade:auditor go_away:bank come_back:bank restore:carrier:0"
    live(tmp_path, f"{early} {late}", FIRST_WITH_TAGS)


@pytest.mark.slow
def test_every_hash_runs_once_while_writers_never_pause(tmp_path):
    changes = "change_writers_group:remove:auditor change_writers_group:add:auditor"
    rotations = "rotate:insurer:tm rotate:bank:tm rotate:bank:account"
    live(tmp_path, f"write:bank restart:bank kill:bank {changes} {rotations} kill:insurer count_writes")


@pytest.mark.slow
def test_members_upgrade_while_writers_never_pause(tmp_path):
    upgrades = " ".join(f"upgrade:{name}" for name in NAMES)
    live(tmp_path, f"write:insurer {upgrades} count_writes", PREVIOUS)
