"""Tests for how one replica compares a document with the leader's, and for the limits of repairs and freezes."""

import pytest

from cluster.shard import divergence
from cluster.shard.health import WELL
from cluster.shard.messages.divergence import CompareRequest, Divergence, Resolution, VerdictItem
from cluster.shard.model.document import FREEZE_AFTER_DIVERGENCE
from tests.shard.apply.operations import A
from tests.shard.persistence.disk import Disk
from tests.shard.stand_ins import with_real

REPORT = Divergence(1, *A, 1, 3, 3, 0, "add", (), "", (), (), "n1", False, Resolution.FROZEN, 0)


class Replica(Disk):
    """A replica whose tally has received these amounts."""

    id, replica, health, incomplete = 1, 2, WELL, False

    def __init__(self, *amounts):
        super().__init__("a")
        with_real(self, "note_health")
        for amount in amounts:
            self.apply(self.add("a", amount))
        self.applied, self.digest = self.index, self.applier.digest


@pytest.mark.parametrize(
    ("amounts", "differs"), [((1, 2), False), ((1, 2, 3), False), ((1, 9), True), ((1, 9, 3), True), ((1,), True)]
)
def test_a_document_is_compared_at_the_leaders_position(amounts, differs):
    request, follower = (
        CompareRequest(1, 1, 2, 7, 3, divergence.marks_of(Replica(1, 2), [A, ("tally", "x")])),
        Replica(*amounts),
    )
    assert divergence.compare(follower, request).differing == [A] * differs

    with follower.batch() as batch:
        follower.history.delete(batch, A)
    assert divergence.compare(follower, request).differing == [A] * (differs and len(amounts) < 3), "unknown counts as equal"
    follower.cache.narrow((0, 1))
    assert divergence.compare(follower, request).differing == []


@pytest.mark.parametrize("excess", [0, 1])
def test_a_repair_that_is_too_large_requires_a_snapshot(excess, monkeypatch):
    leader, follower = Replica(1, 2), Replica(1, 9)
    size = len(leader.live("a").record()) + len(leader.history.last(A).body)
    monkeypatch.setattr(divergence, "TAKEN_OVER_BYTES_MAX", size - excess)

    with follower.turn() as turn:
        chain = divergence.take_over(
            follower, VerdictItem(1, 1, 2, 1, REPORT, True, *divergence.remedy_for(leader, A, 1, 3)), 3, turn
        )
    assert (chain is None) == bool(follower.health.damaged) == bool(excess)


@pytest.mark.parametrize(("epoch", "incomplete", "freezes"), [(1, True, True), (2, False, True), (2, True, False)])
def test_a_freeze_is_stored_unless_a_thaw_may_have_followed_the_report(epoch, incomplete, freezes):
    replica, changed = Replica(1), []
    replica.live("a").epoch, replica.incomplete, replica.cache.on_change = epoch, incomplete, changed.append
    with replica.turn() as turn:
        replica.cache.save_all(turn.batch)
        divergence.freeze(replica, REPORT, turn)
    assert (replica.restart().live("a").frozen, len(changed)) == (FREEZE_AFTER_DIVERGENCE * freezes, freezes)

    for each in replica, replica.restart():
        report = divergence.after_thaw(each, REPORT)
        assert (report.remedy, report.next_epoch) == ((Resolution.FROZEN, None) if freezes else (Resolution.HEALED, 2))
