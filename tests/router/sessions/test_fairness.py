"""Tests for a gateway's per-principal limits."""

from __future__ import annotations

import asyncio
import weakref
from typing import Any
from unittest.mock import Mock

import pytest

from cluster.errors import Overloaded
from cluster.foundation.session.operations import Kind
from cluster.router.limits import Limits
from cluster.router.sessions.fairness import KNOWN_MIN, FairBackend
from cluster.v1 import documents_pb2 as wire
from tests.router.serving import ask, error_of, eventually, info_of, operation, serving
from tests.router.sessions.askers import Asker, Clock

WAY_MORE = 1 << 30


class Silent:
    """A backend that takes everything, and answers nothing."""

    def open(self, deliver: Any, principal: str = "") -> Any:
        return Mock()


def fair_backend(clock: Clock, operations: int = 100, size: int = WAY_MORE, streams: int = 10) -> FairBackend:
    limits = Limits(principal_streams_max=streams, principal_operations_per_second=operations, principal_bytes_per_second=size)
    return FairBackend(Silent(), limits, clock)  # type: ignore[arg-type]


def test_a_flood_is_rejected_with_a_retry_delay() -> None:
    clock = Clock()
    fair = fair_backend(clock)
    flood, other = Asker(fair, "flood@acme"), Asker(fair, "ann@acme")
    assert not flood.send(150), "a batch is taken whole"
    refused = flood.send(5)
    assert [reply.id for reply in refused] == [1, 2, 3, 4, 5]
    failure = refused[0].failure
    assert failure is not None
    assert failure.details == {"bound": "principal_operations_per_second", "limit": "100"}
    assert 500 <= failure.retry_after_ms <= 501, "what was refused costs nothing"
    assert not other.send(100), "the others have their own"
    clock.now += failure.retry_after_ms / 1000
    assert not flood.send(1)


def test_over_time_a_principal_gets_its_rate_over_all_its_streams() -> None:
    clock = Clock()
    fair = fair_backend(clock)
    askers = [Asker(fair, "flood@acme") for _ in range(3)]
    taken = 0
    for _ in range(1_000):
        clock.now += 0.01
        taken += sum(7 - len(asker.send(7)) for asker in askers)
    assert 1_000 <= taken <= 1_000 + 100 + 2 * 7, "ten seconds, and what it may send ahead"


def test_large_payloads_are_bounded_by_their_bytes() -> None:
    fair = fair_backend(Clock(), operations=WAY_MORE, size=10_000)
    flood = Asker(fair, "flood@acme")
    assert not flood.send(3, payload=b'"' + b"x" * 5_000 + b'"')
    (refused,) = flood.send(1)
    assert refused.failure is not None
    assert refused.failure.details["bound"] == "principal_bytes_per_second"


def test_calls_on_a_shared_stream_are_charged_to_their_own_principal() -> None:
    fair = fair_backend(Clock(), operations=10)
    flood, other = Asker(fair, "flood@acme", ""), Asker(fair, "ann@acme", "")
    assert len(flood.send(50)) == 50 - 11, "single operations are taken until one is over the second"
    assert not other.send(1)


def test_an_unwatch_is_never_rejected() -> None:
    fair = fair_backend(Clock(), operations=1)
    flood = Asker(fair, "flood@acme")
    flood.send(100)
    assert flood.send(1, Kind.CREATE)
    assert not flood.send(1, Kind.WATCH)
    assert not flood.send(1, Kind.UNWATCH)


@pytest.mark.slow
def test_idle_principals_are_evicted_and_flooding_ones_are_not() -> None:
    clock = Clock()
    fair = fair_backend(clock, operations=10)
    flood = Asker(fair, "flood@acme")
    flood.send(1_000)
    flood.stream.close()
    for number in range(KNOWN_MIN):
        Asker(fair, f"u{number}@acme", "").send(1)
    clock.now += 0.5
    for number in range(KNOWN_MIN):
        Asker(fair, f"v{number}@acme", "").send(1)
    assert len(fair._uses) <= KNOWN_MIN + 1
    assert Asker(fair, "flood@acme").send(1)


async def test_sessions_and_watches_share_a_limit_and_release_their_slots() -> None:
    async with serving(limits=Limits(principal_streams_max=2)) as caller:
        await caller.unary("Create", wire.CreateRequest(document=wire.Document(space="text", key="a")), wire.CreateResponse)
        session = await caller.session()
        watch = caller.watch(wire.WatchRequest(document=wire.Document(space="text", key="a")))
        await asyncio.wait_for(watch.read(), 10)
        error = await error_of(caller.watch(wire.WatchRequest(document=wire.Document(space="text", key="a"))).read())
        info = info_of(error)
        assert (info.reason, info.metadata["bound"]) == ("OVERLOADED", "principal_streams_max")
        watch.cancel()
        await eventually(lambda: len(caller.backend.streams) == 2)
        again = caller.watch(wire.WatchRequest(document=wire.Document(space="text", key="a")))
        assert (await asyncio.wait_for(again.read(), 10)).HasField("view")
        await session.done_writing()


async def test_a_session_continues_after_a_rejection() -> None:
    async with serving(limits=Limits(principal_operations_per_second=20)) as caller:
        call = await caller.session()
        first = await ask(call, [operation(n, read=wire.Read()) for n in range(1, 31)])
        assert all(reply.error.reason != "OVERLOADED" for reply in first.values())
        refused = await ask(call, [operation(31, read=wire.Read())])
        assert refused[31].error.reason == "OVERLOADED"
        await asyncio.sleep(refused[31].error.retry_after_ms / 1000)
        taken = await ask(call, [operation(31, read=wire.Read())])
        assert taken[31].error.reason != "OVERLOADED"


def test_a_principal_that_is_denied_a_stream_is_logged_once(caplog: pytest.LogCaptureFixture) -> None:
    fair = fair_backend(Clock(), streams=2)
    for principal in ("eve@acme", "eve@acme", "ann@acme"):
        Asker(fair, principal)
    for _ in range(3):
        with pytest.raises(Overloaded):
            Asker(fair, "eve@acme")
    assert caplog.messages == ["eve@acme has principal_streams_max = 2 streams; new streams are rejected until it closes some"]
    assert fair.streams == {"eve@acme": 2, "ann@acme": 1}


def test_a_closed_stream_no_longer_refers_to_its_owner() -> None:
    def deliver(events: Any) -> None:
        pass

    stream = fair_backend(Clock()).open(deliver, "ann@acme")
    stream.close()
    alive = weakref.ref(deliver)
    del deliver
    assert alive() is None
