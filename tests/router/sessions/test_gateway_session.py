"""Tests for unary writes without a key, against real session tables."""

from __future__ import annotations

import asyncio
import random
from collections import defaultdict
from copy import copy
from itertools import repeat

import pytest

from cluster.foundation.session.forgotten_keys import GATEWAY_KEPT_MS
from cluster.foundation.session.identity import NUMBERS_PER_MS, is_gateway_session, made_by_gateway
from cluster.foundation.session.operations import Failure, Kind, Operation, Reply
from cluster.foundation.session.table import Answer, SessionDecision, SessionTable
from cluster.router.limits import Limits
from cluster.router.sessions.gateway_session import GatewaySession
from cluster.router.sessions.retries import REPLY_EVICTED, Retries
from cluster.router.sessions.unary import Attempt, UnaryCalls
from tests.router.echo_backend import EchoBackend

WINDOW = 8
NOW_MS = 1_800_000_000_000
LOST = Failure("UNAVAILABLE", "the leader died", True, "unknown")
LAGGING = Failure("UNAVAILABLE", "not upgraded yet", True, "no", details={"log_version": "8"})


def write(key: str = "a", kind: Kind = Kind.SEND, payload: bytes = b"") -> Operation:
    return Operation(0, kind.value, "text", key, "ann@acme", "echo", payload)


class Gateway:
    """A gateway's session, and the tables of the documents that it writes to."""

    def __init__(self) -> None:
        self.is_supported = True
        self.session = GatewaySession(random.Random(0).randbytes, lambda: self.is_supported)
        self.tables: defaultdict[str, SessionTable] = defaultdict(SessionTable)

    def stamped(self, key: str = "a", now_ms: int = NOW_MS) -> Operation:
        operation = write(key)
        self.session.stamp([operation], now_ms)
        return operation

    def apply(self, operation: Operation) -> SessionDecision:
        table = self.tables[operation.key]
        decision = table.judge(operation.session, operation.sequence, b"")[0]
        if decision is SessionDecision.RUN:
            table.record(
                operation.session, operation.acked_through, [Answer(operation.sequence, b"", 0, b"", 1, 1)], WINDOW, 4, 1
            )
        return decision

    def complete(self, key: str = "a", now_ms: int = NOW_MS) -> None:
        operation = self.stamped(key, now_ms)
        assert self.apply(operation) is SessionDecision.RUN
        self.session.release([operation])

    def stored(self, key: str) -> int:
        (session,) = self.tables[key].to_stored().gateways.sessions
        return len(session.answers) + len(session.spent)

    def retries(self, operation: Operation) -> Retries:
        return Retries(self.session, operation, 0, 30_000, random.Random(0).random)


def test_a_stuck_call_survives_a_flood_and_costs_other_documents_nothing() -> None:
    gateway = Gateway()
    stuck = gateway.stamped("a")
    for _ in range(10 * WINDOW):
        gateway.complete("a")
        gateway.complete("b")
    assert gateway.stored("b") == 1
    assert gateway.apply(stuck) is SessionDecision.RUN
    assert gateway.apply(stuck) is SessionDecision.FORGOTTEN

    gateway.session.release([stuck])
    gateway.complete("a")
    assert gateway.stored("a") == 1


def test_a_number_whose_caller_has_vanished_expires_but_not_early() -> None:
    gateway = Gateway()
    gateway.complete()
    abandoned = gateway.stamped(now_ms=NOW_MS + GATEWAY_KEPT_MS - 1)
    assert gateway.stamped(now_ms=NOW_MS + GATEWAY_KEPT_MS).acked_through < abandoned.sequence
    assert gateway.stamped(now_ms=NOW_MS + 2 * GATEWAY_KEPT_MS).acked_through >= abandoned.sequence


@pytest.mark.parametrize("is_in_doubt", [False, True])
def test_a_write_below_an_evicted_fast_clock_is_renumbered_at_once_unless_it_may_have_run(*, is_in_doubt: bool) -> None:
    gateway = Gateway()
    ahead = (NOW_MS + 3_600_000) * NUMBERS_PER_MS
    for other in (1, 2):
        gateway.apply(Operation(0, Kind.SEND, "text", "a", "", session=bytes([other]) * 12, sequence=ahead + other))
    operation = gateway.stamped()
    retries = gateway.retries(operation)
    if is_in_doubt:
        assert retries.after(LOST, 0) > 0

    decision, _, expected = gateway.tables["a"].judge(operation.session, operation.sequence, b"")
    assert decision is SessionDecision.UNKNOWN
    result = retries.after(Failure("OUTCOME_UNKNOWN", "", False, "unknown", details={"expected": str(expected)}), 0)
    assert result == (REPLY_EVICTED if is_in_doubt else 0)
    gateway.session.stamp([operation], NOW_MS)
    assert gateway.apply(operation) is (SessionDecision.UNKNOWN if is_in_doubt else SessionDecision.RUN)


def test_writes_have_keys_until_the_cluster_supports_the_session() -> None:
    gateway = Gateway()
    gateway.is_supported = False
    first, second = gateway.stamped(), gateway.stamped()
    assert (len(first.session), first.sequence, made_by_gateway(first.session)) == (16, 0, True)
    assert first.session != second.session

    gateway.is_supported = True
    retry = copy(first)
    gateway.session.stamp([retry], NOW_MS)
    assert retry == first
    assert is_gateway_session(gateway.stamped().session)


@pytest.mark.parametrize("is_in_doubt", [False, True])
def test_a_lagging_leader_gets_a_key_unless_the_write_may_have_run(*, is_in_doubt: bool) -> None:
    gateway = Gateway()
    operation = gateway.stamped()
    retries = gateway.retries(operation)
    if is_in_doubt:
        retries.after(LOST, 0)
    assert (retries.after(LAGGING, 0) > 0) == is_in_doubt
    assert is_gateway_session(operation.session) == is_in_doubt
    assert operation.session


async def test_calls_start_as_far_as_the_limits_allow_and_are_answered_together() -> None:
    backend = EchoBackend()
    calls = UnaryCalls(backend, Limits(unary_open_max=4, unary_bytes_max=5), random.Random(1))
    batches: asyncio.Queue[list[Attempt]] = asyncio.Queue()

    async def run(payload: bytes, keys: str) -> list[str]:
        operations = [write(key, Kind.CREATE, payload) for key in keys]
        count = calls.start_all(operations, repeat(None), keys, batches.put_nowait)
        attempts = await batches.get()
        assert [attempt.reply.failure for attempt in attempts] == [None] * count
        return [attempt.context for attempt in attempts]

    assert await run(b"", "abcdef") == list("abcd")
    assert await run(b"{}", "ghijkl") == list("ghi")


async def test_a_copy_of_an_operation_is_a_call_of_its_own_and_acknowledges_the_original() -> None:
    calls = UnaryCalls(EchoBackend(), Limits(), random.Random(1))
    await calls.run(write(kind=Kind.CREATE), None)
    original = write()
    await calls.run(original, None)
    again = copy(original)
    reply = await calls.run(again, None)
    assert isinstance(reply, Reply)
    assert reply.index == 3
    assert again.acked_through >= original.sequence


async def test_a_callers_key_is_kept_even_if_its_hash_looks_generated() -> None:
    calls = UnaryCalls(EchoBackend(), Limits(), random.Random(1))
    creation = write(kind=Kind.CREATE)
    creation.session = key = bytes(4) + b"k" * 12
    await calls.run(creation, None)
    assert creation.session == key
