"""Tests that filling a gap returns every row in it, and skips the history before it."""

from __future__ import annotations

from unittest.mock import patch

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.ids import DocumentId
from cluster.shard.model.entries import row_index
from cluster.shard.persistence import changed_documents
from cluster.shard.persistence.changed_documents import ChangedDocuments
from cluster.shard.persistence.history_scan import PAGE_ROWS, SEEK_BYTES, SEEK_ROWS, scan_since
from cluster.shard.persistence.snapshot import MissingHistory, read_history
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Batch
from cluster.shard.storage.history import HistoryStore
from cluster.shard.storage.memory import MemoryEngine

RUNS = st.lists(
    st.tuples(st.sampled_from(["a", "ab", "b", "c"]), st.sampled_from([0, 0, 1, 1 << 40]), st.integers(1, 30)), max_size=8
)


def stored(runs, row_bytes=0):
    """Store runs of (key, rise of the epoch, rows). Return the history, and the key and name of each entry's row."""
    engine, batch, ends, rows = MemoryEngine(), Batch(), {}, []
    history = HistoryStore(engine, 1)
    for key, rise, count in runs:
        document, (epoch, start) = DocumentId("s", key), ends.get(key, (1, 1))
        epoch, start = epoch + rise, 1 if rise else start
        ends[key] = epoch, start + 2 * count
        for index in range(start, start + 2 * count, 2):
            rows.append((key, history.name_at(document, epoch, index)))
            history.append(batch, document, epoch, index, 2, msgspec.msgpack.encode([len(rows), 0, bytes(row_bytes)]))
    engine.write(batch)
    return history, rows


def fill(history, first, last, bytes_max, changed=None):
    names, after, total = [], b"", 0
    while True:
        rows, through, read_bytes = read_history(
            history, MissingHistory(first, last, after), bytes_max, changed and changed.list_after(after)
        )
        names, total = names + [name for name, _ in rows], total + read_bytes
        if not through:
            return names, total
        assert through > after
        after = through


@given(RUNS, st.sampled_from([0, 5_000]), st.sampled_from([1, 500, 20_000]), st.data())
def test_a_gap_is_filled_with_its_rows_and_the_row_before_them(runs, row_bytes, bytes_max, data):
    history, rows = stored(runs, row_bytes)
    first = data.draw(st.integers(0, len(rows)))
    last = data.draw(st.integers(first, len(rows)))
    names, _ = fill(history, first, last, bytes_max)
    before = {name for key, name in dict(rows[:first]).items() if key in dict(rows[first:last])}
    assert names == sorted(set(names))
    assert before | {name for _, name in rows[first:last]} <= set(names) <= {name for _, name in rows[:last]}


@pytest.mark.slow
@given(RUNS.filter(bool), st.sampled_from([1, 500, 20_000]), st.integers(1, 3), st.data())
def test_the_list_of_changed_documents_yields_their_rows_and_no_others(runs, bytes_max, requested_max, data):
    history, rows = stored(runs)
    first = data.draw(st.integers(1, len(rows)))
    changed = ChangedDocuments(first)
    last_entries = {key: entry for entry, (key, _) in enumerate(rows, 1)} | {"aa": None}  # a tombstone without rows
    for key, entry in sorted(last_entries.items()):
        changed.add(b"s\0" + key.encode(), entry)

    with patch.object(changed_documents, "REQUESTED_MAX", requested_max):
        names, _ = fill(history, first, len(rows), bytes_max, changed)
    assert names == sorted(set(names))
    assert {name for _, name in rows[first:]} <= set(names) <= {name for key, name in rows if key in dict(rows[first:])}


def test_the_list_is_not_used_for_an_earlier_gap_or_once_it_has_overflowed(monkeypatch):
    monkeypatch.setattr(changed_documents, "COLLECTED_MAX", 1)
    changed = ChangedDocuments(5)
    changed.add(b"s\0a", 6)
    assert [changed.covers(first) for first in (4, 5, 6)] == [False, True, True]
    changed.add(b"s\0b", 6)
    assert not changed.covers(5)


def test_the_cost_of_a_gap_hardly_depends_on_the_history_before_it():
    def read_bytes(length):
        history, rows = stored([(key, 0, length) for key in "abc"] + [("b", 0, 5)])
        return fill(history, len(rows) - 5, len(rows), 1 << 20)[1]

    assert read_bytes(500) < 1.2 * read_bytes(50)


@pytest.mark.parametrize("first", [0, 1])
def test_a_page_of_many_small_histories_is_bounded_by_rows(first):
    history, rows = stored([(f"{number:04}", 0, 1) for number in range(3 * PAGE_ROWS)])
    page, _, _ = read_history(history, MissingHistory(first, len(rows), b""), 1 << 30)
    assert len(page) == PAGE_ROWS - first
    assert fill(history, first, len(rows), 1 << 30)[0] == [name for _, name in rows[first:]]


def test_a_new_replica_needs_no_list():
    assert not ChangedDocuments(0).covers(5)


def scan(history, since, bytes_max=1 << 20):
    """Return the entries of the rows in the first page, and the bytes that were read beyond those rows."""
    page, _, read_bytes = scan_since(history, since, b"", bytes_max)
    entries = [row_index(body[keys.HISTORY_COUNT_BYTES :]) for _, body in page]
    return entries, read_bytes - sum(len(name) + len(body) for name, body in page)


@pytest.mark.parametrize(
    ("runs", "row_bytes", "since", "entries"),
    [
        ([("a", 0, 22)], 0, 20, [*range(1, SEEK_ROWS + 1), 20, 21, 22]),
        ([("a", 0, 22)], SEEK_BYTES // 2, 20, [1, 2, 20, 21, 22]),
        ([("a", 0, 5), ("b", 0, 17)], 0, 20, [*range(1, 5 + SEEK_ROWS + 1), 20, 21, 22]),
    ],
)
def test_a_scan_skips_to_the_last_old_row_once_a_history_is_worth_a_seek(runs, row_bytes, since, entries):
    found, searched_bytes = scan(stored(runs, row_bytes)[0], since)
    assert (found, searched_bytes > row_bytes) == (entries, True)


@pytest.mark.parametrize(("since", "searches"), [(0, False), (SEEK_ROWS - 1, False), (SEEK_ROWS, True)])
def test_new_rows_cause_no_search(since, searches):
    entries, searched_bytes = scan(stored([("a", 0, 20)])[0], since)
    assert (entries, searched_bytes != 0) == ([*range(1, 21)], searches)


def test_a_page_has_the_rows_that_fit_beside_its_searches():
    history, _ = stored([("a", 0, 20)], SEEK_BYTES)
    row_bytes = sum(map(len, next(history.walk(b"", None))))
    assert [scan(history, 0, 2 * row_bytes - short)[0] for short in (0, 1)] == [[1, 2], [1]]
    assert scan(history, 10, 3 * row_bytes)[0] == [1]


def test_the_search_passes_a_row_at_the_very_start_of_an_epoch():
    engine = MemoryEngine()
    history = HistoryStore(engine, 1)
    batch = Batch()
    for entry, position in enumerate([*[(1, index) for index in range(1, 21)], (2, 0)], 1):
        history.append(batch, DocumentId("s", "a"), *position, 1, msgspec.msgpack.encode([entry, 0]))
    engine.write(batch)
    assert scan(history, 20)[0] == [*range(1, SEEK_ROWS + 1), 20, 21]
