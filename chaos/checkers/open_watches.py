"""Checks that a gateway ends the watches that a client has not reopened after resuming its session.

The check runs when the grace period ends, because the end of the session would hide a leak.
"""

from __future__ import annotations

from collections.abc import Iterable

from chaos.checkers.violation import Violation
from cluster.foundation.session.operations import Kind, Operation
from cluster.ids import NodeId
from cluster.router.sessions.session import Session


class OpenWatches:
    """A checker that compares the watches of a gateway session with those that the client has opened on its current stream."""

    def __init__(self, gateway: NodeId) -> None:
        self._gateway = gateway
        self._opened: set[int] = set()

    def arrived(self, operations: Iterable[Operation]) -> None:
        """Record the operations that the stream has delivered to the gateway."""
        self._opened.update(each.id for each in operations if each.kind == Kind.WATCH)

    def grace_ended(self, session: Session) -> None:
        """Check a resumed session whose stream has stayed open for the whole grace period."""
        for number, watch in session._watches.items():
            if number not in self._opened and not watch.ending:
                kept = f"{self._gateway} keeps watch {number} on {watch.space}/{watch.key}"
                raise Violation("watches", f"{kept}, which its client has not reopened within the grace period")
