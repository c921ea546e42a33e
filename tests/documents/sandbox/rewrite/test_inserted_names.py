"""Tests that instrumentation adds no new name to author code. Analyses of deployed code would take it for the author's own."""

import pytest

from cluster.documents.meter import SEMANTICS
from cluster.documents.sandbox.rewrite.instrument import instrument
from cluster.documents.source import parsed


@pytest.mark.parametrize("semantics", range(1, SEMANTICS + 1))
def test_the_meter_is_used_through_the_names_of_earlier_releases(semantics):
    tree = instrument(parsed(b"def spin(left):\n    while left:\n        pass\n"), semantics=semantics)
    (function,) = [each for each in compile(tree, "spin", "exec").co_consts if hasattr(each, "co_names")]
    assert {name for name in function.co_names if name.isidentifier()} == {"steps_left", "calls_left", "exhausted"}
