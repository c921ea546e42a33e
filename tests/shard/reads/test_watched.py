"""Tests for a watched document's index of principals, and for the projections that it keeps."""

import pytest

from cluster.ids import Principal
from cluster.shard.reads.viewers import DEFAULT_GROUP_LIMITS, Viewer, WatchGroups
from cluster.shard.reads.watched import WatchedDocument
from tests.shard.parts import SHARD, STREAM, with_tally

ANN, BOB = Principal("ann", "acme"), Principal("bob", "acme")
OLD, NEW, OTHER = (0, b"old"), (0, b"new"), (0, b"other")


@pytest.fixture
def watched():
    return WatchedDocument(with_tally().live("a"), WatchGroups(SHARD, DEFAULT_GROUP_LIMITS))


def add_viewer(watched, watch, who, sight=OLD, held=OLD):
    viewer = Viewer(STREAM, watch, who, sight, held, 1, 1, 9_999, 0, 0)
    watched.add(viewer)
    return viewer


def test_the_watches_of_a_principal_include_those_that_are_older_than_the_first_question(watched):
    for watch, who in enumerate((ANN, BOB, ANN)):
        add_viewer(watched, watch, who)
    assert set(watched.watches_of(ANN)) == {(STREAM, 0), (STREAM, 2)}

    watched.remove((STREAM, 1))
    add_viewer(watched, 3, ANN)
    assert [len(watched.watches_of(who)) for who in (ANN, BOB)] == [3, 0]


def test_a_projection_is_kept_only_while_a_viewer_holds_or_awaits_its_view(watched):
    add_viewer(watched, 1, ANN, NEW, OLD)
    add_viewer(watched, 2, BOB, (0, b"fourth"), OLD)
    watched.projections = dict.fromkeys((OLD, NEW, OTHER), "a projection")
    for sight in OLD, NEW, OTHER:
        watched.drop_unused_projection(sight)
    assert list(watched.projections) == [OLD, NEW]
