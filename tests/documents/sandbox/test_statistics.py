"""Tests for `statistics` in handlers: its numbers have the usual bounds, and its results are the same on every Python."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from cluster.documents.runtime import Outcome

TOP = "import statistics\nfrom decimal import Decimal\n"


@pytest.mark.parametrize("line", ["pvariance([0, 2**2000])", "mean([Decimal('1e9999'), 1])", "mean([Decimal('1e-9999')])"])
def test_numbers_that_are_too_long_are_refused(handler: Callable[..., Outcome], line: str) -> None:
    assert "OverflowError: " in handler(f"statistics.{line}", top=TOP).error


def test_weighted_means_are_rounded_as_by_the_oldest_python(handler: Callable[..., Outcome]) -> None:
    """Python 3.12 adds up the products before it rounds them."""
    body = "near = 1 + 2**-30\nreturn statistics.fmean([near, -1.0], weights=[near, 1.0]) == 2**-29 / (1 + near)"
    assert handler(body, top=TOP, result="bool").answer == b"true"
