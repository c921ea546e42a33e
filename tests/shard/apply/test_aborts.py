"""Tests of commands that do not run, because the log aborts or isolates them or has yet to decide."""

from __future__ import annotations

from itertools import product
from typing import Any

import pytest

from cluster.documents.handlers.author_errors import error_id_at
from cluster.documents.runtime import Code, Item
from cluster.errors import BudgetExceeded, Poisoned, Unavailable
from cluster.foundation.session.operations import Reply
from cluster.shard.apply import aborts
from cluster.shard.apply.aborts import ABORTS_KEPT_MS
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.document import FREEZE_AFTER_DIVERGENCE, FREEZE_AFTER_POISON
from cluster.shard.model.entries import SEMANTICS, Abort, Entry, Isolation, LogCommand, encode_entry
from tests.shard.apply.operations import SESSION, kept
from tests.shard.parts import STREAM, Parts, with_tally

CRASH = Abort("crash", "tally.py:1")


def apply(parts: Parts, *commands: LogCommand, **decisions: Any) -> list[Reply]:
    parts.index += 1
    turn, payload = ReadyBuilder(), encode_entry(Entry(SEMANTICS, parts.now_ms, bytes(32), list(commands)))
    parts.applier.apply(parts.index, payload, [(STREAM, at) for at in range(len(commands))], turn, 0.0, **decisions)
    parts.write(turn)
    assert [reply.id for reply in turn.replies[STREAM]] == list(range(len(commands)))
    return turn.replies[STREAM]


@pytest.mark.parametrize("span_ms", [ABORTS_KEPT_MS - 1, ABORTS_KEPT_MS, ABORTS_KEPT_MS + 1])
def test_three_aborts_within_the_window_freeze_a_document(span_ms: int) -> None:
    live = with_tally().live("a")
    for now_ms in (5, 9, 5 + span_ms):
        assert not live.frozen
        outcome = aborts.abort(live, CRASH, 0, now_ms)
    assert (live.frozen, live.aborted_ms) == ((FREEZE_AFTER_POISON, ()) if span_ms < ABORTS_KEPT_MS else ("", (9, 5 + span_ms)))
    assert aborts.abort_in(int(outcome.code), outcome.answer) == CRASH
    assert not any(aborts.abort_in(code, outcome.answer) for code in Code if code is not Code.BUDGET)


def test_a_command_that_may_have_run_ends_its_epoch() -> None:
    for (epoch, purged, expected), is_abort in product([(0, 0, 3), (2, 0, 4), (9, 0, 9), (4, 5, 6)], [False, True]):
        live = with_tally().live("a")
        live.epoch, live.purged_epoch, live.upgraded_index, live.frozen = 3, purged, 1, FREEZE_AFTER_DIVERGENCE
        live.parting = (Item((1, 1, 0), "tally/b", "add", b"{}"),)
        outcome = aborts.abort(live, CRASH, epoch, 0) if is_abort else aborts.isolate(live, epoch)
        assert outcome.code is (Code.BUDGET if is_abort else Code.POISONED)
        assert (live.epoch, live.upgraded_index, live.frozen) == (expected, 0 if epoch else 1, FREEZE_AFTER_DIVERGENCE)
        assert (live.uncut_epoch, live.parting[0].cut) == ((3, False) if is_abort else (expected, bool(epoch)))


@pytest.mark.parametrize("abort", [None, CRASH])
@pytest.mark.parametrize("epoch", [0, 4])
def test_an_isolated_command_fails_for_good_and_spares_other_documents(abort: Abort | None, epoch: int) -> None:
    parts = with_tally()
    command, isolation = parts.add("a", 5, session=SESSION, sequence=1), Isolation(2, 0, "tally", "a", "", (1, 1), epoch, abort)
    failed, other = apply(parts, command, parts.create("b"), isolated={0: isolation, 1: isolation})
    assert (failed.failure.reason, other.failure) == ((BudgetExceeded if abort else Poisoned).reason, None)
    assert (failed.epoch, failed.index, len(kept(parts))) == (epoch or 1, 2, 2)
    assert apply(parts, command) == [failed]
    assert (parts.live("a").instance.numbers, parts.live("a").awaits_repair) == ([0], abort is None)
    assert [(each.epoch, each.index) for each in parts.failures] == ([(epoch or 1, 2)] if abort else [])
    assert all(each.error_id == error_id_at(bytes(32), 2) for each in parts.failures)


def test_an_undecided_command_postpones_only_its_own_document() -> None:
    parts = with_tally()
    other, *postponed = apply(parts, parts.create("b"), parts.add("a", 1), parts.add("a", 2), undecided={2: CRASH})
    assert other.failure is None
    assert [(each.epoch, each.index, each.failure.reason) for each in postponed] == [(0, 0, Unavailable.reason)] * 2
    assert parts.applier.interrupted == [(("tally", "a"), (2, 2), CRASH)]
    assert (parts.applier.commands_run, parts.applier.digest.origin) == (2, 2)


def test_a_document_that_catches_up_runs_only_its_own_commands() -> None:
    parts = Parts()
    parts.applier = parts.applier.only_for(parts.live("b"), lambda: False)
    parts.replay(*map(parts.create, "abc"))
    assert [parts.live(key).alive for key in "abc"] == [False, True, False]
