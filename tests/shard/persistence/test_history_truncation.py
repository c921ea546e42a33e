"""Tests for the checkpoint that replaces truncated history: it exists when a document is reused, and is deleted on erasure."""

from __future__ import annotations

import msgspec
import pytest

from cluster.ids import LogIndex, ShardId
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.document import decode_record
from cluster.shard.model.entries import decode_first_row, decode_row, encode_row
from cluster.shard.persistence.history_truncation import HistoryTruncator, first_record
from cluster.shard.persistence.snapshot import StoredShard
from cluster.shard.persistence.split_data import SplitChild, SplitCleanup
from cluster.shard.storage.engine import Batch
from cluster.shard.storage.log import ShardLog
from tests.shard.apply.operations import SECRET, A, erase, holds_secret, kept, offloaded, with_forgotten_secret
from tests.shard.parts import SHARD, Parts, with_tally

HEIR = ShardId(2)
LATER_MS = 1 << 50


def resting() -> Parts:
    """A document that holds a secret, and whose old history is deleted."""
    parts = with_forgotten_secret()
    parts.apply(parts.add("a", SECRET))
    parts.save_all()
    old = HistoryTruncator(parts.cache, parts.history)
    old.cut(A, LATER_MS, batch := Batch())
    parts.engine.write(batch)
    assert len(kept(parts)) == 1
    return parts


def numbers(parts: Parts) -> list[int]:
    """What the document held where its history begins."""
    record = first_record(parts.cache, parts.history, A)
    return msgspec.msgpack.decode(decode_record(record).state, type=list[int])


def test_a_document_that_is_used_again_keeps_its_earlier_state_viewable() -> None:
    parts = resting()
    before = numbers(parts)
    assert before[-1] == SECRET
    for amount in (1, 2):
        parts.apply(parts.add("a", amount))
        parts.save_all()
        assert numbers(parts) == before
    assert len(kept(parts)) == 3


def test_the_earlier_state_is_viewable_if_the_history_was_deleted_while_the_document_was_cold() -> None:
    parts = with_forgotten_secret()
    parts.save_all()
    away, back = offloaded(parts)
    old = HistoryTruncator(parts.cache, parts.history)
    parts.replay(away)
    old.cut(A, LATER_MS, batch := Batch())
    parts.engine.write(batch)
    parts.replay(back)
    before = numbers(parts)
    parts.apply(parts.add("a", 1))
    parts.save_all()
    assert numbers(parts) == before


def test_the_earlier_state_is_viewable_if_the_document_is_rehydrated_and_used_in_one_turn() -> None:
    """After a restart, a turn has many entries, and the disk has nothing of them yet."""
    parts = with_forgotten_secret()
    parts.save_all()
    away, back = offloaded(parts)
    before = msgspec.msgpack.decode(decode_record(back.payload).state)
    parts.replay(away)
    HistoryTruncator(parts.cache, parts.history).cut(A, LATER_MS, batch := Batch())
    parts.engine.write(batch)
    turn = ReadyBuilder()
    for command in (back, parts.add("a", 1)):
        parts.commit([command], turn, awaited=False)
        parts.cache.save_all(turn.batch)
    parts.engine.write(turn.batch)
    assert numbers(parts) == before


def test_a_history_never_begins_with_a_state_that_other_replicas_have_replaced() -> None:
    parts = with_tally()
    for _ in range(30):
        parts.apply(parts.add("a", 1))
    parts.save_all()
    old_ms, parts.now_ms = parts.now_ms, parts.now_ms + 1_000
    parts.apply(parts.add("a", 1))
    old = HistoryTruncator(parts.cache, parts.history)
    old.cut(A, old_ms + 1, batch := Batch())
    parts.engine.write(batch)
    chosen = parts.history.ending_at(A, (1, 31))
    assert chosen is not None
    assert decode_first_row(parts.history.first(A).body).later
    theirs = encode_row(msgspec.structs.replace(decode_row(chosen.body), after=b"theirs"))
    parts.history.append(batch := Batch(), A, chosen.epoch, chosen.first_index, chosen.count, theirs)
    parts.engine.write(batch)
    old.cut(A, old_ms + 1, batch := Batch())
    parts.engine.write(batch)
    first = decode_first_row(parts.history.first(A).body)
    assert (first.record, first.later, len(kept(parts))) == (None, b"", 32)


@pytest.mark.parametrize("earlier", [False, True], ids=["same batch", "earlier"])
def test_the_earlier_state_is_viewable_if_a_new_shard_uses_the_document_before_its_history_arrives(earlier: bool) -> None:
    """Within one batch, neither shard sees what the other one writes."""
    parts = resting()
    before = parts.cache.read_checkpoint(A)
    assert before is not None
    parts.apply(parts.add("a", 1))
    theirs, history = parts.records.beside(HEIR), parts.history.beside(HEIR)
    theirs.put(batch := Batch(), theirs.generation, A, parts.live("a").record() if earlier else before)
    parts.engine.write(batch)
    parts.records.interval = (0, 1)
    leaving, is_done = SplitCleanup(SplitChild(HEIR, HASH_SPACE), parts.records, parts.history), False
    while not is_done:
        is_done = leaving.step(parts.cache.generation, (0, 1), parts.cache.indexer, batch := Batch(), lambda document: None)
        theirs.put(batch, theirs.generation, A, parts.live("a").record())
        parts.engine.write(batch)
    first = history.first(A)
    assert first is not None
    assert decode_first_row(first.body).record == before


@pytest.mark.parametrize("history", [False, True])
def test_an_erasure_leaves_no_copy(history: bool) -> None:
    parts = resting()
    parts.live("a").instance.numbers.clear()  # type: ignore[union-attr]
    parts.apply(erase(parts, history=history))
    assert not holds_secret(parts)


def test_a_replica_infers_missing_history_from_the_checkpoints_it_receives() -> None:
    """Who sends them may have been restarted, and not have applied again what its records have."""
    parts, other = with_forgotten_secret(), Parts()
    parts.save_all()
    (piece,) = parts.records.scan_all(parts.cache.generation, b"", 1 << 20)
    stored = StoredShard(
        other.records, other.history, ShardLog.open(other.engine, SHARD), other.cache, other.programs, other.files
    )
    stored.begin(LogIndex(1), turn := ReadyBuilder())
    stored.write([piece], LogIndex(1), turn)
    assert stored.partial is not None
    assert stored.partial.through == decode_record(piece[1]).applied_through > 1
