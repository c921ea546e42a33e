"""Identifies the voters whose clocks are too skewed for them to lead their shard.

A shard's time is its leader's clock, so a leader whose clock is far from the median of its voters' clocks transfers leadership
(`cluster.node.core.clocks`). If another mechanism transferred it back, leadership would oscillate. All code that chooses a
leader therefore applies the same test, relative to the shard's voters.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from statistics import median
from typing import Final, TypeVar

CLOCK_OFF_MS_MAX: Final = 500.0
"""The maximum distance from the median at which a clock counts as correct."""

Voter = TypeVar("Voter")


def voters_median_ms(ahead_ms: Collection[float], voters: int) -> float | None:
    """Return the median of the known clocks, or None unless they make up a majority of the `voters` voters."""
    return median(ahead_ms) if 2 * len(ahead_ms) > voters else None


def worse_clocks(ahead_ms: Mapping[Voter, float], voters: int, leader: Voter | None = None) -> frozenset[Voter]:
    """Return the voters whose clocks are significantly further from the median than the leader's. Empty without a median.

    ahead_ms: the known voter clocks, as offsets from any common reference.
    voters: the total number of voters.
    leader: the current leader, or None to compare with a correct clock.
    """
    middle_ms = voters_median_ms(ahead_ms.values(), voters)
    if middle_ms is None:
        return frozenset()
    off_ms = {voter: abs(each_ms - middle_ms) for voter, each_ms in ahead_ms.items()}
    leader_off_ms = off_ms.get(leader, 0.0) if leader is not None else 0.0
    return frozenset(voter for voter, each_ms in off_ms.items() if each_ms > leader_off_ms + CLOCK_OFF_MS_MAX)
