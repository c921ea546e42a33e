"""Tests that a leader's incremental scan visits every document that has pending work."""

from __future__ import annotations

import math

import pytest

from cluster.errors import CodeMissing, StaleRoute, StorageDamaged
from cluster.errors.not_ready import DocumentBusy
from cluster.ids import DocumentId
from cluster.shard.proposals import pending_work as walk_module
from cluster.shard.proposals.pending_work import LATER_MS, PendingWorkScanner
from tests.shard.lone_replica import raising
from tests.shard.parts import Parts

KEYS = ["a", "b", "c", "d", "e"]


@pytest.fixture
def parts(monkeypatch: pytest.MonkeyPatch) -> Parts:
    """Five documents, of which two are looked at together."""
    monkeypatch.setattr(walk_module, "AT_ONCE", 2)
    parts = Parts()
    parts.apply(*[parts.create(key) for key in KEYS])
    return parts


def index(after: bytes, most: int) -> list[bytes]:
    """Of the documents from c on."""
    return [name for name in (b"tally\0%b" % key.encode() for key in KEYS[2:]) if name > after][:most]


def keys(found: list[object]) -> str:
    return "".join(live.id.key for live in found)  # type: ignore[attr-defined]


def test_documents_in_memory_come_first_and_then_those_of_the_index(parts: Parts) -> None:
    walk = PendingWorkScanner(parts.cache, parts.damage, index, lambda: [("tally", "b"), ("tally", "a")])
    assert [keys(walk.take(0.0)) for _ in range(4)] == ["ab", "cd", "e", ""]
    assert walk.due_ms == math.inf


def test_there_is_a_pause_between_two_batches(parts: Parts) -> None:
    walk = PendingWorkScanner(parts.cache, parts.damage, index, list)
    assert keys(walk.take(100.0, pause_ms=10.0)) == "cd"
    assert (walk.due_ms, walk.take(109.0)) == (110.0, [])
    assert keys(walk.take(110.0)) == "e"


def test_a_scan_restarts_if_a_document_was_skipped(parts: Parts, monkeypatch: pytest.MonkeyPatch) -> None:
    def find(space: str, key: str) -> object:
        if key == "d":
            raise CodeMissing("not yet")
        return found(space, key)

    found = parts.cache.find
    monkeypatch.setattr(type(parts.cache), "find", lambda cache, space, key: find(space, key))
    walk = PendingWorkScanner(parts.cache, parts.damage, index, list)
    assert [keys(walk.take(0.0)) for _ in range(3)] == ["c", "e", ""]
    assert walk.due_ms == LATER_MS
    monkeypatch.undo()
    assert keys(walk.take(LATER_MS)) == "cde"


def test_a_finished_scan_can_be_resumed(parts: Parts) -> None:
    walk = PendingWorkScanner(parts.cache, parts.damage, lambda after, most: [], lambda: [("tally", "a")])
    assert [keys(walk.take(0.0)) for _ in range(2)] == ["a", ""]
    walk.again(50.0)
    assert walk.due_ms == 50.0 + LATER_MS
    assert keys(walk.take(1_000.0)) == "a"


def test_documents_that_left_with_a_split_are_skipped(parts: Parts, monkeypatch: pytest.MonkeyPatch) -> None:
    def gone(*_: object) -> None:
        raise StaleRoute("it left", shard_map_version=1, split=None)

    monkeypatch.setattr(type(parts.cache), "find", gone)
    walk = PendingWorkScanner(parts.cache, parts.damage, index, list)
    assert [walk.take(0.0) for _ in range(3)] == [[], [], []]
    assert walk.due_ms == math.inf


def test_corruption_is_recorded_and_the_scan_continues_later(parts: Parts) -> None:
    def damaged(after: bytes, most: int) -> list[bytes]:
        raise StorageDamaged("a page of the index")

    walk = PendingWorkScanner(parts.cache, parts.damage, damaged, list)
    assert walk.take(0.0) == []
    assert (parts.damage.unreadable, walk.due_ms) == ("a page of the index", LATER_MS)


def test_only_a_busy_document_is_visited_again(parts: Parts, monkeypatch: pytest.MonkeyPatch) -> None:
    def find(cache: object, space: str, key: str) -> object:
        if key == "d":
            raise DocumentBusy(DocumentId(space, key))
        return found(space, key)

    found = parts.cache.find
    monkeypatch.setattr(type(parts.cache), "find", find)
    walk = PendingWorkScanner(parts.cache, parts.damage, index, list)
    assert [keys(walk.take(0.0)) for _ in range(3)] == ["c", "e", ""]
    monkeypatch.undo()
    assert [keys(walk.take(now_ms)) for now_ms in (LATER_MS, 2 * LATER_MS)] == ["d", ""]
    assert walk.due_ms == math.inf


def test_documents_in_memory_are_visited_in_batches_too(parts: Parts) -> None:
    walk = PendingWorkScanner(parts.cache, parts.damage, index, lambda: [("tally", key) for key in "cba"])
    assert [keys(walk.take(0.0)) for _ in range(2)] == ["ab", "c"]


def test_an_unreadable_document_is_reported_as_damage(parts: Parts, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(type(parts.cache), "find", raising(StorageDamaged("bad")))
    walk = PendingWorkScanner(parts.cache, parts.damage, index, list)
    assert (walk.take(0.0), parts.damage.unreadable) == ([], "bad")


def test_a_document_that_stays_busy_is_tried_once_in_each_round(parts: Parts, monkeypatch: pytest.MonkeyPatch) -> None:
    def find(cache: object, space: str, key: str) -> object:
        tried.append(key)
        raise DocumentBusy(DocumentId(space, key))

    tried: list[str] = []
    monkeypatch.setattr(type(parts.cache), "find", find)
    walk = PendingWorkScanner(parts.cache, parts.damage, lambda after, most: [], lambda: [("tally", "a")])
    for number in range(3):
        walk.take(number * LATER_MS)
    assert tried == ["a"] * 3
