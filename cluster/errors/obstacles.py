"""The reasons why a node cannot use a document yet. They are internal: clients see CODE_MISSING or UNAVAILABLE, or wait."""

from __future__ import annotations

import enum
from typing import ClassVar


class Obstacle(enum.Enum):
    """What keeps a document from serving an operation now."""

    CODE = enum.auto()
    """This node has not fetched or compiled its code."""
    PARKED = enum.auto()
    """One of its commands was interrupted, so it lags behind its shard."""
    BUSY = enum.auto()
    """Work on it has paused."""
    LOADING = enum.auto()
    """It is being loaded in time slices."""
    COLD = enum.auto()
    """It is in the archive, or on its way there."""
    MOVED = enum.auto()
    """A split has moved it to another shard."""
    DAMAGED = enum.auto()
    """This replica cannot read its checkpoint."""
    LINKS = enum.auto()
    """The sources of its links have not confirmed its copies."""
    VERDICTS = enum.auto()
    """The remote policies have not decided on the operation's principal."""
    UPGRADE = enum.auto()
    """It must be upgraded first. For a query, the scan that computes an aggregate must end."""
    RENEWAL = enum.auto()
    """The restart of its idle period must be logged first."""
    CREATION = enum.auto()
    """It does not exist, but its first use may create it."""
    TURN = enum.auto()
    """The scheduler does not let its gate, policies and views run now."""
    OPENING = enum.auto()
    """The scheduler does not let it open a subscription now."""
    OWN_RUN = enum.auto()
    """The operation's own code has paused."""

    @property
    def is_transient(self) -> bool:
        """Whether this replica can use the document later."""
        return self not in (Obstacle.MOVED, Obstacle.DAMAGED)


class DocumentNotReady(Exception):
    """The base of the retryable errors that name an obstacle. Catch it where any obstacle is handled alike.

    It is not a `ClusterError` itself, because it has no reason on the wire.
    """

    obstacle: ClassVar[Obstacle]
    message: str
