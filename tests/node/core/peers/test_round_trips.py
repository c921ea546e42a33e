"""Tests for the measurement of round trips between nodes."""

import pytest

from cluster.node.core.peers.liveness import HeartbeatReply, NodeLiveness
from cluster.node.core.peers.round_trips import PERIOD_MS, RoundTrip
from tests.node.core.world import World


def test_the_estimate_ignores_a_late_reply_and_follows_a_longer_path_within_two_periods():
    trip = RoundTrip()
    assert trip.ms == 0
    for now_ms, sample_ms in ((0, 30), (100, 400), (PERIOD_MS, 90)):
        trip.record(sample_ms, now_ms)
        assert trip.ms == 30
    trip.record(95, 2 * PERIOD_MS)
    assert trip.ms == 90
    trip.record(10, 2 * PERIOD_MS + 1)
    assert trip.ms == 10


def test_a_reply_of_an_older_release_is_no_sample():
    """It may have waited for the peer's next round."""
    liveness = NodeLiveness("a", 1, b"a")
    liveness.begin_round(["b"], 0)
    assert liveness.on_reply("b", HeartbeatReply(1, b"b", liveness.round, False, ()), 140) == 0
    assert liveness.round_trip_ms("b") == 0


def test_idle_nodes_measure_each_link_although_they_hold_their_replies_back():
    world = World(shards=1)
    trips_ms = {frozenset(("n1", "n2")): 0, frozenset(("n2", "n3")): 70, frozenset(("n1", "n3")): 140}
    world.delay_ms = lambda sender, receiver, lane: trips_ms.get(frozenset((sender, receiver)), 0) / 2
    world.start()
    world.run(3_000)
    for (one, other), trip_ms in trips_ms.items():
        assert world.nodes[one].core.liveness.round_trip_ms(other) == pytest.approx(trip_ms, abs=5)
        assert world.nodes[other].core.liveness.round_trip_ms(one) == pytest.approx(trip_ms, abs=5)
