"""Tiny bounds reach the product."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from chaos.sim.bounds import BOUNDS, Bound


@pytest.mark.parametrize("bound", BOUNDS, ids=str)
def test_a_bound_is_a_larger_constant_that_its_own_module_uses(bound: Bound) -> None:
    """Otherwise to set it would change nothing."""
    assert getattr(bound.module, bound.name) > bound.value
    assert len(re.findall(rf"\b{bound.name}\b", Path(str(bound.module.__file__)).read_text())) > 1
