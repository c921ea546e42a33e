"""Tests for partitions between simulated documents (cluster/simulate/partition.py).

test_multiple_documents.py covers whole simulations.
"""

from __future__ import annotations

import msgspec
import pytest

from cluster.foundation.session.operations import Delta, Kind, Operation, Reply
from cluster.ids import DocumentId
from cluster.shard.model.entries import SUBSCRIBER, principal_of
from cluster.shard.reads.subscribers import SubscribeOrder
from cluster.simulate.partition import Partition


def test_a_partition_tracks_only_unfinished_operations() -> None:
    partition, order = Partition(), msgspec.json.encode(SubscribeOrder("purse/a", "card", ".card/b"))
    watch = Operation(1, Kind.WATCH, "purse", "b", SUBSCRIBER, payload=order)
    partition.leaving(7, [watch, Operation(2, Kind.DELIVER, "purse", "b", principal_of("purse/a"))])
    assert len(partition._about) == 2
    update = Delta(1, 0, -1, 1, 1, True, b"[]")
    assert partition.arriving(7, [update, Reply(1), Reply(2)]) == [update, Reply(1), Reply(2)]
    assert list(partition._about) == [(7, 1)]
    partition.leaving(7, [Operation(1, Kind.UNWATCH, "purse", "b", SUBSCRIBER, payload=order)])
    partition.arriving(7, [Reply(1)])
    assert not partition._about


@pytest.mark.parametrize(
    ("alone", "for_code", "waits"),
    [("purse/a", False, True), ("card/b", False, True), ("purse/other", False, False), ("purse/other", True, True)],
)
def test_a_watch_waits_if_either_end_is_cut_off_and_a_shared_one_stands_for_its_whole_space(alone, for_code, waits) -> None:
    order = msgspec.structs.replace(SubscribeOrder("purse/a", "card", ".card/b"), for_code=for_code)
    watch = Operation(1, Kind.WATCH, "card", "b", SUBSCRIBER, payload=msgspec.json.encode(order))
    partition = Partition()
    partition.isolate(DocumentId.parse(alone))
    assert partition.leaving(7, [watch]) == (([], [watch]) if waits else ([watch], []))
