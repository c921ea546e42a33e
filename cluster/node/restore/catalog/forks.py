"""Matches the recoveries that the metadata records with the archived timelines that they began.

A record has only the end of the survivor's log. The fork is the next index, unless the survivor padded its log up to its newest
checkpoint (`cluster.node.core.replicas.quorum_recovery`).
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from cluster.ids import ShardId
from cluster.node.restore.catalog.source import LogLineages
from cluster.shard.map.recoveries import Recovery

CLOCK_SKEW_MS: Final = 60_000
"""The assumed upper bound on the clock skew between two shards."""


def forks_by_shard(timelines: LogLineages, recoveries: Iterable[Recovery]) -> dict[ShardId, list[int]]:
    """Return the forks of each shard's recorded recoveries, oldest first."""
    records: dict[ShardId, list[tuple[int, int]]] = {}
    for recovery in recoveries:
        for row in recovery.shards:
            records.setdefault(row.shard, []).append((row.last_index + 1, recovery.at_ms))
    return {shard: _forks(timelines, shard, own) for shard, own in records.items()}


def _forks(timelines: LogLineages, shard: ShardId, records: list[tuple[int, int]]) -> list[int]:
    """Return the fork of each record, which consists of the index after the survivor's log and the time.

    If no timeline begins at that index, the record matches the timeline closest in time that could have been padded from there,
    has no other record and did not begin later.
    """
    branches = {
        each
        for timeline in timelines.of(shard).values()
        for each in zip((0, *timeline.lineage.forks), timeline.lineage.forks, timeline.lineage.numbers, strict=False)
    }

    times = dict(records)  # an interrupted recovery may be recorded again
    forks: dict[int, int] = {fork: fork for _, fork, _ in branches if fork in times}
    for first, at_ms in times.items():
        if first not in forks:
            taken = set(forks.values())
            padded = [
                (abs(number * 1000 - at_ms), fork)
                for previous, fork, number in branches
                if previous < first < fork and fork not in taken and number * 1000 <= at_ms + CLOCK_SKEW_MS
            ]
            forks[first] = min(padded)[1] if padded else first
    return [forks[first] for first, _ in records]
