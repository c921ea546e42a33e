"""Tests the leader's side of divergence detection message by message: its timeouts, retries, votes and reports.

The documents are stubs that have only a chain and an epoch. `test_divergence.py` runs the protocol on real ones.
"""

import math
from itertools import pairwise

import pytest
from msgspec.structs import replace

from cluster.errors import CodeMissing, StorageDamaged
from cluster.node.core.divergence import detector
from cluster.node.core.divergence.detector import ANSWER_MS, COMPARISONS_MAX, RETRY_MS, RETRY_MS_MAX, UNDECIDED_MS_MAX
from cluster.node.core.divergence.new_epoch import EpochPlan
from cluster.node.core.divergence.reports import REPORTS_KEPT
from cluster.raft.events import Transfer
from cluster.shard import divergence
from cluster.shard.messages.divergence import (
    AppliedItem,
    CompareReply,
    CompareRequest,
    Divergence,
    EvidenceReply,
    EvidenceRequest,
    HealedItem,
    Resolution,
    Side,
    VerdictItem,
)
from cluster.shard.messages.ready import ReadyBuilder
from cluster.shard.persistence.holds import NO_DOUBTS
from tests.node.core.snapshot.stubs import Stub, make_replica, take_sent, work_for

NAME = ("board", "a")
SIDES = (Side(b"A", ("n1", "n2")), Side(b"B", ("n3",)))
REPORT = Divergence(1, *NAME, 1, 4, 40, 0, "", ("state",), "", SIDES, ("n1", "n2"), "n1", False, Resolution.HEALING, 0, 2)


class Leader:
    """The leader of shard 1, whose document has the chain A. Replicas that differ do so from command 4, in entry 40."""

    def __init__(self, monkeypatch):
        self.live = live = Stub(id=NAME, chain=b"A", epoch=1, index=9, uncut_epoch=1, record=bytes)
        self.replica = replica = make_replica(serves=True, leads=True, applied=50, time_ms=0, leader_node="n1")
        replica.cache = Stub(get=lambda *name: live, owns=lambda *name: True, doubts=NO_DOUBTS, copied_through=0)
        replica.cache.held, replica.cache.parked, replica.cache.touch_watched = {}, {}, len
        replica.digest = Stub(first=0, through=lambda index: 0, retell=bool)
        vars(replica.raft).update(last_index=50, commit_index=50, progress={2: 50, 3: 50})
        replica.raft.committed_configuration = replica.raft.configuration
        self.events, self.plan, self.connected, self.turn, self.now_ms = [], EpochPlan(), {"n2", "n3"}, ReadyBuilder(), 0
        replica.found_diverged = lambda *_: self.events.append("diverged")
        replica.handle = lambda event, now_ms, turn: self.events.append(event)
        self.detector = detector.DivergenceDetector("n1", self.connected, {1: replica}, [])
        self.reports = self.detector.reports

        row = Stub(offsets=[0], commands=[Stub(channel="claim")])
        stubs = {
            "changed_documents": lambda *_: [NAME],
            "marks_of": lambda replica, names: names,
            "history_marks": lambda *_: (1, []),
            "frozen_chains": lambda *_: set(),
            "has_no_evidence": lambda *_: False,
            "missed_heal": lambda *_: False,
            "what_differs": lambda *_: (("state",), ""),
            "row_at": lambda replica, document, epoch, index: (Stub(log_index=10 * index, **vars(row)), 0),
            "outcome_at": lambda *_: (0, b""),
            "remedy_for": lambda replica, document, epoch, first: (b"from %d" % first, [], []),
            "freeze": lambda *_: self.events.append("frozen"),
        }
        for name, stub in stubs.items():
            monkeypatch.setattr(divergence, name, stub)
        monkeypatch.setattr(detector, "plan_epoch", lambda *_: self.plan)
        monkeypatch.setattr(detector, "is_cold", lambda *_: False)

    def run(self, duration_ms=0, kind=EvidenceRequest):
        """Let time pass, take the turns that are then due, and return their messages of one kind."""
        self.now_ms += duration_ms
        for _ in range(5):
            if self.detector.deadline_ms <= self.now_ms:
                self.detector.tick(self.now_ms, self.turn, work_for)
        assert self.detector.deadline_ms > self.now_ms, "the detector must not spin"
        sent = [item for _, item in take_sent(self.turn)]
        self.round = next((item.round for item in sent if hasattr(item, "round")), getattr(self, "round", 0))
        return [item for item in sent if isinstance(item, kind)]

    def receive(self, item, kind=EvidenceRequest):
        self.detector.on_item(self.replica, item, self.now_ms, self.turn)
        return self.run(0, kind)

    def report_sum(self, index=50):
        self.detector.on_applied(self.replica, AppliedItem(1, 3, 1, 0, index, index), self.now_ms, self.turn)
        return self.run(0, CompareRequest)

    def suspect(self):
        (*_, request) = self.report_sum()
        self.receive(CompareReply(1, 2, 1, request.round, []))
        return self.receive(CompareReply(1, 3, 1, request.round, [NAME]))

    def testify(self, sender, chain, parts_at=4, copied=0):
        """Answer the latest examination, and return the verdicts that carry a repair."""
        reply = EvidenceReply(1, sender, 1, self.round, chain, b"", parts_at * (chain != self.live.chain), 0, b"", copied)
        return [verdict for verdict in self.receive(reply, VerdictItem) if verdict.heals]

    def confirm(self, sender, chain):
        self.detector.on_healed(self.replica, HealedItem(1, sender, 1, *NAME, chain), self.turn)

    @property
    def report(self):
        return self.reports.all()[0]

    @property
    def holds(self):
        return NAME in self.replica.cache.held


@pytest.fixture
def leader(monkeypatch):
    return Leader(monkeypatch)


def test_an_unanswered_comparison_is_repeated_a_limited_number_of_times(leader):
    assert len(leader.report_sum()) == 2
    for _ in range(COMPARISONS_MAX - 1):
        leader.receive(CompareReply(1, 3, 1, leader.round - 1, [NAME]))
        assert (leader.run(ANSWER_MS - 1, CompareRequest), len(leader.run(1, CompareRequest))) == ([], 2)
    assert (leader.run(ANSWER_MS, CompareRequest), leader.detector.compares, leader.holds) == ([], False, False)


def test_a_difference_that_no_document_explains_is_counted(leader, monkeypatch):
    leader.report_sum(49)
    for peer in (2, 3):
        assert leader.detector.unexplained == 0
        leader.receive(CompareReply(1, peer, 1, leader.round, []))
    monkeypatch.setattr(divergence, "changed_documents", lambda *_: [])
    assert (leader.report_sum(), leader.detector.unexplained, leader.detector.deadline_ms) == ([], 2, math.inf)


@pytest.mark.parametrize("error", [StorageDamaged, CodeMissing])
@pytest.mark.parametrize("step", ["marks_of", "history_marks", "what_differs"])
def test_a_document_that_cannot_be_loaded_ends_the_step_and_only_corruption_is_reported(leader, step, error, monkeypatch):
    def fail(*arguments):
        raise error("a test")

    monkeypatch.setattr(divergence, step, fail)
    if leader.report_sum() and leader.receive(CompareReply(1, 3, 1, leader.round, [NAME])):
        leader.testify(3, b"B")
    assert (bool(leader.replica.unreadable), leader.holds) == (error is StorageDamaged, step == "what_differs")


@pytest.mark.parametrize(("parts_at", "index", "first"), [(4, 9, 4), (0, 9, 0), (0, divergence.MARKS_MAX + 7, 7)])
def test_the_minority_is_repaired_and_the_document_is_held_until_it_confirms(leader, parts_at, index, first):
    leader.live.index = index
    assert (len(leader.suspect()), leader.replica.cache.doubts.withholds) == (2, True)
    assert (leader.testify(3, b"B", parts_at), leader.report.remedy) == ([], Resolution.WAITING)
    (verdict,) = leader.testify(2, b"A")
    assert (verdict.receiver, verdict.record, verdict.divergence.sides) == (3, b"from %d" % first, SIDES)
    assert (leader.report.right, leader.report.misled, leader.report.log_index) == (("n1", "n2"), False, 10 * parts_at)

    leader.confirm(3, b"B")
    assert (leader.testify(2, b"B"), leader.holds) == ([], True)
    leader.confirm(3, b"A")
    leader.confirm(3, b"A")
    assert (leader.holds, leader.report.remedy, leader.detector.unexplained) == (False, Resolution.HEALED, 0)
    assert (leader.run(RETRY_MS), leader.detector.deadline_ms) == ([], math.inf)


def test_the_repair_waits_until_the_new_epoch_is_applied(leader):
    leader.plan, leader.replica.proposer = EpochPlan("heal"), Stub(propose_now=lambda *_: 51)
    leader.suspect()
    assert leader.testify(2, b"A") == leader.testify(3, b"B") == leader.run(ANSWER_MS, VerdictItem) == []
    assert (leader.report.next_epoch, leader.replica.cache.doubts.withholds) == (None, False), "a quorum may need a snapshot"

    leader.replica.applied, leader.live.chain, leader.live.epoch = 51, b"H", 2
    assert [each.divergence.next_epoch for each in leader.run(0, VerdictItem) if each.heals] == [2]
    assert leader.replica.cache.doubts.withholds


def test_a_leader_in_the_minority_hands_over_to_the_most_advanced_correct_voter(leader):
    leader.replica.raft.progress[2] = 49
    leader.suspect()
    leader.testify(2, b"B")
    leader.testify(3, b"B")
    assert (leader.events, leader.report.misled, leader.reports.is_outvoted(1)) == (["diverged", Transfer(3)], True, True)


@pytest.mark.parametrize(("copied", "remedy"), [(39, Resolution.HEALING), (40, Resolution.FROZEN)])
def test_a_state_that_was_copied_after_the_divergence_has_no_vote(leader, copied, remedy):
    leader.suspect()
    leader.testify(2, b"A", copied=copied)
    leader.testify(3, b"B")
    assert (leader.report.remedy, leader.events) == (remedy, ["frozen"] * (remedy is Resolution.FROZEN))


def test_a_deciding_voter_is_awaited_for_a_limited_time(leader):
    leader.suspect()
    leader.testify(3, b"B")
    while leader.now_ms < UNDECIDED_MS_MAX:
        assert (leader.report.remedy, leader.holds) == (Resolution.WAITING, True)
        if leader.run(ANSWER_MS / 2):
            leader.testify(3, b"B")
    leader.run(ANSWER_MS)
    assert (leader.report.remedy, leader.holds, leader.events) == (Resolution.FROZEN, False, ["frozen"])
    assert [report.remedy for report in leader.reports.news] == [Resolution.WAITING, Resolution.FROZEN]


@pytest.mark.parametrize("answers", [False, True])
def test_a_document_is_examined_again_a_limited_number_of_times_if_a_replica_is_silent(leader, answers):
    examinations = int(bool(leader.suspect()))
    for _ in range(3 * COMPARISONS_MAX):
        if answers and leader.holds:
            leader.testify(2, b"A")
        examinations += bool(leader.run(ANSWER_MS))
    assert (examinations, leader.holds, leader.reports.all()) == (COMPARISONS_MAX, False, [])


def test_an_unconfirmed_repair_is_retried_with_backoff_while_the_replica_is_near(leader):
    leader.reports.keep(REPORT)
    times_ms = []
    for _ in range(95):
        if leader.run(RETRY_MS):
            times_ms.append(leader.now_ms)
            assert len(leader.testify(2, b"A") + leader.testify(3, b"B")) == 1
    pauses_ms = [later - earlier for earlier, later in pairwise(times_ms)]
    # The first retry is due while the first repair is still in progress.
    assert pauses_ms[1:] == [min(RETRY_MS * 2**retries, RETRY_MS_MAX) for retries in range(2, 7)]

    leader.replica.raft.commit_index = 51 + detector.ANSWERS_SOON_ENTRIES
    leader.detector.on_reconnect("n3")
    assert leader.run() == []
    leader.replica.raft.progress[3] += 1
    leader.detector.on_reconnect("n3")
    assert len(leader.run()) == 2


def test_a_report_is_settled_when_the_incorrect_replica_is_no_longer_a_voter(leader):
    leader.reports.keep(REPORT)
    leader.run()
    leader.testify(2, b"A")
    leader.testify(3, b"B")
    leader.replica.raft.configuration.voters = (1, 2)
    leader.run(ANSWER_MS)
    assert leader.report.remedy is Resolution.HEALED


def test_a_former_leader_releases_its_documents_and_reminds_its_successor(leader):
    leader.suspect()
    leader.testify(3, b"B")
    vars(leader.replica).update(serves=False, leads=False, leader_node="n2")
    leader.replica.raft.leader = 2
    assert leader.run(RETRY_MS, VerdictItem) == [VerdictItem(1, 1, 2, 0, leader.report, False, b"", [])]
    assert not leader.holds

    leader.connected.remove("n2")
    assert leader.run(RETRY_MS, VerdictItem) == []


def test_a_leader_adopts_a_reminder_or_answers_it_with_the_resolution(leader):
    def remind(report, sender=2):
        leader.detector.on_item(leader.replica, VerdictItem(1, sender, 1, 0, report, False, b"", []), 0, leader.turn)
        return [verdict.divergence for _, verdict in take_sent(leader.turn)]

    undecided, healed = replace(REPORT, right=(), remedy=Resolution.WAITING), replace(REPORT, remedy=Resolution.HEALED)
    assert remind(healed) == remind(REPORT, sender=9) == leader.reports.all() == []
    later = replace(REPORT, index=5)
    for report, kept in [(undecided, undecided), (later, undecided), (REPORT, REPORT), (replace(REPORT, offset=1), REPORT)]:
        assert (remind(report), leader.reports.all()) == ([], [kept])

    leader.reports.keep(healed)
    assert (remind(REPORT), leader.reports.all()) == ([healed], [healed])


@pytest.mark.parametrize(
    ("changes", "answers", "votes"),
    [
        ({}, {3: (b"B", 4)}, {1: b"A", 2: b"A", 3: b"B"}),
        ({}, {}, {1: b"A", 2: b"A"}),
        ({}, {3: (b"B", 5)}, {1: b"A", 3: b"B"}),
        ({}, {2: (b"B", 4)}, {1: b"A", 2: b"B"}),
        ({"index": 0}, {}, {1: b"A"}),
        ({"epoch": 0}, {}, {1: b"A"}),
        ({"epoch": 2}, {}, {1: b"A"}),
        ({"right": ()}, {}, {1: b"A", 2: b"A"}),
        ({"right": ()}, {2: (b"B", 4)}, {1: b"A", 2: b"B", 3: b"B"}),
    ],
)
def test_an_absent_voter_keeps_the_vote_that_the_report_records(leader, changes, answers, votes):
    leader.reports.keep(replace(REPORT, **changes))
    replies = {peer: Stub(chain=chain, parts_at=parts_at) for peer, (chain, parts_at) in answers.items()}
    chains = {1: b"A"} | {peer: reply.chain for peer, reply in replies.items()}
    assert leader.reports.with_absent_voters(leader.replica, NAME, replies, chains, chains) == votes


def test_only_the_latest_settled_reports_are_kept_and_each_only_once(leader):
    reports = [replace(REPORT, index=index, remedy=Resolution.HEALED) for index in range(REPORTS_KEPT + 1)]
    for report in [*reports, reports[-1]]:
        leader.reports.keep(report)
    assert leader.reports.all() == reports[:0:-1]


@pytest.mark.parametrize(("stays", "heir", "shards"), [(True, 2, [1]), (False, 2, [2]), (False, 0, [])])
def test_a_split_moves_a_report_with_its_document_or_holds_the_document_again(leader, stays, heir, shards):
    leader.reports.keep(replace(REPORT, next_epoch=None))
    leader.reports.fresh, leader.replica.cache.owns = False, lambda *name: stays
    leader.reports.move_to_child(leader.replica, heir)
    assert ([report.shard for report in leader.reports.all()], leader.reports.fresh) == (shards, bool(shards))
    assert leader.replica.cache.doubts.withholds == stays
