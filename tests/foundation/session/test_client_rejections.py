"""Tests for how a client session handles rejected reads, watches, view arguments and presence."""

import pytest

from cluster.errors import InvalidArguments, LeaderOutOfReach
from cluster.foundation.session.client_events import (
    ArgumentsChanged,
    ArgumentsRefused,
    PresenceChanged,
    Received,
    WatchClosed,
    WatchOpened,
)
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Delta, Failure, Kind, Reply
from tests.foundation.session.client_bench import SETTINGS, UNAVAILABLE, answers, connected, gap, numbers, sent

INVALID = failure_of(InvalidArguments("no such view"))
TOO_LARGE = Failure("TOO_LARGE", "", False, "no")
CROWDED = Failure("OVERLOADED", "", True, "no", 50, {"limit": "open_operations_max"})
ELSEWHERE = failure_of(LeaderOutOfReach("try another gateway"))


@pytest.fixture
def bench():
    """A session whose watch 1 shows the view for its first arguments."""
    made = connected()
    (watch,) = sent(made.step(WatchOpened(1, "text", "a", arguments=b"first")))
    made.step(Received([Delta(watch.id, 0, 0, 1, 1, True, b"{}")]))
    return made


def reject(bench, operation, failure):
    """Return the versions that the application hears were refused, and the kinds of operations that follow."""
    effects = [bench.step(Received([Reply(operation.id, failure=failure)])), bench.after(SETTINGS.backoff_max_ms)]
    refused = [each.version for step in effects for each in step.happened if isinstance(each, ArgumentsRefused)]
    return refused, [each.kind for step in effects for each in sent(step)]


@pytest.mark.parametrize(
    ("change", "failure", "outcome", "kept"),
    [
        (ArgumentsChanged(1, b"second", 1), INVALID, ([1], []), (b"first", "")),
        (ArgumentsChanged(1, b"second", 1), UNAVAILABLE, ([], [Kind.UNWATCH, Kind.WATCH]), (b"second", "")),
        (ArgumentsChanged(1, b"second", 1), TOO_LARGE, ([], [Kind.UNWATCH, Kind.WATCH]), (b"second", "")),
        (PresenceChanged(1, b"here"), TOO_LARGE, ([0], []), (b"first", "")),
        (PresenceChanged(1, b"here"), UNAVAILABLE, ([], []), (b"first", "here")),
        (PresenceChanged(1, b"here"), CROWDED, ([], [Kind.PRESENT]), (b"first", "here")),
    ],
)
def test_a_refused_change_is_dropped_and_one_that_failed_otherwise_is_kept(bench, change, failure, outcome, kept):
    (asked,) = sent(bench.step(change))
    assert reject(bench, asked, failure) == outcome
    (watch,) = bench.reconnect()
    assert (watch.arguments, watch.presence) == kept


def test_a_watch_falls_back_past_all_rejected_arguments(bench):
    (second,) = sent(bench.step(ArgumentsChanged(1, b"second", 1)))
    (third,) = sent(bench.step(ArgumentsChanged(1, b"third", 2)))
    assert reject(bench, second, INVALID) == ([], [])
    assert reject(bench, third, INVALID) == ([2], [])
    assert [each.arguments for each in bench.reconnect()] == [b"first"]


def test_the_rejection_of_an_older_presence_leaves_the_newer_one(bench):
    (older,) = sent(bench.step(PresenceChanged(1, b"here")))
    bench.step(PresenceChanged(1, b"there"))
    assert reject(bench, older, TOO_LARGE) == ([], [])
    assert [each.presence for each in bench.reconnect()] == ["there"]


def test_a_read_or_watch_that_cannot_reach_its_leader_points_to_other_gateways():
    bench = connected()
    (read,) = sent(bench.read())
    (watch,) = sent(bench.step(WatchOpened(1, "text", "a")))
    for event in (Reply(read.id, failure=ELSEWHERE), Delta(watch.id, 0, 0, 0, 0, failure=ELSEWHERE)):
        assert bench.step(Received([event])).elsewhere == ELSEWHERE


def test_a_watch_that_is_closed_during_its_backoff_is_not_opened_again():
    bench = connected()
    (watch,) = sent(bench.step(WatchOpened(1, "text", "a")))
    bench.step(Received([Delta(watch.id, 0, 0, 0, 0, failure=UNAVAILABLE)]))
    bench.step(WatchClosed(1))
    assert sent(bench.after(SETTINGS.backoff_max_ms)) == []


def test_arguments_whose_view_has_arrived_need_no_new_subscription():
    bench = connected()
    (watch,) = sent(bench.step(WatchOpened(1, "text", "a")))
    bench.step(Received([Delta(watch.id, 0, 0, 1, 1, True, b"{}")]))
    (asked,) = sent(bench.step(ArgumentsChanged(1, b"second", 1)))
    bench.step(Received([Delta(watch.id, 1, 1, 1, 1, True, b"{}", arguments=1)]))
    assert reject(bench, asked, UNAVAILABLE) == ([], [])


@pytest.mark.parametrize(("index", "waits"), [(-1, True), (0, False)])
def test_only_a_watch_without_a_position_waits_for_its_document(index, waits):
    bench = connected()
    (watch,) = sent(bench.step(WatchOpened(1, "text", "a", index=index, wait=True)))
    bench.step(Received([Delta(watch.id, 0, 0, 0, 0, failure=Failure("UNKNOWN_DOCUMENT", "", False, "no"))]))
    assert [each.kind for each in sent(bench.after(10_000))] == [Kind.WATCH] * waits


def test_a_sequence_whose_reply_was_evicted_is_never_used_again():
    bench = connected()
    first, second = sent(bench.send(b"1", b"2"))
    evicted = Failure("OUTCOME_UNKNOWN", "", False, "unknown", 0, {"expected": "2"})
    assert answers(bench.step(Received([Reply(first.id, failure=evicted)]))) == [(1, "OUTCOME_UNKNOWN")]

    resent = sent(bench.step(Received([gap(second, 1)]))) + sent(bench.after(SETTINGS.backoff_max_ms))
    assert numbers([each for each in resent if each.kind == Kind.SEND]) == [(2, b"2")]
