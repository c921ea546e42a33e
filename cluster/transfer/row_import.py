"""Creates one document per row of a user's own data.

If the class has a constructor, a row holds its arguments. Otherwise, or on request, a row holds the document's fields. The
space's code is loaded locally to get the declared types, and the cluster validates each document again.
"""

from __future__ import annotations

import re
import sqlite3
import time
from contextlib import closing
from dataclasses import dataclass
from typing import Any, Final, TextIO

import msgspec

from cluster.documents.declaration.channels import Parameter
from cluster.documents.deploy.loader import BundleLoader
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.runtime import CONSTRUCT_CHANNEL, Invocation
from cluster.documents.seeds import SEED_BYTES
from cluster.documents.state.spellings import read, readable
from cluster.errors import InvalidName, InvalidPayload, RejectedError
from cluster.ids import DocumentId, Principal, check_key
from cluster.shard.apply.answers import failure_of_outcome
from cluster.shard.apply.imports import check_size
from cluster.shard.model.entries import CommandKind
from cluster.transfer.batches import Batches, Imported
from cluster.transfer.calls import Admin, Report, insist
from cluster.transfer.cells import CellFormat, is_text
from cluster.transfer.deployments import plan_of, timeline_of
from cluster.transfer.rows import CsvHeader, csv_header, csv_rows, folded, is_json, json_rows
from cluster.transfer.text_input import bad_input

NESTED: Final = "fields"
"""The member that holds the values in a row of the form {"key": ..., "fields": {...}}."""
_ROUNDED: Final = re.compile(r"\d[.,]\d+E\+\d+")
_TOTALS: Final = ("total", "totals", "subtotal", "grand total", "sum")


@dataclass(frozen=True, slots=True)
class RowOptions:
    """The user's choices for an import of rows.

    key: the column that holds the document's key.
    ignored: the columns to skip.
    fields: whether to set fields directly even if the class has a constructor.
    decimal: see `CellFormat`.
    """

    key: str = "key"
    ignored: tuple[str, ...] = ()
    fields: bool = False
    decimal: str = ""
    dry_run: bool = False


async def import_rows(admin: Admin, space: str, text: TextIO, options: RowOptions, report: Report) -> None:
    """Import CSV or JSON Lines into a deployed space. Raises CommandFailed or ClusterError."""
    header = None if is_json(text) else csv_header(text, options.key)
    sender = Principal.parse((await insist(admin, "ImportDocuments", space=space)).principal)
    converters = []  # newest first; there are several during a staged rollout
    for each in reversed(timeline_of(await insist(admin, "GetSpace", space=space))):
        if not each.withdrawn:
            bundle = (await insist(admin, "GetBundle", code_hash=bytes.fromhex(each.code))).bundle
            converters.append((plan_of(each), _Converter(BundleLoader().load(bundle), options, header, sender)))
            if plan_of(each).everybody:
                break
    if header is not None and header.line > 1:
        report.on_note(f"the header is on line {header.line}; the lines above it are skipped")
    batches = Batches(admin, space, report, dry_run=options.dry_run)
    with closing(_SeenKeys()) as seen:
        async with batches:
            for line, row in json_rows(text, report) if header is None else csv_rows(text, header, report):
                key = ""
                try:
                    key = _key_of(row, options.key, is_csv=header is not None)
                    seen.add(key, line)
                    if header is not None and key.lower() in _TOTALS:
                        report.on_note(
                            f"line {line}: {key!r} is treated as a key; remove the row if it is a spreadsheet's total"
                        )
                    converter = next((each for plan, each in converters if plan.includes(space, key)), converters[-1][1])
                    document = converter.document(DocumentId(space, key), row)
                except RejectedError as error:
                    report.refuse(line, key, error.message)
                else:
                    await batches.add(line, document)


def _key_of(row: dict[str, Any], column: str, *, is_csv: bool) -> str:
    value = row[column] if column in row else next((row[name] for name in row if folded(name) == folded(column)), None)
    if type(value) not in (str, int):
        raise InvalidPayload(f"expected the key as a string or an integer in {column!r}; use --key for another member")
    key = str(value).strip() if is_csv else str(value)
    if is_csv and _ROUNDED.fullmatch(key):
        raise InvalidPayload(f"a spreadsheet has rounded the key to {key}; format the column as text")
    check_key(key)
    return key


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


class _Converter:
    """Converts rows to documents of one version of the code. Raises WrongUsage if a CSV header does not fit that code."""

    def __init__(self, program: DocumentProgram, options: RowOptions, header: CsvHeader | None, sender: Principal) -> None:
        declaration = program.declaration
        self._program = program
        self._options = options
        self._sender = sender
        self._cells = None if header is None else CellFormat(header.delimiter, options.decimal)
        self._constructor = None if options.fields else declaration.construct
        if self._constructor is not None:
            targets = self._constructor.parameters
        else:
            specs = [spec for name, spec in declaration.fields.items() if not name.startswith("-")]
            targets = tuple(Parameter(spec.name, spec.type, not spec.has_default) for spec in specs)
        self._targets = {each.name: each for each in targets}
        self._folded = {folded(each.name): each for each in targets}
        self._ignored = set(map(folded, options.ignored))
        if header is not None:
            try:
                self._match(dict.fromkeys(filter(None, header.columns)))
            except InvalidPayload as error:
                raise bad_input(f"line {header.line}: {error.message}") from None

    def _match(self, row: dict[str, Any]) -> dict[str, Any]:
        """Return a row's values by parameter or field. Raises InvalidPayload."""
        matched: dict[str, Any] = {}
        items = list(row.items())
        if NESTED not in self._targets and isinstance(row.get(NESTED), dict):
            items = [item for item in items if item[0] != NESTED] + list(row[NESTED].items())
        for column, value in items:
            if (name := folded(column)) in self._ignored:
                continue
            target = self._targets.get(column) or self._folded.get(name)
            if target is not None:
                if target.name in matched:
                    raise InvalidPayload(f"{target.name} is given twice")
                matched[target.name] = value
            elif name != folded(self._options.key):
                what, more = ("constructor parameter", ", or set fields with --fields") if self._constructor else ("field", "")
                known = ", ".join(self._targets) or "none"
                raise InvalidPayload(f"{column!r} is not a {what} ({known}); rename it, or skip it with --ignore{more}")
        if missing := [name for name, each in self._targets.items() if each.required and name not in matched]:
            raise InvalidPayload(f"a value is required for {', '.join(missing)}")
        return matched

    def document(self, id: DocumentId, row: dict[str, Any]) -> Imported:
        """Validate a row and return its document. Raises RejectedError."""
        values: dict[str, Any] = {}
        convert = read if self._constructor is None else readable
        for name, given in self._match(row).items():
            target = self._targets[name]
            if self._cells is not None and not (given.strip() or target.required or is_text(target.type)):
                continue  # an empty cell selects the default
            try:
                values[name] = convert(target.type, given if self._cells is None else self._cells.value(target.type, given))
            except (TypeError, ValueError, InvalidName, RecursionError) as error:
                raise InvalidPayload(f"{name}: {error}") from None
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
            outcome = self._program.new(id).run(invocation)
            if (failure := failure_of_outcome(CommandKind.CREATE, outcome.code, outcome.answer)) is not None:
                raise InvalidPayload(outcome.error.strip().rpartition("\n")[2] or failure.message)
        return {"key": id.key, "arguments": arguments}
