"""Bounds what each principal uses of a gateway, so that a flood from one leaves the others most of the node.

Everything that a caller has goes over streams of the backend. So this backend stands before the node's own, and counts there.

A principal has paid for its operations until some moment, at so many a second. While that moment is more than a second ahead,
its further operations are refused. So there is one decision for a batch, however large it is. A batch that is larger than the
rest of the second is taken whole, and the next one waits longer.

Invariant: what ends or changes a watch is never refused. A session relies on that, and bounds the number of its watches.
"""

from __future__ import annotations

import logging
import time
from collections import Counter
from collections.abc import Callable, Sequence
from operator import attrgetter
from typing import Any, Final

from cluster.errors import Overloaded
from cluster.gateway.backend import Backend, Deliver, Stream
from cluster.gateway.limits import Limits
from cluster.logs import log_event
from cluster.session.failures import failure_of
from cluster.session.operations import Delta, Kind, Operation, Reply

logger = logging.getLogger(__name__)

AHEAD_S: Final = 1.0
"""How much a principal may send at once: what it may send in so long."""
STREAMS_RETRY_MS: Final = 1_000
KNOWN_MIN: Final = 1_024
"""Fewer principals are kept without looking whether they still do something."""
LOGGED_EVERY_S: Final = 10.0

_OF_WATCHES: Final = frozenset((Kind.WATCH, Kind.UNWATCH, Kind.ARGUMENTS, Kind.PRESENT))
_payload = attrgetter("payload")


class _Use:
    """What one principal uses. streams: that are open. operations_until, bytes_until: until when it has paid, by the clock."""

    __slots__ = ("bytes_until", "operations_until", "streams")

    def __init__(self) -> None:
        self.streams = 0
        self.operations_until = 0.0
        self.bytes_until = 0.0


class FairBackend:
    """`cluster.gateway.backend.Backend`, within the limits of each principal. clock: seconds."""

    def __init__(self, backend: Backend, limits: Limits, clock: Callable[[], float] = time.monotonic) -> None:
        self._backend = backend
        self._streams_max = limits.principal_streams_max
        self._operations_per_second = limits.principal_operations_per_second
        self._bytes_per_second = limits.principal_bytes_per_second
        self._clock = clock
        self._uses: dict[str, _Use] = {}
        self._tidy_at = KNOWN_MIN
        self._logged_s = -LOGGED_EVERY_S

    def open(self, deliver: Deliver, principal: str = "") -> Stream:
        """See `Backend`. Raises Overloaded."""
        if not principal:
            return _SharedStream(self, self._backend.open(deliver), deliver)
        use = self.use_of(principal)
        if use.streams >= self._streams_max:
            if self._may_log():
                logger.warning(
                    "%(principal)s has %(bound)s = %(streams)d streams, and is refused until it closes some",
                    log_event("principal_hoards", principal=principal, bound="principal_streams_max", streams=use.streams),
                )
            raise Overloaded(
                f"{principal} has {self._streams_max} streams at this node, and gets no more",
                retry_after_ms=STREAMS_RETRY_MS,
                bound="principal_streams_max",
                limit=self._streams_max,
            )
        stream = _OwnStream(self, self._backend.open(deliver), deliver, principal, use)
        use.streams += 1
        return stream

    @property
    def parts(self) -> Sequence[int]:
        """See `Backend`."""
        return self._backend.parts

    async def admin(self, method: str, request: dict[str, Any], principal: str, node: str = "") -> dict[str, Any]:
        """See `Backend`. Operators are not limited."""
        return await self._backend.admin(method, request, principal, node)

    @property
    def ready(self) -> bool:
        """See `Backend`."""
        return self._backend.ready

    @property
    def streams(self) -> Counter[str]:
        """How many streams each principal has open."""
        return Counter({principal: use.streams for principal, use in self._uses.items() if use.streams})

    def use_of(self, principal: str) -> _Use:
        """What a principal uses. Those who have used nothing lately are forgotten when there are many."""
        use = self._uses.get(principal)
        if use is None:
            if len(self._uses) >= self._tidy_at:
                now = self._clock()
                self._uses = {
                    name: each
                    for name, each in self._uses.items()
                    if each.streams or each.operations_until > now or each.bytes_until > now
                }
                self._tidy_at = max(KNOWN_MIN, 2 * len(self._uses))
            use = self._uses[principal] = _Use()
        return use

    def charge(self, principal: str, use: _Use, operations: int, size: int) -> Overloaded | None:
        """Charge a principal for a batch. Returns the refusal if it is ahead too far; nothing is charged then."""
        now = self._clock()
        latest = now + AHEAD_S
        if use.operations_until > latest:
            return self._over(principal, "operations", self._operations_per_second, use.operations_until - latest)
        if use.bytes_until > latest:
            return self._over(principal, "bytes", self._bytes_per_second, use.bytes_until - latest)
        use.operations_until = max(use.operations_until, now) + operations / self._operations_per_second
        use.bytes_until = max(use.bytes_until, now) + size / self._bytes_per_second
        return None

    def _may_log(self) -> bool:
        if self._clock() - self._logged_s < LOGGED_EVERY_S:
            return False
        self._logged_s = self._clock()
        return True

    def _over(self, principal: str, what: str, rate: int, over_s: float) -> Overloaded:
        """The refusal of a principal that may go on after `over_s`."""
        bound = f"principal_{what}_per_second"
        if self._may_log():
            logger.warning(
                "%(principal)s sends more than %(bound)s = %(rate)d, and is refused until it sends less",
                log_event("principal_throttled", principal=principal, bound=bound, rate=rate),
            )
        return Overloaded(
            f"{principal} sends more than {rate:,} {what} a second to this node",
            retry_after_ms=1 + int(1000 * over_s),
            bound=bound,
            limit=rate,
        )


class _LimitedStream:
    """A stream of the node. What it does not refuse is passed on."""

    def __init__(self, fair: FairBackend, stream: Stream, deliver: Deliver) -> None:
        self._fair = fair
        self._stream = stream
        self._deliver = deliver
        self.follow = stream.follow
        self.submit_to = stream.submit_to
        self.grant = stream.grant
        self.connection = stream.connection

    def close(self) -> None:
        """See `Stream`."""
        self._stream.close()

    def _refuse(self, operations: list[Operation], error: Overloaded) -> None:
        failure = failure_of(error)
        refused: list[Reply | Delta] = [Reply(operation.id, failure=failure) for operation in operations]
        self._deliver(refused)


class _OwnStream(_LimitedStream):
    """The stream of one principal."""

    def __init__(self, fair: FairBackend, stream: Stream, deliver: Deliver, principal: str, use: _Use) -> None:
        super().__init__(fair, stream, deliver)
        self._principal = principal
        self._use = use

    def submit(self, operations: list[Operation]) -> None:
        """See `Stream`."""
        error = self._fair.charge(self._principal, self._use, len(operations), sum(map(len, map(_payload, operations))))
        if error is not None:
            refused = [operation for operation in operations if operation.kind not in _OF_WATCHES]
            operations = [operation for operation in operations if operation.kind in _OF_WATCHES]
            if refused:
                self._refuse(refused, error)
        if operations:
            self._stream.submit(operations)

    def close(self) -> None:
        """See `Stream`."""
        super().close()
        self._use.streams -= 1


class _SharedStream(_LimitedStream):
    """The stream of unary calls, where each operation may be somebody else's."""

    def submit(self, operations: list[Operation]) -> None:
        """See `Stream`."""
        fair, taken = self._fair, []
        for operation in operations:
            principal = operation.principal
            error = fair.charge(principal, fair.use_of(principal), 1, len(operation.payload))
            if error is None:
                taken.append(operation)
            else:
                self._refuse([operation], error)
        if taken:
            self._stream.submit(taken)
