"""One watch of a client stream that ends at this node: what it shows, how far it came, and how it is opened again."""

from __future__ import annotations

from copy import copy
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from cluster.errors import Unavailable
from cluster.ids import NodeId, ShardId
from cluster.session.failures import failure_of
from cluster.session.operations import Failure, Kind, Operation

if TYPE_CHECKING:
    from cluster.core.clients.watch_groups import WatchGroup


def unserved(shard: ShardId) -> Failure:
    """The failure of requests while nobody leads the shard."""
    return failure_of(Unavailable(f"shard {shard} has no reachable leader at the moment", retry_after_ms=50))


class ArgumentsChange(NamedTuple):
    """A change of a watch's arguments that is not answered yet: what was wanted before, and what now."""

    watch: int
    before: tuple[bytes, int]
    version: int


@dataclass(slots=True)
class Watch:
    """A client's open watch. `node` is where it is subscribed now, None while nobody serves it. An unanswered one is given up
    at `answer_by_ms`. version: of the arguments of the last delta that passed; those wanted are in `operation`.

    asked: nodes that may serve it: all that were ever asked. A slow request may arrive when such a node leads again.
    opening: `node` has not said yet that it serves the watch: what is granted meanwhile would be lost there, and is withheld.
    opened_at: where the client was when `node` was asked.
    requests: how often it was sent to be opened with the present arguments. outdated_requests: with others. Each of these may
        still be refused, which says nothing about the present ones.
    presented_ms: when the connection showed others something last.
    crowd: the one that it is served with. starved: its client has granted no more credit, and nobody serves it until then.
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
    retry_ms: float = 0.0
    opening: bool = False
    opened_at: tuple[int, int, int] = (0, -1, 0)
    requests: int = 0
    outdated_requests: int = 0
    withheld_bytes: int = 0
    presented_ms: float = float("-inf")
    asked: tuple[NodeId, ...] = ()
    crowd: WatchGroup | None = None
    starved: bool = False

    @property
    def held(self) -> tuple[int, int, int]:
        """Where the client is: epoch, index, and the version of the arguments."""
        return self.epoch, self.index, self.version

    def is_of(self, operation: Operation) -> bool:
        """Whether it is a watch of the operation's document."""
        return (self.operation.space, self.operation.key) == (operation.space, operation.key)

    def ask(self, node: NodeId) -> None:
        """It is sent to be opened there."""
        self.node = node
        self.opening = True
        self.opened_at = self.held
        self.requests += 1
        self.withheld_bytes = 0
        if node not in self.asked:
            self.asked = (*self.asked, node)

    def show(self, value: bytes) -> None:
        """Show others this from now on, wherever the watch is opened next."""
        self.operation = copy(self.operation)
        self.operation.presence = value.decode()

    def change(self, wanted: Operation) -> ArgumentsChange:
        """Ask by the arguments of `wanted` from now on; says what was asked before."""
        before = (self.operation.arguments, self.operation.version)
        self._ask_by(wanted.arguments, wanted.version)
        return ArgumentsChange(wanted.watch, before, wanted.version)

    def restore(self, change: ArgumentsChange) -> None:
        """The arguments of a change were refused: those before stand."""
        self._ask_by(*change.before)

    def _ask_by(self, arguments: bytes, version: int) -> None:
        self.requests, self.outdated_requests = 0, self.outdated_requests + self.requests
        self.operation = copy(self.operation)  # the one before may be on its way
        self.operation.arguments, self.operation.version = arguments, version

    def ending(self) -> Operation:
        """The operation that ends the watch wherever it may be open."""
        return msgspec.structs.replace(self.operation, kind=Kind.UNWATCH.value)

    def resubscription(self) -> Operation:
        """The operation that opens the watch again where it is, or from the start if its view was made with other arguments."""
        epoch, index = (self.epoch, self.index) if self.version == self.operation.version else (0, -1)
        return msgspec.structs.replace(self.operation, epoch=epoch, index=index, credit=max(self.credit_bytes, 1))
