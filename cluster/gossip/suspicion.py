"""The suspicion timer, which confirmations from other accusers shorten (Lifeguard, section IV-B).

If members span several zones, accusers in the same zone count once, because a rack that loses its uplink produces many accusers
with a common cause. If all members are in one zone, each accuser counts.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from typing import Final

from cluster.gossip.messages import ACCUSERS_MAX, Accuser
from cluster.ids import NodeId

NEVER_MS: Final = 1 << 62


class Suspicion:
    """The timer within which a suspected member must refute the suspicion or be declared dead. It covers one incarnation.

    Every node that learns of a suspicion runs its own timer, so the suspect is declared dead even if its accuser dies.

    expected: the number of additional accusers (nodes whose own probes fail) that can shorten the timeout.

    Invariants: there are at most ACCUSERS_MAX accusers. The timeout is between min_ms and max_ms, or infinite while too few
    accusers agree. The deadline is extended only by `postpone`, or by a change in the set of members that could confirm the
    suspicion.
    """

    __slots__ = ("_agreed_ms", "_expected", "_max_ms", "_min_ms", "_start_ms", "_zones", "accusers", "deadline_ms")

    def __init__(
        self, accusers: Iterable[tuple[Accuser, str]], *, now_ms: int, min_ms: int, max_ms: int, expected: int
    ) -> None:
        assert 0 < min_ms <= max_ms
        self.accusers: dict[NodeId, Accuser] = {}
        """The accusers, in the order in which this node learned of them."""
        self.deadline_ms = NEVER_MS
        """When the member will be declared dead, as of the last call to `weigh`."""
        self._zones: dict[NodeId, str] = {}
        self._start_ms = now_ms
        self._agreed_ms = now_ms
        """When this node learned of the second accuser."""
        self._min_ms = min_ms
        self._max_ms = max_ms
        self._expected = expected
        self.confirm(accusers, now_ms)
        assert self.accusers, "a suspicion has an accuser"

    def confirm(self, accusers: Iterable[tuple[Accuser, str]], now_ms: int) -> bool:
        """Add accusers with their zones. Returns True if a new one was counted, in which case the caller rebroadcasts."""
        fresh = False
        for accuser, zone in accusers:
            if accuser.node not in self.accusers and self._make_room(zone):
                self.accusers[accuser.node] = accuser
                self._zones[accuser.node] = zone
                fresh = True
                if len(self.accusers) == 2:
                    self._agreed_ms = now_ms
        return fresh

    def _make_room(self, zone: str) -> bool:
        """Whether an accuser can be added. If the set is full, one from a new zone evicts one that shares its zone with
        another.
        """
        if len(self.accusers) < min(ACCUSERS_MAX, self._expected + 1):
            return True
        if zone in self._zones.values():
            return False
        zones = list(self._zones.values())
        second = next((node for node, its in reversed(self._zones.items()) if zones.count(its) > 1), None)
        if second is not None:
            del self.accusers[second], self._zones[second]
        return second is not None

    def weigh(self, *, zones: int, expected: int, agreement: int) -> None:
        """Recompute the deadline from the members that could currently confirm the suspicion.

        zones: the number of zones that they span.
        expected: the number of confirmations that reduce the timeout to its minimum.
        agreement: the minimum number of accusers. The timer starts only when they agree, because the first accuser may have
            been wrong and the suspect may have failed only later.
        """
        confirmations = len(self.accusers) - 1
        if zones > 1:
            confirmations = len(set(self._zones.values())) - 1
            expected = min(expected, zones - 1)
        if len(self.accusers) < agreement:
            self.deadline_ms = NEVER_MS
        else:
            start_ms = self._agreed_ms if agreement > 1 else self._start_ms
            self.deadline_ms = start_ms + self._timeout_ms(confirmations, expected)

    def _timeout_ms(self, confirmations: int, expected: int) -> int:
        if confirmations >= expected:
            return self._min_ms
        shrink = math.log(confirmations + 1) / math.log(expected + 1)
        return max(self._min_ms, int(self._max_ms - (self._max_ms - self._min_ms) * shrink))

    def postpone(self, stalled_ms: int) -> None:
        """Extend the timer by a process stall, during which no refutation could be received."""
        self._start_ms += stalled_ms
        self._agreed_ms += stalled_ms
        if self.deadline_ms != NEVER_MS:
            self.deadline_ms += stalled_ms
