"""Lets a node's expensive runs take turns, and leaves time between them for other work.

A request needs several turns of the event loop. If each turn had an expensive run, the request would wait for all of them.
"""

from __future__ import annotations

import math
from collections.abc import Hashable
from typing import Final

from cluster.ids import SYSTEM_SPACE, Name
from cluster.shard.accounting.fair_shares import HALF_LIFE_MS, Account

SHARE: Final = 1 / 3
"""The share of a node's time that expensive runs get while other clients are active, so most requests wait for none."""
SHARE_LEVEL_MS: Final = HALF_LIFE_MS * math.log2(SHARE * HALF_LIFE_MS / math.log(2))
"""The level, relative to now, of an account that continuously uses `SHARE`."""
PAUSE: Final = 0.5
"""The minimum pause after an expensive run while other clients are active, as a fraction of its duration."""
PAUSE_MS_MIN: Final = 1.0
"""The pause otherwise, in which the node notices new clients."""
ACTIVE_MS: Final = 2_000.0
"""How long a client counts as active after its last cheap run."""
OFFER_MS: Final = 20.0
"""How long the first in line has to take its turn. It may no longer need it."""
COMMIT_MS: Final = 250.0
"""How long the lane stays reserved for a command in flight, in addition to the command's cost."""


class SlowLane:
    """A node's turns for expensive runs. The queues of its shards, called claimants, get them in round-robin order."""

    __slots__ = (
        "_cheap",
        "_cheap_before_ms",
        "_cheap_ms",
        "_line",
        "_offered_ms",
        "_paused_until_ms",
        "_ran_ms",
        "_read",
        "_reserved",
        "_usage",
        "space_changed_ms",
    )

    def __init__(self) -> None:
        self._line: dict[Hashable, None] = {}
        self._offered_ms: float | None = None
        self._reserved: tuple[Hashable, float] = (None, -math.inf)
        self._usage = Account()
        self._ran_ms = self._paused_until_ms = -math.inf
        self._read: Name | None = None
        """The document of the last expensive run, if that was a read."""
        self._cheap: Name | None = None
        self._cheap_ms = self._cheap_before_ms = -math.inf
        """The last cheap run in the document `_cheap`, and in any other document."""
        self.space_changed_ms = -math.inf
        """When a cheap run last followed one in another space. Deployments and other system commands do not count."""

    def note_cheap(self, document: Name, now_ms: float) -> None:
        """Record that a cheap run has been requested or has ended."""
        if document != self._cheap:
            if self._cheap and self._cheap[0] != document[0] and SYSTEM_SPACE not in (self._cheap[0], document[0]):
                self.space_changed_ms = now_ms
            self._cheap = document
            self._cheap_before_ms = self._cheap_ms
        self._cheap_ms = now_ms

    def note_expensive(self, now_ms: float, took_ms: float, read: Name | None = None) -> None:
        """Record an expensive run, whether or not it had a turn. `read` is its document, unless it was a command."""
        self._usage.charge(now_ms, took_ms)
        self._ran_ms = now_ms
        self._paused_until_ms = now_ms + PAUSE * took_ms
        self._read = read
        self._offered_ms = None

    def active_until_ms(self, besides: Name | None) -> float:
        """Return until when the clients of other documents count as active."""
        if self._cheap == besides:
            return self._cheap_before_ms + ACTIVE_MS
        return self._cheap_ms + ACTIVE_MS

    @property
    def opens_ms(self) -> float:
        """When the next expensive run may start."""
        # A document's commands wait for its own views anyway, so they are no reason to pause those.
        active_until_ms = self.active_until_ms(self._read)
        rests_until_ms = max(self._usage.level_ms - SHARE_LEVEL_MS, self._paused_until_ms)
        return max(min(rests_until_ms, active_until_ms), self._ran_ms + PAUSE_MS_MIN, self._reserved[1])

    @property
    def first(self) -> Hashable:
        """The claimant that is next, or None."""
        return next(iter(self._line), None)

    def due_ms(self, claimant: Hashable, now_ms: float) -> float:
        """Put a claimant in line, and return when it should ask again. If that is not after `now_ms`, it has the turn."""
        self._line[claimant] = None
        if (opens_ms := self.opens_ms) > now_ms:
            return opens_ms
        if self.first != claimant and self._offered_ms is not None and now_ms >= self._offered_ms + OFFER_MS:
            self._advance()
        if self.first == claimant:
            return now_ms
        if self._offered_ms is None:
            self._offered_ms = now_ms
        return self._offered_ms + OFFER_MS

    def take_turn(self, claimant: Hashable) -> None:
        """Use the turn for a run that starts now."""
        if self.first == claimant:
            self._advance()

    def reserve(self, claimant: Hashable, now_ms: float, expected_ms: float) -> None:
        """Use the turn for a command, which runs once it is committed. The lane is closed until `release`."""
        self.take_turn(claimant)
        self._reserved = (claimant, now_ms + expected_ms + COMMIT_MS)

    def release(self, claimant: Hashable) -> None:
        """End a claimant's reservation."""
        if self._reserved[0] == claimant:
            self._reserved = (None, -math.inf)

    def _advance(self) -> None:
        del self._line[self.first]
        self._offered_ms = None
