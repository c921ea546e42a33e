"""The errors for a document that a replica cannot use yet, one for each state. `CodeMissing` is their public sibling."""

from __future__ import annotations

from cluster.errors import CodeMissing, RetryableError, Unavailable
from cluster.errors.obstacles import DocumentNotReady, Obstacle


class DocumentParked(RetryableError, DocumentNotReady):
    """The error for using a parked document (`cluster.shard.faults.parking`)."""

    reason = Unavailable.reason
    obstacle = Obstacle.PARKED


class DocumentBusy(RetryableError, DocumentNotReady):
    """The error for using a busy document. Its own operations wait instead of receiving it."""

    reason = Unavailable.reason
    obstacle = Obstacle.BUSY

    def __init__(self, document: tuple[str, str]) -> None:
        super().__init__(f"{document[0]}/{document[1]} is running slow code", retry_after_ms=20)
        self.document = document


class DocumentLoading(RetryableError, DocumentNotReady):
    """Raised only to callers that wait until a large document is loaded (`cluster.shard.persistence.loads`)."""

    reason = Unavailable.reason
    obstacle = Obstacle.LOADING

    def __init__(self, document: tuple[str, str]) -> None:
        super().__init__(f"{document[0]}/{document[1]} is being loaded", retry_after_ms=20)
        self.document = document


class DocumentCold(RetryableError, DocumentNotReady):
    """The error for loading a document that is cold or is being offloaded to the archive.

    The operations of clients wait until the document is loaded (`cluster.shard.proposals.cold_storage`).
    """

    reason = CodeMissing.reason
    obstacle = Obstacle.COLD
