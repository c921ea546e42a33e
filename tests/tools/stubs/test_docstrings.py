"""Tests that a generated Python client preserves any docstring."""

import ast
from itertools import product

from cluster.tools.stubs.python import python_stub
from tests.documents.conftest import handler_source, loaded

PARTS = ['"', '""', "\\", "a", "\0", "\ud800", "\n"]


def test_every_docstring_is_preserved():
    schema = loaded(handler_source("pass")).schema()
    for parts in product(PARTS, repeat=3):
        text = "a" + "".join(parts)
        tree = ast.parse(python_stub(schema | {"description": text}, "stage").encode())
        assert ast.get_docstring(tree.body[-1]).split() == text.split()
