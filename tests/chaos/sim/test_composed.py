"""Tests the simulator suite that composes disasters from small actions. `make fuzz` runs fresh seeds."""

from __future__ import annotations

import math
import random
from contextlib import nullcontext
from itertools import count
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
from cluster.shard.archive.retention import RetainedObjects
from cluster.shard.storage.engine import Family
from tests.chaos.sim.scenarios import failing
from tests.seeds import first_seed, fuzz_seed

FRESH_SEEDS = 20
SEARCHED_MAX = 100
"""The number of seeds within which a planted bug must be found."""


def test_the_seeds_generate_every_action():
    scenarios = [suite.draw(seed) for suite in (COMPOSED, CUSTODY) for seed in range(100)]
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
    before, after = Mock(sources={1: Mock(is_torn=is_torn)}), Mock(sources={})
    contents.plan.side_effect = before, after
    contents.restored = {before: [("a", Mock())], after: []}.get
    with nullcontext() if is_torn else pytest.raises(Violation, match="uploads have made a restore lose"):
        _check_arrivals(world, contents, RestoreTrial("", math.inf, 0, latest=True, missing=("log",)), random.Random(0))


@pytest.mark.slow
@pytest.mark.parametrize("offset", range(1 if fuzz_seed() is None else FRESH_SEEDS))
def test_a_seed_passes(offset):
    outcome = run(COMPOSED.scenario(first_seed() + offset))
    assert not outcome.failed, "\n".join(failure_lines(outcome, suite=COMPOSED))
    assert outcome.marks["targets_checked"]


@pytest.mark.slow
@pytest.mark.extended
@pytest.mark.parametrize(
    ("owner", "name", "result", "violation"),
    [
        (restore, "audit_omissions", [], "silently omits"),
        (restore, "hidden_from_restore", {}, "corruption makes"),
        (RetainedObjects, "has_base", False, "retention has made"),
    ],
)
def test_a_planted_bug_is_found(monkeypatch, owner, name, result, violation):
    monkeypatch.setattr(owner, name, lambda *arguments, **options: result)
    failing(map(draw_without_stops, count(first_seed())), violation, SEARCHED_MAX)
