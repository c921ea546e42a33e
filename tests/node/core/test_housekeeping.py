"""Tests for which maintenance a node runs when, with the components that do the work replaced by recorders."""

import inspect
from contextlib import nullcontext
from unittest.mock import Mock

import pytest

from cluster.node.core.housekeeping import EVERY_MS, Housekeeping
from cluster.node.core.schedule import Schedule
from cluster.raft.events import LivenessChanged

ALWAYS = {"transfers.tick", "divergences.tick", "retired_history.tick", "evictor.tick"}
EACH_ROUND = {"lifecycle.inquire", "narrowing.end_round", "custody.begin_round", "narrowing.begin_round", "lagging.look"}
EACH_ROUND |= {"retired_history.forget_complete", "log_retention.look", "reopening.look"}
FAILED = {"placement.look_at", "context.replica_changed"}
DAMAGED = FAILED | {"halts.look_after"}
HEALTHY = DAMAGED | {"replica.housekeep", "divergences.housekeep", "purger.look_at"}


def assemble():
    parts = Mock(**{"transfers.tick.return_value": [], "divergences.tick.return_value": [], "evictor.busy": False})
    parts.context.configure_mock(schedule=Schedule(), replicas={1: parts.replica}, work_for=nullcontext, slice=lambda: bool)
    names = list(inspect.signature(Housekeeping).parameters)[:-1]
    return Housekeeping(*[getattr(parts, name) for name in names], now_ms=0), parts


def list_work(housekeeping, parts, now_ms):
    parts.reset_mock()
    housekeeping.tick(now_ms)
    return {name for name, *_ in parts.mock_calls}


def test_a_round_runs_once_per_interval_and_transfers_and_comparisons_set_the_deadline():
    housekeeping, parts = assemble()
    for now_ms, is_round in [(EVERY_MS - 1, False), (EVERY_MS, True), (2 * EVERY_MS - 1, False), (2 * EVERY_MS, True)]:
        assert list_work(housekeeping, parts, now_ms) == (ALWAYS | EACH_ROUND if is_round else ALWAYS)
        parts.evictor.tick.assert_called_once_with(now_ms, is_round=is_round)

    parts.transfers.tick.return_value, parts.divergences.tick.return_value = ["sender"], ["compared"]
    housekeeping.tick(2_500)
    assert [each.args[0] for each in parts.context.replica_changed.call_args_list] == ["sender", "compared"]

    for transfer, history, comparison in [(1, 2, 3), (3, 1, 2), (2, 3, 1)]:
        parts.transfers.deadline_ms, parts.retired_history.deadline_ms = transfer.__add__, history.__add__
        parts.divergences.deadline_ms = 2_500 + comparison
        assert (housekeeping.deadline_ms, housekeeping.busy) == (2_501, False)


@pytest.mark.parametrize(
    ("state", "work", "queued"),
    [
        ({}, HEALTHY, None),
        ({"replica.health.failed": True}, FAILED, None),
        ({"replica.health.damaged": True}, DAMAGED, None),
        ({"replica.incomplete": True}, HEALTHY | {"transfers.look_after"}, None),
        ({"replica.wants_snapshot": True}, HEALTHY | {"replica.handle"}, None),
        ({"replica.wants_snapshot": True, "replica.leader_node": "n2"}, HEALTHY, None),
        ({"replica.needs_housekeeping": True}, HEALTHY, "moved"),
        ({"placement.look_at.return_value": True}, HEALTHY, "moved"),
        ({"replica.housekeep.return_value": False}, {"replica.housekeep"}, "untidy"),
    ],
)
def test_an_active_replica_gets_the_maintenance_that_its_state_allows(state, work, queued):
    housekeeping, parts = assemble()
    flags = ["health.failed", "health.damaged", "incomplete", "wants_snapshot", "needs_housekeeping", "leader_node"]
    parts.configure_mock(**dict.fromkeys(["placement.look_at.return_value", *(f"replica.{flag}" for flag in flags)]) | state)
    schedule = parts.context.schedule
    schedule.moved[1] = None

    assert list_work(housekeeping, parts, EVERY_MS) == ALWAYS | EACH_ROUND | work
    assert (bool(schedule.moved), housekeeping.busy) == (queued == "moved", queued == "untidy")
    assert all(each.args[0] == LivenessChanged() for each in parts.replica.handle.call_args_list)
