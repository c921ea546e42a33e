"""Tests that a TypeScript `int` never yields the string that nodes send for a stored integer beyond 2**53 - 1."""

from __future__ import annotations

import pytest

from cluster.errors import HandlerFailed
from cluster.simulate.importing import load
from tests.documents.typescript.project import needs_node, project, with_packages

pytestmark = needs_node
pytest.importorskip("wasmtime", reason="the extra moot[wasm] is not installed")

PLACES = {
    "alone": ("N.default(ZERO)", "doc.alone = n", "doc.alone"),
    "optional": ("m.maybe(N)", "doc.optional = n", "doc.optional"),
    "listed": ("m.list(m.maybe(N))", "doc.listed = [n]", "doc.listed[0]"),
    "named": ("m.dict(N)", "doc.named = { a: n }", "doc.named.a"),
    "members": ("m.set(N)", "doc.members = new Set([n])", "[...doc.members][0]"),
    "nested": ("m.list(m.record('Outer', { row: Row }))", "doc.nested = [{ row: { id: '', n } }]", "doc.nested[0].row.n"),
    "scanned": ("m.table(Row, 'id')", "doc.scanned.put({ id: 'a', n })", "doc.scanned.values()[0].n"),
    "found": ("m.table(Row, 'id')", "doc.found.put({ id: 'a', n })", "doc.found.get('a').n"),
}
"""The type of each field, how a handler stores `n` in it, and how it reads it back."""


def source(kind, zero):
    state = ", ".join(f"{name}: {each[0]}" for name, each in PLACES.items()).replace("ZERO", zero)
    stores = "; ".join(each[1] for each in PLACES.values())
    reads = ", ".join(f"{name}: () => {each[2]}" for name, each in PLACES.items())
    return f"""import * as m from "moot-client/document";
        const N = m.{kind}, Row = m.record("Row", {{ id: m.str, n: N }});
        export const it = m.document({{ gate: m.anyone, state: {{ {state} }} }});
        export const store = it.message({{ args: {{ n: N }}, run(doc, ctx, {{ n }}) {{ {stores} }} }});
        const next = (doc, place) => String(({{ {reads} }})[place]() + 1);
        export const tell = it.message({{ args: {{ at: m.str }}, returns: m.str, run: (doc, ctx, {{ at }}) => next(doc, at) }});
        export const show = it.get("/{{at}}", {{ run: (doc, who, {{ at }}) => next(doc, at) }});
    """


def test_an_integer_that_an_earlier_version_stored_fails_its_reader_in_every_place(tmp_path):
    made = project(with_packages(tmp_path), "numbers", source("bigint", "0n"))
    document = load(made).simulate()
    ann = document.visitor("ann@acme")
    ann.store(n=str(2**60))
    (made / "numbers.ts").write_text(source("int", "0"))
    document.deploy(load(made))

    for place in PLACES:
        with pytest.raises(HandlerFailed, match="too large for an int: declare a bigint"):
            ann.tell(at=place)
        with pytest.raises(HandlerFailed, match="too large for an int: declare a bigint"):
            ann.http.get(f"/{place}")
    ann.store(n=41)
    assert {ann.tell(at=place) for place in PLACES} == {"42"}
