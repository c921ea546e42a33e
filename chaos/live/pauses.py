"""Attributes the pauses that clients observe to injected faults. All times are in seconds on one monotonic clock."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Final

PAUSE_S: Final = 1.0
"""The threshold for a pause. Shorter waits are ignored, because an election can take this long."""
AFTERMATH_S: Final = 5.0
"""A pause that begins more than this long after a fault has ended is not attributed to that fault."""


@dataclass(frozen=True, slots=True)
class Fault:
    """A fault that was injected into a node. An instantaneous fault, such as a crash, has equal start and end times."""

    what: str
    began_s: float
    ended_s: float


@dataclass(frozen=True, slots=True)
class Pause:
    """An interval in which clients waited unusually long for the cluster.

    who: "writers" or "viewers".
    count: the number of overlapping waits that were merged into it.
    """

    who: str
    began_s: float
    ended_s: float
    count: int = 1

    @property
    def lasted_s(self) -> float:
        """The time from the start of the first wait to the end of the last."""
        return self.ended_s - self.began_s


def merged(pauses: Iterable[Pause]) -> list[Pause]:
    """Merge overlapping pauses with the same `who`. The result is in time order."""
    found: list[Pause] = []
    newest: dict[str, int] = {}
    for pause in sorted(pauses, key=lambda each: each.began_s):
        at = newest.get(pause.who)
        if at is not None and pause.began_s <= found[at].ended_s:
            before = found[at]
            found[at] = replace(before, ended_s=max(before.ended_s, pause.ended_s), count=before.count + pause.count)
        else:
            newest[pause.who] = len(found)
            found.append(pause)
    return found


def explanation(pause: Pause, faults: Sequence[Fault], stalls: Sequence[Fault] = ()) -> str:
    """Return the latest fault that could have caused the pause, or an empty string.

    stalls: the intervals in which the measuring process itself was stalled. They explain a pause if the rest of it is short.
    """
    causes = [fault for fault in faults if fault.began_s < pause.ended_s and pause.began_s < fault.ended_s + AFTERMATH_S]
    if causes:
        return max(causes, key=lambda fault: fault.began_s).what
    still_s = sum(max(0.0, min(each.ended_s, pause.ended_s) - max(each.began_s, pause.began_s)) for each in stalls)
    return stalls[0].what if still_s and pause.lasted_s - still_s <= PAUSE_S else ""
