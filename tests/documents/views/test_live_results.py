"""Tests that the patch between two results of an aggregate or an index leads from one to the other."""

from __future__ import annotations

import json
from itertools import product
from typing import Any

from cluster.documents import canonical_json
from cluster.documents.state import apply_patch
from cluster.documents.views.indexes import MergedPage, Order, normalize_query
from cluster.documents.views.terms import NO_SEARCH
from tests.shard.indexes.stored import StoredIndex, declare, merge_totals

CONTENTS = [{key: value for key, value in zip("abc", values, strict=True) if value} for values in product(range(3), repeat=3)]


def plain(value: Any) -> Any:
    return json.loads(canonical_json.encode(value))


def check_patches(results: list[Any]) -> None:
    for before, after in product(results, repeat=2):
        patch = plain(after.changes(before))
        assert apply_patch(plain(before.result()), patch) == plain(after.result())
        assert bool(patch) == (before.result() != after.result())


def test_patches_of_pages() -> None:
    pages = [MergedPage(Order("", "notes", {}, "", NO_SEARCH), b'{"limit":2}') for _ in CONTENTS]
    for page, content in zip(pages, CONTENTS, strict=True):
        page.add(([(key, b"[%d]" % value) for key, value in content.items()], False))
    check_patches(pages)


def test_patches_of_measures() -> None:
    shards = [StoredIndex(declare("size: int", 'count = measure.count(); groups = measure.group("size")')) for _ in CONTENTS]
    for shard, content in zip(shards, CONTENTS, strict=True):
        for key, value in content.items():
            shard.put(key, {"size": value})
    totals = list(map(merge_totals, shards))
    assert totals[-1].result() == {"documents": 3, "left_out": 0, "value": {"count": 3, "groups": {"2": 3}}}
    check_patches(totals)


def test_equal_queries_have_equal_bytes() -> None:
    assert normalize_query(b'{"limit": 100, "where": {"b": 1, "a": 2}}') == b'{"where":{"a":2,"b":1}}'
    assert normalize_query(b"invalid") == b"invalid"
