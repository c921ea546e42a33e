"""Tables as viewers see them: rows behind a policy, windows, and rows that hide something inside.

A part remembers which rows its viewer may see and, with a window, which of them are shown. The policy runs again only for
rows that were written. A window moves with the rows that come and go. A table with a window is shown as

    {"rows": {row name: row, ...}, "total": how many rows the viewer may see}

and with `older` if the viewer has asked for a place in the table: how many of these come before the rows that are shown.

JSON tells no order of members, and JavaScript puts whole numbers first, by their size. Where that is another order than that of
the table, `order` has the names of the rows in the table's.

Invariant: `total`, the names and the rows tell nothing about rows that the policy hides. A row that was hidden at some
position since the last patch is sent as it is now, never as the writes that led there.
"""

from __future__ import annotations

import math
import re
from collections.abc import Collection, Iterable, Iterator
from itertools import islice
from typing import TYPE_CHECKING, Any, Final

from cluster.documents.state import Changes, Window
from cluster.documents.state.journal import SPLICE, Write
from cluster.documents.state.patch import diff_at, net, operation_at, pointer
from cluster.documents.state.table import TableType
from cluster.documents.views.arguments import Arguments
from cluster.documents.views.parts import ABSENT, Patch, Reads
from cluster.documents.views.record_redaction import Policy, Redactor
from cluster.documents.views.seen_rows import Rows, SeenRows
from cluster.documents.views.windows import WantedRows
from cluster.ids import Principal

if TYPE_CHECKING:
    from cluster.documents.views.evaluator import Evaluator


_INDEX: Final = re.compile(r"(?:0|[1-9][0-9]{0,9})\Z", re.ASCII)
_INDEX_MAX: Final = 2**32 - 2
"""JavaScript sorts names up to this number, and keeps all others in the order in which they came."""


class TableSource:
    """A table with a policy for its rows, a window, or rows that hide something.

    guard: the policy of the field as a whole.
    policy: the policy of each row.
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
        """Whether a view of this viewer needs to know which rows a policy admits."""
        if self.policy is None or not evaluator.is_set(self.name):
            return False
        return self.guard is None or evaluator.allows(self.guard, who)

    def writes(self, changes: list[Changes]) -> TableWrites:
        """What these changes wrote in the table."""
        return TableWrites(self, changes)

    def wire(self, key: Any) -> str:
        """The name of a row in JSON."""
        return self.kind.name_type.wire_key(self.kind.name_type.to_plain(key))

    def order(self, names: Iterable[Any]) -> list[str]:
        """The names of these rows in JSON, if JavaScript would show them in another order; otherwise nothing."""
        if self.kind.key_field is None:
            return []  # row ids are no decimal numbers
        wires, last, disordered = [self.wire(name) for name in names], -1.0, False
        for wire in wires:
            place = int(wire) if _INDEX.match(wire) else math.inf
            place = place if place <= _INDEX_MAX else math.inf
            disordered = disordered or place < last
            last = place
        return wires if disordered else []

    def json(self, evaluator: Evaluator, row: Any, who: Principal) -> Any:
        """A row as `who` sees it."""
        return self.kind.row.to_json(row) if self.redactor is None else evaluator.redact_value(self.redactor, row, who)


def add_in_order(patch: Patch, name: str, before: Any, after: Any) -> None:
    """Complete the patch from one window of a table to another with older rows. An addition comes behind all other members, so
    the last one tells the `order` of all. Clients that do not know this ignore it, as JSON Patch wants it.
    """
    if not (isinstance(before, dict) and isinstance(after, dict) and "rows" in before and "rows" in after):
        return
    known, rows = before["rows"], after["rows"]
    added = [row for row in rows if row not in known]
    if added and [*(row for row in known if row in rows), *added] != list(rows):
        last = pointer((name, "rows", added[-1]))
        next(operation for operation in patch if operation["path"] == last)["order"] = list(rows)


class TablePart:
    """A table as it is seen.

    present: whether the table is seen at all.
    asked: the fields that the policy of the rows read, beside the row itself.
    seen: which rows the viewer may see. None without a policy.
    shown: the rows that are shown. The values are their JSON forms when the rows are redacted, else None.
    """

    __slots__ = ("_arguments", "_counts", "_order", "_source", "_wanted", "asked", "present", "seen", "shown")

    failed = ""

    def __init__(self, source: TableSource, arguments: Arguments) -> None:
        self._source = source
        self._arguments = arguments
        window = source.window
        self._wanted = None if window is None else WantedRows.of(source.kind, window, arguments.of(source.name))
        self._counts: dict[str, int] = {}
        """What is told beside the rows of a window."""
        self._order: list[str] = []
        """The names of the rows, if the viewer is told their order."""
        self.present = False
        self.asked: Reads = frozenset()
        self.seen: SeenRows | None = None
        self.shown: Rows = {}

    def fill(self, evaluator: Evaluator, who: Principal) -> None:
        """Ask the policy about every row."""
        source, rows = self._source, evaluator.rows(self._source.name)
        chosen: Iterable[Any] = rows
        if self._wanted is not None:
            chosen = self._choose(self._wanted, evaluator, who)
        elif source.policy is not None:
            chosen = filter(self._visible(evaluator, who).__contains__, rows)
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

    def _choose(self, wanted: WantedRows, evaluator: Evaluator, who: Principal) -> list[Any]:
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
        rows, shown = evaluator.rows(self._source.name), self.shown
        if self._wanted is None:
            return self._json(rows, {name: shown[name] for name in rows if name in shown})
        window = {"rows": self._json(rows, shown), **self._counts}
        return window | {"order": self._order.copy()} if self._order else window

    def _json(self, rows: Rows, shown: Rows) -> dict[str, Any]:
        """Shown rows by their names in JSON."""
        source = self._source
        return {
            source.wire(name): source.kind.row.to_json(rows[name]) if source.redactor is None else value
            for name, value in shown.items()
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

    def advance(self, evaluator: Evaluator, changes: list[Changes], written: Reads, who: Principal) -> tuple[TablePart, Patch]:
        """See parts.Part."""
        source = self._source
        again = bool(self.asked & written) or evaluator.may_differ(source.guard, written)
        if source.name not in written and not again:
            return self, []
        touched = TableWrites(source, changes)
        if again or touched.everything or not self.present:
            now = source.make(evaluator, who, self._arguments)
            return now, list(self._patch_to(now, touched, evaluator, who))
        rows = evaluator.rows(source.name)
        if self._wanted is None:
            return self, list(self._patch_written_rows(touched, rows, evaluator, who))
        return self, list(self._patch_window(self._wanted, touched, rows, evaluator, who))

    # Patches

    def _patch_written_rows(
        self, touched: TableWrites, rows: Rows, evaluator: Evaluator, who: Principal
    ) -> Iterator[dict[str, Any]]:
        """Without a window: update the rows that were written."""
        visible = self._visible(evaluator, who)
        for name in touched.names:
            if name in visible:
                yield from self._shown(name, rows[name], touched, evaluator, who)
            elif name in self.shown:
                yield self._gone(name)

    def _patch_window(
        self, wanted: WantedRows, touched: TableWrites, rows: Rows, evaluator: Evaluator, who: Principal
    ) -> Iterator[dict[str, Any]]:
        """With a window: move it to the rows that it shows now."""
        counts, names = self._counts, self._choose(wanted, evaluator, who)
        order = self._order if names == list(self.shown) else self._source.order(names)
        if self._appends(names):
            left = set(names)
            for name in [name for name in self.shown if name not in left]:
                yield self._gone(name)
            for name in names:
                if name not in self.shown or name in touched.names:
                    yield from self._shown(name, rows[name], touched, evaluator, who)
            self.shown = {name: self.shown[name] for name in names}
        else:
            redacts = self._source.redactor is not None
            self.shown = {name: self._source.json(evaluator, rows[name], who) if redacts else None for name in names}
            yield self._all_rows(rows)
        yield from self._patch_order(order)
        yield from self._patch_counts(counts)

    def _patch_counts(self, before: dict[str, int]) -> Iterator[dict[str, Any]]:
        for name, count in self._counts.items():
            if count != before[name]:
                yield {"op": "replace", "path": pointer((self._source.name, name)), "value": count}

    def _patch_order(self, now: list[str]) -> Iterator[dict[str, Any]]:
        """Mostly the oldest names go, and new ones come behind all others."""
        before, self._order = self._order, now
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
        for place in reversed([place for place, name in enumerate(before) if name not in left]):
            yield {"op": "remove", "path": pointer((*path, place))}
        for name in now[len(kept) :]:
            yield {"op": "add", "path": pointer((*path, "-")), "value": name}

    def _appends(self, names: Collection[Any]) -> bool:
        """Whether rows that are new to the viewer come behind all others. A patch can add them nowhere else."""
        wanted = set(names)
        kept = [name for name in self.shown if name in wanted]
        return kept == list(islice(names, len(kept)))

    def _all_rows(self, rows: Rows) -> dict[str, Any]:
        """The window as a whole: an older row came into it, because a newer one has gone."""
        return {"op": "replace", "path": pointer((self._source.name, "rows")), "value": self._json(rows, self.shown)}

    def _patch_to(self, now: TablePart, touched: TableWrites, evaluator: Evaluator, who: Principal) -> Iterator[dict[str, Any]]:
        """The patch from this part to `now`, for which the policy was asked about every row."""
        source, name = self._source, self._source.name
        if not self.present or not now.present:
            if self.present:
                yield {"op": "remove", "path": f"/{name}"}
            elif now.present:
                yield {"op": "add", "path": f"/{name}", "value": now.value(evaluator)}
            return
        rows = evaluator.rows(name)
        if now._wanted is not None and not self._appends(now.shown):
            yield now._all_rows(rows)
        else:
            kept, now.shown = now.shown, self.shown
            for each in [each for each in now.shown if each not in kept]:
                yield now._gone(each)
            for each in kept:
                if each not in now.shown or each in touched.names or touched.everything or source.redactor is not None:
                    yield from now._shown(each, rows[each], touched, evaluator, who)
            now.shown = kept
        now._order, order = self._order, now._order
        yield from now._patch_order(order)
        yield from now._patch_counts(self._counts)

    # One row

    def _path(self, name: Any) -> tuple[str, ...]:
        source = self._source
        return (source.name, source.wire(name)) if self._wanted is None else (source.name, "rows", source.wire(name))

    def _gone(self, name: Any) -> dict[str, Any]:
        del self.shown[name]
        return {"op": "remove", "path": pointer(self._path(name))}

    def _shown(
        self, name: Any, row: Any, touched: TableWrites, evaluator: Evaluator, who: Principal
    ) -> Iterable[dict[str, Any]]:
        """The operations for a row that is shown from now on, or was shown already."""
        source, path = self._source, self._path(name)
        if name not in self.shown:
            value = source.json(evaluator, row, who)
            self.shown[name] = None if source.redactor is None else value
            return [{"op": "add", "path": pointer(path), "value": value}]
        if source.redactor is not None:
            before, self.shown[name] = self.shown[name], source.json(evaluator, row, who)
            return diff_at(path, before, self.shown[name])
        writes = None if touched.everything else touched.plain(name)
        if writes is None:
            return [{"op": "replace", "path": pointer(path), "value": source.kind.row.to_json(row)}]
        return [operation_at(write, (*path, *write[1][2:])) for write in writes]


class TableWrites:
    """What the changes wrote in one table.

    everything: whether the table itself was replaced.
    names: the writes of each row.
    put: the rows that were added or removed.
    """

    __slots__ = ("_single", "_writes", "everything", "names", "put")

    def __init__(self, source: TableSource, changes: list[Changes]) -> None:
        self.everything = False
        self.names: dict[Any, list[Write]] = {}
        self.put: set[Any] = set()
        self._single = len(changes) == 1
        for change in changes:
            for write in change.operations:
                path = write[1]
                if path[0] != source.name:
                    continue
                if len(path) == 1:
                    self.everything = True
                    continue
                name = source.kind.key_of(str(path[1]))
                self.names.setdefault(name, []).append(write)
                if len(path) == 2:
                    self.put.add(name)

    def plain(self, name: Any) -> list[Write] | None:
        """The writes inside of a row, if they show nothing but what the row is now. None when the row must be sent as a
        whole.
        """
        writes = self.names[name]
        if name in self.put:
            return None
        if self._single:
            return net(writes) if len(writes) > 1 else writes
        for _, path, _, _ in writes:
            if any(type(step) is int for step in path):
                return None
        if any(operation == SPLICE for operation, _, _, _ in writes):
            return None
        places = {path for _, path, _, _ in writes}
        if any(path[:length] in places for path in places for length in range(3, len(path))):
            return None  # the outer value may have what was changed or removed inside of it later
        return net(writes)
