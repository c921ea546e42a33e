"""Tests that each scripted disaster is repaired, and that the intended checker detects its mutant.

`make fuzz` varies the timing.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from chaos.mutants import diagnoses, disasters, restores
from chaos.mutants.expected_checkers import MEANT
from chaos.plans.disasters import BACKLOG_COMMANDS, Scripted
from chaos.sim.batch import DISASTERS, SCRIPTED
from chaos.sim.disasters import plan_episodes
from chaos.sim.disasters.traffic import Traffic
from chaos.sim.report import failure_lines, verdict
from chaos.sim.run import run
from cluster.node.restore.catalog.catalog import read_catalog
from tests.seeds import first_seed, sample, share, thinned

RARER = (
    "shard_ids_skipped_twice",
    "erasure_in_stale_range_overlooked",
    "only_voter_given_up",
    "lost_code_unreported",
    "unlisted_code_expires",
    "unlisted_code_loses_fields",
    "unlisted_code_resets_field",
    "base_cut_to_old_range",
    "empty_child_kept",
    "parent_narrowed_by_reserve",
    "unreadable_log_ranked",
    "reserve_blocks_split",
    "lost_child_overwritten",
    "records_of_source_unread",
    "gap_of_earlier_archive_ignored",
    "files_of_late_log_trusted",
    "files_of_covered_gap_trusted",
    "files_before_first_log_trusted",
    "files_of_unreadable_log_expire",
    "files_of_unreadable_base_expire",
    "parked_document_blocks_bases",
    "unconfigured_learner_erased",
    "unconfirmed_base_loaded",
    "evidence_of_stopped_replica_ignored",
    "reserve_of_live_shard_overlooked",
    "archive_preferred_to_reserve",
    "history_of_older_copy_ignored",
    "history_of_parent_ignored",
    "partial_history_refused",
    "handover_interrupted",
    "handover_erased_by_base",
    "ceded_range_in_new_line",
    "line_of_corrupt_copy_unknown",
    "reverted_map_not_corrected",
    "copy_in_parent_overlooked",
    "other_survivors_erased",
    "entries_after_halt_ignored",
    "silent_node_ignored",
    "electors_ignored",
    "empty_replica_votes",
    "ended_lines_forgotten",
    "silent_peer_not_asked",
    "unsurveyed_node_joins",
    "unarchived_child_overlooked",
    "narrow_base_kept",
    "reshipped_entries_not_audited",
    "gap_hidden_by_stale_range",
    "bases_not_audited",
    "gap_at_target_unreported",
    "purge_backdated",
    "purge_hidden_by_base",
    "reshipped_entries_cut_off",
    "dead_end_ignored",
    "unlogged_base_cut_off",
    "abandoned_child_recovered",
    "fork_without_cessions",
    "overwritten_entries_omitted",
    "unrecorded_recovery_undated",
    "uncommitted_entries_replaced",
    "missing_logs_unnoticed",
    "damaged_object_ends_the_log",
    "damaged_pack_trusted",
    "unnamed_range_stranded",
    "outdated_map_believed",
    "ranges_planned_once",
    "ceded_child_left_out",
    "orphaned_child_ignored",
    "split_guessed",
    "learner_taken_for_loaded",
    "lost_tail_not_noticed",
    "refused_heal_forgotten",
    "stale_safety_copy_reused",
    "overwritten_split_restored",
    "emptied_archive_not_noticed",
    "copied_archive_trusted",
    "slow_emptying_not_noticed",
    "rollback_forgotten",
    "stale_file_note_trusted",
    "file_routed_by_stale_map",
    "heal_without_a_base",
    "damaged_base_kept",
    "base_without_its_pack_kept",
    "damaged_end_of_log_ignored",
    "damaged_log_before_recovery_ignored",
    "damaged_reshipped_log_ignored",
    "disputed_log_ignored",
    "reload_in_other_shard_trusted",
    "earlier_cluster_overlooked",
    "earlier_record_disowns_archive",
    "foreign_archive_recovered",
    "unread_base_replaces_others",
    "unknown_shard_ignored",
    "listed_pack_trusted",
    "damaged_base_not_noticed",
    "oldest_logs_not_audited",
    "abandoned_line_retained",
    "stale_range_restored",
    "stale_copy_not_replaced",
    "abandoned_child_restored",
    "last_resort_omitted",
    "isolation_in_any_line",
    "abandoned_isolation_forgotten",
    "isolation_stays_with_shard_id",
    "padded_fork_unmatched",
    "inherited_erasure_overlooked",
    "erasure_of_renamed_shard_overlooked",
    "abandoned_child_preferred",
    "erasure_by_heir_overlooked",
    "recovery_keeps_epochs",
    "parked_after_its_abort",
    "unsafe_isolation_overlooked",
    "orphan_with_erasure_undone",
    "packs_of_plan_unread",
    "ownership_assumed",
    "base_of_ancestor_overlooked",
    "abandoned_replica_overlooked",
    "second_copy_beside_stale_range",
    "heir_of_abandoned_child_overlooked",
    "cause_one_entry_early",
    "urgent_base_not_advanced",
    "decommission_without_spare_node",
    "shared_host_overlooked",
    "learner_overlooked",
)
"""Variants of the other planted bugs. CI has no time for them, nor for most episodes without a planted bug."""
BUGS = {
    mutant.name: mutant for mutant in (*diagnoses.MUTANTS, *disasters.MUTANTS, *restores.MUTANTS) if mutant.reach.first is None
}
PLANTED = sample(sorted(BUGS, key=RARER.__contains__), len(BUGS) - len(RARER))
WITH_BUG = [episode for episode, suite in SCRIPTED.items() if any(BUGS[name].reach.suite is suite for name in PLANTED)]
PLAYED = [*WITH_BUG, *sample([episode for episode in SCRIPTED if episode not in WITH_BUG], 1)]


@pytest.mark.slow
@pytest.mark.parametrize(
    "episode", [*thinned(PLAYED, 2), *share([episode for episode in SCRIPTED if episode not in PLAYED], 0)]
)
def test_the_operator_repairs_an_episode(episode):
    outcome = run(SCRIPTED[episode].draw(first_seed()))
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
@pytest.mark.parametrize("name", [*PLANTED, *share([name for name in BUGS if name not in PLANTED], 0)])
@pytest.mark.extended
def test_the_intended_checker_finds_a_planted_bug(name):
    """The previous test runs the same scenario without the bug."""
    mutant = BUGS[name]
    with mutant.planted():
        outcome = run(mutant.reach.suite.draw(first_seed()))
    assert outcome.checker == mutant.checker, verdict(outcome)


@pytest.mark.slow
@pytest.mark.extended
@pytest.mark.parametrize("offset", range(3))
def test_misdated_log_objects_are_not_reported_as_missing(offset, monkeypatch):
    """In some seeds, the survivor has shipped a log object before its clock fell behind."""
    problems = []
    monkeypatch.setattr(plan_episodes, "_check_restores", lambda archive, _: problems.append(read_catalog(archive).problems))
    run(SCRIPTED["survivor-clock-corrected"].draw(first_seed() + offset))
    assert problems == [{}, {}]


def test_every_checker_has_a_planted_bug():
    assert set(MEANT["disasters"]) - {mutant.checker for mutant in BUGS.values()} == set()


@pytest.mark.slow
def test_random_seeds_reach_every_episode():
    unreached = set(SCRIPTED)
    for seed in range(1, 100 * len(SCRIPTED)):
        unreached -= {each.episode for each in DISASTERS.draw(seed).disasters.disasters if isinstance(each, Scripted)}
        if not unreached:
            break
    assert not unreached


def test_the_manual_lists_every_episode():
    manual = (Path(__file__).parents[3] / "chaos" / "README.md").read_text()
    assert [episode for episode in SCRIPTED if f"| `{episode}` |" not in manual] == []
