"""Tests that the checkers of links and indexes judge a busy document by the state that it really has."""

from collections import Counter
from types import SimpleNamespace as Stub

import pytest

from chaos.checkers.indexes import _StoredIndex
from chaos.checkers.links import SPACE, Links
from chaos.checkers.observer import by_event
from chaos.checkers.violation import Violation
from chaos.sim.pauses import pausing
from cluster.ids import DocumentId
from cluster.shard.model.entries import CommandKind
from cluster.shard.reads.paused_reads import PausedReads
from cluster.shard.storage.keys import INDEX_MAX

SOURCE, HOLDER = DocumentId(SPACE, "source"), DocumentId(SPACE, "holder")


def mirror(name, index, exported, received):
    exports = Stub(exported=lambda export, who: exported, hops=lambda index: 0)
    instance = Stub(exports=exports, links=Stub(_received=received), reads_run_code=False)
    return Stub(id=name, epoch=1, index=index, instance=instance, weighed_bytes=0)


def copy_from_a_source_that_is_being_read(value, index):
    """The source exports 7 at index 5, and is busy whenever its node has applied entries."""
    scenario = Stub(authored=None, privacy=None, pauses=True, seed=1, work=[Stub(space=SPACE)])
    world = Stub(scenario=scenario, marks=Counter())
    checker = Links(world)
    world.observers = by_event([checker])
    checker.entry_committed([Stub(space=SPACE, key=each.key, kind=CommandKind.CREATE) for each in (SOURCE, HOLDER)])
    holder = mirror(HOLDER, 1, b"0", {".shown/source": Stub(epoch=1, index=index, value=value)})
    reads = PausedReads()
    reads.replica = Stub(health=Stub(cause=""), cache=Stub(unready=Stub(busy={SOURCE}), peek=lambda *name: holder))

    with pausing(world):
        reads.run(mirror(SOURCE, 5, b"7", {}), None, lambda: None)
    checker.applied(Stub(name="n1", core=Stub(replicas={1: reads.replica}, has_unwritten=True)))
    return checker


def test_a_copy_may_come_from_a_state_that_a_paused_read_has_hidden():
    checker = copy_from_a_source_that_is_being_read(b"7", 5)
    assert (SOURCE, (1, 5)) in checker._shown


@pytest.mark.parametrize(("value", "index"), [(b"8", 5), (b"7", 6)])
def test_such_a_copy_must_still_equal_the_export_at_its_position(value, index):
    with pytest.raises(Violation, match="but the source exported"):
        copy_from_a_source_that_is_being_read(value, index)


def compare_entry_with_older_checkpoint(busy=None, parked=None):
    """The index entry is from log entry 9, the checkpoint from 5, and the replica has applied 12."""
    cache = Stub(
        owns=lambda *name: True,
        unsaved={},
        unready=Stub(
            busy={} if busy is None else {SOURCE: Stub(lacked=busy, live=Stub(first_unsaved=0))},
            parked={} if parked is None else {SOURCE: Stub(next_index=parked)},
        ),
        generation=0,
    )
    replica = Stub(id=1, applied=12, health=Stub(may_apply=True), cache=cache)
    node = Stub(name="n1", core=Stub(has_unwritten=False), disk=Stub(peek=lambda *key: None, rotten_indexes={}))
    _StoredIndex(node, replica, SPACE, None)._compare(SOURCE, Stub(position=9, key=SOURCE.key), Stub(position=5))


@pytest.mark.parametrize("lag", [{"busy": 9}, {"busy": 7}, {"parked": 9}])
def test_an_index_may_be_ahead_of_a_document_that_has_yet_to_replay_its_entry(lag):
    compare_entry_with_older_checkpoint(**lag)


@pytest.mark.parametrize("lag", [{}, {"busy": 10}, {"busy": INDEX_MAX}, {"parked": 10}])
def test_an_index_must_not_be_ahead_of_a_saved_document_that_has_applied_its_entry(lag):
    with pytest.raises(Violation, match="is ahead of source"):
        compare_entry_with_older_checkpoint(**lag)
