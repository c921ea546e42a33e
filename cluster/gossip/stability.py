"""Batching of membership changes into cuts, and flap damping.

Every published change may trigger expensive replica moves. When a rack fails, its nodes are declared dead one by one within
tens of milliseconds, and are published in a single cut (compare Rapid, Suresh et al., ATC 2018). A member that repeatedly dies
and returns is published as up only after a hold-down time that doubles with each death. Damping never delays a death.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from cluster.gossip.effects import Cut, MemberView
from cluster.gossip.messages import State
from cluster.ids import NodeId

QUIET_MS: Final = 100
"""A cut is published once no further change has arrived for this long."""
BATCH_MS_MAX: Final = 500
"""The maximum delay between the first change of a cut and its publication."""
HOLD_FIRST_MS: Final = 2_000
"""The hold-down time after a member's second recent death. It doubles with each further death."""
HOLD_MS_MAX: Final = 300_000
FLAP_FORGIVEN_MS: Final = 120_000
"""Each period of this length without a death cancels one earlier death."""


class _Flaps:
    """A decaying count of a member's recent deaths, which determines its hold-down time for flap damping."""

    __slots__ = ("deaths", "last_ms")

    def __init__(self) -> None:
        self.deaths = 0
        self.last_ms = 0

    def record_death(self, now_ms: int) -> None:
        self.deaths = max(0, self.deaths - (now_ms - self.last_ms) // FLAP_FORGIVEN_MS) + 1
        self.last_ms = now_ms

    def held_until_ms(self) -> int:
        if self.deaths < 2:
            return 0
        return self.last_ms + min(HOLD_MS_MAX, HOLD_FIRST_MS << min(30, self.deaths - 2))


class StabilityFilter:
    """A filter that batches membership changes and damps flapping before they are published.

    published: the published state of each member: ALIVE, DEAD or LEFT. Suspects count as alive.

    Invariant: the published state differs from this node's view only for the members in `_pending` and `_held`. Those in
    `_pending` wait for the next batch. Those in `_held` have flapped, and wait for their hold-down time to end.
    """

    __slots__ = ("_first_ms", "_flaps", "_held", "_last_ms", "_number", "_pending", "published")

    def __init__(self) -> None:
        self.published: dict[NodeId, State] = {}
        self._pending: dict[NodeId, None] = {}
        self._held: dict[NodeId, int] = {}
        self._flaps: dict[NodeId, _Flaps] = {}
        self._first_ms = 0
        self._last_ms = 0
        self._number = 0

    def hear(self, node: NodeId, state: State, now_ms: int) -> None:
        """Record that a member has entered this state."""
        published = self.published.get(node)
        if state is State.DEAD:
            self._flaps.setdefault(node, _Flaps()).record_death(now_ms)
        self._held.pop(node, None)

        if _ignore_suspicion(state) is published:
            self._pending.pop(node, None)
            return

        if published is State.DEAD and state <= State.SUSPECT and (flaps := self._flaps.get(node)) is not None:
            until_ms = flaps.held_until_ms()
            if until_ms > now_ms:
                self._held[node] = until_ms
                self._pending.pop(node, None)
                return

        if node not in self._pending:
            if not self._pending:
                self._first_ms = now_ms
            self._pending[node] = None
            self._last_ms = now_ms

    def forget(self, node: NodeId) -> None:
        for by_node in (self.published, self._pending, self._held, self._flaps):
            by_node.pop(node, None)

    def deadline_ms(self) -> int | None:
        """Return when the next change can be published, or None if no change is waiting."""
        due_ms = min(self._held.values(), default=None)
        if not self._pending:
            return due_ms
        return self._cut_ms if due_ms is None else min(due_ms, self._cut_ms)

    @property
    def _cut_ms(self) -> int:
        return min(self._last_ms + QUIET_MS, self._first_ms + BATCH_MS_MAX)

    def publish(self, now_ms: int, view_of: Callable[[NodeId], MemberView | None]) -> Cut | None:
        """Return the cut that is due now, if any."""
        if not (self._pending or self._held):
            return None

        due = [node for node, until_ms in self._held.items() if until_ms <= now_ms]
        for node in due:
            del self._held[node]
        if self._pending and self._cut_ms <= now_ms:
            due += self._pending
            self._pending = {}

        views = [view for node in due if (view := view_of(node)) is not None]
        if not views:
            return None

        for view in views:
            self.published[view.node] = _ignore_suspicion(view.state)
        self._number += 1
        return Cut(
            self._number,
            tuple(view for view in views if view.state <= State.SUSPECT),
            tuple(view for view in views if view.state is State.DEAD),
            tuple(view for view in views if view.state is State.LEFT),
        )


def _ignore_suspicion(state: State) -> State:
    return State.ALIVE if state <= State.SUSPECT else state
