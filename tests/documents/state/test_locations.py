"""Tests that random programs give the same values on state objects as on plain Python objects.

Where Python would alias one object in two places, the document fails the command and rolls back.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from types import SimpleNamespace
from typing import Any

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from cluster.documents.state import FieldOptions, Record, StateRoot, apply_patch
from cluster.documents.state.errors import StoredTwice
from cluster.documents.state.locations import settle
from cluster.documents.state.patches.patch import same
from tests.documents.state.patch_operations import operations
from tests.seeds import stride

pytestmark = pytest.mark.slow


class Part(Record):
    n: int
    tags: list[str] = FieldOptions(default=())  # type: ignore[assignment]
    kids: list[Part] = FieldOptions(default=())  # type: ignore[assignment]
    twin: Part | None = None


@dataclass
class Plain:
    n: int
    tags: list[str] = field(default_factory=list)
    kids: list[Plain] = field(default_factory=list)
    twin: Plain | None = None


DECLARED: dict[str, tuple[Any, Any]] = {
    "rows": (list[Part], []),
    "more": (list[Part], []),
    "named": (dict[str, Part], {}),
    "best": (Part | None, None),
}


class WishList(Record):
    wishes: int


class Fields:
    """The fields of a document as attributes."""

    def __init__(self, root: StateRoot) -> None:
        self.__dict__["root"] = root

    def __getattr__(self, name: str) -> Any:
        return self.root.get(name)

    def __setattr__(self, name: str, value: Any) -> None:
        self.root.set(name, value)


Step = Callable[[Any, list[Any], int, int], object]
"""What a program does with the fields, the objects that it holds, and two numbers."""


def swap(items: Any, i: int, j: int) -> None:
    items[i % len(items)], items[j % len(items)] = items[j % len(items)], items[i % len(items)]


def give_away(fields: Any, part: Any) -> None:
    fields.more = part.kids
    part.kids = []


def move(fields: Any, i: int) -> None:
    """A task is done: stored at its new place, changed, and removed from the old one."""
    part = fields.rows[i % len(fields.rows)]
    fields.more.append(part)
    part.n += 1
    fields.rows.remove(part)


STEPS: dict[str, Step] = {
    "take a row": lambda s, held, i, j: held.append(s.rows[i % len(s.rows)]),
    "take a named one": lambda s, held, i, j: held.append(s.named["xyz"[i % 3]]),
    "take the best": lambda s, held, i, j: held.append(s.best or held[0]),
    "take a kid": lambda s, held, i, j: held.append(held[i % len(held)].kids[j % len(held[i % len(held)].kids)]),
    "take a twin": lambda s, held, i, j: held.append(held[i % len(held)].twin or held[0]),
    "append": lambda s, held, i, j: s.rows.append(held[i % len(held)]),
    "insert": lambda s, held, i, j: s.more.insert(j, held[i % len(held)]),
    "name": lambda s, held, i, j: s.named.__setitem__("xyz"[j % 3], held[i % len(held)]),
    "best": lambda s, held, i, j: setattr(s, "best", held[i % len(held)]),
    "no best": lambda s, held, i, j: setattr(s, "best", None),
    "adopt": lambda s, held, i, j: held[i % len(held)].kids.append(held[j % len(held)]),
    "pair": lambda s, held, i, j: setattr(held[i % len(held)], "twin", held[j % len(held)]),
    "part": lambda s, held, i, j: setattr(held[i % len(held)], "twin", None),
    "pop": lambda s, held, i, j: held.append(s.rows.pop(i % len(s.rows))),
    "pop a named one": lambda s, held, i, j: held.append(s.named.pop("xyz"[i % 3])),
    "remove": lambda s, held, i, j: s.more.remove(held[i % len(held)]),
    "delete": lambda s, held, i, j: s.more.__delitem__(slice(i, j)),
    "clear": lambda s, held, i, j: held[i % len(held)].kids.clear(),
    "write": lambda s, held, i, j: setattr(held[i % len(held)], "n", j),
    "tag": lambda s, held, i, j: held[i % len(held)].tags.append(str(j)),
    "swap": lambda s, held, i, j: swap(s.rows, i, j),
    "swap fields": lambda s, held, i, j: (lambda a, b: (setattr(s, "rows", a), setattr(s, "more", b)))(s.more, s.rows),
    "filter": lambda s, held, i, j: setattr(s, "rows", [part for part in s.rows if part.n != j]),
    "divide": lambda s, held, i, j: (lambda a: (setattr(s, "more", a[i:]), setattr(s, "rows", a[:i])))(s.rows),
    "replace all": lambda s, held, i, j: s.rows.__setitem__(slice(None), s.rows[::-1] + s.more[:j]),
    "double": lambda s, held, i, j: setattr(s, "more", [s.rows[i % len(s.rows)]] * j),
    "reverse": lambda s, held, i, j: s.rows.reverse(),
    "sort": lambda s, held, i, j: s.more.sort(key=lambda part: part.n),
    "give kids away": lambda s, held, i, j: give_away(s, held[i % len(held)]),
    "move": lambda s, held, i, j: move(s, i),
}


def shown(value: Any) -> Any:
    """A plain value as the state shows it."""
    if isinstance(value, Plain):
        return {name: shown(each) for name, each in vars(value).items()}
    if isinstance(value, dict):
        return {name: shown(each) for name, each in value.items()}
    return [shown(each) for each in value] if isinstance(value, list) else value


def mutable_in(value: Any) -> list[Any]:
    """Every mutable object in a value, as often as it is there."""
    parts = vars(value).values() if isinstance(value, Plain) else value.values() if isinstance(value, dict) else value
    if not isinstance(value, Plain | dict | list):
        return []
    return [value, *(each for part in parts for each in mutable_in(part))]


def contains(value: Any, wanted: Any) -> bool:
    return any(each is wanted for each in mutable_in(value))


def attempt(step: Step, *arguments: Any) -> type[Exception] | None:
    try:
        step(*arguments)
    except (LookupError, ValueError, ZeroDivisionError) as error:
        return type(error)
    return None


calls = st.lists(st.tuples(st.sampled_from(list(STEPS)), st.integers(0, 5), st.integers(0, 5)), max_size=14)


GIVEN_UP = [
    ("append", 1, 0),
    ("append", 1, 0),
    ("pop a named one", 0, 0),
    ("give kids away", 0, 0),
    ("insert", 0, 0),
    ("give kids away", 2, 0),
    ("adopt", 0, 4),
]
"""A list comes from a free record into the document, gets that record, and is taken out again. It was above itself then."""


@example(commands=[GIVEN_UP])
@settings(max_examples=300 // stride(2), deadline=None)
@given(commands=st.lists(calls, min_size=1, max_size=4))
def test_state_objects_behave_like_python_objects(make_desk: Any, commands: list[Any]) -> None:
    desk = make_desk(DECLARED)
    plain = SimpleNamespace(rows=[Plain(n) for n in range(3)], more=[], named={"x": Plain(5)}, best=None)
    desk.run(lambda root: (root.set("rows", [Part(n) for n in range(3)]), root.set("named", {"x": Part(5)})))
    for command in commands:
        before, view, size = desk.root.dump(), desk.view(), desk.root.size_bytes()
        held, free = [Part(n) for n in range(4)], [Plain(n) for n in range(4)]
        desk.begin()
        for name, i, j in command:
            if name in ("adopt", "pair") and contains(free[j % len(free)], free[i % len(free)]):
                with pytest.raises(ValueError, match="cannot contain itself"):
                    STEPS[name](Fields(desk.root), held, i, j)
                continue
            found = attempt(STEPS[name], Fields(desk.root), held, i, j)
            assert found is attempt(STEPS[name], plain, free, i, j), name
            assert same(desk.view(), shown(vars(plain))), name
        objects = mutable_in(vars(plain))
        if len({id(each) for each in objects}) < len(objects):
            with pytest.raises(StoredTwice):
                settle(desk.journal)
            desk.journal.rollback()
            assert (desk.root.dump(), desk.root.size_bytes()) == (before, size)
            return
        settle(desk.journal)
        changes = desk.journal.commit()
        assert same(apply_patch(view, operations(desk.root, [changes], desk.specs)), desk.view())
        assert desk.reloaded().root.size_bytes() == desk.root.size_bytes()


def test_the_error_has_the_name_of_the_authors_class(make_desk: Any) -> None:
    desk = make_desk({"mine": (WishList | None, None), "yours": (WishList | None, None)})
    desk.begin()
    wishes = WishList(3)
    desk.root.set("mine", wishes)
    desk.root.set("yours", wishes)
    with pytest.raises(StoredTwice, match="WishList at mine and at yours"):
        settle(desk.journal)
