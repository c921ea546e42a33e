"""Tests that the rewrite for Python 3.14 evaluates each annotation once, where Python 3.11 does."""

import ast

from cluster.documents.portable.eager_annotations import evaluate_early

SOURCE = """
class Box:
    items: note("first") = note("value")
    if True:
        size: note("second")
    note("end")
"""


def test_an_annotation_becomes_an_ordinary_assignment_after_its_statement():
    tree = ast.parse(SOURCE)
    evaluate_early(tree)
    assert ast.unparse(ast.fix_missing_locations(tree)).splitlines() == [
        "class Box:",
        "    __annotations__ = {}",
        "    (items): None = note('value')",
        "    __annotations__['items'] = note('first')",
        "    if True:",
        "        (size): None",
        "        __annotations__['size'] = note('second')",
        "    note('end')",
    ]
