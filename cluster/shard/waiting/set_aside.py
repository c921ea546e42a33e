"""The operations of one step that have met an obstacle, and the rules for which errors make an operation wait.

They enter the table only when the step ends, because reads under a lease start over if the lease has expired by then.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct, field

from cluster.errors.not_ready import DocumentBusy, DocumentLoading
from cluster.errors.obstacles import DocumentNotReady, Obstacle
from cluster.foundation.empty import NO_ITEMS
from cluster.foundation.session.operations import Operation, Reply
from cluster.shard.messages.ready import StreamKey
from cluster.shard.waiting.watches import Waiting

_DELAY_COMMANDS: Final = frozenset((Obstacle.COLD, Obstacle.LINKS, Obstacle.VERDICTS))
_DELAY_READS: Final = _DELAY_COMMANDS | {Obstacle.TURN, Obstacle.OWN_RUN}


def awaited_by_command(error: Exception) -> Obstacle | None:
    """Return the obstacle that a command with this error waits for, or None if the command fails."""
    if isinstance(error, DocumentNotReady) and error.obstacle in _DELAY_COMMANDS:
        return error.obstacle
    return None


def awaited_by_read(error: Exception, read: Operation) -> Obstacle | None:
    """Return the obstacle that a read with this error waits for, or None if the read fails."""
    if isinstance(error, DocumentNotReady) and error.obstacle in _DELAY_READS:
        return error.obstacle
    if isinstance(error, DocumentBusy | DocumentLoading) and error.document == (read.space, read.key):
        return Obstacle.TURN  # the scheduler gives a document no turn until it is back
    return None


class SetAside(dict[Obstacle, list[Waiting]]):
    """Operations by obstacle, in arrival order."""

    __slots__ = ()

    def add(self, obstacle: Obstacle, stream: StreamKey, operation: Operation) -> None:
        """Set an operation aside."""
        self.setdefault(obstacle, []).append((stream, operation))

    def of(self, obstacle: Obstacle) -> list[Waiting]:
        """Return the operations that have met an obstacle."""
        return self.get(obstacle, NO_ITEMS)

    @property
    def operations(self) -> list[Waiting]:
        """All operations."""
        return [each for waiting in self.values() for each in waiting]


class UnansweredReads(Struct):
    """What is left of a batch of reads, watches and queries.

    if_not_created: for each operation that waits for a creation, the reply to send if its document is not created.
    confirmed: whether leadership was confirmed after the reads arrived, so that a missing document is known not to exist.
    met_large: whether a read was a query, or hit a document that is large or whose reads run code. Such reads may be slow, so
    the caller should then check whether its time slice has expired.
    """

    set_aside: SetAside = field(default_factory=SetAside)
    if_not_created: list[Reply] = []
    confirmed: bool = False
    met_large: bool = False

    def await_creation(self, stream: StreamKey, operation: Operation, refusal: Reply) -> None:
        """Set aside an operation whose document does not exist."""
        self.set_aside.add(Obstacle.CREATION, stream, operation)
        self.if_not_created.append(refusal)
