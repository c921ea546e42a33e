"""Tests for building TypeScript documents: errors are reported with a line of the author's file."""

from __future__ import annotations

import json
import shutil
from datetime import timedelta
from pathlib import Path

import pytest

from cluster.documents.api.document import Document
from cluster.documents.deploy.bundle import from_path
from cluster.documents.deploy.typescript_explanations import IN_TYPESCRIPT
from cluster.documents.deploy.wasm_loading import read_schema
from cluster.documents.handlers.links import KEYS_MAX
from cluster.documents.http.requests import BadRequest
from cluster.documents.typescript.building import build
from cluster.documents.typescript.installed import PACKAGE
from cluster.errors import DocumentDeleted, HandlerFailed, InvalidBundle, InvalidPayload, PermissionDenied
from cluster.simulate.importing import load
from tests.documents.typescript.project import DOCUMENTS, needs_node, project, with_packages

pytestmark = needs_node
pytest.importorskip("wasmtime", reason="the extra moot[wasm] is not installed")


@pytest.fixture(scope="module")
def installed(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return with_packages(tmp_path_factory.mktemp("typescript"))


def test_documents_run_in_a_cluster_as_they_were_written(installed: Path) -> None:
    auction = load(project(installed, "auction")).simulate(title="A vase")
    ann, bob = auction.visitor("ann@acme"), auction.visitor("bob@acme")
    screen = bob.watch()
    ann.bid(cents=500)
    assert screen.view == {"title": "A vase", "closed": False, "bids": {}, "highest": 500}
    auction.restart()
    auction.advance(timedelta(minutes=1))
    assert screen.view["bids"] == {"ann@acme": {"bidder": "ann@acme", "cents": 500}}
    with pytest.raises(Exception, match="Too late") as refused:
        bob.bid(cents=900)
    assert type(refused.value).__name__ == "Closed"
    assert auction.replay().equal


def test_grpc_names_reach_the_schema(installed: Path) -> None:
    text = """
        import { anyone, document, str } from "moot-client/document";
        const state = { descriptor: str.default("") };
        export const room = document({ gate: anyone, state, grpcNames: { descriptor: "summary" } });
    """
    folder = project(installed, "chosen_names", text)
    build(folder)
    bundle = from_path(folder)
    assert read_schema(bundle)["grpcNames"] == {"descriptor": "summary"}


def test_a_document_deletes_itself_or_expires(installed: Path) -> None:
    text = """
        import { anyone, document, hours, int } from "moot-client/document";
        export const room = document({ gate: anyone, state: {}, deleteAfter: hours(1) });
        export const finish = room.message({ returns: int, run(doc, ctx) { ctx.delete(); return 7; } });
    """
    room = load(project(installed, "ending", text)).simulate()
    ann = room.visitor("ann@acme")
    assert ann.finish() == 7
    ann.create()
    room.advance(timedelta(minutes=59))
    assert ann.view() == {}
    room.advance(timedelta(minutes=67))  # a read restarts the period, and adds a tenth
    with pytest.raises(DocumentDeleted):
        ann.view()


def test_every_kind_of_part_and_value_passes_through_the_node(installed: Path) -> None:
    club = load(project(installed, "club")).simulate(by="ann@acme")
    ann, bob = club.visitor("ann@acme"), club.visitor("bob@acme")
    screen = ann.watch()
    assert (ann.join(name="Ann"), bob.join(name="Bob", rank="old")) == (1, 2)
    assert [event.name for event in screen.events] == ["Joined", "Joined"]
    bob.propose(title="Openings", tags=["chess"])
    bob.vote(speaker="bob@acme")
    ann.rejoin()
    assert list(club.state["members"]) == ["bob@acme", "ann@acme"]
    assert bob.view()["mine"] == {"title": "Openings", "tags": ["chess"], "at": None, "votes": {"bob@acme": 1}}
    assert ann.view()["price"] == "0"
    member, eve = bob.watch(), club.visitor("eve@acme").watch()
    member.present({"at": 3})
    eve.present({"at": 4})
    assert (list(screen.view["cursors"].values()), eve.view["cursors"]) == ([{"at": 3}], {})
    with pytest.raises(InvalidPayload, match="cursors"):
        screen.present({"at": "here"})
    member.close()
    assert screen.view["cursors"] == {}
    assert "price" not in club.visitor("eve@acme").view()
    with pytest.raises(Exception, match="Only members do this") as refused:
        club.visitor("eve@acme").rejoin()
    assert (refused.value.who, refused.value.since) == ("eve@acme", club.now)
    line = ann.say(text="hello")
    ann.correct(line=line, text="hi")
    assert screen.view["lines"] == {line: {"by": "ann@acme", "text": "hi"}}
    assert ann.pay(amount=str(2**60)) == str(2**60)
    assert (ann.likes(by=3), club.state["likes"]) == (None, 4), "the sum of a private tally is hidden"
    ann.ask(of="bob@acme")
    (asked,) = bob.asks()
    assert asked.request == {"founded": "2030-01-31"}
    asked.answer(False)
    state = club.state
    assert (state["closed"], state["opens"], state["lasts"]) == (True, "2030-01-01T12:00:01.500Z", "PT7201.5S")
    ann.rule(text="No shoes.")
    ann.rule(text=" No hats.")
    assert screen.patches[-1] == [{"op": "splice", "path": "/rules", "at": 9, "delete": 0, "insert": " No hats."}]
    club.restart()
    assert club.replay().equal


def test_http_requests_are_answered_as_by_python(installed: Path) -> None:
    simulation = load(project(installed, "wall")).simulate()
    http = simulation.visitor("ann@acme").http
    assert http.post("/notes", json={"text": "tea", "unknown": 5}).json == 1
    assert http.get("/notes/0").json == {"text": "tea", "stars": 0}
    assert http.post("/notes", json={"text": "rum"}).json == 2
    assert [note["text"] for note in http.get("/notes?count=1").json] == ["rum"]
    with pytest.raises(Exception, match="no room") as full:
        http.post("/notes", json={"text": "gin"})
    assert type(full.value).__name__ == "Full"
    assert http.delete("/notes/0").status == 204
    with pytest.raises(BadRequest, match="there is no such note"):
        http.get("/notes/1")
    with pytest.raises(BadRequest, match="there is no such note"):
        http.delete("/notes/1")
    with pytest.raises(BadRequest, match="text is missing"):
        http.post("/notes", json={"stars": 5})
    assert (http.get("/").text, http.get("/").media_type) == ("<h1>ann@acme</h1>", "text/html; charset=utf-8")
    moved = http.post("/labels", form={"name": "new", "color": "red"})
    assert (moved.status, moved.headers["location"]) == (303, "/labels/new")
    assert http.put("/labels/old", body=b"gr\xc3\xbcn").text == "ann@acme"
    assert [http.get(f"/labels/{name}").text for name in ("new", "old", "x?else=none")] == ["red", "grün", "none"]
    assert http.get("/labels/x").status == 204
    with pytest.raises(PermissionDenied):
        simulation.visitor("eve@acme").http.post("/labels", form={"name": "new"})
    assert simulation.replay().equal


@pytest.fixture(scope="module")
def purse_class(installed: Path) -> type[Document]:
    return load(project(installed, "purse"))


def test_messages_reach_other_documents(installed: Path, purse_class: type[Document]) -> None:
    shop = load(project(installed, "shop")).simulate()
    ann = shop.beside(purse_class, key="ann")
    bob = shop.beside(purse_class, key="bob")
    eve = shop.visitor("eve@acme")
    for to in ("ann", "ann", "nobody"):
        eve.refund(to=to, count=30)
        shop.advance(timedelta(seconds=1))
    assert ann.visitor("eve@acme").view()["coins"] == 130
    assert eve.view()["heard"] == [
        "document:purse/ann@moot: 130",
        "document:purse/ann@moot: Full",
        "document:purse/nobody@moot: ",
    ]
    ann.visitor("eve@acme").pay(to="bob", count=5)
    ann.advance(timedelta(seconds=1))
    assert (ann.state["coins"], bob.state["coins"]) == (125, 105)
    assert ann.state["heard"] == ["document:purse/bob@moot: 105"]
    assert shop.replay().equal
    assert ann.replay().equal


def test_aggregates_measure_and_list_all_documents(purse_class: type[Document]) -> None:
    ann = purse_class.simulate(key="ann")
    ann.beside(purse_class, key="bob")
    ann.visitor("ann@acme").pay(to="bob", count=5)
    poorest = {"document": "ann", "value": {"count": 95, "giver": "purse"}}
    assert ann.aggregate("Wealth").value == {
        "purses": 2,
        "coins": 200,
        "least": 95,
        "most": "purse",
        "poorest": [poorest],
        "given": {"purse": 200},
        "givers": {"purse": 2},
    }
    assert [row["document"] for row in ann.find("Wealth.listed", reverse=True).rows] == ["bob", "ann"]
    with pytest.raises(PermissionDenied):
        ann.aggregate("Wealth", by="eve@acme")


SEARCHED = """import { anyone, document, list, measure, record, str } from "moot-client/document";
export const note = document({ gate: anyone, state: { text: str.default("Green tea") } });
const Entry = record("Entry", { text: str, tags: list(str) });
export const entry = note.export({ returns: Entry, run: (doc) => ({ text: doc.text, tags: ["drink"] }) });
export const Notes = note.aggregate(entry, {
  gate: anyone,
  measures: { all: measure.index([], { words: "text", tags: "tags" }) },
});
"""


def test_an_index_can_be_searched_and_its_rows_omit_the_text(installed: Path) -> None:
    made = project(installed, "searched", SEARCHED)
    note = load(made).simulate()
    assert [row["value"] for row in note.find("Notes.all", {"text": "TEA gr*", "tags": "drink"}).rows] == [{"tags": ["drink"]}]
    assert note.find("Notes.all", {"text": "gr"}).rows == []


REMINDED = """export const grow = note.alarm({ run(doc) { doc.text = "tea ".repeat(17_000); } });
export const arm = note.message({ run(doc, ctx) { ctx.after(minutes(1), grow); } });
"""


def test_an_index_limit_does_not_cancel_an_alarm(installed: Path) -> None:
    made = project(installed, "reminded", SEARCHED.replace("measure, ", "measure, minutes, ") + REMINDED)
    note = load(made).simulate()
    note.visitor("ann@acme").arm()
    note.advance(timedelta(minutes=2))
    assert (len(note.state["text"]), note.find("Notes.all").left_out) == (68_000, 1)


PEOPLE = """from moot import Command, Document, anyone, field, on, read

class Person(Document, space="people"):
    gate = anyone
    name: str = field.public("Ann")

    @on.message
    def rename(self, ctx: Command, name: str) -> None:
        self.name = name

    @read.export
    def known_as(self) -> str:
        return self.name
"""


def test_links_follow_imported_files_their_own_class_and_python(installed: Path, purse_class: type[Document]) -> None:
    (installed / "people.py").write_text(PEOPLE)
    Crew = load(project(installed, "crew"))
    crew = Crew.simulate(key="red")
    purse, blue = crew.beside(purse_class, key="ann"), crew.beside(Crew, key="blue")
    crew.beside(load(installed / "people.py"), key="ann")
    boss = crew.visitor("boss@acme")
    screen = boss.watch()
    assert screen.view["linked"] == {"funds": None, "other": None}
    assert boss.charge(payer="ann") is None
    boss.challenge(rival="blue")
    purse.visitor("ann@acme").receive(coins={"count": 5})
    blue.visitor("bob@acme").hire(keys=["bob"])
    assert screen.view["linked"] == {"funds": 105, "other": 1}
    assert boss.charge(payer="nobody") is None, "a handler has the key that it has set"
    assert [boss.charge(payer="ann") for _ in range(2)] == [None, 105], "a link that changes back waits for the current value"

    boss.hire(keys=[*map(str, range(KEYS_MAX - 1)), "ann"])
    boss.call(key="ann", name="Ann Lee")
    assert screen.view["news"] == ["red has Ann", "red has Ann Lee"]
    with pytest.raises(HandlerFailed) as failed:
        boss.hire(keys=["one more"])
    assert f"at most {KEYS_MAX} keys" in failed.value.__notes__[0]
    assert crew.replay().equal


ORDERS = 300
"""More than the budget of one command converts."""
OLD = """import { anyone, document, int, list, record, str, table } from "moot-client/document";
const Tag = record("Tag", { name: str });
const Order = record("Order", { number: int, cents: int, tags: list(Tag) });
const state = { boss: str.default("ann"), stars: int.default(1), orders: table(Order, "number") };
export const note = document({ gate: anyone, state, visible: { stars: anyone }, onMissing: "create" });
export const star = note.message({ run(doc) { doc.stars += 1; } });
export const order = note.message({ args: { number: int }, run(doc, _ctx, { number }) {
  for (let at = 0; at < 100; at++) doc.orders.put({ number: number + at, cents: 250, tags: [{ name: "tea" }] });
} });
"""
NEW = """import { anyone, document, float, int, list, record, str, table } from "moot-client/document";
const Tag = record("Tag", { name: str, color: str.default("red") });
const Order = record("Order", { number: int, id: str, euros: float, tags: list(Tag) });
const state = { owner: str, points: int.was("stars"), orders: table(Order, "number") };
export const note = document({ version: 2, gate: anyone, state, visible: { owner: anyone, points: anyone } });
export const star = note.message({ run(doc) { doc.points += 10; } });
export const construct = note.construct({ run(doc) { Object.assign(doc, { owner: "", points: 0 }); } });
export const from1 = note.upgrade(1, { before: { boss: str }, run(doc, _ctx, { boss }) {
  doc.owner = `${boss} ${doc.orders.get(0).euros}`;
} });
export const inEuros = note.upgrade(1, {
  record: Order,
  before: { number: int, cents: int, tags: list(Tag) },
  run: (_doc, ctx, { cents, ...same }) => ({ ...same, id: ctx.newId(), euros: cents / 100 }),
});
"""


def test_documents_and_their_records_are_upgraded_in_place(installed: Path) -> None:
    made = project(installed, "note", OLD)
    note = load(made).simulate()
    ann = note.visitor("ann@acme")
    ann.star()
    for number in range(0, ORDERS, 100):
        ann.order(number=number)
    (made / "note.ts").write_text(NEW)
    second = load(made)
    with pytest.raises(InvalidBundle, match=r"^note.ts:5: message: message order was removed: .* with { force: true }$"):
        note.deploy(second)
    note.deploy(second, force=True)
    ann.star()
    assert ann.view() == {"owner": "ann 2.5", "points": 12}
    orders = list(note.state["orders"].values())
    assert len({order.pop("id") for order in orders}) == ORDERS
    assert orders[7] == {"number": 7, "euros": 2.5, "tags": [{"name": "tea", "color": "red"}]}
    assert note.replay().equal


def test_a_rollback_undoes_renames(installed: Path) -> None:
    made = project(installed, "renamed", OLD)
    note = load(made).simulate()
    renamed = OLD.replace("stars", "points").replace("int.default(1)", 'int.default(1).was("stars")')
    renamed = renamed.replace("cents: int", 'price: int.was("cents")').replace("cents: 250", "price: 250")
    (made / "renamed.ts").write_text(renamed.replace("{ gate:", "{ version: 2, gate:"))
    note.deploy(load(made))
    ann = note.visitor("ann@acme")
    ann.star()
    ann.order(number=0)
    assert note.rollback().fields_dropped == ()
    assert ann.view() == {"stars": 2}
    assert {order["cents"] for order in note.state["orders"].values()} == {250}


@pytest.mark.parametrize(
    ("name", "body", "returns"),
    [
        ("filled", "doc.added = stars;", True),
        ("scaled", "doc.stars = stars * 100;", False),
        ("assigned", "Object.assign(doc, { stars: stars * 100 });", False),
    ],
)
def test_documents_do_not_revert_after_a_hook_has_converted_their_values(installed: Path, name, body, returns) -> None:
    made = project(installed, name, OLD)
    note = load(made).simulate()
    hook = f"export const from1 = note.upgrade(1, {{ before: {{ stars: int }}, run(doc, _ctx, {{ stars }}) {{ {body} }} }});\n"
    later = OLD.replace("{ gate:", "{ version: 2, gate:").replace("int.default(1)", "int.default(1), added: int.default(0)")
    (made / f"{name}.ts").write_text(later + hook)
    note.deploy(load(made))
    assert note.rollback().returns == returns


SEATED = """import { document, int, list, type Policy, principal, record, str, table } from "moot-client/document";
const SEATS = 2;
const Role = record("Role", { who: principal, name: str });
const state = { seats: list(principal), turn: int.default(0), roles: table(Role, "who") };
const seated: Policy<typeof state> = (doc, who) => doc.seats.includes(who);
export const game = document({
  gate: (doc, who) => seated(doc, who) || doc.seats.length < SEATS,
  state,
  visible: { turn: (doc, who) => doc.roles.get(who)?.name === "host" },
});
export const join = game.message({ returns: list(str), run(doc, ctx) {
  doc.roles.put({ who: ctx.sender, name: doc.seats.push(ctx.sender) === 1 ? "host" : "guest" });
  return [...doc.roles.keys(), ...doc.roles.values().map((role) => role.name)];
} });
export const play = game.message({ allow: (doc, who) => doc.seats[doc.turn] === who, run(doc) { doc.turn += 1; } });
"""


def test_policies_count_look_up_and_use_names_of_their_file(installed: Path) -> None:
    game = load(project(installed, "seated", SEATED)).simulate()
    ann, bob, eve = (game.visitor(f"{name}@acme") for name in ("ann", "bob", "eve"))
    host, late = ann.watch(), eve.watch()
    assert host.view == {}
    ann.join()
    assert (host.view, late.ended) == ({"turn": 0}, None)
    assert bob.join() == ["ann@acme", "bob@acme", "host", "guest"]
    assert isinstance(late.ended, PermissionDenied)
    for player, other in ((ann, bob), (bob, ann)):
        with pytest.raises(PermissionDenied):
            other.play()
        player.play()
    assert (host.view, bob.view()) == ({"turn": 2}, {})


def test_new_versions_are_refused_in_typescript_terms(installed: Path) -> None:
    example = IN_TYPESCRIPT["version"]
    note = load(project(installed, "untitled", example.deployed)).simulate()
    with pytest.raises(InvalidBundle, match=r"write `version: 2` in document\(\)$"):
        note.deploy(load(project(installed, "titled", example.broken)))


def test_a_handler_that_fails_names_its_line_and_texts_are_sorted_as_in_browsers(installed: Path) -> None:
    wrong = load(project(installed, "wrong")).simulate(by="ann@acme")
    assert wrong.visitor("ann@acme").sorted() == ["apfel", "Äpfel", "apple", "b", "B", "Zebra"]
    with pytest.raises(HandlerFailed) as failed:
        wrong.visitor("ann@acme").half()
    line = 1 + (DOCUMENTS / "wrong.ts").read_text().partition("5 / 2")[0].count("\n")
    assert failed.value.__notes__ == [
        f"GuestFailed: message half: TypeError: 2.5 is no int: Math.round() makes one\n    at run (wrong.ts:{line}:21)"
    ]


BEGIN = """import { anyone, document, duration, hours, principal, record, str, table } from "moot-client/document";
const Row = record("Row", { who: principal });
export const it = document({
  gate: anyone,
  state: { title: str, lasts: duration.default(hours(1)), rows: table(Row, "who") },
  visible: { title: POLICY },
});
"""
FINDINGS = {
    "calls": ("(doc) => doc.title.trim() === ''", "", "it.ts:3: a policy can only compare and look up fields and constants"),
    "block": ("(doc) => { return true; }", "", "it.ts:3: a policy must be an arrow function"),
    "duration": ("(doc) => doc.lasts > 5", "", "cannot have doc.lasts:"),
    "hidden": ("anyone", "const ring = it.alarm({ run() {} });", "it.ts:8: export this alarm"),
    "record": (
        "anyone",
        'export const e = it.event({ fields: { row: record("Row", {}) } });',
        "it.ts:8: record Row is declared more than once",
    ),
    "twice": (
        "anyone",
        "export const other = document({ gate: anyone, state: {} });",
        "exactly one document(), but this one exports 2",
    ),
    "throws": ("anyone", "export const now = Date.now();", "it.ts:8: there is no clock yet: ask for it in a handler"),
    "syntax": ("anyone", "export const = 5;", "it.ts:8:13:"),
    "named": (
        "anyone",
        "export const a = it.view({ args: { who: str }, returns: str, run() {} });",
        "it.ts:8: manifest: views.a: an argument",
    ),
    "unset": ("anyone", "", "no constructor that sets it; give it a .default(), or write a construct() that sets it"),
    "closure": ("((mine) => (doc) => doc.title === mine)('a')", "export const mine = 'b';", "cannot have mine"),
    "link": ("anyone", "export const a = it.link(undefined, {});", "it.ts:8: a link begins with an export of a document"),
    "path": ("anyone", 'export const a = it.get("notes", { run() {} });', "it.ts:8: manifest: routes.a: the path"),
    "path_type": (
        "anyone",
        'export const a = it.get("/{by}", { args: { by: principal }, run() {} });',
        "it.ts:8: manifest: routes.a: by is neither",
    ),
    "taken": (
        "anyone",
        "export const title = it.message({ run() {} });",
        "it.ts:8: manifest: messages.title: the name title is taken in fields: choose another one; "
        "see docs/authoring/typescript.md",
    ),
}
"""A policy, an eighth line, and what is told."""


@pytest.mark.parametrize("name", FINDINGS)
@pytest.mark.extended
def test_findings_have_a_line(installed: Path, name: str) -> None:
    policy, line, finding = FINDINGS[name]
    folder = installed / name
    folder.mkdir()
    (folder / "it.ts").write_text(BEGIN.replace("POLICY", policy) + line)
    (folder / "package.json").write_text('{"moot": {"document": "it.ts"}}')
    with pytest.raises(InvalidBundle) as refused:
        load(folder)
    assert finding in refused.value.message


def test_what_is_missing_is_named(installed: Path, tmp_path: Path) -> None:
    made = project(tmp_path, "auction")
    with pytest.raises(InvalidBundle, match="are not installed: npm install"):
        build(made)
    with pytest.raises(InvalidBundle, match="run moot wasm build"):
        from_path(made)
    library = tmp_path / PACKAGE
    shutil.copytree(installed / PACKAGE, library)
    with pytest.raises(InvalidBundle, match="npm install --save-dev esbuild"):
        build(made)
    (made / "package.json").write_text(json.dumps({"moot": {"document": "none.ts"}}))
    with pytest.raises(InvalidBundle, match=r"none\.ts does not exist"):
        build(made)


def test_a_build_takes_the_page_and_what_does_not_change_stays_equal(installed: Path) -> None:
    made = project(installed, "page", (DOCUMENTS / "auction.ts").read_text())
    (made / "static" / ".well-known").mkdir(parents=True)
    (made / "static" / ".vite").mkdir()
    (made / "static" / ".vite/manifest.json").write_text('{"a.js": {"file": "a-B7xq2LmA.js", "name": "a"}}')
    for name in (".well-known/security.txt", ".env", "a-B7xq2LmA.js"):
        (made / "static" / name).write_text("")
    (made / "static" / "index.html").write_text('<script type="module" src="static/script.js"></script>')
    (made / "static" / "script.ts").write_text('import { connect } from "moot-client"; connect().document();')
    build(made)
    bundle = from_path(made)
    files = dict(bundle.files)
    assert set(files) == {
        *("document.json", "document.json.map", "page.js", "page.js.map", "moot-immutable", "document/static/a-B7xq2LmA.js"),
        *(f"document/static/{name}" for name in (".well-known/security.txt", "index.html", "script.js", "script.js.map")),
    }
    assert b'from"/-/moot.js"' in files["document/static/script.js"]
    assert (
        load(made).simulate(title="").visitor("ann@acme").http.get("/static/index.html").text
        == files["document/static/index.html"].decode()
    )
    build(made)
    assert from_path(made) == bundle
