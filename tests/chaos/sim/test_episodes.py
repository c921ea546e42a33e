"""Tests that each scripted disaster is repaired. `make fuzz` varies the episodes and their timing."""

from __future__ import annotations

from dataclasses import replace
from unittest.mock import AsyncMock

import pytest

from chaos.plans.disasters import BACKLOG_COMMANDS, Scripted
from chaos.sim.batch import DISASTERS, SCRIPTED
from chaos.sim.disasters import plan_episodes
from chaos.sim.disasters.traffic import Traffic
from chaos.sim.report import failure_lines, verdict
from chaos.sim.run import run
from cluster.node.restore.catalog.catalog import read_catalog
from tests.seeds import first_seed, share

IN_CI = (
    "runaway",
    "lost-split",
    "survivor-without-code",
    "survivor-without-log",
    "file-of-lost-log",
    "unknown-node-between-rounds",
    "unknown-node-in-next-recovery",
    "stopped-with-another-shard",
    "status-with-newer-archive",
    "listed-log-missing",
    "survivor-clock-corrected",
    "padded-log",
    "ceded-range-lost",
    "base-from-two-commands",
    "lost-before-fork",
    "line-numbered-by-counter",
    "route-to-lost-child",
    "expired-erasure-shipped-again",
    "later-erasure-before-fork",
    "lost-after-confirmed-erasure",
    "unconfirmed-erasure-in-gap",
    "archive-replaced",
    "refill-during-upload",
    "rewind-during-base",
    "packs-of-another-history",
    "erasure-without-note",
    "old-file-named-again",
    "outvoted-beside-intact",
    "old-directories",
    "link-behind-offload",
    "stale-range-beside-corrupt-base",
    "corrupt-reserve-behind-busy-parent",
    "survivor-beside-loaded-base",
    "snapshot-over-lost-child",
    "stopping-last-copy-of-lost-child",
    "parent-with-only-narrow-base",
    "abandoned-child-beside-short-log",
    "lost-log-awaits-snapshot",
    "abandoned-timeline-without-archive",
    "baseless-log-ahead-of-unapplied-cession",
    "unreadable-log-awaits-snapshot",
    "restored-log-partly-shipped",
    "uninformed-survivor",
    "base-over-failed-replica",
    "factor-one-to-three",
)
"""The episodes for which CI has time. The extended tier runs the others."""


@pytest.mark.slow
@pytest.mark.parametrize("episode", share([*IN_CI, *[each for each in SCRIPTED if each not in IN_CI]], len(IN_CI)))
def test_the_operator_repairs_an_episode(episode):
    outcome = run(SCRIPTED[episode].scenario(first_seed()))
    assert not outcome.failed, "\n".join(failure_lines(outcome, suite=SCRIPTED[episode]))


@pytest.mark.slow
@pytest.mark.parametrize("episode", ["named-parent", "uninformed-survivor"])
@pytest.mark.extended
def test_an_episode_expects_only_what_survives_while_random_clients_write(episode, monkeypatch):
    """Random seeds play episodes under load, so the lost nodes have commands that neither a survivor nor the archive has."""
    monkeypatch.setattr(Traffic, "_change", AsyncMock())  # random moves would only prolong the repair
    scenario = SCRIPTED[episode].draw(first_seed())
    outcome = run(replace(scenario, disasters=replace(scenario.disasters, busy=True)))
    assert not outcome.failed, verdict(outcome)


@pytest.mark.slow
@pytest.mark.extended
def test_an_episode_gets_its_gap_although_the_log_retains_many_entries():
    scenario = SCRIPTED["stale-range-beside-gap"].draw(first_seed())
    outcome = run(replace(scenario, limits=replace(scenario.limits, kept_entries=2 * BACKLOG_COMMANDS)))
    assert not outcome.failed, verdict(outcome)


@pytest.mark.slow
def test_a_recovery_accepts_every_node_that_status_lists_as_lost():
    outcome = run(SCRIPTED["node-known-by-gossip"].draw(first_seed()))
    assert not outcome.failed, verdict(outcome)


@pytest.mark.slow
@pytest.mark.extended
@pytest.mark.parametrize("offset", range(1, 4))
def test_a_child_returns_to_a_shard_map_that_lost_it_while_its_replica_was_reopening(offset):
    """Only some seeds have this timing."""
    outcome = run(SCRIPTED["ceded-range-ahead-of-archive"].draw(first_seed() + offset))
    assert not outcome.failed, verdict(outcome)


@pytest.mark.slow
@pytest.mark.extended
@pytest.mark.parametrize("offset", range(3))
def test_misdated_log_objects_are_not_reported_as_missing(offset, monkeypatch):
    """In some seeds, the survivor has shipped a log object before its clock fell behind."""
    problems = []
    monkeypatch.setattr(plan_episodes, "_check_restores", lambda archive, _: problems.append(read_catalog(archive).problems))
    run(SCRIPTED["survivor-clock-corrected"].draw(first_seed() + offset))
    assert problems == [{}, {}]


@pytest.mark.extended
def test_random_seeds_reach_every_episode():
    unreached = set(SCRIPTED)
    for seed in range(1, 100 * len(SCRIPTED)):
        unreached -= {each.episode for each in DISASTERS.draw(seed).disasters.disasters if isinstance(each, Scripted)}
        if not unreached:
            break
    assert not unreached
