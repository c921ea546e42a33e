"""Tests of a top-N measure that retains only some documents, against a sorted list of all."""

from __future__ import annotations

import pytest

from cluster.documents.state.values.scalars import StrType
from cluster.documents.views import measures
from cluster.documents.views.measures import Top
from tests.seeds import chance


@pytest.mark.parametrize("lowest", [False, True])
@pytest.mark.parametrize("count", [6, 7])
def test_a_top_list_is_exact_until_too_few_documents_remain(monkeypatch: pytest.MonkeyPatch, lowest: bool, count: int) -> None:
    monkeypatch.setattr(measures, "KEPT", 3)
    source = chance()
    for _ in range(20):
        top, present = Top("", StrType("str"), 2, lowest=lowest), set()
        keys = source.sample("abcdefg", count)
        is_trimmed = count > 2 * 3
        retained = sorted(keys, reverse=not lowest)[:3]
        for step, key in enumerate(keys + source.choices(keys, k=9)):
            top.change(key, key, {"": key}, -1 if key in present else 1)
            present ^= {key}
            assert top.spent == (is_trimmed and step >= count and len(present.intersection(retained)) < 2)
            assert top.spent or top.partial() == [[each, each] for each in sorted(present, reverse=not lowest)[:2]]
