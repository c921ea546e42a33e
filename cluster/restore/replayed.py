"""Finds the archived commands that a plan must know of: heals, erasures, and those that bring a large file."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from cluster.documents.runtime import ERASE_CHANNEL, HEAL_CHANNEL
from cluster.documents.state.blob import uploads_in
from cluster.ids import DocumentId, LogIndex
from cluster.raft.messages import Run
from cluster.shard.apply.erasures import order_of
from cluster.shard.model.entries import SPLIT_MARK, CommandKind, decode_entry

_HEAL_MARK = HEAL_CHANNEL.encode()
_ERASE_MARK = ERASE_CHANNEL.encode()


class Heal(NamedTuple):
    """A heal in the log. It carries no record, so a machine that behaves like the outvoted replica restores its state."""

    entry: LogIndex
    document: DocumentId


def heals_in(run: Run) -> Iterator[Heal]:
    """The heals in these entries. Few have any, so they are searched before they are decoded. Raises StorageDamaged."""
    for index, payload in enumerate(run.payloads, run.first_index):
        if _HEAL_MARK in payload and payload[0] != SPLIT_MARK:
            for command in decode_entry(payload).commands:
                if command.kind == CommandKind.HEAL:
                    yield Heal(LogIndex(index), DocumentId(command.space, command.key))


class Erasure(NamedTuple):
    """An erasure in the log, at an offset of an entry. history: whether it erases only the history of the document."""

    entry: LogIndex
    offset: int
    document: DocumentId
    history: bool


def erasures_in(run: Run) -> Iterator[Erasure]:
    """The erasures in these entries, also any that was refused when it was applied. Raises StorageDamaged."""
    for index, payload in enumerate(run.payloads, run.first_index):
        if _ERASE_MARK in payload and payload[0] != SPLIT_MARK:
            for offset, command in enumerate(decode_entry(payload).commands):
                if command.kind == CommandKind.ERASE:
                    document = DocumentId(command.space, command.key)
                    yield Erasure(LogIndex(index), offset, document, order_of(command.payload).history)


def files_in(run: Run) -> Iterator[str]:
    """The hashes of the files that these entries bring; a document may refuse them. Raises StorageDamaged."""
    for payload in run.payloads:
        if payload and payload[0] != SPLIT_MARK:
            for command in decode_entry(payload).commands:
                if command.kind in (CommandKind.SEND, CommandKind.CREATE):
                    yield from [hash for hash, _, _ in uploads_in(command.payload)]
