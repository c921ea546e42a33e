"""Tests for the JSON encoding of session messages. The protobuf encoding of the same events is the oracle."""

from __future__ import annotations

import json

import pytest

from cluster.foundation.session.operations import Delta, Emitted, Failure, Reply
from cluster.foundation.session.runs import RUN_MIN, Runs
from cluster.router.grpc.events import encode_events, encode_large
from cluster.router.sessions import frames
from cluster.v1 import documents_pb2 as wire
from tests.router.scripted import attempt
from tests.seeds import chance

FAILURE = Failure("OVERLOADED", "wait", True, "no", 5, {"limit": "x"})


def encode(events, runs=Runs.NONE):
    response = wire.SessionResponse()
    encode_events(response, events, runs)
    return response


def test_both_encodings_of_an_event_say_the_same():
    pick = chance().choice
    for _ in range(100):
        failure, reset, arguments = pick([None, None, FAILURE]), pick([False, False, True]), pick([0, 0, 9])
        reply = Reply(7, pick([0, 2]), pick([0, 3]), b"" if failure else pick([b"", b"[1]"]), failure)
        delta = Delta(8, 1, 2, 3, 4, reset, b"[5]", failure, arguments and pick([0, 6]), arguments, code=pick(["", "", "c0"]))
        delta.emitted = pick([None, None, [Emitted("Rolled", b"6", 3, 4)]])

        expected, decoded = encode([reply, delta]), wire.SessionResponse()
        frames.fill(decoded, frames.encode_events([reply, delta]))
        if failure:  # the base of a watch that has ended means nothing
            expected.events[1].delta.ClearField("base")
            expected.events[1].delta.ClearField("base_arguments")
        assert decoded == expected


@pytest.mark.parametrize("size", [0, 127, 128, 1 << 14, 1 << 21])
def test_a_large_event_is_encoded_around_its_own_body(size):
    body = b"x" * size
    emitted = [Emitted("Rolled", b"6", 3, 4)]
    deltas = [Delta(8, 1, 2, 3, 4, reset, body, None, 6, 9, emitted, code="c0") for reset in (False, True)]
    for event in (Reply(7, 2, 3, body), *deltas):
        head, tail = encode_large(event)
        assert tail is body
        assert wire.SessionResponse.FromString(head + tail) == encode([event])


@pytest.mark.parametrize("runs", [Runs.CONSECUTIVE, Runs.COLUMNS])
def test_runs_expand_to_the_replies_that_they_replace(runs):
    random = chance()
    for _ in range(25):
        events, numbers = [], [1, 1, 1]
        for _ in range(20):
            numbers = [number + step + (random.random() < 0.05) for number, step in zip(numbers, (1, 0, 1), strict=True)]
            choices = Reply(*numbers, b"%d" % numbers[0]), Reply(*numbers, failure=FAILURE), Delta(1, 1, 1, 1, 2)
            events += random.choices(choices, (20, 1, 1))

        expanded = wire.SessionResponse()
        for event in encode(events, runs).events:
            run = event.replies
            if not run.payloads:
                expanded.events.append(event)
            assert runs is Runs.COLUMNS or not run.ids
            for at, payload in enumerate(run.payloads):
                identifier, epoch, index = run.first_id + at, run.first_position.epoch, run.first_position.index + at
                if run.ids:
                    identifier, epoch, index = run.ids[at], run.epochs[at], run.indexes[at]
                expanded.events.add(reply={"id": identifier, "position": {"epoch": epoch, "index": index}, "payload": payload})
        assert expanded == encode(events)


@pytest.mark.parametrize(
    ("count", "runs", "events"), [(RUN_MIN - 1, Runs.COLUMNS, 3), (RUN_MIN, Runs.CONSECUTIVE, 1), (RUN_MIN, Runs.NONE, 4)]
)
def test_a_run_is_used_only_if_it_is_supported_and_saves_space(count, runs, events):
    assert len(encode([Reply(n, 1, n) for n in range(count)], runs).events) == events


def test_a_request_round_trips_and_unknown_members_are_ignored():
    operations = [{"id": 1, "read": {"consistency": "at_least", "arguments": {"a": 1}}}, {"id": 2, "delete": {}}]
    known = {"open": {"session": "0aff", "resumes": True}, "operations": operations}
    request, metadata = frames.decode_request(json.dumps({"newer": 1, "metadata": {"a": "b"}} | known).encode())

    assert (request.open.session, metadata) == (b"\x0a\xff", {"a": "b"})
    assert json.loads(frames.encode_message(request)) == known


def test_malformed_frames_are_rejected():
    for text in (b'{"sends":[]}', b'{"operations":[{"read":{"consistency":"soon"}}]}', b"[", b'{"token":1}'):
        assert attempt(frames.decode_request, text) == "INVALID_REQUEST"
    assert attempt(frames.decode_work, b'{"work":{"probe":1}}') == "INVALID_REQUEST"

    longest, too_long = (json.dumps({"operations": [{}] * n}).encode() for n in (1024, 1025))
    assert len(frames.decode_request(longest)[0].operations) == 1024
    assert attempt(frames.decode_request, too_long) == "TOO_LARGE"
