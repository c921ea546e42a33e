"""Tests that the policies of a TypeScript document hold in its results, refusals, asks and events."""

from __future__ import annotations

import pytest

from cluster.errors import HandlerFailed, InvalidBundle
from cluster.simulate.importing import load
from tests.documents.typescript.project import needs_node, project, with_packages

pytestmark = needs_node
pytest.importorskip("wasmtime", reason="the extra moot[wasm] is not installed")

ANN, BOB = "ann@acme", "bob@acme"
HEAD = """import * as m from "moot-client/document";
const Note = m.record("Note", { by: m.principal, text: m.str }), Notes = m.list(Note), mine = (doc, who, row) => row.by === who;
const Card = m.record("Card", { rank: m.int });
export const it = m.document({
  gate: m.anyone,
  state: {
    keyed: m.table(Note, "by"), keyless: m.table(Note), open: m.table(Note),
    turn: m.str.default("ann@acme"), top: m.maybe(Card),
  },
  visible: { keyed: mine, keyless: mine, open: m.anyone, top: (doc, who) => doc.turn === who },
});
"""
SOURCE = """
export const Taken = m.refusal("Taken.", { notes: Notes }), Posted = it.event({ fields: { note: Note } });
export const Turn = it.event({ fields: { step: m.str }, to: (doc, who) => doc.turn === who });
export const heard = it.answer({ value: m.bool, run() {} });
const args = { table: m.str }, all = (doc, { table }) => doc[table].values(), asked = (doc, other, given) => all(doc, given);

export const put = it.message({ args: { ...args, by: m.principal }, returns: Notes, run(doc, ctx, { table, by }) {
  const note = { by, text: `of ${by}` };
  doc[table].put(note);
  return [note];
} });
export const shown = it.view({ args, returns: Notes, run: all });
export const own = it.personal({ args, returns: Notes, run: asked });
export const got = it.get("/{table}", { returns: Notes, run: asked });
export const posted = it.post("/{table}", { returns: Notes, run: asked });
export const told = it.message({ args, returns: Notes, run: asked });
export const refuse = it.message({ args, run(doc, ctx, given) { throw new Taken({ notes: all(doc, given) }); } });
export const ask = it.message({ args: { ...args, disclose: m.bool }, run(doc, ctx, given) {
  ctx.ask(ctx.sender, { notes: all(doc, given) }, heard, 1000, { disclose: given.disclose });
} });
export const emit = it.message({ args: { ...args, disclose: m.bool }, run(doc, ctx, given) {
  for (const note of all(doc, given)) ctx.emit(Posted, { note }, { disclose: given.disclose });
} });
export const take = it.message({ args, returns: Notes, run(doc, ctx, given) {
  const notes = all(doc, given);
  doc[given.table].clear();
  return notes;
} });
export const publish = it.message({ args, returns: Notes, run: (doc, ctx, given) =>
  all(doc, given).map((note) => doc.open.get(doc.open.put({ ...note }))),
});

export const whole = it.view({ args, returns: Notes, disclose: true, run: all });
export const gotWhole = it.get("/whole/{table}", { returns: Notes, disclose: true, run: asked });
export const toldWhole = it.message({ args, returns: Notes, disclose: true, run: asked });
export const changed = it.message({ returns: m.maybe(Note), run: (doc) => ({ ...doc.keyed.get("ann@acme"), text: "" }) });
export const blanked = it.view({ args, returns: Notes, run: (doc, given) =>
  all(doc, given).map((note) => ({ ...note, text: "" })),
});
export const built = it.message({ returns: Note, run: () => ({ by: "ann@acme", text: "of ann@acme" }) });
export const card = it.view({ returns: m.maybe(Card), disclose: true, run: (doc) => doc.top });

export const play = it.message({ args: { steps: m.list(m.str) }, run(doc, ctx, { steps }) {
  for (const step of steps) step.includes("@") ? (doc.turn = step) : ctx.emit(Turn, { step });
} });
"""
in_both_tables = pytest.mark.parametrize("table", ["keyed", "keyless"])


@pytest.fixture(scope="module")
def installed(tmp_path_factory):
    return with_packages(tmp_path_factory.mktemp("rows"))


@pytest.fixture(scope="module")
def cls(installed):
    return load(project(installed, "notes", HEAD + SOURCE))


@pytest.fixture
def document(cls):
    made = cls.simulate()
    for table in ("keyed", "keyless"):
        for who in (ANN, BOB):
            made.visitor(who).put(table=table, by=who)
    return made


def authors(notes):
    return [note["by"] for note in notes]


@in_both_tables
def test_results_and_refusals_omit_hidden_rows(document, table):
    bob = document.visitor(BOB)
    view = bob.view({"shown": {"table": table}, "own": {"table": table}, "blanked": {"table": table}})
    with pytest.raises(Exception, match="Taken") as refused:
        bob.refuse(table=table)
    results = [
        view["shown"],
        view["own"],
        view["blanked"],
        bob.http.get(f"/{table}").json,
        bob.http.post(f"/{table}").json,
        bob.told(table=table),
    ]
    assert [authors(notes) for notes in results] == [[BOB]] * len(results)
    assert [str(note.by) for note in refused.value.notes] == [BOB]


@in_both_tables
def test_a_part_that_discloses_sends_all_rows(document, table):
    bob = document.visitor(BOB)
    results = [bob.view({"whole": {"table": table}})["whole"], bob.http.get(f"/whole/{table}").json, bob.toldWhole(table=table)]
    assert [authors(notes) for notes in results] == [[ANN, BOB]] * len(results)


@in_both_tables
@pytest.mark.parametrize(("disclose", "expected"), [(False, [BOB]), (True, [ANN, BOB])])
def test_asks_and_events_carry_hidden_rows_only_if_they_disclose(document, table, disclose, expected):
    bob = document.visitor(BOB)
    screen = bob.watch()
    bob.ask(table=table, disclose=disclose)
    bob.emit(table=table, disclose=disclose)
    assert authors(bob.asks()[0].request["notes"]) == expected
    assert authors(event.value["note"] for event in screen.events) == expected


@in_both_tables
def test_a_row_is_judged_by_its_last_place(document, table):
    bob = document.visitor(BOB)
    assert bob.put(table=table, by="cy@acme") == []
    assert authors(bob.publish(table=table)) == [ANN, BOB, "cy@acme"]
    assert authors(bob.take(table=table)) == [BOB]
    assert document.replay().equal


def test_a_changed_copy_keeps_its_policy_but_a_record_that_was_not_read_has_none(document):
    assert document.visitor(BOB).changed() is None
    assert document.visitor(ANN).changed() == {"by": ANN, "text": ""}
    assert document.visitor(BOB).built() == {"by": ANN, "text": "of ann@acme"}


def test_an_event_does_not_reach_a_viewer_whom_only_a_later_write_admits(document):
    ann = document.visitor(ANN)
    screens = [document.visitor(who).watch() for who in (ANN, BOB)]
    ann.play(steps=["unchanged"])
    ann.play(steps=["before", BOB, "after"])
    assert [[event.value["step"] for event in screen.events] for screen in screens] == [["unchanged"], ["after"]]
    with pytest.raises(HandlerFailed, match="the policy of Turn reads turn: emit it before or after all writes"):
        ann.play(steps=["cy@acme", "between", ANN])


def test_a_deployment_rejects_what_only_the_author_can_know(installed):
    parts = """export const card = it.view({ returns: m.maybe(Card), run: (doc) => doc.top });
        export const draw = it.post("/", { returns: m.list(Card), run: (doc) => [doc.top] });
        export const hand = it.view({ args: { me: m.principal }, returns: m.int, run: () => 1 });
        export const other = it.personal({ args: { of: m.principal }, returns: m.int, run: () => 1 });
    """
    with pytest.raises(InvalidBundle) as refused:
        load(project(installed, "unsafe", HEAD + parts))
    first = HEAD.count("\n") + 1
    card, draw, hand = sorted(refused.value.message.splitlines())
    assert card.startswith(f"unsafe.ts:{first}: manifest: this result can hold a Card from top")
    assert draw.startswith(f"unsafe.ts:{first + 1}: ")
    assert "`disclose: true`" in draw
    assert hand.startswith(f"unsafe.ts:{first + 2}: viewer: ")
    assert "declare it with personal()" in hand
