"""Carries a fault from the component that finds it to the replica, which then stops serving."""

from __future__ import annotations

from cluster.errors import ApplyHalted, CodeMissing, StaleRoute, StorageDamaged
from cluster.errors.obstacles import DocumentNotReady, Obstacle
from cluster.ids import Name
from cluster.shard.model.document import LiveDocument
from cluster.shard.persistence.cache import DocumentCache


class Damage:
    """The faults that a replica's components have found outside of apply. The replica collects them after each step.

    The components cannot stop the replica themselves, because that empties the queues that they are working through.

    unreadable: the read error that occurred while validating or serving operations, or running leader tasks.
    unfit: why this node cannot run a document that a leader task needs. The replica halts, so that another node leads.
    """

    __slots__ = ("unfit", "unreadable")

    def __init__(self) -> None:
        self.unreadable = ""
        self.unfit = ""


def find_or_halt(cache: DocumentCache, name: Name, damage: Damage) -> LiveDocument | None:
    """Like `DocumentCache.find`, but for callers that have no client to report an error to.

    If this node cannot run the document's code, record that in `damage` and raise CodeMissing.
    """
    try:
        return cache.find(*name)
    except ApplyHalted as error:
        damage.unfit = error.message
        raise CodeMissing(error.message) from error


def look_up(cache: DocumentCache, name: Name, damage: Damage) -> LiveDocument | Obstacle | None:
    """Return a document for a leader's task, or the obstacle to using it, or None if it has never had a command.

    It loads the document if necessary, and records the replica's faults in `damage`.
    """
    try:
        return find_or_halt(cache, name, damage)
    except DocumentNotReady as error:
        return error.obstacle
    except StaleRoute:
        return Obstacle.MOVED
    except StorageDamaged as error:
        damage.unreadable = error.message
        return Obstacle.DAMAGED
