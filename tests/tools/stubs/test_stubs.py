"""Tests that generated typed clients pass their languages' type checkers and work against a cluster."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from pathlib import Path
from typing import TypedDict
from unittest.mock import Mock, call
from uuid import UUID

import pytest

from chaos.live.processes import LiveCluster
from cluster.client import ClientOutdated, connect
from cluster.documents.deploy.bundle import from_source
from cluster.documents.deploy.loader import BundleLoader
from cluster.errors import Applied, InvalidPayload, UnknownChannel
from cluster.tools.local.examples import EXAMPLES, example
from cluster.tools.projects.scaffold import Template, project_files
from cluster.tools.stubs.python import python_stub
from cluster.tools.stubs.typescript import typescript_stub
from tests.cli.terminal import called, moot
from tests.foreign import packages
from tests.simulate.guide_documents import document_types
from tests.tools.stubs.generated import loaded, schema_of

ROOT = Path(__file__).parents[3]
AWKWARD = Path(__file__).parent / "awkward.py"
NODE_MISSING = "Node.js and npm are not installed; this test is about a checker that runs on them"
SOURCES = {**{name: example(name) for name in (*EXAMPLES, "cursors", "dice", "album")}, "awkward": AWKWARD}


def generated(folder: Path) -> list[Path]:
    """A Python client of every example and of the awkward document."""
    for name, path in SOURCES.items():
        (folder / f"{name}_client.py").write_text(python_stub(schema_of(path), name))
    for name in ("awkward", "dice"):
        (folder / f"{name}_sync_client.py").write_text(python_stub(schema_of(SOURCES[name]), name, blocking=True))
    return sorted(folder.glob("*_client.py"))


@pytest.mark.slow
def test_python_clients_pass_strict_type_checking_which_finds_messages_that_a_document_would_refuse(tmp_path: Path) -> None:
    """The clients of all examples, and of a document type with difficult names. The projects of `moot new` and the document
    types of the authors' guide are checked too, because one run for all is much faster.
    """
    files = generated(tmp_path)
    guide = tmp_path / "guide"
    guide.mkdir()
    files += document_types(guide)
    for template in (each for each in Template if each is not Template.PARTY):
        assert called("new", f"my_{template}", "--template", template, cwd=tmp_path).code == 0
        files.append(tmp_path / f"my_{template}" / next(iter(project_files(f"my_{template}", template))))
    use = tmp_path / "use.py"
    use.write_text(
        "from cards_client import Cards, CardsView\n\n\nasync def play(cards: Cards) -> int:\n"
        "    await cards.play(rank='8', suit='hearts', call='spades')\n    view: CardsView = await cards.read()\n"
        "    await cards.play(rank='8', suit='harts')\n    await cards.play(rank='8')\n    await cards.plai()\n"
        "    return view['turn']\n"
        "\n\nfrom album_client import Album\nfrom moot.client import Blob, BlobReference\n\n\n"
        "async def hang(album: Album) -> bytes:\n    await album.hang(picture=Blob(b'tea', 'image/png'))\n"
        "    seen: BlobReference = next(iter((await album.read())['photos'].values()))['picture']\n"
        "    await album.hang(picture=seen)\n    return (await album.blob(seen)).data\n"
        "\n\nfrom visitors_client import Visitors\n\n\nasync def page(book: Visitors) -> int:\n"
        "    await book.read(arguments={'entries': {'last': 5}})\n"
        "    async with book.watch(arguments={'entries': {'latest': 5}}) as watch:\n"
        "        watch.show({'entries': {'latest': 10}})\n        return (await anext(watch))['entries']['total']\n"
        "\n\nfrom awkward_client import Handle\n\n\nasync def return_what_was_seen(handle: Handle) -> None:\n"
        "    rows = (await handle.read())['rows']\n    for row in rows.values():\n        row['inner'] = None\n"
        "    await handle.watch_(rows=list(rows.values()))\n"
    )
    installed = tmp_path / "installed"
    installed.mkdir()
    (installed / "moot").symlink_to(ROOT / "cluster")  # as a wheel has it
    command = [sys.executable, "-m", "mypy", "--strict", "--config-file=", f"--cache-dir={os.devnull}"]
    command.append("--follow-imports=silent")  # `make check` looks at what the clients import
    done = subprocess.run(
        [*command, *map(str, files), str(use)],
        cwd=tmp_path,
        env={"MYPYPATH": f"{installed}:{ROOT}:{tmp_path}:{guide}", "PATH": ""},
        capture_output=True,
        text=True,
        timeout=110,
        check=False,
    )
    found = [tuple(line.split(":")[:2]) for line in done.stdout.splitlines() if ": error:" in line]
    assert found == [("use.py", "7"), ("use.py", "8"), ("use.py", "9"), ("use.py", "20"), ("use.py", "28")], (
        done.stdout + done.stderr
    )


@pytest.mark.slow
@pytest.mark.skipif(not (shutil.which("node") and shutil.which("npm")), reason=NODE_MISSING)
def test_typescript_clients_pass_strict_type_checking(tmp_path: Path) -> None:
    packages.install()
    compiler = packages.MODULES / "typescript" / "bin" / "tsc"
    for name, path in SOURCES.items():
        (tmp_path / f"{name}.ts").write_text(typescript_stub(schema_of(path), name))
    (tmp_path / "market.ts").write_text(typescript_stub(schema_of(ROOT / "cluster" / "examples" / "market.py"), "market"))
    (tmp_path / "use.ts").write_text(
        'import { bindCards, type CardsView, type Transport } from "./cards";\n'
        "export async function play(transport: Transport): Promise<CardsView> {\n"
        "  const cards = bindCards(transport);\n"
        '  await cards.play({ rank: "8", suit: "hearts" });\n'
        '  // @ts-expect-error there is no such suit\n  await cards.play({ rank: "8", suit: "harts" });\n'
        "  return cards.read();\n}\n"
        'import { bindVisitors, type VisitorsArguments } from "./visitors";\n'
        "export async function page(transport: Transport): Promise<number | string> {\n"
        "  const newest: VisitorsArguments = { entries: { latest: 5 } };\n"
        "  // @ts-expect-error there is no such argument\n  await bindVisitors(transport).read({ entries: { last: 5 } });\n"
        "  return (await bindVisitors(transport).read(newest)).entries.total;\n}\n"
    )
    (tmp_path / "moot.d.ts").write_text((ROOT / "cluster" / "router" / "static" / "moot" / "moot.d.ts").read_text())
    (tmp_path / "page.ts").write_text(
        'import { connect } from "./moot";\nimport type { CardsMessages, CardsView } from "./cards";\n'
        'const table = connect().document<CardsView, CardsMessages>("cards/table");\n'
        'export const top: string | undefined = table.view?.top?.rank;\nawait table.send("deal");\n'
        'await table.send("play", { rank: "8", suit: "hearts" }, { optimistic: (view) => ({ ...view, turn: 1 }) });\n'
        '// @ts-expect-error a card is needed\nawait table.send("play");\n'
        '// @ts-expect-error there is no such channel\nawait table.send("plai", {});\n'
        "connect().document().subscribe((view) => view.anything);\n"
        "await table.create();\nawait table.create({ unchecked: true });\n"
        'import type { AuctionCreation } from "./market";\n'
        "const auction = connect().document<unknown, {}, unknown, AuctionCreation>();\n"
        'await auction.create({ title: "vase" });\n'
        "// @ts-expect-error a title is needed\nawait auction.create();\n"
        '// @ts-expect-error there is no such parameter\nawait auction.create({ title: "vase", hours: 1 });\n'
    )
    (tmp_path / "lists_and_files.ts").write_text(
        'import { connect, newBlob, type IndexRow } from "./moot";\nimport type { AlbumMessages, AlbumView } from "./album";\n'
        "const album = connect().document<AlbumView, AlbumMessages>();\n"
        'for (const picture of [await album.upload(new Blob()), await newBlob(new Blob())]) album.send("hang", { picture });\n'
        "// @ts-expect-error what a view shows of a file cannot be sent\n"
        'album.send("hang", { picture: { hash: "", size: 0, media_type: "" } });\n'
        'connect().query("albums", "Albums/mine").watch((rows) => rows.map(({ document, value }) => document + value.title));\n'
        'const mine = connect().query<IndexRow<{ title: string }>[]>("albums", "Albums/mine");\n'
        "// @ts-expect-error there is no such field\nmine.rows?.[0].value.titel;\n"
        'connect().query("albums", "Albums").watch((measures) => measures.anything);\n'
        "mine.watch(() => album.error && album.show());\n"
    )
    node = str(shutil.which("node"))
    options = ["--strict", "--noEmit", "--target", "es2022", "--moduleResolution", "bundler", "--module", "esnext"]
    options.append("--skipDefaultLibCheck")  # TypeScript's own declarations take longer than all clients
    done = subprocess.run(
        [node, str(compiler), *options, *map(str, sorted(tmp_path.glob("*.ts")))],
        capture_output=True,
        text=True,
        timeout=110,
        check=False,
    )
    assert done.returncode == 0, done.stdout


@pytest.mark.slow
def test_equal_code_gives_equal_files() -> None:
    for path in SOURCES.values():
        one, other = schema_of(path), schema_of(path)
        assert python_stub(one, "x") == python_stub(other, "x")
        assert typescript_stub(one, "x") == typescript_stub(other, "x")


def test_a_class_without_a_constructor_has_a_client_that_says_what_create_does() -> None:
    source = "from cluster import Document, anyone\n\nclass Board(Document):\n    gate = anyone\n"
    schema = BundleLoader().load(from_source(source).encode()).schema()
    create = python_stub(schema, "board").partition("def create(")[2].partition("def ")[0]
    assert '"""Create the document."""' in create


def test_an_enum_keeps_the_name_of_its_class() -> None:
    schema = schema_of(AWKWARD)
    assert 'Colour = Literal["red", "blue"]' in python_stub(schema, "x")
    assert 'export type Colour = "red" | "blue";' in typescript_stub(schema, "x")


def test_parameters_and_messages_named_like_types_do_not_shadow_them() -> None:
    source = (
        "from datetime import date, datetime\nfrom cluster import Command, Document, anyone, on\n"
        "class Diary(Document):\n    gate = anyone\n"
        "    @on.message\n    def book(self, ctx: Command, date: date, datetime: datetime) -> date: ...\n"
        "    @on.message\n    def date(self, ctx: Command, date_: int) -> None: ...\n"
    )
    python = python_stub(BundleLoader().load(from_source(source).encode()).schema(), "x")
    assert "from datetime import date as date_2, datetime as datetime_\n" in python
    assert "async def book(self, *, date: date_2, datetime: datetime_) -> date_2:\n" in python
    assert "        answer: date_2 = await" in python


def test_none_is_sent_unless_the_parameter_cannot_hold_it_or_has_it_as_its_default(tmp_path: Path) -> None:
    source = (
        "from cluster import Command, Document, anyone, on\nclass Shelf(Document):\n    gate = anyone\n    @on.message\n"
        "    def put(self, ctx: Command, at: tuple[int, int] | None = (0, 0), to: str | None = None, n: int = 1) -> None: ...\n"
    )
    path = tmp_path / "shelf_client.py"
    path.write_text(python_stub(BundleLoader().load(from_source(source).encode()).schema(), "shelf", blocking=True))
    document = Mock()
    shelf = loaded(path).Shelf(document)
    shelf.put()
    shelf.put(at=None, to=None, n=None)
    assert document.send.call_args_list == [call("put", {}), call("put", {"at": None})]


def test_a_schema_has_the_fields_of_refusals_and_the_defaults_of_parameters() -> None:
    schema = schema_of(AWKWARD)
    carried = schema["refusals"]["Exact"]["arguments"]
    assert [one["title"] for one in carried["prefixItems"]] == ["minimum", "reason"]
    assert (carried["minItems"], carried["items"]) == (1, False)
    assert schema["construct"]["parameters"]["properties"]["size"]["default"] == 3
    assert schema["construct"]["description"].startswith("*/")
    assert schema["views"]["newest"]["arguments"]["properties"]["at_most"]
    assert schema["deletable"] is False


def test_a_schema_tells_which_fields_of_a_record_may_be_hidden() -> None:
    source = (
        "from cluster import Document, Record, anyone, field\n"
        "class Card(Record):\n    rank: int\n    seed: int = field.private(0)\n"
        "class Table_(Document, version=1):\n    gate = anyone\n    cards: list[Card] = field.public([])\n"
    )
    schema = BundleLoader().load(from_source(source).encode()).schema()
    assert schema["$defs"]["Card"]["properties"]["seed"]["visible"] == "private"
    assert "visible" not in schema["$defs"]["Card"]["properties"]["rank"]


SHARES = """
from cluster import Blob, Command, Document, Principal, Record, Table, anyone, field, on, read

class Lot(Record):
    count: int = 1

class Row(Record):
    @read.policy
    def is_owner(self, who: Principal) -> bool:
        return who == self.owner

    owner: Principal
    lot: Lot
    shares: int = 0
    cost: int = field.private(0)
    note: str = field.visible(is_owner, "")

class Shares(Document):
    gate = anyone
    rows: Table[Row] = field.public(key="owner")
"""
ADDED = """
    @on.message
    def add(self, ctx: Command, rows: list[Row]) -> None: ...
"""


def test_an_output_only_record_has_the_fields_that_viewers_get() -> None:
    schema = BundleLoader().load(from_source(SHARES).encode()).schema()
    python, typescript = python_stub(schema, "x"), typescript_stub(schema, "x")
    assert "\n    owner: str\n    lot: Lot\n    shares: int\n    note: NotRequired[str]\n\n" in python
    assert "{\n  owner: string;\n  lot: Lot;\n  shares: Int;\n  note?: string;\n}" in typescript
    assert "cost" not in python + typescript
    assert "Input" not in python + typescript


def test_a_record_that_is_also_an_input_has_a_second_type_with_all_input_fields() -> None:
    schema = BundleLoader().load(from_source(SHARES + ADDED).encode()).schema()
    python, typescript = python_stub(schema, "x"), typescript_stub(schema, "x")
    assert (
        "    lot: Lot | LotInput\n    shares: NotRequired[int]\n    cost: NotRequired[int]\n    note: NotRequired[str]\n"
        in python
    )
    assert "async def add(self, *, rows: Sequence[Row | RowInput]) -> None:" in python
    assert "{\n  owner: string;\n  lot: LotInput;\n  shares?: Int;\n  cost?: Int;\n  note?: string;\n}" in typescript
    assert "add: { parameters: { rows: Array<RowInput> }; result: null };" in typescript
    assert "{\n  owner: string;\n  lot: Lot;\n  shares: Int;\n  note?: string;\n}" in typescript


def test_an_input_only_record_has_the_input_fields() -> None:
    source = (SHARES + ADDED).replace("field.public(key", "field.private(key")
    schema = BundleLoader().load(from_source(source).encode()).schema()
    python, typescript = python_stub(schema, "x"), typescript_stub(schema, "x")
    assert "    lot: Lot\n    shares: NotRequired[int]\n    cost: NotRequired[int]\n" in python
    assert "  lot: Lot;\n  shares?: Int;\n  cost?: Int;\n" in typescript
    assert "Input" not in python + typescript


@pytest.mark.parametrize("member", ["seal: str = field.private()", "seal: Blob"])
def test_the_view_type_of_a_record_is_not_an_input_type_if_it_lacks_fields(member: str) -> None:
    schema = BundleLoader().load(from_source((SHARES + ADDED).replace("lot: Lot", member)).encode()).schema()
    assert "async def add(self, *, rows: Sequence[RowInput]) -> None:" in python_stub(schema, "x")


async def test_a_generated_client_converts_all_types_over_a_real_cluster(tmp_path: Path) -> None:
    """Times, decimals, integers beyond 2**53, refusals with fields, and names that are reserved in Python."""
    path = tmp_path / "awkward_client.py"
    path.write_text(python_stub(schema_of(AWKWARD), "awkward"))
    client_module = loaded(path)
    when = datetime(2030, 1, 1, 12, 0, 0, 250_000, tzinfo=UTC)
    row = {
        "when": when,
        "span": timedelta(days=1, seconds=2),
        "price": Decimal("1.50"),
        "id": UUID(int=7),
        "raw": b"\x00\xff",
        "inner": None,
    }
    async with LiveCluster(tmp_path / "cluster", nodes=1, shards=1) as live:
        await live.deploy("awkward", AWKWARD)
        async with connect(*live.addresses, principal="ann@acme", refusals=client_module.REFUSALS) as client:
            handle = client_module.Handle(client.document("awkward", "one"))
            await handle.create(note=None)
            assert await handle.list2(when=when, colours=["red"]) == when
            assert await handle.watch_(rows=[row], by=timedelta(seconds=1)) == [row]
            assert await handle.count(number=2**60, colour="blue") == 9_007_199_254_740_993
            with pytest.raises(client_module.Exact) as caught:
                await handle.watch_(rows=[])
            assert (caught.value.minimum, caught.value.reason) == (Decimal("1.50"), "none")
            assert str(caught.value) == "at least 1.50"
            with pytest.raises(client_module.Late, match=r"^3 days late$") as late:
                await handle.create_(answer=-3)
            assert (late.value.days, type(late.value.until)) == (3, datetime)
            async with handle.watch() as watch:
                view = await anext(watch)
            assert view == await handle.read()
            assert view["counts"] == {2**60: {"blue": 9_007_199_254_740_993}}
            assert list(view["rows"].values()) == [row]
            assert view["newest"] == [row]
            await handle.watch_(rows=[row, row])
            newest = {"newest": {"at_most": 1}}
            assert len((await handle.read(arguments=newest))["newest"]) == 1
            async with handle.watch(arguments=newest) as watch:
                assert len((await anext(watch))["newest"]) == 1
                watch.show({"newest": {"at_most": 2}})
                assert len((await anext(watch))["newest"]) == 2

            class LaterView(TypedDict):
                new: int

            later = client_module.Handle(handle.document)
            later.view_type, later.result_types = LaterView, {"count": datetime}
            with pytest.raises(ClientOutdated, match=r"missing required field `new`; regenerate it") as outdated:
                await later.read()
            assert outdated.value.applied is Applied.NO
            async with later.watch() as watch:
                with pytest.raises(ClientOutdated):
                    await anext(watch)
            with pytest.raises(ClientOutdated) as outdated:
                await later.count(number=1, colour="red")
            assert outdated.value.applied is Applied.YES, "the message was handled, though its answer cannot be read"
            for channel, parameters, kind in (
                ("count", {"number": 1}, InvalidPayload),
                ("count", {"number": 1, "colour": "red", "size": 2}, InvalidPayload),
                ("gone", {}, UnknownChannel),
            ):
                with pytest.raises(kind, match="regenerate it") as misfit:
                    await later._send(channel, parameters)
                assert isinstance(misfit.value, ClientOutdated)
                assert type(misfit.value.__cause__) is kind
            with pytest.raises(InvalidPayload) as mistaken:
                await handle.count(number="many", colour="red")
            assert not isinstance(mistaken.value, ClientOutdated), "the value is wrong, not the client"
            async with handle.watch() as watch:
                await anext(watch)
                assert handle.events(watch) == []
                await handle.wonder()
                await anext(watch)
                (event,) = handle.events(watch)
            assert (type(event), event.name) == (client_module.PositionEvent, "Position")
            assert (event.value["value"], type(event.value["when"]), event.position.epoch) == (2**60, datetime, 1)
            async for ask in client.asks("awkward"):
                assert await handle.answer_answer(ask.id, ask2=timedelta(seconds=90)) == Decimal(90)
                break
        written = moot("space", "schema", "awkward", "--format", "python", "--address", live.addresses[0], cwd=tmp_path)
        assert written.out == path.read_text()


def test_the_command_reads_a_file_without_a_cluster(tmp_path: Path) -> None:
    printed = called("space", "schema", str(example("counter")), "--json", cwd=tmp_path)
    assert printed.json["schema"] == schema_of(example("counter"))
    written = called(
        "space", "schema", str(example("counter")), "--format", "typescript", "--output", "counter.ts", cwd=tmp_path
    )
    assert written.code == 0
    assert (tmp_path / "counter.ts").read_text() == typescript_stub(schema_of(example("counter")), "counter")
    refused = called("space", "schema", "nothing.py", cwd=tmp_path)
    assert refused.code in (2, 4)
    assert called("space", "schema", "counter", cwd=tmp_path).code == 3


def test_events_and_answers_are_typed_in_both_languages() -> None:
    dice, assistant = schema_of(example("dice")), schema_of(example("assistant"))
    python = python_stub(dice, "dice")
    assert "def events(self, watch: TypedWatch[DiceView]) -> list[DiceEvent]:" in python
    assert 'event_types = {"Rolled": (RolledEvent, Rolled)}' in python
    assert "export interface DiceEvents {\n  Rolled: Rolled;\n}" in typescript_stub(dice, "dice")
    assert "async def answer_answered(self, ask: str, *, text: str) -> None:" in python_stub(assistant, "assistant")
    answers = "export interface ConversationAnswers {\n  answered: { value: string; result: null };\n}"
    assert answers in typescript_stub(assistant, "assistant")
    counter = python_stub(schema_of(example("counter")), "counter")
    assert "events" not in counter
    assert "answer_types" not in counter


OWN_NAMES = """
from cluster import Command, Document, Event, Maybe, Record, anyone, field, on

class Position(Record):
    size: int

class Transport(Event):
    size: int

class Exchange(Document):
    gate = anyone
    position: Position | None = field.public(None)

    @on.message
    def ship(self, ctx: Command) -> None:
        ctx.send(Exchange.ship, "other", then=self.shipped)
        ctx.send(Exchange.ship, "other", then=self.answered)
        ctx.ask(ctx.sender, "how?", then=self.answered, within=ctx.now - ctx.now)
        ctx.emit(Transport(1))

    @on.answer
    def shipped(self, ctx: Command, done: Maybe[None]) -> None: ...

    @on.answer
    def answered(self, ctx: Command, how: Maybe[str]) -> None: ...
"""


def test_classes_keep_the_names_that_the_author_gave_them() -> None:
    schema = BundleLoader().load(from_source(OWN_NAMES).encode()).schema()
    python, typescript = python_stub(schema, "x"), typescript_stub(schema, "x")
    assert "from moot.ids import Position as Position_\n" in python
    assert "class Position(TypedDict):" in python
    assert "    position: Position | None\n" in python
    assert "    position: Position_\n" in python, "the place of an event"
    assert "export interface Transport {\n  size: Int;" in typescript
    assert "export function bindExchange(transport: Transport_): Exchange {" in typescript


def test_workers_answer_only_what_they_may_be_asked() -> None:
    schema = BundleLoader().load(from_source(OWN_NAMES).encode()).schema()
    assert list(schema["answers"]) == ["answered"]
    assert "shipped" not in python_stub(schema, "x")


def test_presence_fields_are_typed_by_connection() -> None:
    schema = schema_of(example("cursors"))
    assert "cursors: NotRequired[dict[str, Cursor]]" in python_stub(schema, "cursors")
    assert "cursors?: Record<string, Cursor>;" in typescript_stub(schema, "cursors")


def test_the_python_client_lists_its_refusals_with_their_optional_arguments(tmp_path: Path) -> None:
    (tmp_path / "refusing_client.py").write_text(python_stub(schema_of(AWKWARD), "x"))
    client = loaded(tmp_path / "refusing_client.py")
    assert client.Exact in client.REFUSALS
    assert (client.Exact(3).minimum, client.Exact(3).reason) == (3, None)


def test_the_typescript_document_has_a_method_for_its_constructor_and_each_message() -> None:
    source = (
        "from cluster import Command, Document, anyone, on, read\n"
        "class Diary(Document):\n    gate = anyone\n"
        "    @on.message\n    def clear(self, ctx: Command) -> None: ...\n"
        "    @read.view\n    def pages(self) -> int:\n        'How long it is.'\n        return 0\n"
    )
    text = typescript_stub(BundleLoader().load(from_source(source).encode()).schema(), "x")
    document = text.partition("export interface Diary {\n")[2].partition("\n}")[0]
    assert [line.strip().partition("(")[0] for line in document.splitlines()] == ["create", "read", "delete", "clear"]
    assert "  /** How long it is. */\n  pages" in text
