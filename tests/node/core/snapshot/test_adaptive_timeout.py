"""Tests for the adaptive timeout of snapshot transfers."""

from cluster.node.core.snapshot.timeouts import AdaptiveTimeout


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
