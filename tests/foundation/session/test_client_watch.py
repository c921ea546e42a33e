"""Tests for the client side of watches: resumption, gaps, resets and flow-control credit."""

from __future__ import annotations

import pytest

from cluster.foundation.session.client_events import (
    ArgumentsChanged,
    ArgumentsRefused,
    Changed,
    Consumed,
    Disconnected,
    Effects,
    PresenceChanged,
    Received,
    StreamLimits,
    WatchClosed,
    WatchEnded,
    WatchOpened,
)
from cluster.foundation.session.operations import DELTA_OVERHEAD_BYTES, Delta, Failure, Kind, Operation, Reply
from tests.foundation.session.client_bench import Bench, connected, sent


def delta(operation: Operation, base: int, index: int, body: bytes = b"[]", epoch: int = 1) -> Delta:
    return Delta(operation.id, epoch, base, epoch, index, False, body)


def view(operation: Operation, index: int, body: bytes = b"{}", epoch: int = 1) -> Delta:
    return Delta(operation.id, 0, 0, epoch, index, True, body)


def shown(effects: Effects) -> list[int]:
    return [happened.delta.index for happened in effects.happened if isinstance(happened, Changed)]


def watching(limits: StreamLimits | None = None) -> tuple[Bench, Operation]:
    """A bench, and its watch at the first view, at position 1.5."""
    bench = connected(limits=limits)
    (operation,) = sent(bench.step(WatchOpened(1, "text", "a")))
    assert (operation.kind, operation.index, operation.credit) == (Kind.WATCH, -1, 1000)
    assert shown(bench.step(Received([view(operation, 5)]))) == [5]
    return bench, operation


def test_a_watch_resumes_after_its_position_with_the_credit_that_is_left() -> None:
    bench, operation = watching()
    bench.step(Received([delta(operation, 5, 6, b"x" * 68)]))
    (again,) = bench.reconnect()
    assert (again.kind, again.epoch, again.index) == (Kind.WATCH, 1, 6)
    assert again.id == operation.id, "at the same gateway it takes the watch over that was open there"
    assert again.credit == 1000 - (2 + DELTA_OVERHEAD_BYTES) - (68 + DELTA_OVERHEAD_BYTES)


def test_deltas_of_a_stream_that_is_gone_are_not_shown() -> None:
    bench, operation = watching()
    bench.step(Disconnected())
    assert shown(bench.step(Received([delta(operation, 5, 6)]))) == []


def test_a_watch_that_the_server_ended_is_opened_as_another_one() -> None:
    bench, operation = watching()
    bench.step(Received([Delta(operation.id, 1, 5, 1, 5, failure=Failure("UNAVAILABLE", "", True, "no"))]))
    (again,) = bench.reconnect()
    assert again.id != operation.id


def test_a_gap_is_answered_by_starting_again_with_a_whole_view() -> None:
    bench, operation = watching()
    effects = bench.step(Received([delta(operation, 6, 7)]))
    assert shown(effects) == []
    assert [(each.kind, each.id) for each in sent(effects)] == [(Kind.UNWATCH, operation.id)]
    (again,) = sent(bench.after(10))
    assert (again.kind, again.index) == (Kind.WATCH, -1)


def test_positions_shown_never_go_back() -> None:
    """Invariant 3: positions only rise, per session, across nodes. A lagging replica's view is not shown."""
    bench, operation = watching()
    assert shown(bench.step(Received([delta(operation, 4, 5), delta(operation, 5, 6)]))) == [6]
    effects = bench.step(Received([view(operation, 3)]))
    assert shown(effects) == []
    (again,) = sent(bench.after(10))
    assert (again.kind, again.index) == (Kind.WATCH, 6)


def test_a_full_view_that_was_requested_again_is_also_not_shown_if_it_is_older() -> None:
    """The leader cut the history, the client starts over, and a replica that lags answers: the viewer was further already."""
    bench, operation = watching()
    trimmed = Delta(operation.id, 0, 0, 0, 0, failure=Failure("HISTORY_TRIMMED", "", False, "no"))
    bench.step(Received([view(operation, 2, epoch=2), trimmed]))
    (again,) = sent(bench.after(10))
    assert (again.kind, again.index) == (Kind.WATCH, -1)
    assert shown(bench.step(Received([view(again, 9, epoch=1)]))) == []
    (once_more,) = sent(bench.after(50))
    assert shown(bench.step(Received([view(once_more, 2, epoch=2)]))) == [2]


def test_a_live_query_continues_after_cluster_time_was_set_back() -> None:
    bench = connected()
    (operation,) = sent(bench.step(WatchOpened(1, "text", "", query="Texts.titles")))
    bench.step(Received([view(operation, 0, epoch=7_200_000)]))
    (resumed,) = bench.reconnect()
    assert shown(bench.step(Received([view(resumed, 0, epoch=10)]))) == [], "it may be left over from an earlier subscription"
    (fresh,) = sent(bench.after(50))
    assert fresh.id != resumed.id
    assert shown(bench.step(Received([view(fresh, 0, epoch=60)]))) == [0]


def test_a_later_epoch_replaces_what_was_seen() -> None:
    bench, operation = watching()
    assert shown(bench.step(Received([view(operation, 1, epoch=2), delta(operation, 1, 2, epoch=2)]))) == [1, 2]


def test_credit_is_returned_in_halves_as_the_application_consumes() -> None:
    bench, operation = watching()
    bench.step(Received([delta(operation, 5, 6, b"x" * 568)]))
    assert bench.step(Consumed(1, 34)).frames == []
    (frame,) = bench.step(Consumed(1, 600)).frames
    assert frame.grants == [(operation.id, 634)]


def test_credit_is_never_given_for_what_was_not_sent() -> None:
    bench, _ = watching()
    assert bench.step(Consumed(1, 10**9)).frames == []


@pytest.mark.parametrize(("reason", "index"), [("UNAVAILABLE", 5), ("POSITION_REWOUND", -1), ("HISTORY_TRIMMED", -1)])
def test_a_watch_that_ends_for_a_transient_reason_is_reopened(reason: str, index: int) -> None:
    bench, operation = watching()
    failure = Failure(reason, "", reason == "UNAVAILABLE", "no")
    effects = bench.step(Received([Delta(operation.id, 0, 0, 0, 0, failure=failure)]))
    assert effects.happened == []
    (again,) = sent(bench.after(10))
    assert (again.kind, again.index) == (Kind.WATCH, index)


@pytest.mark.parametrize("in_reply", [True, False])
def test_a_watch_that_is_refused_ends(in_reply: bool) -> None:
    bench, operation = watching()
    failure = Failure("PERMISSION_DENIED", "", False, "no")
    event = Reply(operation.id, failure=failure) if in_reply else Delta(operation.id, 0, 0, 0, 0, failure=failure)
    assert bench.step(Received([event])).happened == [WatchEnded(1, failure)]
    assert bench.reconnect() == []


def test_arguments_are_refused_only_if_a_subscription_that_began_with_them_is() -> None:
    """The newest may not have reached the gateway when it ends the watch for the ones before."""
    bench, operation = watching()
    failure = Failure("INVALID_ARGUMENTS", "", False, "no")
    bench.step(ArgumentsChanged(1, b"wrong", 1))
    bench.step(ArgumentsChanged(1, b"right", 2))
    assert bench.step(Received([Delta(operation.id, 0, 0, 0, 0, failure=failure)])).happened == []
    (again,) = sent(bench.after(10))
    assert again.arguments == b"right"
    assert bench.step(Received([Reply(again.id, failure=failure)])).happened == [ArgumentsRefused(1, 2, failure)]


def test_arguments_and_presence_beyond_the_servers_bound_are_refused_here() -> None:
    """A frame that the server cannot take would break the stream for all, again after every reconnect."""
    bench, _ = watching(limits=StreamLimits(payload_bytes_max=10))
    large = b"x" * 11
    effects = [
        bench.step(event)
        for event in (WatchOpened(2, "text", "a", arguments=large), ArgumentsChanged(1, large, 1), PresenceChanged(1, large))
    ]
    assert [[operation.kind for operation in sent(each)] for each in effects] == [[], [], [Kind.PRESENT]]
    assert sent(effects[2])[0].payload == b"", "others do not go on to see the last presence"
    (ended,), (asked,), (presented,) = [each.happened for each in effects]
    assert isinstance(ended, WatchEnded)
    assert isinstance(asked, ArgumentsRefused)
    assert isinstance(presented, ArgumentsRefused)
    assert {each.failure.reason for each in (ended, asked, presented)} == {"TOO_LARGE"}
    assert (asked.version, presented.version) == (1, 0)
    (again,) = bench.reconnect()
    assert (again.payload, again.channel) == (b"", "")


def test_a_watch_that_is_not_wanted_any_more_is_ended_and_shows_nothing() -> None:
    bench, operation = watching()
    effects = bench.step(WatchClosed(1))
    assert [(each.kind, each.id) for each in sent(effects)] == [(Kind.UNWATCH, operation.id)]
    assert shown(bench.step(Received([delta(operation, 5, 6), Reply(operation.id)]))) == []


def test_a_watch_continues_without_a_presence_value_that_its_new_gateway_finds_too_large() -> None:
    bench, _ = watching()
    bench.step(PresenceChanged(1, b'{"at":3}'))
    (reopened,) = bench.reconnect()
    too_large = Failure("TOO_LARGE", "", False, "no", 0, {"limit": "presence_bytes_max"})
    assert bench.step(Received([Reply(reopened.id, failure=too_large)])).happened == [ArgumentsRefused(1, 0, too_large)]
    (again,) = sent(bench.after(1_000))
    assert (again.kind, again.presence) == (Kind.WATCH, "")


def test_presence_survives_the_rejection_of_a_watch_that_had_already_ended() -> None:
    bench, operation = watching()
    (present,) = sent(bench.step(PresenceChanged(1, b'{"at":3}')))
    assert (present.kind, present.credit) == (Kind.PRESENT, operation.id)
    away = Failure("UNAVAILABLE", "", True, "no")
    unknown = Failure("INVALID_REQUEST", "no such watch is open", False, "no")
    ended = Delta(operation.id, 1, 5, 1, 5, False, b"[]", away)
    bench.step(Received([ended, Reply(present.id, failure=unknown)]))
    (again,) = sent(bench.after(1_000))
    assert (again.kind, again.channel) == (Kind.WATCH, '{"at":3}')
