"""Tests for the rate limit of snapshot transfers."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from cluster.node.core.snapshot.rate_limit import TokenBucket

STEPS = st.lists(st.tuples(st.floats(0, 5_000), st.integers(1, 1_000_000)), min_size=1, max_size=40)


@given(st.integers(1_000, 10_000_000), st.integers(1, 1_000_000), STEPS)
def test_no_period_exceeds_the_rate_by_more_than_one_burst_and_one_frame(
    rate: int, burst: int, steps: list[tuple[float, int]]
) -> None:
    bucket = TokenBucket(rate, burst, 0.0)
    now_ms, sent = 0.0, []
    for pause_ms, size in steps:
        now_ms += pause_ms
        if bucket.ready_at_ms(now_ms) <= now_ms:
            bucket.charge(size, now_ms)
            sent.append((now_ms, size))
    for place, (since_ms, _) in enumerate(sent):
        total = 0
        for at_ms, size in sent[place:]:
            allowed = rate * (at_ms - since_ms) / 1000 + burst
            assert total <= allowed + 1, "what left before this frame fits the rate"
            total += size


@given(st.integers(1_000, 10_000_000), st.integers(1, 1_000_000), st.integers(1, 50_000_000))
def test_a_frame_of_any_size_is_sent_and_the_next_waits_until_ready_at(rate: int, burst: int, size: int) -> None:
    bucket = TokenBucket(rate, burst, 0.0)
    assert bucket.ready_at_ms(0.0) == 0.0
    bucket.charge(size, 0.0)
    at_ms = bucket.ready_at_ms(0.0)
    assert bucket.ready_at_ms(at_ms + 0.01) <= at_ms + 0.01
    at_once = TokenBucket(rate, burst, 0.0)
    at_once.charge(size, 0.0)
    early_ms = at_ms - 2_000 / rate
    assert early_ms <= 0 or at_once.ready_at_ms(early_ms) > early_ms, "not earlier, by more than the time of two bytes"
