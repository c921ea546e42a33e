"""Tests for which documents' outboxes a leader delivers. tests/node/core/clients/test_sends.py covers whole clusters."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from cluster.documents.runtime import Item, Settings
from cluster.errors import CodeMissing, Unavailable
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Reply
from cluster.ids import DocumentId, Term
from cluster.raft.lineage import UNFORKED
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.deduplication import DedupEntry, DedupTable
from cluster.shard.model.entries import CommandKind
from cluster.shard.model.outbox_queries import DedupState, TargetStatus, encode
from cluster.shard.persistence.damage import Damage
from cluster.shard.persistence.slice_budget import BYTES_MAX, SliceBudget
from cluster.shard.proposals import outbox_relay, pending_work
from cluster.shard.proposals.outbox_relay import LATER_MS, PAUSE_MS_MAX, OutboxRelay
from cluster.shard.storage.keys import checkpoint_name
from tests.shard.unready import FakeCache

AWAY = failure_of(Unavailable("nobody leads"))


class Purses(FakeCache):
    """A shard with purses that are not in memory. Each has sent something to the bank of its name."""

    def __init__(self, *keys: str, frozen: str = "") -> None:
        self.unsaved: dict[tuple[str, str], Any] = {}
        self.held: dict[tuple[str, str], None] = {}
        self.interval, self.lineage = (0, 1), UNFORKED
        self.without_code: set[str] = set()
        self.stored = {key: self.purse(key, frozen) for key in keys}
        self.memory: dict[str, Any] = {}
        self.relay = OutboxRelay(self, Damage(), Term(1))  # type: ignore[arg-type]
        self.now_ms = 0.0
        self.document_bytes = 0

    def begin_slice(self) -> SliceBudget:
        return SliceBudget(lambda: self.document_bytes * len(self.memory))

    def purse(self, key: str, frozen: str) -> Any:
        first = {f"bank/{key}": Item((1, 2, 1), f"bank/{key}", "take", b"{}")}
        named = {"id": DocumentId("purse", key), "code_hash": b"", "frozen": frozen, "applied_through": 2}
        return SimpleNamespace(**named, heard=None, ended_ms=0, sends=True, first_items=lambda: first, items_news=lambda: None)

    def peek(self, space: str, key: str) -> Any:
        return self.memory.get(key)

    peek_metadata = peek

    def find(self, space: str, key: str) -> Any:
        if key in self.without_code:
            raise CodeMissing("it is being fetched")
        self.memory[key] = self.stored[key]
        return self.stored[key]

    def sending(self, after: bytes, limit: int) -> list[bytes]:
        names = sorted(checkpoint_name(DocumentId("purse", key)) for key in self.stored)
        return [name for name in names if name > after][:limit]

    def ask(self, passed_ms: float = 0.0) -> list[tuple[int, str]]:
        """The numbers of what is asked after some time, and to which bank it goes."""
        self.now_ms += passed_ms
        while True:
            self.relay.take(self.now_ms, 0)
            if not self.relay.urgent:
                break
        operations, self.relay.operations = self.relay.operations, []
        return [(operation.id, operation.key) for operation in operations]

    def answer(self, asked: list[tuple[int, str]], **reply: Any) -> None:
        self.relay.on_responses([Reply(number, **reply) for number, _ in asked], self.now_ms)


@pytest.fixture(autouse=True)
def small_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pending_work, "AT_ONCE", 2)


def test_documents_whose_code_is_missing_do_not_hold_up_those_after_them() -> None:
    purses = Purses(*"abcde")
    purses.without_code = {"a", "d"}
    assert [bank for _, bank in purses.ask()] == ["b", "c", "e"]
    purses.without_code = {"d"}
    assert [bank for _, bank in purses.ask(LATER_MS)] == ["a"]
    purses.without_code = set()
    assert [bank for _, bank in purses.ask(LATER_MS)] == ["d"]
    assert purses.ask(LATER_MS) == []
    assert purses.relay.deadline_ms > purses.now_ms + LATER_MS


def test_large_documents_are_loaded_one_in_each_step() -> None:
    purses = Purses("a", "b", "c")
    purses.document_bytes = BYTES_MAX
    loaded = []
    while purses.relay.urgent:
        purses.relay.take(0.0, 0)
        loaded.append(len(purses.memory))
    assert loaded[:3] == [1, 2, 3]
    assert sorted(operation.key for operation in purses.relay.operations) == ["a", "b", "c"]


def test_a_document_that_leaves_memory_before_it_is_inspected_is_loaded() -> None:
    purses = Purses("a", "b", "c")
    purses.unsaved = {("purse", key): None for key in "cba"}
    purses.sending = lambda after, limit: []  # type: ignore[method-assign]  # they were not written when it was read
    assert sorted(bank for _, bank in purses.ask()) == ["a", "b", "c"]


def test_messages_to_unavailable_documents_do_not_starve_others_when_lanes_run_out(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(outbox_relay, "LANES_MAX", 2)
    purses = Purses(*"abcde")
    reached = set()
    for _ in range(20):
        asked = purses.ask(LATER_MS)
        reached |= {bank for _, bank in asked}
        purses.answer(asked, failure=AWAY)
    assert reached == set("abcde")


@pytest.mark.parametrize("why", ["frozen", "held"])
def test_a_document_in_doubt_sends_nothing(why: str) -> None:
    purses = Purses("a")
    [(number, _)] = purses.ask()
    purses.answer([(number, "a")], payload=encode(DedupState(TargetStatus.ALIVE, (1, 0))))
    [question] = purses.relay.questions
    purses.answer([(question.id, "a")], failure=AWAY)
    if why == "frozen":
        purses.stored["a"].frozen = "divergence"
    else:
        purses.held["purse", "a"] = None
    assert purses.ask(PAUSE_MS_MAX) == []
    purses.stored["a"].frozen = ""
    purses.held.clear()
    assert [bank for _, bank in purses.ask(PAUSE_MS_MAX)] == ["a"]


def test_a_full_recipient_evicts_concluded_senders_and_continues_once_that_is_applied() -> None:
    purses = Purses("a")
    live = purses.find("purse", "a")
    live.sends = False
    live.first_items = dict
    live.program = SimpleNamespace(settings=Settings(senders_max=1))
    live.heard = DedupTable([DedupEntry("purse/sender", (1, 2, 1), 0, b"")])
    purses.stored.clear()
    purses.relay.on_change(live)
    ((number, asked),) = purses.ask()
    assert asked == "sender"

    purses.relay.on_responses([Reply(number, payload=b"false")], 0.0)
    commands = purses.relay.take(0.0, 0)
    assert [command.kind for command in commands] == [CommandKind.FORGET]
    assert not purses.relay.urgent
    purses.relay.on_concluded(commands, [], ReadyBuilder())
    assert purses.relay.urgent
