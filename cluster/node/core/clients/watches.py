"""The gateway's state for one watch: its arguments, its position, and what is needed to reopen it."""

from __future__ import annotations

from copy import copy
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from cluster.errors import Unavailable
from cluster.foundation.session.failures import failure_of
from cluster.foundation.session.operations import Failure, Kind, Operation
from cluster.ids import NodeId, ShardId

if TYPE_CHECKING:
    from cluster.node.core.clients.watch_groups import WatchGroup


def unserved_failure(shard: ShardId, why: str = "") -> Failure:
    """Return the failure for requests to a shard that has no reachable leader, or whose leader has said `why` it refuses."""
    return failure_of(Unavailable(why or f"shard {shard} has no reachable leader at the moment", retry_after_ms=50))


class ArgumentsChange(NamedTuple):
    """A pending change to a watch's arguments. It keeps the previous arguments in case the leader rejects the change.

    before: the previous arguments and their version.
    version: the version of the new arguments.
    """

    watch: int
    before: tuple[bytes, int]
    version: int


@dataclass(slots=True)
class Watch:
    """A client's subscription to a document. The gateway's node tracks it in order to reopen it after a failover.

    node: the node that currently serves the watch, or None.
    answer_by_ms: the deadline for the first response, after which the watch fails.
    overload: the leader's message, if its latest response was that it is overloaded.
    version: the version of the arguments in the last delivered delta. `operation` has the latest requested arguments.
    asked: every node to which the watch was ever sent. Any of them may start to serve it, because a delayed request can arrive
    after that node has become the leader again.
    opening: whether `node` has yet to confirm the watch. No flow-control credit is sent until then, because credit that arrives
    before the watch is open would be lost.
    opened_at: the client's position when the watch was sent to `node`.
    requests: the number of requests to open the watch that were sent with the current arguments.
    outdated_requests: the number of such requests that were sent with earlier arguments. If one of them is rejected, the
    current arguments may still be valid.
    presented_ms: when the last presence update was forwarded.
    watch_group: the watch group to which the watch belongs, if any.
    starved: whether the watch ran out of flow-control credit in a watch group. Its deltas are dropped, and it is reopened when
    the client grants more. It fails over like any other watch, because it must keep its document from expiring.
    """

    operation: Operation
    shard: ShardId
    epoch: int
    index: int
    credit_bytes: int
    answer_by_ms: float
    version: int
    node: NodeId | None = None
    answered: bool = False
    overload: str = ""
    retry_ms: float = 0.0
    opening: bool = False
    opened_at: tuple[int, int, int] = (0, -1, 0)
    requests: int = 0
    outdated_requests: int = 0
    withheld_bytes: int = 0
    presented_ms: float = float("-inf")
    asked: tuple[NodeId, ...] = ()
    watch_group: WatchGroup | None = None
    starved: bool = False

    @property
    def held(self) -> tuple[int, int, int]:
        """The client's position: epoch, index and the version of the arguments."""
        return self.epoch, self.index, self.version

    def is_of(self, operation: Operation) -> bool:
        """Return whether this watch is on the same document as `operation`."""
        return (self.operation.space, self.operation.key) == (operation.space, operation.key)

    def ask(self, node: NodeId) -> None:
        """Record that a request to open the watch is being sent to `node`."""
        self.node = node
        self.opening = True
        self.starved = False
        self.opened_at = self.held
        self.requests += 1
        self.withheld_bytes = 0
        if node not in self.asked:
            self.asked = (*self.asked, node)

    def show(self, value: bytes) -> None:
        """Set the presence value, which is also used whenever the watch is reopened."""
        self.operation = copy(self.operation)
        self.operation.presence = value.decode()

    def change(self, wanted: Operation) -> ArgumentsChange:
        """Switch to the arguments of `wanted`. Returns the change, which records the previous arguments."""
        before = (self.operation.arguments, self.operation.version)
        self._ask_by(wanted.arguments, wanted.version)
        return ArgumentsChange(wanted.watch, before, wanted.version)

    def restore(self, change: ArgumentsChange) -> None:
        """Roll back a change of arguments that the leader rejected."""
        self._ask_by(*change.before)

    def _ask_by(self, arguments: bytes, version: int) -> None:
        self.requests, self.outdated_requests = 0, self.outdated_requests + self.requests
        self.operation = copy(self.operation)  # the original may still be in flight
        self.operation.arguments = arguments
        self.operation.version = version

    def ending(self) -> Operation:
        """Return the operation that ends the watch on any node where it may be open."""
        return msgspec.structs.replace(self.operation, kind=Kind.UNWATCH.value)

    def resubscription(self) -> Operation:
        """Return the operation that reopens the watch at its position, or from scratch if its arguments have changed."""
        epoch, index = (self.epoch, self.index) if self.version == self.operation.version else (0, -1)
        return msgspec.structs.replace(self.operation, epoch=epoch, index=index, credit=max(self.credit_bytes, 1))
