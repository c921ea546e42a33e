"""Tests of how the failures of author code are attributed."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from cluster.documents.runtime import CodeFailure
from cluster.ids import DocumentId, Principal
from cluster.shard.model.failures import HandlerFailure, record_failure, settle_reads
from cluster.shard.model.usage import Usage

NAME, FAILURE = DocumentId("s", "a"), CodeFailure("view best", "id", "traceback")


def test_a_failure_outside_a_document_has_no_position() -> None:
    reports = []
    record_failure(reports.append, FAILURE, NAME, "ann@acme", 5)
    assert reports == [HandlerFailure("id", NAME, 0, 0, "view best", "ann@acme", 5, "traceback")]


@pytest.mark.parametrize(
    ("who", "sender", "charged"), [(Principal("ann", "acme"), "ann@acme", [7]), (None, "document:s/a@moot", [])]
)
def test_every_read_reports_failures_but_only_viewers_are_charged(
    who: Principal | None, sender: str, charged: list[int]
) -> None:
    reports, usage, instance = [], Usage(), SimpleNamespace(steps_read=lambda: 7, read_failures=lambda: [FAILURE])
    settle_reads(reports.append, usage, SimpleNamespace(id=NAME, epoch=2, index=3, instance=instance), who, 5)
    assert reports == [HandlerFailure("id", NAME, 2, 3, "view best", sender, 5, "traceback")]
    assert [each.read for each in usage.spaces.values()] == charged
