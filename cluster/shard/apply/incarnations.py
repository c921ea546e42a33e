"""Keeps a write from reaching a different document with the same key, and a text edit from reaching a different history.

An incarnation lasts from a document's creation to its deletion. It can span several epochs, because heals, thaws, restores and
recoveries raise the epoch too. A client pins a write to an incarnation by naming any epoch in which it has seen the document.

An index identifies a state only within its epoch, so a message that refers to one, as a text edit does, needs an exact pin.
Even a heal, which loses no command, invalidates such a pin: the client may have seen the outvoted replica's text.

Invariant: a pinned command runs only in the incarnation that contains its epoch, and only in that epoch if the pin is exact.
Apply checks this immediately before the command would run, and after deduplication, so the retry of a command that has run
still receives the original response.
"""

from __future__ import annotations

from cluster.documents.runtime import Instance, Program
from cluster.errors import DocumentDeleted, PositionRewound
from cluster.shard.apply.run import Run
from cluster.shard.model.document import LiveDocument
from cluster.shard.model.entries import RULES, Pin


def begin(live: LiveDocument, run: Run, program: Program, instance: Instance, index: int) -> None:
    """Start an incarnation at this index of the document's next epoch."""
    live.begin(program, instance, run.command.code_hash, live.next_epoch, index)
    if live.epoch > 1 and RULES[run.semantics].pins:
        live.created_epoch = live.epoch


def has_ended(live: LiveDocument, epoch: int) -> bool:
    """Whether the incarnation that contained this epoch no longer exists."""
    return not (live.alive and live.created_epoch <= epoch <= live.epoch)


def is_stale(live: LiveDocument, pin: Pin) -> bool:
    """Whether a command with this pin may no longer run."""
    epoch, is_exact = pin
    return has_ended(live, epoch) or (is_exact and epoch != live.epoch)


def rejection(live: LiveDocument, pin: Pin) -> DocumentDeleted | PositionRewound:
    """Return the error for a command whose pin is stale."""
    epoch, _ = pin
    if not has_ended(live, epoch):
        return PositionRewound(f"{live.id} has left epoch {epoch}, on which this message is based", current=live.position)
    return DocumentDeleted(f"{live.id} was deleted{' and created again since this client saw it' if live.alive else ''}")
