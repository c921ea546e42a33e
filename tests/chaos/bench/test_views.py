"""Tests for `moot bench views`: the cost of a change is independent of the size of the document."""

from __future__ import annotations

import pytest

from chaos.bench.views import KINDS, Bench, bench_views
from tests.counting import count_lines


def lines_of_a_change(source: str, size: int, viewers: int) -> int:
    bench = Bench(source, size, viewers)
    bench.change(0)  # fills the caches
    return count_lines(lambda: bench.change(1))


@pytest.mark.extended
def test_every_case_is_measured() -> None:
    told: list[str] = []
    cases = {case["case"]: case for case in bench_views(told.append, commands=5)["cases"]}
    assert len(told) == len(cases) == 5
    del cases["viewers"]
    for case in cases.values():
        assert case["large"]["size"] == 1_000 * case["small"]["size"]
        assert case["large"]["delta_bytes"] < 2 * case["small"]["delta_bytes"]
        assert min(case["ratio"].values()) > 0


@pytest.mark.parametrize("name", [name for name in KINDS if name != "viewers"])
def test_a_change_costs_the_same_in_a_document_a_hundred_times_as_large(name: str) -> None:
    source, size, _, viewers, _ = KINDS[name]
    assert lines_of_a_change(source, 100 * size, viewers) < 1.5 * lines_of_a_change(source, size, viewers)


def test_viewers_of_one_class_share_the_cost_of_a_change() -> None:
    source, size, _, few, many = KINDS["viewers"]
    assert lines_of_a_change(source, size, many) / many < lines_of_a_change(source, size, few) / few / 2
