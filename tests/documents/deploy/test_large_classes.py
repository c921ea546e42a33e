"""Tests that class loading time grows linearly with the number of fields, and that very large classes are rejected."""

from __future__ import annotations

import inspect
from collections.abc import Callable

import pytest

from cluster.documents.deploy.checks import mutable_globals
from cluster.documents.deploy.checks.lint import MEMBERS_MAX
from cluster.errors import InvalidBundle
from tests.documents.conftest import loaded
from tests.documents.deploy.generated_classes import IMPORTED, document, fields


def record(count: int) -> str:
    return f"{IMPORTED}class Row(Record):\n{fields(count)}class Sheet(Document):\n    gate = anyone\n    rows: list[Row]\n"


@pytest.mark.slow
@pytest.mark.parametrize("source", [document, record])
def test_loading_grows_with_the_number_of_fields(
    source: Callable[[int], str], lines_run: Callable[[Callable[[], object]], int]
) -> None:
    lines = [lines_run(lambda count=count: loaded(source(count))) for count in (100, 200, 300)]
    assert lines[2] - lines[1] < 1.1 * (lines[1] - lines[0])


def test_the_annotations_of_a_class_are_copied_once_and_not_for_each_field(monkeypatch: pytest.MonkeyPatch) -> None:
    calls: list[type] = []
    annotations = inspect.get_annotations
    monkeypatch.setattr(
        mutable_globals.inspect, "get_annotations", lambda of, **more: calls.append(of) or annotations(of, **more)
    )
    counts = []
    for count in (10, 100):
        calls.clear()
        loaded(document(count))
        counts.append(len(calls))
    assert counts[0] == counts[1] > 0


@pytest.mark.slow
def test_a_class_with_too_many_members_is_refused_with_the_limit() -> None:
    told = f"Sheet has 1,001 fields and functions, but at most {MEMBERS_MAX:,}"
    with pytest.raises(InvalidBundle, match=told):
        loaded(document(MEMBERS_MAX + 1))
    loaded(document(MEMBERS_MAX))
    loaded(document(MEMBERS_MAX + 1), format=2)  # what is deployed already goes on
