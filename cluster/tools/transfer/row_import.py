"""Creates one document per row of a user's own data.

If the class has a constructor, a row holds its arguments. Otherwise, or on request, a row holds the document's fields. The
space's code is loaded locally to get the declared types, and the cluster validates each document again.
"""

from __future__ import annotations

import re
import sqlite3
import time
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import closing, suppress
from dataclasses import dataclass, field
from datetime import tzinfo
from functools import partial
from typing import Any, Final, TextIO

import msgspec

from cluster.documents.declaration.channels import Parameter
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.runtime import CONSTRUCT_CHANNEL, Invocation
from cluster.documents.seeds import SEED_BYTES
from cluster.documents.state.json_coercion import read, readable
from cluster.documents.verdicts import Caller
from cluster.errors import InvalidPayload, RejectedError
from cluster.ids import DocumentId, Principal, check_key
from cluster.replay.roles import TracedVerdicts
from cluster.shard.apply.answers import failure_of_outcome
from cluster.shard.apply.imports import check_size
from cluster.shard.model.entries import CommandKind
from cluster.tools.transfer.batches import ImportBatcher, Imported
from cluster.tools.transfer.calls import Admin, Report, insist
from cluster.tools.transfer.conventions import Convention, Conventions
from cluster.tools.transfer.csv_rows import CsvHeader, CsvRows, check_not_drawn, check_not_escaped, csv_header, has_row_numbers
from cluster.tools.transfer.deployments import plan_of, timeline_of
from cluster.tools.transfer.json_rows import json_layout, json_lines
from cluster.tools.transfer.literals import unwrap_scalar
from cluster.tools.transfer.nulls import Nulls
from cluster.tools.transfer.rows import KEY, NESTED, Cell, Columns, Row, declared_name, fold_name
from cluster.tools.transfer.text_input import bad_input
from cluster.tools.transfer.values import INVALID, Omitted, ValueConverter, accepts, follows_conventions

_ROUNDED: Final = re.compile(r"\d[.,]\d+E\+\d+")
_TOTALS: Final = ("total", "totals", "subtotal", "grand total", "sum")


@dataclass(frozen=True, slots=True)
class RowOptions:
    """The user's choices for an import of rows.

    key: the column that holds the document's key.
    ignored: the columns to skip.
    mapped: the parameter or field of each column whose name does not match one.
    fields: whether to set fields directly even if the class has a constructor.
    decimal, date_order, zone, unix_time, years_from, null, quoting: the file's conventions, as far as the user states them.
    """

    key: str = KEY
    ignored: tuple[str, ...] = ()
    mapped: Mapping[str, str] = field(default_factory=dict)
    fields: bool = False
    decimal: str = ""
    date_order: str = ""
    zone: tzinfo | None = None
    unix_time: str = ""
    years_from: int | None = None
    null: str | None = None
    quoting: str = ""
    dry_run: bool = False


async def import_rows(admin: Admin, space: str, text: TextIO, options: RowOptions, report: Report) -> None:
    """Import CSV or JSON into a deployed space. Raises CommandFailed or ClusterError.

    Once the report has accepted plans, only their documents are imported.
    """
    sender = Principal.parse((await insist(admin, "ImportDocuments", space=space)).principal)
    versions = []  # newest first; there are several during a staged rollout
    for each in reversed(timeline_of(await insist(admin, "GetSpace", space=space))):
        if not each.withdrawn:
            bundle = (await insist(admin, "GetBundle", code_hash=bytes.fromhex(each.code))).bundle
            versions.append((plan_of(each), _Class(BundleLoader().load(bundle), options, sender)))
            if plan_of(each).selects_all:
                break

    def class_of(key: str) -> _Class:
        for plan, each in versions[:-1]:
            if plan.includes(space, key):
                return each
        return versions[-1][1]

    if options.dry_run and any(each.may_need_verdicts for _, each in versions):
        report.on_note("a dry run cannot consult other documents' policies, so the constructor may still refuse rows")
    source = _Source(text, options, [each for _, each in versions], report.on_note)
    report.total = source.settle_conventions(class_of)
    batches = ImportBatcher(admin, space, report, dry_run=options.dry_run)
    with closing(_SeenKeys()) as seen:
        async with batches:
            for row in source.rows():
                key = ""
                try:
                    key = source.key_of(row)
                    if not batches.takes(key):
                        continue
                    seen.add(key, row.line)
                    if source.header is not None and key.lower() in _TOTALS:
                        report.on_note(
                            f"line {row.line}: {key!r} is treated as a key; remove the row if it is a spreadsheet's total"
                        )
                    target = class_of(key)
                    document = target.document(DocumentId(space, key), source.values_of(row, target))
                except RejectedError as error:
                    if not report.consents.accepted:  # otherwise the first pass has reported the row
                        report.refuse(row.line, key, error.message)
                else:
                    await batches.add(row.line, document)


class _Source:
    """An input file, read for some versions of a class. Raises WrongUsage if its layout or header does not fit them."""

    def __init__(self, text: TextIO, options: RowOptions, classes: list[_Class], note: Callable[[str], None]) -> None:
        self._key = options.key
        self._note = note
        self.header: CsvHeader | None = None
        self._table: CsvRows | None = None
        self.rows: Callable[[], Iterator[Row]]
        self._count: int | None = None
        """The number of rows, if the file needs no first pass."""

        declared = {name for each in classes for name in each.targets}
        ignored = options.ignored
        mapped = options.mapped
        present: Collection[str]
        if layout := json_layout(text, options.key):
            self.rows = partial(layout, text)
            present, count = _survey(self.rows(), {*declared, options.key, *ignored, *mapped})
            if not follows_conventions(target.type for each in classes for target in each.targets.values()):
                self._count = count
        else:
            self.header = header = csv_header(text, options.key, {*declared, *mapped}, options.quoting)
            check_not_drawn(text, header)
            self._table = CsvRows(text, header, options.quoting)
            self.rows = self._table.__iter__
            present = header.columns
            if header.line > 1:
                note(f"the header is on line {header.line}; the lines above it are skipped")
            if options.null is None:
                check_not_escaped(text, header)
            if "" not in (options.key, *ignored, *mapped) and has_row_numbers(self._table, header):
                note("the first column has no name and holds row numbers, so it is skipped")
                ignored += ("",)

        _check_mapped(options, present, declared)
        self._columns = {each: Columns(each.required, options.key, ignored, mapped, present) for each in classes}
        if self.header is not None:
            self._check_header(self.header, mapped)
        elif layout is json_lines and KEY not in mapped:
            for each in classes:
                self._settle_key_field(each)

        self._conventions = Conventions(
            decimal=Convention("decimal separator", "--decimal", options.decimal),
            date_order=Convention("date order", "--date-order", options.date_order),
            nulls=Nulls(options.null),
            zone=options.zone,
            unix_time=options.unix_time,
            years_from=options.years_from,
        )
        self._values = ValueConverter(self._conventions)

    def _check_header(self, header: CsvHeader, mapped: Collection[str]) -> None:
        if self._key and header.columns.count(self._key) > 1:
            raise bad_input(f"line {header.line}: the key column {self._key!r} appears twice")
        named = [(name, index) for index, name in enumerate(header.columns) if name or name in mapped]
        try:
            for each in self._columns:
                self._match(Row(header.line, named), each)
        except InvalidPayload as error:
            raise bad_input(f"line {header.line}: {error.message}") from None

    def _settle_key_field(self, target: _Class) -> None:
        """Let the key beside `fields` fill a field `key`, unless the file shows that the field means something else."""
        columns = self._columns[target]
        first = 0
        if (name := columns.target(KEY)) is None or target.required[name]:
            return
        for row in self.rows():
            members = dict(row.values)
            if KEY in members and NESTED not in target.targets and isinstance(nested := members.get(NESTED), dict):
                if name in map(columns.target, nested) or not accepts(target.targets[name].type, members[KEY]):
                    return
                first = first or row.line
        if first:
            columns.key_fills_field = True
            self._note(f"line {first}: the key is also stored in {name!r}; use --ignore {KEY} if that is wrong")

    def settle_conventions(self, class_of: Callable[[str], _Class]) -> int:
        """Make the first pass, which ignores invalid rows and values. Return the number of rows."""
        if self._count is not None:
            return self._count
        count = 0
        for row in self.rows():
            count += 1
            with suppress(RejectedError):
                target = class_of(self.key_of(row))
                for name, value in self._match(row, target).items():
                    with suppress(*INVALID):
                        self._values.convert(row.line, target.targets[name], value)
        if self._table is not None:
            self._table.settle(self._note)
        self._values.note_losses(self._note)
        self._conventions.settle(self._note, is_header_quoted=self.header is not None and self.header.is_quoted)
        return count

    def key_of(self, row: Row) -> str:
        """Return a row's key. Raises RejectedError, also for a malformed row."""
        if row.problem:
            raise InvalidPayload(row.problem)
        value = next(iter(self._columns.values())).key_of(row.values)
        if isinstance(value, Cell):
            value = value.text.strip()
            if _ROUNDED.fullmatch(value):
                raise InvalidPayload(f"a spreadsheet has rounded the key to {value}; format the column as text")
        elif isinstance(value, dict):
            with suppress(ValueError):
                value = unwrap_scalar(value)
        if type(value) not in (str, int):
            raise InvalidPayload(f"expected the key as a string or an integer in {self._key!r}; use --key for another member")
        check_key(key := str(value))
        return key

    def values_of(self, row: Row, target: _Class) -> dict[str, Any]:
        """Return a row's values in the form that `target.document` takes. Raises InvalidPayload."""
        values = {}
        for name, given in self._match(row, target).items():
            parameter = target.targets[name]
            try:
                if (value := self._values.convert(row.line, parameter, given)) is not Omitted.DEFAULT:
                    values[name] = target.read(parameter.type, value)
            except INVALID as error:
                raise InvalidPayload(f"{name}: {error}") from None
        return values

    def _match(self, row: Row, target: _Class) -> dict[str, Any]:
        try:
            return self._columns[target].match(row.values)
        except KeyError as error:
            raise InvalidPayload(target.explain_unknown(*error.args)) from None


def _check_mapped(options: RowOptions, present: Collection[str], declared: Collection[str]) -> None:
    """Raise WrongUsage for a mapping that could have no effect."""
    for column, name in options.mapped.items():
        if declared_name(column, present) is None:
            raise bad_input(f"--map: the file has no column {column!r}")
        if column in options.ignored:
            raise bad_input(f"the column {column!r} has both --map and --ignore")
        if name not in declared:
            raise bad_input(f"--map: {name!r} is not a name that the class takes ({', '.join(sorted(declared)) or 'none'})")


def _survey(rows: Iterator[Row], names: set[str]) -> tuple[set[str], int]:
    """Return the members of a JSON file's rows that match one of the names, and the number of rows."""
    wanted = set(map(fold_name, names))
    found: set[str] = set()
    count = 0
    for row in rows:
        count += 1
        members = dict(row.values)
        if isinstance(nested := members.get(NESTED), dict):
            members |= nested
        if not members.keys() <= found:
            found.update(each for each in members if fold_name(each) in wanted)
    return found, count


class _SeenKeys:
    """The keys of all rows so far. They are kept in a temporary database on disk, so that memory use is constant."""

    def __init__(self) -> None:
        self._database = sqlite3.connect("")
        self._database.execute("CREATE TABLE seen (key TEXT PRIMARY KEY, line INTEGER) WITHOUT ROWID")

    def add(self, key: str, line: int) -> None:
        """Record a key. Raises InvalidPayload if an earlier row has it."""
        if not self._database.execute("INSERT OR IGNORE INTO seen VALUES (?, ?)", (key, line)).rowcount:
            (first,) = self._database.execute("SELECT line FROM seen WHERE key = ?", (key,)).fetchone()
            raise InvalidPayload(f"line {first} has the same key")

    def close(self) -> None:
        self._database.close()


class _Class:
    """One version of the document class.

    targets: the parameters of its constructor, or its fields.
    required: whether each target needs a value.
    read: validates the JSON form of a target's value.
    """

    def __init__(self, program: DocumentProgram, options: RowOptions, sender: Principal) -> None:
        declaration = program.declaration
        self._program = program
        self._options = options
        self._sender = sender
        self._constructor = None if options.fields else declaration.construct
        if self._constructor is not None:
            targets = self._constructor.parameters
        else:
            specs = [spec for name, spec in declaration.fields.items() if not name.startswith("-")]
            targets = tuple(Parameter(spec.name, spec.type, not spec.has_default) for spec in specs)
        self.targets = {each.name: each for each in targets}
        self.required = {each.name: each.required for each in targets}
        self.may_need_verdicts = self._constructor is not None and program.has_remote_policies
        self.read = read if self._constructor is None else readable

    def explain_unknown(self, column: str) -> str:
        """Return the refusal for a column that matches no target."""
        if not column:
            return "it has a value in a column without a name; name the column, or use --key '' or --ignore ''"
        what, more = ("constructor parameter", ", or set fields with --fields") if self._constructor else ("field", "")
        known = ", ".join(self.targets) or "none"
        return f"{column!r} is not a {what} ({known}); name one with --map, or skip it with --ignore{more}"

    def document(self, id: DocumentId, values: dict[str, Any]) -> Imported:
        """Return the document with these values. Raises RejectedError."""
        return self._from_fields(id, values) if self._constructor is None else self._from_arguments(id, values)

    def _from_fields(self, id: DocumentId, values: dict[str, Any]) -> Imported:
        instance = self._program.new(id)
        instance.take(values.items())
        check_size(state := instance.dump())
        return {"key": id.key, "code_hash": self._program.code_hash, "state": state}

    def _from_arguments(self, id: DocumentId, values: dict[str, Any]) -> Imported:
        arguments = self._program.check_sent(CONSTRUCT_CHANNEL, msgspec.json.encode(values))
        if self._options.dry_run:
            invocation = Invocation(CONSTRUCT_CHANNEL, arguments, self._sender, int(time.time() * 1000), bytes(SEED_BYTES), 1)
            verdicts = TracedVerdicts({})
            invocation.caller = Caller(self._sender, verdicts)
            outcome = self._program.new(id).run(invocation)
            failure = failure_of_outcome(CommandKind.CREATE, outcome.code, outcome.answer)
            if failure is not None and not verdicts.missed:  # only the leader can obtain verdicts
                raise InvalidPayload(outcome.error.strip().rpartition("\n")[2] or failure.message)
        return {"key": id.key, "arguments": arguments}
