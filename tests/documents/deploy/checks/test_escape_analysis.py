"""Tests for the analysis that finds mutations of objects not yet stored.

Random programs check that no such object is in the state.
"""

from __future__ import annotations

import ast
import sys
from collections.abc import Callable
from contextlib import suppress
from random import Random
from types import SimpleNamespace
from typing import Any

import pytest

from cluster.documents.deploy.checks.escape_analysis import changes_before_storing, known_of

HEAD = """class Part(Record):
    n: int = 0
    kids: list[Part] = field.public()
    twin: Part | None = None
    def keep(self, s):
        s.rows.append(self)
    @property
    def same(self):
        return self

class Stage(Document):
    @on.message
    def go(s, ctx, p: Part, q: Part) -> None:
"""


def found(lines: list[str]) -> tuple[ast.FunctionDef, set[int]]:
    """The handler with these lines, and those of them that have changes before storing."""
    tree = ast.parse(HEAD + "".join(f"        {line}\n" for line in lines))
    known = known_of(list(ast.walk(tree)))
    (handler,) = [node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef) and node.name == "go"]
    new = changes_before_storing(handler, known)
    return handler, {node.lineno for node in ast.walk(handler) if id(node) in new and isinstance(node, ast.Attribute)}


@pytest.mark.parametrize(
    "text",
    [
        "p.n = 1; s.rows.append(p)",
        "p.kids = [Part(k.n) for k in p.kids]; s.rows.append(p)",
        "p.kids.append(Part()); s.rows.append(p)",
        "p.kids[0].n += 1; s.rows.append(p)",
        "if p.kids: p.kids.pop(); s.rows.append(p)",
        "x = Part(); x.n = 1; s.rows.append(x)",
        "x = copy(s.rows[0]); x.n += 1; s.rows.append(x)",
        "x = Part(); f = lambda: 0; x.n = 1; s.rows.append(x)",
        "for k in p.kids: k.n = 0",
        "for i in range(3): x = Part(i); x.n = 1; s.rows.append(x)",
    ],
)
def test_changes_of_new_records_are_found(text: str) -> None:
    assert found([text])[1] == {HEAD.count("\n") + 1}


@pytest.mark.parametrize(
    "text",
    [
        "s.rows.append(p); p.n = 1",
        "s.rows.append(p); p.n = 1; s.rows.append(p)",
        "s.rows.append(p); p.twin.n = 1",
        "x = s.best = Part(); x.n = 1",
        "x = s.find(); x.n = 1",
    ],
)
def test_changes_of_records_that_may_be_stored_are_not_found(text: str) -> None:
    assert found([text])[1] == set()


STEPS = [
    "s.rows.append({a})",
    "s.rows.append({a}.twin)",
    "s.rows.extend({a}.kids)",
    "s.best = {a}",
    "{a}.keep(s)",
    "s.rows.append({a}.same)",
    "{a}.n = 1",
    "{a}.n += 1",
    "{a}.kids = []",
    "{a}.kids = s.rows",
    "{a}.kids += [Part()]",
    "{a}.kids += s.rows",
    "{a}.kids.append(Part())",
    "{a}.kids.append({b})",
    "{a}.kids[0] = Part()",
    "{a}.kids[0].n = 5",
    "{a}.twin = {b}",
    "{a}.twin = Part()",
    "{a}.twin.n = 2",
    "{a}.twin.kids.clear()",
    "x = {a}",
    "x = Part()",
    "x = Part(1, {a}.kids, {b})",
    "y = copy({a})",
    "y = s.rows[0]",
    "later = lambda: s.rows.append({a})",
    "later = lambda: {a}.kids.append(Part())",
    "later()",
]
BLOCKS = [
    "for i in range(2):",
    "for k in {a}.kids:",
    "for x in s.rows[:2]:",
    "if {a}.n:",
    "if not {a}.kids:",
    "while s.turns():",
]


def program(draw: Random, depth: int = 2) -> list[str]:
    """The lines of a random program."""
    lines = []
    for _ in range(draw.randint(1, 5)):
        block = depth and draw.random() < 0.25
        lines.append(draw.choice(BLOCKS if block else STEPS).format(a=draw.choice("ppqxyk"), b=draw.choice("pqxyk")))
        lines += [f"    {line}" for line in program(draw, depth - 1)] if block else []
    return lines


def part_class(check: Callable[[Any], None]) -> Any:
    """A class like Part, which tells of each object that is about to change."""

    class Kids(list[Any]):
        def append(self, value: Any) -> None:
            check(self)
            super().append(value)

        def extend(self, values: Any) -> None:
            check(self)
            super().extend(values)

        def clear(self) -> None:
            check(self)
            super().clear()

        def __setitem__(self, at: Any, value: Any) -> None:
            check(self)
            super().__setitem__(at, value)

        def __iadd__(self, values: Any) -> Any:
            check(self)
            super().extend(values)
            return self

    class Part:
        def __init__(self, n: int = 0, kids: Any = None, twin: Any = None) -> None:
            check(None)
            self.__dict__.update(n=n, kids=Kids() if kids is None else kids, twin=twin)

        def __setattr__(self, name: str, value: Any) -> None:
            check(self)
            self.__dict__[name] = Kids(value) if type(value) is list else value

        def __copy__(self) -> Part:
            return Part(self.n, Kids(map(Part.__copy__, self.kids)), self.twin and self.twin.__copy__())

        def keep(self, s: Any) -> None:
            s.rows.append(self)

        @property
        def same(self) -> Part:
            return self

    return Part


def reachable(value: Any, seen: dict[int, Any]) -> dict[int, Any]:
    """Every mutable object in a value."""
    if id(value) not in seen and (isinstance(value, list) or hasattr(value, "kids")):
        seen[id(value)] = value
        for part in value if isinstance(value, list) else vars(value).values():
            reachable(part, seen)
    return seen


@pytest.mark.slow
def test_objects_found_by_the_analysis_are_never_in_the_state_when_mutated() -> None:
    ran = sum(changes_of(program(Random(seed))) for seed in range(600))
    assert ran > 60, "many programs change new records"


def changes_of(lines: list[str]) -> int:
    """Run a program. Returns how many of its lines changed something before storing."""
    handler, new = found(lines)
    state = SimpleNamespace(rows=[], best=None)
    changed = []
    steps = iter(range(500))

    def check(changing: Any) -> None:
        if next(steps, None) is None or (isinstance(changing, list) and len(changing) > 50):
            raise RecursionError("the program may not end")
        by = sys._getframe(2)
        if by.f_code.co_filename == "<program>" and by.f_lineno in new:
            changed.append(by.f_lineno)
            assert id(changing) not in reachable([state.rows, state.best], {}), lines

    part = part_class(check)
    scope: dict[str, Any] = {"Part": part, "copy": lambda one: one.__copy__()}
    handler.decorator_list = []
    exec(compile(ast.Module([handler], []), "<program>", "exec", dont_inherit=True), scope)
    turns = iter([True, True])
    state.turns = lambda: next(turns, False)
    state.rows = part().kids
    state.rows.extend([part(), part()])
    with suppress(LookupError, AttributeError, NameError, TypeError, RecursionError):  # the program is wrong
        scope["go"](state, None, *[part(1, type(state.rows)([part(), part()]), part()) for _ in range(2)])
    return len(set(changed))
