"""Tests for the report of the shards of which a node has no complete copy."""

from collections import Counter

import pytest

from cluster.node.admin.shards.incomplete import incomplete_replicas, index_builds
from cluster.shard.persistence.snapshot import MissingHistory
from tests.node.core.snapshot.stubs import Stub, make_health, make_replica

OWN = frozenset({"n1", "n2", "n3"})
OTHERS = frozenset({"n2", "n3", "n4"})
SPLIT_INDEX = 20


def make_copy(shard, lacking=None, leaving=None, **conditions):
    replica = make_replica(shard, wants_snapshot=False, health=make_health(**conditions), shard=Stub(configured=SPLIT_INDEX))
    replica.stored = Stub(partial=None, names_file=bool, lacking=lacking, leaving=leaving, expects_history=True)
    return replica


def make_core(*replicas):
    return Stub(node="n1", replicas={each.id: each for each in replicas}, files=Stub(awaited_files=list, unread=()))


async def test_only_the_incomplete_copies_of_a_voter_are_reported():
    core = make_core(make_copy(1), make_copy(2, MissingHistory(0, 5, b"")))
    assert await incomplete_replicas(core, [(1, [OWN]), (2, [OWN]), (3, [OTHERS, OWN]), (4, [OTHERS])]) == [
        {"missing": "MISSING_DATA_HISTORY", "voters": sorted(OWN), "shards": [2]},
        {"missing": "MISSING_DATA_STATE", "voters": sorted(OWN), "shards": [3]},
    ]


@pytest.mark.parametrize("obstacle", ["", "damaged parent", "failed parent", "damaged history", "waiting", "later history"])
async def test_the_child_of_a_split_is_complete_while_a_healthy_local_parent_hands_over_all_that_it_lacks(obstacle):
    leaving = Stub(heir=Stub(shard=2), damaged=obstacle == "damaged history", waits=obstacle == "waiting")
    parent = make_copy(1, leaving=leaving, damaged=obstacle == "damaged parent", failed=obstacle == "failed parent")
    child = make_copy(2, MissingHistory(0, SPLIT_INDEX + (obstacle == "later history"), b""))
    rows = await incomplete_replicas(make_core(parent, child), [(2, [OWN])])
    assert [row["shards"] for row in rows] == [[2]] * bool(obstacle)


async def test_an_index_build_is_reported_with_the_documents_that_it_has_covered():
    def make_builder(shard, spaces, **sizes):
        store = Stub(census=lambda end: Stub(codes=Counter(old=2, new=1)))
        indexer = Stub(building=spaces, store=lambda space: store, sizes=sizes, rounds=2)
        return Stub(id=shard, shard=Stub(end=9), cache=Stub(indexer=indexer))

    counted = Stub(done=3, total=9)
    core = make_core(make_builder(1, ()), make_builder(2, ("a", "b"), a=counted), make_builder(3, ("a",), a=counted))
    assert await index_builds(core) == [
        {"shard_id": 2, "documents": 6, "progress": None},
        {"shard_id": 3, "documents": 3, "progress": {"done": 3, "total": 9, "remaining_ms": 4_000}},
    ]
