"""Recognizes the stored rows in a module's response, so that their policies apply as to the rows that Python code returns.

A response is JSON, which has no identity. A record therefore counts as a row if the call received or wrote an equal row, or a
guarded row with the same key. Any other record of a guarded table's type may be a changed copy, so if the call used that table,
its policy judges the record itself. Records of other types are not compared: a computed point may equal a hidden one, and
omitting it would reveal that. A deployment rejects the results that can hold them (result_check.py).

Invariant: recognition costs no steps and changes no value. Its work is proportional to the call's request and response.
"""

from __future__ import annotations

from collections.abc import Collection, Hashable, Iterable, Iterator, Mapping
from contextlib import suppress
from itertools import islice
from typing import Any, NamedTuple

from cluster.documents import canonical_json
from cluster.documents.api.document import Document
from cluster.documents.guards.earlier_state import version_of
from cluster.documents.guards.origins import Origins
from cluster.documents.guards.screening import UntypedRecord
from cluster.documents.meter import uncounted
from cluster.documents.state import Record, StateType, Table
from cluster.documents.state.node import Node, snapshot
from cluster.documents.state.operator_patch import END
from cluster.documents.state.patches.patch import steps_of
from cluster.documents.state.values.table import RowIdType, TableType


class Tracked(NamedTuple):
    """A table that is guarded, or that has the same row type as a guarded one."""

    type: TableType
    is_guarded: bool


class _Match(NamedTuple):
    """A row that a record may stand for, and the visibility of its table."""

    row: Record
    is_equal: bool
    is_guarded: bool
    is_private: bool

    def rank(self) -> tuple[bool, bool, bool, bool]:
        """Return the key by which the best match is the greatest."""
        return self.is_equal, self.row._parent is not None, not self.is_guarded, not self.is_private


def tracked_tables(fields: Mapping[str, StateType], guarded: Collection[str]) -> dict[str, Tracked]:
    """Return the tables whose rows a call must track, by name. guarded: the fields that have a policy."""
    tables = {name: kind for name, kind in fields.items() if isinstance(kind, TableType)}
    rows = {kind.row.record for name, kind in tables.items() if name in guarded}
    return {name: Tracked(kind, name in guarded) for name, kind in tables.items() if kind.row.record in rows}


class StoredRows:
    """The rows of tracked tables that one call received or wrote."""

    __slots__ = ("_indexes", "_origins", "_received", "_rows", "_start", "_tables")

    def __init__(self, tables: Mapping[str, Tracked], origins: Origins) -> None:
        self._tables = tables
        self._origins = origins
        self._rows: dict[str, list[Record]] = {}
        self._received: dict[str, list[tuple[Record, Any]]] = {}
        """The guarded rows that the call received, each with a snapshot from before its patch."""
        self._start = 0
        """The number of the command's writes before the patch."""
        self._indexes: dict[str, dict[Hashable, list[Record]]] = {}

    def add(self, field: str, value: Any) -> None:
        """Add the value of a field, or one row of it."""
        if field in self._tables:
            self._rows.setdefault(field, []).extend(value._items.values() if isinstance(value, Table) else [value])

    def keep_received(self) -> None:
        """Remember the received rows before a patch changes them, because the response may hold them as they were."""
        self._start = self._origins.writes_made
        for field, rows in self._rows.items():
            if self._tables[field].is_guarded:
                self._received[field] = [(row, snapshot(row)) for row in rows]

    def add_written(self, document: Document, patch: list[dict[str, Any]]) -> None:
        """Add the rows that an applied patch has stored."""
        self._origins.backdate(self._start)  # a patch does not tell the order of the handler's writes
        paths = [steps_of(operation["path"]) for operation in patch]
        with uncounted():
            for field in self._tables:
                names = [path[1:2] for path in paths if path[0] == field]
                if names:
                    self._add_named(field, document._moot_root.get(field), names)

    def _add_named(self, field: str, table: Table[Any], names: list[list[str]]) -> None:
        """Add the rows with these names. An empty list stands for the whole table."""
        if [] in names:
            self.add(field, table)
            return

        named = table._type.name_type
        rows = table._items
        found: list[Record | None]
        if not isinstance(named, RowIdType):
            found = [table.get(named.from_wire_key(name)) for (name,) in names]
        else:
            found = [rows.get(int(name, 16)) for (name,) in names if name != END]
            if [END] in names:  # such a row has a generated id, but is among the newest
                found += islice(reversed(rows.values()), len(names))
        self._rows.setdefault(field, []).extend(row for row in found if row is not None)

    def note(self, values: Iterable[object]) -> None:
        """Give each record in decoded values the origin of the row that it stands for."""
        pending = list(values) if self._rows else []
        with uncounted():
            while pending:
                value = pending.pop()
                if isinstance(value, Node) and not self._is_noted(value):
                    pending += [part for _, part in value._moot_parts()]

    def within(self, form: Any) -> Any:
        """Return a copy of untyped JSON, in which each object that has all fields of a row is noted like that row."""
        if isinstance(form, list):
            return [self.within(entry) for entry in form]
        if not isinstance(form, dict):
            return form

        members = {name: self.within(member) for name, member in form.items()}
        row = self._row_in(form)
        if row is None:
            return members
        record = UntypedRecord(members)
        self._origins.note(record, row)
        return record

    def _row_in(self, form: dict[str, Any]) -> Record | None:
        """Return the noted record that some members of an object make up, if any."""
        for field in self._rows:
            row_type = self._tables[field].type.row
            if form.keys() >= row_type.fields.keys():
                with uncounted(), suppress(TypeError, ValueError):
                    record: Record = row_type.from_json({name: form[name] for name in row_type.fields})
                    if self._is_noted(record):
                        return record
        return None

    def _is_noted(self, value: Node) -> bool:
        """Note the origin of a value, and return whether it stands for a row."""
        matches = [match for field in self._rows for match in self._matches(field, value)]
        if not matches:
            return self._is_noted_as_copy(value)

        # A row that was moved is judged by its new place, and one that also has a place without a policy by that one.
        best = max(matches, key=_Match.rank)
        if best.is_private:  # such a place shows the row to nobody
            sources = [match for match in matches if match.is_guarded and (match.is_equal or match.row._parent is None)]
            best = max(sources, key=_Match.rank, default=best)
        self._origins.note(value, best.row)
        return True

    def _is_noted_as_copy(self, value: Node) -> bool:
        """Guard a value that matches no row by the tables from which it may have been copied. Return whether there are any."""
        tables = self._tables
        sources = [field for field in self._rows if tables[field].is_guarded and type(value) is tables[field].type.row.record]
        if not sources or not isinstance(value, Record):
            return False
        self._origins.note_as_row(value, sources)
        return True

    def _matches(self, field: str, value: Node) -> Iterator[_Match]:
        kind, is_guarded = self._tables[field]
        if type(value) is not kind.row.record:
            return
        for row in self._index(field).get(_identity(kind, value), ()):
            is_equal = kind.key_field is None or kind.row.same(row, value)
            if is_equal or is_guarded:
                yield _Match(row, is_equal, is_guarded, field in self._origins.private)

    def _index(self, field: str) -> dict[Hashable, list[Record]]:
        """Return the versions of a table's rows by identity. It is built once, so all rows must have been added."""
        if field not in self._indexes:
            kind = self._tables[field].type
            index: dict[Hashable, list[Record]] = {}
            for row in {id(row): row for row in [*self._changed_versions(field), *self._rows[field]]}.values():
                versions = index.setdefault(_identity(kind, row), [])
                if kind.key_field is None:  # they are all equal
                    versions.clear()
                versions.append(row)
            self._indexes[field] = index
        return self._indexes[field]

    def _changed_versions(self, field: str) -> Iterator[Record]:
        """Yield the received rows that the patch has changed, as they were before it."""
        for row, before in self._received.get(field, ()):
            if snapshot(row) != before:
                version = version_of(row, before)
                self._origins.note_version(version, row, field, self._start)
                yield version


def _identity(kind: TableType, row: Node) -> Hashable:
    if kind.key_field is None:
        return canonical_json.encode(kind.row.to_json(row))
    key: Hashable = row.__dict__[kind.key_field]
    return key
