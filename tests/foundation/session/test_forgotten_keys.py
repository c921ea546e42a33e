"""Tests that idempotency keys evicted from a session table still prevent re-execution for their whole lifetime."""

from __future__ import annotations

from collections.abc import Callable

import msgspec
import pytest

from cluster.foundation.session import forgotten_keys
from cluster.foundation.session.forgotten_keys import (
    BLOCK_BYTES,
    DIGEST_BYTES,
    GATEWAY_KEPT_MS,
    KEPT_MS,
    STEP_MS_MAX,
    repeatable_ms,
)
from cluster.foundation.session.identity import gateway_key
from cluster.foundation.session.table import Answer, SessionDecision, SessionTable, StoredTable

SESSIONS = 4
BLOCK = BLOCK_BYTES // DIGEST_BYTES


def chosen(number: int) -> bytes:
    return b"\xff" * 8 + number.to_bytes(8, "big")


def made(number: int) -> bytes:
    return gateway_key(number.to_bytes(12, "big"))


def run(table: SessionTable, key: bytes, now_ms: int) -> SessionDecision:
    """Judge a key at the time of an entry, and record it when it runs."""
    table.now_ms = now_ms
    decision, _, _ = table.judge(key, 0, b"")
    if decision is SessionDecision.RUN:
        table.record(key, 0, [Answer(0, b"", 0, b"", 1, 1)], 8, SESSIONS, SESSIONS)
    return decision


@pytest.mark.parametrize(("key", "kept_ms"), [(chosen, KEPT_MS), (made, GATEWAY_KEPT_MS)])
def test_a_key_protects_for_its_time_however_many_others_are_used(key: Callable[[int], bytes], kept_ms: int) -> None:
    table, used = SessionTable(), 2 * BLOCK
    assert {run(table, key(number), 1_000) for number in range(used)} == {SessionDecision.RUN}
    for now_ms in range(1_000, 1_000 + kept_ms, STEP_MS_MAX):
        run(table, key(used := used + 1), now_ms)
        assert run(table, key(0), now_ms) is SessionDecision.FORGOTTEN
    assert run(table, key(used), now_ms) is SessionDecision.REPEAT
    assert repeatable_ms(key(0)) < kept_ms
    run(table, key(used + 1), 1_000 + kept_ms)
    assert run(table, key(0), 1_000 + kept_ms) is SessionDecision.RUN
    assert table.forgotten_keys is not None
    assert len(table.forgotten_keys) <= used - BLOCK, "what has expired is gone"


def test_a_clock_that_jumps_does_not_end_the_protection() -> None:
    table = SessionTable()
    for number in range(SESSIONS + 1):
        run(table, chosen(number), 1_000)
    for number in range(10, 20):
        run(table, chosen(number), 1_000 + number * KEPT_MS)
    assert run(table, chosen(0), 1_000 + 20 * KEPT_MS) is SessionDecision.FORGOTTEN


def test_new_keys_wait_while_the_table_is_full(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(forgotten_keys, "KEYS_MAX", 2)
    table = SessionTable()
    for number in range(SESSIONS + 2):
        run(table, chosen(number), 1_000)
    assert run(table, chosen(99), 1_000 + KEPT_MS - 1) is SessionDecision.FULL
    assert run(table, chosen(0), 1_000) is SessionDecision.FORGOTTEN
    assert run(table, chosen(SESSIONS), 1_000) is SessionDecision.REPEAT
    assert run(table, made(99), 1_000) is SessionDecision.RUN, "the other kind has its own room"
    assert run(table, chosen(99), 1_000 + KEPT_MS) is SessionDecision.RUN


def test_under_the_old_rules_nothing_is_kept_and_the_record_is_as_before() -> None:
    table = SessionTable()
    for number in range(SESSIONS + 2):
        run(table, chosen(number), 0)
    assert run(table, chosen(0), 0) is SessionDecision.RUN
    assert table.to_stored().keys is None


def test_forgotten_keys_survive_their_record_byte_for_byte() -> None:
    table = SessionTable()
    for number in range(BLOCK + 100):
        run(table, chosen(number), 1_000 + number)
        run(table, made(number), 1_000 + number)
    again = SessionTable(msgspec.msgpack.decode(msgspec.msgpack.encode(table.to_stored()), type=StoredTable))
    assert {run(again, key(number), 9_000) for key in (chosen, made) for number in range(BLOCK)} == {SessionDecision.FORGOTTEN}
    for key in (chosen, made):
        run(again, key(BLOCK + 100), 9_000)
        run(table, key(BLOCK + 100), 9_000)
    assert msgspec.msgpack.encode(again.to_stored()) == msgspec.msgpack.encode(table.to_stored())
