"""A recipe for each TypeScript type, and generated documents in both languages that use every type in every place."""

from __future__ import annotations

from string import Template
from typing import Any, NamedTuple

from cluster.documents.state.values.blob import BLOB_BYTES_MAX

PLACES = ("argument", "field", "list", "row", "view", "event", "refusal", "upgrade", "record_upgrade")


class Recipe(NamedTuple):
    """How to declare and test one type.

    values: two values in their JSON form. Bytes stand for a file with that content.
    has_default: whether a field of this type needs no default. The other types are made nullable in fields.
    """

    typescript: str
    python: str
    values: tuple[Any, Any]
    has_default: bool = False

    @property
    def is_table(self) -> bool:
        return self.python.startswith("Table")

    @property
    def places(self) -> tuple[str, ...]:
        """The places that can hold the type. Both languages restrict tables alike."""
        return ("field", "view", "upgrade") if self.is_table else PLACES


_POINTS = ({"x": 1, "lasts": "PT1.5S"}, {"x": 2, "lasts": None})
RECIPES = {
    "bool": Recipe("m.bool", "bool", (True, False)),
    "str": Recipe("m.str", "str", ('a/~"\n🙂', "")),
    "int": Recipe("m.int", "int", (2**53 - 1, 0)),
    "float": Recipe("m.float", "float", (-1e300, 0.1)),
    "bigint": Recipe("m.bigint", "int", (str(-(2**63)), 7)),
    "decimal": Recipe("m.decimal", "Decimal", ("12.50", "1E-7")),
    "datetime": Recipe("m.datetime", "datetime", ("2030-01-31T08:00:00.250Z", "1969-12-31T23:59:59.999Z")),
    "duration": Recipe("m.duration", "timedelta", ("PT90.5S", "-PT0.001S")),
    "date": Recipe("m.date", "date", ("2030-01-31", "0001-01-01")),
    "uuid": Recipe("m.uuid", "UUID", ("01234567-89ab-cdef-0123-456789abcdef", "00000000-0000-0000-0000-000000000000")),
    "principal": Recipe("m.principal", "Principal", ("ann@acme", "bob@other")),
    "literal": Recipe('m.literal("a", "b")', 'Literal["a", "b"]', ("a", "b")),
    "maybe": Recipe("m.maybe(m.bigint)", "int | None", (5, None), has_default=True),
    "list": Recipe("m.list(m.duration)", "list[timedelta]", (["PT1S", "PT1S"], []), has_default=True),
    "dict": Recipe("m.dict(m.bigint)", "dict[str, int]", ({"b": 1, "__proto__": 2}, {}), has_default=True),
    "set": Recipe("m.set(m.str)", "OrderedSet[str]", (["b", "a"], []), has_default=True),
    "record": Recipe("Point", "Point", _POINTS),
    "blob": Recipe("m.blob", "Blob", (b"inline", bytes(BLOB_BYTES_MAX + 1))),
    "tally": Recipe("m.tally", "Tally", (3, -4), has_default=True),
    "text": Recipe("m.text", "Text", ("tea 🙂 time", "tea 🙃"), has_default=True),
    "table": Recipe('m.table(Point, "x")', "Table[Point]", ({"1": _POINTS[0]}, {"2": _POINTS[1]}), has_default=True),
}

_TYPESCRIPT = {
    "head": """
import * as m from "moot-client/document";

const Point = m.record("Point", { x: m.int, lasts: m.maybe(m.duration) });
const state = {};
$state
const visible = Object.fromEntries(Object.keys(state).map((name) => [name, m.anyone]));
export const matrix = m.document({ version: $version, gate: m.anyone, state, visible });
function refill(table, rows) {
  table.clear();
  for (const row of rows) table.put(structuredClone(row));
}
$parts
""",
    "hook": "export const upgrade = matrix.upgrade(1, { before: { $before }, run(doc, ctx, before) { $moves } });",
    "state": "state.$field = $held;",
    "non-table state": """
const Row_$name = m.record("Row_$name", { key: m.str, edits: m.int, $member: $type });
state.list_$name = m.list($type);
state.rows_$name = m.table(Row_$name, "key");""",
    "parts": """
export const set_$name = matrix.message({ args: { given: $given }, run(doc, ctx, { given }) { $store; } });
export const view_$name = matrix.view({ returns: $held, run: (doc) => doc.$field });""",
    "non-table parts": """
export const argument_$name = matrix.message({ args: { given: $type }, returns: $type, run: (doc, ctx, args) => args.given });
export const append_$name = matrix.message({ args: { given: $type }, run(doc, _, { given }) { doc.list_$name.push(given); } });
export const put_$name = matrix.message({
  args: { given: $type },
  run(doc, ctx, { given }) { doc.rows_$name.put({ key: "a", edits: 0, $member: given }); },
});
export const edit_$name = matrix.message({ run(doc) { doc.rows_$name.get("a").edits += 1; } });
export const Event_$name = matrix.event({ fields: { value: $held } });
export const Refusal_$name = m.refusal("No.", { value: $held });
export const emit_$name = matrix.message({ run(doc, ctx) { ctx.emit(Event_$name, { value: doc.$field }); } });
export const refuse_$name = matrix.message({ run(doc) { throw new Refusal_$name({ value: doc.$field }); } });""",
    "record hook": """
export const upgrade_$name = matrix.upgrade(1, {
  record: Row_$name,
  before: { value: $type },
  run: (doc, ctx, { value }) => ({ key: "a", edits: 0, moved: value }),
});""",
    "before": "field_$name: $held,",
    "assign": "doc.$field = $source",
    "refill": "refill(doc.$field, $source)",
    "nullable": "m.maybe($type)",
    "rows": "m.list(Point)",
}

_PYTHON = {
    "head": """
from dataclasses import dataclass
from datetime import date, datetime, timedelta
from decimal import Decimal
from typing import Literal
from uuid import UUID
from moot import Before, Blob, Command, Document, Event, OrderedSet, Principal, Record, Refused, Table, Tally, Text
from moot import anyone, field, on, read

class Point(Record):
    x: int
    lasts: timedelta | None

def refill(table, rows):
    table.clear()
    for row in rows:
        table.put(Point(row.x, row.lasts))
$state
class Matrix(Document, version=$version):
    gate = anyone
$parts
""",
    "hook": """
    @on.upgrade(since=1)
    def upgrade(self, ctx: Command, before: Before) -> None:
        $moves
""",
    "state": "",
    "non-table state": """
class Event_$name(Event):
    value: $held

@dataclass
class Refusal_$name(Refused):
    value: $held

class Row_$name(Record):
    key: str
    edits: int
    $member: $type
""",
    "parts": """
    $field: $held = field.public($default)

    @on.message
    def set_$name(self, ctx: Command, given: $given) -> None:
        $store

    @read.view
    def view_$name(self) -> $held:
        return self.$field
""",
    "non-table parts": """
    list_$name: list[$type] = field.public()
    rows_$name: Table[Row_$name] = field.public(key="key")

    @on.message
    def argument_$name(self, ctx: Command, given: $type) -> $type:
        return given

    @on.message
    def append_$name(self, ctx: Command, given: $type) -> None:
        self.list_$name.append(given)

    @on.message
    def put_$name(self, ctx: Command, given: $type) -> None:
        self.rows_$name.put(Row_$name("a", 0, given))

    @on.message
    def edit_$name(self, ctx: Command) -> None:
        self.rows_$name["a"].edits += 1

    @on.message
    def emit_$name(self, ctx: Command) -> None:
        ctx.emit(Event_$name(self.$field))

    @on.message
    def refuse_$name(self, ctx: Command) -> None:
        raise Refusal_$name(self.$field)
""",
    "record hook": """
    @on.upgrade(since=1, record=Row_$name)
    def upgrade_$name(self, ctx: Command, before: Before) -> Row_$name:
        return Row_$name("a", 0, before.value)
""",
    "before": "",
    "assign": "self.$field = $source",
    "refill": "refill(self.$field, $source)",
    "nullable": "$type | None",
    "rows": "list[Point]",
}


def source(language: str, version: int) -> str:
    """Return the document in a language. Version 2 moves `field_NAME` to `moved_NAME`, and each row's `value` to `moved`."""
    templates = _PYTHON if language == "python" else _TYPESCRIPT
    state, parts, before, moves = "", "", "", ""
    for name, recipe in RECIPES.items():
        words = {
            "name": name,
            "type": getattr(recipe, language),
            "field": f"field_{name}" if version == 1 else f"moved_{name}",
            "member": "value" if version == 1 else "moved",
            "default": 'key="x"' if recipe.is_table else "" if recipe.has_default and name != "maybe" else "None",
        }
        store = Template(templates["refill" if recipe.is_table else "assign"])
        words["held"] = words["type"] if recipe.has_default else Template(templates["nullable"]).substitute(words)
        words["given"] = templates["rows"] if recipe.is_table else words["type"]
        words["store"] = store.substitute(words, source="given")
        filled = {part: Template(text).safe_substitute(words) for part, text in templates.items()}
        state += filled["state"]
        parts += filled["parts"]
        if not recipe.is_table:
            state += filled["non-table state"]
            parts += filled["non-table parts"] + (filled["record hook"] if version > 1 else "")
        before += filled["before"]
        moves += store.substitute(words, source=f"before.field_{name}") + "; "
    whole = templates["head"] + (templates["hook"] if version > 1 else "")
    return Template(whole).substitute(state=state, parts=parts, before=before, moves=moves, version=version)
