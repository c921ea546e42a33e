"""Tests that fields known only to the other space are dropped from any record, but only if no data is lost."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, NamedTuple

import pytest

from cluster import Command, Document, Record, anyone, on
from cluster.documents import canonical_json
from cluster.documents.api.newer_values import without_unknown
from cluster.documents.handlers.messages import message_of
from cluster.documents.meter import METER
from cluster.documents.state import state_type


class Card(Record):
    name: str


@dataclass(frozen=True)
class Place:
    x: int


class Pair(NamedTuple):
    left: Place
    right: Place


class Hand(Record):
    cards: list[Card]
    best: Card | None = None


NEW = {"name": "ace", "suit": "none"}
OLD = {"name": "ace"}
SET = {"name": "ace", "suit": "red"}


@pytest.mark.parametrize(
    ("kind", "newer", "older"),
    [
        (Card, NEW, OLD),
        (Card | None, None, None),
        (dict[str, Card], {"suit": NEW}, {"suit": OLD}),
        (Hand, {"cards": [NEW], "best": NEW}, {"cards": [OLD], "best": OLD}),
        (tuple[Place, ...], [{"x": 1, "y": 0}], [{"x": 1}]),
        (Pair, [{"x": 1, "y": 0}, {"x": 2, "y": 0}], [{"x": 1}, {"x": 2}]),
        (int, 7, 7),
    ],
)
def test_new_fields_are_left_out_wherever_a_record_is(kind: Any, newer: Any, older: Any) -> None:
    found = state_type(kind, owner=Card)
    assert without_unknown(found, newer) == older
    assert without_unknown(found, newer, {"Card": {"suit": "none"}, "Place": {"y": 0}}) == older
    assert without_unknown(found, newer, {}) == newer, "without a default there, it may mean something"


def test_a_field_that_is_set_stays_in_a_message_and_not_in_a_link() -> None:
    assert without_unknown(state_type(Card, owner=Card), SET, {"Card": {"suit": "none"}}) == SET
    assert without_unknown(state_type(Card, owner=Card), SET) == OLD


class Parcel(Record):
    weights: list[int] = [1] * 800


class Post(Document):
    gate = anyone

    @on.message
    def take(self, ctx: Command, parcel: Parcel) -> None: ...


def test_the_first_message_of_a_process_costs_no_more_steps_than_later_ones() -> None:
    METER.begin(1_000, 64)
    message = message_of(Post.take)
    assert METER.end() == 0
    assert canonical_json.decode(message.defaults) == {"Parcel": {"weights": [1] * 800}}
