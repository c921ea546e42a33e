"""One entry while it is applied: what `applier` gives to `runner`, and what it gets back."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct

from cluster.ids import LogIndex, ShardId
from cluster.session.operations import Reply
from cluster.shard.apply.answers import Origin
from cluster.shard.model.document import LiveDocument, Ran
from cluster.shard.model.entries import Abort, Entry, Isolation
from cluster.shard.model.metadata_cache import MetadataCache


class Task(Struct):
    """One entry while it is applied.

    seeds, digests: one per command. Digests are those of the session tables.
    origins: the clients that wait, one per command; None if none does. replies: what they get, by the command's offset.
    isolates: whether some command of the entry is isolated. rows: what ran, document by document, and one epoch after the
    other. due: documents whose records must be written.
    refused_here: whether a document refused a command that other replicas may run, because it is frozen or outvoted here.
    isolated: the commands that the shard's log isolates, by offset. offset: of the command that runs, or ran last.
    overruled: documents whose history may have rows of an earlier run of an isolated command, behind these positions.
    parks: whether an interrupted command parks its document. undecided: commands that do so without running, by offset.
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
    rows: list[tuple[LiveDocument, Ran]] = []
    due: list[LiveDocument] = []
    overruled: list[tuple[LiveDocument, tuple[int, int]]] = []
    refused_here: bool = False
    offset: int | None = None

    def is_isolated(self, offset: int) -> bool:
        """Whether the shard's log or the system document isolates a command."""
        return self.isolates and (offset in self.isolated or self.metadata.isolated(self.shard, self.index, offset) is not None)
