"""Tests that history fetched from other replicas never restores erased data, whichever replica erased it first."""

from __future__ import annotations

import pytest

from cluster.ids import LogIndex, ShardId
from cluster.raft.lineage import Lineage
from cluster.shard.apply.cold_storage import offload_command, reload_command
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.model.document import FREEZE_AFTER_DIVERGENCE, decode_record
from cluster.shard.model.entries import CommandKind, LogCommand
from cluster.shard.persistence.last_rows import drop_packed, last_row
from cluster.shard.persistence.snapshot import MissingHistory, Piece, StoredShard
from cluster.shard.persistence.split_data import SplitChild, SplitCleanup
from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.log import ShardLog
from tests.shard.apply.operations import SECRET, A, erase, holds_secret, kept, with_forgotten_secret
from tests.shard.parts import SHARD, TALLY, Parts
from tests.shard.storage.rows import all_rows

HEIR = ShardId(2)


def history_of(parts: Parts) -> list[Piece]:
    return all_rows(parts.history)


def get(parts: Parts, pieces: list[Piece]) -> None:
    """Have a replica store history that another one has sent."""
    stored = StoredShard(
        parts.records, parts.history, ShardLog.open(parts.engine, SHARD), parts.cache, parts.programs, parts.files
    )
    stored.lacking = MissingHistory(LogIndex(0), LogIndex(99), b"")
    turn = ReadyBuilder()
    stored.write_history(pieces, pieces[-1][0], turn)
    parts.write(turn)


def test_a_replica_that_has_erased_takes_nothing_older_from_one_that_has_not() -> None:
    late, parts = with_forgotten_secret(), with_forgotten_secret()
    parts.apply(erase(parts))
    get(parts, history_of(late))
    assert not holds_secret(parts)
    assert kept(parts) == [CommandKind.ERASE]


def test_a_replica_that_skips_the_erasure_learns_of_it_from_the_history() -> None:
    """It was away, and got the record with a snapshot."""
    away, parts = with_forgotten_secret(), with_forgotten_secret()
    parts.apply(erase(parts), parts.create("a"))
    away.cache.adopt(parts.live("a").id, parts.live("a").record(), batch := Batch())
    away.engine.write(batch)
    assert holds_secret(away)
    get(away, history_of(parts))
    assert not holds_secret(away)
    assert history_of(away) == history_of(parts)


@pytest.mark.xfail(reason="docs/internals/known-faults.md")
def test_a_retired_copy_supplies_nothing_older_than_an_erasure_whose_row_is_lost() -> None:
    retired, parts = with_forgotten_secret(), with_forgotten_secret()
    parts.apply(erase(parts, history=True))
    parts.history.delete(batch := Batch(), A)
    parts.engine.write(batch)
    get(parts, history_of(retired))
    assert not holds_secret(parts)


def test_a_replica_learns_of_an_erasure_from_one_that_froze_and_erased_at_an_earlier_position() -> None:
    away, early = with_forgotten_secret(), with_forgotten_secret()
    early.live("a").frozen = FREEZE_AFTER_DIVERGENCE
    for parts in (away, early):
        for _ in range(3):
            parts.apply(parts.add("a", SECRET))
    early.apply(erase(early, history=True))
    get(away, history_of(early))
    assert history_of(away) == history_of(early)


def drop(parts: Parts) -> None:
    """Delete what the archive has of the history."""
    drop_packed(parts.cache, parts.history, A, batch := Batch())
    parts.engine.write(batch)


def erased_and_offloaded() -> tuple[Parts, LogCommand]:
    """A replica that was away until only the archive had the erasure, and the command that brings the document back."""
    away, parts = with_forgotten_secret(), with_forgotten_secret()
    parts.apply(erase(parts, history=True))
    live = parts.live("a")
    row = last_row(parts.history, live.id, live.chain)
    assert row is not None
    back = reload_command(live.id, live.record(), TALLY, row)
    parts.replay(offload_command(live.id, decode_record(live.record()), "cold/1", b"", row.first))
    drop(parts)
    assert history_of(parts) == []
    stub = parts.cache.read_checkpoint(live.id)
    assert stub is not None
    away.cache.switch_generation(1, Lineage())
    away.records.put(batch := Batch(), 1, live.id, stub)
    away.engine.write(batch)
    away.index = parts.index
    assert holds_secret(away)
    return away, back


def test_erased_data_leaves_a_replica_that_was_down_while_only_the_archive_has_the_erasure() -> None:
    away, _ = erased_and_offloaded()
    drop(away)
    assert history_of(away) == []


def test_erased_data_leaves_a_replica_if_the_document_is_rehydrated_during_a_history_fetch() -> None:
    away, back = erased_and_offloaded()
    away.cache.awaits_history = True
    away.replay(back)
    assert kept(away) == [CommandKind.ERASE]


def test_a_message_that_mentions_erasure_erases_nothing() -> None:
    parts, other = with_forgotten_secret(), with_forgotten_secret()
    other.apply(other.add("a", 1, principal="-erase@acme"))
    get(parts, history_of(other)[-1:])
    assert len(kept(parts)) == 4


def test_a_row_that_cannot_be_read_is_replaced_by_the_one_that_arrives() -> None:
    parts, other = with_forgotten_secret(), with_forgotten_secret()
    key, _ = next(iter(parts.engine.scan(Family.HISTORY, b"", b"\xff" * 16)))
    batch = Batch()
    batch.put(Family.HISTORY, key, b"rotten")
    parts.engine.write(batch)
    get(parts, history_of(other))
    assert history_of(parts) == history_of(other)


def test_an_old_shard_hands_over_nothing_that_the_new_one_has_erased() -> None:
    parts, erased = with_forgotten_secret(), with_forgotten_secret()
    erased.apply(erase(erased))
    batch = Batch()
    for name, body in history_of(erased):
        parts.history.beside(HEIR).put_named(batch, name, body)
    parts.engine.write(batch)
    left = SplitCleanup(SplitChild(HEIR, HASH_SPACE), parts.records, parts.history)
    for _ in range(9):
        batch = Batch()
        left.step(0, (0, 0), parts.cache.indexer, batch, lambda document: None)
        parts.engine.write(batch)
    assert history_of(parts) == []
    assert all_rows(parts.history.beside(HEIR)) == history_of(erased)
