"""Tests that a document loaded from its dump executes every command exactly like one that stayed in memory."""

from __future__ import annotations

from typing import Any

import pytest

from cluster.documents.runtime import Code
from tests.documents.state.residency import STAGE, after_first, agreed, code_of, run

HAND = "class Hand(Record):\n    left: list[int]\n    right: list[int]"
TWICE = ["cards = [1]; hand = Hand(cards, cards)", "hand = Hand([], [1]); hand.left = hand.right"]


def hands(made: str, format: int, second: str = "self.hands[0].left.append(2); return str(self.hands[0].right)") -> Any:
    return code_of("hands: list[Hand] = field.public()", f"{made}; self.hands.append(hand)", second, HAND, format)


@pytest.mark.parametrize("made", TWICE)
def test_one_list_in_two_fields_of_a_new_record_is_in_two_places(made: str) -> None:
    """Otherwise a change to one field would change both, but only until the document is reloaded."""
    instance = hands(made, 3).new(STAGE)
    run(instance, "")
    assert "StoredTwice" in run(instance, "first").error


@pytest.mark.parametrize("made", TWICE)
def test_code_of_format_2_gets_a_copy_of_a_list_that_a_new_record_has_twice(made: str) -> None:
    assert agreed(hands(made, 2)).answer == b'"[1]"'


@pytest.mark.parametrize("format", [2, 3])
def test_a_refusal_restores_a_record_that_was_stored_again_with_one_list_twice(format: int) -> None:
    second = (
        "hand = self.hands.pop(); hand.left.append(2); hand.right = hand.left; self.hands.append(hand); raise Refused('no')"
    )
    instance = after_first(hands("hand = Hand([1], [])", format, second))
    before = instance.dump()
    assert run(instance, "second").code is Code.REFUSED
    assert instance.dump() == before


def test_a_list_that_no_code_changes_may_be_in_two_fields_of_a_new_record() -> None:
    assert agreed(hands(TWICE[0], 3, "return str(self.hands[0].right)")).answer == b'"[1]"'


@pytest.mark.parametrize("format", [1, 2, 3])
def test_each_document_has_its_own_rows_of_a_default(format: int) -> None:
    declared = "rows: Table[Row] = field.public([Row('a')], key='key')"
    code = code_of(
        declared, "self.rows['a'].state += '!'", "self.rows['a'].state += '?'; return self.rows['a'].state", "", format
    )
    fresh = code.new(STAGE).dump()
    outcome = agreed(code)
    assert (outcome.answer, bool(outcome.writes)) == (b'"new!?"', True)
    assert code.new(STAGE).dump() == fresh


ROWS = "rows: Table[Row] = field.public(key='key', index=('state',))"
INDEXED = "self.rows.put(Row('a')); self.rows.where(state='new')"
"""Builds the index, which a loaded document lacks."""
AGAIN = "self.rows['a'].state = 'new'; self.rows = [*self.rows, Row('a', 'changed')]"
"""Rows that no code assigns to would be copied."""


@pytest.mark.parametrize("format", [2, 3])
def test_a_row_that_a_list_of_rows_overwrites_is_restored_by_a_refusal(format: int) -> None:
    """The write must be journaled, although the new table belongs to no document yet."""
    instance = after_first(code_of(ROWS, INDEXED, f"{AGAIN}; raise Refused('no')", format=format))
    before = instance.dump()
    assert run(instance, "second").code is Code.REFUSED
    assert instance.dump() == before


@pytest.mark.parametrize("format", [2, 3])
def test_a_row_that_a_list_of_rows_overwrites_counts_with_its_size(format: int) -> None:
    assert agreed(code_of(ROWS, INDEXED, f"{AGAIN}; return self.rows['a'].state", format=format)).answer == b'"changed"'


def test_a_table_that_was_replaced_answers_the_same_whether_it_had_built_its_index_or_not() -> None:
    second = "old = self.rows; self.rows = list(old); self.rows['a'].state = 'done'; return str(old.count(state='done'))"
    assert agreed(code_of(ROWS, INDEXED, second)).answer == b'"1"'


@pytest.mark.parametrize("write", ["self.rows.put(Photo('b', picture=Blob(b'x')))", "self.rows['a'].picture = Blob(b'x')"])
def test_a_new_blob_costs_the_same_whether_an_index_was_built_or_not(write: str) -> None:
    """The index's undo entry refers to the blob, which must not count as removed."""
    photo = "class Photo(Record):\n    key: str\n    picture: Blob | None = None"
    declared = "rows: Table[Photo] = field.public(key='key', index=('picture',))"
    first = "self.rows.put(Photo('a')); self.rows.where(picture=None)"
    assert agreed(code_of(declared, first, f"{write}; return ''", photo)).code is Code.OK


def test_comparing_records_pays_for_their_texts_whether_they_were_used_before_or_not() -> None:
    """Replicas differ in which texts their reads have used."""
    first = "self.cards = [Card(Text()), Card(Text())]; self.cards[0].body.append('x' * 1000)"
    second = "return str(self.cards[0] == self.cards[1])"
    code = code_of("cards: list[Card] = field.public()", first, second, "class Card(Record):\n    body: Text")
    assert agreed(code).answer == b'"False"'


def test_a_set_subtracts_the_size_of_the_value_that_it_stored() -> None:
    tag = "@dataclasses.dataclass(frozen=True)\nclass Tag:\n    name: str\n    note: str = dataclasses.field(compare=False)"
    first, second = "self.tags.add(Tag('a', 'a long note'))", "self.tags.discard(Tag('a', '')); return ''"
    assert agreed(code_of("tags: OrderedSet[Tag] = field.public()", first, second, tag)).code is Code.OK


@pytest.mark.parametrize("row", ["self.rows[1]", "self.rows.pop()"])
def test_the_error_for_a_list_row_is_the_same_whether_or_not_it_has_moved(row: str) -> None:
    declared = "rows: list[Row] = field.public()\n    table: Table[Row] = field.public(key='key')"
    first = "self.rows.append(Row('a')); self.rows.insert(0, Row('b'))"
    second = f"try:;     self.table.remove({row}); except KeyError as error:;     return str(error); return ''"
    assert b"in no table" in agreed(code_of(declared, first, second)).answer
