"""Tests for what a gateway looks up by itself: page tokens, reserved paths, and which reads a local replica can serve."""

from unittest.mock import Mock

import pytest

from cluster.errors import CodeMissing, StorageDamaged
from cluster.foundation.session.operations import Consistency, Kind
from cluster.node.core.clients import listings
from cluster.node.core.clients.directory import DocumentDirectory
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.map.map import bootstrap
from tests.node.core.lone_node import LoneNode

SHARDS, HALF = bootstrap(["n1"], 2, 1), HASH_SPACE // 2


@pytest.mark.parametrize(
    ("token", "shard", "later", "foreign"),
    [
        ("0:a", 1, ((HALF, "a"),), False),
        (f"0:a|{HALF}:b", 1, ((HALF, "b"),), False),
        (f"0:a|{HALF + 1}:b", 1, ((HALF, "a"), (HALF + 1, "b")), False),
        (f"{HALF - 1}:a", 1, ((HALF, "a"),), True),
        (f"{HALF}:a", 2, (), False),
        (f"{HASH_SPACE - 1}:a", 2, (), True),
    ],
)
def test_a_page_token_names_the_next_shard_and_the_position_in_every_later_range(token, shard, later, foreign):
    listing = listings.listing_of(token.encode(), SHARDS)
    assert (listing.shard, listing.after, listing.later, listing.foreign) == (shard, "a", later, foreign)


@pytest.mark.parametrize(("program", "loads"), [(CodeMissing("not here"), 1), (object, 2)])
def test_viewers_of_unknown_code_are_not_moved_and_missing_code_is_looked_up_once(program, loads):
    programs = Mock(get=Mock(side_effect=program if loads == 1 else [program] * loads))
    directory = DocumentDirectory(Mock(node="n1"), Mock(), Mock(), programs, {"n1": "n1:7400"})
    assert [directory.pins_viewers(("space", key)) for key in "ab"] == [True, True]
    assert (programs.get.call_count, directory.here, directory.leader(("space", "a"))) == (loads, "n1:7400", "")


@pytest.mark.parametrize(
    ("consistency", "state", "local"),
    [
        (Consistency.AT_LEAST, {}, True),
        (Consistency.AT_LEAST, {"cache.has_living.return_value": False}, False),
        (Consistency.AT_LEAST, {"cache.has_living.side_effect": StorageDamaged("rot")}, True),
        (Consistency.AT_LEAST, {"is_member": False}, False),
        (Consistency.AT_LEAST, {"health.failed": "bug"}, False),
        (Consistency.ANY, {"cache.is_cold.return_value": False}, True),
        (Consistency.ANY, {"cache.is_cold.return_value": True}, False),
    ],
)
def test_a_follower_serves_a_relaxed_read_only_if_it_is_a_healthy_member_that_has_the_document(consistency, state, local):
    node = LoneNode()
    follower = {"leads": False, "health.failed": "", "cache.peek_if_readable.return_value.instance": None, "raft.term": 1}
    replica = node.core.replicas[1] = Mock(id=1, **follower | state)
    replica.raft.configuration = Mock(voters=(), outgoing=())
    node.submit(node.streams.open(), node.build(1, Kind.READ, consistency=consistency))
    assert (replica.submit.called, len(node.take_forwarded())) == (local, not local)
