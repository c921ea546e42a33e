"""Tests that a visibility marker either takes effect or fails the deployment.

Code that is already deployed hides as much as it can.
"""

from __future__ import annotations

import json

import pytest

from cluster.documents.deploy.bundle import FORMAT
from cluster.documents.runtime import Code, Invocation
from cluster.errors import InvalidBundle
from cluster.ids import DocumentId, Principal
from tests.documents.conftest import Stage, loaded

ANN = Principal("ann", "acme")
IMPORTS = """
import dataclasses
from dataclasses import dataclass
from typing import Annotated, ClassVar, Final, NamedTuple, TypedDict
from moot import Command, Document, Event, OrderedSet, Principal, Record, Refused, Table, Tally, Text, anyone, field, on, read
"""
BANK = """
class Bank(Document):
    gate = anyone
    accounts: list[Account] = field.public()

    @on.construct
    def begin(self, ctx: Command) -> Account:
        self.accounts.append(Account(pin=4711))
        return Account(pin=4711)
"""
PLAIN = "class Account(Record):\n    pin: int\n"
HIDDEN = "class Base(Record):\n    pin: int = field.private(0)\n"
MEANT_TO_HIDE = {
    "annotated": "class Account(Record):\n    pin: Annotated[int, field.private()]  # here\n",
    "optional": "class Account(Record):\n    pin: Annotated[int, 'doc', field.private()] | None  # here\n",
    "in a string": "class Account(Record):\n    pin: 'Annotated[int, field.private()]'  # here\n",
    "not called": "class Account(Record):\n    pin: Annotated[int, field.private]  # here\n",
    "alias": "Pin = Annotated[int, field.private()]  # here\nclass Account(Record):\n    pin: Pin\n",
    "helper": "def hide():\n    return field.private()\nclass Account(Record):\n    pin: Annotated[int, hide()]  # here\n",
    "declared again": HIDDEN + "class Account(Base):\n    pin: int  # here\n",
    "other default": HIDDEN + "class Account(Base):\n    pin: int = 5  # here\n",
    "other base": HIDDEN + "class Open(Record):\n    pin: int  # here\nclass Account(Open, Base):\n    pass\n",
}
"""Records whose `pin` is public despite a marker. The comment marks the line that is refused."""
IGNORED = {
    "deep": PLAIN + "    more: dict[str, list[Annotated[int, field.private()]]] = field.public()  # here\n",
    "only a default": HIDDEN + "class Account(Base):\n    pin = 5  # here\n",
    "class variable": PLAIN + "    more: ClassVar[int] = field.private(0)  # here\n",
    "metadata": PLAIN + "    more: int = dataclasses.field(default=0, metadata={'x': field.private()})  # here\n",
    "mixin of a record": "class Hide:\n    pin: int = field.private(0)  # here\nclass Account(Hide, Record):\n    pin: int\n",
    "dataclass": PLAIN + "@dataclass(frozen=True)\nclass Card:\n    pin: int = field.private(0)  # here\n",
    "in a dataclass": "@dataclass(frozen=True)\nclass Account:\n    pin: Annotated[int, field.private()]  # here\n",
    "named tuple": PLAIN + "class Card(NamedTuple):\n    pin: int = field.private(0)  # here\n",
    "in a named tuple": "class Account(NamedTuple):\n    pin: Annotated[int, field.private()]  # here\n",
    "typed dict": PLAIN + "class Card(TypedDict):\n    pin: int = field.private(0)  # here\n",
    "refusal": PLAIN + "class No(Refused):\n    pin: int = field.private(0)  # here\n",
}
IN_DOCUMENTS = {
    "annotated": "    pin: Annotated[int, field.private()] = field.public(0)  # here\n",
    "no annotation": "    pin = field.private(0)  # here\n",
    "underscore": "    _pin = field.private(0)  # here\n",
    "class variable": "    pin: ClassVar[int] = field.private(0)  # here\n",
    "constant": "    pin: Final[int] = field.private(0)  # here\n",
    "argument": "    @on.message\n    def go(self, ctx: Command, pin: Annotated[int, field.private()]) -> None: ...  # here\n",
    "result": "    @read.view\n    def pin(self) -> Annotated[int, field.private()]:  # here\n        return 0\n",
}
SOURCES = {name: IMPORTS + record + BANK for name, record in (MEANT_TO_HIDE | IGNORED).items()}
SOURCES |= {f"document, {name}": IMPORTS + PLAIN + BANK + member for name, member in IN_DOCUMENTS.items()}
FUTURE = "from __future__ import annotations\n"


@pytest.mark.parametrize("top", ["", FUTURE], ids=["evaluated", "strings"])
@pytest.mark.parametrize("case", SOURCES)
def test_a_marker_that_would_be_ignored_is_refused_at_its_line(case: str, top: str) -> None:
    source = top + SOURCES[case]
    line = source[: source.index("# here")].count("\n") + 1
    with pytest.raises(InvalidBundle, match=rf"document.py:{line}: .*; write .*: (int|TYPE) = "):
        loaded(source)


def test_markers_that_declare_fields_are_accepted() -> None:
    source = """
def hide():
    return field.private(0)
class Unused:
    note: str = field.private("")
class Base(Record):
    pin: int = field.private(0)
    shown: Annotated[int, "a note"] = field.private(1)
    made: int = hide()
    wrapped: int = dataclasses.field(default=field.private(0))
class Account(Base):
    pin: int = field.private(5)
    shown: int = field.public(2)
"""
    stage = Stage(IMPORTS + source + BANK)
    assert stage.answer("") == {"shown": 2}


def test_a_marker_that_declares_one_field_is_refused_in_the_annotation_of_another() -> None:
    account = "class Account(Record):\n    code: int = HIDE\n    pin: Annotated[int, HIDE] = 0\n"
    with pytest.raises(InvalidBundle, match=r"document\.py:9: privacy: this visibility marker would be ignored"):
        loaded(IMPORTS + "HIDE = field.private(0)\n" + account + BANK)


def test_a_field_that_a_document_declares_again_without_a_marker_is_private() -> None:
    base = "class Base(Document):\n    gate = anyone\n    pin: int = field.visible(anyone, 0)\n"
    stage = Stage(IMPORTS + base + "class Bank(Base):\n    pin: int = 5\n")
    stage.create()
    assert stage.view() == {}


def created(source: str, format: int) -> tuple[bytes, bytes, list[str]]:
    """The answer of the constructor, the view after it, and the exposures of the code."""
    program = loaded(source, format=format)
    instance = program.new(DocumentId("space", "key"))
    outcome = instance.run(Invocation("", b"{}", ANN, 0, bytes(32), 1))
    assert outcome.code is Code.OK, outcome.error
    return outcome.answer, instance.view(ANN), program.declaration.exposures


DIAMOND = """
class Base(Record):
    pin: int
class Left(Base):
    pass
class Right(Base):
    pin: int = field.private(0)
class Account(Left, Right):
    pass
"""


@pytest.mark.parametrize("record", [*MEANT_TO_HIDE.values(), DIAMOND], ids=[*MEANT_TO_HIDE, "diamond"])
def test_deployed_code_hides_the_field_from_viewers_and_replays_its_answers(record: str) -> None:
    answer, view, exposures = created(IMPORTS + record + BANK, 3)
    assert (answer, view) == (b'{"pin":4711}', b'{"accounts":[{}]}')
    assert exposures


def test_fields_of_records_resolve_in_a_diamond_as_attributes_do() -> None:
    assert created(IMPORTS + DIAMOND + BANK, FORMAT) == (b"{}", b'{"accounts":[{}]}', [])


PARTY = """
from cluster import Command, Document, Principal, Record, Table, anyone, field, on, read

class Guest(Record):
    @read.policy
    def never(self, who: Principal) -> bool:
        return False

    mail: str = field.{0}

class Party(Document):
    gate = anyone
    guests: Table[Guest] = field.{1}(key="mail")

    @on.construct
    def begin(self, ctx: Command) -> None:
        self.guests.put(Guest("secret"))
"""
RETURNED = "\n    {0}\n    def coming(self{1}) -> Table[Guest]:\n        return self.guests\n"


@pytest.mark.parametrize("key", ["private()", "visible(never)"])
@pytest.mark.parametrize("how", [("@read.view", ""), ("@read.http('/')", ""), ("@on.message", ", ctx: Command")])
def test_a_result_with_a_hidden_key_as_row_names_is_refused(key: str, how: tuple[str, str]) -> None:
    with pytest.raises(InvalidBundle, match=r"privacy: coming returns a Table.*; return a list\[Guest\]"):
        loaded(PARTY.format(key, "private") + RETURNED.format(*how))


def test_a_deployed_view_fails_instead_of_showing_a_hidden_key() -> None:
    _, view, exposures = created(PARTY.format("private()", "private") + RETURNED.format("@read.view", ""), 3)
    assert list(json.loads(view)) == ["-errors"]
    assert exposures


def test_a_deployed_table_with_a_hidden_key_is_withheld() -> None:
    _, view, exposures = created(PARTY.format("private()", "public"), 1)
    assert view == b"{}"
    assert exposures


@pytest.mark.parametrize("kind", ["Table[Account]", "list[int]", "dict[int, str]", "OrderedSet[str]", "Text", "Tally"])
def test_every_container_of_a_record_begins_empty_with_a_marker(kind: str) -> None:
    hand = f"class Hand(Record):\n    hidden: {kind} = field.private()\n    shown: {kind} = field.public()\n"
    game = "class Game(Document):\n    gate = anyone\n    hands: list[Hand] = field.public()\n"
    deal = "    @on.construct\n    def deal(self, ctx: Command) -> None:\n        self.hands.append(Hand())\n"
    (shown,) = json.loads(created(IMPORTS + PLAIN + hand + game + deal, FORMAT)[1])["hands"]
    assert list(shown) == ["shown"]
    assert not shown["shown"]
