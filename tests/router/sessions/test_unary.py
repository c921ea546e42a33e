"""Tests for the unary calls and Watch, as any gRPC client can use them with only the proto files."""

from __future__ import annotations

import asyncio
import random

import grpc
import pytest

from cluster.foundation.session.operations import Failure, Kind, Operation, Reply
from cluster.router.limits import Limits
from cluster.router.sessions.unary import SWEEP_MS, UnaryCalls
from cluster.v1 import documents_pb2 as wire
from tests.router.echo_backend import EchoBackend
from tests.router.serving import Caller, error_of, eventually, info_of, serving

A = wire.Document(space="text", key="a")
UNAVAILABLE = Failure("UNAVAILABLE", "no leader", True, "no")


def send(payload: bytes = b"{}", key: bytes = b"", channel: str = "echo") -> wire.SendRequest:
    return wire.SendRequest(document=A, channel=channel, payload=payload, idempotency_key=key)


async def create(caller: Caller, key: str = "a") -> wire.CreateResponse:
    request = wire.CreateRequest(document=wire.Document(space="text", key=key))
    response: wire.CreateResponse = await caller.unary("Create", request, wire.CreateResponse)
    return response


async def test_a_document_is_created_sent_to_read_listed_and_deleted(caller: Caller) -> None:
    created = await create(caller)
    assert (created.position.epoch, created.position.index) == (1, 1)
    sent = await caller.unary("Send", send(b'{"n":1}'), wire.SendResponse)
    assert (sent.position.index, sent.payload) == (2, b'{"n":1}')
    read = await caller.unary("Read", wire.ReadRequest(document=A), wire.ReadResponse)
    assert (read.position.index, read.view) == (2, b'{"count":1,"last":{"n":1}}')
    deleted = await caller.unary("Delete", wire.DeleteRequest(document=A), wire.DeleteResponse)
    assert (deleted.position.epoch, deleted.position.index) == (1, 3)
    assert (await create(caller)).position.epoch == 2


@pytest.mark.parametrize("hash", ["", "tea", "../etc/passwd", "A" * 64, "a" * 65, "é" * 64])
async def test_an_invalid_blob_hash_is_rejected_at_the_gateway(caller: Caller, hash: str) -> None:
    await create(caller)
    error = await caller.refusal("ReadBlob", wire.ReadBlobRequest(document=A, hash=hash))
    assert error.code() == grpc.StatusCode.INVALID_ARGUMENT
    assert info_of(error).reason == "INVALID_REQUEST"


async def test_a_file_that_is_too_large_for_one_answer_is_refused(caller: Caller, monkeypatch: pytest.MonkeyPatch) -> None:
    film = b'{"size":5000000,"media_type":"video/mp4"}'
    monkeypatch.setattr(caller.backend, "read", lambda _, operation: Reply(operation.id, 1, 1, film))
    async with asyncio.timeout(5):
        error = await caller.refusal("ReadBlob", wire.ReadBlobRequest(document=A, hash="a" * 64))
    assert info_of(error).reason == "TOO_LARGE"


async def test_a_space_is_listed_page_by_page(caller: Caller) -> None:
    for number in range(5):
        await create(caller, f"k{number}")
    await create(caller, "other")
    request = wire.ListRequest(space="text", key_prefix="k", page_size=2)
    pages = []
    while True:
        response = await caller.unary("List", request, wire.ListResponse)
        pages.append([summary.document.key for summary in response.documents])
        assert all(summary.document.space == "text" for summary in response.documents)
        assert all(summary.position.epoch == 1 for summary in response.documents)
        if not response.next_page_token:
            break
        request.page_token = response.next_page_token
    assert pages == [["k0", "k1"], ["k2", "k3"], ["k4"]]


async def test_a_repeat_under_an_idempotency_key_runs_once(caller: Caller) -> None:
    await create(caller)
    first = await caller.unary("Send", send(b"1", b"key-1"), wire.SendResponse)
    second = await caller.unary("Send", send(b"1", b"key-1"), wire.SendResponse)
    assert first == second
    assert caller.backend.documents["text", "a"].count == 1


async def test_two_sends_without_a_key_are_two_sends(caller: Caller) -> None:
    await create(caller)
    await caller.unary("Send", send(b"1"), wire.SendResponse)
    await caller.unary("Send", send(b"1"), wire.SendResponse)
    assert caller.backend.documents["text", "a"].count == 2


async def test_a_key_with_another_payload_is_refused(caller: Caller) -> None:
    await create(caller)
    await caller.unary("Send", send(b"1", b"key-1"), wire.SendResponse)
    error = await caller.refusal("Send", send(b"2", b"key-1"))
    assert info_of(error).reason == "KEY_REUSED"
    assert info_of(error).metadata["applied"] == "no"


async def test_a_transient_failure_is_hidden_from_the_caller(caller: Caller) -> None:
    await create(caller)
    caller.backend.failures.extend([UNAVAILABLE, UNAVAILABLE])
    await caller.unary("Send", send(b"1"), wire.SendResponse, timeout=30)
    assert caller.backend.documents["text", "a"].count == 1


async def test_an_unknown_outcome_is_resolved_under_the_same_key(caller: Caller) -> None:
    """testing.md 31 and 32: clients that repeat without an identity apply twice; here the gateway gives every write one."""
    await create(caller)
    caller.backend.failures.append(Failure("OUTCOME_UNKNOWN", "lost sight", False, "unknown"))
    await caller.unary("Send", send(b"1"), wire.SendResponse, timeout=30)
    assert caller.backend.documents["text", "a"].count == 1


@pytest.mark.parametrize(
    "failure",
    [
        Failure("UNAVAILABLE", "the leader died", True, "unknown"),
        Failure("NOT_LEADER", "another leads", True, "unknown", details={"leader": "n2"}),
        Failure("OUTCOME_UNKNOWN", "used before", False, "unknown", details={"key": "forgotten"}),
    ],
    ids=["its time is over", "its time is over and the leader is known", "its answer is forgotten"],
)
async def test_a_call_is_not_retried_after_its_idempotency_key_expires(
    failure: Failure, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("cluster.router.sessions.retries.repeatable_ms", lambda key: 0)
    async with serving() as caller:
        await create(caller)
        caller.backend.failures.append(failure)
        error = await caller.refusal("Send", send(b"1"), timeout=30)
    assert info_of(error).reason == failure.reason
    assert info_of(error).metadata["applied"] == "unknown"


async def test_a_persistent_failure_is_reported_before_the_deadline() -> None:
    backend = EchoBackend()
    backend.failures.extend([UNAVAILABLE] * 1000)
    calls = UnaryCalls(backend, Limits(), random.Random(1))
    async with asyncio.timeout(0.5):  # the caller's own deadline
        result = await calls.run(Operation(0, Kind.SEND.value, "text", "a", "alice@acme", session=b"k"), 500)
    assert result == UNAVAILABLE
    assert backend.submitted > 1


async def test_a_retry_hint_beyond_the_deadline_ends_the_call_immediately() -> None:
    """The caller's deadline counts, not the gateway's limit for calls without one."""
    async with serving(limits=Limits(unary_timeout_ms=600_000)) as caller:
        caller.backend.failures.append(Failure("OVERLOADED", "full", True, "no", 60_000))
        error = await caller.refusal("Send", send(b"1"), timeout=30)
    assert error.code() is grpc.StatusCode.RESOURCE_EXHAUSTED
    assert info_of(error).metadata["retry_after_ms"] == "60000"


@pytest.mark.parametrize(("method", "reason"), [("Send", "OUTCOME_UNKNOWN"), ("Read", "UNAVAILABLE")])
async def test_a_backend_timeout_reports_whether_the_call_may_have_been_applied(method: str, reason: str) -> None:
    request = send() if method == "Send" else wire.ReadRequest(document=A)
    async with serving(limits=Limits(unary_timeout_ms=100)) as caller:
        caller.backend.mute = True
        error = await caller.refusal(method, request)
    assert info_of(error).reason == reason
    assert error.code() is grpc.StatusCode.DEADLINE_EXCEEDED
    assert caller.backend.submitted == 1, "the time limit is that of the call, not of each attempt"


@pytest.mark.parametrize("reason", ["refuse", "fail"])
async def test_an_answer_of_the_handler_is_not_retried(reason: str) -> None:
    async with serving() as caller:
        await create(caller)
        before = caller.backend.submitted
        error = await caller.refusal("Send", send(b'{"why":1}', channel=reason))
        assert caller.backend.submitted == before + 1
    info = info_of(error)
    assert info.metadata["retryable"] == "false"
    if reason == "refuse":
        assert (info.reason, info.metadata["name"], info.metadata["arguments"]) == ("HANDLER_REFUSED", "Closed", '[{"why":1}]')
    else:
        assert (info.reason, info.metadata["error_id"]) == ("HANDLER_FAILED", "e1")


NAMES = [
    wire.Document(),
    wire.Document(space="Text", key="a"),
    wire.Document(space="text", key=""),
    wire.Document(space="text", key="a\nb"),
    wire.Document(space="text", key="k" * 513),
    wire.Document(space="t" * 64, key="a"),
]


@pytest.mark.parametrize("document", NAMES, ids=range(len(NAMES)))
async def test_bad_names_are_refused_before_the_backend_sees_them(caller: Caller, document: wire.Document) -> None:
    for method, request in [
        ("Create", wire.CreateRequest(document=document)),
        ("Send", wire.SendRequest(document=document, channel="echo")),
        ("Read", wire.ReadRequest(document=document)),
        ("Delete", wire.DeleteRequest(document=document)),
    ]:
        error = await caller.refusal(method, request)
        assert error.code() is grpc.StatusCode.INVALID_ARGUMENT
        assert info_of(error).reason == "INVALID_NAME"
        assert info_of(error).metadata["applied"] == "no"
    assert caller.backend.submitted == 0


REFUSED = [
    ("Send", wire.SendRequest(document=A, channel="not a name"), "INVALID_NAME"),
    ("Send", wire.SendRequest(document=A, channel="echo", payload=b"x" * 1001), "TOO_LARGE"),
    ("Send", wire.SendRequest(document=A, channel="echo", idempotency_key=b"x" * 65), "TOO_LARGE"),
    ("Create", wire.CreateRequest(document=A, payload=b"x" * 1001), "TOO_LARGE"),
    ("Read", wire.ReadRequest(document=A, consistency=wire.CONSISTENCY_AT_LEAST), "INVALID_REQUEST"),
    ("Read", wire.ReadRequest(document=A, consistency=17), "INVALID_REQUEST"),  # type: ignore[arg-type]
    ("Read", wire.ReadRequest(document=A, at_least=wire.Position(epoch=2**60)), "INVALID_REQUEST"),
    ("List", wire.ListRequest(space="text", page_size=1001), "TOO_LARGE"),
    ("List", wire.ListRequest(space="text", page_token="x" * 2049), "INVALID_REQUEST"),
    ("List", wire.ListRequest(space="text", key_prefix="\x00"), "INVALID_NAME"),
    ("List", wire.ListRequest(), "INVALID_NAME"),
    ("Aggregate", wire.AggregateRequest(space="text"), "INVALID_REQUEST"),
    ("Aggregate", wire.AggregateRequest(space="text", name="no name"), "INVALID_REQUEST"),
    ("Aggregate", wire.AggregateRequest(name="Lengths"), "INVALID_NAME"),
    ("Find", wire.FindRequest(space="text", index="Lengths"), "INVALID_REQUEST"),
    ("Find", wire.FindRequest(space="text", index="Lengths.by.name"), "INVALID_REQUEST"),
    ("Find", wire.FindRequest(index="Lengths.listed"), "INVALID_NAME"),
    ("Feed", wire.FeedRequest(space="text", name="Lengths.listed"), "INVALID_REQUEST"),
]


@pytest.mark.parametrize(("method", "request_", "reason"), REFUSED, ids=range(len(REFUSED)))
async def test_requests_beyond_a_bound_are_refused_with_a_reason(method: str, request_: object, reason: str) -> None:
    async with serving(limits=Limits(payload_bytes_max=1000)) as caller:
        error = await caller.refusal(method, request_)
        assert caller.backend.submitted == 0
    assert error.code() is grpc.StatusCode.INVALID_ARGUMENT
    assert info_of(error).reason == reason


@pytest.mark.parametrize("data", [b"\xff", b"\x0a\x05ab", b"\x0a\x04\x0a\x02\xff\xfe", b"\x0a" * 100])
@pytest.mark.parametrize("method", ["Create", "Send", "Read", "Delete", "List"])
async def test_undecodable_bytes_are_an_invalid_request(caller: Caller, method: str, data: bytes) -> None:
    """Broken tags, cut lengths, and text that is not UTF-8: gRPC itself would call them internal errors."""
    error = await caller.refusal(method, data)
    assert error.code() is grpc.StatusCode.INVALID_ARGUMENT
    assert info_of(error).metadata["applied"] == "no"


async def test_a_message_beyond_the_frame_bound_never_reaches_a_decoder() -> None:
    async with serving(limits=Limits(payload_bytes_max=1000, frame_bytes_max=2000)) as caller:
        error = await caller.refusal("Send", send(b"x" * 3000))
        assert error.code() is grpc.StatusCode.RESOURCE_EXHAUSTED
        assert (info_of(error).reason, info_of(error).metadata["retryable"]) == ("TOO_LARGE", "false")
        await create(caller)


async def test_reads_reach_the_backend_with_their_parameters(caller: Caller) -> None:
    await create(caller)
    seen = caller.backend.seen
    seen.clear()
    position = wire.Position(epoch=1, index=1)
    for request in [
        wire.ReadRequest(document=A),
        wire.ReadRequest(document=A, consistency=wire.CONSISTENCY_ANY),
        wire.ReadRequest(document=A, consistency=wire.CONSISTENCY_AT_LEAST, at_least=position),
        wire.ReadRequest(document=A, consistency=wire.CONSISTENCY_ANY, at_least=position),
    ]:
        await caller.unary("Read", request, wire.ReadResponse)
    assert [(each.kind, each.consistency, each.epoch, each.index) for each in seen] == [
        (Kind.READ, 0, 0, -1),
        (Kind.READ, 2, 0, -1),
        (Kind.READ, 1, 1, 1),
        (Kind.READ, 1, 1, 1),
    ]
    assert {each.principal for each in seen} == {"alice@acme"}


async def test_simultaneous_unary_calls_share_one_submit() -> None:
    backend = EchoBackend()
    calls = UnaryCalls(backend, Limits(), random.Random(1))
    reads = [Operation(0, Kind.READ.value, "text", "a", "alice@acme") for _ in range(50)]
    results = await asyncio.gather(*(calls.run(read, None) for read in reads))
    assert list(backend.batches) == [50]
    assert {failure.reason for failure in results if isinstance(failure, Failure)} == {"UNKNOWN_DOCUMENT"}


async def test_one_timer_expires_all_calls_even_if_they_arrived_separately() -> None:
    class Counted(UnaryCalls):
        sweeps = 0

        def _sweep(self) -> None:
            self.sweeps += 1
            super()._sweep()

    backend, loop = EchoBackend(), asyncio.get_running_loop()
    calls = Counted(backend, Limits(), random.Random(1))

    async def read(remaining_ms: float) -> Reply:
        answered: asyncio.Future[Reply] = loop.create_future()
        assert calls.start(Operation(0, Kind.READ.value, "text", "a", "alice@acme"), remaining_ms, answered.set_result)
        return await answered

    for _ in range(100):
        await read(60_000)
    backend.mute = True
    late = await read(4 * SWEEP_MS)
    assert late.failure is not None
    assert late.failure.details == {"deadline": "exceeded"}
    assert calls.sweeps <= 5, "one for each SWEEP_MS that the late call waited"


async def test_a_late_call_ends_before_its_caller_gives_up(monkeypatch: pytest.MonkeyPatch) -> None:
    backend, loop = EchoBackend(), asyncio.get_running_loop()
    backend.mute = True
    calls = UnaryCalls(backend, Limits(), random.Random(1))
    answered: list[Reply] = []
    began_s = loop.time()
    with monkeypatch.context() as moment:
        moment.setattr(loop, "time", lambda: began_s)
        assert calls.start(Operation(0, Kind.READ.value, "text", "a", "alice@acme"), 2_000, answered.append)
    for before_ms, ended in ((2 * SWEEP_MS, 0), (SWEEP_MS, 1)):
        with monkeypatch.context() as moment:
            moment.setattr(loop, "time", lambda at_s=began_s + (2_000 - before_ms) / 1000: at_s)
            calls._sweep()
        assert len(answered) == ended


async def test_calls_in_flight_are_notified_of_shutdown() -> None:
    backend = EchoBackend()
    backend.mute = True
    calls = UnaryCalls(backend, Limits(), random.Random(1))
    call = asyncio.ensure_future(calls.run(Operation(0, Kind.SEND.value, "text", "a", "alice@acme", session=b"k"), 60_000))
    await eventually(lambda: backend.submitted == 1)
    calls.close()
    result = await call
    assert isinstance(result, Failure)
    assert (result.reason, result.applied) == ("OUTCOME_UNKNOWN", "unknown")


async def test_calls_beyond_their_bound_are_refused() -> None:
    backend = EchoBackend()
    backend.mute = True
    calls = UnaryCalls(backend, Limits(unary_open_max=1), random.Random(1))
    first = asyncio.ensure_future(calls.run(Operation(0, Kind.READ.value, "text", "a", "alice@acme"), 60_000))
    await eventually(lambda: backend.submitted == 1)
    result = await calls.run(Operation(0, Kind.READ.value, "text", "a", "alice@acme"), 60_000)
    assert isinstance(result, Failure)
    assert (result.reason, result.details) == ("OVERLOADED", {"limit": "unary_open_max"})
    first.cancel()


@pytest.mark.parametrize("fast", [False, True])
async def test_calls_are_bounded_in_bytes_until_they_end(fast: bool) -> None:
    backend = EchoBackend()
    backend.mute = True
    calls = UnaryCalls(backend, Limits(unary_bytes_max=100), random.Random(1))

    def large() -> Operation:
        return Operation(0, Kind.SEND.value, "text", "a", "alice@acme", payload=bytes(100), session=b"k")

    first = asyncio.get_running_loop().create_future() if fast else asyncio.ensure_future(calls.run(large(), 60_000))
    assert not fast or calls.start(large(), 60_000, first.set_result)
    await eventually(lambda: backend.submitted == 1)
    assert not calls.start(large(), 60_000, print)
    refused = await calls.run(large(), 60_000)
    assert (refused.reason, refused.applied, refused.details) == ("OVERLOADED", "no", {"limit": "unary_bytes_max"})
    calls._deliver([Reply(1)])
    await first
    assert calls.start(large(), 60_000, print)


async def test_a_write_that_may_have_run_reports_that_if_its_retry_is_over_capacity() -> None:
    backend = EchoBackend()
    backend.mute = True
    calls = UnaryCalls(backend, Limits(unary_open_max=1), random.Random(1))
    other = asyncio.ensure_future(calls.run(Operation(0, Kind.READ.value, "text", "a", "alice@acme"), 60_000))
    await eventually(lambda: backend.submitted == 1)
    lost = Reply(0, failure=Failure("UNAVAILABLE", "the leader was lost", True, "unknown"))
    result = await calls.run(Operation(0, Kind.SEND.value, "text", "a", "alice@acme", session=b"k"), 60_000, lost)
    assert isinstance(result, Failure)
    assert (result.reason, result.applied) == ("OVERLOADED", "unknown")
    other.cancel()


async def test_a_watch_begins_with_the_view_and_continues_with_patches(caller: Caller) -> None:
    await create(caller)
    call = caller.watch(wire.WatchRequest(document=A))
    first = await call.read()
    assert (first.view, first.position.index) == (b'{"count":0,"last":null}', 1)
    await caller.unary("Send", send(b"7"), wire.SendResponse)
    second = await call.read()
    assert (second.base.index, second.position.index) == (1, 2)
    assert b'"value":7' in second.patch
    call.cancel()
    await eventually(lambda: not caller.backend.documents["text", "a"].watchers)


async def test_a_watch_resumes_after_a_position(caller: Caller) -> None:
    await create(caller)
    for number in range(3):
        await caller.unary("Send", send(b"%d" % number), wire.SendResponse)
    call = caller.watch(wire.WatchRequest(document=A, resume_after=wire.Position(epoch=1, index=2)))
    steps = [await call.read(), await call.read()]
    assert [(step.base.index, step.position.index, step.WhichOneof("change")) for step in steps] == [
        (2, 3, "patch"),
        (3, 4, "patch"),
    ]


async def test_a_watch_of_a_missing_document_fails_with_the_document_error(caller: Caller) -> None:
    error = await error_of(caller.watch(wire.WatchRequest(document=A)).read())
    assert error.code() is grpc.StatusCode.NOT_FOUND
    assert info_of(error).reason == "UNKNOWN_DOCUMENT"


@pytest.mark.slow
async def test_a_watcher_that_does_not_read_holds_a_bounded_amount_and_catches_up() -> None:
    backend = EchoBackend()
    async with serving(backend, limits=Limits(watch_credit_bytes=100_000, watch_credit_bytes_max=100_000)) as caller:
        await create(caller)
        call = caller.watch(wire.WatchRequest(document=A))
        await call.read()
        payload = b'"' + b"x" * 200_000 + b'"'
        for _ in range(100):
            await caller.unary("Send", send(payload), wire.SendResponse)
        last = 0
        steps = 0
        while last < 101:
            last = (await asyncio.wait_for(call.read(), 10)).position.index
            steps += 1
        assert steps < 100, "a slow reader is sent fewer, larger steps"


AWAY = Failure("LEADER_OUT_OF_REACH", "cut off", True, "no", 250, {"gateways": "10.0.0.2:7400,10.0.0.3:7400"})


async def test_a_caller_better_served_by_another_gateway_is_redirected_immediately(caller: Caller) -> None:
    await create(caller)
    caller.backend.failures.append(AWAY)
    error = await caller.refusal("Send", send(), timeout=30)
    assert error.code() == grpc.StatusCode.UNAVAILABLE
    info = info_of(error)
    assert info.reason == "LEADER_OUT_OF_REACH"
    assert info.metadata["gateways"] == "10.0.0.2:7400,10.0.0.3:7400"
    assert (info.metadata["retryable"], info.metadata["applied"]) == ("true", "no")


@pytest.mark.parametrize("refusal", [AWAY, Failure("DOCUMENT_NOT_FOUND", "there is none", False, "no")], ids=["away", "final"])
async def test_a_rejection_after_an_attempt_that_may_have_run_does_not_claim_not_applied(
    caller: Caller, refusal: Failure
) -> None:
    await create(caller)
    caller.backend.failures.extend([Failure("UNAVAILABLE", "lost on the way", True, "unknown"), refusal])
    error = await caller.refusal("Send", send(), timeout=30)
    assert info_of(error).metadata["applied"] == "unknown"


async def test_an_operation_that_went_to_the_wrong_node_is_repeated_once_without_a_pause() -> None:
    """The refusal says who leads, and this node has learnt it. Should that be wrong too, pauses begin."""
    misrouted = Failure("NOT_LEADER", "another leads", True, "no", 60_000, {"leader": "n2"})
    async with serving() as caller:
        await create(caller)
        caller.backend.failures.append(misrouted)
        assert (await caller.unary("Send", send(), wire.SendResponse, timeout=30)).position.index == 2
        caller.backend.failures.extend([misrouted, misrouted])
        error = await caller.refusal("Send", send(), timeout=30)
        assert info_of(error).reason == "NOT_LEADER"


async def test_the_timeout_of_a_call_without_a_deadline_starts_at_its_first_attempt() -> None:
    loop = asyncio.get_running_loop()
    calls = UnaryCalls(EchoBackend(), Limits(unary_timeout_ms=60_000), random.Random(1))
    operation = Operation(0, Kind.READ.value, "text", "a", "alice@acme")
    assert await calls.run(operation, None, Reply(1, failure=UNAVAILABLE), loop.time() - 60) == UNAVAILABLE
