"""Tests for the document cache: when checkpoints are written, and which documents stay in memory."""

from __future__ import annotations

import gc
import tracemalloc
from collections import OrderedDict
from collections.abc import Callable
from itertools import pairwise

import pytest
from msgspec.structs import replace

from cluster.documents.deploy.bundle import from_path
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.runtime import Settings
from cluster.errors import CodeMissing, InvalidBundle, StorageDamaged
from cluster.foundation.session.table import SESSION_MEMORY_BYTES, Answer
from cluster.ids import DocumentId, LogIndex
from cluster.raft.lineage import Lineage
from cluster.shard.map.hashing import key_hash
from cluster.shard.model.document import DOCUMENT_MEMORY_BYTES, FREEZE_AFTER_POISON, LiveDocument
from cluster.shard.model.entries import CommandKind
from cluster.shard.model.read_observer import NO_OBSERVER
from cluster.shard.persistence.cache import CHECKPOINT_BYTES_MIN
from cluster.shard.persistence.eviction import WEIGHED_AT_ONCE, evict
from cluster.shard.persistence.housekeeping import IDLE_MS, IDLE_MS_MAX, housekeep
from cluster.shard.proposals.alarms import Alarms
from cluster.shard.proposals.asks import Asks, _Queue
from cluster.shard.proposals.connections import GRACE_MS, Connections
from cluster.shard.proposals.links import Links
from cluster.shard.proposals.pending_work import PendingWorkScanner
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.waiting.watches import WaitingWatches
from cluster.tools.local.examples import example
from tests.counting import count_lines
from tests.node.core.tally import TallyInstance, TallyLoader
from tests.shard.parts import Parts, with_tally
from tests.shard.proposals.documents import unfiltered

A = DocumentId("tally", "a")


def stored(parts: Parts) -> bytes | None:
    return parts.records.get(parts.cache.generation, A)


def test_creation_and_deletion_are_written_at_once_and_a_message_is_not() -> None:
    parts = with_tally()
    created = stored(parts)
    assert created is not None
    parts.apply(parts.add("a", 1))
    assert stored(parts) == created
    parts.apply(parts.command(CommandKind.DELETE, "a"))
    assert stored(parts) == parts.live("a").record() != created


@pytest.mark.parametrize(("indexed", "recorded"), [(True, True), (True, False), (False, True)])
def test_a_document_is_listed_as_frozen_if_the_index_and_its_checkpoint_agree(indexed: bool, recorded: bool) -> None:
    parts = with_tally()
    parts.apply(parts.add("a", 1))
    live, batch = parts.live("a"), Batch()
    live.frozen = FREEZE_AFTER_POISON if indexed else ""
    parts.cache.save_all(batch)
    live.frozen = FREEZE_AFTER_POISON if recorded else ""
    parts.records.put(batch, parts.cache.generation, A, live.record())  # as releases before 0.4 do: without the index
    parts.engine.write(batch)
    parts.cache.discard()
    assert parts.cache.list_frozen(10) == ([A] if indexed and recorded else [])


def test_a_checkpoint_is_written_when_the_commands_since_outweigh_it() -> None:
    parts = with_tally()
    live = parts.live("a")
    command_bytes = 0
    while not command_bytes or live.first_unsaved:
        command_bytes += len(parts.add("a", 1).payload) + 64
        parts.apply(parts.add("a", 1))
        assert command_bytes < 2 * CHECKPOINT_BYTES_MIN
    assert command_bytes >= max(CHECKPOINT_BYTES_MIN, live.record_bytes())
    assert stored(parts) == live.record()


@pytest.mark.parametrize("state_bytes", [1_000, 100_000])
@pytest.mark.parametrize("steps", [2_000, 50_000, 2_000_000])
def test_a_restart_repeats_no_more_steps_than_the_manual_allows(steps: int, state_bytes: int, monkeypatch) -> None:
    run = TallyInstance.run
    monkeypatch.setattr(TallyInstance, "run", lambda self, invocation: replace(run(self, invocation), steps=steps))
    monkeypatch.setattr(TallyInstance, "size_bytes", lambda self: state_bytes)
    parts = with_tally()
    live = parts.live("a")
    unsaved = most = 0
    for _ in range(400):
        parts.apply(parts.add("a", 1))
        unsaved = 0 if stored(parts) == live.record() else unsaved + steps
        most = max(most, unsaved)
    allowed = max(262_144, 4 * live.record_bytes())
    assert allowed / 2 - steps < most < allowed, "and checkpoints are not written needlessly often"


def test_an_idle_document_is_written() -> None:
    parts = with_tally()
    parts.apply(parts.add("a", 1))
    parts.housekeep(parts.now_ms + IDLE_MS - 1)
    assert "tally" in {space for space, _ in parts.cache.unsaved}
    idle_ms, batch = parts.now_ms + IDLE_MS, Batch()
    housekeep(parts.cache, idle_ms, LogIndex(parts.index), batch, set(), LogIndex(0), lambda: False, has_room=False)
    assert not batch.operations, "the log has it, and a full disk may have no room for it"
    parts.housekeep(idle_ms)
    assert not parts.cache.unsaved
    assert stored(parts) == parts.live("a").record()


def test_a_large_document_is_written_less_often() -> None:
    """Thousands of sessions are as much to write for one message as for many."""
    parts = with_tally()
    parts.apply(*[parts.add("a", 1, session=b"%16d" % number, sequence=1) for number in range(2_000)])
    parts.housekeep(parts.now_ms)
    parts.housekeep(parts.now_ms + IDLE_MS)
    assert parts.cache.unsaved
    parts.housekeep(parts.now_ms + IDLE_MS_MAX)
    assert stored(parts) == parts.live("a").record()


def test_eviction_writes_what_is_unsaved_drops_the_least_recent_and_spares_the_watched() -> None:
    parts = Parts(bytes_max=4 * DOCUMENT_MEMORY_BYTES)
    for number, key in enumerate("abcdefgh"):
        parts.now_ms = 1_000 + number
        parts.apply(parts.create(key), parts.add(key, number))
    records = {key: parts.live(key).record() for key in "abcdefgh"}
    parts.housekeep(0.0, {("tally", "a")})
    held = [key for key in "abcdefgh" if parts.cache.peek("tally", key) is not None]
    assert held[0] == "a", "watched"
    assert held[1:] == list("abcdefgh")[-len(held) + 1 :], "the most recent"
    assert 1 < len(held) < 8
    assert {key: parts.live(key).record() for key in "abcdefgh"} == records


def test_eviction_writes_and_drops_documents_in_slices_of_time() -> None:
    """There can be thousands, and large ones."""
    parts = Parts(bytes_max=4 * DOCUMENT_MEMORY_BYTES)
    parts.apply(*[parts.create(key) for key in "abcdefgh"])
    for number, key in enumerate("abcdefgh"):
        parts.now_ms = 1_000 + number
        parts.apply(parts.add(key, number))
    saved = []
    complete = False
    while not complete:
        before, batch = set(parts.cache.unsaved), Batch()
        complete = evict(parts.cache, batch, set(), lambda: True)
        parts.engine.write(batch)
        saved.append(sorted(key for _, key in before - set(parts.cache.unsaved)))
    assert saved[:4] == [[], ["a"], ["b"], ["c"]]
    assert all(len(keys) <= 1 for keys in saved)
    assert parts.cache.size_bytes <= 4 * DOCUMENT_MEMORY_BYTES


def test_documents_that_need_no_writing_leave_memory_in_slices_of_time_too() -> None:
    names = [f"k{number}" for number in range(200)]
    parts = Parts(bytes_max=4 * DOCUMENT_MEMORY_BYTES)
    parts.apply(*[parts.create(name) for name in names])
    assert not parts.cache.unsaved
    held, complete = [len(names)], False
    while not complete:
        complete = evict(parts.cache, Batch(), set(), lambda: True)
        held.append(sum(parts.cache.peek("tally", name) is not None for name in names))
    assert max(before - after for before, after in pairwise(held)) <= WEIGHED_AT_ONCE
    assert held[-1] <= 4


@pytest.mark.parametrize("watched", [False, True])
def test_a_slice_of_eviction_does_not_grow_with_the_cache(watched: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.shard.persistence.eviction.SORTED_AT_ONCE", 16)

    def longest_slice(count: int) -> int:
        parts, done, lines = Parts(), [False], []
        parts.apply(*[parts.create(f"k{number}") for number in range(count)])
        for number in range(count):
            parts.live(f"k{number}").touched_ms = number * 37 % count
        pinned = {live.id for live in parts.cache.living() if watched}
        parts.cache.budget.bytes_max = parts.cache.size_bytes // 2
        while not done[-1]:
            lines.append(count_lines(lambda: done.append(evict(parts.cache, Batch(), pinned, lambda: True))))
        kept = sorted(live.touched_ms for live in parts.cache.living())
        assert kept == list(range(count))[-len(kept) :]
        assert (len(kept) == count) == watched
        return max(lines)

    assert longest_slice(400) < 1.5 * longest_slice(80)


def test_the_memory_use_of_all_documents_is_always_known() -> None:
    parts = Parts()

    def taken() -> int:
        """As counted, which is what they take."""
        parts.housekeep(parts.now_ms)
        held = [parts.cache.peek("tally", key) for key in "abc"]
        assert parts.cache.size_bytes == sum(live.size_bytes() for live in held if live is not None)
        return parts.cache.size_bytes

    parts.apply(parts.create("a"), parts.create("b"), parts.create("c"))
    three = taken()
    assert three >= 3 * DOCUMENT_MEMORY_BYTES
    parts.apply(*[parts.add("a", number, session=bytes([number]) * 16, sequence=1) for number in range(1, 5)])
    assert taken() >= three + 4 * SESSION_MEMORY_BYTES
    parts.cache.adopt(DocumentId("tally", "a"), parts.live("b").record(), Batch())
    assert taken() < three + 4 * SESSION_MEMORY_BYTES
    parts.cache.narrow(tuple(sorted(key_hash("tally", key) for key in "ab")))  # type: ignore[arg-type]
    assert 0 < taken() < three
    parts.cache.switch_generation(1, Lineage())
    assert taken() == 0


@pytest.mark.slow
def test_a_small_document_takes_about_as_much_memory_as_it_is_counted_for() -> None:
    """Otherwise the bound of the cache would not hold: the objects of a document take many times the size of its record."""
    program = BundleLoader(Settings()).load(from_path(example("counter")).encode())
    made = LiveDocument(DocumentId("counter", "a"))
    made.epoch, made.program, made.instance = 1, program, program.new(made.id)
    made.sessions.record(bytes(16), 0, [Answer(1, bytes(8), 0, b"1", 1, 1)], 16, 16, 16)
    record = made.record()
    gc.collect()
    tracemalloc.start()
    try:
        held = [LiveDocument.load(DocumentId("counter", str(number)), record, program) for number in range(500)]
        gc.collect()
        taken = tracemalloc.get_traced_memory()[0] / len(held)
    finally:
        tracemalloc.stop()
    assert 0.75 < taken / held[0].size_bytes() < 1.25, taken


def test_without_checkpoints_nothing_unsaved_is_written_or_dropped() -> None:
    parts = with_tally(bytes_max=1, checkpoints=False)
    first = stored(parts)
    parts.apply(parts.add("a", 1))
    parts.housekeep(parts.now_ms + 10 * IDLE_MS)
    batch = Batch()
    parts.cache.save_older_than(LogIndex(99), batch)
    assert not batch
    assert stored(parts) == first
    assert parts.cache.oldest_unsaved() == 2


def test_checkpoints_that_block_log_truncation_are_written() -> None:
    parts = Parts()
    for key in "ab":
        parts.apply(parts.create(key))
    parts.apply(parts.add("a", 1))
    parts.apply(parts.add("b", 1))
    assert parts.cache.oldest_unsaved() == 3
    batch = Batch()
    parts.cache.save_older_than(LogIndex(3), batch)
    assert parts.cache.oldest_unsaved() == 4


def test_one_truncation_writes_only_the_oldest_checkpoints_that_fit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.shard.persistence.cache.TRUNCATION_BYTES_MAX", 1)
    parts = Parts()
    for key in "ab":
        parts.apply(parts.create(key))
    for key in "ba":
        parts.apply(parts.add(key, 1))
    parts.cache.save_older_than(LogIndex(4), Batch())
    assert parts.cache.oldest_unsaved() == 4


def test_a_name_without_a_document_leaves_no_trace() -> None:
    parts = Parts()
    assert parts.cache.find("tally", "nothing") is None
    assert len(parts.cache) == 0


def test_a_document_without_its_code_is_not_loaded_and_the_code_is_asked_for() -> None:
    parts = with_tally()
    batch = Batch()
    for key, _ in parts.engine.scan(Family.BUNDLES, b"", b"\xff" * 33):
        batch.delete(Family.BUNDLES, key)
    parts.engine.write(batch)
    restarted = Parts(parts.engine, with_code=False)
    with pytest.raises(CodeMissing):
        restarted.live("a")
    assert restarted.programs.missing
    assert len(restarted.cache) == 0


def test_a_state_that_does_not_load_is_corruption() -> None:
    parts = with_tally()
    batch = Batch()
    parts.records.put(batch, 0, A, parts.live("a").record().replace(b"\x91\x00", b"\xc1\x00"))
    parts.engine.write(batch)
    with pytest.raises(StorageDamaged):
        Parts(parts.engine).live("a")


@pytest.mark.parametrize(
    "look_at",
    [
        lambda parts: Alarms(
            parts.cache,
            parts.damage,
            parts.metadata,
            parts.programs,
            parts.usage,
            parts.fanout,
            parts.batcher.upgrades,
            lambda space: 0,
        )._of(("tally", "a"), 0, 1),
        lambda parts: Asks(
            parts.cache,
            parts.damage,
            parts.checks,
            parts.metadata,
            parts.usage,
            parts.traces,
            parts.batcher.builder.admits_recipient,
            int,
            lambda live: False,
        )._available(("tally", "bob@acme"), _Queue(OrderedDict(a=None)), parts.cache.begin_slice()),
        lambda parts: Connections(parts.cache, parts.damage, parts.fanout, WaitingWatches(), GRACE_MS, lambda *_: None)._find(
            ("tally", "a")
        ),
        lambda parts: Links(parts.cache, parts.damage, parts.checks, NO_OBSERVER, unfiltered)._find(("tally", "a"), 0.0),
        lambda parts: PendingWorkScanner(parts.cache, parts.damage, lambda after, most: [], lambda: [("tally", "a")]).take(0.0),
        lambda parts: (parts.cache.touch(("tally", "a")), parts.make_entries()),
    ],
    ids=["alarms", "asks", "connections", "links", "a walk", "upgrades"],
)
def test_background_work_of_the_leader_skips_and_reports_a_document_that_this_node_cannot_run(
    look_at: Callable[[Parts], object], monkeypatch: pytest.MonkeyPatch
) -> None:
    first = Parts()
    first.apply(first.create("a"))
    monkeypatch.setattr(TallyLoader, "load", refuse)
    parts = Parts(first.engine)
    look_at(parts)
    assert "a package is missing" in parts.damage.unfit


def refuse(loader: TallyLoader, bundle: bytes) -> None:
    raise InvalidBundle("a package is missing")
