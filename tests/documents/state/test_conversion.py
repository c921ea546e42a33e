"""Tests which values an upgrade carries over when records, tuples and enums change, and how it names what it moved."""

import json

import pytest

from cluster.documents.deploy.version_check import check_successor, fields_reset
from cluster.documents.meter import METER
from cluster.documents.runtime import UPGRADE_CHANNEL, Code, Invocation
from cluster.documents.state import FieldOptions, Record
from cluster.documents.state.conversion import DOCUMENT, moved_fields, name_before, owner_of, source_of
from cluster.documents.state.values.annotations import state_type
from cluster.errors import InvalidBundle
from cluster.ids import DocumentId, Principal
from tests.documents.conftest import loaded

ANN = Principal("ann", "acme")
PLACE = DocumentId("stage", "one")
SOURCE = """
from enum import Enum
from cluster import Before, Command, Document, Record, Table, anyone, field, on

{classes}

class Stage(Document, version={version}):
    gate = anyone
    {members}
"""
PAIRS = """pairs: list[Pair] = field.public()

    @on.construct
    def start(self, ctx: Command) -> None:
        self.pairs.append(Pair(1, 2))
"""
HOOK = """
    @on.upgrade(since=1)
    def carry(self, ctx: Command, before: Before) -> None:
        self.new = {expression}
"""


def version(number, classes, members, format=8):
    return loaded(SOURCE.format(version=number, classes=classes.replace("; ", "\n    "), members=members), format=format)


def upgraded(old, new):
    """Return the view of a new document after its upgrade."""
    document = old.new(PLACE)
    assert document.run(Invocation("", b"{}", ANN, 0, bytes(32), 1)).code is Code.OK
    after, outcome = new.upgrade(PLACE, document.dump(), old, Invocation(UPGRADE_CHANNEL, b"{}", ANN, 0, bytes(32), 2))
    assert outcome.code is Code.OK, outcome.error
    return json.loads(after.view(ANN))


@pytest.mark.parametrize(
    ("fields", "format", "expected"),
    [
        ("a: int; c: int = field.public(0, was='b')", 8, {"a": 1, "c": 2}),
        ("a: int = field.public(0, was='b'); b: int = field.public(0, was='a')", 2, {"a": 2, "b": 1}),
        ("a: int = field.public(0, was='b'); b: int = field.public(0, was='a')", 1, {"a": 1, "b": 2}),
        ("b: int = field.public(0, was='a')", 2, {"b": 1}),
    ],
)
def test_a_field_of_a_record_takes_the_value_of_its_old_name(fields, format, expected):
    old = version(1, "class Pair(Record):; a: int; b: int", PAIRS, format)
    new = version(2, f"class Pair(Record):; {fields}", "pairs: list[Pair] = field.public()", format)
    assert upgraded(old, new) == {"pairs": [expected]}


def test_a_new_field_of_a_record_is_reported_as_defaulted():
    old = version(1, "class Pair(Record):; a: int", "pairs: list[Pair] = []")
    new = version(2, "class Pair(Record):; a: int; b: int = 0", "pairs: list[Pair] = []")
    assert fields_reset(old, new, {}) == ("Pair.b",)


def test_a_tuple_cannot_change_its_length_without_a_hook():
    old = version(1, "", "at: tuple[int, int] | None = None")
    new = version(2, "", "at: tuple[int, int, int] | None = None")
    with pytest.raises(InvalidBundle, match="the type changed from"):
        check_successor([old], new)


def test_a_hook_sees_members_of_the_new_enum_inside_a_tuple():
    old = version(1, "class Suit(Enum):; A = 'a'", "old: tuple[Suit, int] = (Suit.A, 1)")
    hook = HOOK.format(expression="before.old[0] is Suit.A")
    new = version(2, "class Suit(Enum):; A = 'a'", "new: bool = field.public(False)\n" + hook)
    assert upgraded(old, new) == {"new": True}


def test_a_hook_sees_a_record_whose_enum_has_lost_a_member():
    card = "\nclass Card(Record):; suit: Suit"
    start = "\n    @on.construct\n    def start(self, ctx: Command) -> None:\n        self.old.append(Card(Suit.B))"
    old = version(1, "class Suit(Enum):; A = 'a'; B = 'b'" + card, "old: list[Card] = []" + start)
    hook = HOOK.format(expression="before.old[0].suit.name")
    new = version(2, "class Suit(Enum):; A = 'a'" + card, "new: str = field.public('')\n" + hook)
    assert upgraded(old, new) == {"new": "B"}


@pytest.mark.parametrize(("format", "count"), [(2, 1), (3, 2)])
def test_a_hook_sees_both_entries_of_merged_enum_keys_from_format_3_on(format, count):
    old = version(1, "class Suit(Enum):; A = 'a'; B = 'b'", "old: dict[Suit, int] = {Suit.A: 1, Suit.B: 2}", format)
    hook = HOOK.format(expression="len(before.old)")
    new = version(2, "class Suit(Enum):; A = 'a'; B = 'a'", "new: int = field.public(0)\n" + hook, format)
    assert upgraded(old, new) == {"new": count}


def test_a_hook_stores_a_copy_of_an_old_table_from_format_3_on():
    start = "\n    @on.construct\n    def start(self, ctx: Command) -> None:\n        self.old.put(Row('a'))"
    old = version(1, "class Row(Record):; name: str", "old: Table[Row] = field.public(key='name')" + start, 3)
    hook = HOOK.format(expression="before.old") + "        self.new['a'].size = 1"
    new = version(2, "class Row(Record):; name: str; size: int = 0", "new: Table[Row] = field.public(key='name')" + hook, 3)
    assert upgraded(old, new) == {"new": {"a": {"name": "a", "size": 1}}}


def test_moved_fields_are_named_with_their_records():
    renames = {owner_of(DOCUMENT, DOCUMENT): {"title": "name"}, owner_of("Offer", "Bid"): {"cents": "price", "note": ""}}
    assert moved_fields(renames) == [("title", "name"), ("Bid.cents", "Offer.price"), ("Bid.note", "")]


@pytest.mark.parametrize(("format", "source"), [(1, "a"), (2, "b")])
def test_a_field_can_be_renamed_to_a_used_name_from_format_2_on(monkeypatch, format, source):
    class Old(Record):
        a: int
        b: int

    class New(Record):
        a: int = FieldOptions(default=0, was="b")

    monkeypatch.setattr(METER, "semantics", format)
    assert source_of(state_type(Old, owner=Old), state_type(New, owner=New), "a") == source


@pytest.mark.parametrize(
    ("fields", "earlier_was", "expected"),
    [
        ({"old"}, None, "old"),
        (set(), None, "old"),
        ({"new"}, None, "new"),
        ({"new", "old"}, None, "old"),
        ({"new", "old"}, "old", "new"),
    ],
)
def test_was_names_the_source_unless_it_refers_to_an_earlier_rename(fields, earlier_was, expected):
    assert name_before("new", "old", fields, earlier_was, newer=True) == expected
