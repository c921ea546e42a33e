"""Computes the visible form of tables that have a row policy, a window, or rows with hidden fields.

A part tracks which rows its viewer may see and, with a window, which of them are shown. The policy runs again only for rows
that were written. A window slides as rows are added and removed. A table with a window is encoded as

    {"rows": {row name: row, ...}, "total": the number of rows that the viewer may see}

If the viewer requested a specific range, `older` is the number of visible rows before the shown ones.

JSON objects are unordered, and JavaScript sorts integer keys first, in ascending order. If that differs from the table's order,
`order` lists the row names in table order.

Invariant: `total`, the names and the rows reveal nothing about rows that the policy hides. A patch is a function of the old and
new view, so it does not reveal which rows were written, or how.
"""

from __future__ import annotations

import math
import re
from collections.abc import Collection, Iterable, Iterator
from itertools import islice, takewhile
from typing import TYPE_CHECKING, Any, Final

from cluster.documents.meter import paced
from cluster.documents.state import Changes, Window
from cluster.documents.state.journal import Path
from cluster.documents.state.patches.differences import ObjectChange, diff_at
from cluster.documents.state.patches.patch import pointer
from cluster.documents.state.record_redaction import Policy, Redactor
from cluster.documents.state.values.table import TableType
from cluster.documents.views.arguments import Arguments
from cluster.documents.views.parts import ABSENT, Patch, Reads
from cluster.documents.views.visible_rows import Rows, VisibleRows
from cluster.documents.views.windows import RowRange
from cluster.ids import Principal

if TYPE_CHECKING:
    from cluster.documents.views.evaluator import Evaluator
    from cluster.documents.views.interval import Interval


_INDEX: Final = re.compile(r"(?:0|[1-9][0-9]{0,9})\Z", re.ASCII)
_INDEX_MAX: Final = 2**32 - 2
"""JavaScript sorts integer keys up to this value, and keeps all other keys in insertion order."""


class TableSource:
    """The `Source` that computes the visible form of a table with a row policy, a window, or hidden row fields.

    guard: the policy for the whole field.
    policy: the policy for each row.
    """

    __slots__ = ("guard", "kind", "name", "per_viewer", "policies", "policy", "redactor", "window")

    def __init__(
        self,
        name: str,
        kind: TableType,
        guard: Policy | None,
        policy: Policy | None,
        window: Window | None,
        redactor: Redactor | None,
    ) -> None:
        self.name = name
        self.kind = kind
        self.guard = guard
        self.policy = policy
        self.window = window
        self.redactor = redactor
        self.per_viewer = policy is not None or (redactor is not None and redactor.per_viewer)
        self.policies: tuple[Policy, ...] = () if guard is None else (guard,)

    def make(self, evaluator: Evaluator, who: Principal, arguments: Arguments) -> TablePart:
        """See parts.Source."""
        part = TablePart(self, arguments)
        if not evaluator.is_set(self.name):
            return part
        if self.guard is not None and not evaluator.allows(self.guard, who):
            return part
        part.present = True
        part.fill(evaluator, who)
        return part

    def asks_rows(self, evaluator: Evaluator, who: Principal) -> bool:
        """Whether computing this viewer's view requires evaluating the row policy."""
        if self.policy is None or not evaluator.is_set(self.name):
            return False
        return self.guard is None or evaluator.allows(self.guard, who)

    def writes(self, changes: list[Changes]) -> TableWrites:
        """Summarize the writes to the table in these changes."""
        return TableWrites(self, changes)

    def wire(self, key: Any) -> str:
        """The name of a row in JSON."""
        return self.kind.name_type.wire_key(self.kind.name_type.to_plain(key))

    def order(self, names: Collection[Any]) -> list[str]:
        """Return the JSON names of these rows if JavaScript would reorder them, otherwise an empty list."""
        if self.kind.key_field is None:
            return []  # row ids are not decimal numbers
        wires = [self.wire(name) for name in paced(names)]
        last = -1.0
        disordered = False
        for wire in paced(wires):
            index = int(wire) if _INDEX.match(wire) else math.inf
            index = index if index <= _INDEX_MAX else math.inf
            disordered = disordered or index < last
            last = index
        return wires if disordered else []

    def json(self, evaluator: Evaluator, row: Any, who: Principal) -> Any:
        """A row as `who` sees it."""
        return self.kind.row.to_json(row) if self.redactor is None else evaluator.redact_value(self.redactor, row, who)


class TablePart:
    """The current content of a table, as one viewer or class of viewers sees it.

    present: whether the table is visible at all.
    asked: the document fields that the row policy has read in addition to the row itself.
    seen: the rows that the viewer may see, or None without a row policy.
    shown: the names of the rows in the view, in order. If the rows have hidden fields, each name maps to the row's redacted
    JSON form, and otherwise to None.
    """

    __slots__ = ("_arguments", "_counts", "_order", "_source", "_wanted", "asked", "present", "seen", "shown")

    failed = ""

    def __init__(self, source: TableSource, arguments: Arguments) -> None:
        self._source = source
        self._arguments = arguments
        window = source.window
        self._wanted = None if window is None else RowRange.of(source.kind, window, arguments.of(source.name))
        self._counts: dict[str, int] = {}
        """The counts that accompany a window's rows: `total` and possibly `older`."""
        self._order: list[str] = []
        """The row names, if the view includes an explicit order."""
        self.present = False
        self.asked: Reads = frozenset()
        self.seen: VisibleRows | None = None
        self.shown: Rows = {}

    def fill(self, evaluator: Evaluator, who: Principal) -> None:
        """Compute the shown rows from scratch."""
        source = self._source
        rows = evaluator.rows(self._source.name)
        chosen: Iterable[Any] = paced(rows)
        if self._wanted is not None:
            chosen = self._choose(self._wanted, evaluator, who)
        elif source.policy is not None:
            chosen = filter(self._visible(evaluator, who).__contains__, chosen)
        redactor = source.redactor
        self.shown = {name: None if redactor is None else source.json(evaluator, rows[name], who) for name in chosen}
        if self._wanted is not None:
            self._order = source.order(self.shown)

    def _visible(self, evaluator: Evaluator, who: Principal) -> Rows:
        """All rows that the viewer may see now."""
        if self._source.policy is None:
            return evaluator.rows(self._source.name)
        self.seen = evaluator.seen_rows(self._source, who)
        self.asked |= self.seen.asked
        return self.seen.rows

    def _choose(self, wanted: RowRange, evaluator: Evaluator, who: Principal) -> list[Any]:
        """The names of the rows that the window shows, in the order of the table."""
        visible = self._visible(evaluator, who)
        self._counts = {"total": len(visible)}
        if wanted.beside is None:
            newest = list(islice(reversed(visible), wanted.count))
            newest.reverse()
            return newest
        names = list(visible)
        begin, end = wanted.place(names, visible, evaluator.order(self._source.name))
        self._counts["older"] = begin
        return names[begin:end]

    def value(self, evaluator: Evaluator) -> Any:
        """See parts.Part."""
        if not self.present:
            return ABSENT
        rows = evaluator.rows(self._source.name)
        shown = self.shown
        if self._wanted is None:
            return self._json(rows, shown)
        window = {"rows": self._json(rows, shown), **self._counts}
        return window | {"order": self._order.copy()} if self._order else window

    def _json(self, rows: Rows, shown: Rows) -> dict[str, Any]:
        """Shown rows by their names in JSON."""
        source = self._source
        return {
            source.wire(name): source.kind.row.to_json(rows[name]) if source.redactor is None else value
            for name, value in paced(shown.items())
        }

    def copy(self) -> TablePart:
        """See parts.Part."""
        other = TablePart(self._source, self._arguments)
        other.present = self.present
        other.asked = self.asked
        other._counts = self._counts
        other._order = self._order
        other.seen = self.seen
        other.shown = self.shown.copy()
        return other

    def advance(self, evaluator: Evaluator, interval: Interval, who: Principal) -> tuple[TablePart, Patch]:
        """See parts.Part."""
        source = self._source
        name = self._source.name
        again = bool(self.asked & interval.fields) or evaluator.may_differ(source.guard, interval.fields)
        if name not in interval.fields and not again:
            return self, []

        touched = source.writes(interval.changes)
        if again or touched.everything or not self.present:
            now = source.make(evaluator, who, self._arguments)
        elif self._wanted is None:
            return self, self._follow_written_rows(touched, evaluator, interval, who)
        else:
            now = self._moved_window(self._wanted, touched, evaluator, who)

        if not now.present:
            return now, [{"op": "remove", "path": f"/{name}"}] if self.present else []
        if not self.present:
            return now, [{"op": "add", "path": f"/{name}", "value": now.value(evaluator)}]

        compared = now.shown if again or touched.everything else touched.names
        change = now._change(self.shown, evaluator, interval)
        change.before = list(self.shown)
        change.after = list(now.shown)
        if now._wanted is None:
            return now, change.patch((name,), compared)
        return now, [*now._patch_window(change, compared), *now._patch_beside(self)]

    def _change(self, before: Rows, evaluator: Evaluator, interval: Interval) -> ObjectChange:
        """Describe the change from the rows `before` to the shown rows. The caller fills in which rows have moved."""
        source = self._source
        shown = self.shown
        rows = evaluator.rows(self._source.name)
        edits = evaluator.was_admitted(interval, source.guard) if source.policy is None else len(interval.changes) <= 1

        def value(name: Any) -> Any:
            return source.kind.row.to_json(rows[name]) if source.redactor is None else shown[name]

        def inner(name: Any, path: Path) -> Patch:
            if source.redactor is not None:
                return diff_at(path, before[name], shown[name])
            return interval.trace(source.name).row_patch(path, source.kind, source.wire(name), rows[name], edits=edits)

        return ObjectChange(shown, source.wire, value, inner)

    def _follow_written_rows(self, touched: TableWrites, evaluator: Evaluator, interval: Interval, who: Principal) -> Patch:
        """Patch a table without a window. Visits only the written rows, and those that follow a newly visible one."""
        source = self._source
        shown = self.shown
        rows = evaluator.rows(self._source.name)
        visible = self._visible(evaluator, who)
        before = {name: shown[name] for name in paced(touched.names) if name in shown}
        left = {name for name in paced(before) if name in touched.put or name not in visible}
        placed = [name for name in paced(touched.names) if name in visible and (name in left or name not in shown)]

        values = {
            name: None if source.redactor is None else source.json(evaluator, rows[name], who)
            for name in paced(touched.names)
            if name in visible
        }

        order = evaluator.order(source.name) if placed else {}
        first = min(map(order.__getitem__, placed), default=math.inf)
        tail = list(takewhile(lambda name: name in left or order[name] > first, reversed(shown)))[::-1] if placed else []
        after = sorted([*placed, *(name for name in paced(tail) if name not in left)], key=order.__getitem__)
        kept = {name: shown[name] for name in paced(tail) if name not in left}
        before |= kept

        for name in paced(left.union(tail)):
            del shown[name]
        shown |= {name: kept.get(name) for name in paced(after)}
        shown |= values

        change = self._change(before, evaluator, interval)
        change.before = tail
        change.after = after
        change.left = left
        return change.patch((source.name,), touched.names)

    def _moved_window(self, wanted: RowRange, touched: TableWrites, evaluator: Evaluator, who: Principal) -> TablePart:
        """Return a new part with the rows that the window now shows."""
        source = self._source
        shown = self.shown
        rows = evaluator.rows(self._source.name)
        now = self.copy()
        names = now._choose(wanted, evaluator, who)
        if source.redactor is None:
            now.shown = dict.fromkeys(names)
        else:
            now.shown = {
                name: shown[name] if name in shown and name not in touched.names else source.json(evaluator, rows[name], who)
                for name in names
            }
        if names != list(shown):
            now._order = source.order(names)
        return now

    def _patch_window(self, change: ObjectChange, compared: Collection[Any]) -> Patch:
        """Patch a window's rows. If an older row has entered the window, all rows are resent, which preserves their order even
        in clients that ignore the `order` of an addition.
        """
        path = (self._source.name, "rows")
        kept = [name for name in change.before if name in self.shown]
        return change.patch(path, compared) if kept == change.after[: len(kept)] else change.replacement(path)

    def _patch_beside(self, before: TablePart) -> Iterator[dict[str, Any]]:
        """Patch a window's order and counts."""
        yield from self._patch_order(before._order)
        for name, count in self._counts.items():
            if count != before._counts[name]:
                yield {"op": "replace", "path": pointer((self._source.name, name)), "value": count}

    def _patch_order(self, before: list[str]) -> Iterator[dict[str, Any]]:
        """Patch the order, incrementally in the common case that old names are removed and new ones are appended."""
        now = self._order
        path = (self._source.name, "order")
        if before == now:
            return
        if not now:
            yield {"op": "remove", "path": pointer(path)}
            return

        left = set(now)
        kept = [name for name in before if name in left]
        if not kept or kept != now[: len(kept)]:
            yield {"op": "add", "path": pointer(path), "value": now}
            return

        for index in reversed([index for index, name in enumerate(before) if name not in left]):
            yield {"op": "remove", "path": pointer((*path, index))}
        for name in now[len(kept) :]:
            yield {"op": "add", "path": pointer((*path, "-")), "value": name}


class TableWrites:
    """A summary of which rows of one table a sequence of commands wrote.

    everything: whether the whole table was replaced.
    names: the rows that were written, in the order of their first writes.
    put: the rows that were added or removed.
    """

    __slots__ = ("everything", "names", "put")

    def __init__(self, source: TableSource, changes: list[Changes]) -> None:
        self.everything = False
        self.names: Rows = {}
        self.put: set[Any] = set()

        for change in changes:
            for write in paced(change.operations):
                path = write[1]
                if path[0] != source.name:
                    continue
                if len(path) == 1:
                    self.everything = True
                    continue
                name = source.kind.key_of(str(path[1]))
                self.names[name] = None
                if len(path) == 2:
                    self.put.add(name)
