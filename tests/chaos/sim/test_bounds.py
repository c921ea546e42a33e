"""Tests that the simulator's reduced limits take effect in the product's modules."""

from __future__ import annotations

import re
from collections import defaultdict
from pathlib import Path

import pytest

import cluster
from chaos.sim.bounds import ALWAYS, BOUNDS, Bound, bounded


@pytest.mark.parametrize("bound", [*ALWAYS, *BOUNDS], ids=str)
def test_a_bound_is_a_larger_constant_that_its_modules_use(bound: Bound) -> None:
    """Otherwise to set it would change nothing."""
    for module in bound.modules:
        assert getattr(module, bound.name) > bound.value
        assert len(re.findall(rf"\b{bound.name}\b", Path(str(module.__file__)).read_text())) > 1


@pytest.mark.slow
def test_a_bound_names_all_modules_that_import_it() -> None:
    """Otherwise two modules would disagree about it, as they never do in a real node."""
    root, importers = Path(cluster.__file__).parent, defaultdict(set)
    for path in root.rglob("*.py"):
        for place, names in re.findall(r"from cluster\.(\S+) import (\([^)]*|.*)", path.read_text()):
            for name in re.findall(r"\w+", names):
                importers[place, name].add(".".join(path.relative_to(root).with_suffix("").parts))
    for bound in (*ALWAYS, *BOUNDS):
        assert importers[bound.place, bound.name] == set(bound.importers), bound


def test_bounds_end_with_their_run() -> None:
    places = [(module, bound) for bound in (*ALWAYS, *BOUNDS) for module in bound.modules]
    real = [getattr(module, bound.name) for module, bound in places]
    wanted = {(module, bound.name): bound.value for module, bound in places}  # a drawn bound overrides a permanent one
    with bounded(BOUNDS):
        assert {place: getattr(*place) for place in wanted} == wanted
    assert [getattr(module, bound.name) for module, bound in places] == real
