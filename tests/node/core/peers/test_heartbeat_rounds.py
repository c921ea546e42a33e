"""Tests for the rounds, pauses and deadlines of node-level heartbeats, and for the changes that they report."""

from __future__ import annotations

import math
from collections import Counter

import pytest

from cluster.node.core.peers.liveness import (
    LISTED_PER_MS,
    NEVER,
    ROUNDS_KEPT,
    Fenced,
    GroupLiveness,
    HeartbeatReply,
    LivenessChanges,
    NodeLiveness,
)
from cluster.node.core.peers.pacing import FULL_RATE_NODES_MAX, Pace, Pacer
from cluster.raft.messages import Configuration
from cluster.shard.members import Members
from tests.seeds import chance

TIMEOUT_MS = 1_000


def start(name, generation=1, **options):
    return NodeLiveness(name, generation, name.encode(), **options)


def exchange(sender, receiver, now_ms, *, replies=True, pacer=None):
    """Run a round from one node to another. Returns the heartbeat and its reply, or None twice during a pause."""
    for _, beat in sender.begin_round([receiver.node], now_ms, pacer=pacer):
        reply, _ = receiver.on_heartbeat(sender.node, beat, now_ms)
        if replies:
            sender.on_reply(receiver.node, reply, now_ms)
        return beat, reply
    return None, None


def connected(**options):
    """Return two nodes that have acknowledged each other at time 0."""
    a, b = start("a", **options), start("b", **options)
    for sender, receiver in ((b, a), (a, b), (b, a)):
        exchange(sender, receiver, 0)
    assert a.take_news() == LivenessChanges({"b"})
    b.take_news()
    return a, b


def test_the_exceptions_in_a_reply_follow_terms_floors_and_refusals() -> None:
    source, (a, b) = chance(), connected()
    b.excepts_unknown = True
    led, terms, floors, refused, excepted = {}, {}, {}, set(), set()
    for now_ms in range(1, 400):
        shard, term, before = source.randrange(now_ms // 40, 3 + now_ms // 40), source.randint(1, 4), dict(led)
        match source.choice(["lead", "lead", "delist", "term", "floor", "refuse", "accept", "accept"]):
            case "lead":
                a.lead(shard, term)
                led[shard] = term
            case "delist":
                a.delist(shard)
                led.pop(shard, None)
            case "term":
                b.note_term(shard, term)
                terms[shard] = max(term, floors.get(shard, 0))
            case "floor":
                b.floor_term(shard, term)
                floors[shard], terms[shard] = term, max(term, terms.get(shard, 0))
            case "refuse":
                b.refuse(shard)
                refused.add(shard)
            case "accept":
                b.accept(shard)
                refused.discard(shard)
        assert (a.list_sent, a.leads(shard), a.led_count) == (led == before, led.get(shard), len(led))
        assert (a.acked_sent_ms("b", shard, led.get(shard)) == NEVER) or led.get(shard) == before[shard]

        beat, reply = exchange(a, b, now_ms)
        expected = {each for each in led if each in refused or terms.get(each, math.inf) > led[each]}
        assert (set(reply.exceptions), beat.led is None) == (expected, led == before)
        assert all(a.acked_sent_ms("b", each, led[each]) == (NEVER if each in expected else now_ms) for each in led)
        assert a.has_news == bool(news := (expected - excepted) | (before.keys() - led.keys()))
        assert a.take_news() == LivenessChanges(shards=news)
        assert b.take_news() == LivenessChanges(shards={each for each in before if led.get(each) != before[each]})
        excepted = expected


def test_a_restart_voids_what_the_earlier_process_acknowledged_and_received() -> None:
    a, b = connected()
    a.lead(1, 1)
    b.lead(2, 1)
    exchange(b, a, 5)
    exchange(a, b, 10)
    _, late = exchange(a, b, 20, replies=False)

    reborn = start("b", 2)
    reborn.begin_round(["a"], 25)
    assert exchange(reborn, a, 30)[1].list_needed
    assert (a.take_news(), a.acknowledges("b")) == (LivenessChanges({"b"}, {"b"}), False)
    assert (a.on_reply("b", late, 31), a.acked_sent_ms("b", 1, 1), a.leader_of(2, ["b"])) == (None, NEVER, None)
    assert exchange(a, reborn, 40)[0].led == ((1, 1),)

    exchange(reborn, a, 50)
    assert not a.has_news


def test_an_exit_is_reported_at_once_and_never_as_silence() -> None:
    a, b = connected()
    b.lead(1, 1)
    exchange(b, a, 5)
    a.on_exit("b")
    assert (a.take_news(), a.responds("b")) == (LivenessChanges({"b"}), False)
    assert (a.heard_ms("b"), a.expected_ms("b"), a.find_silent(9_000, TIMEOUT_MS)) == (NEVER, NEVER, [])

    b.delist(1)
    exchange(b, a, 9_001)
    assert a.take_news() == LivenessChanges({"b"})


def test_a_peer_that_sends_but_does_not_reply_is_deaf_until_its_next_reply() -> None:
    a, b = connected()
    for now_ms in (100, 900):
        exchange(b, a, now_ms)
        exchange(a, b, now_ms, replies=False)
    assert (a.find_silent(999, TIMEOUT_MS), a.silence_due_ms, a.has_news) == ([], 1_000, False)
    assert (a.find_silent(1_000, TIMEOUT_MS), a.silence_due_ms, a.take_news()) == ([], 1_100, LivenessChanges({"b"}))
    assert [a.find_deaf(now_ms, TIMEOUT_MS) for now_ms in (1_099, 1_100, 1_101)] == [[], ["b"], []]
    assert (a.find_silent(1_101, TIMEOUT_MS), a.silence_due_ms, a.has_news) == ([], 1_900, False)
    assert (a.responds("b"), a.reachable({"b", "c"})) == (False, {"c"})

    exchange(a, b, 1_200, replies=False)
    assert a.find_deaf(5_000, TIMEOUT_MS) == []

    exchange(a, b, 5_000)
    assert (a.responds("b"), a.acknowledges("b"), a.reachable({"b"}), a.alive_ms("b")) == (True, True, {"b"}, 5_000)


@pytest.mark.parametrize("event", ["silent", "reconnected", "never heard"])
def test_no_reply_is_expected_from_a_silent_peer_or_on_an_earlier_connection(event) -> None:
    a, b = (start("a"), start("b")) if event == "never heard" else connected()
    exchange(a, b, 500, replies=False)
    if event == "silent":
        assert (a.find_silent(1_000, TIMEOUT_MS), a.reachable({"b"}), a.responds("b")) == (["b"], set(), False)
    if event == "reconnected":
        a.on_connect("b", 600)
    assert a.find_deaf(9_000, TIMEOUT_MS) == []


def test_a_forgotten_router_leaves_no_state() -> None:
    a, b = connected()
    exchange(a, b, 1, replies=False)
    assert a.find_deaf(2_000, TIMEOUT_MS) == a.find_silent(2_000, TIMEOUT_MS) == ["b"]

    a.forget("b")
    assert (a.silent, a.deaf, a.pauses("b", 0), a.leader_and_term(1, ["b"])) == (set(), set(), False, None)
    assert {a.heard_ms("b"), a.expected_ms("b"), a.alive_ms("b"), a.promised_at_ms("b", 1, 1)} == {NEVER}


def test_the_deadline_is_that_of_the_first_peer_to_fall_silent() -> None:
    a = start("a")
    for name, heard_ms in (("b", 300), ("c", 100), ("d", 200)):
        exchange(start(name), a, heard_ms)
    for began_ms, ended_ms, due_ms in ((50, 90, 1_100), (90, 150, 1_150), (400, 500, 1_250)):
        a.stood_still(began_ms, ended_ms)
        a.begin_round([], ended_ms)
        a.update_silence_due(TIMEOUT_MS)
        assert a.silence_due_ms == due_ms


def test_a_stalled_peer_that_repeats_its_heartbeat_has_a_limited_time_to_acknowledge() -> None:
    a, b = connected(standstill_ms_max=3_000)
    a.lead(1, 1)
    exchange(a, b, 100)
    exchange(b, a, 500)
    assert a.acked_from_ms("b", 1, 1) == 100

    for now_ms, from_ms in ((2_000, 2_000), (4_000, 3_100)):
        a.on_heartbeat("b", b.repeatable.beat, now_ms)
        assert a.acked_from_ms("b", 1, 1) == from_ms


@pytest.mark.parametrize(
    ("later_rounds", "now_ms", "counts"),
    [(ROUNDS_KEPT - 1, 9_000, True), (ROUNDS_KEPT, 1_010, True), (ROUNDS_KEPT, 1_011, False)],
)
def test_a_reply_is_ignored_only_if_its_round_is_both_old_and_far_behind(later_rounds, now_ms, counts) -> None:
    a, b = start("a", standstill_ms_max=1_000), start("b")
    _, reply = exchange(a, b, 10, replies=False)
    for _ in range(later_rounds):
        a.begin_round([], now_ms)

    assert a.on_reply("b", HeartbeatReply(1, b"b", a.round + 1, False, ()), now_ms) is None
    assert [a.on_reply("b", reply, now_ms) for _ in range(2)] == [10 if counts else None, None]


def test_reads_and_greetings_reach_only_the_peers_that_need_them() -> None:
    a = start("a")
    for shard in range(2 * LISTED_PER_MS):
        a.lead(shard, 1)
    assert a.list_due_ms(5) == 5
    assert [beat.urgent for _, beat in a.begin_round(["b", "c"], 10)] == [False, False]

    ((peer, read),) = a.begin_read_round(["c"], 20)
    assert (peer, read.urgent, read.led, read.round) == ("c", True, None, (1 << 32) + 2)
    assert (a.repeatable.peers, a.repeatable.beat.urgent, a.full_round_ms) == (("b", "c"), False, 10)
    assert [a.list_due_ms(now_ms) for now_ms in (21, 23)] == [22, 23]

    a.on_connect("b", 30)
    assert not a.list_sent
    ((peer, greeting),) = a.begin_greeting(["b", "c"], 30)
    assert (peer, greeting.urgent, len(greeting.led), a.list_sent) == ("b", False, a.led_count, True)


def test_a_group_sees_the_liveness_of_its_own_members_only() -> None:
    a, b = connected(promise_ms=1)
    a.lead(1, 1)
    exchange(a, b, 10)
    members = Members(Configuration((1, 2), places=((1, "a"), (2, "b"))))
    leader, follower = GroupLiveness(a, 1, members), GroupLiveness(b, 1, members)

    assert (leader.acked_sent_ms(2, 1), leader.promised_until_ms(2, 1)) == (10, 11)
    assert (follower.leader_heard_ms(1, 1), follower.promised_at_ms(1, 1), follower.heard_ms(1)) == (10, 10, 10)
    queries = (leader.acked_sent_ms, leader.promised_until_ms, follower.leader_heard_ms, follower.promised_at_ms)
    assert {query(3, 1) for query in queries} == {follower.heard_ms(3)} == {NEVER}


def test_a_fenced_node_is_told_which_of_the_two_reasons_applies() -> None:
    assert "different data directory" in Fenced(b"store").why("a", "b")
    assert "permanently lost" in Fenced(b"").why("a", "b")


def paused():
    """Return two nodes that do not depend on each other, and the pacer of the first, whose pause lasts from 200 to 2,200."""
    a, b = connected()
    pacer, other = Pacer(["b"], Counter(), 100, TIMEOUT_MS), Pacer(["a"], Counter(), 100, TIMEOUT_MS)
    assert exchange(a, b, 100, pacer=pacer)[0].pause_ms == 0, "b has not agreed yet"
    assert exchange(b, a, 100, pacer=other)[0].pause_ms == 2_000
    assert exchange(a, b, 200, pacer=pacer)[0].pause_ms == 2_000
    return a, b, pacer


def test_a_pause_does_not_count_as_silence() -> None:
    a, b, pacer = paused()
    assert (exchange(a, b, 2_199, pacer=pacer), a.pauses("b", 2_199), a.pauses("b", 2_200)) == ((None, None), True, False)
    assert (b.find_silent(3_199, TIMEOUT_MS), a.find_silent(3_099, TIMEOUT_MS), a.acknowledges("b")) == ([], [], True)
    assert exchange(a, b, 2_200, pacer=pacer)[0].pause_ms == 2_000


@pytest.mark.parametrize(
    ("change", "pause_ms"),
    [
        (lambda a, b, pacer: a.lead(1, 1), 1_900),
        (lambda a, b, pacer: setattr(a, "lacks_code", True), 1_900),
        (lambda a, b, pacer: setattr(a, "decided", 5), None),
        (lambda a, b, pacer: pacer.wanted.add("b"), 0),
        (lambda a, b, pacer: exchange(b, a, 250), 0),
        (lambda a, b, pacer: a.on_disconnect("b"), 2_000),
        (lambda a, b, pacer: a.on_exit("b"), 0),
        (lambda a, b, pacer: exchange(start("b", 2), a, 250), 0),
    ],
)
def test_news_interrupts_a_pause_and_a_dependency_ends_it(change, pause_ms) -> None:
    a, b, pacer = paused()
    change(a, b, pacer)
    beat, _ = exchange(a, b, 300, pacer=pacer)
    assert (beat and beat.pause_ms) == pause_ms
    assert (exchange(a, b, 400, pacer=pacer)[0] is None) == (pause_ms != 0)


def test_the_leader_of_the_system_shard_announces_new_metadata_during_a_pause() -> None:
    a, b, pacer = paused()
    a.lead(0, 1)
    exchange(a, b, 300, pacer=pacer)
    a.decided = 5
    assert exchange(a, b, 400, pacer=pacer)[0].decided == 5


@pytest.mark.parametrize(("unanswered_ms", "late_ms"), [(None, 2_600), (300, 800)])
def test_a_late_heartbeat_or_reply_restores_the_full_rate(unanswered_ms, late_ms) -> None:
    a, b, pacer = paused()
    if unanswered_ms:
        a.begin_read_round(["b"], unanswered_ms)
    a.begin_round(["b"], late_ms - 1, pacer=pacer)
    assert a.pauses("b", late_ms)
    assert exchange(a, b, late_ms, pacer=pacer)[0].relaxed is False


def test_a_pause_of_the_peer_counts_only_while_this_node_agrees_to_it() -> None:
    pace = Pace()
    pace.on_heartbeat(True, 500, 10)
    assert pace.expected_ms == 10

    pace.state(True, 20)
    for relaxed, pause_ms, now_ms, expected_ms in (
        (True, -5, 30, 30),
        (None, 9, 40, 40),
        (True, 500, 50, 550),
        (None, 0, 60, 550),
    ):
        pace.on_heartbeat(relaxed, pause_ms, now_ms)
        assert (pace.expected_ms, pace.peer_relaxed) == (expected_ms, True)

    pace.state(False, 70)
    assert pace.expected_ms == 70


def test_pauses_end_one_round_apart_within_bounds() -> None:
    pacer = Pacer(list("bcde"), Counter(b=1, c=0), heartbeat_ms=100, timeout_ms=100)
    assert [pacer.schedule_pause(1_000) for _ in range(4)] == [1_200, 1_300, 1_400, 1_400]
    assert (pacer.neighbors(), pacer.unneeded_peers()) == ({"b"}, set("cde"))
    assert [Pacer(["n"] * (FULL_RATE_NODES_MAX + more), Counter(), 1, 1).enabled for more in (-1, 0)] == [False, True]
