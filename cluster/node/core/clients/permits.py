"""Permits: the decisions of other documents on who may query their rows of a scoped index.

A permit is a subscription at the leader of the scope's document, like that of a link (`cluster.shard.reads.subscribers`). The
leader sends its decision at once and whenever it changes, so an idle permit has no timer and causes no message. Requests never
share a permit, because each decision must reflect every write that was acknowledged before its request.

Invariant: a permit is granted only while its subscription is uninterrupted, and the last decision admitted the caller.
"""

from __future__ import annotations

import math
from collections import Counter, OrderedDict, deque
from collections.abc import Callable
from dataclasses import dataclass
from itertools import count
from typing import Final

import msgspec

from cluster.documents.handlers.links import decode_update
from cluster.documents.views.indexes import Scope
from cluster.errors import Overloaded, PermissionDenied, Unavailable
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Delta, Failure, Kind, Operation, Reply
from cluster.node.core.clients.streams import Streams
from cluster.shard.model.entries import SUBSCRIBER
from cluster.shard.model.link_freshness import GRACE_MS
from cluster.shard.reads.subscribers import SubscribeOrder

PERMITS_MAX: Final = 32_768
PERMITS_OF_ONE_MAX: Final = 1_024
"""The maximum number of permits on a node, in total and for one principal. Each takes memory here and on a leader."""
WAIT_MS: Final = 2 * GRACE_MS
"""How long a permit may be undecided. The document may first have to wait for its own links."""
HANDLED_AT_ONCE: Final = 256
"""The maximum number of responses, and of timeouts, per turn."""
_DENIED: Final = failure_of(PermissionDenied("access denied by the index's scope"))
_UNDECIDED: Final = failure_of(Unavailable("the index's scope cannot confirm access at the moment", retry_after_ms=250))


@dataclass(slots=True, eq=False)
class Permit:
    """One request's access to the rows of a scope.

    failure: why the caller may not see the rows now, or None while the permit is granted.
    """

    id: int
    who: str
    failure: Failure | None = _UNDECIDED


Listener = Callable[[Permit, float], None]
"""Called with the time whenever a permit is granted or denied, or has been undecided for `WAIT_MS`."""


class Permits:
    """A background task that keeps the permits of this node's queries up to date.

    close: closes a stream.
    """

    def __init__(self, streams: Streams, close: Callable[[int], None]) -> None:
        self._streams = streams
        self._close = close
        self._stream = 0
        """The internal stream of all subscriptions. It is open only while there are any."""
        self._ids = count(1)
        self._open: dict[int, tuple[Permit, Listener]] = {}
        self._held: Counter[str] = Counter()
        self._undecided: OrderedDict[int, float] = OrderedDict()
        """When the wait for each undecided permit ends, earliest first."""
        self._arrived: deque[Reply | Delta] = deque()

    def __len__(self) -> int:
        return len(self._open)

    def request(self, space: str, scope: Scope, who: str, listener: Listener, now_ms: float) -> Permit:
        """Ask whether a principal may query a scope in an index of `space`. Raises Overloaded."""
        if len(self._open) >= PERMITS_MAX or self._held[who] >= PERMITS_OF_ONE_MAX:
            message = f"a node serves {PERMITS_MAX} queries of scoped indexes at once, and {PERMITS_OF_ONE_MAX} per principal"
            raise Overloaded(message, retry_after_ms=1_000)
        if not self._open:
            self._stream = self._streams.open(lambda _, events, __: self._arrived.extend(events), PERMITS_MAX)

        permit = Permit(next(self._ids), who)
        self._open[permit.id] = permit, listener
        self._held[who] += 1
        self._undecided[permit.id] = now_ms + WAIT_MS

        order = msgspec.json.encode(SubscribeOrder(f"{space}/aggregates", scope.policy, "", who))
        watch = Operation(permit.id, Kind.WATCH, scope.space or space, scope.key, SUBSCRIBER, payload=order)
        self._streams.submit(self._stream, [watch], now_ms)
        return permit

    def release(self, permit: Permit | None) -> None:
        """End a permit, if it is open."""
        if permit is None or self._open.pop(permit.id, None) is None:
            return
        self._undecided.pop(permit.id, None)
        self._held[permit.who] -= 1
        if not self._held[permit.who]:
            del self._held[permit.who]

        self._streams.unwatch(self._stream, permit.id)
        if not self._open:
            self._close(self._stream)

    @property
    def busy(self) -> bool:
        """Whether `tick` has responses to handle."""
        return bool(self._arrived)

    @property
    def deadline_ms(self) -> float:
        """When the earliest wait ends."""
        return next(iter(self._undecided.values())) if self._undecided else math.inf

    def tick(self, now_ms: float) -> None:
        """Handle responses and timeouts."""
        for _ in range(min(len(self._arrived), HANDLED_AT_ONCE)):
            self._handle(self._arrived.popleft(), now_ms)
        for _ in range(HANDLED_AT_ONCE):
            if self.deadline_ms > now_ms:
                break
            permit, listener = self._open[self._undecided.popitem(last=False)[0]]
            listener(permit, now_ms)

    def _handle(self, event: Reply | Delta, now_ms: float) -> None:
        known = self._open.get(event.id if isinstance(event, Reply) else event.watch)
        if known is None:
            return

        permit, listener = known
        if event.failure is not None:  # a retryable failure may redirect the client to another gateway
            self._suspend(permit, event.failure if event.failure.retryable else _UNDECIDED, now_ms)
        elif isinstance(event, Delta) and not event.body:  # see `subscribers.interruption`
            self._suspend(permit, _UNDECIDED, now_ms)
        elif isinstance(event, Delta):
            decision = decode_update(event.body)
            if decision.doubt:
                self._suspend(permit, _UNDECIDED, now_ms)
            else:
                permit.failure = None if decision.present else _DENIED
                self._undecided.pop(permit.id, None)
                listener(permit, now_ms)

    def _suspend(self, permit: Permit, failure: Failure, now_ms: float) -> None:
        permit.failure = failure
        self._undecided.setdefault(permit.id, now_ms + WAIT_MS)
