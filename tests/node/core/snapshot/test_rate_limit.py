"""Tests for the rate limit and the adaptive timeout of snapshot transfers."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from cluster.node.core.snapshot.rate_limit import AdaptiveTimeout, TokenBucket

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


def test_the_timeout_tracks_response_times_and_doubles_with_every_retry() -> None:
    patience = AdaptiveTimeout(1_000.0, 10_000.0)
    patience.record_request(0.0)
    assert patience.ends_ms == 1_000.0
    for _ in range(30):
        patience.record_request(0.0)
        patience.record_response(800.0)
    patience.record_request(0.0)
    assert 2_300.0 < patience.ends_ms <= 2_400.0
    patience.record_request(0.0, again=True)
    assert 4_600.0 < patience.ends_ms <= 4_800.0
    for _ in range(40):
        patience.record_request(0.0, again=True)
    assert patience.ends_ms == 10_000.0


def test_an_answer_to_a_repeated_request_is_not_measured() -> None:
    """Karn 1987: it may answer the first request or the second, and a wrong guess can be far off."""
    patience = AdaptiveTimeout(10.0, 10_000.0)
    patience.record_request(0.0)
    patience.record_response(100.0)
    patience.record_request(1_000.0)
    patience.record_request(2_000.0, again=True)
    patience.record_response(2_001.0)
    patience.record_request(3_000.0)
    assert patience.ends_ms == 3_300.0
