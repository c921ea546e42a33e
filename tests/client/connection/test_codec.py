"""Tests for runs, a compact encoding of many messages and their replies, used only if both peers support it."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.client.connection.codec import decode_events, encode_frame
from cluster.documents.runtime import ADOPT_CHANNEL
from cluster.foundation.session.client_events import Frame, Intent, Settings, StreamLimits, Submitted
from cluster.foundation.session.operations import Delta, Failure, Kind, Operation, Reply
from cluster.foundation.session.runs import Runs
from cluster.router.grpc.events import encode_events
from cluster.router.sessions.codec import send_run, session_operation
from cluster.v1 import documents_pb2 as wire
from tests.foundation.session.client_bench import Bench
from tests.seeds import chance

SESSION = b"0123456789abcdef"
FAILURE = Failure("NOT_LEADER", "no", True, "no", 0, {})


def sends(*documents: str) -> list[Operation]:
    """Messages to documents, numbered as a client session numbers them."""
    sequences: dict[str, int] = {}
    made = []
    for place, key in enumerate(documents):
        sequences[key] = sequences.get(key, 0) + 1
        made.append(Operation(place + 7, Kind.SEND.value, "s", key, "", "c", b"%d" % place, b"", sequences[key], 0))
    return made


def received(request: wire.SessionRequest) -> list[Operation]:
    """What a gateway makes of a frame."""
    request = wire.SessionRequest.FromString(request.SerializeToString())
    found = [session_operation(each, str(each.WhichOneof("request")), "a@b", SESSION, 1_000) for each in request.operations]
    return found + [operation for run in request.sends for operation in send_run(run, "a@b", SESSION)]


@pytest.mark.parametrize(
    ("documents", "consecutive", "columns"),
    [("a" * 100, 1, 1), ("ab" * 50, 0, 1), ("aaa", 0, 0), ("a", 0, 0), ("", 0, 0)],
    ids=["one document", "in turns", "few", "one message", "nothing"],
)
def test_messages_form_the_runs_that_the_gateway_supports(documents, consecutive, columns):
    frame = Frame(b"", sends(*documents), [])
    assert [len(encode_frame(frame, runs).sends) for runs in Runs] == [0, consecutive, columns]


def test_a_frame_means_the_same_with_and_without_runs():
    random = chance()
    changes = {"kind": Kind.DELETE.value, "space": "t", "channel": "d", "pin": 3, "id": 900, "acked_through": 1}
    in_runs = 0
    for _ in range(300):
        operations = sends(*random.choices(random.choice(["a", "abé"]), k=random.randrange(30)))
        for operation in operations:
            operation.sequence += 1
        for name in random.sample(sorted(changes), random.randrange(3)):
            start = random.randrange(30)
            for operation in operations[start : start + random.choice([1, 6])]:
                setattr(operation, name, changes[name])

        frame = Frame(b"", operations, [])
        for runs in Runs:
            request = encode_frame(frame, runs)
            assert received(request) == received(encode_frame(frame))
            in_runs += len(request.sends) > 1
    assert in_runs


def test_adoptions_form_no_run():
    """A gateway verifies the token in each."""
    operations = sends(*"abcdef")
    for operation in operations:
        operation.channel = ADOPT_CHANNEL
    assert not encode_frame(Frame(b"", operations, []), Runs.COLUMNS).sends


def test_no_frame_exceeds_the_gateways_limit() -> None:
    """It would end the stream, and then the next one."""
    bench = Bench(Settings(), StreamLimits(frame_bytes_max=5_000))
    bench.connect()
    intents = [Intent(ticket, Kind.SEND.value, "s" * 63, f"{ticket % 9}", "say", b"1") for ticket in range(1, 500)]
    frames = bench.step(Submitted(intents)).frames
    assert max(encode_frame(frame, runs).ByteSize() for frame in frames for runs in Runs) <= 5_000


EVENTS = st.lists(
    st.builds(lambda step, failed: (step, failed), st.sampled_from((1, 1, 1, 1, 2)), st.sampled_from((False,) * 9 + (True,))),
    max_size=40,
)


@given(EVENTS, st.integers(0, 40))
def test_replies_arrive_in_order_whatever_is_between_them(steps: list[tuple[int, bool]], delta_at: int) -> None:
    events: list[Reply | Delta] = []
    number = 0
    for step, failed in steps:
        number += step
        events.append(Reply(number, 0, 0, b"", FAILURE) if failed else Reply(number, 1, number + 5, b"%d" % number))
    events.insert(min(delta_at, len(events)), Delta(3, 1, 1, 1, 2, False, b"[]"))
    for runs in Runs:
        response = wire.SessionResponse()
        encode_events(response, events, runs)
        assert decode_events(wire.SessionResponse.FromString(response.SerializeToString())) == events
        assert runs or not any(event.HasField("replies") for event in response.events)
