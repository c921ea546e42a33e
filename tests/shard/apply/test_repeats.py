"""Tests that the failures that nobody retries are kept, bounded and erased, and that each is repeated at most once."""

from __future__ import annotations

from contextlib import suppress

import msgspec
import pytest

from cluster.documents.runtime import Call, Settings
from cluster.errors import HandlerFailed, InvalidBundle, InvalidRequest, UnknownFailure
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import Principal
from cluster.shard.apply import repeats
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.model.document import waiting_of
from cluster.shard.model.entries import RULES, SEMANTICS
from cluster.shard.model.failed_commands import KEPT_BYTES_MAX, FailedCommands
from cluster.simulate import simulate
from tests.shard.apply.bells import ANN, ROOT, SECOND, SOURCE, bell_class, failed, order, start


@pytest.fixture(scope="module")
def cls(tmp_path_factory):
    return bell_class(tmp_path_factory.mktemp("bell"))


@pytest.fixture
def bell(cls):
    return simulate(cls)


def answer(bell):
    bell.visitor(ANN).start(what="ask")
    with pytest.raises(HandlerFailed):
        bell.visitor(ANN).answer(bell.open_asks(Principal.parse(ANN))[0].id, "yes")


def disconnect(bell):
    bell.visitor(ANN).watch().close()
    bell.advance(60 * SECOND)


FAILURES = {
    "alarm": (lambda bell: start(bell, "alarm"), "alarm", ["a0 tea by system:time"], []),
    "timeout": (lambda bell: start(bell, "ask"), "answer", ["timeout by system:time"], []),
    "answer": (answer, "answer", ["yes by ann"], []),
    "result": (lambda bell: start(bell, "then"), "answer", ["heard False by document:bell/other"], []),
    "disconnect": (disconnect, "disconnect", ["left by ann"], []),
    "link": (lambda bell: start(bell, "link"), "link", ["link other by documents"], []),
    "message": (lambda bell: start(bell, "send"), "message", [], ["tea by document:bell/one"]),
}


@pytest.mark.parametrize(("fail", "kind", "calls", "heard"), FAILURES.values(), ids=FAILURES)
def test_a_failure_survives_a_restart_and_is_repeated_once_as_it_was_called(cls, fail, kind, calls, heard):
    bell = simulate(cls, key="one")
    other = bell.beside(cls, key="other")
    fail(bell)
    bell.restart()
    (first,) = failed(bell).kept
    assert (first.call.kind, bool(failed(other))) == (kind, False)

    with suppress(HandlerFailed):  # a message fails only once it arrives
        order(bell, Kind.REPEAT, first)
    (second,) = failed(bell).kept
    assert second.position > first.position
    with pytest.raises(UnknownFailure):
        order(bell, Kind.REPEAT, first)

    bell.visitor(ANN).mend()
    if heard:
        other.visitor(ANN).mend()
    order(bell, Kind.REPEAT, second)
    assert (bell.state["calls"], other.state["calls"], bool(failed(bell))) == (calls, heard, False)
    assert (bell.replay().equal, bell.replay().chain) == (True, "verified")
    assert [row["sender"] for row in bell.history()["commands"] if row["kind"] == "repeat"] == [ROOT, ROOT]


@pytest.mark.parametrize("what", ["flow", "cancel"])
def test_what_is_retried_anyway_or_was_withdrawn_is_not_kept(cls, bell, what):
    bell.beside(cls, key="other")
    start(bell, what)
    assert not failed(bell)


def test_the_next_firing_of_a_repeating_alarm_replaces_its_failure(bell):
    start(bell, "alarm")
    start(bell, "every")
    bell.advance(3 * SECOND)
    assert [each.call.cause for each in failed(bell).kept] == ["a0", "e"]
    bell.visitor(ANN).mend()
    bell.advance(SECOND)
    assert [each.call.cause for each in failed(bell).kept] == ["a0"]


@pytest.mark.parametrize("kind", [Kind.REPEAT, Kind.DISMISS, Kind.ERASE])
def test_a_repeat_that_is_logged_behind_another_order_does_not_run(bell, kind, monkeypatch):
    start(bell, "alarm")
    bell.visitor(ANN).mend()
    (entry,) = failed(bell).kept
    monkeypatch.setattr(repeats, "repeat_payload", lambda live, order: msgspec.json.encode(entry))  # as a lagging leader does
    payload = {"reason": "on request", "history": True} if kind is Kind.ERASE else {"position": entry.position}
    bell.node.operator(kind, bell.document, ROOT, payload)
    with pytest.raises(UnknownFailure):
        order(bell, Kind.REPEAT, entry)
    assert len(bell.state["calls"]) == (kind is Kind.REPEAT)


def test_the_retry_of_a_repeat_receives_the_first_response(bell):
    start(bell, "alarm")
    bell.visitor(ANN).mend()
    payload = msgspec.json.encode({"position": failed(bell).kept[0].position})
    first, again = (bell.node.exchange(Operation(1, Kind.REPEAT, *bell.document, ROOT, "", payload, bytes(16))) for _ in "12")
    assert (first.failure, again.failure, again.index, len(bell.state["calls"])) == (None, None, first.index, 1)


@pytest.mark.parametrize(("kind", "ends_first"), [(Kind.REPEAT, False), (Kind.DISMISS, False), (Kind.DISMISS, True)])
def test_the_retry_of_an_order_receives_the_first_response_from_a_tombstone(bell, kind, ends_first):
    start(bell, "alarm")
    bell.visitor(ANN).mend()
    payload = msgspec.json.encode({"position": failed(bell).kept[0].position})

    def send(key):
        return bell.node.exchange(Operation(1, kind, *bell.document, ROOT, "", payload, key))

    if ends_first:
        bell.visitor(ANN).end()
    first = send(b"a" * 16)
    if not ends_first:
        bell.visitor(ANN).end()
    again = send(b"a" * 16)
    assert (first.failure, again.failure, again.index) == (None, None, first.index)
    assert send(b"b" * 16).failure.reason == "DOCUMENT_DELETED"


def test_all_alarms_that_a_document_may_have_are_kept():
    call = Call("alarm", "a_handler_with_a_long_name", "system:time@moot", "#1000000.1000", '{"row":"%s"}' % ("x" * 500))
    assert Settings().alarms_max * call.size_bytes <= KEPT_BYTES_MAX


@pytest.mark.parametrize(("version", "kept"), [(8, 100), (9, 102)])
def test_only_log_version_8_limits_the_number_of_failures(cls, monkeypatch, version, kept):
    monkeypatch.setattr(ClusterMetadata, "log_version", version)
    bell = simulate(cls)
    start(bell, "alarm", count=102)
    assert (len(failed(bell).kept), failed(bell).count) == (kept, 102)


def test_failures_beyond_the_limit_are_counted_until_they_are_dismissed(bell):
    start(bell, "alarm", count=4, word="x" * (KEPT_BYTES_MAX // 3))
    record = failed(bell)
    assert ([each.call.cause for each in record.kept], record.dropped.count) == (["a0", "a1"], 2)
    with pytest.raises(InvalidRequest, match="only be dismissed"):
        order(bell, Kind.REPEAT, record.dropped)
    order(bell, Kind.DISMISS, record.dropped)
    order(bell, Kind.DISMISS, record.kept[0])
    assert (failed(bell), bell.state["calls"]) == (FailedCommands(record.kept[1:]), [])
    assert bell.replay().chain == "verified"


@pytest.mark.parametrize("history", [False, True])
def test_an_erasure_removes_the_arguments(bell, history):
    start(bell, "alarm", word="ann's secret", count=2)
    assert b"ann's secret" in bell.node.document(bell.document).record()
    bell.node.operator(Kind.ERASE, bell.document, ROOT, {"reason": "on request", "history": history})
    live = bell.node.document(bell.document)
    assert b"ann's secret" not in live.record()
    assert live.waiting.failed == waiting_of(live.record()).failed == history
    assert not history or live.failed.dropped.count == 2


def test_new_code_must_keep_the_handler_of_a_failure(bell, tmp_path):
    start(bell, "alarm")
    renamed = bell_class(tmp_path, SOURCE.replace("ring", "chime"))
    for _ in ("in memory", "on disk"):
        with pytest.raises(InvalidBundle, match="handler ring was removed"):
            bell.deploy(renamed)
        bell.restart()
    order(bell, Kind.DISMISS, failed(bell).kept[0])
    bell.deploy(renamed)


def test_log_version_7_keeps_nothing_in_the_checkpoint(bell, monkeypatch):
    monkeypatch.setitem(RULES, SEMANTICS, RULES[7])
    start(bell, "alarm")
    assert len(msgspec.msgpack.decode(bell.node.document(bell.document).record())) == 12, "as release 0.7 writes it"


def test_a_failure_is_recorded_at_the_position_of_its_command(bell):
    start(bell, "alarm")
    assert [each.position for each in failed(bell).kept] == [(1, 3)]


def test_a_later_firing_clears_the_failure_of_a_repeating_alarm_even_after_an_operator_repeats_it(bell):
    start(bell, "every")
    with pytest.raises(HandlerFailed):
        order(bell, Kind.REPEAT, failed(bell).kept[0])
    bell.visitor(ANN).mend()
    bell.advance(SECOND)
    assert not failed(bell)
