"""Tests for schema compatibility: state that is declared compatible always loads, and only known type widenings are allowed."""

from __future__ import annotations

import enum
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from typing import Any, Literal, NamedTuple
from uuid import UUID

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.documents.declaration.compatibility import plan_migration, unreadable
from cluster.documents.deploy.version_check import check_successor
from cluster.documents.execution.program import DocumentProgram
from cluster.documents.state import OrderedSet, Record, StateType, state_type
from cluster.errors import InvalidBundle
from cluster.ids import Principal
from tests.documents.conftest import loaded


class Few(enum.Enum):
    A = "a"


class More(enum.Enum):
    A = "a"
    B = "b"


class Other(enum.Enum):
    A = 1


class Pair(Record):
    one: int
    two: str | None


class Wider(Record):
    one: int | None
    two: str | None
    three: float = 1.0


class Narrower(Record):
    one: int


class Stranger(Record):
    one: int
    four: str


@dataclass(frozen=True)
class Rules:
    one: int
    two: str | None = None


@dataclass(frozen=True)
class Game:
    rules: Rules
    few: Few = Few.A


@dataclass(frozen=True)
class Longer:
    one: int
    two: str | None = None
    three: Few = Few.A


class Point(NamedTuple):
    one: int
    two: int = 0


class Space(NamedTuple):
    one: Decimal
    two: int = 0
    three: int = 0


SIMPLE: dict[Any, st.SearchStrategy[Any]] = {
    int: st.integers(-(2**63), 2**63 - 1),
    float: st.floats(allow_nan=False, allow_infinity=False),
    bool: st.booleans(),
    str: st.text(st.characters(exclude_categories=["Cs"])),
    bytes: st.binary(),
    Decimal: st.decimals(-1000, 1000, places=2),
    datetime: st.datetimes(datetime(1970, 1, 2), datetime(2100, 1, 1)).map(lambda at: at.replace(microsecond=0, tzinfo=UTC)),
    timedelta: st.integers(-(10**9), 10**9).map(lambda ms: timedelta(milliseconds=ms)),
    UUID: st.uuids(),
    Principal: st.just(Principal("alice", "acme")),
    Literal["x"]: st.just("x"),
    Literal["x", "y"]: st.sampled_from(["x", "y"]),
    Few: st.sampled_from(list(Few)),
    More: st.sampled_from(list(More)),
    Other: st.sampled_from(list(Other)),
    Pair: st.builds(Pair, st.integers(-5, 5), st.none() | st.text("ab")),
    Wider: st.builds(Wider, st.none() | st.integers(-5, 5), st.none(), st.floats(0, 1)),
    Narrower: st.builds(Narrower, st.integers(-5, 5)),
    Stranger: st.builds(Stranger, st.integers(-5, 5), st.text("ab")),
    Rules: st.integers(-5, 5).map(Rules),
    Game: st.integers(-5, 5).map(lambda n: Game(Rules(n, "ab"))),
    Longer: st.integers(-5, 5).map(Longer),
    Point: st.integers(-5, 5).map(lambda n: Point(n, n)),
    Space: st.integers(-5, 5).map(lambda n: Space(Decimal(n))),
    tuple[int, Rules]: st.integers(-5, 5).map(lambda n: (n, Rules(n))),
    tuple[Few, ...]: st.lists(st.just(Few.A), max_size=2).map(tuple),
    OrderedSet[Few]: st.lists(st.just(Few.A), max_size=2).map(OrderedSet),
}


LISTS: Any = list
DICTS: Any = dict


@st.composite
def kinds(draw: st.DrawFn, depth: int = 2) -> tuple[Any, st.SearchStrategy[Any]]:
    """A type and its values."""
    plain = st.sampled_from(list(SIMPLE.items()))
    if depth == 0 or draw(st.booleans()):
        chosen: tuple[Any, st.SearchStrategy[Any]] = draw(plain)
        return chosen
    inner, values = draw(kinds(depth=depth - 1))
    if of(inner).is_key and draw(st.booleans()):
        return DICTS[inner, int], st.dictionaries(values, st.integers(-5, 5), max_size=3)
    kind = draw(st.sampled_from(["list", "dict", "optional", "set"]))
    if kind == "list":
        return LISTS[inner], st.lists(values, max_size=3)
    if kind == "dict":
        return DICTS[str, inner], st.dictionaries(st.text("ab", max_size=2), values, max_size=3)
    if kind == "optional":
        return inner | None, st.none() | values
    return OrderedSet[str], st.lists(st.text("ab", max_size=2), max_size=3).map(OrderedSet)


def of(annotation: Any) -> StateType:
    return state_type(annotation, owner=Pair)


@given(kinds(), kinds(), st.data())
def test_state_declared_compatible_can_be_loaded(
    old: tuple[Any, st.SearchStrategy[Any]], new: tuple[Any, st.SearchStrategy[Any]], data: st.DataObject
) -> None:
    before, after = of(old[0]), of(new[0])
    value = before.admit(data.draw(old[1]))
    assert unreadable(before, before) == ""
    if not unreadable(before, after):
        after.admit(after.from_plain(before.to_plain(value)))
    if not unreadable(before, after, wire=True):
        after.from_json(before.to_json(value))


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (int, int | None),
        (list[int], list[int | None]),
        (Few, More),
        (Literal["x"], Literal["x", "y"]),
        (dict[str, Pair], dict[str, Wider]),
        (Pair, Narrower),
    ],
)
def test_type_widenings_are_one_way(old: Any, new: Any) -> None:
    assert unreadable(of(old), of(new)) == ""
    assert unreadable(of(new), of(old)) != "" or old is Pair


@pytest.mark.parametrize(
    ("old", "new"), [(Few, Other), (Pair, Stranger), (int, float), (int, str), (list[int], OrderedSet[int]), (int | None, int)]
)
def test_incompatible_type_changes_need_a_hook(old: Any, new: Any) -> None:
    assert unreadable(of(old), of(new)) != ""


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (int, Decimal),
        (list[int], list[Decimal | None]),
        (UUID, str),
        (dict[Principal, int], dict[str, Decimal]),
        (OrderedSet[Few], list[More]),
        (Literal["a"], More),
        (More, str),
        (Rules, Longer),
        (tuple[int, Rules], tuple[Decimal, Longer]),
        (Point, Space),
    ],
)
def test_new_types_accept_messages_for_compatible_old_types(old: Any, new: Any) -> None:
    assert unreadable(of(old), of(new), wire=True) == ""
    assert unreadable(of(new), of(old), wire=True) != ""


def _notes(fields: str, version: int) -> DocumentProgram:
    lines = ["from cluster import Document, anyone, field", f"class Note(Document, version={version}):", "    gate = anyone"]
    lines += [f"    {one}".replace("was(", "field.public(0, was=") for one in fields.split("; ")]
    return loaded("\n".join(lines))


@pytest.mark.parametrize(
    ("old", "new", "sources"),
    [
        ("a: int = 1; b: int = 2", "a: int = was('b'); b: int = was('a')", {"a": "b", "b": "a"}),
        ("a: int = 1; b: int = 2", "b: int = was('a')", {"b": "a"}),
        ("b: int = was('a')", "b: int = was('a'); a: int = 1", {"b": "b"}),
        ("b: int = was('a'); a: int = 1", "b: int = was('a'); a: int = 1", {"b": "b", "a": "a"}),
    ],
)
def test_a_renamed_field_takes_the_old_value_unless_already_renamed(old: str, new: str, sources: dict[str, str]) -> None:
    found = plan_migration(_notes(old, 1).declaration, _notes(new, 2).declaration)
    assert {name: source for name, source in found.sources.items() if name.isidentifier()} == sources
    assert found.changes == ()


def test_a_misspelt_old_name_is_refused_when_its_value_would_be_lost() -> None:
    old, new = _notes("name: str = 'a'", 1), _notes("title: str = field.public('', was='nmae')", 2)
    with pytest.raises(InvalidBundle, match=r"title is renamed from nmae.* name would be lost"):
        check_successor([old], new, clients=old)


def test_a_record_of_a_message_may_not_lose_a_field() -> None:
    """What a client still sends would be refused, though what is stored could be read."""
    assert unreadable(of(Pair), of(Narrower)) == ""
    assert "no longer has two" in unreadable(of(Pair), of(Narrower), wire=True)


def test_every_incompatibility_of_a_message_record_is_reported() -> None:
    assert unreadable(of(Wider), of(Narrower), wire=True) == (
        "Narrower.one: the type changed from int | None to int; Narrower no longer has two, three"
    )


def test_records_and_frozen_classes_with_the_same_members_encode_alike() -> None:
    assert unreadable(of(Narrower), of(Rules), wire=True) == ""
    assert unreadable(of(Rules), of(Pair), wire=True) == "Pair.two no longer has a default"
