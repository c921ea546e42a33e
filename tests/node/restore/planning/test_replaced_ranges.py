"""Tests that a newer source replaces exactly its own hashes in a layout, and that the rest keeps its source."""

from types import SimpleNamespace

import pytest

from cluster.node.restore.catalog.catalog import Catalog
from cluster.node.restore.planning.latest_sources import LatestSource, with_newest
from cluster.shard.model.cluster_metadata import ClusterMetadata
from tests.node.restore.planning.layouts import archived, layout_of, map_with

RANGES = {1: (0, 100), 2: (100, 200)}


def rearranged(decided, newest=(), stale=None):
    """Return the ID, range and last index of each shard. Both shards of `RANGES` fall back on a log that ends at 5.

    stale: the replacements of stale copies, by range.
    """
    system = SimpleNamespace(metadata=ClusterMetadata(shard_map=map_with(decided)))
    copies = SimpleNamespace(replacement=lambda _, __, *hashes: (stale or {}).get(hashes), extension=lambda *_: None)
    layout = with_newest(Catalog(), system, layout_of(RANGES, *archived(1, 0, 200, 5)), newest, copies)
    assert all(layout.histories[shard].last_index == source.last for shard, source in layout.sources.items())
    return [(each.shard, each.start, each.end, layout.sources[each.shard].last) for each in layout.shards]


@pytest.mark.parametrize(
    ("end", "last", "shards"),
    [
        (70, 9, [(1, 0, 40, 5), (3, 40, 70, 9), (4, 70, 100, 5), (2, 100, 200, 5)]),
        (100, 9, [(1, 0, 40, 5), (3, 40, 100, 9), (2, 100, 200, 5)]),
        (70, 5, [(1, 0, 100, 5), (2, 100, 200, 5)]),
    ],
)
def test_a_newer_source_takes_its_range_from_a_fallback(end, last, shards):
    assert rearranged(RANGES, [LatestSource(*archived(3, 40, end, last), end, has_gap=False)]) == shards


def test_a_stale_copy_is_replaced_only_in_the_range_of_the_descendant():
    decided = {1: (0, 40), 3: (40, 70), 4: (70, 100), 2: (100, 200)}
    shards = rearranged(decided, stale={(40, 70): archived(1, 0, 200, 9)})
    assert shards == [(1, 0, 40, 5), (3, 40, 70, 9), (4, 70, 100, 5), (2, 100, 200, 5)]
