"""Tests that a state that goes back or skips a version follows the renames of every version in between."""

import pytest

from cluster.documents.declaration.renames import renames_along
from cluster.documents.state.conversion import DOCUMENT, owner_of
from tests.documents.conftest import loaded

SOURCE = """
from moot import Document, Record, anyone, field
class Note(Record):
    {note}
class Card(Record):
    {card}
class Board(Document):
    gate = anyone
    {board}
"""


def fields(names, kind, default):
    """Declare fields from a specification such as `a c=b`, in which `c` was `b`."""
    pairs = [each.partition("=")[::2] for each in names.split()]
    return "; ".join(f"{name}: {kind} = field.public({default}was={was or None!r})" for name, was in pairs)


def flat(names):
    return loaded(SOURCE.format(note="pass", card="pass", board=fields(names, "int", "0, "))).declaration


@pytest.mark.parametrize(
    ("back", "forward", "renames"),
    [
        (["a"], ["a"], None),
        (["b=a", "a"], ["a"], {"a": "b"}),
        (["a"], ["a", "b=a"], None),
        (["a"], ["a", "b=a", "b"], {"b": "a"}),
        (["a"], ["a", "b=a", "c=b"], {"c": "a"}),
        (["a"], ["a", "b=a", "b a"], {"b": "a", "a": ""}),
        (["a"], ["a", "b=a", "b c=a"], {"b": "a", "c": ""}),
        (["a x"], ["a x", "x", "x b=a"], None),
        (["a b"], ["a b", "x", "x b=a"], None),
        (["a b"], ["a b", "x", "x b=a a=b"], None),
        (["a b"], ["a b", "x", "x b=a c=b"], None),
        (["a b"], ["a b", "b", "b=a"], {"b": "b"}),
        (["b=a"], ["b=a", "x", "x b=a"], None),
        (["a"], ["a", "x", "b=a c=a"], {"c": ""}),
        (["a=b b=a"], ["a=b b=a", "x", "x a=b"], {"a": "b"}),
        (["a b"], ["a b", "a=b b=a", "x", "x c=b"], {"c": "a"}),
        (["a"], ["a", "b", "b=a", "b a"], {"b": "a", "a": ""}),
        (["a"], ["a", "x", "b=a", "c=b", "c=b x"], {"c": "a"}),
        (["a", "b=a"], ["b=a"], {"b": ""}),
        (["a"], ["a", "a x", "a y=x"], None),
    ],
)
def test_each_field_has_at_most_one_heir_along_a_route(back, forward, renames):
    versions = {names: flat(names) for names in {*back, *forward}}
    found = renames_along([versions[each] for each in back], [versions[each] for each in forward])
    assert found == ({} if renames is None else {DOCUMENT: renames})


def nested(cards, notes, text):
    card = fields(notes, "dict[str, Note]", "") + "; parts: 'list[Card]' = field.public()"
    return loaded(SOURCE.format(note=fields(text, "str", "'', "), card=card, board=fields(cards, "list[Card]", ""))).declaration


def test_renames_are_followed_into_containers_and_recursive_records():
    first = nested("cards", "notes", "text")
    second = nested("items=cards", "remarks=notes", "body=text")
    assert renames_along([second, first], [first]) == {
        DOCUMENT: {"cards": "items"},
        owner_of("Card", "Card"): {"notes": "remarks"},
        owner_of("Note", "Note"): {"text": "body"},
    }


def test_a_record_that_a_version_in_between_lacks_keeps_its_declared_renames():
    first = nested("cards", "notes", "text")
    last = nested("items=cards", "remarks=notes", "body=text")
    assert renames_along([first], [first, flat("cards"), last]) == {}


def test_a_stale_rename_does_not_hide_the_record_of_a_field_that_kept_its_name():
    boards = ("items: list[Note] = field.public(); cards: int = 0", "items: list[Note] = field.public(was='cards')")
    later = loaded(SOURCE.format(note=fields("body=text", "str", "'', "), card="pass", board=boards[0])).declaration
    earlier = loaded(SOURCE.format(note=fields("text", "str", "'', "), card="pass", board=boards[1])).declaration
    assert renames_along([later, earlier], [earlier])[owner_of("Note", "Note")] == {"text": "body"}


def test_a_field_that_becomes_a_record_has_no_renames_inside():
    record = loaded(SOURCE.format(note="pass", card=fields("n", "int", "0, "), board="a: Card | None = None")).declaration
    assert renames_along([record, flat("a")], [flat("a")]) == {}
