"""Tests for the tables in which a node follows traced commands. tests/node/telemetry/test_tracing.py covers whole clusters."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from cluster.documents.runtime import Code, Outcome
from cluster.foundation.session.operations import Failure, Kind, Operation, Reply
from cluster.foundation.session.trace_context import CONTEXT_BYTES, TRACE_BYTES
from cluster.raft.effects import Ticket
from cluster.shard.accounting import traces as tracing
from cluster.shard.accounting.traces import FORWARD, Traces
from cluster.shard.model.document import ExecutedBatch
from cluster.shard.model.entries import SEMANTICS, CommandKind, Entry, LogCommand

STREAM, CONTEXT, A = ("n1", 1), bytes(range(CONTEXT_BYTES)), ("shop", "a")


@pytest.fixture
def traces():
    traces = Traces("n1")
    traces.spans = []
    return traces


def make_command(kind=CommandKind.SEND, payload=b"{}"):
    return LogCommand(kind, *A, "add", payload, "ann@acme", b"", 0, 0, b"")


def take_spans(traces):
    spans, traces.spans = traces.spans, []
    return [(span.name, span.error) for span in spans]


def apply(traces, index, now_ms=100, code=Code.OK, context=CONTEXT, *, leads=False, sends=False, was_new=False):
    """Apply an entry whose second command, at position 8 of its document, is traced."""
    commands, live = [make_command()] * 2, SimpleNamespace(id=A, sends=sends, due_ms=None, instance=None)
    ran = ExecutedBatch(1, 7, now_ms, b"", [0, 1], commands, [Outcome(Code.OK, b""), Outcome(code, b"")])
    entry = Entry(SEMANTICS, now_ms, b"", commands, traces=[(1, context)])
    traces.record_applied((1, index), entry, [b""] * 2, [(live, ran)], 0.0, leads=leads, was_new=was_new)
    return take_spans(traces)


def test_only_the_newest_valid_contexts_are_forwarded_and_each_gets_one_span(traces, monkeypatch):
    monkeypatch.setattr(tracing, "KEPT_MAX", 2)
    traces.record_arrival(STREAM, [(1, CONTEXT), (2, CONTEXT), (3, CONTEXT), (4, CONTEXT[1:])])
    assert traces.busy
    leaving = dict(traces.leave(STREAM, "n2", [Operation(number, Kind.SEND, *A, "ann@acme") for number in range(5)]))
    assert (list(leaving), len(set(leaving.values())), traces.busy) == ([2, 3], 2, False)
    assert {len(context) for context in leaving.values()} == {CONTEXT_BYTES}
    assert all(context[:TRACE_BYTES] == CONTEXT[:TRACE_BYTES] for context in leaving.values())

    traces.record_replies(STREAM, [Reply(1), Reply(2), Reply(2), Reply(3, failure=Failure("NOT_LEADER", "", True, "no"))])
    assert take_spans(traces) == [(FORWARD, ""), (FORWARD, "NOT_LEADER")]


def test_each_node_that_stores_a_recent_entry_of_the_term_gets_one_span(traces, monkeypatch):
    monkeypatch.setattr(tracing, "LOGGED_MAX", 2)
    entries = [[make_command()] for _ in range(4)]
    traces.record_arrival(STREAM, [(number, CONTEXT) for number in range(3)])
    encoded = [traces.encode([(STREAM, number)], commands) for number, commands in enumerate(entries)]
    assert (encoded, take_spans(traces)) == ([[(0, CONTEXT)]] * 3 + [None], [("moot.queue", "")] * 3)
    traces.record_proposed(1, Ticket(5, 10, 13), entries, ["n1", "n2"])
    assert traces.encoded == []

    steps = [
        (4, 13, "n1", []),
        (5, 10, "n1", []),
        (5, 11, "n2", ["replicate"]),
        (5, 12, "n1", ["append"] * 2),
        (5, 12, "n1", []),
    ]
    for term, through, node, names in steps:
        traces.record_stored(1, term, through, node)
        assert take_spans(traces) == [(f"moot.{name}", "") for name in names]
    assert len(traces.logged[1]) == 1

    traces.record_stored(1, 6, 13, "n2")
    assert (traces.spans, traces.logged) == ([], {})


def test_a_replayed_entry_gets_no_span(traces):
    traces.since_ms = 100
    assert apply(traces, 1, now_ms=99) == []
    assert apply(traces, 1, code=Code.FAILED) == [("moot.apply", "FAILED")]
    assert (apply(traces, 1), apply(traces, 2, context=b"short"), apply(traces, 3)) == ([], [], [("moot.apply", "")])
    assert (traces.busy, traces.shown) == (False, {})


def test_a_paused_command_gets_a_span_after_later_entries_unless_it_is_replayed(traces):
    entry = Entry(SEMANTICS, 100, b"", [])
    for expected in ([("moot.apply", "")], []):
        was_new = traces.is_new((1, 1), entry)
        apply(traces, 2)
        assert apply(traces, 1, was_new=was_new) == expected
        assert apply(traces, 2) == []


@pytest.mark.parametrize("watched", [[], [A]])
def test_a_leader_traces_the_push_to_viewers_once(traces, watched):
    apply(traces, 1, leads=True)
    for expected in ([("moot.push", "")] * len(watched), []):
        traces.sent_to_viewers(1, watched)
        assert take_spans(traces) == expected


def test_the_result_of_a_message_joins_the_trace_of_the_command_that_sent_it(traces):
    apply(traces, 1, sends=True)
    payloads = [b"malformed", b'{"item":[1,7,1]}', b'{"item":[1,8,1]}', b'{"item":[1,8,1]}']
    commands = [make_command(CommandKind.SENT, payload) for payload in payloads]
    traces.record_arrival(STREAM, [(3, CONTEXT)])
    traced = traces.encode([(STREAM, number) for number in range(4)], commands)
    assert traced == [(3, CONTEXT), (2, traces.causes[*A, 8])]
