"""Tests that a session's fast paths, for a single `send` and for immediate writes, behave like its general paths."""

from __future__ import annotations

import json
from contextlib import suppress
from unittest.mock import Mock

import pytest

from cluster.errors import ClusterError
from cluster.foundation.session.operations import Reply
from cluster.router.auth.identity import Caller
from cluster.router.limits import BURST_BYTES_MAX, NUMBER_MAX, Limits
from cluster.router.sessions import frames
from cluster.router.sessions.session import Dependencies, Session
from cluster.v1 import documents_pb2 as wire
from tests.router.serving import NOW_MS, SESSION

DOCUMENT = {"space": "chat", "key": "lobby"}
SEND = {"id": 7, "document": DOCUMENT, "sequence": 3, "acked_through": 2, "send": {"channel": "say", "payload": {"text": "é"}}}
WATCH_ID, OPEN_ID = 1, 2


def encoded(*operations, **members):
    return json.dumps({"operations": operations, **members}).encode()


def submitted(text, *, fast, open_operations_max=8):
    """The operations that one path submits for a frame, in a session with a watch and a message in flight."""
    backend = Mock()
    limits = Limits(payload_bytes_max=32, open_operations_max=open_operations_max)
    session = Session(backend, limits, Caller("ann@acme", spaces=frozenset({"chat"})), lambda: NOW_MS)
    session.open(wire.SessionRequest(open=wire.Open(session=SESSION)), Dependencies(), Mock(), Mock())
    session.take(frames.decode_request(encoded({"id": WATCH_ID, "document": DOCUMENT, "watch": {}}, SEND | {"id": OPEN_ID}))[0])
    submit = backend.open.return_value.submit
    submit.reset_mock()
    if not fast:
        with suppress(ClusterError):
            session.take(frames.decode_request(text)[0])
    elif (send := frames.decode_send(text)) is not None:
        assert session.take_send(send) == submit.called
    operations = [operation for call in submit.call_args_list for operation in call.args[0]]
    assert all(session.awaits(operation.id) for operation in operations)
    return operations


def test_a_valid_message_takes_the_fast_path():
    assert submitted(encoded(SEND), fast=True) == submitted(encoded(SEND), fast=False) != []


@pytest.mark.parametrize(
    "change",
    [
        *[{"id": each} for each in (0, -1, WATCH_ID, OPEN_ID, NUMBER_MAX + 1, 7.5, True)],
        *[{"sequence": each} for each in (0, 2, NUMBER_MAX + 1, "3")],
        {"acked_through": -1},
        *[{"document": DOCUMENT | each} for each in ({"space": "other"}, {"key": ""}, {"key": "\n"}, {"key": "\ud800"})],
        {"send": {"channel": "-http", "payload": {}}},
        {"send": {"channel": "say", "payload": "x" * 32}},
    ],
    ids=ascii,
)
def test_neither_path_submits_an_invalid_message(change):
    assert submitted(encoded(SEND | change), fast=True) == submitted(encoded(SEND | change), fast=False) == []


def test_the_fast_path_respects_the_limit_of_open_operations():
    assert submitted(encoded(SEND), fast=True, open_operations_max=2) == []


@pytest.mark.parametrize("text", [encoded(SEND, SEND), encoded(SEND, token="t"), encoded(SEND | {"delete": {}}), b"{}"])
def test_a_frame_with_anything_else_takes_the_general_path(text):
    assert frames.decode_send(text) is None


def test_no_event_is_written_through_after_an_overflow_has_dropped_earlier_ones():
    backend, failed, written = Mock(), Mock(), []
    session = Session(backend, Limits(), Caller("ann@acme"), lambda: NOW_MS)
    session.open(wire.SessionRequest(open=wire.Open(session=SESSION)), Dependencies(), Mock(), failed)
    session.write_through, deliver = written.extend, backend.open.call_args.args[0]
    deliver([Reply(1)])
    deliver([Reply(2, payload=bytes(1 << 20))] * (1 + (BURST_BYTES_MAX >> 20)))
    deliver([Reply(3)])
    assert failed.called
    assert written == [Reply(1)]
