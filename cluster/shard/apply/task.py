"""The working state of an entry while it is applied, which `applier` and `runner` share."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct

from cluster.foundation.session.operations import Reply
from cluster.ids import LogIndex, Name, ShardId
from cluster.shard.apply.answers import Origin
from cluster.shard.model.document import ExecutedBatch, LiveDocument
from cluster.shard.model.entries import Abort, Entry, Isolation
from cluster.shard.model.metadata_cache import MetadataCache


class Task(Struct):
    """The inputs and accumulated results of one log entry while it is applied.

    seeds, digests: for each command, its random seed and the payload digest that session deduplication uses.
    origins: the waiting clients, one per command, or None if no client is waiting.
    isolates: whether any command of the entry is isolated, either by the shard's log or by the system document.
    isolated: the commands that the shard's log isolates, by offset.
    parks: whether an interrupted command parks its document.
    undecided: the commands, by offset, for which it is not yet decided whether they are aborted. They do not run, and their
    documents are parked.
    replies: the responses to the clients, by offset.
    rows: the executed commands, grouped by document and then by epoch.
    due: the documents whose checkpoints must be written.
    overruled: the documents whose history may still have rows from running a command before that command was isolated. Each has
    the position after which those rows start.
    refused_here: whether this replica rejected a command that other replicas may run, because this replica's copy of the
    document is frozen or differs from the majority's.
    spent_ms: how long each document's code has run.
    offset: the offset of the command that is running or ran last.
    """

    shard: ShardId
    metadata: MetadataCache
    index: LogIndex
    entry: Entry
    seeds: list[bytes]
    digests: list[bytes]
    origins: list[Origin] | None
    isolates: bool
    isolated: Mapping[int, Isolation]
    parks: bool
    undecided: Mapping[int, Abort]
    replies: dict[int, Reply] = {}
    rows: list[tuple[LiveDocument, ExecutedBatch]] = []
    due: list[LiveDocument] = []
    overruled: list[tuple[LiveDocument, tuple[int, int]]] = []
    spent_ms: dict[Name, float] = {}
    refused_here: bool = False
    offset: int | None = None

    def is_isolated(self, offset: int) -> bool:
        """Whether the shard's log or the system document isolates a command."""
        return self.isolates and (
            offset in self.isolated or self.metadata.isolation_at(self.shard, self.index, offset) is not None
        )
