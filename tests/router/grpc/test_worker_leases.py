"""Tests for worker streams at the gateway: dispatching asks, releasing them, and rejecting invalid requests."""

from __future__ import annotations

import asyncio
from typing import Any

import grpc
import pytest

from chaos.live.processes import until
from cluster.foundation.session.operations import Kind, Operation
from cluster.v1 import documents_pb2 as wire
from tests.router.ask_backend import Parts
from tests.router.echo_backend import EchoStream
from tests.router.serving import EOF, Caller, error_of, info_of, serving

PATIENCE_S = 5.0


async def opened(caller: Caller, take: int = 2, *, undoes: bool = False) -> Any:
    call = caller.stream("Work")
    await call.write(wire.WorkRequest(open=wire.WorkOpen(space="chat", take=take, undoes=undoes)))
    assert not (await call.read()).asks
    return call


async def asks(call: Any, count: int) -> list[wire.LeasedAsk]:
    found: list[wire.LeasedAsk] = []
    while len(found) < count:
        found += (await asyncio.wait_for(call.read(), PATIENCE_S)).asks
    return found


def finished(*asks: str) -> wire.WorkRequest:
    request = wire.WorkRequest()
    for ask in asks:
        reference = request.finished.add()
        reference.ask, reference.document.space, reference.document.key = ask, "chat", "talk"
    return request


async def test_a_worker_holds_at_most_its_capacity_across_shards_and_gets_more_as_it_finishes() -> None:
    backend = Parts()
    async with serving(backend) as caller:
        call = await opened(caller)
        backend.add(1, "a", "b", "c")
        first = await asks(call, 2)
        backend.add(2, "d")
        assert [(one.ask, one.document.key, one.request, one.handler, one.deadline_ms, one.attempt) for one in first] == [
            ("a", "talk", b'{"n":1}', "told", 5, 2),
            ("b", "talk", b'{"n":1}', "told", 5, 2),
        ]
        await call.write(finished("a"))
        await call.write(finished("b"))
        assert {one.ask for one in await asks(call, 2)} <= {"c", "d", "a", "b"}
        assert sum(map(len, backend.given.values())) == 2
        call.cancel()


@pytest.mark.parametrize("undoes", [False, True])
async def test_only_a_worker_that_takes_undo_asks_gets_them(undoes: bool) -> None:
    backend = Parts()
    async with serving(backend) as caller:
        call = await opened(caller, take=1, undoes=undoes)
        backend.add(1, "undo:a", "b")
        assert [one.ask for one in await asks(call, 1)] == ["undo:a" if undoes else "b"]
        assert ((1, {"postpone": [["talk", "undo:a", 60_000]]}) in backend.orders) != undoes
        call.cancel()


async def test_only_the_unfinished_asks_that_a_vanished_worker_had_announced_are_reported_as_lost() -> None:
    backend = Parts()
    async with serving(backend) as caller:
        call = await opened(caller, take=3)
        backend.add(1, "running", "waiting", "failed")
        await asks(call, 3)
        await call.write(wire.WorkRequest(starting=finished("running", "failed", "unknown").finished))
        assert (await call.read()).confirmed == ["running", "failed", "unknown"]
        await call.write(wire.WorkRequest(finished=finished("failed").finished, probe=True))
        await call.read()
        call.cancel()

        async def released() -> bool:
            return not backend.given[1]

        await until(released, "the release")
        assert [order["lost"] for _, order in backend.orders if "lost" in order] == [[["talk", "running"]]]


async def test_an_order_with_only_a_postponement_postpones_the_ask() -> None:
    """Leaders of the last release refuse it, and must not refuse more."""
    backend = Parts()
    async with serving(backend) as caller:
        call = await opened(caller, take=1)
        backend.add(1, "a", "b")
        await asks(call, 1)
        later = finished("a")
        later.finished[0].after_ms = 7_000
        await call.write(later)
        (second,) = await asks(call, 1)
        assert second.ask == "b"
        assert (1, {"postpone": [["talk", "a", 7_000]]}) in backend.orders
        assert not [order for _, order in backend.orders if order.get("release")]
        later.finished[0].after_ms = 3_600_001
        await call.write(later)
        with pytest.raises(grpc.RpcError) as refused:
            await asks(call, 1)
        assert refused.value.code() is grpc.StatusCode.INVALID_ARGUMENT


async def test_many_large_asks_come_in_frames_that_every_client_accepts() -> None:
    """Clients accept 4 MiB by default."""
    parts = Parts()
    parts.free[1] = [f"{n}".zfill(100_000) for n in range(48)]
    async with serving(parts) as caller:
        call = await opened(caller, take=48)
        sizes, seen = [], 0
        while seen < 48:
            frame = await asyncio.wait_for(call.read(), PATIENCE_S)
            sizes.append(frame.ByteSize())
            seen += len(frame.asks)
        assert max(sizes) <= 1024 * 1024 + 100


async def test_the_leases_of_a_worker_are_released_when_its_stream_ends() -> None:
    backend = Parts()
    async with serving(backend) as caller:
        call = await opened(caller)
        backend.add(2, "a", "b")
        await asks(call, 2)
        assert backend.given[2] == ["a", "b"]
        await call.done_writing()
        assert await asyncio.wait_for(call.read(), PATIENCE_S) is EOF
        assert (backend.given[2], sorted(backend.free[2])) == ([], ["a", "b"])


async def test_leases_in_flight_to_a_worker_are_also_released() -> None:
    """A worker that stops after an answer has just made room for the next ask."""
    late: asyncio.Future[tuple[EchoStream, int, Operation]] = asyncio.get_running_loop().create_future()
    released = asyncio.Event()

    class Slow(Parts):
        def order(self, stream: EchoStream, part: int, operation: Operation) -> None:
            if b"take" in operation.payload:
                late.set_result((stream, part, operation))
                return
            super().order(stream, part, operation)
            if b"release" in operation.payload:
                released.set()

    backend = Slow()
    async with serving(backend) as caller:
        call = await opened(caller)
        backend.add(2, "a")
        taking = await asyncio.wait_for(late, PATIENCE_S)
        await call.done_writing()
        assert await asyncio.wait_for(call.read(), PATIENCE_S) is EOF
        Parts.order(backend, *taking)
        await asyncio.wait_for(released.wait(), PATIENCE_S)
        assert (backend.given[2], backend.free[2], taking[0].closed) == ([], ["a"], True)


async def test_a_worker_is_redirected_when_the_gateway_stops() -> None:
    async with serving(Parts()) as caller:
        call = await opened(caller)
        stopping = asyncio.ensure_future(caller.gateway.stop(grace_ms=2_000))
        error = await error_of(asyncio.wait_for(call.read(), PATIENCE_S))
        assert error.code() is grpc.StatusCode.UNAVAILABLE
        await stopping


@pytest.mark.parametrize(
    "frame",
    [
        b"\xff\xff\xff",
        wire.WorkRequest(),
        wire.WorkRequest(open=wire.WorkOpen(space="CHAT!")),
        wire.WorkRequest(open=wire.WorkOpen(space="chat", take=1_001)),
        wire.WorkRequest(open=wire.WorkOpen(space="chat", lease_ms=999)),
        wire.WorkRequest(open=wire.WorkOpen(space="chat", lease_ms=3_600_001)),
    ],
)
async def test_an_invalid_worker_open_is_rejected(frame: wire.WorkRequest | bytes) -> None:
    async with serving(Parts()) as caller:
        call = caller.stream("Work")
        await call.write(frame)
        error = await error_of(asyncio.wait_for(call.read(), PATIENCE_S))
        assert error.code() is grpc.StatusCode.INVALID_ARGUMENT


async def test_opening_twice_ends_the_stream() -> None:
    async with serving(Parts()) as caller:
        call = await opened(caller)
        await call.write(wire.WorkRequest(open=wire.WorkOpen(space="chat")))
        error = await error_of(asyncio.wait_for(call.read(), PATIENCE_S))
        assert info_of(error).reason == "INVALID_REQUEST"


async def test_an_answer_is_passed_on_as_one_object_and_one_without_an_ask_is_refused(caller: Caller) -> None:
    request = wire.AnswerRequest(document=wire.Document(space="text", key="a"), ask="x", value=b"[1]")
    await caller.unary("Answer", request, wire.AnswerResponse)
    seen = caller.backend.seen[-1]
    assert (seen.kind, seen.payload, seen.channel) == (Kind.ANSWER, b'{"ask":"x","value":[1]}', "")
    request.ask = ""
    error = await caller.refusal("Answer", request)
    assert error.code() is grpc.StatusCode.INVALID_ARGUMENT
