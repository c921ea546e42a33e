"""Tests that recorded seeds still detect their mutants. `moot chaos mutants --only NAME` finds a replacement for a seed."""

from __future__ import annotations

import pytest

from chaos.mutants.runner import MUTANTS, hunt

pytestmark = pytest.mark.extended

SEEDS = {
    "sent_entries_count_as_matched": 1,
    "orders_of_the_same_term_ignored": 287,
    "suspicion_never_confirmed": 1,
    "split_not_reported": 5,
    "older_history_objects_unread": 17,
    "cold_operations_never_resumed": 62,
    "only_awaited_files_fetched": 20,
    "history_not_fetched": 26,
    "tombstones_never_purged": 420,
    "new_asks_not_announced": 11,
    "links_get_no_credit": 182,
    "feed_keeps_the_last_shard": 382,
    "live_query_gets_no_credit": 70,
    "payment_replaces_the_balance": 3,
    "recovery_keeps_epochs": 1,
    "parked_after_its_abort": 1,
    "unsafe_isolation_overlooked": 1,
    "orphan_with_erasure_undone": 1,
    "packs_of_plan_unread": 1,
    "ownership_assumed": 1,
    "cause_one_entry_early": 1,
    "urgent_base_not_advanced": 1,
    "old_entries_never_expire": 114,
    "deleted_space_keeps_history": 420,
    "erasure_marker_not_uploaded": 224,
    "unreferenced_files_kept": 132,
    "file_catch_up_never_confirmed": 162,
    "throttled_cursor_never_sent": 24,
    "cluster_time_follows_clocks_back": 83,
    "worker_forgets_its_delivery": 4,
    "running_ask_runs_again": 4,
    "lost_attempts_not_counted": 4,
    "crashing_ask_not_isolated": 4,
    "not_created_on_first_use": 15,
    "answers_pass_a_broken_lane": 4,
    "entry_begins_without_its_code": 2,
    "apply_backlog_unbounded": 20,
    "exception_of_a_higher_term_ignored": 46,
    "unready_leader_stays": 1704,
    "lost_leader_never_replaced": 21,
    "ack_of_unverified_tail": 36,
    "placement_moves_to_whoever_is_empty": 82,
    "replica_id_given_again": 82,
    "broken_history_transfer_counts_as_complete": 11,
    "lease_kept_while_handing_over": 408,
    "gap_forgotten": 88,
    "damaged_file_kept": 76,
    "restore_ignores_erasures": 698,
    "full_disk_unnoticed": 133,
    "deletion_forgets_sessions": 14,
    "read_error_taken_for_no_record": 186,
    "read_without_quorum": 24,
    "round_counts_from_receipt": 46,
    "read_confirmed_by_an_earlier_round": 24,
    "read_quorum_one_short": 24,
    "snapshot_over_acknowledged_entries": 27,
    "policy_asked_once": 16,
    "patch_from_behind_the_gate": 16,
    "resumed_patch_shared_across_the_gate": 19,
    "given_up_while_away": 467,
    "created_before_others_compiled": 16,
    "repair_not_remembered": 37,
    "correction_sets_the_time_back": 109,
    "client_acks_what_it_waits_for": 24,
    "waiting_commands_forgotten": 27,
    "truncation_keeps_persisted": 60,
    "completion_of_a_replaced_write_counts": 60,
    "previous_entry_not_compared": 44,
    "split_invites_nobody_to_vote": 250,
    "ended_where_nobody_serves": 214,
    "old_code_after_a_restart": 9,
    "class_assumed_on_resume": 75,
    "kept_answer_cancelled": 11,
    "destroyed_without_witnesses": 2,
    "majority_of_witnesses_enough": 8,
    "one_covered_range_enough": 32,
    "own_replica_always_covers": 9,
    "narrowed_without_a_copy": 413,
    "covered_without_history": 8,
    "covered_without_files": 15,
    "covered_at_any_position": 429,
    "covered_in_any_timeline": 5,
    "retired_copy_serves_no_history": 417,
    "expires_while_degraded": 98,
    "expires_at_once": 5,
    "never_expires": 5,
    "kept_copy_expires": 5,
    "given_up_copy_stays": 26,
    "all_copies_given_up": 53,
}


@pytest.mark.parametrize("name", SEEDS)
def test_a_recorded_seed_detects_its_mutant(name: str) -> None:
    result = hunt(name, SEEDS[name], seeds_max=1)
    assert result.seed == SEEDS[name], result


@pytest.mark.parametrize("name", [name for name, mutant in MUTANTS.items() if mutant.reach.first is not None])
def test_the_search_for_a_rare_bug_starts_at_a_seed_that_detects_it(name: str) -> None:
    result = hunt(name, seeds_max=1)
    assert result.seed == MUTANTS[name].reach.first, result


@pytest.mark.parametrize("name", [name for name, mutant in MUTANTS.items() if mutant.cell is not None])
def test_a_recorded_cell_detects_its_mutant(name: str) -> None:
    result = hunt(name)
    assert result.caught, result
