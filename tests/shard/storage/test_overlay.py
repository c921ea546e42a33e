"""Tests that reads through an overlay match reads of the content with the overlay's changes applied."""

from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cluster.shard.storage.engine import Batch, Family
from cluster.shard.storage.memory import MemoryEngine
from cluster.shard.storage.overlay import Overlay
from tests.seeds import chance, stride

KEYS = [b"%c" % letter for letter in b"abcdefgh"]
PLACES = st.integers(0, len(KEYS) - 1)
CHANGES = st.lists(st.tuples(st.sampled_from(["put", "delete", "range"]), PLACES, PLACES), max_size=12)
RECORDS = Family.RECORDS


@pytest.mark.slow
@settings(max_examples=300 // stride(2), deadline=None)
@given(before=st.sets(PLACES), changes=CHANGES)
def test_reads_see_the_overlay_and_fall_through_to_the_engine(before: set[int], changes: list[tuple[str, int, int]]) -> None:
    below, whole, overlay = MemoryEngine(), MemoryEngine(), Overlay()
    first = Batch()
    for place in before:
        first.put(RECORDS, KEYS[place], b"below")
    below.write(first)
    whole.write(first)
    for number, (kind, place, other) in enumerate(changes):
        batch = Batch()
        if kind == "put":
            batch.put(RECORDS, KEYS[place], b"%d" % number)
        elif kind == "delete":
            batch.delete(RECORDS, KEYS[place])
        else:
            batch.delete_range(RECORDS, KEYS[place], KEYS[other])
        whole.write(batch)
        overlay.write(batch)
    for key in KEYS:
        found = overlay.get(RECORDS, key) if overlay.hides(RECORDS, key) else below.get(RECORDS, key)
        assert found == whole.get(RECORDS, key)
    for start, end, limit, reverse in ((b"a", b"z", None, False), (b"b", b"g", None, True), (b"c", b"z", 2, False)):
        pairs = below.scan(RECORDS, start, end, reverse=reverse)
        found = list(overlay.scan(RECORDS, start, end, pairs, limit, reverse))
        assert found == list(whole.scan(RECORDS, start, end, limit=limit, reverse=reverse))


def test_a_scan_does_not_see_later_changes() -> None:
    overlay, batch = Overlay(), Batch()
    batch.put(RECORDS, b"b", b"new")
    overlay.write(batch)
    found = overlay.scan(RECORDS, b"a", b"z", iter([(b"a", b"old"), (b"c", b"old")]), None, False)
    batch.delete_range(RECORDS, b"a", b"z")
    overlay.write(batch)
    assert [key for key, _ in found] == [b"a", b"b", b"c"]


def test_every_key_reads_as_in_an_engine_after_each_change() -> None:
    source = chance()
    for _ in range(40):
        whole, overlay, first = MemoryEngine(), Overlay(), Batch()
        for key in KEYS:
            first.put(RECORDS, key, b"below")
        whole.write(first)

        for number in range(6):
            batch, key, end = Batch(), source.choice(KEYS), source.choice(KEYS)
            if source.random() < 0.6:
                batch.delete_range(RECORDS, key, end)
            elif source.random() < 0.6:
                batch.put(RECORDS, key, b"%d" % number)
            else:
                batch.delete(RECORDS, key)
            whole.write(batch)
            overlay.write(batch)

            found = [overlay.get(RECORDS, key) if overlay.hides(RECORDS, key) else b"below" for key in KEYS]
            assert found == [whole.get(RECORDS, key) for key in KEYS]
            below = ((key, b"below") for key in KEYS[1:-1])
            assert [*overlay.scan(RECORDS, b"b", b"h", below, None, False)] == [*whole.scan(RECORDS, b"b", b"h")]
