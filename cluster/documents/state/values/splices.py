"""Operational transformation of splices: rebases an edit made on an earlier version of a text onto later edits.

This follows Sun and Ellis, "Operational transformation in real-time group editors" (CSCW 1998), reduced to a single total
order: the document has already ordered the edits, so only the later edit is transformed and convergence needs no inverse.

The rules, with all offsets in code points:
- an insertion at the same offset as an earlier insertion goes after it;
- a deletion removes only the text that its author saw, never concurrent insertions, so it may split into several ranges;
- text that was already deleted is not deleted again, and an insertion into deleted text stays where that text was.

`rebase` transforms a sequence of consecutive edits by one author. Each edit is transformed against the concurrent splices as
they appear after the author's earlier edits (the two-way transformation of Jupiter, Nichols et al., UIST 1995).
"""

from __future__ import annotations

from dataclasses import dataclass

Splice = tuple[int, int, int]
"""(offset, number of code points deleted, number inserted)."""


@dataclass(slots=True)
class Edit:
    """A text edit that is being rebased over concurrent edits: an insertion point, and disjoint, ascending ranges [start, end)
    to delete.
    """

    point: int
    ranges: list[tuple[int, int]]

    def over(self, splice: Splice) -> None:
        """Transform this edit against a splice that precedes it in the log."""
        at, deleted, inserted = splice
        if at <= self.point <= at + deleted:
            self.point = at + inserted
        elif self.point > at:
            self.point += inserted - deleted
        self._carry_ranges(at, at + deleted, inserted - deleted)

    def under(self, splice: Splice) -> None:
        """Transform this edit against a splice that follows it in the log. On a tie, this edit's insertion goes first."""
        at, deleted, inserted = splice
        if at < self.point <= at + deleted:
            self.point = at + inserted
        elif self.point > at:
            self.point += inserted - deleted
        self._carry_ranges(at, at + deleted, inserted - deleted)

    def _carry_ranges(self, at: int, end: int, shift: int) -> None:
        carried: list[tuple[int, int]] = []
        for start, stop in self.ranges:
            if start < at:
                _extend(carried, start, min(stop, at))
            if stop > end:
                _extend(carried, max(start, end) + shift, stop + shift)
        self.ranges = carried

    def splices(self) -> list[tuple[int, int, bool]]:
        """Return the splices to apply, in order, as (at, number to delete, whether the text is inserted here).

        Higher offsets come first, so that no splice shifts a later one.
        """
        assert all(start >= self.point for start, _ in self.ranges), "nothing in front of the insertion is deleted"
        steps = [(start, stop - start, start == self.point) for start, stop in reversed(self.ranges)]
        if not steps or not steps[-1][2]:
            steps.append((self.point, 0, True))
        return steps


def edit_of(splice: Splice) -> Edit:
    """Convert a splice to an edit that can be transformed."""
    at, deleted, _ = splice
    return Edit(at, [(at, at + deleted)] if deleted else [])


def rebase(own: list[Splice], others: list[Splice]) -> tuple[list[list[tuple[int, int, bool]]], list[Splice]]:
    """Transform the consecutive splices `own` against `others`, which precede them in the log and start from the same text.

    Returns the splices to apply after `others` for each of `own` (see Edit.splices), and `others` transformed against `own`. A
    client that has already applied `own` reaches the same text by applying the latter.
    """
    carried = []
    for splice in own:
        edit = edit_of(splice)
        inserted = splice[2]
        after: list[Splice] = []
        for other in others:
            moved = edit_of(other)
            for at, deleted, inserts in edit.splices():
                moved.under((at, deleted, inserted if inserts else 0))
            after.extend((at, deleted, other[2] if inserts else 0) for at, deleted, inserts in moved.splices())
            edit.over(other)
        carried.append(edit.splices())
        others = [each for each in after if each[1] or each[2]]
    return carried, others


def _extend(ranges: list[tuple[int, int]], start: int, stop: int) -> None:
    if ranges and ranges[-1][1] == start:
        ranges[-1] = (ranges[-1][0], stop)
    else:
        ranges.append((start, stop))
