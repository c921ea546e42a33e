"""Which voters have so wrong a clock that they should not be given the leadership of their shard.

A shard's time is its leader's clock, so a leader whose clock is far from the median of the voters' clocks transfers leadership
(`cluster.core.clocks`). If others gave it back, leadership would wander. So everybody who chooses a successor judges clocks as
that leader does: by the voters of the shard.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from statistics import median
from typing import Final, TypeVar

CLOCK_OFF_MS_MAX: Final = 500.0
"""A clock that is closer to the median is right."""

Voter = TypeVar("Voter")


def voters_median_ms(ahead_ms: Collection[float], voters: int) -> float | None:
    """The median of the known clocks of so many voters; None if the clocks of most are unknown."""
    return median(ahead_ms) if 2 * len(ahead_ms) > voters else None


def worse_clocks(ahead_ms: Mapping[Voter, float], voters: int, leader: Voter | None = None) -> frozenset[Voter]:
    """The voters whose clocks are wrong, and further from the median than the leader's. Empty if there is no median.

    ahead_ms: the known clocks of the voters, against any clock. voters: how many there are. leader: None to compare with a
    right clock.
    """
    middle_ms = voters_median_ms(ahead_ms.values(), voters)
    if middle_ms is None:
        return frozenset()
    off_ms = {voter: abs(each_ms - middle_ms) for voter, each_ms in ahead_ms.items()}
    leader_off_ms = off_ms.get(leader, 0.0) if leader is not None else 0.0
    return frozenset(voter for voter, each_ms in off_ms.items() if each_ms > leader_off_ms + CLOCK_OFF_MS_MAX)
