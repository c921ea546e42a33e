"""Tests for workers when the document was deleted or no longer has an answer's outcome, and when a function is cancelled."""

from __future__ import annotations

import asyncio
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from cluster.client.asks import Ask as LeasedAsk
from cluster.client.worker_runner import WorkerPool, _TaskBackend
from cluster.errors import Applied, AskClosed, ClusterError, DocumentDeleted, HandlerRefused, OutcomeUnknown, Unavailable
from cluster.ids import DocumentId
from cluster.v1 import documents_pb2 as wire
from cluster.workers.attempts import DispatchedAsk, attempt
from cluster.workers.functions import Ask, Function, worker

ASK = Ask("7", DocumentId("shop", "main"), datetime(2030, 1, 1, tzinfo=UTC), 1)
FORGOTTEN = OutcomeUnknown("the answer is forgotten", key="k")


async def outcome(client: Any, clock_ms: Any = lambda: 0, *, fails: bool = False) -> tuple[list[str | None], bool]:
    """Run one last attempt. Returns the values that were undone, and whether the worker reported an unknown outcome."""
    told: list[str] = []
    undone: list[str | None] = []

    @worker("payments@acme", within=timedelta(milliseconds=1))
    async def charge(cents: int) -> str:
        if fails:
            raise ConnectionError
        return "receipt"

    @charge.undo
    async def refund(receipt: str | None, cents: int, ask: Ask) -> None:
        undone.append(receipt)

    await attempt([charge], DispatchedAsk(ASK, 5), _TaskBackend(WorkerPool(1, told.append, clock_ms), client, "shop", []))
    return undone, any(text.startswith("it is unknown whether") for text in told)


class Forgetful:
    """A client of a document that has forgotten the first key. then: how answers under other keys end."""

    def __init__(self, then: ClusterError | None) -> None:
        self.then = then
        self.first = ""
        self.reasons: list[str] = []

    async def answer(self, space: str, key: str, ask: str, value: bytes, *, idempotency_key: str) -> None:
        self.first = self.first or idempotency_key
        if error := FORGOTTEN if idempotency_key == self.first else self.then:
            raise error

    async def refuse(self, space: str, key: str, ask: str, reason: str, *, idempotency_key: str) -> None:
        self.reasons.append(reason)
        raise FORGOTTEN


@pytest.mark.parametrize(
    ("then", "why", "unknown"),
    [
        (None, "", False),
        (HandlerRefused("no", name="SoldOut"), "SoldOut", False),
        (AskClosed("over"), "", True),
        (DocumentDeleted("erased"), "", True),
    ],
)
async def test_an_ask_that_is_still_open_is_answered_under_a_new_key(
    then: ClusterError | None, why: str, unknown: bool
) -> None:
    client = Forgetful(then)
    assert await outcome(client) == (["receipt"] if why else [], unknown)
    assert client.reasons == ([why] if why else [])


async def test_a_forgotten_refusal_is_not_mistaken_for_a_closed_ask() -> None:
    """What the function did would be undone, though another answer may count."""
    client = Forgetful(None)
    assert await outcome(client, fails=True) == ([], False)
    assert client.reasons == ["no answer after 1 attempts"]


class CutOff:
    """A client that reaches the cluster again after some time, and finds the question closed. applied: of its first call."""

    def __init__(self, away_ms: int, applied: Applied) -> None:
        self.now_ms = 0
        self.away_ms = away_ms
        self.applied = applied

    async def answer(self, space: str, key: str, ask: str, value: bytes, *, idempotency_key: str) -> None:
        if self.now_ms:
            raise AskClosed("over")
        self.now_ms = self.away_ms
        raise Unavailable("the connection was lost", applied=self.applied)


@pytest.mark.parametrize(
    ("away_ms", "applied", "undone"),
    [(60_000, Applied.UNKNOWN, True), (400_000, Applied.NO, True), (400_000, Applied.UNKNOWN, False)],
)
async def test_an_answer_that_may_count_is_not_undone_when_its_key_is_too_old(
    away_ms: int, applied: Applied, undone: bool
) -> None:
    """After five minutes the key may be new again, so a retry may find the ask closed by its own answer."""
    client = CutOff(away_ms, applied)
    assert await outcome(client, lambda: client.now_ms) == (["receipt"] if undone else [], not undone)


class Deleted:
    """A client of a document that was deleted, with one question of it. finished: after how long others may have that."""

    def __init__(self) -> None:
        self.finished: list[int] = []
        leased = wire.LeasedAsk(ask="7", request=b"5", deadline_ms=3_600_000, attempt=1)
        self.ask = LeasedAsk(leased, self.answer, self.answer, lambda ask, after_ms: self.finished.append(after_ms))

    async def answer(self, *place_and_value: Any, idempotency_key: str = "") -> None:
        raise DocumentDeleted("shop/main was deleted")

    async def worked_on_by(self, function: Function[..., Any]) -> None:
        backend = _TaskBackend(WorkerPool(1, print, lambda: 0), self, "shop", [function])
        backend._leased[self.ask.id] = self.ask
        await backend._work(None, self.ask, backend.now() + timedelta(seconds=1))


async def test_an_answer_to_a_deleted_document_is_undone() -> None:
    undone: list[str] = []

    @worker("payments@acme")
    async def charge(cents: int) -> str:
        return "receipt"

    @charge.undo
    async def refund(receipt: str, cents: int, ask: Ask) -> None:
        undone.append(receipt)

    client = Deleted()
    await client.worked_on_by(charge)
    assert (undone, client.finished) == (["receipt"], [0])


async def test_an_ask_of_a_deleted_document_frees_its_slot() -> None:
    client = Deleted()
    with pytest.raises(DocumentDeleted):
        await client.ask.answer("receipt")
    assert client.finished == [0]


async def test_a_function_that_awaits_something_cancelled_has_failed() -> None:
    """An ask that is never released would occupy one of the worker's slots permanently."""

    @worker("payments@acme")
    async def charge(cents: int) -> None:
        connected = asyncio.get_running_loop().create_future()
        connected.cancel()
        await connected

    client = Deleted()
    await asyncio.wait([asyncio.ensure_future(client.worked_on_by(charge))])
    assert [500 <= after_ms <= 1_000 for after_ms in client.finished] == [True]


async def test_a_function_that_is_stopped_has_not_failed() -> None:
    @worker("payments@acme")
    async def charge(cents: int) -> None:
        working.cancel()
        await asyncio.Event().wait()

    client = Deleted()
    working = asyncio.ensure_future(client.worked_on_by(charge))
    await asyncio.wait([working])
    assert (working.cancelled(), client.finished) == (True, [])
