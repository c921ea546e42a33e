"""Tests for attaching isolations to archived entries."""

from cluster.node.restore.catalog.abandoned import carrying, is_same_entry
from cluster.raft.messages import Run
from cluster.shard.model.entries import Entry, Isolation, encode_entry, isolations_in

ENTRIES = [encode_entry(Entry(1, now_ms, bytes(32), [])) for now_ms in (1, 2, 3)]


def isolation(index):
    return Isolation(index, 0, "space", "a", "it hangs", (1, 1), 2)


def test_an_isolation_is_attached_to_its_own_entry_which_stays_the_same_entry():
    first, second, third = carrying(Run(5, 1, ENTRIES), [isolation(4), isolation(6), isolation(8)]).payloads
    assert (first, list(isolations_in(second)), third) == (ENTRIES[0], [isolation(6)], ENTRIES[2])
    assert [is_same_entry(second, each) for each in (*ENTRIES, b"")] == [False, True, False, False]
