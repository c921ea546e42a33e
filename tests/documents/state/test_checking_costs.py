"""Tests that storing an immutable value is charged for its validation, although the value is not copied."""

from __future__ import annotations

import pytest

from cluster.documents.meter import METER
from cluster.documents.runtime import Code
from cluster.documents.state import Text, state_type
from tests.documents.state.residency import after_first, agreed, code_of, run

FIELD = "count: int = field.public(0)"
CLASSES = """
@dataclasses.dataclass(frozen=True)
class Tree:
    left: "Tree | None" = None
    right: "Tree | None" = None

class Box(Record):
    tree: Tree | None = None
    cube: tuple[tuple[tuple[int, ...], ...], ...] = ()
"""
MADE = ["tree = Tree(); for _ in range(11): tree = Tree(tree, tree); Box(tree)", "Box(cube=(((1,) * 30,) * 30,) * 30)"]


@pytest.mark.parametrize("made", MADE)
@pytest.mark.parametrize("format", [2, 3])
def test_a_value_with_repeated_parts_is_charged_for_its_expanded_size(made: str, format: int) -> None:
    """A few steps can build a value that takes hours to validate. Older code keeps its step counts."""
    outcome = run(after_first(code_of(FIELD, "pass", f"{made}; return ''", CLASSES, format)), "second")
    assert outcome.code is Code.OK
    assert (outcome.steps > 3000) is (format == 3)


@pytest.mark.parametrize("head", ["@dataclasses.dataclass(frozen=True)\nclass Line:", "class Line(NamedTuple):"])
def test_the_first_command_that_needs_a_class_does_not_pay_for_its_defaults(head: str) -> None:
    """A process checks them once, so replicas would differ in which command that is."""
    classes = f"from typing import NamedTuple\nfrom cluster import Request\n{head}\n    cells: tuple[int, ...] = (0,) * 80"
    second = """return str(Request('POST', body=b'[]').json(list[Line]))"""
    assert agreed(code_of(FIELD, "pass", second, classes, 3)).code is Code.OK


LONG = """title: str = field.public('')
    data: bytes = field.public(b'')
    body: Text = field.public()
    owner: Principal | None = field.public(None)
    rows: Table[Row] = field.public(key='key')"""
IMPORTS = "from contextlib import suppress\nfrom cluster import Principal"
CHECKED = {
    "a record": ("long = 'é' * 100_000", "Row(long)"),
    "a text that is there": ("self.title = long = 'e' * 100_000", "self.title = long"),
    "bytes that are there": ("self.data = long = b'e' * 100_000", "self.data = long"),
    "a row that is there": ("self.rows.put(Row('a', 'e' * 100_000)); row = Row('a', 'e' * 100_000)", "self.rows.put(row)"),
    "a key": ("long = 'e' * 100_000; found = {'e' * 100_000: 1}", "found[long]"),
    "a principal": ("who = Principal('é' * 100_000, 'acme')", "with suppress(ValueError): self.owner = who"),
    "a splice that fails": ("long = 'é' * 100_000", "with suppress(Exception): self.body.splice(5, 0, long)"),
}


@pytest.mark.parametrize("name", CHECKED)
@pytest.mark.parametrize("format", [2, 3])
def test_a_long_string_is_charged_whenever_it_is_validated(name: str, format: int) -> None:
    made, checked = CHECKED[name]
    codes = (code_of(LONG, "pass", f"{made}; {again}; return ''", IMPORTS, format) for again in ("pass", checked))
    without, once = (agreed(code) for code in codes)
    assert once.code is Code.OK, once.error
    assert (once.steps - without.steps > 150) is (format == 3)


@pytest.mark.parametrize("kind", ["str", "bytes", "Text"])
def test_loading_a_long_text_costs_nothing(kind: str) -> None:
    """Replicas differ in when they load."""
    loaded = state_type({"str": str, "bytes": bytes, "Text": Text}[kind], owner=Text)
    plain = loaded.to_plain(loaded.admit(bytes(100_000) if kind == "bytes" else "é" * 100_000))
    METER.begin(10, 10)
    try:
        loaded.from_plain(plain)
    finally:
        assert METER.end() == 0
