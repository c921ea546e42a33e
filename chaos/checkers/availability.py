"""Measures write availability from the times of acknowledgements."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

WINDOW_MS = 100.0


@dataclass(frozen=True, slots=True)
class Availability:
    """The write availability of a cluster over a period.

    pause_ms: the longest interval without an acknowledged write from any client.
    share: the fraction of the intervals of length `WINDOW_MS` that contain an acknowledged write.
    """

    pause_ms: float
    share: float


def availability(acknowledged_ms: Iterable[float], began_ms: float, ended_ms: float) -> Availability:
    """The availability between `began_ms` and `ended_ms`. acknowledged_ms: when writes were acknowledged."""
    assert ended_ms > began_ms, "some time must have passed"
    times = sorted(at_ms for at_ms in acknowledged_ms if began_ms <= at_ms < ended_ms)
    pauses = [later - earlier for earlier, later in zip([began_ms, *times], [*times, ended_ms], strict=True)]
    windows = {int((at_ms - began_ms) / WINDOW_MS) for at_ms in times}
    whole = max(1, round((ended_ms - began_ms) / WINDOW_MS))
    return Availability(max(pauses), min(1.0, len(windows) / whole))
