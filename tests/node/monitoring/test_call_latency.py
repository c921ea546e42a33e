"""Tests for the measurement of client request latency."""

from __future__ import annotations

import pytest

from cluster.errors import HandlerRefused, Unavailable
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Delta, Kind, Operation, Reply
from cluster.node.monitoring.call_latency import BOUNDS_MS, InFlightCalls, LatencyHistogram


def operations(*ids: int) -> list[Operation]:
    return [Operation(number, Kind.SEND, "chat", "a", "ann@acme") for number in ids]


def test_each_answer_is_counted_from_the_arrival_of_its_call() -> None:
    times = LatencyHistogram()
    calls = InFlightCalls(times)
    calls.record_calls(operations(1, 2), 100.0)
    calls.record_calls(operations(3), 108.0)
    calls.record_replies([Delta(9, 1, 1, 1, 2), Reply(1), Reply(3)], 110.0)
    calls.record_replies([Reply(2), Reply(7)], 200.0)
    assert times.total_ms == 10.0 + 2.0 + 100.0
    found = times.ranges()
    assert [count for _, count in found] == [1, 1, 1]
    for (longest, _), took in zip(found, (2.0, 10.0, 100.0), strict=True):
        assert longest / 1.2 < took <= longest


def test_rejected_calls_are_counted_separately() -> None:
    """A cluster without a leader refuses in no time, and would look fast."""
    times = LatencyHistogram()
    calls = InFlightCalls(times)
    calls.record_calls(operations(1, 2), 100.0)
    calls.record_replies([Reply(1, failure=failure_of(Unavailable())), Reply(2, failure=failure_of(HandlerRefused()))], 101.0)
    assert (times.refused, [count for _, count in times.ranges()]) == (1, [1])


@pytest.mark.parametrize("took_ms", [0.0, BOUNDS_MS[0], BOUNDS_MS[-1], 1e9])
def test_every_duration_has_its_bucket(took_ms: float) -> None:
    times = LatencyHistogram()
    times.note(took_ms, 3, 0.0)
    assert [count for _, count in times.ranges()] == [3]
    cumulated = list(times.cumulative_buckets())
    assert cumulated[-1] == (float("inf"), 3)
    assert all(count == (3 if seconds >= took_ms / 1000 else 0) for seconds, count in cumulated)


def test_each_bucket_for_prometheus_doubles_the_previous_one() -> None:
    *bounds, _ = (seconds for seconds, _ in LatencyHistogram().cumulative_buckets())
    assert bounds == pytest.approx([BOUNDS_MS[0] / 1000 * 2**number for number in range(len(bounds))])
