"""Tests for HistoryStore, which stores a document's consecutive commands by epoch and index, and reports gaps."""

from __future__ import annotations

import pytest

from cluster.errors import HistoryTrimmed, InvalidName, StorageDamaged
from cluster.ids import DocumentId, ShardId
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Batch, Engine, Family
from cluster.shard.storage.history import HistoryStore, erase_history
from cluster.shard.storage.memory import MemoryEngine
from tests.shard.storage.rows import all_rows

SHARD = ShardId(3)
LOBBY = DocumentId("chat", "lobby")
Rows = list[tuple[int, int, bytes]]


def append(engine: Engine, history: HistoryStore, document: DocumentId, epoch: int, *rows: tuple[int, int]) -> None:
    batch = Batch()
    for first, count in rows:
        history.append(batch, document, epoch, first, count, b"%d+%d" % (first, count))
    engine.write(batch)


def read(history: HistoryStore, from_index: int, epoch: int = 1, limit: int = 1_000, document: DocumentId = LOBBY) -> Rows:
    return list(history.read(document, epoch, from_index, limit))


def test_reads_begin_with_the_value_that_holds_the_index(engine: Engine) -> None:
    history = HistoryStore(engine, SHARD)
    append(engine, history, LOBBY, 1, (1, 2), (3, 300), (303, 1))
    everything = [(1, 2, b"1+2"), (3, 300, b"3+300"), (303, 1, b"303+1")]
    assert read(history, 0) == everything
    assert read(history, 1) == everything
    assert read(history, 2) == everything
    assert read(history, 3) == everything[1:]
    assert read(history, 302) == everything[1:]
    assert read(history, 303) == everything[2:]
    assert read(history, 304) == []
    assert read(history, 1, limit=2) == everything[:1]
    assert read(history, 2, limit=2) == everything[:2]
    assert read(history, 2, limit=302) == everything


def test_documents_epochs_and_shards_are_separate(engine: Engine) -> None:
    history = HistoryStore(engine, SHARD)
    append(engine, history, LOBBY, 1, (1, 1))
    append(engine, history, LOBBY, 2, (1, 5))
    append(engine, history, DocumentId("chat", "lobby2"), 1, (1, 7))
    append(engine, history, DocumentId("cha", "tlobby"), 1, (1, 8))
    append(engine, HistoryStore(engine, ShardId(4)), LOBBY, 1, (1, 9))
    assert read(history, 1) == [(1, 1, b"1+1")]
    assert read(history, 1, epoch=2) == [(1, 5, b"1+5")]
    assert read(history, 1, epoch=3) == []


def test_appending_again_in_replay_changes_nothing(engine: Engine) -> None:
    history = HistoryStore(engine, SHARD)
    append(engine, history, LOBBY, 1, (1, 2), (3, 1))
    before = list(engine.scan(Family.HISTORY, b"", b"\xff"))
    append(engine, history, LOBBY, 1, (1, 2), (3, 1))
    assert list(engine.scan(Family.HISTORY, b"", b"\xff")) == before


def test_a_read_before_the_retained_range_reports_the_earliest_index(engine: Engine) -> None:
    history = HistoryStore(engine, SHARD)
    append(engine, history, LOBBY, 1, (3, 2), (5, 2))
    assert history.earliest_index(LOBBY, 1) == 3
    assert read(history, 3) == [(3, 2, b"3+2"), (5, 2, b"5+2")]
    with pytest.raises(HistoryTrimmed) as told:
        read(history, 1)
    assert told.value.details["earliest"] == "3"


def test_a_gap_left_by_a_snapshot_is_reported_and_can_be_filled(engine: Engine) -> None:
    history = HistoryStore(engine, SHARD)
    append(engine, history, LOBBY, 1, (1, 2), (9, 1))
    rows = history.read(LOBBY, 1, 1, 100)
    assert next(rows) == (1, 2, b"1+2")
    with pytest.raises(HistoryTrimmed):
        next(rows)
    append(engine, history, LOBBY, 1, (3, 6))
    assert [row[0] for row in read(history, 1)] == [1, 3, 9]


def test_delete_spares_other_documents(engine: Engine) -> None:
    history, other = HistoryStore(engine, SHARD), DocumentId("chat", "lobby2")
    append(engine, history, LOBBY, 1, (1, 1))
    append(engine, history, other, 1, (1, 1))
    batch = Batch()
    history.delete(batch, LOBBY)
    engine.write(batch)
    assert history.earliest_index(LOBBY, 1) is None
    assert read(history, 1, document=other) == [(1, 1, b"1+1")]


def test_a_whole_history_moves_to_another_node(engine: Engine) -> None:
    history, other = HistoryStore(engine, SHARD), MemoryEngine()
    for name in range(100):
        append(engine, history, DocumentId("chat", f"d{name}"), 1, (1, 2), (3, 1))
    copy, batch = HistoryStore(other, ShardId(8)), Batch()
    for name_bytes, body in all_rows(history):
        copy.put_named(batch, name_bytes, body)
    other.write(batch)
    for name in range(100):
        assert read(copy, 1, document=DocumentId("chat", f"d{name}")) == [(1, 2, b"1+2"), (3, 1, b"3+1")]


@pytest.mark.parametrize("name", [b"", b"chat\0a" + b"\0" * 12, b"chat\0a\0" + b"\0" * 11, b"\0a\0" + b"\0" * 12])
def test_names_from_other_nodes_are_checked(name: bytes) -> None:
    batch = Batch()
    with pytest.raises(InvalidName):
        HistoryStore(MemoryEngine(), SHARD).put_named(batch, name, b"")
    assert not batch


def test_erase_affects_only_its_shard(engine: Engine) -> None:
    history, neighbour = HistoryStore(engine, SHARD), HistoryStore(engine, ShardId(4))
    append(engine, history, LOBBY, 1, (1, 1))
    append(engine, neighbour, LOBBY, 1, (1, 1))
    batch = Batch()
    erase_history(SHARD, batch)
    engine.write(batch)
    assert (read(history, 1), read(neighbour, 1)) == ([], [(1, 1, b"1+1")])


def test_every_flipped_bit_of_a_value_is_detected() -> None:
    engine = MemoryEngine()
    history = HistoryStore(engine, SHARD)
    append(engine, history, LOBBY, 1, (1, 1))
    key = keys.history_entry(keys.history_document(SHARD, LOBBY), 1, 1)
    good = engine.get(Family.HISTORY, key)
    assert good is not None
    for bit in range(8 * len(good)):
        rotten = bytearray(good)
        rotten[bit // 8] ^= 1 << bit % 8
        engine.corrupt(Family.HISTORY, key, bytes(rotten))
        with pytest.raises(StorageDamaged):
            read(history, 1)


@pytest.mark.parametrize("document", [DocumentId("s", "k"), LOBBY])
def test_keys_of_wide_epochs_sort_after_the_others_which_keep_their_bytes(document: DocumentId) -> None:
    prefix = keys.history_document(SHARD, document)
    epochs = [0, 1, 0xFFFF_FFFE, 0xFFFF_FFFF, 1 << 32, 1_780_000_000_000_001, keys.EPOCH_MAX]
    positions = [(epoch, index) for epoch in epochs for index in (0, 0xFFFF_FFFF, keys.INDEX_MAX)]
    made = [keys.history_entry(prefix, *position) for position in positions]
    assert made == sorted(made)
    assert [keys.history_position(key) for key in made] == positions
    assert keys.history_entry(prefix, 2, 3) == prefix + bytes.fromhex("000000020000000000000003")
    for name in [key[len(keys.history_shard(SHARD)) :] for key in made]:
        keys.check_history_name(name)
        assert keys.history_document_of(name) == document


@pytest.mark.parametrize("epoch", ["ffffffff", "ffffffff0000000000000001", "ffffffff0020000000000000"])
def test_a_name_with_an_epoch_in_the_wrong_form_is_refused(epoch: str) -> None:
    with pytest.raises(InvalidName, match="invalid epoch"):
        keys.check_history_name(b"s\0k\0" + bytes.fromhex(epoch) + bytes(8))
