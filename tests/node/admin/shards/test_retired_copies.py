"""Tests for the admin calls about retired copies."""

from __future__ import annotations

from unittest.mock import AsyncMock, Mock

import pytest

from cluster.errors import ConsentRequired, InvalidRequest
from cluster.node.admin.shards import retired_copies
from cluster.node.admin.shards.retired_copies import SETTLING_MS, describe, keep_retired_copies, prepare_giving_up
from cluster.node.core.replicas.custody import KEPT_MS, RetiredCopy

RECORD = Mock(shard=Mock(shard=2), labels=None, why="a/secret is corrupt")
REQUEST = {"node_id": "n1", "shard_id": 2}


@pytest.fixture
def context(monkeypatch):
    monkeypatch.setattr(retired_copies, "make_durable", AsyncMock())
    found = Mock(cluster_id="c1", wall_ms=lambda: 0, core=Mock(node="n1"))
    found.core.replica_set.custody.copies.return_value = [RetiredCopy(RECORD, 5_000, True)]
    return found


@pytest.mark.parametrize(
    ("left_ms", "is_healthy", "uncovered"),
    [(KEPT_MS - 2_000, True, False), (KEPT_MS - SETTLING_MS, True, True), (2 * KEPT_MS, True, True), (1_000, False, False)],
)
def test_a_copy_is_uncovered_once_its_healthy_range_has_had_time_to_catch_up(left_ms, is_healthy, uncovered):
    row = describe(RetiredCopy(RECORD, left_ms, is_healthy), 500)
    assert (row["uncovered"], row["expires_ms"]) == (uncovered, 500 + left_ms)


def test_the_reason_can_be_withheld():
    copy = RetiredCopy(RECORD, 1, True)
    assert [describe(copy, 0, with_reason=each)["why"] for each in (True, False)] == [RECORD.why, ""]


@pytest.mark.parametrize(("asked_ms", "kept_ms"), [(1, 5_000), (9_000, 9_000)])
async def test_keeping_never_advances_an_expiry(context, asked_ms, kept_ms):
    await keep_retired_copies(context, {**REQUEST, "keep_ms": asked_ms})
    context.core.replica_set.custody.keep.assert_called_once_with(2, kept_ms)


@pytest.mark.parametrize("keep_ms", [0, 2**64 - 1])
async def test_the_time_to_keep_a_copy_is_bounded(context, keep_ms):
    with pytest.raises(InvalidRequest, match="3650 days"):
        await keep_retired_copies(context, {**REQUEST, "keep_ms": keep_ms})


async def test_a_request_for_another_node_gives_up_nothing(context):
    with pytest.raises(InvalidRequest, match="this is node n1"):
        await prepare_giving_up(context, {**REQUEST, "node_id": "n2"})
    context.core.replica_set.custody.give_up.assert_not_called()


async def test_consent_does_not_cover_a_copy_that_was_retired_later(context):
    custody = context.core.replica_set.custody
    shown = await prepare_giving_up(context, REQUEST)
    custody.copies.return_value = [RetiredCopy(RECORD, 4_000, True)] * 2
    with pytest.raises(ConsentRequired):
        await (await prepare_giving_up(context, REQUEST)).run(shown.plan.digest)
    custody.give_up.assert_not_called()

    custody.copies.return_value.pop()
    await (await prepare_giving_up(context, REQUEST)).run(shown.plan.digest)
    custody.give_up.assert_called_once_with(2)
