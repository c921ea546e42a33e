"""The manual's table of values, and a document in each language that stores every type in it."""

from __future__ import annotations

import re
from array import array
from collections import Counter
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from http import HTTPStatus
from math import inf, nan
from pathlib import Path
from typing import Any, NamedTuple

from cluster.ids import Principal

DOCS = Path(__file__).parents[3] / "docs"
PAGES = (DOCS / "authoring" / "values.md", DOCS / "internals" / "value-cases.md")
REJECTED = "Rejected"
IN_TYPESCRIPT = {
    "float | None": "m.maybe(m.float)",
    "int": "m.int",
    "bigint": "m.bigint",
    "Decimal": "m.decimal",
    "datetime | None": "m.maybe(m.datetime)",
    "date": "m.date",
    "timedelta": "m.duration",
    "Principal": "m.principal",
    "OrderedSet[str]": "m.set(m.str)",
    "list[float | None]": "m.list(m.maybe(m.float))",
    "dict[str, int]": "m.dict(m.int)",
}
_CLASSES = (array, Counter, date, datetime, timedelta, Decimal, HTTPStatus, Principal)


class Row(NamedTuple):
    """The cells of one row. A cell is empty if its language has no such value."""

    type: str
    python: str
    javascript: str
    json: str
    stored: str
    received: str

    @property
    def field(self) -> str:
        """The list to which the message and the route `add_FIELD` append their parameter `given`."""
        return f"f{list(IN_TYPESCRIPT).index(self.type)}"

    @property
    def value(self) -> Any:
        return eval(self.python, {"UTC": UTC, "nan": nan, "inf": inf} | {each.__name__: each for each in _CLASSES})


ROWS = [
    Row(*(cell.strip(" `").replace(r"\|", "|") for cell in re.split(r"(?<!\\)\|", line)[1:-1]))
    for page in PAGES
    for line in page.read_text().splitlines()
    if line.startswith("| `")
]

PYTHON = """
from datetime import date, datetime, timedelta
from decimal import Decimal
from moot import Command, Document, OrderedSet, Principal, Request, anyone, field, on

class Values(Document, on_missing="create"):
    gate = anyone
""" + "".join(
    f"""
    f{n}: list[{kind}] = field.public([])

    @on.message
    def add_f{n}(self, ctx: Command, given: {kind}) -> None:
        self.f{n}.append(given)

    @on.http("/add_f{n}")
    def post_f{n}(self, ctx: Command, request: Request) -> None:
        self.f{n}.append(request.json(dict[str, {kind}])["given"])
""".replace("bigint", "int")
    for n, kind in enumerate(IN_TYPESCRIPT)
)

TYPESCRIPT = (
    """
import * as m from "moot-client/document";

const lists = { LISTS };
export const values = m.document({
  gate: m.anyone,
  onMissing: "create",
  state: { ...lists, words: m.dict(m.int), levels: m.table(m.record("Level", { price: m.decimal }), "price") },
  visible: Object.fromEntries(Object.keys(lists).map((name) => [name, m.anyone])),
});

function source(value) {
  if (value instanceof Date) return `new Date(${+value})`;
  if (value instanceof Set) return `new Set(${source([...value])})`;
  return typeof value === "bigint" ? `${value}n` : JSON.stringify(value);
}
function add(list, given) {
  list.push(given);
  return source(given);
}

export const count = values.message({
  args: { word: m.str, reset: m.bool },
  run(doc, ctx, { word, reset }) {
    doc.words = reset ? {} : structuredClone(doc.words);
    doc.words[word] = (doc.words[word] ?? 0) + 1;
  },
});
export const quote = values.message({
  args: { price: m.decimal },
  returns: m.int,
  run(doc, ctx, { price }) {
    doc.levels.put({ price });
    return doc.levels.size;
  },
});
export const store_map = values.message({ run(doc) { doc.words = new Map([["tea", 1]]); } });

const Item = m.record("Item", { count: m.maybe(m.int), id: m.bigint });
export const order = values.message({
  args: { items: m.list(Item) },
  run(doc, ctx) { ctx.ask(ctx.sender, new Set([1]), got, 1000); },
});
export const got = values.answer({ value: m.int, run() {} });
export const next = values.view({ args: { id: m.int }, returns: m.int, run: (doc, { id }) => id + 1 });
export const page = values.get("/page/{id}", { args: { id: m.int }, run: () => "" });
""".replace("LISTS", ", ".join(f"f{n}: m.list({kind})" for n, kind in enumerate(IN_TYPESCRIPT.values())))
    + "".join(
        f"""
export const add_f{n} = values.message({{
  args: {{ given: {kind} }}, returns: m.str, run: (doc, ctx, args) => add(doc.f{n}, args.given),
}});
export const post_f{n} = values.post("/add_f{n}", {{
  body: m.dict({kind}), run: (doc, ctx, args, request) => add(doc.f{n}, request.body.given),
}});
"""
        for n, kind in enumerate(IN_TYPESCRIPT.values())
    )
)
