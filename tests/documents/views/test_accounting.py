"""Tests that the budgets, pages and caches of views count exactly what they hold, and stop at their limits."""

from __future__ import annotations

import json
from itertools import product
from types import SimpleNamespace

import pytest

from cluster.documents.quarantine import ReadAborted
from cluster.documents.views import budget, indexes, visible_rows
from cluster.documents.views.budget import FIELD_STEPS_MAX, FIELD_STEPS_PER_ROW, PASS_CPU_MS, FieldBudget, RowPass
from cluster.documents.views.indexes import Order, first_rows
from cluster.documents.views.terms import QUERY_TERMS_MAX, SearchFields
from cluster.documents.views.visible_rows import SEEN_ROW_BYTES, VIEWER_ROWS, VisibleRowsCache
from cluster.errors import TooLarge
from tests.seeds import chance

TEXT = SearchFields("text")


def test_a_pass_is_slow_if_its_projected_cost_exceeds_the_total() -> None:
    for extra_steps, extra_ms in product([-1, 0, 1], repeat=2):
        cost = RowPass()
        for _ in range(2):
            cost.cpu_ms += (PASS_CPU_MS + extra_ms) / 2
            cost.spend(FIELD_STEPS_PER_ROW + FIELD_STEPS_MAX // 5 + extra_steps, "policy")
        assert cost.is_slow(3) == (extra_steps > 0 or extra_ms > 0)


def test_each_policy_run_extends_the_budget_of_its_field(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(budget, "QUARANTINE", type(budget.QUARANTINE)())
    total = FieldBudget(("module", "document", "field"))
    total.spend(0, "policy")
    total.spend(FIELD_STEPS_MAX + 2 * FIELD_STEPS_PER_ROW, "policy")
    with pytest.raises(ReadAborted):
        total.spend(FIELD_STEPS_PER_ROW + 1, "policy")


def test_queries_and_pages_may_reach_their_limits() -> None:
    query = {"limit": indexes.PAGE_SIZE_MAX, "where": {"text": [f"w{number}" for number in range(QUERY_TERMS_MAX)]}}
    order, asked = Order("", "notes", {}, "", TEXT), json.dumps(query).encode().ljust(indexes.QUESTION_BYTES_MAX)
    wanted = order.range(asked)
    assert len(first_rows([("key", b"1")] * 2_000, wanted.limit)[0]) == indexes.PAGE_SIZE_MAX
    assert len(first_rows([("key", bytes(indexes.PAGE_BYTES_MAX)), *[("key", b"1")] * 3], 9)[0]) == 2
    with pytest.raises(TooLarge):
        order.range(asked + b" ")


def test_the_row_cache_retains_the_newest_changes_that_fit_while_it_has_viewers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(visible_rows, "CHANGES_MAX", 3)
    monkeypatch.setattr(visible_rows, "CHANGES_BYTES_MAX", 10)
    source, cache, table, changes = chance(), VisibleRowsCache(), SimpleNamespace(name="rows"), []
    for number in range(100):
        cache.keep(table, "ann", cache.rows_of(table, "ann"))
        changes.append(SimpleNamespace(number=number, size=source.choice([1, 1, 4, 5, 11])))
        cache.add(changes[-1])
        kept = next((changes[-count:] for count in (3, 2) if sum(each.size for each in changes[-count:]) <= 10), changes[-1:])
        assert (cache.newest(1), cache.newest(len(kept)), cache.newest(len(kept) + 1)) == (kept[-1:], kept, None)
        assert cache.memory_bytes == SEEN_ROW_BYTES * VIEWER_ROWS + sum(each.size for each in kept)
    cache.release(table, "ann")
    cache.add(changes[0])
    assert (cache.memory_bytes, cache.newest(1)) == (0, None)
