"""Tests for a lost child whose last copy is in a lagging replica of a parent that has a quorum."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from cluster.errors import ClusterError, NothingSurvives, StaleConfiguration, StorageFull
from cluster.ids import LogIndex, NodeId, Term
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.recovery.plan import Origin
from cluster.shard.recovery.sources import Sources
from cluster.shard.recovery.surveys import ArchivedHistory, Survey
from tests.shard.recovery.surveys import CHILD, CURRENT, LOST, MIDDLE, ONE_SPLIT, PARENT, lost_child, survey, unsplit

LAGGING = NodeId("a")


def surveys(*current: Any, no_room: str = "", **fields: Any) -> list[Survey]:
    voters = (*CURRENT, LAGGING)
    found = [survey(node, ONE_SPLIT, 1, 1, [PARENT, *current], voters) for node in CURRENT]
    return [*found, replace(unsplit(LAGGING, 1, voters=voters, **fields), no_room=no_room)]


@pytest.mark.parametrize(
    ("state", "error", "remedy"),
    [
        ({}, StaleConfiguration, "when a has caught up"),
        ({"no_room": "the disk is full"}, StorageFull, "free up disk space on a"),
        ({"unwell": "it has failed", "needs_restart": True}, NothingSurvives, "restart a"),
    ],
)
def test_the_error_names_the_node_and_a_remedy(state: dict[str, Any], error: type[ClusterError], remedy: str) -> None:
    with pytest.raises(error, match=f"copy of shard 2 is on a.*{remedy}.*To give it up, stop a"):
        lost_child(surveys(**state))


def test_a_newer_archive_does_not_wait_for_the_lagging_replica() -> None:
    archived = ArchivedHistory(CHILD, MIDDLE, HASH_SPACE, 0, LogIndex(1 << 62), Term(1), LogIndex(8), 0, True)
    assert lost_child(surveys(), [archived]).origin is Origin.ARCHIVE


def test_stopping_the_node_costs_the_child_unless_that_serves() -> None:
    assert "best copy of shard 2;" in Sources(surveys(), frozenset(LOST), ()).cost_of_stopping([LAGGING])
    assert "best copy" not in Sources(surveys(CHILD), frozenset(LOST), ()).cost_of_stopping([LAGGING])
