"""Tests for how one replica compares a document with the leader's, gives evidence, and takes over the majority's state."""

import pytest

from cluster.shard import divergence
from cluster.shard.health import WELL
from cluster.shard.messages.divergence import CompareRequest, Divergence, EvidenceRequest, Resolution, VerdictItem
from cluster.shard.model.document import FREEZE_AFTER_DIVERGENCE
from tests.shard.apply.operations import A
from tests.shard.persistence.disk import Disk

REPORT = Divergence(1, *A, 1, 3, 3, 0, "add", (), "", (), (), "n1", False, Resolution.FROZEN, 0)


class Replica(Disk):
    """A replica whose tally has received these amounts."""

    id, replica, health, incomplete = 1, 2, WELL, False

    def __init__(self, *amounts):
        super().__init__("a")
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


@pytest.mark.parametrize(("marks_max", "parts_at"), [(4, 3), (3, 3), (2, 0)])
def test_evidence_names_the_first_differing_command_if_it_is_recent(marks_max, parts_at, monkeypatch):
    monkeypatch.setattr(divergence, "MARKS_MAX", marks_max)
    leader, follower = Replica(1, 2, 3), Replica(1, 9, 3)
    request = EvidenceRequest(1, 1, 2, 7, *A, 4, leader.live("a").chain, 1, *divergence.history_marks(leader, A, 1, 4))
    assert (len(request.marks), divergence.give_evidence(leader, request).record) == (marks_max, b"")

    reply = divergence.give_evidence(follower, request)
    assert (reply.record, reply.parts_at, reply.code) == (follower.live("a").record(), parts_at, 0 if parts_at else -1)
    assert (reply.answer != divergence.outcome_at(leader, A, 1, parts_at)[1]) == bool(parts_at)


@pytest.mark.parametrize(("settled", "is_repaired"), [(4, False), (5, True)])
def test_a_repair_replaces_checkpoint_and_history_unless_the_replica_is_further(settled, is_repaired):
    leader, follower = Replica(1, 2, 3), Replica(1, 9, 3, 4)
    expected = leader if is_repaired else Replica(1, 9, 3, 4)
    verdict = VerdictItem(1, 1, 2, 1, REPORT, True, *divergence.remedy_for(leader, A, 1, 3))
    assert [row[0] for row in verdict.history] == [3, 4]

    with follower.turn() as turn:
        assert divergence.take_over(follower, verdict, settled, turn) == (leader.live("a").chain if is_repaired else None)
    assert (follower.live("a").record(), follower.digest.origin) == (expected.live("a").record(), 5 * is_repaired)
    assert follower.history.scan_all(None, 1 << 20) == expected.history.scan_all(None, 1 << 20)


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
