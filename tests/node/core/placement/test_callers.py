"""Tests for what a node measures so that leaders can follow their clients, and for the result in a whole cluster."""

import itertools
import random
from dataclasses import replace
from types import SimpleNamespace

import pytest

from cluster.errors import InvalidRequest
from cluster.foundation.session.operations import Consistency, Kind, Operation
from cluster.node.core.clients.call_counter import CallCounter
from cluster.node.core.config import CoreConfig
from cluster.node.core.inbox import check_report
from cluster.node.core.placement.callers import CALLS_MIN, REPORTED_MAX, WINDOW_MS, CallerSampler
from cluster.node.core.placement.distances import AGREEING, SAMPLES, Distances
from cluster.shard.messages.placement import ReportItem, ShardState
from cluster.shard.model.entries import ADDERS, SUBSCRIBER, principal_of
from cluster.shard.placement.latency import FAR_MS
from cluster.shard.placement.rules import PlacementRules
from tests.node.core.placement.stand_ins import RULES, Node
from tests.node.core.world import World, tallies

SEND = Operation(1, Kind.SEND, "tally", "a", "alice@acme")


def measure(samples_ms, *, is_silent=False):
    """Return the round trips that a node reports after each of these samples of one peer."""
    samples = iter(samples_ms)
    heard = itertools.repeat(1.0) if is_silent else itertools.count(1.0)
    distances = Distances(SimpleNamespace(round_trip_ms=lambda peer: next(samples), alive_ms=lambda peer: next(heard)))
    return [distances.measure(["b"]) or dict(distances.round_trips).get("b", 0) for _ in samples_ms]


def test_a_steady_round_trip_becomes_a_distance_that_ignores_jitter_and_follows_a_new_path():
    source = random.Random(1)
    reported = measure([base + source.expovariate(1 / 2) for base in [0] + [70] * 60 + [140] * 30 + [30] * 30])
    assert [round(ms, -1) for ms, _ in itertools.groupby(reported)] == [0, 70, 140, 30]
    assert reported[SAMPLES] > 0


def test_the_delays_of_a_busy_machine_are_no_distance():
    source = random.Random(1)
    assert not any(measure([source.uniform(6, 60) for _ in range(3_600)]))


def test_one_quick_reply_ends_a_distance():
    assert measure([20] * SAMPLES + [0.2])[-2:] == [20, 0]


@pytest.mark.parametrize(
    ("samples_ms", "distance_ms"),
    [
        ([FAR_MS] * AGREEING, FAR_MS),
        ([20] + [22] * (AGREEING - 1), 20),
        ([20] * (AGREEING - 1), 0),
        ([20] * SAMPLES + [0.2, 20], 0),
        ([20] * SAMPLES + [18], 20),
        ([20] * SAMPLES + [22] * SAMPLES, 20),
    ],
)
def test_a_distance_needs_enough_samples_that_agree_and_ignores_changes_within_the_tolerance(samples_ms, distance_ms):
    assert measure(samples_ms)[-1] == distance_ms


def test_a_router_that_has_gone_is_no_longer_far():
    heard = itertools.count(1.0)
    distances = Distances(SimpleNamespace(round_trip_ms=lambda peer: 20, alive_ms=lambda peer: next(heard)))
    for _ in range(SAMPLES):
        distances.measure(["r1"])
    assert distances.far == {"r1"}
    distances.forget("r1")
    assert (distances.far, distances.round_trips) == (set(), ())


def test_the_last_sample_of_a_silent_peer_is_no_distance():
    assert not any(measure([40] * 60, is_silent=True))


@pytest.mark.parametrize(
    ("shard", "fields", "counts"),
    [
        (1, {}, True),
        (1, {"kind": Kind.READ}, True),
        (1, {"principal": ADDERS}, True),
        (0, {}, False),
        (1, {"kind": Kind.READ, "consistency": Consistency.ANY}, False),
        (1, {"kind": Kind.WATCH}, False),
        (1, {"principal": SUBSCRIBER}, False),
        (1, {"principal": principal_of("tally/b")}, False),
    ],
)
def test_only_calls_of_clients_that_need_the_leader_are_counted(shard, fields, counts):
    counter = CallCounter()
    counter.count(shard, "b", Operation(**{"id": 1, "kind": Kind.SEND, "space": "s", "key": "k", "principal": "a@b"} | fields))
    assert counter.take() == ({shard: {"b": 1}} if counts else {})


def test_a_leader_counts_the_calls_of_each_gateway_only_once_that_is_enabled():
    world, client = tallies("a", nodes=1, shards=1, replication_factor=1)
    calls = client.node.core.clients.routes.calls
    assert calls.take() == {}
    calls.enabled = True
    client.result(Kind.SEND, "a", "add")
    assert calls.take() == {world.shard_of("a"): {"n1": 1}}


class Leader:
    def __init__(self):
        self.counter, self.changed, self.now_ms = CallCounter(), [], 0.0
        self.sampler = CallerSampler(self.counter, self.changed.append)

    def window(self, gateways, shards=(1,)):
        """Count a call from each letter, end the window, and return the shards that are reported."""
        for shard, gateway in itertools.product(shards, gateways):
            self.counter.count(shard, gateway, SEND)
        self.now_ms += WINDOW_MS
        self.changed.clear()
        list(self.sampler.sample(self.now_ms))
        return list(self.changed)


def test_a_busy_shard_forgets_within_two_windows_and_an_idle_one_remembers():
    leader = Leader()
    assert [leader.window("a" * 50) for _ in range(4)] == [[1], [1], [], []]
    assert not any(leader.window("") for _ in range(100))
    assert leader.sampler.callers(1) == (("a", 100),)
    leader.window("c" * 50)
    assert leader.sampler.callers(1) == (("c", 50),)
    leader.sampler.forget(1)
    assert leader.sampler.callers(1) == ()


def test_a_sample_covers_two_windows_and_no_window_ends_early():
    leader = Leader()
    for gateway in "abc":
        leader.window(gateway * 50)
    leader.counter.count(1, "d", SEND)
    assert list(leader.sampler.sample(leader.now_ms + WINDOW_MS - 1)) == []
    assert leader.sampler.callers(1) == (("b", 50), ("c", 50))


def test_a_leader_change_discards_the_calls_and_the_pending_report_of_a_shard():
    leader = Leader()
    last = REPORTED_MAX + 1
    assert last not in leader.window("a" * CALLS_MIN, range(1, last + 1))
    leader.sampler.forget(last)
    assert leader.window("") == []
    assert leader.window("c", [last]) == []


def test_a_change_that_is_undone_before_it_is_reported_is_dropped(monkeypatch):
    leader = Leader()
    for _ in range(2):
        leader.window("a" * 50)
    with monkeypatch.context() as patch:
        patch.setattr("cluster.node.core.placement.callers.REPORTED_MAX", 0)
        for gateway in "caa":
            leader.window(gateway * 50)
    assert (leader.window(""), leader.sampler.callers(1)) == ([], (("a", 100),))


def test_a_new_distance_is_reported_at_once_and_a_new_leader_starts_without_callers():
    node = Node()
    node.lead(1)
    for _ in range(CALLS_MIN):
        node.calls.count(1, "b", SEND)

    def report(second):
        node.agent.tick(1_000.0 * second)
        sent = [item for _, item in node.take_sent() if isinstance(item, ReportItem)]
        for item in sent:
            node.agent.reporter.on_confirmed("e", item.version)
        return sent

    assert [state.callers for state in report(0)[0].led] == [(("b", CALLS_MIN),)]
    node.round_trips_ms["b"] = 30.0
    sent = [report(second) for second in range(1, AGREEING + 1)]
    assert dict(sent[-1][0].round_trips)["b"] == 30

    node.lead(1).raft.term = 2
    assert [state.callers for state in report(AGREEING + 1)[0].led] == [()]


def test_a_quiet_shard_gathers_enough_calls():
    leader = Leader()
    assert [leader.window("a") for _ in range(CALLS_MIN)] == [[]] * (CALLS_MIN - 1) + [[1]]
    for _ in range(CALLS_MIN):
        leader.window("c")
    assert leader.sampler.callers(1) == (("c", CALLS_MIN),)


def test_changes_of_thousands_of_shards_are_spread_over_several_reports():
    leader, shards = Leader(), range(1, 3 * REPORTED_MAX + 1)
    reported = [leader.window("a" * CALLS_MIN, shards), leader.window(""), leader.window("")]
    assert [len(each) for each in reported] == [REPORTED_MAX] * 3
    assert sorted(itertools.chain(*reported)) == list(shards)


@pytest.mark.parametrize(
    ("round_trip_ms", "rules", "follows"),
    [(30.0, RULES, True), (4.0, RULES, False), (30.0, replace(RULES, follow_clients=False), False), (30.0, None, False)],
)
def test_a_node_counts_and_reports_only_if_something_is_far_and_the_setting_is_on(round_trip_ms, rules, follows):
    node = Node(rules=rules)
    node.routers.add("r1")
    node.round_trips_ms["r1"] = round_trip_ms
    for second in range(2 * SAMPLES):
        node.agent.tick(1_000.0 * second)
    assert node.calls.enabled == follows
    assert any(("r1", 30) in report.round_trips for _, report in node.take_sent()) == follows
    assert node.agent.distances.far == ({"r1"} if round_trip_ms > 5 else set())


@pytest.mark.parametrize(("calls", "round_trip_ms"), [(0, 30), (-1, 30), (1, -30)])
def test_a_report_with_impossible_numbers_is_rejected(calls, round_trip_ms):
    state = ShardState(1, 1, 1, True, (1,), (), (), 1, ((1, "a"),), (0,), 1, "", None, (("b", calls),))
    with pytest.raises(InvalidRequest):
        check_report(ReportItem(0, 1, [state], [], [], (("b", round_trip_ms),)))


@pytest.mark.slow
def test_clients_of_a_new_cluster_get_about_the_best_latency_within_a_minute_and_again_after_they_move():
    apart_ms = {("n1", "n2"): 30, ("n2", "n3"): 70, ("n1", "n3"): 140}
    world = World(shards=3, core=CoreConfig(placement=PlacementRules()))
    world.delay_ms = lambda sender, receiver, lane: apart_ms[min(sender, receiver), max(sender, receiver)] / 2
    arrived_ms = world.now_ms
    keys = list({world.shard_of(key): key for key in "abcdefghijklmnop"}.values())
    world.start(*keys)

    for gateway, best_ms in (("n3", 70), ("n1", 30), ("n2", 30)):
        client, waits_ms = world.client(gateway), []
        while world.now_ms < arrived_ms + 60_000:
            world.run(1_000)
            for key in keys:
                began_ms = world.now_ms
                client.result(Kind.SEND, key, "add", {"by": 1})
                waits_ms.append(world.now_ms - began_ms)
        assert max(waits_ms[:3]) > 1.2 * best_ms, "the leaders had to move"
        assert max(waits_ms[-30:]) <= 1.2 * best_ms
        arrived_ms = world.now_ms
