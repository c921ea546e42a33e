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
