"""Finds the commands that are missing from a history.

A replica receives history after the documents, and a recovery can lose it. A replay that stopped at such a gap, or skipped it,
would yield a state that looks valid but is not the requested one. Every history therefore passes `replayable` when it is
loaded, whether from a node or from a file.

A history whose oldest commands are absent has no gap. Retention deletes those, and a replay then either starts from a
checkpoint or fails.
"""

from __future__ import annotations

import base64
import sys
from collections.abc import Sequence
from itertools import dropwhile
from typing import Any, NamedTuple

from cluster.errors import HistoryGap
from cluster.ids import Position
from cluster.replay.file import abort_of_row, epoch_at, position_of
from cluster.replay.timeline import cut
from cluster.replay.verify import reading
from cluster.shard.model.document import decode_head
from cluster.shard.model.epochs import EPOCHS_SKIPPED

__all__ = ["Gap", "begins", "gaps_in", "replayable"]

Row = dict[str, Any]


class Gap(NamedTuple):
    """A range of missing commands, including both ends. If `last` has index 0, the range ends just before that epoch."""

    first: Position
    last: Position

    def error(self, document: object) -> HistoryGap:
        """Return the error that reports this gap in a document's history."""
        message = f"the history of {document} is missing the commands from {self.first} to {self.last}"
        return HistoryGap(message, first=self.first, last=self.last)


def begins(row: Row) -> bool:
    """Return whether a command can be a document's first. A fork or import starts at the index at which it was taken."""
    return row["position"]["index"] == 1 or row["kind"] in ("fork", "import")


def creates(row: Row) -> bool:
    """Return whether a command created the document, so that all earlier commands belong to another one or to none."""
    return row["kind"] in ("create", "fork", "import") and row["code"] == "OK"


def gaps_in(rows: Sequence[Row], after: Position | None = None, end: Position | None = None) -> list[Gap]:
    """Return the gaps in a sequence of commands, in order.

    after: the position that the first command must follow, if it is known.
    end: the position that the last command must reach, if it is known.
    """
    gaps = []
    for row in rows:
        position = position_of(row)
        if after is not None and not _follows(after, row):
            gaps.append(Gap(Position(after.epoch, after.index + 1), Position(position.epoch, position.index - 1)))
        after = position
    if after is not None and end is not None and not _reaches(after, end):
        gaps.append(Gap(Position(after.epoch, after.index + 1), end))
    return gaps


def replayable(exported: Row, epoch: int = 0, index: int = 0) -> tuple[Row, list[Gap]]:
    """Return the contiguous part of a history that leads to a position, and the gaps outside that part.

    For epoch 0, see `epoch_at`. Index 0 means the epoch's end. Raises HistoryGap if the position depends on a gap.
    """
    with reading():
        rows = exported["commands"]
        end = position_of(exported)
        head = decode_head(base64.b64decode(exported["record"])) if "record" in exported else None
        gaps = gaps_in(rows, None if head is None else Position(head.epoch, head.index), end)

    if not gaps:
        return exported, gaps

    last_epoch = position_of(rows[-1]).epoch if rows else gaps[0].first.epoch
    latest = last_epoch if _is_same_epoch(last_epoch, end.epoch) else end.epoch
    wanted = Position(epoch or epoch_at(exported, index, latest), index or sys.maxsize)
    if later := [gap.first for gap in gaps if wanted < gap.first]:
        exported = cut(exported, Position(later[0].epoch, later[0].index - 1)) | {"whole": False, "chain": ""}

    if earlier := [gap for gap in gaps if gap.first <= wanted]:
        gap = earlier[-1]
        rows = list(dropwhile(lambda row: position_of(row) <= gap.last or not begins(row), exported["commands"]))
        if not rows or wanted < position_of(rows[0]):
            raise gap.error(exported["document"])
        exported = {key: value for key, value in exported.items() if key != "record"} | {"commands": rows, "whole": False}
    return exported, gaps


def _follows(before: Position, row: Row) -> bool:
    """Return whether a command can directly follow a position."""
    position = position_of(row)
    is_next = position.index == before.index + 1
    if position.epoch == before.epoch:
        return is_next
    if not before.epoch:  # after a purge, a document starts above the epochs that its name may have had
        return begins(row)
    is_recovered = position.epoch // EPOCHS_SKIPPED > before.epoch // EPOCHS_SKIPPED
    is_next_epoch = position.epoch == before.epoch + 1 or is_recovered or _skips_epochs(row)
    return is_next_epoch and (is_next or begins(row) or row["kind"] == "thaw")


def _reaches(last: Position, end: Position) -> bool:
    return last >= end or (last.index >= end.index and _is_same_epoch(last.epoch, end.epoch))


def _skips_epochs(row: Row) -> bool:
    """Return whether a command may skip epochs that only other replicas had: a heal, a thaw, an isolation or an abort."""
    return row["kind"] in ("heal", "thaw") or row["code"] == "POISONED" or abort_of_row(row) is not None


def _is_same_epoch(one: int, other: int) -> bool:
    """Return whether two epochs differ at most by shard recoveries, which raise an epoch without a command."""
    return one % EPOCHS_SKIPPED == other % EPOCHS_SKIPPED
