"""The permits of scoped queries: the decisions of other documents on who may query their rows (`shard.reads.permit_table`).

Requests never share a permit, because each decision must reflect every write that was acknowledged before its request.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from cluster.documents.views.indexes import Scope
from cluster.foundation.session.operations import Kind
from cluster.node.core.clients.streams import Streams
from cluster.shard.model.link_freshness import GRACE_MS
from cluster.shard.reads.permit_table import PERMITS_MAX, PermitTable, Subscription
from cluster.shard.reads.subscribers import SubscribeOrder

WAIT_MS: Final = 2 * GRACE_MS
"""How long a permit may be undecided. The document may first have to wait for its own links."""
HANDLED_AT_ONCE: Final = 256
"""The maximum number of responses, and of timeouts, per turn."""


@dataclass(slots=True, eq=False)
class Permit(Subscription):
    """One request's access to the rows of a scope."""

    listener: Listener


Listener = Callable[[Permit, float], None]
"""Called with the time whenever a permit is granted or denied, or has been undecided for `WAIT_MS`."""


def _ignore(permit: Permit, now_ms: float) -> None:
    pass


class Permits:
    """A background task that keeps the permits of this node's queries up to date.

    close: closes a stream.
    """

    def __init__(self, streams: Streams, close: Callable[[int], None]) -> None:
        self._streams = streams
        self._close = close
        self._stream = 0
        """The internal stream of all subscriptions. It is open only while there are any."""
        self._table: PermitTable[Permit] = PermitTable(WAIT_MS)

    def __len__(self) -> int:
        return len(self._table)

    def request(self, space: str, scope: Scope, who: str, listener: Listener, now_ms: float) -> Permit:
        """Ask whether a principal may query a scope in an index of `space`. Raises Overloaded."""
        order = SubscribeOrder(f"{space}/aggregates", scope.policy, "", who)
        permit = Permit((scope.space or space, scope.key), order, listener)
        self._table.add(permit)
        self._table.wait(permit, now_ms)
        if len(self._table) == 1:
            self._stream = self._streams.open(lambda _, events, __: self._table.arrived.extend(events), PERMITS_MAX)
        self._streams.submit(self._stream, [permit.operation(Kind.WATCH)], now_ms)
        return permit

    def release(self, permit: Permit | None) -> None:
        """End a permit, if it is open."""
        if permit is None or not self._table.remove(permit):
            return
        permit.listener = _ignore  # its request refers to the permit, and would form a cycle with it
        self._streams.unwatch(self._stream, permit.id)
        if not self._table:
            self._close(self._stream)

    @property
    def busy(self) -> bool:
        """Whether `tick` has responses to handle."""
        return bool(self._table.arrived)

    @property
    def deadline_ms(self) -> float:
        """When the earliest wait ends."""
        return self._table.deadline_ms

    def tick(self, now_ms: float) -> None:
        """Handle responses and timeouts."""
        if not (self._table.arrived or self._table.waiting):
            return
        for permit in self._table.advance(now_ms, HANDLED_AT_ONCE):
            if permit not in self._table.waiting:
                permit.listener(permit, now_ms)
