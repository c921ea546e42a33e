"""Tests that the budgets, indexes and caches of views count exactly what they hold, and stop at their limits."""

from __future__ import annotations

import json
from collections import Counter
from itertools import product
from types import SimpleNamespace

import pytest

from cluster.documents.quarantine import ReadAborted
from cluster.documents.views import budget, indexes, postings, search, visible_rows
from cluster.documents.views.budget import FIELD_STEPS_MAX, FIELD_STEPS_PER_ROW, PASS_CPU_MS, FieldBudget, RowPass
from cluster.documents.views.indexes import ROW_BYTES, Index, Order, first_rows
from cluster.documents.views.postings import ENTRY_BYTES, TERM_BYTES, Postings
from cluster.documents.views.search import DOCUMENT_BYTES, SearchIndex
from cluster.documents.views.terms import QUERY_TERMS_MAX, SearchFields
from cluster.documents.views.visible_rows import SEEN_ROW_BYTES, VIEWER_ROWS, VisibleRowsCache
from cluster.errors import TooLarge
from tests.seeds import chance

TEXT = SearchFields("text")
WORDS = ["t", "te", "tea", "team", "to", "cake"]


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


def test_postings_agree_with_a_dictionary(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(postings, "READ_MAX", 3)
    monkeypatch.setattr(postings, "POSTED_MAX", 3)
    source, index, texts = chance(), Postings(), {number: [] for number in range(6)}
    for _ in range(200):
        number, words = source.randrange(6), source.sample(WORDS, source.randrange(5))
        index.replace(number, TEXT.pack({"text": texts[number]}), TEXT.pack({"text": words}))
        texts[number] = words
        entries = [(word, at) for at, text in texts.items() for word in (text if len(text) <= 3 else [""])]
        counts = Counter(word for word, _ in entries)
        assert index.size == sum(TERM_BYTES + len(word) + ENTRY_BYTES * count for word, count in counts.items())
        exact, prefix = source.sample(WORDS, 2)
        lists = [[at for word, at in entries if word == exact]]
        if len(prefix) > 1:
            lists.append([at for word, at in entries if word.startswith(prefix)])
        short, unposted = [set(each) for each in lists if len(each) <= 3], {at for word, at in entries if not word}
        expected = set.intersection(*short) | unposted if short and len(unposted) <= 3 else None
        assert index.candidates(TEXT.patterns({"text": f"{exact} {prefix}*"})) == expected


@pytest.mark.parametrize("word", ["tea", "afternoonteacake"])
def test_a_search_index_releases_what_it_has_counted(word: str) -> None:
    index = SearchIndex(Order("notes", {}, "members", search=TEXT))
    rows = index.rows("key", {"text": word, "members": ["a", "b"]}, {}, b"")
    index.replace([], rows)
    content = len('{"members":["a","b"]}') + len(f"\n{word}\n")
    assert index.size == 2 * ROW_BYTES + DOCUMENT_BYTES + content + TERM_BYTES + len(word) + ENTRY_BYTES
    index.replace(rows, [])
    assert index.size == 0


def test_an_index_is_dropped_above_its_limit_and_rebuilt_below_half(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(indexes, "INDEX_BYTES_MAX", 6 * (ROW_BYTES + 2))
    index = Index(Order("notes", {}))
    for key in "abcdefg":
        assert index.page(b"{}", "")
        index.replace([], [(key, b"{}")])
    with pytest.raises(TooLarge):
        index.page(b"{}", "")
    for key in "abcde":
        assert not index.spent
        index.replace([(key, b"{}")], [])
    assert index.spent


def test_a_page_depends_on_the_rows_up_to_the_first_one_after_it() -> None:
    index = Index(Order("notes", {}))
    for key in "aceg":
        index.replace([], [(key, b"{}")])
    for limit, reverse, expected in [(1, False, "bcde"), (1, True, "efg"), (3, False, "bcdefg")]:
        reach = index.reach(json.dumps({"start": "b", "stop": "h", "limit": limit, "reverse": reverse}).encode(), "")
        assert "".join(key for key in "abcdefghi" if reach.includes((key, b"{}"))) == expected


def test_queries_and_pages_may_reach_their_limits() -> None:
    query = {"limit": indexes.PAGE_SIZE_MAX, "where": {"text": [f"w{number}" for number in range(QUERY_TERMS_MAX)]}}
    order, asked = Order("notes", {}, search=TEXT), json.dumps(query).encode().ljust(indexes.QUESTION_BYTES_MAX)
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


@pytest.mark.parametrize("rows_per_step", [1, 5, 99])
def test_a_search_finds_only_the_callers_rows_in_its_range(monkeypatch: pytest.MonkeyPatch, rows_per_step: int) -> None:
    """With five rows per step, the scan is too long but the candidates fit."""
    monkeypatch.setattr(search, "STEP_BYTES", rows_per_step * (search.VISIT_BYTES + len("\ntea\n")))
    order = Order("notes", {}, "members", search=TEXT)
    index = SearchIndex(order)
    for key in "abcdefghijk":
        value = {"text": "tea" if key in "abejk" else "pie", "members": ["ben" if key == "e" else "ann"]}
        index.replace([], index.rows(key, value, {}, b""))
    for reverse in (False, True):
        asked = json.dumps({"where": {"text": "tea"}, "start": "b", "stop": "k", "reverse": reverse}).encode()
        for _ in range(8 if rows_per_step == 1 else 0):
            assert index.page(asked, "ann") is None
            index.housekeep()
        assert [row[0] for row in order.merged(index.page(asked, "ann"))[0]] == sorted("bj", reverse=reverse)
