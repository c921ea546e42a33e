"""Tests for which failures a secure gateway replaces, and what else its backend wrapper passes on."""

from __future__ import annotations

import logging
from itertools import product

from msgspec.structs import replace

from cluster.foundation.session.operations import Delta, Failure, Kind, Operation, Reply
from cluster.router.sessions.redaction import ABSENT, NO_TALLY, NOT_ASKED, with_redaction
from cluster.shard.model.entries import NOBODY
from tests.router.scripted import Backend, read_audit_log
from tests.router.secure import identity

ANN, DENIED = "ann@staff", Failure("PERMISSION_DENIED", "denied", False, "no")
REVEALING = ("PERMISSION_DENIED", "UNKNOWN_DOCUMENT", "DOCUMENT_DELETED")
HIDDEN = {
    Kind.SEND: (REVEALING, ABSENT),
    Kind.ADD: ((*REVEALING, "UNKNOWN_CHANNEL", "DOCUMENT_FROZEN"), NO_TALLY),
    Kind.ANSWER: ((*REVEALING, "ASK_CLOSED"), NOT_ASKED),
}


def open_stream():
    backend, delivered = Backend(), []
    return backend, with_redaction(backend, identity()).open(delivered.extend), delivered


def test_a_revealing_failure_is_replaced_unless_the_caller_may_know_the_document():
    backend, stream, delivered = open_stream()
    reasons = (*REVEALING, "UNKNOWN_CHANNEL", "DOCUMENT_FROZEN", "ASK_CLOSED", "TOO_LARGE")
    strangers = [("text", "a", ANN, {}), ("wiki", "a", "owen@staff", {}), ("text", "a", "oscar@staff", {})]
    others = [("text", "a", ANN, {"by": "allow"}), ("text", "", ANN, {}), ("text", "a", "owen@staff", {})]

    for kind, reason, case in product(HIDDEN, reasons, strangers + others):
        *target, details = case
        failure, (hidden, replacement) = Failure(reason, "real", False, "unknown", details=details), HIDDEN[kind]
        stream.submit([Operation(1, kind.value, *target)])
        backend.deliver(Reply(1, 2, 3, b"{}", failure))

        if case in strangers and reason in hidden:
            assert delivered.pop() == Reply(1, failure=replace(replacement, applied="unknown")), (kind, reason, case)
        else:
            assert delivered.pop() == Reply(1, 2, 3, b"{}", failure), (kind, reason, case)


def test_only_denials_are_audited(caplog):
    caplog.set_level(logging.INFO, "cluster.audit")
    backend, stream, _ = open_stream()
    asked = [(Kind.SEND, "a"), (Kind.LIST, ""), (Kind.READ, "b")]
    stream.submit([Operation(number, kind.value, "text", key, ANN) for number, (kind, key) in enumerate(asked)])
    backend.deliver(Reply(0, failure=DENIED), Reply(1, failure=DENIED), Reply(2, failure=ABSENT))

    audited = [(each["who"], each["method"], each["target"]) for each in read_audit_log(caplog)]
    assert audited == [(ANN, "Send", "text/a"), (ANN, "List", "text")]


def test_an_admitted_watcher_learns_why_its_watch_ends_until_the_stream_closes():
    backend, stream, delivered = open_stream()
    stream.submit([Operation(1, Kind.WATCH.value, "text", "a", ANN)])
    events = [Reply(1, 2, 3), Delta(1, 2, 3, 2, 4, failure=DENIED), Reply(1, failure=DENIED)]
    backend.deliver(*map(replace, events))
    assert delivered == events

    stream.close()
    backend.deliver(Reply(2))
    assert delivered == events
    assert backend.streams[0].closed
    assert stream.follow is None


def test_only_callers_with_an_account_continue_their_traces():
    backend, stream, _ = open_stream()
    operations = [Operation(number, Kind.READ.value, "text", "a", who) for number, who in enumerate((ANN, NOBODY, ANN))]
    stream.follow({0: "user", 1: "visitor"})
    stream.submit(operations)
    assert (backend.parents, backend.seen) == ({0: "user"}, operations)

    backend.parents.clear()
    stream.submit(operations)
    assert not backend.parents
