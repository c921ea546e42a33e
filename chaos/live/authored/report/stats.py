"""Statistics about the messages of a run: their outcomes, the response rate, and the longest gap between responses."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from itertools import pairwise
from typing import Final, NamedTuple

from chaos.live.authored.record import LiveCall
from cluster import errors
from cluster.chaos.actor import DONE, UNKNOWN

REFUSED: Final = "refused"
FAILED: Final = "failed"
ENDS: Final = {
    DONE: "done",
    REFUSED: "refused by the document",
    FAILED: "rejected by the cluster",
    UNKNOWN: "no response",
}
"""The possible outcomes of a message and their labels, in legend order."""
ANSWERED: Final = (DONE, REFUSED)
"""The outcomes that come from the document itself, and so prove that the cluster could commit a command."""
_FAILURES: Final = {
    name for name, value in vars(errors).items() if isinstance(value, type) and issubclass(value, errors.RetryableError)
}


def end_of(call: LiveCall) -> str:
    """Classify a message's outcome as a key of `ENDS`."""
    if call.outcome in (DONE, UNKNOWN):
        return call.outcome
    return FAILED if call.outcome in _FAILURES else REFUSED


class Pause(NamedTuple):
    """An interval of a live chaos run in which no actor (simulated user) received a response from the document."""

    began_s: float
    ended_s: float

    @property
    def lasted_s(self) -> float:
        return self.ended_s - self.began_s


def longest_pause(calls: Sequence[LiveCall]) -> Pause | None:
    """Return the longest gap between responses while the actors were active, or None if they sent no messages."""
    if not calls:
        return None
    answers = sorted(call.ended_s for call in calls if end_of(call) in ANSWERED)
    times = [min(call.began_s for call in calls), *answers, max(call.ended_s for call in calls)]
    return max((Pause(*pair) for pair in pairwise(times)), key=lambda pause: pause.lasted_s)


def rates(calls: Sequence[LiveCall], part_s: int) -> list[float]:
    """Return the completions per second in each bucket of `part_s` seconds."""
    counts = Counter(int(call.ended_s) // part_s for call in calls)
    return [counts[part] / part_s for part in range(max(counts, default=-1) + 1)]
