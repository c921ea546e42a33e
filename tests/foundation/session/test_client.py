"""Tests for the client side of the session protocol: what it sends, when, and how it handles responses."""

from __future__ import annotations

import pytest

from cluster.errors import InvalidRequest
from cluster.foundation.session.client_events import Answered, Connected, Disconnected, Received, Settings, StreamLimits
from cluster.foundation.session.identity import check_identity, new_identity
from cluster.foundation.session.operations import Consistency, Failure, Reply
from tests.foundation.session.client_bench import STORAGE_FULL, UNAVAILABLE, Bench, answers, connected, gap, numbers, ok, sent

FORGOTTEN = Failure("OUTCOME_UNKNOWN", "", False, "unknown", 0, {"expected": "0"})


def test_nothing_is_sent_before_the_stream_is_open() -> None:
    bench = Bench()
    assert sent(bench.send(b"1", b"2")) == []
    assert numbers(bench.connect()) == [(1, b"1"), (2, b"2")]


def test_at_most_the_window_is_unacknowledged() -> None:
    bench = connected()
    first = sent(bench.send(b"1", b"2", b"3", b"4", b"5"))
    assert numbers(first) == [(1, b"1"), (2, b"2"), (3, b"3")]
    effects = bench.step(Received([ok(first[0]), ok(first[1])]))
    assert answers(effects) == [(1, ""), (2, "")]
    assert numbers(sent(effects)) == [(4, b"4"), (5, b"5")]


def test_received_responses_are_acknowledged_with_the_next_write() -> None:
    bench = connected()
    first = sent(bench.send(b"1", b"2"))
    assert [operation.acked_through for operation in first] == [0, 0]
    bench.step(Received([ok(first[0]), ok(first[1])]))
    (third,) = sent(bench.send(b"3"))
    assert (third.sequence, third.acked_through) == (3, 2)


def test_documents_are_numbered_independently() -> None:
    bench = connected()
    assert numbers(sent(bench.send(b"1", key="a"))) == [(1, b"1")]
    assert numbers(sent(bench.send(b"2", key="b"))) == [(1, b"2")]
    assert numbers(sent(bench.send(b"3", key="a"))) == [(2, b"3")]


def test_frames_keep_the_bounds_that_the_server_announced() -> None:
    bench = connected(Settings(), StreamLimits(operations_max=10, frame_bytes_max=5000))
    effects = bench.send(*[b"x"] * 25)
    assert [len(frame.operations) for frame in effects.frames] == [10, 10, 5]
    effects = bench.send(*[b"x" * 2000] * 5)
    assert [len(frame.operations) for frame in effects.frames] == [2, 2, 1]


def test_no_more_operations_are_open_than_the_server_allows() -> None:
    bench = connected(Settings(), StreamLimits(open_operations_max=64 + 5))
    first = sent(bench.send(*[b"x"] * 8))
    assert len(first) == 5
    assert len(sent(bench.step(Received([ok(operation) for operation in first[:2]])))) == 2


def test_a_payload_beyond_the_servers_bound_is_refused_here() -> None:
    """A frame that the server cannot take would break the stream for all, again after every reconnect."""
    bench = connected(limits=StreamLimits(payload_bytes_max=10))
    effects = bench.send(b"x" * 11, b"y")
    assert answers(effects) == [(1, "TOO_LARGE")]
    assert numbers(sent(effects)) == [(1, b"y")]


def test_the_queue_is_bounded_and_says_so() -> None:
    bench = Bench(Settings(queued_max=2))
    effects = bench.send(b"1", b"2", b"3")
    assert answers(effects) == [(3, "OVERLOADED")]
    assert bench.client.queued == 2


def test_after_a_reconnect_all_unanswered_operations_are_resent_in_order() -> None:
    bench = connected()
    first = sent(bench.send(b"1", b"2", b"3", b"4"))
    bench.step(Received([ok(first[0])]))
    again = bench.reconnect()
    assert numbers(again) == [(2, b"2"), (3, b"3"), (4, b"4")]
    assert {operation.id for operation in again}.isdisjoint(operation.id for operation in first)


def test_a_pipeline_that_hits_a_full_disk_resumes_in_order_once_space_is_free() -> None:
    bench = connected(Settings(operation_timeout_ms=10_000))
    first = sent(bench.send(b"1", b"2", b"3"))
    full = [Reply(operation.id, failure=STORAGE_FULL) for operation in first[1:]]
    effects = bench.step(Received([ok(first[0]), *full]))
    assert answers(effects) == [(1, "")]
    assert sent(effects) == []
    assert sent(bench.after(999)) == [], "the server said when to come back"
    again = sent(bench.after(1))
    assert numbers(again) == [(2, b"2"), (3, b"3")]
    assert answers(bench.step(Received([ok(operation) for operation in again]))) == [(2, ""), (3, "")]


def test_a_write_that_a_full_disk_blocks_until_its_timeout_gets_that_reason() -> None:
    bench = connected()
    first, second = sent(bench.send(b"1", b"2"))
    bench.step(Received([Reply(first.id, failure=STORAGE_FULL), gap(second, 1)]))
    bench.now_ms += 999
    (answered, behind) = (happened for happened in bench.after(1).happened if isinstance(happened, Answered))
    for told in (answered, behind):
        failure = told.reply.failure
        assert failure is not None
        assert (failure.reason, failure.retryable, failure.applied) == ("STORAGE_FULL", True, "no")


def test_an_overloaded_cluster_is_retried_for_some_seconds_and_then_reported() -> None:
    bench = connected(Settings(overloaded_ms=5_000))
    attempts = sent(bench.send(b"1", b"2"))
    overloaded = Failure("OVERLOADED", "", True, "no", 2_000)
    for _ in range(2):
        assert answers(bench.step(Received([Reply(attempts[0].id, failure=overloaded), gap(attempts[1], 1)]))) == []
        attempts = sent(bench.after(2_000))
        assert numbers(attempts) == [(1, b"1"), (2, b"2")]
    (later,) = sent(bench.send(b"3"))
    refused = [Reply(attempts[0].id, failure=overloaded), gap(attempts[1], 1), gap(later, 1)]
    effects = bench.step(Received(refused))
    assert answers(effects) == [(1, "OVERLOADED"), (2, "OVERLOADED")]
    assert all(each.reply.failure.applied == "no" for each in effects.happened)
    (third,) = sent(bench.after(2_000))
    assert answers(bench.step(Received([gap(third, 1)]))) == []
    (third,) = sent(bench.after(100))
    assert numbers([third]) == [(1, b"3")], "it goes on with the number that is free"
    assert answers(bench.step(Received([ok(third)]))) == [(3, "")]


def test_writes_queued_after_a_rejected_one_time_out_with_the_same_reason() -> None:
    """The first one is accepted later, and the others only met gaps."""
    bench = connected(Settings(overloaded_ms=5_000))
    first, second, third = sent(bench.send(b"1", b"2", b"3"))
    overloaded = Failure("OVERLOADED", "", True, "no", 2_000)
    bench.step(Received([ok(first), Reply(second.id, failure=overloaded), gap(third, 2)]))
    second, third = sent(bench.after(2_000))
    bench.now_ms += 3_000
    effects = bench.step(Received([ok(second), gap(third, 3)]))
    assert answers(effects) == [(2, ""), (3, "OVERLOADED")]


def test_an_overload_error_carries_the_latest_retry_hint() -> None:
    """The session does not send before that time, so an earlier one would be wrong."""
    bench = connected(Settings(overloaded_ms=5_000))
    attempts = sent(bench.send(b"1", b"2"))
    refusals = [Failure("OVERLOADED", "", True, "no", after_ms) for after_ms in (9_000, 2_000)]
    effects = bench.step(Received([Reply(each.id, failure=refusal) for each, refusal in zip(attempts, refusals, strict=True)]))
    assert [each.reply.failure.retry_after_ms for each in effects.happened] == [9_000, 9_000]


@pytest.mark.parametrize("is_read", [True, False])
def test_a_timeout_says_why_the_cluster_was_unavailable(is_read: bool) -> None:
    bench = connected(Settings(operation_timeout_ms=1_000))
    (first,) = sent(bench.read() if is_read else bench.send(b"1"))
    held = Failure("UNAVAILABLE", "this cluster was restored", True, "no", 5_000)
    bench.step(Received([Reply(first.id, failure=held)]))
    (answered,) = bench.after(1_000).happened
    assert answered.reply.failure.message == "the operation timed out: this cluster was restored; nothing was changed"


def test_a_read_that_an_overloaded_cluster_keeps_rejecting_reports_the_overload() -> None:
    bench = connected(Settings(overloaded_ms=1_000))
    (first,) = sent(bench.read())
    overloaded = Failure("OVERLOADED", "", True, "no", 600)
    assert answers(bench.step(Received([Reply(first.id, failure=overloaded)]))) == []
    (again,) = sent(bench.after(600))
    assert answers(bench.step(Received([Reply(again.id, failure=overloaded)]))) == [(1, "OVERLOADED")]


@pytest.mark.parametrize(
    ("settings", "told"),
    [
        (Settings(), [(1, "OVERLOADED")]),
        (Settings(operation_timeout_ms=120_000), []),
        (Settings(operation_timeout_ms=120_000, overloaded_ms=8_000), [(1, "OVERLOADED")]),
    ],
)
def test_a_client_with_a_raised_timeout_also_waits_longer_for_an_overloaded_cluster(
    settings: Settings, told: list[object]
) -> None:
    bench = Bench(settings)
    bench.connect()
    (first,) = sent(bench.send(b"1"))
    assert answers(bench.step(Received([Reply(first.id, failure=Failure("OVERLOADED", "", True, "no", 13_000))]))) == told


def test_a_late_answer_to_an_earlier_attempt_is_ignored() -> None:
    bench = connected()
    (first,) = sent(bench.send(b"1"))
    (again,) = bench.reconnect()
    assert answers(bench.step(Received([ok(first)]))) == []
    assert answers(bench.step(Received([ok(again), ok(again)]))) == [(1, "")]


def test_a_transient_failure_delays_only_its_own_document() -> None:
    bench = connected()
    first, second = sent(bench.send(b"1", b"2"))
    effects = bench.step(Received([Reply(first.id, failure=UNAVAILABLE)]))
    assert sent(effects) == []
    assert sent(bench.send(b"3")) == [], "a later write must not overtake"
    assert numbers(sent(bench.send(b"4", key="b"))) == [(1, b"4")]
    assert sent(bench.step(Received([gap(second, 1)]))) == []
    assert bench.client.wake_at_ms == bench.now_ms + 10
    assert numbers(sent(bench.after(10))) == [(1, b"1"), (2, b"2"), (3, b"3")]


def test_the_servers_hint_lengthens_the_pause() -> None:
    bench = connected()
    (first,) = sent(bench.send(b"1"))
    bench.step(Received([Reply(first.id, failure=Failure("OVERLOADED", "", True, "no", 250))]))
    assert sent(bench.after(249)) == []
    assert len(sent(bench.after(1))) == 1


def test_backoff_doubles_up_to_its_limit() -> None:
    bench = connected(Settings(backoff_min_ms=10, backoff_max_ms=60))
    (operation,) = sent(bench.send(b"1"))
    pauses = []
    for _ in range(6):
        bench.step(Received([Reply(operation.id, failure=UNAVAILABLE)]))
        wake_at_ms = bench.client.wake_at_ms
        assert wake_at_ms is not None
        pauses.append(wake_at_ms - bench.now_ms)
        (operation,) = sent(bench.after(pauses[-1]))
    assert pauses == [10, 20, 40, 60, 60, 60]


def test_a_rejection_that_consumed_no_sequence_number_renumbers_later_writes() -> None:
    bench = connected()
    first, second, third = sent(bench.send(b"bad", b"2", b"3"))
    refused = Reply(first.id, failure=Failure("INVALID_PAYLOAD", "", False, "no"))
    effects = bench.step(Received([refused, gap(second, 1), gap(third, 1)]))
    assert answers(effects) == [(1, "INVALID_PAYLOAD")]
    (probe,) = sent(effects)
    assert numbers([probe]) == [(1, b"2")], "only the first goes until its number is known to be good"
    effects = bench.step(Received([ok(probe)]))
    assert answers(effects) == [(2, "")]
    assert numbers(sent(effects)) == [(2, b"3")]


def test_a_write_that_may_be_in_flight_is_never_renumbered_within_its_session() -> None:
    """The copy could run under the first number after the write ran under the second: twice in all."""
    bench = connected()
    old = bench.client.session
    (bad,) = sent(bench.send(b"bad"))
    bench.step(Received([Reply(bad.id, failure=Failure("INVALID_PAYLOAD", "", False, "no"))]))
    (lost,) = sent(bench.send(b"2"))
    assert lost.sequence == 2
    (again,) = bench.reconnect()
    effects = bench.step(Received([gap(again, 1)]))
    assert answers(effects) == []
    assert effects.frames[0].session not in (b"", old)
    assert numbers(sent(effects)) == [(1, b"2")]


def test_a_write_whose_gap_may_yet_be_filled_is_given_up() -> None:
    bench = connected()
    bench.send(b"absent", b"2")
    first, second = bench.reconnect()
    absent = Reply(first.id, failure=Failure("UNKNOWN_DOCUMENT", "", False, "no"))
    effects = bench.step(Received([absent, gap(second, 1)]))
    assert answers(effects) == [(1, "UNKNOWN_DOCUMENT"), (2, "OUTCOME_UNKNOWN")]
    (third,) = sent(bench.send(b"3"))
    assert third.sequence == 1


def test_a_long_run_of_rejections_is_reported_without_backoff() -> None:
    """A thousand writes to a document that was deleted: each is judged by itself, none waits for a clock."""
    bench = connected(Settings(operation_timeout_ms=10_000))
    outstanding = sent(bench.send(*[b"x"] * 200))
    told = 0
    while outstanding:
        first, *rest = outstanding
        refused = Reply(first.id, failure=Failure("DOCUMENT_DELETED", "", False, "no"))
        replies = [refused] if first.sequence == 1 else [gap(first, 1)]
        effects = bench.step(Received([*replies, *(gap(operation, 1) for operation in rest)]))
        told += len(answers(effects))
        outstanding = sent(effects)
    assert told == 200


def test_a_refusal_by_the_handler_uses_up_its_number() -> None:
    bench = connected()
    first, second = sent(bench.send(b"1", b"2"))
    refused = Reply(first.id, 1, 1, failure=Failure("HANDLER_REFUSED", "", False, "no"))
    assert answers(bench.step(Received([refused, ok(second)]))) == [(1, "HANDLER_REFUSED"), (2, "")]
    assert numbers(sent(bench.send(b"3"))) == [(3, b"3")]


def test_a_number_that_a_late_copy_has_taken_is_not_used_again() -> None:
    bench = connected()
    first, second = sent(bench.send(b"bad", b"2"))
    refused = Reply(first.id, failure=Failure("INVALID_PAYLOAD", "", False, "no"))
    (probe,) = sent(bench.step(Received([refused, gap(second, 1)])))
    reused = Failure("KEY_REUSED", "", False, "no", 0, {"expected": "2"})
    effects = bench.step(Received([Reply(probe.id, failure=reused)]))
    (again,) = sent(effects) or sent(bench.after(100))
    assert numbers([again]) == [(2, b"2")]


def test_numbers_of_rejected_writes_with_lost_copies_are_not_reused() -> None:
    """If the next write filled the gap, those copies could run."""
    bench = connected()
    old = bench.client.session
    lost = Failure("UNAVAILABLE", "", True, "unknown")
    effects = bench.step(Received([Reply(each.id, failure=lost) for each in sent(bench.send(b"1", b"2"))]))
    refused = Failure("BALANCE_EXHAUSTED", "", False, "no")
    bench.step(Received([Reply(each.id, failure=refused) for each in sent(effects) or sent(bench.after(100))]))
    (third,) = sent(bench.send(b"3"))
    (frame,) = bench.step(Received([gap(third, 1)])).frames or bench.after(200).frames
    assert numbers(frame.operations) == [(1, b"3")]
    assert frame.session not in (b"", old)


def test_writes_that_certainly_did_not_run_move_from_a_forgotten_session_to_a_new_one() -> None:
    bench = connected()
    old = bench.client.session
    (first,) = sent(bench.send(b"1"))
    bench.step(Received([ok(first)]))
    (second,) = sent(bench.send(b"2"))
    effects = bench.step(Received([Reply(second.id, failure=FORGOTTEN)]))
    (frame,) = effects.frames
    assert answers(effects) == []
    assert frame.session not in (b"", old)
    assert numbers(frame.operations) == [(1, b"2")]


@pytest.mark.parametrize("others", [0, 2])
def test_a_client_whose_sessions_all_look_too_old_asks_a_gateway_for_the_time(others: int) -> None:
    """The cluster's time went ahead of this client's since they connected. others: writes that wait for the first one."""
    bench = connected()
    (attempt,) = sent(bench.send(b"1"))
    more = [operation for number in range(others) for operation in sent(bench.send(b"%d" % (number + 2)))]
    bench.step(Received([Reply(operation.id, failure=FORGOTTEN) for operation in more]))
    (attempt,) = sent(bench.step(Received([Reply(attempt.id, failure=FORGOTTEN)])))
    (attempt,) = sent(bench.step(Received([Reply(attempt.id, failure=FORGOTTEN)])))
    effects = bench.step(Received([Reply(attempt.id, failure=FORGOTTEN)]))
    assert (effects.disconnect, sent(effects)) == (True, [])
    (attempt,) = bench.reconnect() or sent(bench.after(100))
    assert answers(bench.step(Received([ok(attempt)]))) == [(1, "")]


def test_a_write_that_may_have_run_in_a_forgotten_session_is_reported_and_not_repeated() -> None:
    bench = connected()
    bench.send(b"1")
    (again,) = bench.reconnect()
    (second,) = sent(bench.send(b"2"))
    effects = bench.step(Received([Reply(again.id, failure=FORGOTTEN), Reply(second.id, failure=FORGOTTEN)]))
    assert answers(effects) == [(1, "OUTCOME_UNKNOWN")]
    assert numbers(sent(effects)) == [(1, b"2")]


def test_a_table_that_expects_an_acknowledged_sequence_is_treated_as_a_new_table() -> None:
    """A document that was deleted and whose tombstone expired begins again at 1."""
    bench = connected()
    (first,) = sent(bench.send(b"1"))
    bench.step(Received([ok(first)]))
    (second,) = sent(bench.send(b"2"))
    effects = bench.step(Received([gap(second, 1)]))
    assert effects.frames[0].session
    assert numbers(sent(effects)) == [(1, b"2")]


def test_a_write_that_was_never_sent_is_answered_as_unavailable_when_its_time_is_up() -> None:
    bench = Bench()
    bench.send(b"1")
    effects = bench.after(1000)
    (happened,) = effects.happened
    assert isinstance(happened, Answered)
    assert happened.reply.failure is not None
    assert (happened.reply.failure.reason, happened.reply.failure.applied) == ("UNAVAILABLE", "no")
    assert bench.connect() == []


def test_a_write_that_was_sent_is_answered_as_unknown_and_keeps_its_number() -> None:
    bench = connected(Settings(operation_timeout_ms=1000, reply_timeout_ms=10_000))
    bench.send(b"1")
    bench.step(Disconnected())
    effects = bench.after(1000)
    assert answers(effects) == [(1, "OUTCOME_UNKNOWN")]
    bench.send(b"2")
    again = bench.connect()
    assert numbers(again) == [(1, b"1"), (2, b"2")], "a late copy of the first must find its number taken by itself"
    assert answers(bench.step(Received([ok(operation) for operation in again]))) == [(2, "")]
    assert bench.client.queued == 0


def test_writes_whose_fate_is_unknown_count_against_the_queue_until_it_is_known() -> None:
    """Otherwise a long outage would gather them without bound, each answered and each still to be sent."""
    bench = connected(Settings(queued_max=2, operation_timeout_ms=1000, reply_timeout_ms=10_000))
    bench.send(b"1", b"2")
    bench.step(Disconnected())
    assert answers(bench.after(1000)) == [(1, "OUTCOME_UNKNOWN"), (2, "OUTCOME_UNKNOWN")]
    assert answers(bench.send(b"3")) == [(3, "OVERLOADED")]
    bench.step(Received([ok(operation) for operation in bench.connect()]))
    assert answers(bench.send(b"4")) == []


def test_an_operation_that_stays_unanswered_keeps_no_memory_of_those_after_it() -> None:
    bench = connected(Settings())
    bench.send(b"stuck", key="stuck")
    for _ in range(40):
        bench.step(Received([ok(operation) for operation in sent(bench.send(*[b"x"] * 500))]))
    assert len(bench.client._deadlines) < 10_000


def test_operations_that_time_out_while_disconnected_are_not_kept_for_the_reconnect() -> None:
    """A server goes on asking all through a long outage."""
    bench = Bench(Settings(operation_timeout_ms=1_000, documents_max=4))
    for number in range(100):
        bench.read(key=f"read{number}")
        bench.send(b"1", key=f"written{number}")
        assert len(answers(bench.after(1_000))) == 2
    client = bench.client
    assert not client._reads
    assert max(len(client._busy), len(client._ready)) <= 4
    bench.send(b"2")
    assert numbers(bench.connect()) == [(1, b"2")]


def test_idle_documents_are_forgotten_and_their_numbers_are_never_reused() -> None:
    bench = connected(Settings(documents_max=2))
    for key in ("a", "b"):
        (operation,) = sent(bench.send(b"1", key=key))
        bench.step(Received([ok(operation)]))
    effects = bench.send(b"1", key="c")
    assert effects.frames[0].session == bench.client.session
    effects = bench.send(b"2", key="a")
    assert numbers(sent(effects)) == [(1, b"2")]
    assert bench.made == 2


def test_busy_documents_are_rescanned_only_when_their_number_has_doubled() -> None:
    """A scan for each new document would take quadratic time."""
    bench = Bench(Settings(documents_max=2))
    for n in range(64):
        bench.send(b"1", key=f"d{n}")
    assert bench.made == 1 + 5, "at 2, 4, 8, 16 and 32 documents"


def test_documents_of_two_sessions_never_share_a_frame() -> None:
    bench = Bench(Settings(documents_max=1))
    bench.send(b"1", key="a")
    bench.send(b"2", key="b")
    effects = bench.step(Connected(bench.limits, bench.client.session))
    assert [numbers(frame.operations) for frame in effects.frames] == [[(1, b"1")], [(1, b"2")]]
    assert len({frame.session for frame in effects.frames}) == 2


def test_reads_carry_the_last_position_seen_and_no_number() -> None:
    bench = connected()
    (first,) = sent(bench.read())
    assert (first.sequence, first.index) == (0, -1)
    bench.step(Received([Reply(first.id, 1, 7, b"{}")]))
    (second,) = sent(bench.read(consistency=Consistency.ANY.value))
    assert (second.epoch, second.index, second.consistency) == (1, 7, Consistency.ANY)
    (third,) = sent(bench.read(epoch=2, index=1))
    assert (third.epoch, third.index) == (2, 1)


def test_a_read_without_a_position_continues_in_the_next_epoch_of_its_document() -> None:
    """The session's old position is invalid once the document has been recreated."""
    rewound = Failure("POSITION_REWOUND", "", False, "no", 0, {"current": "2.1"})
    bench = connected()
    (first,) = sent(bench.read())
    bench.step(Received([Reply(first.id, 1, 7, b"{}")]))
    (named,) = sent(bench.read(consistency=Consistency.AT_LEAST.value, epoch=1, index=7))
    assert answers(bench.step(Received([Reply(named.id, failure=rewound)]))) == [(2, "POSITION_REWOUND")]
    (second,) = sent(bench.read(consistency=Consistency.ANY.value))
    effects = bench.step(Received([Reply(second.id, failure=rewound)]))
    assert answers(effects) == []
    (third,) = sent(effects)
    assert (third.epoch, third.index) == (2, 1)
    assert answers(bench.step(Received([Reply(third.id, 2, 1, b"{}")]))) == [(3, "")]


def test_reads_are_retried_after_a_transient_failure_and_after_a_reconnect() -> None:
    bench = connected()
    (first,) = sent(bench.read())
    assert sent(bench.step(Received([Reply(first.id, failure=UNAVAILABLE)]))) == []
    (second,) = sent(bench.after(10))
    (third,) = bench.reconnect()
    assert len({first.id, second.id, third.id}) == 3
    assert answers(bench.step(Received([Reply(third.id, 1, 1, b"{}")]))) == [(1, "")]


def test_a_session_is_renewed_only_before_anything_was_sent_under_it() -> None:
    bench = Bench()
    bench.send(b"1")
    old = bench.client.session
    bench.client.renew_session()
    assert bench.client.session != old
    effects = bench.step(Connected(bench.limits, bench.client.session))
    assert effects.frames[0].session == b"", "the stream was opened under the new session"
    with pytest.raises(AssertionError):
        bench.client.renew_session()


@pytest.mark.parametrize("identity", [b"", bytes(15), bytes(16), new_identity(1, b"0123456789")[:-1] + b"xx"])
def test_a_session_is_a_uuid_of_version_7(identity: bytes) -> None:
    check_identity("it", new_identity(5_000, b"0123456789"), 0)
    with pytest.raises(InvalidRequest):
        check_identity("it", identity, 2**47)
    with pytest.raises(InvalidRequest):
        check_identity("it", new_identity(5_001, b"0123456789"), 0)
