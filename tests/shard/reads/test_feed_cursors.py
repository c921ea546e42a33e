"""Tests for where a feed resumes after a recovery, a purge or a change of its masking."""

import pytest

from cluster.errors import HistoryTrimmed, InvalidRequest
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.reads.changes import Cursor, PublicFeed
from cluster.shard.storage.keys import INDEX_MAX
from tests.shard.indexes.stored import StoredIndex, declare


@pytest.mark.parametrize(
    ("cursor", "purged", "fork", "resumed"),
    [
        (Cursor(), 30, 0, Cursor(1, since=50)),
        (Cursor(1, 9, "k", 2), 8, 5, Cursor(1, 9, "k", 2)),
        (Cursor(1, 9, "k", 2), 9, 5, HistoryTrimmed),
        (Cursor(1, 9, "", 20), 20, 0, Cursor(1, 9, "", 20)),
        (Cursor(1, 9), 11, 12, Cursor(1, 9)),
        (Cursor(1, 9), 12, 12, HistoryTrimmed),
        (Cursor(2, 9, "k", 2), 30, 0, Cursor(1)),
        (Cursor(1, 9, "k", 2), 0, 9, Cursor(1, since=2)),
        (Cursor(1, 9, "", 2), 0, 9, Cursor(1, 9, "", 2)),
        (Cursor(1 + (1 << 62), 9, "k"), 0, 0, Cursor(1, since=8)),
        (Cursor(1, INDEX_MAX), 0, 0, Cursor(1, INDEX_MAX)),
        (Cursor(1, INDEX_MAX + 1), 0, 0, InvalidRequest),
        (Cursor(1, -1), 0, 0, InvalidRequest),
    ],
)
def test_a_cursor_continues_rewinds_or_is_rejected(cursor, purged, fork, resumed):
    if isinstance(resumed, Cursor):
        assert cursor.resume_position(1, 50, purged, fork) == resumed
    else:
        with pytest.raises(resumed):
            cursor.resume_position(1, 50, purged, fork)


def test_the_basis_identifies_the_missing_code_and_a_public_feed_rejects_one_that_it_has_not_served():
    shard = StoredIndex(declare("size: int", "sizes = measure.index('size')"))
    shard.put("a", {"size": 1})
    feed, census = PublicFeed("Market", shard.aggregate, 0), shard.store.census(HASH_SPACE)
    plain, one, both, swapped = (feed.basis(3, census, lacking) for lacking in ([], [b"x"], [b"x", b"y"], [b"y", b"x"]))
    assert (plain, len({plain, one, both}), swapped) == (3, 3, both)

    feed.check(Cursor(one, 5), one)
    feed.check(Cursor(one, 5), plain)
    with pytest.raises(HistoryTrimmed):
        feed.check(Cursor(both, 5), plain)
