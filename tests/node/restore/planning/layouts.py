"""Layouts and sources that are written down, for the passes of the planner that read no object."""

from cluster.node.restore.catalog.source import RestoreSource
from cluster.node.restore.planning.layout import Layout
from cluster.raft.lineage import UNFORKED
from cluster.shard.map.map import MapState, Shard
from cluster.shard.recovery.surveys import ArchivedHistory


def map_with(ranges):
    """Return the map of the system shard and of the shards with these ranges, by ID."""
    return MapState(1, 1, tuple(Shard(shard, *each, 1, ()) for shard, each in {0: (0, 0), **ranges}.items()))


def archived(shard, start, end, last, lineage=UNFORKED):
    """Return the history and the source of a shard whose log ends at `last`."""
    history = ArchivedHistory(shard, start, end, lineage.timeline, 1, 1, last, 0, True)
    return history, RestoreSource(None, [], lineage, last)


def layout_of(ranges, history, source):
    """Return a layout in which all shards have one source."""
    return Layout(map_with(ranges), dict.fromkeys(ranges, source), dict.fromkeys(ranges, history))
