"""Tests that recorded seeds still detect their mutants. `moot chaos mutants --only NAME` finds a replacement for a seed."""

from __future__ import annotations

import pytest

from chaos.mutants.hunt import MUTANTS, hunt

pytestmark = pytest.mark.extended

SEEDS = {
    "sent_entries_count_as_matched": 1,
    "orders_of_the_same_term_ignored": 287,
    "suspicion_never_confirmed": 1,
    "split_not_reported": 5,
    "older_history_objects_unread": 17,
    "cold_operations_never_resumed": 498,
    "only_awaited_files_fetched": 380,
    "history_not_fetched": 26,
    "tombstones_never_purged": 420,
    "new_asks_not_announced": 4,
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
    "file_catch_up_never_confirmed": 141,
    "throttled_cursor_never_sent": 24,
    "cluster_time_follows_clocks_back": 251,
    "worker_forgets_its_delivery": 10,
    "not_created_on_first_use": 15,
    "answers_pass_a_broken_lane": 4,
    "entry_begins_without_its_code": 2,
    "apply_backlog_unbounded": 20,
}


@pytest.mark.parametrize("name", SEEDS)
def test_a_recorded_seed_detects_its_mutant(name: str) -> None:
    result = hunt(name, SEEDS[name], seeds_max=1)
    assert result.seed == SEEDS[name], result


@pytest.mark.parametrize("name", [name for name, mutant in MUTANTS.items() if mutant.reach.first is not None])
def test_the_search_for_a_rare_bug_starts_at_a_seed_that_detects_it(name: str) -> None:
    result = hunt(name, seeds_max=1)
    assert result.seed == MUTANTS[name].reach.first, result
