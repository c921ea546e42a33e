"""Tests for the session table, the server side of exactly-once execution, against its rules and a simple model."""

from __future__ import annotations

import random
from itertools import accumulate

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.foundation.session import table as tables
from cluster.foundation.session.forgotten_keys import GATEWAY_KEPT_MS
from cluster.foundation.session.identity import GATEWAY_SESSION_BYTES, NUMBERS_PER_MS
from cluster.foundation.session.table import Answer, SessionDecision, SessionTable, StoredTable, payload_digest

WINDOW, SESSIONS, KEYS = 8, 4, 3


def session(number: int, made_ms: int = 1_000) -> bytes:
    return made_ms.to_bytes(6, "big") + number.to_bytes(10, "big")


def run(table: SessionTable, who: bytes, sequence: int, acked: int = 0, payload: bytes = b"{}") -> SessionDecision:
    """Judge, and record when it runs."""
    digest = payload_digest(2, "add", payload)
    decision, _, _ = table.judge(who, sequence, digest)
    if decision is SessionDecision.RUN:
        table.record(who, acked, [Answer(sequence, digest, 0, b"%d" % sequence, 1, sequence)], WINDOW, SESSIONS, KEYS)
    return decision


def test_sequences_run_once_and_in_order() -> None:
    table, who = SessionTable(), session(1)
    assert [run(table, who, sequence) for sequence in (1, 2, 3)] == [SessionDecision.RUN] * 3
    assert run(table, who, 2) is SessionDecision.REPEAT
    assert run(table, who, 5) is SessionDecision.GAP
    assert run(table, who, 4) is SessionDecision.RUN


def test_a_repeat_gets_its_first_answer_and_another_payload_is_refused() -> None:
    table, who = SessionTable(), session(1)
    run(table, who, 1)
    _, answer, _ = table.judge(who, 1, payload_digest(2, "add", b"{}"))
    assert answer is not None
    assert (answer.body, answer.index) == (b"1", 1)
    assert run(table, who, 1, payload=b'{"a":1}') is SessionDecision.REUSED


def test_a_session_starts_at_one() -> None:
    decision, _, expected = SessionTable().judge(session(1), 3, b"")
    assert (decision, expected) == (SessionDecision.GAP, 1)


def test_acknowledged_answers_are_forgotten_and_a_late_repeat_is_unknown_not_run() -> None:
    table, who = SessionTable(), session(1)
    for sequence in range(1, 6):
        run(table, who, sequence, acked=sequence - 1)
    assert run(table, who, 2) is SessionDecision.UNKNOWN
    assert run(table, who, 5) is SessionDecision.REPEAT


def test_answers_beyond_the_window_go_oldest_first() -> None:
    table, who = SessionTable(), session(1)
    for sequence in range(1, WINDOW + 3):
        run(table, who, sequence)
    assert run(table, who, 2) is SessionDecision.UNKNOWN
    assert run(table, who, 3) is SessionDecision.REPEAT


def test_an_evicted_session_is_never_executed_again() -> None:
    """Trap 54: what is older than forgotten_before and unknown may have been applied. Who goes is decided by the log alone."""
    table = SessionTable()
    for number in range(SESSIONS + 1):
        run(table, session(number, 1_000 + number), 1)
    assert table.forgotten_before_ms == 1_000
    assert run(table, session(0, 1_000), 1) is SessionDecision.UNKNOWN
    assert run(table, session(0, 1_000), 2) is SessionDecision.UNKNOWN
    assert run(table, session(99, 2_000), 1) is SessionDecision.RUN


def test_an_idempotency_key_runs_once_in_any_order() -> None:
    table = SessionTable()
    keys = [b"k" * 15 + bytes((number,)) for number in range(3)]
    assert [run(table, key, 0) for key in keys] == [SessionDecision.RUN] * 3
    assert [run(table, key, 0) for key in reversed(keys)] == [SessionDecision.REPEAT] * 3
    assert run(table, keys[0], 0, payload=b"[]") is SessionDecision.REUSED


def test_evicting_an_idempotency_key_does_not_age_out_sessions() -> None:
    table = SessionTable()
    for number in range(SESSIONS + 2):
        run(table, b"\xff" * 15 + bytes((number,)), 0)
    assert table.forgotten_before_ms == 0
    assert run(table, session(1), 1) is SessionDecision.RUN


def test_answers_have_a_limit_in_bytes_and_the_least_recently_used_go_first(monkeypatch: pytest.MonkeyPatch) -> None:
    """`run` gives answers of one byte. What ran never runs again, and an open session goes on."""
    monkeypatch.setattr(tables, "ANSWERS_BYTES_MAX", 3)
    table, key, first, second = SessionTable(), b"\xff" * 16, session(1), session(2)
    for who, sequence in ((key, 0), (first, 1), (second, 1), (second, 2), (second, 3), (first, 2)):
        assert run(table, who, sequence) is SessionDecision.RUN
    again = SessionTable(table.to_stored())
    for same in (table, again):
        same.limit_answers(bodies_alone=True)
    assert again.to_stored() == table.to_stored()
    assert {run(table, who, sequence) for who, sequence in ((first, 1), (first, 2), (second, 3))} == {SessionDecision.REPEAT}
    assert {run(table, who, sequence) for who, sequence in ((second, 1), (second, 2))} == {SessionDecision.UNKNOWN}
    assert run(table, key, 0) is SessionDecision.FORGOTTEN
    assert run(table, first, 3) is SessionDecision.RUN


def test_many_short_answers_have_that_limit_too(monkeypatch: pytest.MonkeyPatch) -> None:
    """A record must fit a frame, also if thousands of sessions each left a window full of answers."""
    monkeypatch.setattr(tables, "ANSWERS_BYTES_MAX", 16 * tables.ANSWER_BYTES)
    table = SessionTable()
    for number in range(SESSIONS):
        for sequence in range(1, WINDOW + 1):
            run(table, session(number), sequence)
    assert table.answers_bytes == SESSIONS * WINDOW * (tables.ANSWER_BYTES + 1)
    table.limit_answers()
    assert sum(len(each.answers) for each in table.to_stored().sessions) == 14, "there is room for more"
    assert run(table, session(0), WINDOW) is SessionDecision.UNKNOWN
    assert run(table, session(SESSIONS - 1), WINDOW) is SessionDecision.REPEAT
    assert run(table, session(0), WINDOW + 1) is SessionDecision.RUN


def test_a_request_without_a_session_is_not_remembered() -> None:
    table = SessionTable()
    assert run(table, b"", 0) is SessionDecision.RUN
    assert run(table, b"", 0) is SessionDecision.RUN
    assert len(table) == 0


attempts = st.lists(st.tuples(st.integers(0, 2), st.integers(1, 12), st.integers(0, 3)), max_size=60)


@given(attempts)
def test_any_order_of_attempts_runs_each_sequence_at_most_once_and_in_order(steps: list[tuple[int, int, int]]) -> None:
    table = SessionTable()
    ran: dict[int, list[int]] = {}
    for number, sequence, behind in steps:
        done = ran.setdefault(number, [])
        acked = min(len(done), max(0, sequence - 1 - behind))
        decision = run(table, session(number), sequence, acked)
        assert (decision is SessionDecision.RUN) == (sequence == len(done) + 1)
        if decision is SessionDecision.RUN:
            done.append(sequence)
    for done in ran.values():
        assert done == list(range(1, len(done) + 1))


@given(attempts)
def test_a_table_survives_its_record_byte_for_byte(steps: list[tuple[int, int, int]]) -> None:
    table = SessionTable()
    for number, sequence, acked in steps:
        run(table, session(number), sequence, min(acked, sequence - 1))
    stored = msgspec.msgpack.encode(table.to_stored())
    again = SessionTable(msgspec.msgpack.decode(stored, type=StoredTable))
    assert msgspec.msgpack.encode(again.to_stored()) == stored
    for number, sequence, _ in steps:
        digest = payload_digest(2, "add", b"{}")
        assert again.judge(session(number), sequence, digest) == table.judge(session(number), sequence, digest)


@given(st.lists(st.tuples(st.integers(0, 9), st.sampled_from((0, 1, 1, 2, 3)), st.booleans()), max_size=80))
def test_a_table_decides_the_same_however_often_its_record_is_written(steps: list[tuple[int, int, bool]]) -> None:
    """Each replica writes records at moments of its own. More sessions and keys write here than are remembered."""
    often, never = SessionTable(), SessionTable()
    often.now_ms = never.now_ms = 1
    for number, sequence, written in steps:
        who = session(number, 1_000 + number)
        if written:
            often.encodable()
        assert run(often, who, sequence) is run(never, who, sequence)
        assert (len(often), often.answers_bytes) == (len(never), never.answers_bytes)
    assert often.to_stored() == never.to_stored()
    assert msgspec.msgpack.encode(often.encodable()) == msgspec.msgpack.encode(never.encodable())


def test_a_negative_sequence_is_classified_and_never_runs() -> None:
    """Recording it would break the table's order, on every replica that applies it."""
    table, who = SessionTable(), session(1)
    assert run(table, who, -1) is SessionDecision.INVALID
    run(table, who, 1)
    assert run(table, who, -1) is SessionDecision.INVALID
    assert table.to_stored().sessions[0].last == 1


def test_no_sequence_follows_an_idempotency_key() -> None:
    """A gap would tell its client to resend what is refused again, for ever."""
    table, key = SessionTable(), session(1)
    run(table, key, 0)
    for sequence in (1, 2):
        assert run(table, key, sequence) is SessionDecision.REUSED
    assert run(table, key, 0) is SessionDecision.REPEAT


def test_a_number_whose_answer_is_gone_is_unknown_even_if_it_is_zero() -> None:
    table = SessionTable()
    run(table, session(1), 1)
    assert run(table, session(1), 0) is SessionDecision.UNKNOWN


def gateway(number: int) -> bytes:
    return number.to_bytes(GATEWAY_SESSION_BYTES, "big")


def reloaded(table: SessionTable) -> SessionTable:
    return SessionTable(msgspec.msgpack.decode(msgspec.msgpack.encode(table.encodable()), type=StoredTable))


@pytest.mark.parametrize("seed", range(40))
def test_the_numbers_of_gateways_run_once_in_any_order(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Unless the table is too small, only an acknowledgment keeps a number from running, however many have overtaken it."""
    source = random.Random(seed)
    is_roomy = seed % 2
    if not is_roomy:
        monkeypatch.setattr(tables, "SPENT_MAX", 2 * KEYS)
    table = SessionTable()
    ran = set()
    acked = dict.fromkeys(map(gateway, range(KEYS if is_roomy else KEYS + 2)), 0)
    for step in range(400):
        who = source.choice(list(acked))
        number = source.randint(1 + step // 8, 60 + step // 8)
        acknowledged = source.choice((0, 0, 0, min(step // 6, number - 1)))
        decision = run(table, who, number, acknowledged)
        if decision is SessionDecision.RUN:
            assert (who, number) not in ran
            ran.add((who, number))
            acked[who] = max(acked[who], acknowledged)
        elif decision is SessionDecision.UNKNOWN:
            assert number <= acked[who] or not is_roomy
        else:
            assert decision in (SessionDecision.REPEAT, SessionDecision.FORGOTTEN)
            assert (who, number) in ran
        if gateways := table.to_stored().gateways:
            assert sum(len(each.spent) for each in gateways.sessions) <= tables.SPENT_MAX
        if source.random() < 0.02:
            table.forget_answers()
        if source.random() < 0.1:
            assert reloaded(table).answers_bytes == table.answers_bytes
            table = reloaded(table)


@pytest.mark.parametrize("seed", range(40))
def test_the_table_is_the_same_however_a_series_is_divided(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tables, "SPENT_MAX", 3 * KEYS)
    source = random.Random(seed)
    singly, together = SessionTable(), SessionTable()
    last = dict.fromkeys([*map(session, range(3)), *map(gateway, range(KEYS + 1)), b""], 0)
    for _ in range(60):
        who = source.choice(list(last))
        numbers = list(accumulate(source.choices((1, 2, 0, -3), (20, 2, 1, 1), k=source.randint(1, 20)), initial=last[who]))
        acked = source.choice((0, last[who], last[who] - 3, last[who] + 3))
        for number in numbers:
            if run(singly, who, number, acked) is SessionDecision.RUN:
                last[who] = max(last[who], number)

        digest = payload_digest(2, "add", b"{}")
        while numbers:
            count = 1
            if together.judge(who, numbers[0], digest)[0] is SessionDecision.RUN:
                count = together.series_length(who, numbers[: source.randint(1, 20)])
                answers = [Answer(number, digest, 0, b"%d" % number, 1, number) for number in numbers[:count]]
                together.record(who, acked, answers, WINDOW, SESSIONS, KEYS)
            del numbers[:count]
        assert together.answers_bytes == singly.answers_bytes
        assert msgspec.msgpack.encode(together.encodable()) == msgspec.msgpack.encode(singly.encodable())


def test_a_session_that_a_retry_has_decoded_follows_later_changes() -> None:
    table, who = SessionTable(), session(1)
    run(table, who, 1)
    table.encodable()
    assert run(table, who, 1) is SessionDecision.REPEAT
    table.forget_answers()
    assert run(table, who, 1) is SessionDecision.UNKNOWN

    key = session(2)
    run(table, key, 0)
    table.encodable()
    assert run(table, key, 0) is SessionDecision.REPEAT
    for number in range(KEYS):
        run(table, session(3 + number), 0)
    assert run(table, key, 0, payload=b"[]") is SessionDecision.RUN, "this table keeps no evicted keys"
    table.encodable()
    assert run(table, key, 0, payload=b"[]") is SessionDecision.REPEAT


def test_a_series_runs_as_far_as_its_session_allows() -> None:
    table = SessionTable()
    assert table.series_length(session(1), [1, 2, 3, 5, 6]) == 3
    assert table.series_length(gateway(1), [4, 9, 10, 7]) == 3


def test_gateways_and_clients_do_not_lock_each_other_out() -> None:
    table, future_ms = SessionTable(), 1 << 42
    for number in range(10):
        run(table, gateway(number), future_ms * NUMBERS_PER_MS + number)
    assert run(table, session(1), 1) is SessionDecision.RUN

    table = SessionTable()
    for number in range(10):
        run(table, session(number, future_ms + number), 1)
    assert run(table, gateway(1), 1) is SessionDecision.RUN


@pytest.mark.parametrize(("log_is_later", "gateway_is_later"), [(True, True), (True, False), (False, True)])
def test_a_silent_gateway_is_evicted_once_two_clocks_agree(*, log_is_later: bool, gateway_is_later: bool) -> None:
    table = SessionTable()
    run(table, gateway(1), 1_000 * NUMBERS_PER_MS)
    table.now_ms = 1_000 + GATEWAY_KEPT_MS - 1 + log_is_later
    run(table, gateway(2), (1_000 + GATEWAY_KEPT_MS - 1 + gateway_is_later) * NUMBERS_PER_MS)
    expected = SessionDecision.UNKNOWN if log_is_later and gateway_is_later else SessionDecision.REPEAT
    assert run(table, gateway(1), 1_000 * NUMBERS_PER_MS) is expected
    assert run(table, gateway(1), 1_001 * NUMBERS_PER_MS) is SessionDecision.RUN
