"""Tests for which senders are evicted from a document's deduplication table.

tests/shard/test_delivery_model.py checks that eviction is safe.
"""

from __future__ import annotations

import math
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from cluster.documents.runtime import Settings
from cluster.foundation.session.operations import Cause, Failure, Reply
from cluster.ids import DocumentId
from cluster.shard.model.deduplication import DedupEntry, DedupTable
from cluster.shard.model.entries import CommandKind
from cluster.shard.proposals import dedup_gc
from cluster.shard.proposals.dedup_gc import DedupGC
from tests.shard.unready import FakeCache


class Bank(FakeCache):
    """Documents that remember as many senders as they can. The shards of these are asked, and answer when the test says so."""

    def __init__(self, *keys: str, senders: int = 4) -> None:
        self.asked: dict[str, Any] = {}
        self.dedup_gc = DedupGC(self, self.ask)  # type: ignore[arg-type]
        program = SimpleNamespace(settings=Settings(senders_max=senders))
        self.documents = {}
        for key in keys:
            heard = DedupTable(DedupEntry(f"purse/{key}{number}", (1, 2, 1), 0, b"") for number in range(senders))
            live: Any = SimpleNamespace(id=DocumentId("bank", key), heard=heard, program=program, frozen="", code_hash=b"")
            self.documents["bank", key] = live
            self.dedup_gc.on_change(live)

    def peek(self, space: str, key: str) -> Any:
        return self.documents.get((space, key))

    def ask(self, kind: Any, document: str, by: str, channel: str, payload: bytes, told: Any) -> int:
        self.asked[document] = told
        return 0

    def answer(self, *senders: str, waits: bool) -> None:
        for sender in senders:
            self.asked.pop(sender)(Reply(1, payload=b"true" if waits else b"false"), 0.0)


@pytest.fixture(autouse=True)
def small_numbers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dedup_gc, "ASKED_AT_ONCE", 2)
    monkeypatch.setattr(dedup_gc, "ASKED_MAX", 2)


def test_quiet_senders_that_cannot_be_forgotten_do_not_keep_others_in_memory() -> None:
    bank = Bank("a")
    assert bank.dedup_gc.take(0.0) == ([], [])
    bank.answer("purse/a0", "purse/a1", waits=True)
    assert bank.dedup_gc.take(0.0) == ([], [])
    bank.answer("purse/a2", "purse/a3", waits=False)
    [command], _ = bank.dedup_gc.take(0.0)
    assert msgspec.json.decode(command.payload) == {"concluded": [["purse/a2", [1, 2, 1]], ["purse/a3", [1, 2, 1]]]}


def test_all_senders_are_asked_again_after_a_while() -> None:
    bank = Bank("a")
    for senders in (("purse/a0", "purse/a1"), ("purse/a2", "purse/a3")):
        bank.dedup_gc.take(0.0)
        bank.answer(*senders, waits=True)
    bank.dedup_gc.take(0.0)
    assert (bank.asked, bank.dedup_gc.deadline_ms) == ({}, dedup_gc.LATER_MS)
    bank.dedup_gc.take(dedup_gc.LATER_MS)
    assert list(bank.asked) == ["purse/a0", "purse/a1"]


def test_documents_take_turns_with_the_answers_that_they_wait_for() -> None:
    bank = Bank("a", "b")
    bank.dedup_gc.take(0.0)
    assert list(bank.asked) == ["purse/a0", "purse/a1"]
    assert not bank.dedup_gc.urgent
    bank.answer("purse/a0", "purse/a1", waits=False)
    assert len(bank.dedup_gc.take(0.0)[0]) == 1
    assert list(bank.asked) == ["purse/b0", "purse/b1"]


@pytest.mark.parametrize(
    ("remembered", "starts", "continues"), [(6, True, True), (5, False, True), (4, False, True), (3, False, False)]
)
def test_collection_starts_at_three_quarters_and_ends_below_half(remembered: int, starts: bool, continues: bool) -> None:
    for notified in (False, True):
        bank = Bank("a", senders=8)
        live = bank.documents["bank", "a"]
        live.heard = DedupTable(live.heard.quietest(0, remembered))
        if notified:
            bank.dedup_gc.on_change(live)
            assert bank.dedup_gc.urgent == continues
        bank.dedup_gc.take(0.0)
        assert (bool(bank.asked), bank.dedup_gc.deadline_ms) == (continues, math.inf)

    collector = DedupGC(bank, bank.ask)  # type: ignore[arg-type]
    collector.on_change(live)
    assert collector.urgent == starts


def test_an_eviction_depends_on_its_responses_and_the_next_round_follows_its_apply() -> None:
    bank = Bank("a")
    bank.dedup_gc.take(0.0)
    bank.asked.pop("purse/a0")(Reply(1, payload=b"false", cause=Cause(7, 0, 9)), 0.0)
    bank.asked.pop("purse/a1")(Reply(1, payload=b"false", failure=Failure("UNAVAILABLE", "", True, "no")), 0.0)
    [command], causes = bank.dedup_gc.take(5.0)
    assert (command.kind, command.sequence, command.acked_through, causes) == (CommandKind.FORGET, 0, 0, [Cause(7, 0, 9)])

    bank.dedup_gc.on_concluded([msgspec.structs.replace(command, **other) for other in ({"key": "b"}, {"kind": 2})])
    assert (bank.dedup_gc.take(6.0), bank.asked, bank.dedup_gc.deadline_ms) == (([], []), {}, 5.0 + dedup_gc.LATER_MS)

    bank.dedup_gc.on_concluded([command])
    assert (bank.dedup_gc.take(6.0), list(bank.asked)) == (([], []), ["purse/a1", "purse/a2"])


def test_a_held_document_waits_and_a_frozen_or_evicted_one_is_dropped() -> None:
    bank = Bank("a", "b", "beyond the limit")
    bank.held = [("bank", "a")]  # type: ignore[assignment]
    bank.documents["bank", "b"].frozen = "diverged"
    bank.dedup_gc.take(5.0)
    assert (bank.asked, bank.dedup_gc.deadline_ms) == ({}, 5.0 + dedup_gc.LATER_MS)

    del bank.documents["bank", "a"]
    bank.dedup_gc.take(5.0 + dedup_gc.LATER_MS)
    assert (bank.asked, bank.dedup_gc.deadline_ms) == ({}, math.inf)


def test_a_table_below_the_high_watermark_is_left_alone_once_all_senders_were_asked() -> None:
    bank = Bank("a")
    live = bank.documents["bank", "a"]
    live.heard = DedupTable(live.heard.quietest(0, 2))
    bank.dedup_gc.take(0.0)
    bank.answer("purse/a0", "purse/a1", waits=True)
    bank.dedup_gc.take(0.0)
    assert (bank.asked, bank.dedup_gc.deadline_ms) == ({}, math.inf)
