"""Immutable values are not copied, but they are looked through when they are stored. That is paid for."""

from __future__ import annotations

import pytest

from cluster.documents.runtime import Code
from tests.documents.state.test_loaded_or_not import after_first, agreed, code_of, run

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
def test_a_value_that_has_one_part_many_times_is_paid_for_by_its_whole_size(made: str, format: int) -> None:
    """A few steps made a value whose check held up every replica for hours. Older code keeps its steps."""
    outcome = run(after_first(code_of(FIELD, "pass", f"{made}; return ''", CLASSES, format)), "second")
    assert outcome.code is Code.OK
    assert (outcome.steps > 3000) is (format == 3)


@pytest.mark.parametrize("head", ["@dataclasses.dataclass(frozen=True)\nclass Line:", "class Line(NamedTuple):"])
def test_the_first_command_that_needs_a_class_does_not_pay_for_its_defaults(head: str) -> None:
    """A process checks them once, so replicas would differ in which command that is."""
    classes = f"from typing import NamedTuple\nfrom cluster import Request\n{head}\n    cells: tuple[int, ...] = (0,) * 80"
    second = """return str(Request('POST', body=b'[]').json(list[Line]))"""
    assert agreed(code_of(FIELD, "pass", second, classes, 3)).code is Code.OK
