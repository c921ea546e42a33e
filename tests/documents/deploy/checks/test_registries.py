"""Tests for finding the functions that run only while a module loads, and may therefore fill a registry."""

import ast

from cluster.documents.deploy.checks.registries import decorators_in

SOURCE = """
@plain
@made("x")
@called
def handler():
    called(handler)
"""


def test_a_function_counts_only_if_it_is_used_as_nothing_but_a_decorator():
    assert decorators_in([ast.parse(SOURCE)]) == {"plain": 1, "made": 2}
