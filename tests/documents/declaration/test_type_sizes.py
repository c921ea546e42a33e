"""Tests for counting the parts to which aliases and named tuples expand."""

import ast

import pytest

from cluster.documents.declaration.type_sizes import EXPANDED_TYPES_MAX, find_oversized_types

LEVELS = EXPANDED_TYPES_MAX.bit_length() - 1
DOUBLING = "T0 = int\n" + "".join(f"T{level + 1} = T{level} | T{level}\n" for level in range(LEVELS))
LARGEST = f"T{LEVELS}"


@pytest.mark.parametrize(
    ("source", "line"),
    [
        (f"a: {LARGEST}", None),
        (f"a: {LARGEST}\nb: T0", 2),
        (f"from kinds import {LARGEST} as Large\na: Large\nb: T0", 3),
        (f"from kinds import {LARGEST} as {LARGEST}\na: {LARGEST}\nb: T0", 3),
        (f"class Pair(NamedTuple):\n    a: {LARGEST}\n    b: T0", None),
        (f"class Pair(NamedTuple):\n    a: {LARGEST}\n    b: T0\npair: Pair", 4),
    ],
)
def test_the_use_that_exceeds_the_limit_is_found(source, line):
    found = find_oversized_types({"kinds.py": ast.parse(DOUBLING), "main.py": ast.parse(source)})
    assert found == (line and ("main.py", line))


@pytest.mark.parametrize("literal", ["Literal", "typing.Literal"])
def test_the_text_of_a_literal_does_not_expand(literal):
    zones = [f"Area/Some City{at}" for at in range(600)]
    source = f"Zone = {literal}{[*zones, LARGEST]}\n" + "zone: Zone\n" * 1_000
    assert find_oversized_types({"kinds.py": ast.parse(DOUBLING), "main.py": ast.parse(source)}) is None


@pytest.mark.parametrize("values", [list(range(1_000)), "[T10]"], ids=["many values", "an alias"])
def test_a_large_literal_counts_where_it_is_multiplied(values):
    source = f"Many = Literal{values}\nRow = tuple[{'Many, ' * 200}]\nGrid = tuple[{'Row, ' * 200}]\ngrid: Grid"
    assert find_oversized_types({"kinds.py": ast.parse(DOUBLING), "main.py": ast.parse(source)}) == ("main.py", 4)
