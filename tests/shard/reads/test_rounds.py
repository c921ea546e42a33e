"""Tests for the rounds that serve viewers: where they pause, who is served ahead of a reply, and how they end."""

import pytest

from cluster.errors import Unavailable
from cluster.foundation.session.operations import Reply
from cluster.ids import Principal
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.reads import fanout as fanning
from cluster.shard.reads.fanout import Fanout
from cluster.shard.reads.viewers import WatchGroupLimits
from cluster.shard.scheduling.read_scheduler import ReadScheduler
from tests.shard.parts import SHARD
from tests.shard.persistence.disk import Disk, name
from tests.shard.reads.authored import COUNTER, Authored

A, ALICE = name("a"), Principal("alice", "acme")
GROUP = ("n1", -SHARD)


def watch(shard, numbers, key="a", **more):
    """Open one watch on each of the streams with these numbers, and return the first deltas."""
    turn = ReadyBuilder()
    for number in numbers:
        shard.fanout.open(shard.live(key), ("n1", number), 1, ALICE, None, 0, turn, **more)
    return [deltas[0] for deltas in turn.deltas.values()]


def change(shard, *commands):
    """Apply an entry without serving its viewers, and return its turn without the replies."""
    shard.fanout.note_changes(shard.commit(commands, turn := ReadyBuilder(), awaited=False))
    return turn


def list_served(turn):
    return [stream[1] for part in (*turn.earlier, turn.deltas) for stream in part]


def defer_round(viewers):
    """Return a shard whose viewers wait for the scheduler, while the reply to the last one is withheld."""
    shard, turn = Authored(COUNTER, "a"), ReadyBuilder()
    watch(shard, range(1, viewers + 1))
    shard.reads.saturated = True
    shard.put("a", 1)
    turn.reply(("n1", viewers), Reply(7))
    shard.fanout.withhold(A, ("n1", viewers), {7}, turn)
    assert not turn.replies
    return shard


@pytest.mark.parametrize(("kind", "slices"), [("plain", [2, 2, 1]), ("large", [1] * 5), ("computed", [1] * 5)])
def test_a_round_without_time_serves_a_fixed_number_of_viewers_per_turn(kind, slices, monkeypatch):
    monkeypatch.setattr(fanning, "VIEWERS_AT_ONCE", 2)
    monkeypatch.setattr(fanning, "ROOM_VIEWERS_MAX", 4)
    shard = Authored(COUNTER, "a") if kind == "computed" else Disk("a")
    watch(shard, range(1, 6))
    change(shard, shard.message("a", "put", number=1) if kind == "computed" else shard.add("a", 1))
    monkeypatch.setattr(fanning, "LARGE_BYTES", shard.live("a").weighed_bytes + (kind != "large"))
    assert (shard.fanout.at_rest, shard.fanout.unserved, shard.fanout.owes) == (False, True, False)

    for left, count in zip(reversed(range(len(slices))), slices, strict=True):
        shard.fanout.flush(turn := ReadyBuilder(), lambda: True)
        assert len(list_served(turn)) == count
        assert {shard.fanout.unfinished, shard.fanout.owes, shard.fanout.unserved, not shard.fanout.at_rest} == {left > 0}


def test_small_rooms_are_served_whole_until_the_time_is_up(monkeypatch):
    monkeypatch.setattr(fanning, "VIEWERS_AT_ONCE", 3)
    shard = Disk("abc")
    for first, key in ((1, "a"), (3, "b"), (5, "c")):
        watch(shard, [first, first + 1], key)
    turn = change(shard, *[shard.add(key, 1) for key in "abc"])

    shard.fanout.flush(turn, lambda: True)
    assert (list_served(turn), shard.fanout.unfinished) == ([1, 2, 3, 4], True)
    shard.fanout.flush(turn, lambda: True)
    assert (list_served(turn), shard.fanout.unfinished) == ([1, 2, 3, 4, 5, 6], False)


def test_a_small_room_is_slow_only_until_the_round_after_a_deferred_one():
    shard = Disk("a")
    watch(shard, [1, 2])
    reads = shard.fanout.reads = ReadScheduler()
    reads.block(A)
    shard.fanout.flush(change(shard, shard.add("a", 1)))
    reads.unblock(A)
    reads.run(turn := ReadyBuilder(), caught_up=True)
    assert (sorted(list_served(turn)), shard.fanout.is_slow(A)) == ([1, 2], True)

    shard.fanout.flush(change(shard, shard.add("a", 1)))
    assert not shard.fanout.is_slow(A)


def test_a_viewer_shares_no_delta_once_its_rights_may_have_changed(monkeypatch):
    shard, turn = Disk("a"), ReadyBuilder()
    watch(shard, [1])
    shard.fanout.open(shard.live("a"), ("n1", 2), 1, Principal("bob", "acme"), None, 0, turn)
    turn = change(shard, shard.add("a", 1))
    monkeypatch.setattr(type(shard.live("a").instance), "rights_revision", 7)
    monkeypatch.setattr(type(shard.live("a").instance), "admits", lambda instance, who: who == ALICE)

    shard.fanout.flush(turn)
    assert [delta.failure and delta.failure.reason for (delta,) in turn.deltas.values()] == [None, "PERMISSION_DENIED"]


@pytest.mark.parametrize(("room_max", "is_large", "served"), [(3, False, [1, 2, 3, 4]), (2, False, [1, 3]), (3, True, [1, 3])])
def test_only_a_small_room_is_served_whole_along_with_a_reply(room_max, is_large, served, monkeypatch):
    monkeypatch.setattr(fanning, "VIEWERS_AT_ONCE", 1)
    monkeypatch.setattr(fanning, "ROOM_VIEWERS_MAX", room_max)
    shard = Disk("ab")
    watch(shard, [1])
    watch(shard, [2, 3, 4], "b")
    turn = change(shard, shard.add("a", 1), shard.add("b", 1))
    monkeypatch.setattr(fanning, "LARGE_BYTES", shard.live("b").weighed_bytes + (not is_large))

    turn.reply(("n1", 3), Reply(7))
    shard.fanout.flush(turn, lambda: True)
    assert (list_served(turn), shard.fanout.unfinished) == (served, len(served) < 4)


@pytest.mark.parametrize("end", ["watch", "leadership"])
def test_a_withheld_reply_is_released_when_its_watch_ends(end):
    shard, turn = defer_round(1), ReadyBuilder()
    fanout = shard.fanout
    fanout.close(("n1", 1), 1) if end == "watch" else fanout.end_all(Unavailable("no longer the leader"), turn)
    shard.reads.run(turn, caught_up=True)
    assert (turn.replies, shard.live("a").watchers, fanout.lags(A)) == ({("n1", 1): [Reply(7)]}, None, False)
    assert (len(fanout), [*fanout.streams, *fanout.documents, *fanout.deferred], fanout.at_rest) == (0, [], True)


def test_a_viewer_that_backs_off_is_skipped_and_served_after_its_delay(monkeypatch):
    shard, retries = Authored(COUNTER, "a"), []
    watch(shard, [1])
    with monkeypatch.context() as patch:
        patch.setattr(shard.reads, "backoff_ms", lambda *_: 40.0)
        patch.setattr(shard.reads, "retry", lambda *call: retries.append(call))
        shard.put("a", 1)
    ((document, task, after_ms),) = retries
    assert (shard.deltas, after_ms, shard.fanout.unserved) == ([], 40.0, False)

    turn = ReadyBuilder()
    assert not task(document, turn)
    shard.fanout.flush(turn)
    assert list_served(turn) == [1]


@pytest.mark.parametrize("relief", ["credit", "departure"])
def test_a_member_of_a_stalled_group_gets_its_delta_with_its_reply(relief):
    shard = Disk("a")
    fanout = shard.fanout = Fanout(shard=SHARD, watch_group_limits=WatchGroupLimits(1, 1, credit_bytes=1))
    (number,) = {delta.crowd for delta in watch(shard, [1, 2])}
    shard.change("aa")
    assert (fanout.owes, fanout.at_rest, fanout.unserved) == (True, False, False)

    (turn := ReadyBuilder()).reply(("n1", 1), Reply(7))
    fanout.serve_answered(turn)
    assert (list_served(turn), fanout.owes) == ([1], True)

    fanout.grant(GROUP, number + 1, 9_999, turn := ReadyBuilder())
    if relief == "credit":
        fanout.grant(GROUP, number, 9_999, turn)
    else:
        for stream in list(fanout.streams):
            fanout.close_stream(stream)
    assert (list_served(turn), fanout.at_rest) == ([GROUP[1]] * (relief == "credit"), True)
