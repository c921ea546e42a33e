"""The subscriber's side of permits, for scoped queries (`node.core.clients.permits`) and remote policies.

A permit is a subscription to one principal's result of a policy, at the leader of the policy's document (`subscribers`). The
leader sends its decision at once and whenever it changes, so a decided permit has no timer and no messages of its own.

Invariant: a permit is decided only while its subscription is uninterrupted, and its lease has not lapsed
(`cluster.node.core.clients.leases`).
"""

from __future__ import annotations

import math
from collections import Counter, OrderedDict, deque
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Final, Generic, TypeVar

import msgspec

from cluster.documents.handlers.links import decode_update
from cluster.documents.verdicts import ABSTAINED, Verdict
from cluster.errors import Overloaded, PermissionDenied, Unavailable
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Delta, Failure, Kind, Operation, Reply
from cluster.ids import Name
from cluster.shard.model.entries import SUBSCRIBER
from cluster.shard.reads.subscribers import LeaseNotice, SubscribeOrder

PERMITS_MAX: Final = 32_768
PERMITS_OF_ONE_MAX: Final = 1_024
"""The maximum number of permits in a table, in total and for one principal. Each takes memory here and on a leader."""
DENIED: Final = failure_of(PermissionDenied("access denied by the query's scope"))
_UNDECIDED: Final = failure_of(Unavailable("the query's scope cannot confirm access at the moment", retry_after_ms=250))


@dataclass(slots=True, eq=False)
class Subscription:
    """The state that all permits have.

    failure: None while the permit is granted, `DENIED`, or why it is undecided.
    decision: the last decision. It is current only while `failure` is None or `DENIED`.
    is_in_sync: whether the source's last word was a decision without doubt.
    has_lapsed: whether its lease has lapsed, so that `decision` is too old even for a grace period.
    has_ended: whether the subscription has failed. After other interruptions, it resumes by itself.
    """

    document: Name
    order: SubscribeOrder
    id: int = field(default=0, init=False)
    failure: Failure | None = field(default=_UNDECIDED, init=False)
    decision: Verdict = field(default=ABSTAINED, init=False)
    is_in_sync: bool = field(default=False, init=False)
    has_lapsed: bool = field(default=False, init=False)
    has_ended: bool = field(default=False, init=False)

    def operation(self, kind: Kind) -> Operation:
        """Return the operation that opens or closes the subscription."""
        return Operation(self.id, kind.value, *self.document, SUBSCRIBER, payload=msgspec.json.encode(self.order))


P = TypeVar("P", bound=Subscription)


class PermitTable(Generic[P]):
    """The permits of one stream. The owner sends their operations, and adds the responses to `arrived`.

    wait_ms: how long a permit may be undecided before it times out.
    waiting: when each undecided permit times out, earliest first.
    """

    def __init__(self, wait_ms: float) -> None:
        self._wait_ms = wait_ms
        self._last_id = 0
        self._open: dict[int, P] = {}
        self._held: Counter[str] = Counter()
        self.waiting: OrderedDict[P, float] = OrderedDict()
        self.arrived: deque[Reply | Delta] = deque()

    def __len__(self) -> int:
        return len(self._open)

    @property
    def is_full(self) -> bool:
        return len(self._open) >= PERMITS_MAX

    def is_full_for(self, caller: str) -> bool:
        """Return whether a principal has reached its own limit."""
        return self._held[caller] >= PERMITS_OF_ONE_MAX

    def add(self, permit: P) -> None:
        """Add a permit under a new ID. Raises Overloaded."""
        if self.is_full or self.is_full_for(permit.order.caller):
            message = f"at most {PERMITS_MAX} permits of documents can be in use, and {PERMITS_OF_ONE_MAX} per principal"
            raise Overloaded(message, retry_after_ms=1_000)
        self._last_id += 1
        permit.id = self._last_id
        permit.has_ended = False
        permit.has_lapsed = False
        self._open[permit.id] = permit
        self._held[permit.order.caller] += 1

    def remove(self, permit: P) -> bool:
        """Remove a permit, and return whether it was in the table."""
        if self._open.pop(permit.id, None) is None:
            return False
        self.waiting.pop(permit, None)
        self._held[permit.order.caller] -= 1
        if not self._held[permit.order.caller]:
            del self._held[permit.order.caller]
        return True

    def wait(self, permit: P, now_ms: float) -> None:
        """Start the timer of an undecided permit, unless it is running."""
        self.waiting.setdefault(permit, now_ms + self._wait_ms)

    @property
    def deadline_ms(self) -> float:
        """When the earliest wait ends."""
        return next(iter(self.waiting.values()), math.inf)

    def advance(self, now_ms: float, count_max: int) -> Iterator[P]:
        """Handle some responses and timeouts. Yield each permit that is decided, times out, or is suspended and `waiting`."""
        for _ in range(min(len(self.arrived), count_max)):
            event = self.arrived.popleft()
            permit_id = event.id if isinstance(event, Reply) else event.watch
            permit = self._open.get(permit_id)
            if permit is not None and (isinstance(event, Delta) or event.failure is not None):
                self._handle(permit, event, now_ms)
                yield permit
        for _ in range(count_max):
            if self.deadline_ms > now_ms:
                break
            yield self.waiting.popitem(last=False)[0]

    def _handle(self, permit: P, event: Reply | Delta, now_ms: float) -> None:
        if event.failure is not None:  # a retryable failure may redirect the client to another gateway
            permit.has_ended = True
            permit.has_lapsed = True
            permit.is_in_sync = False
            failure = event.failure if event.failure.retryable else _UNDECIDED
            self._suspend(permit, failure, now_ms)
            return

        if isinstance(event, LeaseNotice):
            permit.has_lapsed = event.has_lapsed
        elif isinstance(event, Delta) and event.body:
            update = decode_update(event.body)
            permit.is_in_sync = not update.doubt
            permit.decision = ABSTAINED if update.abstains is True else update.present
        else:  # see `subscribers.interruption`
            permit.is_in_sync = False

        if permit.is_in_sync and not permit.has_lapsed:
            permit.failure = None if permit.decision is True else DENIED
            self.waiting.pop(permit, None)
        else:
            self._suspend(permit, _UNDECIDED, now_ms)

    def _suspend(self, permit: P, failure: Failure, now_ms: float) -> None:
        permit.failure = failure
        self.wait(permit, now_ms)
