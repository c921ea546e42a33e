"""Tests for the exact deadlines and limits of probes, syncs and packets, and for the messages that are rejected."""

from __future__ import annotations

import random

import pytest

from cluster.errors import TooLarge
from cluster.gossip import core as gossip_core
from cluster.gossip import outbox, probe
from cluster.gossip.broadcast import MISSES_MAX, RESERVED_BYTES, BroadcastQueue, UpdateClass
from cluster.gossip.config import GossipConfig
from cluster.gossip.effects import Leave, MemberChange, Removed, SetSeeds, Stalled, StreamFailed, StreamReplied
from cluster.gossip.health import LocalHealth
from cluster.gossip.members import Members
from cluster.gossip.messages import (
    Ack,
    Address,
    Nack,
    Path,
    Ping,
    PingRequest,
    RejectReason,
    State,
    Suspect,
    SyncDelta,
    SyncRecord,
    SyncRecords,
    encode_message,
)
from cluster.gossip.outbox import Outbox
from cluster.gossip.probe import RELAY_MS_MAX, Prober
from cluster.gossip.sync import open_comparison
from cluster.gossip.sync_schedule import HEAL_INTERVAL_MS, SyncSchedule
from tests.gossip.cores import (
    ME,
    TAG,
    Core,
    alive,
    dead,
    endpoint,
    hints,
    left,
    load,
    node,
    packet,
    sent,
    state_of,
    suspect,
    table,
)

CONFIG = GossipConfig()


class Steady(random.Random):
    """A generator without jitter, whose first protocol period starts at once."""

    def uniform(self, low, high):
        return (low + high) / 2

    def randrange(self, start, stop=None):
        return 0 if stop is None else start


class Parts:
    """The prober and the sync schedule of n0, each driven separately. Their packets carry no updates."""

    def __init__(self, members, seeds=(), config=CONFIG):
        self.health, self.outbox = LocalHealth(), Outbox(TAG, ME, 1, BroadcastQueue())
        self.members = Members(alive(0), config, BroadcastQueue(), self.health)
        for number in range(1, members + 1):
            self.members.hear(alive(number), 0)
        self.prober = Prober(self.members, self.health, self.outbox, config, Steady(1), 0)
        self.schedule = SyncSchedule(self.members, self.outbox, config, seeds, Steady(1), 0)

    def tick(self, now_ms):
        effects = self.outbox.begin()
        self.prober.tick(now_ms)
        return effects

    def probe(self, now_ms=0):
        """Start a period in which only n1 is probed, and return its ping."""
        self.prober.add(node(1))
        return sent(self.tick(now_ms), 1)[0]

    def sync_times(self, until_ms):
        times = []
        while (now_ms := self.schedule.deadline_ms) <= until_ms:
            effects = self.outbox.begin()
            self.schedule.tick(now_ms)
            times += [now_ms] * len(effects.requests)
        return times

    def change(self, update, before, now_ms):
        self.members.hear(update, now_ms)
        effects = self.outbox.begin()
        self.schedule.handle_change(MemberChange(self.members.get(update.node).view(), before), now_ms)
        return [request.target for request in effects.requests]


def test_helpers_are_unsuspected_members_whose_nack_can_arrive_in_time() -> None:
    parts = Parts(4)
    parts.members.hear(suspect(4, 2), 0)
    parts.members.get(node(3)).reach.record(30)
    ping = parts.probe()
    assert parts.prober.deadline_ms() == CONFIG.probe_timeout_ms

    effects = parts.tick(CONFIG.probe_timeout_ms)
    assert [[each.patience_ms for each in sent(effects, number)] for number in range(1, 5)] == [[], [128], [60], []]
    assert (parts.prober.deadline_ms(), parts.members.get(node(1)).reach.datagram) == (CONFIG.probe_interval_ms, False)

    for sender in (2, 2, 4):
        parts.prober.on_nack(node(sender), Nack(ping.sequence))
    parts.prober.on_nack(node(3), Nack(ping.sequence + 1))
    parts.tick(CONFIG.probe_interval_ms)
    assert (parts.health.score, parts.prober.failed) == (1, 1), "only n3 was silent"


@pytest.mark.parametrize(
    ("members", "ticks_ms", "streams", "paths"),
    [
        (1, [160, 400], 1, Path.DIRECT | Path.STREAM),
        (2, [160, 400], 0, Path.DIRECT | Path.INDIRECT),
        (2, [400], 1, Path.DIRECT),
    ],
)
def test_an_accusation_names_only_the_paths_that_were_tried(monkeypatch, members, ticks_ms, streams, paths) -> None:
    monkeypatch.setattr(outbox, "REQUESTS_MAX", streams)
    parts = Parts(members)
    parts.probe()
    for now_ms in ticks_ms:
        parts.tick(now_ms)
    assert ([each.paths for each in parts.members.get(node(1)).held_accusers], parts.health.score) == ([paths], 1)


@pytest.mark.parametrize("way", ["direct", "helper", "stream", "stalled"])
def test_any_ack_improves_health_but_only_a_direct_one_measures_the_round_trip(way) -> None:
    parts = Parts(2)
    parts.health.score = 1
    ping = parts.probe(10)
    parts.tick(330)
    if way == "stalled":
        parts.prober.postpone(100)

    ack = Ack(ping.sequence, node(1), 1)
    for _ in range(2):
        parts.prober.on_ack(node(2 if way == "helper" else 1), ack, 350, **{"stream": True} if way == "stream" else {})
    paths = parts.members.get(node(1)).reach.view()
    assert (paths.datagram, paths.rtt_ms) == ((True, 340) if way == "direct" else (False, None))
    assert (parts.health.score, parts.members.refusals) == (0, {RejectReason.UNEXPECTED_ACK: 1})


def test_a_stall_postpones_both_deadlines_of_a_probe_and_cancels_its_accusation() -> None:
    parts = Parts(1)
    parts.probe()
    parts.prober.postpone(100)
    parts.members.leave()
    assert [bool(parts.tick(now_ms).requests) for now_ms in (259, 260, 400)] == [False, True, False]
    assert parts.prober.deadline_ms() == 500

    parts.tick(500)
    assert (parts.prober.deadline_ms(), parts.prober.failed, parts.members.suspects()) == (800, 0, [])


@pytest.mark.parametrize(
    ("number", "generation", "at_ms", "saved"), [(1, 1, 160, True), (1, 1, 159, False), (1, 2, 160, False), (2, 1, 160, False)]
)
def test_the_data_path_saves_only_the_process_whose_ping_has_timed_out(number, generation, at_ms, saved) -> None:
    parts = Parts(2)
    parts.probe()
    parts.tick(at_ms)
    parts.prober.on_data_path(node(number), generation, True)
    parts.tick(400)
    assert parts.prober.failed == (not saved)


@pytest.mark.parametrize("at_ms", [0, 160])
def test_a_member_that_is_removed_during_a_probe_is_not_accused(at_ms) -> None:
    parts = Parts(2)
    parts.probe()
    parts.tick(at_ms)
    parts.members.remove([node(1)], 1)
    parts.prober.on_stream_ended(1, answered=False)
    parts.prober.on_data_path(node(1), 1, False)
    assert sent([parts.tick(160), parts.tick(400)]) == []
    assert parts.prober.deadline_ms() > 400 + CONFIG.probe_timeout_ms, "no reminder is due"


def test_a_helper_relays_a_limited_number_of_pings_for_a_limited_time(monkeypatch) -> None:
    monkeypatch.setattr(probe, "RELAYS_MAX", 3)
    parts = Parts(1)
    parts.members.remove([node(3)], 1)
    for sequence, (number, generation) in enumerate([(3, 1), (1, 1), (1, 2), (2, 1), (1, 1)]):
        request = PingRequest(sequence, node(number), generation, Address(*endpoint(8)), 1 << 20)
        parts.prober.on_ping_request(endpoint(9), request, 5)

    effects = parts.outbox.effects
    assert (sent(effects, 9), parts.members.refusals) == ([Nack(0), Nack(4)], {RejectReason.TOO_MANY_RELAYS: 1})
    (known,), (restarted, unknown) = sent(effects, 1), sent(effects, 8)
    assert (restarted.generation, unknown.node) == (2, "n2")

    effects = parts.outbox.begin()
    for sender, ping, generation in ((1, known, 1), (1, known, 1), (1, restarted, 1), (1, unknown, 1)):
        parts.prober.on_ack(node(sender), Ack(ping.sequence, ping.node, generation), 6)
    assert sent(effects) == [Ack(1, node(1), 1)]
    assert [sent(parts.tick(RELAY_MS_MAX + late_ms)) for late_ms in (4, 5, 6)] == [[], [Nack(2), Nack(3)], []]


@pytest.mark.parametrize(("outcome", "works"), [("ack", True), ("garbage", False), ("failure", False), ("restart", None)])
def test_the_outcome_of_a_stream_ping_is_recorded_for_the_probed_process(outcome, works) -> None:
    core = Core(1, config=GossipConfig(sync_interval_ms=10**9))
    while not (effects := core.tick()).data_paths:
        pass
    request = effects.requests[0].request
    if outcome == "restart":
        core.hear(1, alive(1, generation=2), generation=2)

    core.step(StreamFailed(request) if outcome == "failure" else StreamReplied(request, packet(1) if works else b"?"))
    core.step(StreamReplied(request, packet(1, alive(5))))
    assert core.gossip.why(node(1))[0].stream is works
    assert state_of(core, 5) is None, "a request has only one reply"


def test_a_stream_reply_may_carry_opinions_and_records_but_no_probe() -> None:
    core = Core(seeds=(endpoint(1),))
    (request,) = core.tick().requests
    records = SyncRecords([SyncRecord(alive(2), State.ALIVE, (), 0)])
    core.step(StreamReplied(request.request, packet(1, dead(0), records, Ping(1, ME, 1))))
    assert (core.gossip.refutations, state_of(core, 2), core.gossip.refusals) == (1, State.ALIVE, {RejectReason.MISDIRECTED: 1})


def test_messages_on_the_wrong_transport_or_from_the_wrong_sender_are_counted_and_ignored() -> None:
    core = Core(2)
    core.hear(1, alive(1, generation=2), SyncRecords([]), generation=2)
    core.step(Removed([node(3)], 4))
    assert core.asked(1, Ping(5, ME, 1)) == [alive(1, generation=2)]
    assert core.asked(2, Ping(5, ME, 2)) == [core.gossip.own]
    assert core.asked(2, open_comparison(table())) == core.asked(3, Ping(5, ME, 1)) == core.asked(0, Ping(5, ME, 1)) == []

    reasons = {"misdirected": 3, "stale_sender": 1, "removed": 1, "from_self": 1}
    assert (core.gossip.refusals, core.gossip.members_epoch) == (reasons, 4)
    assert [core.hear(0, generation=generation).superseded_by for generation in (1, 3, 1)] == [0, 3, 0]


@pytest.mark.parametrize("excess", [0, 1])
def test_only_a_small_sync_is_rebroadcast(excess) -> None:
    core, count = Core(), gossip_core.SYNC_BROADCASTS_MAX + excess
    records = [SyncRecord(alive(number), State.ALIVE, (), 0, hints(number)) for number in range(1, count + 1)]
    assert core.asked(1, SyncDelta(records, [])) == [SyncRecords([])]
    assert (core.gossip.live, core.gossip.alone, core.gossip.updates_waiting) == (count, False, 1 if excess else 1 + 2 * count)


@pytest.mark.parametrize("removed", [True, False])
def test_a_member_leaves_the_published_view_when_it_is_removed_or_forgotten(removed) -> None:
    core = Core(1, config=GossipConfig(dead_retention_ms=1_000, probe_interval_ms=10**6))
    core.hear(2, dead(1))
    core.pass_time(1_000)
    assert (core.gossip.published_state(node(1)), core.gossip.counters.died) == (State.DEAD, 1)

    if removed:
        core.step(Removed([node(1)], 1))
    else:
        core.pass_time(gossip_core.FORGET_INTERVAL_MS - 1_000)
    assert (core.gossip.published_state(node(1)), core.gossip.why(node(1)), core.gossip.alone) == (None, None, True)


def test_the_sync_interval_doubles_after_a_change_until_it_is_the_configured_one() -> None:
    parts = Parts(2, seeds=(endpoint(0), endpoint(1)), config=GossipConfig(sync_interval_ms=3_200))
    assert parts.sync_times(10_000) == [0, 100, 300, 700, 1_500, 3_100, 6_300, 9_500]

    parts.change(left(2), State.ALIVE, 10_000)
    assert parts.sync_times(11_000) == []
    parts.change(alive(3), None, 11_000)
    assert parts.sync_times(11_500) == [11_100, 11_200, 11_400]


def test_a_lone_node_retries_its_seeds_with_backoff_and_starts_over_with_new_ones() -> None:
    parts = Parts(0, seeds=(endpoint(1),), config=GossipConfig(reconnect_interval_ms=1_600, reconnect_interval_ms_max=400))
    joins, reconnects = [0, 250, 750, 1_750, 3_350], [100, 200, *range(400, 3_400, 400)]
    assert parts.sync_times(3_400) == sorted(joins + reconnects)

    parts.schedule.set_seeds((endpoint(2),), 3_400)
    assert parts.sync_times(3_950) == [3_600, 3_650, 3_700, 3_900, 3_900]

    parts.members.leave()
    assert parts.sync_times(9_000) == []


@pytest.mark.parametrize("update", [dead(1), left(1), suspect(1, 2)])
def test_a_seed_is_retried_once_its_member_is_gone(update) -> None:
    parts = Parts(2, seeds=(endpoint(1),), config=GossipConfig(sync_interval_ms=10**9, reconnect_interval_ms=1_600))
    assert parts.sync_times(500) == [0]

    parts.change(update, State.ALIVE, 500)
    expected = {dead(1): [600, 700, 900, 1_300], left(1): [1_700], suspect(1, 2): []}[update]
    assert parts.sync_times(1_700) == expected


def test_returning_members_are_synced_at_a_limited_rate() -> None:
    parts = Parts(3)
    returns = [(1, 0), (2, HEAL_INTERVAL_MS - 1), (3, HEAL_INTERVAL_MS)]
    assert [parts.change(alive(number), State.DEAD, now_ms) for number, now_ms in returns] == [[endpoint(1)], [], [endpoint(3)]]


def test_a_stream_frame_above_the_limit_is_not_sent(monkeypatch) -> None:
    for excess in (0, 1):
        monkeypatch.setattr(outbox, "STREAM_BYTES_MAX", len(packet(0, Nack(1))) - excess)
        box = Outbox(TAG, ME, 1, BroadcastQueue())
        box.reply(7, Nack(1))
        assert (box.request(endpoint(1), Nack(1)), bool(box.effects.replies[0].data)) == (1 - excess, not excess)


@pytest.mark.parametrize("excess", [0, 1])
def test_the_search_for_an_update_that_fits_is_bounded(excess) -> None:
    queue, small = BroadcastQueue(), encode_message(left(1))
    for update in (left(1), *map(alive, range(2, 2 + MISSES_MAX + excess))):
        queue.put(update)
    assert queue.take(len(small), 1) == [small] * (1 - excess)


def test_each_class_gets_its_share_of_a_packet_before_any_gets_more(monkeypatch) -> None:
    queue = BroadcastQueue()
    for number in range(10, 40):
        for update in (alive(number), hints(number, bytes(80)), load(number)):
            queue.put(update)
    queue.take(sum(RESERVED_BYTES.values()), 1)

    for update_class, update in zip(UpdateClass, (alive(10), hints(10, bytes(80)), load(10)), strict=True):
        size, taken = len(encode_message(update)), 30 - queue.waiting(update_class)
        assert taken == RESERVED_BYTES[update_class] // size or update_class is UpdateClass.MEMBERSHIP
        assert taken >= RESERVED_BYTES[update_class] // size

        monkeypatch.setitem(RESERVED_BYTES, update_class, size)
        queue.put(update)
        monkeypatch.setitem(RESERVED_BYTES, update_class, size - 1)
        with pytest.raises(TooLarge):
            queue.put(update)


def test_only_an_accuser_reminds_a_suspect() -> None:
    parts = Parts(2)
    parts.members.hear(suspect(2, 1), 0)
    parts.probe()
    effects = parts.tick(400)
    assert [each.node for each in sent(effects) if isinstance(each, Suspect)] == ["n1", "n1"], "with the ping, and on its own"
    assert [len(sent(parts.tick(now_ms))) for now_ms in (559, 560, 561)] == [0, 1, 0]


QUIET = GossipConfig(probe_interval_ms=10**9, sync_interval_ms=10**9, gossip_fanout=2)
"""Settings with which a core sends nothing but updates."""


def test_updates_are_sent_to_a_few_live_members_per_interval_while_any_are_queued() -> None:
    core = Core(3, config=QUIET)
    core.hear(1, suspect(2, 1), left(3), alive(4), left(4))
    assert sent(core.pass_time(QUIET.gossip_interval_ms - 1)) == []

    targets = {target for effects in core.pass_time(1 + QUIET.gossip_interval_ms) for target, _ in effects.datagrams}
    assert targets == {endpoint(1), endpoint(2)}

    core.pass_time(2_000)
    assert core.gossip.updates_waiting == 0
    assert len(core.pass_time(2_000)) <= 1, "no timer runs for an empty queue"


def test_a_lone_node_runs_no_gossip_timer_and_tries_new_seeds() -> None:
    core = Core(config=QUIET)
    core.pass_time(10_000)
    assert len(core.pass_time(2_000)) <= 2

    core.step(SetSeeds((endpoint(5),)))
    assert {request.target for effects in core.pass_time(250) for request in effects.requests} == {endpoint(5)}


def test_a_stall_delays_a_death_and_each_change_names_who_reported_it() -> None:
    core = Core(2)
    core.hear(2, suspect(1, 2, 0))
    core.pass_time(300)
    core.step(Stalled(300))
    core.step(Leave())
    core.pass_time(CONFIG.suspicion_min_ms(3))

    history = [(each.what, each.teller, each.at_ms - core.now_ms) for each in core.gossip.why(node(1))[1]]
    assert history == [("suspected", "n2", -2_300), ("died", ME, 0)]
    assert (core.gossip.stalls, core.gossip.members_epoch) == (1, 0)


def test_a_refutation_costs_health() -> None:
    core = Core(1)
    core.hear(1, suspect(0, 1))
    assert core.gossip.health == 1


@pytest.mark.parametrize(
    ("members", "by", "wait_ms"),
    [
        (4, (2, 3), 12_000),
        (4, (0, 2), 2_000),
        (4, (2, 4), 2_000),
        (4, (0, 4), 12_000),
        (8, (2, 5), 5_690),
        (8, (2, 4, 5), 2_000),
    ],
)
def test_accusers_count_once_per_zone(members, by, wait_ms) -> None:
    known = table()
    for number, zone in enumerate("zxxzyyyy"[:members], 1):
        known.hear(alive(number, zone=zone), 0)
    known.hear(suspect(1, *by), 0)
    assert known.suspicion_deadline_ms() == wait_ms


def test_settings_scale_with_the_cluster_and_may_have_their_lowest_values() -> None:
    assert [CONFIG.transmits_max(size) for size in (1, 6, 9, 10, 99, 100)] == [4, 5, 8, 8, 8, 12]
    assert [CONFIG.sync_interval_scaled_ms(size) // 30_000 for size in (32, 33, 64, 65)] == [1, 2, 2, 3]
    assert [CONFIG.confirmations_expected(size) for size in (3, 4, 9)] == [0, 2, 2]
    assert [CONFIG.probe_timeout_at_rtt_ms(rtt_ms) for rtt_ms in (None, 1, 50, 500)] == [160, 80, 100, 200]
    assert (CONFIG.helper_timeout_ms(400, 160, 500), CONFIG.early_ms) == (1, 80)

    lowest = GossipConfig(probe_interval_ms=2, probe_timeout_ms=1, indirect_probes=0, confirmations=0)
    assert lowest.confirmations_expected(9) == 0


def test_only_accused_senders_are_notified_and_the_table_of_notices_is_bounded(monkeypatch) -> None:
    monkeypatch.setattr(gossip_core, "MEMBERS_MAX", 1)
    core = Core(5, config=QUIET)
    core.hear(4, dead(1), suspect(2, 4), dead(3), left(5))
    notified = [bool(core.hear(number).datagrams) for number in (4, 5, 1, 2, 1, 3, 1)]
    assert notified == [False, False, True, True, False, True, True]

    for after_ms, due in ((QUIET.accusation_interval_ms - 1, False), (1, True)):
        core.pass_time(after_ms)
        assert bool(sent(core.hear(1), 1)) == due
