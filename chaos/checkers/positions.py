"""Checks that a position identifies one state within its epoch, even if replicas have diverged.

Until a divergence is detected, the diverged replica unavoidably shows clients a different history from the majority's. Once
that replica is outvoted, the document must not continue in an epoch in which a client saw a conflicting history.
"""

from __future__ import annotations

from typing import NamedTuple

from chaos.checkers.violation import Violation
from cluster.ids import Position


class ObservedState(NamedTuple):
    """A document state that a client observed.

    past: the contents of the document's append-only list in that state.
    """

    position: Position
    past: list[str]


class ObservedPositions:
    """The states of one document that clients observed, used to detect a position that is reused after a divergence.

    outvoted: the epochs in which one replica's copy of the document was found to differ from that of the majority.
    healed: the epochs whose divergence has been healed completely.
    """

    def __init__(self, name: str) -> None:
        self._name = name
        self._shown: list[ObservedState] = []
        self.outvoted: set[int] = set()
        self.healed: set[int] = set()

    def show(self, shown: ObservedState) -> None:
        """Record an acknowledgement or a read."""
        self._shown.append(shown)

    def check(self, present: ObservedState) -> None:
        """Raise Violation if the state from which the document continues contradicts an earlier answer of its epoch."""
        for earlier in self._shown:
            common = min(len(earlier.past), len(present.past))
            if earlier.position.epoch == present.position.epoch and earlier.past[:common] != present.past[:common]:
                raise Violation(
                    "positions",
                    f"{self._name} was observed as {earlier.past} at {earlier.position}, but after a replica was outvoted it "
                    f"continues in the same epoch, as {present.past} at {present.position}",
                )
