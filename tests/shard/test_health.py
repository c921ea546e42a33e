"""Tests for replica health: the fault conditions, the operations that each still allows, and how each is cleared."""

from __future__ import annotations

import pytest

from cluster.shard.health import FORBIDS, TRANSITIONS, WELL, Ability, Condition, Health, HealthEvent


def abilities(health: Health) -> set[Ability]:
    may = {
        Ability.VOTE: health.may_vote,
        Ability.LEAD: health.may_lead,
        Ability.PROPOSE: health.may_propose,
        Ability.APPLY: health.may_apply,
        Ability.REPLAY: health.may_replay,
        Ability.READ: health.may_read,
        Ability.COMPARE: health.may_compare,
    }
    return {ability for ability, allowed in may.items() if allowed}


def test_a_healthy_replica_may_do_everything() -> None:
    assert abilities(WELL) == set(Ability)
    assert WELL.cause == ""


@pytest.mark.parametrize(
    ("event", "allowed"),
    [
        (HealthEvent.STATE_UNREADABLE, {Ability.VOTE}),
        (HealthEvent.STATE_WRONG, {Ability.VOTE}),
        (HealthEvent.APPLY_FAILED, {Ability.VOTE, Ability.REPLAY, Ability.READ}),
        (HealthEvent.DIVERGENCE_FOUND, {Ability.VOTE, Ability.APPLY, Ability.REPLAY, Ability.COMPARE}),
        (HealthEvent.CODE_MISSING, {Ability.VOTE, Ability.LEAD, Ability.READ, Ability.COMPARE}),
        (HealthEvent.COPIES_MISSING, {Ability.VOTE, Ability.LEAD, Ability.READ, Ability.COMPARE}),
        (HealthEvent.LOG_CONTRADICTED, {Ability.READ}),
    ],
)
def test_each_condition_limits_what_a_replica_may_do(event: HealthEvent, allowed: set[Ability]) -> None:
    health = WELL.after(event, "why")
    assert abilities(health) == allowed
    assert health.cause == "why"


def test_a_full_disk_is_not_a_replica_fault() -> None:
    health = WELL.after(HealthEvent.ROOM_GONE, "full")
    assert abilities(health) == set(Ability) - {Ability.PROPOSE}
    assert (health.no_room, health.cause) == ("full", "")
    assert health.after(HealthEvent.ROOM_BACK) is WELL


@pytest.mark.parametrize(
    ("event", "ended"),
    [
        (HealthEvent.RETRY, {Condition.STALLED}),
        (HealthEvent.DECISIONS_CHANGED, {Condition.STALLED, Condition.HALTED}),
        (HealthEvent.DIVERGENCE_HEALED, {Condition.DIVERGED}),
        (HealthEvent.SNAPSHOT_INSTALLED, {Condition.STALLED, Condition.HALTED, Condition.DIVERGED, Condition.DAMAGED}),
    ],
)
def test_each_condition_ends_on_its_own_events(event: HealthEvent, ended: set[Condition]) -> None:
    everything = Health({condition: condition.name for condition in Condition})
    left = everything.after(event)
    told = {
        Condition.DAMAGED: left.damaged,
        Condition.HALTED: left.halted,
        Condition.DIVERGED: left.diverged,
        Condition.STALLED: left.stalled,
        Condition.LOG_LOST: left.log_lost,
    }
    assert {condition for condition, reason in told.items() if not reason} == ended
    assert not left.may_vote, "only a restart ends silence"
    assert not left.may_lead
    assert left.cause, "whatever keeps a replica from taking part is told"


def test_every_condition_and_event_is_in_the_tables() -> None:
    assert set(FORBIDS) == set(Condition)
    assert set(TRANSITIONS) == set(HealthEvent)
    assert {condition for transition in TRANSITIONS.values() for condition in transition.begins} == set(Condition)


def test_conditions_accumulate_and_the_most_severe_is_the_cause() -> None:
    health = WELL.after(HealthEvent.CODE_MISSING, "no code").after(HealthEvent.DIVERGENCE_FOUND, "differs")
    assert abilities(health) == {Ability.VOTE, Ability.COMPARE}
    assert health.cause == "differs"
    assert health.after(HealthEvent.DIVERGENCE_HEALED).cause == "no code"


def test_a_later_reason_replaces_the_first_only_where_it_is_more_specific() -> None:
    unreadable = WELL.after(HealthEvent.STATE_UNREADABLE, "first")
    assert unreadable.after(HealthEvent.STATE_UNREADABLE, "second").damaged == "second"
    assert unreadable.after(HealthEvent.STATE_WRONG, "second").damaged == "first"
    lost = WELL.after(HealthEvent.LOG_LOST, "first")
    assert lost.after(HealthEvent.LOG_LOST, "second").log_lost == "first"


def test_the_command_that_halted_apply_is_known() -> None:
    halted = WELL.after(HealthEvent.APPLY_FAILED, "a fault", 3)
    assert halted.suspected_offset == 3
    assert halted.after(HealthEvent.STATE_UNREADABLE, "rot").suspected_offset == 3
    assert halted.after(HealthEvent.APPLY_FAILED, "another").suspected_offset is None


@pytest.mark.parametrize("event", [HealthEvent.DECISIONS_CHANGED, HealthEvent.SNAPSHOT_INSTALLED])
def test_the_command_is_forgotten_when_the_halt_ends(event: HealthEvent) -> None:
    """A later problem would be listed with it."""
    halted = WELL.after(HealthEvent.APPLY_FAILED, "a fault", 3)
    assert halted.after(event) is WELL
    stalled = halted.after(HealthEvent.CODE_MISSING, "no code").after(event).after(HealthEvent.STATE_UNREADABLE, "rot")
    assert (stalled.cause, stalled.suspected_offset) == ("rot", None)


def test_a_silent_replica_has_the_reason_of_its_silence() -> None:
    silent = WELL.after(HealthEvent.LOG_CONTRADICTED, "two leaders").after(HealthEvent.SNAPSHOT_INSTALLED)
    assert (silent.cause, abilities(silent)) == ("two leaders", {Ability.READ})


def test_replicas_that_have_recovered_share_one_value() -> None:
    assert WELL.after(HealthEvent.CODE_MISSING, "no code").after(HealthEvent.RETRY) is WELL
