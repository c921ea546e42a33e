"""Predicts what a handler's next run costs, and limits how many of its runs are in flight while that is uncertain."""

from __future__ import annotations

import math
from typing import Final

from cluster.foundation.empty import NO_ENTRIES
from cluster.ids import ShardId

EXPENSIVE_MS: Final = 40.0
"""The threshold for an expensive run. It delays all clients: a message passes several nodes, and may wait at each."""
IDLE_MS: Final = 250.0
"""The length of a pause. Runs that are in flight for this long are assumed to be stuck in a shard without a quorum."""
BURST_GAP_MS: Final = 25.0
"""A burst of commands has ended once none has been waiting or in flight for this long."""
REMEMBERED_MS: Final = 120_000.0
"""How long the costs of individual documents are kept after the last expensive run. It exceeds the longest backoff."""
REMEMBERED_MAX: Final = 4_096
SAMPLES: Final = 4
"""The number of documents from which the cost in an unknown document is predicted."""
_UNLIMITED: Final = 1 << 30


class HandlerCost:
    """A node's knowledge of one handler in one space.

    The window works like TCP's congestion window. It starts at 1, doubles whenever it is used up by cheap runs, and returns to
    1 after an unexpectedly expensive run. After a pause, a single run must confirm that the handler is still cheap.

    background: whether no client sends the runs. No other queue sizes them, so the window also shrinks to two time slices.
    bursts: whether one event, such as a time or a changed link, starts runs in many documents. Each burst then starts slowly.
    known: the recent costs by (key, principal), and by (key, "") for any principal. Empty while all runs are cheap.
    is_paced: whether `upgrade_pace` sizes batches of the runs.
    each_ms: the recent cost of one such run, or None before the first.
    waiting: the shards with commands that wait for room in the window.
    """

    __slots__ = (
        "_active_ms",
        "_earned",
        "_expensive_ms",
        "_limit",
        "_samples",
        "_unknown_ms",
        "background",
        "bursts",
        "each_ms",
        "in_flight",
        "is_paced",
        "known",
        "waiting",
        "window",
    )

    def __init__(self, *, background: bool = False, bursts: bool = False, is_paced: bool = False) -> None:
        self.background = background
        self.bursts = bursts
        self.is_paced = is_paced
        self.window = 1
        self._earned = 0
        """The window before a pause, which is restored if the first run after it is cheap."""
        self._limit = _UNLIMITED
        """The largest window that the costs of the last entry justify."""
        self.in_flight = 0
        self.each_ms: float | None = None
        self.known: dict[tuple[str, str], float] = NO_ENTRIES
        self.waiting: dict[ShardId, None] = {}
        self._active_ms = self._expensive_ms = -math.inf
        self._samples: dict[str, float] = NO_ENTRIES
        """The costs of the latest runs that could not be predicted, by key."""
        self._unknown_ms = 0.0

    # -- slow start --------------------------------------------------------------------------------------------------

    def room(self, now_ms: float) -> int:
        """Return how many more runs may start."""
        if self.waiting and not self.in_flight:
            self._active_ms = now_ms
        elif not self.in_flight and now_ms >= self._active_ms + (BURST_GAP_MS if self.bursts else IDLE_MS):
            self.window, self._earned = 1, 0 if self.bursts else max(self.window, self._earned)
        if now_ms >= self._active_ms + IDLE_MS:
            self.in_flight = 0
        return self.window - self.in_flight

    @property
    def reopens_ms(self) -> float:
        """When a full window has room again, even if no run finishes."""
        return self._active_ms + IDLE_MS

    def is_active(self, now_ms: float) -> bool:
        """Return whether a run has started or finished since the last pause."""
        return now_ms < self.reopens_ms

    def start(self, now_ms: float) -> None:
        """Count a run that was put into a log entry."""
        self.in_flight += 1
        self._active_ms = now_ms

    def finish(self, now_ms: float, runs: int, *, applied: bool) -> None:
        """Count runs that were applied or dropped. The costs of applied ones are already recorded."""
        if applied:
            grown = max(self.window, self._earned, min(self.window + runs, 2 * max(self.in_flight, runs)))
            self.window = min(grown, self._limit)
            self._limit = _UNLIMITED
            self._earned = 0
        self.in_flight = max(0, self.in_flight - runs)
        self._active_ms = now_ms

    def fit(self, runs: int, took_ms: float) -> None:
        """Limit the window of a background handler to the runs that fit into two entries, one of which is being applied."""
        if self.background:
            self._limit = max(1, min(self._limit, int(2 * runs * EXPENSIVE_MS / took_ms)))

    # -- prediction --------------------------------------------------------------------------------------------------

    def expected_ms(self, key: str, principal: str = "") -> float:
        """Return the expected cost of a run. It is 0 while the handler has had no expensive run."""
        known = self.known
        if not known:
            return 0.0
        return known.get((key, principal), known.get((key, ""), self._unknown_ms))

    def record(self, key: str, principal: str, now_ms: float, took_ms: float) -> None:
        """Record the cost of one run. Cheap runs need to be recorded only while `known` is not empty."""
        if took_ms >= EXPENSIVE_MS:
            self._expensive_ms = now_ms
        elif now_ms > self._expensive_ms + REMEMBERED_MS:
            self.known = self._samples = NO_ENTRIES
            self._unknown_ms = 0.0
            return

        unexpected = took_ms >= EXPENSIVE_MS > self.expected_ms(key, principal)
        if unexpected or (key, "") not in self.known:
            self._sample(key, took_ms)
        if unexpected:
            self.window = self._limit = 1
        if unexpected and (key, "") in self.known:  # whatever has changed may have reached the other cheap documents too
            self.known = {who: ms for who, ms in self.known.items() if ms >= EXPENSIVE_MS}

        known = self.known = self.known or {}
        for who in {(key, ""): None, (key, principal): None}:
            known[who] = max(took_ms, known.pop(who, 0.0) / 2)
        while len(known) > REMEMBERED_MAX:
            del known[next(iter(known))]

    def record_batch(self, runs: int, took_ms: float) -> None:
        """Update `each_ms`. It rises immediately and falls by halves, because documents differ."""
        self.each_ms = max(took_ms / runs, (self.each_ms or 0.0) / 2)

    def _sample(self, key: str, took_ms: float) -> None:
        """Update the prediction for unknown documents. It is the second highest cost, so one bad document cannot raise it."""
        others = [(other, ms) for other, ms in self._samples.items() if other != key]
        self._samples = dict([*others[1 - SAMPLES :], (key, took_ms)])
        self._unknown_ms = sorted([0.0, *self._samples.values()])[-2]
