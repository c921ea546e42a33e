"""Tests for multiplexing many users' sessions over one stream: they share frames but are isolated from each other."""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from types import SimpleNamespace
from typing import Any

import grpc
import pytest

from cluster.router.grpc import shared_stream
from cluster.router.limits import Limits
from cluster.v1 import documents_pb2 as wire
from tests.router.grpc.streams import frame, hear, read, sends, shared
from tests.router.mutations import mutated, no_fault_of_ours
from tests.router.serving import EOF, SESSION, Caller, ending_of, eventually, operation, serving

CREATE = wire.Create()
READ = wire.Read()


def opens(number: int, who: str = "", *operations: wire.Operation) -> wire.UserRequest:
    return sends(number, *operations, session=SESSION, principal=who or f"u{number}@acme")


def leaves(number: int) -> wire.UserRequest:
    return wire.UserRequest(user=number, done=True)


def echo(identifier: int, sequence: int, payload: bytes = b"1") -> wire.Operation:
    return operation(identifier, "a", sequence, send=("echo", payload))


async def arrived(call: Any, count: int) -> None:
    """Read until so many users have been greeted."""
    while count:
        count -= sum(part.response.HasField("opened") for part in await read(call))


async def test_users_keep_their_identities_and_all_responses_share_one_frame(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(shared_stream, "TURN_S", 60)
    async with serving() as caller:
        call = shared(caller)
        await call.write(frame(opens(1, "ann@acme", operation(1, "a", 1, create=CREATE)), opens(2, "bob@acme"), opens(9)))
        opened = [part for part in await read(call) if part.response.HasField("opened")]
        names = [(part.user, part.response.opened.principal) for part in opened]
        assert names == [(1, "ann@acme"), (2, "bob@acme"), (9, "u9@acme")]
        assert len(caller.gateway.clients) == 3
        caller.backend.seen.clear()
        await call.write(frame(sends(2, echo(1, 1, b"7")), sends(9, echo(1, 1, b"8")), sends(1, echo(2, 2, b"9"))))
        parts = await read(call)
        if parts[0].response.events[0].reply.payload == b"{}":
            parts = await read(call)  # the answer to `create` has left first
        assert {part.user: part.response.events[0].reply.payload for part in parts} == {2: b"7", 9: b"8", 1: b"9"}
        assert [each.principal for each in caller.backend.seen] == ["bob@acme", "u9@acme", "ann@acme"]
        call.cancel()
        await eventually(lambda: not caller.gateway.clients and len(caller.backend.streams) == 1)


WRONG = {
    "not opened": (sends(7, echo(1, 1)), 7, "UNAUTHENTICATED"),
    "without `open`": (sends(7, echo(1, 1), principal="eve@acme"), 7, "INVALID_REQUEST"),
    "a name that nobody may have": (opens(7, "document:chat/a@moot"), 7, "UNAUTHENTICATED"),
    "no name": (opens(7, "eve"), 7, "UNAUTHENTICATED"),
    "a number that is in use": (opens(1, "eve@acme", echo(1, 1)), 1, "INVALID_REQUEST"),
    "a number that was used": (opens(2, "eve@acme", echo(1, 1)), 2, "INVALID_REQUEST"),
    "the number 0": (opens(0, "eve@acme", echo(1, 1)), 0, "INVALID_REQUEST"),
    "a wrong session": (sends(7, session=b"short", principal="eve@acme"), 7, "INVALID_REQUEST"),
    "an operation twice": (sends(1, operation(5, "a", watch=wire.Watch()), echo(5, 1)), 1, "INVALID_REQUEST"),
}  # fmt: skip


@pytest.mark.parametrize("wrong", WRONG)
async def test_a_protocol_error_ends_one_user_session_with_a_typed_error(wrong: str) -> None:
    part, number, reason = WRONG[wrong]
    async with serving() as caller:
        call = shared(caller)
        await call.write(frame(opens(1), opens(2), opens(3, "", operation(1, "a", 1, create=CREATE))))
        await hear(call, 1)
        await call.write(frame(leaves(2), part, sends(3, echo(2, 2))))
        heard = await hear(call, 2)
        assert heard[number] == [reason]
        assert heard[3][0].reply.position.index == 2
        await call.write(frame(sends(number, echo(1, 1)), sends(3, echo(3, 3))))
        assert (await hear(call, 1))[3][0].reply.position.index == 3
        assert not any(each.principal == "eve@acme" for each in caller.backend.seen)


async def test_frames_in_flight_when_a_session_ends_have_no_effect(caller: Caller) -> None:
    call = shared(caller)
    await call.write(frame(opens(1, "", operation(1, "a", 1, create=CREATE)), opens(2)))
    await hear(call, 1)
    await call.write(frame(leaves(1), sends(1, echo(2, 2)), sends(2, operation(1, "a", read=READ))))
    heard = await hear(call, 1)
    assert heard.keys() == {2}
    assert heard[2][0].reply.payload == b'{"count":0,"last":null}'


@pytest.mark.parametrize("limit", ["users_max", "calls_max"])
async def test_a_user_over_the_limit_is_rejected_and_served_once_another_leaves(limit: str) -> None:
    async with serving(limits=Limits(**{limit: 3})) as caller:
        call = shared(caller)
        await call.write(frame(*(opens(number) for number in range(1, 5))))
        parts: list[wire.UserResponse] = []
        while len(parts) < 4:
            parts += await read(call)
        assert [part.user for part in parts if part.response.HasField("opened")] == [1, 2, 3]
        (refused,) = (part for part in parts if part.HasField("error"))
        assert (refused.user, refused.error.reason, refused.error.details["limit"]) == (4, "OVERLOADED", limit)
        await call.write(frame(leaves(2), opens(5)))
        (part,) = await read(call)
        assert (part.user, part.response.HasField("opened")) == (5, True)


@asynccontextmanager
async def greedy() -> AsyncIterator[tuple[Caller, Any, asyncio.Event]]:
    """A stream with two users. 1 MB waits for the first one, until the event is set."""
    limits = Limits(response_frame_bytes=20_000, outgoing_bytes_pause=50_000, outgoing_bytes_max=10_000_000)
    async with serving(limits=limits) as caller:
        call = shared(caller)
        view = b'"%b"' % (b"x" * 10_000)
        await call.write(frame(opens(1, "", operation(1, "a", 1, create=CREATE), echo(2, 2, view)), opens(2)))
        await hear(call, 2)
        (stream,) = caller.gateway._documents._shared
        gate, write = asyncio.Event(), stream._write_frame

        async def slow(response: Any) -> None:
            await gate.wait()
            await write(response)

        stream._write_frame = slow
        await call.write(frame(sends(1, *(operation(number, "a", read=READ) for number in range(3, 103)))))
        await eventually(lambda: stream._held_bytes > 1_000_000)
        yield caller, call, gate
        await eventually(lambda: stream._held_bytes == 0)


async def test_a_greedy_user_is_throttled_and_the_others_are_served() -> None:
    """While much waits for the greedy one, others are heard, and have their answers with the next frames."""
    async with greedy() as (caller, call, gate):
        seen = caller.backend.seen
        await call.write(frame(sends(1, echo(200, 3)), sends(1, echo(201, 4)), sends(2, echo(1, 1, b"5"))))
        await eventually(lambda: seen[-1].principal == "u2@acme")
        assert (seen[-2].principal, seen[-2].id) == ("u1@acme", 102), "the greedy one is not heard"
        gate.set()
        order = []
        while len(order) < 103:
            for part in await read(call):
                order += [(part.user, event.reply.id) for event in part.response.events]
        assert order.index((2, 1)) < 5, "it did not wait for the greedy one"
        assert [identifier for user, identifier in order if user == 1] == [*range(3, 103), 200, 201]


async def test_no_throttled_operation_runs_after_a_protocol_error() -> None:
    async with greedy() as (caller, call, gate):
        await call.write(frame(sends(1, session=b"short"), sends(1, echo(200, 3)), sends(2, echo(1, 1, b"5"))))
        await eventually(lambda: caller.backend.seen[-1].principal == "u2@acme")
        gate.set()
        while not any(part.HasField("error") for part in await read(call)):
            pass
        assert caller.backend.documents["text", "a"].count == 2


async def test_only_the_user_who_keeps_sending_despite_a_backlog_is_disconnected() -> None:
    limits = Limits(frame_bytes_max=20_000, payload_bytes_max=15_000, outgoing_bytes_pause=50_000, response_frame_bytes=20_000)
    async with serving(limits=limits) as caller:
        call = shared(caller)
        large = b'"%b"' % (b"x" * 10_000)
        await call.write(frame(opens(1, "", operation(1, "a", 1, create=CREATE), echo(2, 2, large)), opens(2)))
        await hear(call, 2)
        await call.write(frame(sends(1, *(operation(number, "a", read=READ) for number in range(3, 503)))))
        for number in range(3):
            await call.write(frame(sends(1, echo(600 + number, 3 + number, large))))
        await call.write(frame(sends(2, echo(1, 1))))
        ended = answered = False
        while not (ended and answered):
            for part in await read(call):
                if part.user == 2:
                    answered |= bool(part.response.events)
                elif part.HasField("error"):
                    ended = True
                    assert (part.error.reason, part.error.details["limit"]) == ("OVERLOADED", "outgoing_bytes_pause")
        (stream,) = caller.gateway._documents._shared
        await eventually(lambda: stream._held_bytes == 0)


async def test_a_stream_pauses_while_its_total_backlog_is_too_large_and_ends_if_never_read(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    limits = Limits(outgoing_bytes_pause=100_000, outgoing_bytes_max=1_000_000, write_timeout_ms=500)
    async with serving(limits=limits) as caller:
        call = shared(caller)
        large = b'"%b"' % (b"x" * 90_000)
        first = opens(1, "", operation(1, "a", 1, create=CREATE), echo(2, 2, large))
        await call.write(frame(first, *map(opens, range(2, 100))))
        await hear(call, 2)
        (stream,) = caller.gateway._documents._shared
        stuck = SimpleNamespace(write=lambda frame: asyncio.Event().wait(), read=stream._call.read, unsent_bytes=1 << 30)
        monkeypatch.setattr(stream, "_call", stuck)
        before = caller.backend.submitted
        await call.write(frame(*(sends(number, operation(9, "a", read=READ)) for number in range(1, 100))))
        code, info = await ending_of(call)
        assert (code, info.metadata["limit"]) == (grpc.StatusCode.RESOURCE_EXHAUSTED, "write_timeout_ms")
        assert 11 <= caller.backend.submitted - before <= 99
        await eventually(lambda: not caller.gateway.clients)


async def test_a_stream_without_users_ends() -> None:
    async with serving(limits=Limits(open_timeout_ms=50)) as caller:
        for parts in ((), (opens(1), leaves(1))):
            call = shared(caller)
            await call.write(frame(*parts))
            code, info = await ending_of(call)
            assert (code, info.reason) == (grpc.StatusCode.INVALID_ARGUMENT, "INVALID_REQUEST")


async def test_users_are_redirected_individually_and_all_together(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(shared_stream, "MOVING_S", 0.01)
    async with serving() as caller:
        call = shared(caller)
        await call.write(frame(*map(opens, range(1, 101))))
        await arrived(call, 100)
        client: Any = next(each for each in caller.gateway.clients if each.number == 7)
        client.send_on("127.0.0.1:7499")
        (part,) = await read(call)
        assert (part.user, part.response.goaway.reason) == (7, "BALANCING")
        (part,) = await read(call)
        assert (part.user, part.error.reason, part.error.retryable) == (7, "UNAVAILABLE", True)
        assert len(caller.gateway.clients) == 99
        stopping = asyncio.ensure_future(caller.gateway.stop(grace_ms=60_000))
        parts = await read(call)
        assert len({part.user for part in parts if part.response.goaway.reason == "STOPPING"}) == 99
        assert await asyncio.wait_for(call.read(), 10) is EOF
        await asyncio.wait_for(stopping, 10)


OWN = {1: b'"one"', 2: b'"two"', 3: b'"three"'}


async def how_it_went(call: Any, case: bytes) -> str:
    """Send a frame of bytes, and hear all that comes until a further user has an answer."""
    last = 1 << 63
    try:
        await call.write(case)
        await call.write(frame(opens(last, "", operation(77, "a", read=READ))))
        while True:
            for part in await read(call):
                payloads = {event.reply.payload for event in part.response.events}
                assert payloads.isdisjoint({payload for user, payload in OWN.items() if user != part.user})
                if part.user == last and payloads:
                    return "answered"
    except grpc.aio.AioRpcError:
        return "refused"


@pytest.mark.slow
async def test_mutated_frames_are_answered_and_never_reach_another_user(caplog: pytest.LogCaptureFixture) -> None:
    """Whatever a client sends, the gateway lives on, and everybody's answers are their own."""
    randomness = random.Random(13)
    data = frame(
        sends(1, echo(2, 2, OWN[1])), sends(2, echo(1, 1, OWN[2])), opens(3, "", echo(1, 1, OWN[3])), leaves(1)
    ).SerializeToString()
    async with serving() as caller:
        ends = set()
        for _ in range(200):
            call = shared(caller)
            await call.write(frame(opens(1, "", operation(1, "a", 1, create=CREATE)), opens(2)))
            await arrived(call, 2)
            ends.add(await how_it_went(call, mutated(data, randomness)))
            call.cancel()
        assert ends == {"answered", "refused"}
        await eventually(lambda: not caller.gateway.clients and len(caller.backend.streams) == 1)
        no_fault_of_ours(caplog)


async def test_an_undecodable_frame_ends_the_stream_with_a_typed_error(caller: Caller) -> None:
    call = shared(caller)
    await call.write(frame(opens(1)))
    await arrived(call, 1)
    await call.write(b"\xff")
    code, info = await ending_of(call)
    assert (code, info.reason) == (grpc.StatusCode.INVALID_ARGUMENT, "INVALID_REQUEST")


@pytest.mark.slow
async def test_users_behave_as_on_dedicated_streams() -> None:
    """Random users send random operations in random frames. Each gets the same answers in the same order either way."""
    randomness = random.Random(5)
    plan = []
    for user in range(1, 21):
        sequence = 0
        for identifier in range(1, 31):
            if randomness.random() < 0.3:
                plan.append((user, operation(identifier, f"d{user}", read=READ)))
            else:
                sequence += 1
                request = {"create": CREATE} if sequence == 1 else {"send": ("echo", b"%d" % randomness.randrange(99))}
                plan.append((user, operation(identifier, f"d{user}", sequence, **request)))
    keys = {user: iter(sorted(randomness.random() for _ in range(30))) for user in range(1, 21)}
    plan = [step for _, step in sorted(((next(keys[step[0]]), step) for step in plan), key=lambda each: each[0])]
    together: dict[int, list[bytes]] = {user: [] for user in range(1, 21)}
    async with serving(limits=Limits(response_frame_bytes=1_000)) as caller:
        call = shared(caller)
        await call.write(frame(*map(opens, range(1, 21))))
        await arrived(call, 20)
        while plan_part := [plan.pop(0) for _ in range(min(len(plan), randomness.randint(1, 60)))]:
            await call.write(frame(*(sends(user, asked) for user, asked in plan_part)))
            for user, asked in plan_part:
                together[user].append(asked.SerializeToString())
        heard = await hear(call, 600)
    async with serving() as caller:
        for user, requests in together.items():
            alone = caller.stream(metadata=(("moot-principal", f"u{user}@acme"),))
            await alone.write(wire.SessionRequest(open=wire.Open(session=SESSION)))
            assert (await alone.read()).HasField("opened")
            await alone.write(wire.SessionRequest(operations=[wire.Operation.FromString(each) for each in requests]))
            answers: list[Any] = []
            while len(answers) < 30:
                answers += (await alone.read()).events
            assert answers == heard[user]
