"""Tests that storing a subclass in a field of a record class is rejected with the offending line."""

from __future__ import annotations

import textwrap

import pytest

from cluster.documents.execution.program import DocumentProgram
from cluster.errors import InvalidBundle
from tests.documents.conftest import loaded

CANVAS = """from cluster import Command, Document, Record, Table, anyone, field, on
class Shape(Record):
    x: int
class Circle(Shape):
    radius: int = 1
class Canvas(Document):
    gate = anyone
    shapes: list[Shape] = field.public()
    circles: list[Circle] = field.public()
    named: dict[str, Shape] = field.public()
    table: Table[Shape] = field.public(key="x")
    best: Shape | None = field.public(None)
    @on.message
    def act(self, ctx: Command) -> None:
"""


def load(line: str) -> DocumentProgram:
    return loaded(CANVAS + textwrap.indent(line, " " * 8), name="canvas")


@pytest.mark.parametrize(
    "line",
    [
        "self.shapes.append(Circle(1))",
        "self.shapes.insert(0, Circle(1))",
        "self.shapes = [Shape(0), Circle(1)]",
        "self.shapes[0] = Circle(1)",
        "self.named['a'] = Circle(1)",
        "self.table.put(Circle(1))",
        "self.best = Circle(1)",
    ],
)
def test_a_subclass_in_a_field_is_refused(line: str) -> None:
    place = CANVAS.count("\n") + 1
    with pytest.raises(InvalidBundle, match=rf"canvas.py:{place}: subclass: \w+ .* Shape .* subclass Circle"):
        load(line)
    load(line.replace("Circle", "Shape"))


def test_a_field_of_the_subclass_takes_it() -> None:
    program = load("self.circles.append(Circle(1))\nself.shapes.append(Shape(self.circles[0].x))")
    assert "act" in program.declaration.channels
