"""Tests that bundle format 1 keeps the semantics of 0.1.0 for replay, while newer formats follow Python."""

from __future__ import annotations

import json
import textwrap
from typing import Any

import pytest

from cluster.documents.runtime import SENT_CHANNEL, Code, Invocation
from cluster.errors import InvalidBundle
from cluster.ids import DocumentId, Principal
from tests.documents.conftest import loaded

ANN = Principal("ann", "local")
TOP = """
from datetime import date, datetime
from uuid import UUID
from cluster import Command, Document, OrderedSet, Principal, Record, Refused, Table, anyone, field, on

class Player(Record):
    hp: int = 9
    tags: list[str] = []
    count: int = 3

class Coins:
    def __init__(self, count):
        self.count = count
    def __radd__(self, other):
        return self
    def __str__(self):
        return "Coins"

class Stage(Document):
    gate = anyone
    players: dict[str, Player] = field.public()
    scores: dict[str, int] = field.public()
    names: list[str] = field.public()
    rows: Table[Player] = field.public()
"""


def told(body: str, format: int) -> Any:
    """What a handler with this body answers, or the class of the error that ended it."""
    program = loaded(
        f"{TOP}\n    @on.message\n    def go(self, ctx: Command) -> str:\n{textwrap.indent(body, ' ' * 8)}\n", format=format
    )
    instance = program.new(DocumentId("stage", "one"))
    for index, channel in enumerate(("", "go"), 1):
        outcome = instance.run(Invocation(channel, b"{}", ANN, 1_000, bytes(32), index))
    last = outcome.error.rpartition("\n")[2].partition(":")[0]
    return json.loads(outcome.answer) if outcome.code is Code.OK else last


CHANGED = {
    "keys and a set": ("return str({'a': 1}.keys() == {'a'})", "False", "True"),
    "keys of the state": ("self.scores['a'] = 1\nreturn str(self.scores.keys() & {'a'} == {'a'})", "False", "True"),
    "text of an exception": ("return str(ValueError('x'))", "ValueError", "x"),
    "arguments of an error": ("try:\n    {}['x']\nexcept KeyError as error:\n    return str(error.args)", "()", "('x',)"),
    "kind of the state": ("return str(isinstance(self.scores, dict))", "False", "True"),
    "pattern of the state": ("match self.names:\n    case list():\n        return 'list'\nreturn 'other'", "other", "list"),
    "text of a range": ("return str(range(3))", "<range>", "range(0, 3)"),
    "text of an iterator": ("return str(map(str, []))", "<Lazy>", "<iterator>"),
    "text of a table": ("return str(self.rows)", "<Table>", "Table([])"),
    "width of a principal": ("return f'{ctx.sender:>10}'", "TypeError", " ann@local"),
    "sum of objects": ("return str(sum([Coins(3)]))", "TypeError", "Coins"),
    "random numbers": ("return str(ctx.random.randint(3, 3))", "AttributeError", "3"),
    "rows by name": (
        "row = self.rows.put(Player())\n(name, same), = self.rows.items()\ndel self.rows[name]\n"
        "return str([same is row, self.rows.keys(), self.rows.values()])",
        "AttributeError",
        "[True, [], []]",
    ),
    "a random number of a range": ("return str(ctx.random.randrange(3, 4))", "AttributeError", "3"),
    "the key of the document": ("return ctx.key", "AttributeError", "one"),
    "merging": ("self.scores |= {'a': 1}\nreturn str(self.scores | {'b': 2})", "TypeError", "{'a': 1, 'b': 2}"),
    "a principal and its text": (
        "held = {ctx.sender: 'held'}\nreturn str([ctx.sender == 'ann@local', 'ann@local' in held, ctx.sender != 'ann@x'])",
        "[False, False, True]",
        "[True, True, True]",
    ),
    "a write to a record that was stored": (
        "player = Player()\nself.players['ann'] = player\nplayer.hp -= 3\nreturn str(self.players['ann'].hp)",
        "9",
        "6",
    ),
    "a write to a part of a record that was stored": (
        "player = Player()\ntags = player.tags\nself.players['ann'] = player\ntags.append('x')\nreturn str(len(player.tags))",
        "1",
        "1",
    ),
    "the name of a row without a key": (
        "row = self.rows.put(Player())\nname = self.rows.name_of(row)\n"
        "return str([isinstance(name, str), name in self.rows, self.rows.names() == [name], str(name) in self.rows])",
        "[False, True, True, False]",
        "[True, True, True, True]",
    ),
    "compound interest": ("return str(1.05**10)", "1.6288946267774416", "1.628894626777442"),
    "a fractional power": ("return str(32.0 ** 0.4)", "ValueError", "4.0"),
    "a parameter with a name of ours": ("return str(round(2.675, digits=2))", "2.67", "TypeError"),
    "a parameter with the name that Python has": ("return str(round(2.675, ndigits=2))", "TypeError", "2.67"),
    "a parameter of a type": ("return str(list(enumerate(iterable='a')))", "TypeError", "[(0, 'a')]"),
    "a parameter of a method": ("return b'ab'.hex(sep='-')", "TypeError", "61-62"),
    "a parameter of a function of a type": ("return str(int.from_bytes(bytes=b'a'))", "TypeError", "97"),
    "parameters by place": (
        "return str([b'ab'.hex('-'), int('ff', 16), 'ab'.replace('a', 'c', 1)])",
        *["['61-62', 255, 'cb']"] * 2,
    ),
    "a refusal that was caught": ("try:\n    raise Refused\nexcept Refused:\n    return 'went on'", "", "went on"),
    "a field with the name of a method": ("return str(Player().count + 1)", "4", "4"),
    "reading what was stored": (
        "player = Player()\nself.players['ann'] = player\nself.players['ann'].hp -= 3\nreturn str(player.tags == [])",
        "True",
        "True",
    ),
}


@pytest.mark.parametrize("name", CHANGED)
def test_each_format_keeps_its_rules(name: str) -> None:
    body, before, now = CHANGED[name]
    assert (told(body, 1), told(body, 2)) == (before, now)


@pytest.mark.parametrize("package", ["moot", "cluster"])
def test_context_is_an_alias_of_command_from_format_4_on(package: str) -> None:
    """Nodes of 0.3.0 do not have the name, so no format that they accept may have it."""
    source = f"""
from {package} import Command, Context, Document, anyone, on

class Echo(Document):
    gate = anyone

    @on.message
    def echo(self, ctx: Context) -> str:
        assert Context is Command
        return str(ctx.sender)
"""
    instance = loaded(source, format=4).new(DocumentId("echo", "one"))
    assert instance.run(Invocation("", b"{}", ANN, 0, bytes(32), 1)).code is Code.OK
    assert instance.run(Invocation("echo", b"{}", ANN, 0, bytes(32), 2)).answer == b'"ann@local"'
    with pytest.raises(InvalidBundle, match=f"{package}.Context is not available"):
        loaded(source, format=3)


def test_modules_of_format_1_hold_functions_of_python() -> None:
    imports = "from html import escape\nfrom itertools import accumulate\nfrom math import floor, prod\n"
    assert loaded(f"{imports}SHOWN = (repr, int, round)\n{TOP}", format=1).semantics == 1


@pytest.mark.parametrize(
    "annotation",
    ["date", "dict[UUID, int]", "tuple[int, str]", "dict[tuple[int, ...], str]", "dict[datetime, int]", "OrderedSet[float]"],
)
def test_code_of_format_1_cannot_declare_newer_types(annotation: str) -> None:
    """Nodes of 0.1.0 could not load it."""
    source = f"{TOP}\n    new: {annotation} | None = None\n"
    assert loaded(source, format=2).semantics == 2
    with pytest.raises(InvalidBundle, match="new: "):
        loaded(source, format=1)


@pytest.mark.parametrize(
    ("lines", "told"),
    [
        ("    def __init__(self) -> None:\n        self.names = ['ann']", "construct: __init__ is never called"),
        ("    count = field.public(0)", "annotation: count has no type"),
        (
            "    title = ''\n\n    @on.message\n    def go(self, ctx: Command) -> None:\n        self.title = 'x'",
            "annotation: title has no type",
        ),
        ("    owner: Principal", "construct: field owner has no default"),
    ],
)
def test_code_that_would_break_later_is_rejected_with_its_line(lines: str, told: str) -> None:
    assert loaded(f"{TOP}{lines}\n", format=1).semantics == 1
    with pytest.raises(InvalidBundle) as refused:
        loaded(f"{TOP}{lines}\n", format=2)
    assert refused.value.message.startswith(f"document.py:{TOP.count(chr(10)) + 1}: {told}")


def test_a_write_to_a_text_that_was_removed_fails_in_format_1_and_changes_nothing() -> None:
    program = loaded(
        """
from cluster import Command, Document, Record, Text, anyone, field, on

class Page(Record):
    text: Text

class Book(Document):
    gate = anyone
    pages: dict[str, Page] = field.public()

    @on.message
    def add(self, ctx: Command) -> None:
        self.pages["a"] = Page(Text("old"))

    @on.message
    def tear(self, ctx: Command) -> None:
        text = self.pages["a"].text
        del self.pages["a"]
        text.append("new")
""",
        format=1,
    )
    instance = program.new(DocumentId("stage", "one"))
    for index, channel in enumerate(("", "add"), 1):
        assert instance.run(Invocation(channel, b"{}", ANN, 1_000, bytes(32), index)).code is Code.OK
    before = instance.dump()
    assert "StaleHandle" in instance.run(Invocation("tear", b"{}", ANN, 1_000, bytes(32), 3)).error
    assert instance.dump() == before


@pytest.mark.parametrize(("format", "code"), [(2, Code.FAILED), (3, Code.OK)])
def test_a_result_with_an_unknown_field_is_read_from_format_3_on(format: int, code: Code) -> None:
    source = f"""from cluster import Maybe{TOP}
    @on.message
    def go(self, ctx: Command) -> Player:
        ctx.send(Stage.go, "other", then=self.came)
        return Player()

    @on.answer
    def came(self, ctx: Command, player: Maybe[Player]) -> None:
        self.names.append("came")
"""
    instance = loaded(source, format=format).new(DocumentId("stage", "one"))
    for index, channel in enumerate(("", "go"), 1):
        assert instance.run(Invocation(channel, b"{}", ANN, 0, bytes(32), index, 1)).code is Code.OK
    conclusion = b'{"item":[1,2,1],"code":0,"answer":{"hp":1,"luck":2}}'
    assert instance.fire(Invocation(SENT_CHANNEL, conclusion, ANN, 0, bytes(32), 3, 1)).code is code
