"""Keeps a write from reaching a different document with the same key.

An incarnation lasts from a document's creation to its deletion. It can span several epochs, because heals, thaws and recoveries
raise the epoch too. A client pins a write to an incarnation by naming any epoch in which it has seen the document.

Invariant: a pinned command runs only in the incarnation that contains its epoch. Apply checks this immediately before the
command would run, and after deduplication, so the retry of a command that has run still receives the original response.
"""

from __future__ import annotations

from cluster.documents.runtime import Instance, Program
from cluster.errors import DocumentDeleted
from cluster.shard.apply.run import Run
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.entries import RULES


def begin(live: LiveDocument, run: Run, program: Program, instance: Instance, index: int) -> None:
    """Start an incarnation at this index of the document's next epoch."""
    live.begin(program, instance, run.command.code_hash, live.next_epoch, index)
    if live.epoch > 1 and RULES[run.semantics].pins:
        live.created_epoch = live.epoch


def has_ended(live: LiveDocument, epoch: int) -> bool:
    """Whether the incarnation that contained this epoch no longer exists."""
    return not (live.alive and live.created_epoch <= epoch <= live.epoch)


def rejection(live: LiveDocument) -> DocumentDeleted:
    """Return the error for a command whose incarnation has ended."""
    return DocumentDeleted(f"{live.id} was deleted{' and created again since this client saw it' if live.alive else ''}")
