"""Tests for how permits follow the decisions of their scope, on a scripted stream."""

import math
from unittest.mock import Mock

import pytest

from cluster.documents.views.indexes import Scope
from cluster.foundation.session.operations import Delta, Reply
from cluster.node.core.clients import permits
from cluster.shard.reads.subscribers import interruption
from tests.node.core.lone_node import ANN, SPACE, refuse


class Holder:
    """A task that requests permits at time 0, and records what it is told about them."""

    def __init__(self, count=1, scope_space=""):
        self.streams, self.close, self.told = Mock(), Mock(), []
        self.task = permits.Permits(self.streams, self.close)
        self.permits = [self.task.request(SPACE, Scope(scope_space, "members", "red"), ANN, self.note, 0) for _ in range(count)]

    def note(self, permit, now_ms):
        self.told.append((permit.id, permit.failure and permit.failure.reason))

    def tick(self, now_ms, *events):
        self.streams.open.call_args.args[0](1, events, now_ms)
        self.told.clear()
        self.task.tick(now_ms)
        return self.told


def grant(number=1):
    return Delta(number, 0, 0, 1, 1, True, b'{"link":"","epoch":1,"index":1,"present":true}')


@pytest.mark.parametrize(
    ("event", "reason"),
    [
        (Reply(1, failure=refuse("LEADER_OUT_OF_REACH")), "LEADER_OUT_OF_REACH"),
        (Reply(1, failure=refuse("NOT_FOUND", retryable=False)), "UNAVAILABLE"),
        (interruption(1), "UNAVAILABLE"),
    ],
)
def test_an_interruption_suspends_a_permit_at_once_and_is_reported_after_a_wait_that_repeats_do_not_extend(event, reason):
    holder = Holder()
    assert (holder.tick(1, grant(), Reply(1)), holder.task.deadline_ms) == ([(1, None)], math.inf)

    assert (holder.tick(5, event), holder.permits[0].failure.reason) == ([], reason)
    assert holder.tick(4 + permits.WAIT_MS, event) == []
    assert (holder.tick(5 + permits.WAIT_MS), holder.task.deadline_ms) == ([(1, reason)], math.inf)


def test_a_turn_handles_a_bounded_number_of_decisions_and_of_timeouts(monkeypatch):
    monkeypatch.setattr(permits, "HANDLED_AT_ONCE", 2)
    holder = Holder(6)
    assert (holder.tick(0, grant(1), grant(2), grant(3)), holder.task.busy) == ([(1, None), (2, None)], True)
    assert (holder.tick(permits.WAIT_MS - 1), holder.task.busy) == ([(3, None)], False)
    assert [len(holder.tick(permits.WAIT_MS)) for _ in range(3)] == [2, 1, 0]


@pytest.mark.parametrize("scope_space", ["", "teams"])
def test_permits_share_a_stream_that_closes_with_the_last_and_a_released_one_is_told_nothing(scope_space):
    holder = Holder(2, scope_space)
    assert (holder.streams.open.call_count, holder.streams.submit.call_args.args[1][0].space) == (1, scope_space or SPACE)
    for _ in range(2):
        holder.task.release(holder.permits[0])
    assert (holder.streams.unwatch.call_count, holder.close.called) == (1, False)
    assert holder.tick(permits.WAIT_MS, grant(1)) == [(2, "UNAVAILABLE")]

    holder.task.release(holder.permits[1])
    holder.close.assert_called_once_with(holder.streams.open.return_value)
