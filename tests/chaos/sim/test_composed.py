"""Tests the simulator suite that composes disasters from small actions. `make fuzz` runs fresh seeds."""

from __future__ import annotations

import math
import random
from contextlib import nullcontext
from unittest.mock import Mock

import pytest

from chaos.checkers.disasters.restores import _check_arrivals
from chaos.checkers.disasters.targets import RestoreTrial
from chaos.checkers.violation import Violation
from chaos.plans.disasters import Action
from chaos.sim.batch import COMPOSED, CUSTODY
from chaos.sim.disasters.draw import STOPS, draw_without_stops
from chaos.sim.disasters.operator import DisasterOperator
from chaos.sim.disk import Disk
from chaos.sim.report import failure_lines
from chaos.sim.run import run
from cluster.node.restore import restore
from cluster.node.restore.catalog import catalog, unreadable
from cluster.shard.archive.retention import RetainedObjects
from cluster.shard.storage.engine import Family
from tests.seeds import first_seed, fuzz_seed

FRESH_SEEDS = 20


def test_the_seeds_generate_every_action():
    scenarios = [suite.draw(seed) for suite in (COMPOSED, CUSTODY) for seed in range(30)]
    assert {step.action for scenario in scenarios for step in scenario.disasters.steps} == set(Action)


def test_many_seeds_stop_a_replica_before_a_split_and_a_loss():
    def has_sequence(seed):
        actions = (step.action for step in COMPOSED.draw(seed).disasters.steps)
        return any(action in STOPS for action in actions) and Action.SPLIT in actions and Action.DESTROY in actions

    assert sum(map(has_sequence, range(100))) >= 20


@pytest.mark.parametrize(("family", "restores"), [(Family.RECORDS, True), (Family.LOG, False)])
async def test_the_operator_abandons_a_corrupt_cluster_only_if_the_run_has_corrupted_a_document(family, restores):
    world, disk = Mock(), Disk(Mock())
    disk.rotten[family, b"key"] = b"value"
    world.machines.existing = [Mock(disk=disk)]
    await DisasterOperator(world, ())._remedies["^no other voter can rebuild it"]()
    assert world.machines.destroy.called == restores


@pytest.mark.parametrize("is_torn", [False, True])
def test_an_upload_may_make_a_restore_lose_only_the_commands_of_a_torn_base(is_torn):
    world, contents = Mock(), Mock()
    world.journals.is_given_up.return_value = False
    before, after = Mock(pasts={1: Mock(is_torn=is_torn)}), Mock(pasts={})
    contents.plan.side_effect = before, after
    contents.restored = {before: [("a", Mock())], after: []}.get
    with nullcontext() if is_torn else pytest.raises(Violation, match="uploads have made a restore lose"):
        _check_arrivals(world, contents, RestoreTrial("", math.inf, 0, latest=True, missing=("log",)), random.Random(0))


@pytest.mark.slow
@pytest.mark.parametrize("offset", range(1 if fuzz_seed() is None else FRESH_SEEDS))
def test_a_seed_passes(offset):
    outcome = run(COMPOSED.draw(first_seed() + offset))
    assert not outcome.failed, "\n".join(failure_lines(outcome, suite=COMPOSED))
    assert outcome.marks["targets_checked"]


FOUND = {
    7870066: "a lost split that was repeated at the same hash made the archive unrestorable",
    7870072: "the log of a recovered parent counted as proof that its child had no commands before the target time",
    7870148: "a plan dated a stale range by the commands that its recovered parent had run since",
    7871067: "the audit skipped a shard with a gap, although the gap was dated after the omitted commands",
    7871109: "a child that survived the loss of its split counted as abandoned, which left its range without a source",
    7871120: "the checker missed a gap that a leader had reported until it lost its quorum",
    7873059: "`--latest` preferred a recovered shard's stale copy of a range to the longer log from which it had forked",
    7900012: "the simulated operator ignored the advice to restore a cluster whose only voter had a corrupt document",
    7900016: "the simulated operator restarted a node with a corrupt document forever",
    7900043: "the simulated network raised an exception for a frame that a node sent to itself",
    7900054: "a recovery succeeded without loading a child whose parent had halted before the split",
    7900100: "a shard could not be recovered after one of its two voters had lost its log",
    7900106: "a shard could not be recovered after two of its three voters had lost their logs",
    7900135: "an unsafe isolation in a recovered parent stopped every replica of its child",
    7901166: "a recovery continued from a corrupt system document, and `moot status` then recommended more recoveries",
    7901256: "a recovery kept waiting for the split of a corrupt parent, without naming the cause",
    7901408: "the recommended recovery of one shard could not be recorded, because shard 0 had lost its log too",
    7920055: "`--latest` dropped the children of a recovered parent, although the parent's base did not cover their ranges",
    7920116: "a recovery from a stale copy of a range claimed to keep the entries up to the end of the source's log",
    7920142: "a corrupt voter ruled out a recovery, although the other survivor needed a snapshot that it could not send",
    7923071: "a recovered parent's stale copy replaced a surviving child with a corrupt base, without `--skip-unreadable`",
    7923134: "after a recovered parent split again, `--latest` dropped the reshipped entries from an earlier child's range",
    7930118: "the simulated operator ignored the reported loss of a child that had survived its parent's recovery",
    9320057: "a source that had missed its removal rejected the recovery, because its old configuration had a majority",
    9320249: "the error for a shard with only corrupt copies asked for lost nodes, although all nodes were running",
    9600001: "`moot status` advised waiting for the leader of a shard that had no quorum and was not in the shard map",
    9600235: "the simulated operator ignored the reported time of a gap in a range that a recovered parent had ceded",
}
"""The regression seeds, each with the bug that it found."""


@pytest.mark.slow
@pytest.mark.extended
@pytest.mark.parametrize("seed", FOUND)
def test_a_regression_seed_passes(seed):
    outcome = run(COMPOSED.draw(seed))
    assert not outcome.failed, "\n".join(failure_lines(outcome, suite=COMPOSED))


@pytest.mark.slow
@pytest.mark.extended
@pytest.mark.parametrize(
    ("owner", "name", "result", "first", "violation"),
    [
        (restore, "newest_sources", [], 244, "uploads have made a restore lose"),
        (restore, "audited", [], 200, "silently omits"),
        (restore, "hidden_from_restore", {}, 7875002, "corruption makes"),
        (unreadable, "_begun_later", {}, 7875002, "corruption makes"),
        (RetainedObjects, "has_base", False, 200, "retention has made"),
    ],
)
def test_a_planted_bug_is_found(monkeypatch, owner, name, result, first, violation):
    monkeypatch.setattr(owner, name, lambda *arguments, **options: result)
    assert any(violation in run(draw_without_stops(seed)).violation for seed in range(first, first + 60))


@pytest.mark.slow
@pytest.mark.extended
def test_an_ignored_dispute_is_found(monkeypatch):
    compare = catalog._compare_doubles

    def compare_and_forget(archive, found):
        compare(archive, found)
        found.disputed.clear()

    monkeypatch.setattr(catalog, "_compare_doubles", compare_and_forget)
    assert "corruption makes" in run(draw_without_stops(7875012)).violation
