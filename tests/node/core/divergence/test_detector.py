"""Tests divergence detection message by message: its timeouts, retries, votes and reports.

The documents are stubs that have only a chain and an epoch. `test_divergence.py` runs the protocol on real ones.
"""

import math
from itertools import pairwise

import pytest
from msgspec.structs import replace

from cluster.errors import CodeMissing, StorageDamaged
from cluster.node.core.divergence import detector
from cluster.node.core.divergence.detector import ANSWER_MS, COMPARISONS_MAX, RETRY_MS, RETRY_MS_MAX, UNDECIDED_MS_MAX
from cluster.node.core.divergence.reports import REPORTS_KEPT
from cluster.raft.events import Transfer
from cluster.shard import divergence
from cluster.shard.health import HealthEvent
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
from cluster.shard.replica import ShardReplica
from tests.node.core.snapshot.stubs import Stub, make_replica, take_sent, work_for
from tests.shard.unready import make_unready

NAME = ("board", "a")
SIDES = (Side(b"A", ("n1", "n2")), Side(b"B", ("n3",)))
REPORT = Divergence(1, *NAME, 1, 4, 40, 0, "", ("state",), "", SIDES, ("n1", "n2"), "n1", False, Resolution.HEALING, 0, 2)


class _Replica(Stub):
    finished = ShardReplica.finished


class Leader:
    """The leader of shard 1, whose document has the chain A. Replicas that differ do so from command 4, in entry 40."""

    def __init__(self, monkeypatch):
        self.live = live = Stub(id=NAME, chain=b"A", epoch=1, index=9, uncut_epoch=1, record=bytes)
        self.replica = replica = make_replica(serves=True, leads=True, applied=50, time_ms=0, leader_node="n1")
        unready = make_unready()
        replica.cache = Stub(get=lambda *name: live, owns=lambda *name: True, unready=unready, release=unready.release)
        replica.cache.is_readable = lambda name: name not in unready.busy
        replica.stored = Stub(copied_through=0)
        replica.__class__ = _Replica
        replica.digest = Stub(first=0, through=lambda index: 0, retell=bool)
        vars(replica.raft).update(last_index=50, commit_index=50, progress={2: 50, 3: 50})
        replica.raft.committed_configuration = replica.raft.configuration
        self.events, self.plan, self.connected, self.turn, self.now_ms = [], None, {"n2", "n3"}, ReadyBuilder(), 0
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
        monkeypatch.setattr(detector, "plan_heal", lambda *_: self.plan)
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
        return NAME in self.replica.cache.unready.held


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
    assert (len(leader.suspect()), leader.replica.cache.unready.doubts.withholds) == (2, True)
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
    leader.plan, leader.replica.proposer = "heal", Stub(propose_now=lambda *_: 51)
    leader.suspect()
    assert leader.testify(2, b"A") == leader.testify(3, b"B") == leader.run(ANSWER_MS, VerdictItem) == []
    assert (leader.report.next_epoch, leader.replica.cache.unready.doubts.withholds) == (None, False), (
        "a quorum may need a snapshot"
    )

    leader.replica.applied, leader.live.chain, leader.live.epoch = 51, b"H", 2
    assert [each.divergence.next_epoch for each in leader.run(0, VerdictItem) if each.heals] == [2]
    assert leader.replica.cache.unready.doubts.withholds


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


def test_the_leaders_own_state_has_no_vote_if_it_was_copied_after_the_divergence(leader):
    leader.replica.stored.copied_through = 40
    leader.suspect()
    leader.testify(2, b"A")
    leader.testify(3, b"B")
    assert leader.report.remedy is Resolution.FROZEN


def test_a_replica_that_no_report_outvotes_is_no_longer_diverged(leader):
    leader.replica.health.diverged = True
    leader.replica.note_health = leader.events.append
    leader.reports.look_at_health(leader.replica)
    assert leader.events == [HealthEvent.DIVERGENCE_HEALED]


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
    assert leader.replica.cache.unready.doubts.withholds == stays


def test_a_sum_that_is_ahead_of_the_leader_is_checked_once_the_leader_has_caught_up(leader):
    for index, by_housekeeping in [(51, True), (52, False)]:
        assert leader.report_sum(index) == []
        leader.replica.applied = index
        if by_housekeeping:
            leader.detector.housekeep(leader.replica, 0, leader.turn)
        assert len(leader.run(0, CompareRequest) if by_housekeeping else leader.report_sum(1)) == 2
        for peer in (2, 3):
            leader.receive(CompareReply(1, peer, 1, leader.round, []))


@pytest.mark.parametrize(("node", "reported", "sent"), [("n2", 1, [("n2", "sum")]), ("n2", 2, []), ("n9", 1, [])])
def test_a_follower_sends_a_connected_leader_a_sum_that_it_has_not_reported(leader, node, reported, sent):
    replica = leader.replica
    vars(replica).update(serves=False, leader_node=node, tell_applied=lambda peer: "sum")
    replica.raft.leader, replica.digest = 2, Stub(index=2, reported=reported, retell=lambda: reported == 1)
    leader.detector.housekeep(replica, 0, leader.turn)
    assert (take_sent(leader.turn), leader.detector.on_reconnect("n2")) == (sent, [1] * len(sent))


def test_each_step_of_an_examination_has_its_own_timeout(leader):
    leader.replica.raft.last_index = leader.replica.raft.commit_index = 51
    assert leader.suspect() == leader.run(ANSWER_MS) == []
    assert (leader.detector.deadline_ms, leader.replica.cache.unready.doubts.withholds) == (2 * ANSWER_MS, True)

    leader.replica.applied = 51
    assert (len(leader.run(100)), leader.detector.deadline_ms) == (2, 100 + 2 * ANSWER_MS)
    leader.run(100)
    leader.testify(2, b"A")
    leader.testify(3, b"B")
    leader.run(ANSWER_MS - 1)
    assert leader.holds

    leader.run(1)
    leader.connected.clear()
    leader.run(ANSWER_MS)
    assert (leader.testify(3, b"B"), leader.holds, leader.report.remedy) == ([], False, Resolution.HEALING)


@pytest.mark.parametrize(
    ("changes", "proposes"), [({}, False), ({"next_epoch": None}, True), ({"right": (), "remedy": Resolution.WAITING}, True)]
)
def test_replicas_that_agree_again_still_raise_the_epoch_once(leader, changes, proposes):
    leader.plan, leader.replica.proposer = "heal", Stub(propose_now=lambda heals, *_: leader.events.extend(heals))
    leader.reports.keep(replace(REPORT, **changes))
    leader.run()
    assert (leader.holds, leader.replica.cache.unready.doubts.withholds) == (True, proposes)

    leader.testify(2, b"A")
    leader.testify(3, b"A")
    assert (leader.events, leader.holds, bool(leader.report.right)) == (["heal"] * proposes, proposes, True)
    assert leader.report.remedy is (Resolution.HEALING if proposes else Resolution.HEALED)


def test_a_majority_does_not_repair_a_document_that_only_an_operator_may_thaw(leader, monkeypatch):
    monkeypatch.setattr(divergence, "frozen_chains", lambda *_: {b"A"})
    leader.suspect()
    assert leader.testify(2, b"A") == leader.testify(3, b"B") == []
    assert (leader.events, leader.report.remedy, leader.holds) == (["frozen"], Resolution.FROZEN, False)


@pytest.mark.parametrize(("shard", "is_confirmed", "compares"), [(1, False, False), (1, True, True), (2, False, True)])
def test_a_document_is_not_compared_while_its_report_has_it_examined(leader, shard, is_confirmed, compares):
    leader.reports.open[shard, NAME] = REPORT
    leader.reports.equal[shard, NAME] = {1, 2, 3} if is_confirmed else {1}
    assert bool(leader.report_sum()) == compares

    leader.receive(CompareReply(1, 2, 1, leader.round, [NAME]))
    assert ((shard, NAME) in leader.reports.equal) == (not is_confirmed), "a confirmed replica may diverge again"


@pytest.mark.parametrize(
    ("known", "partings", "index"),
    [({}, (0, 5), 4), ({}, (0, 0), 4), ({}, (0, 3), 3), ({}, (3, 2), 2), ({"epoch": 0}, (0, 5), 5), ({"index": 0}, (6, 5), 5)],
)
def test_a_report_moves_only_to_an_earlier_command_or_another_epoch(leader, known, partings, index):
    leader.reports.keep(replace(REPORT, **known))
    answers = {peer: EvidenceReply(1, peer, 1, 1, b"B", b"", at, 0, b"") for peer, at in enumerate(partings, 2)}
    report = leader.reports.write(leader.replica, NAME, answers, {1: b"A", 2: b"B", 3: b"B"}, b"B", Resolution.HEALING)
    assert (report.epoch, report.index, report.log_index, report.right, report.misled) == (
        1,
        index,
        10 * index,
        ("n2", "n3"),
        True,
    )


def test_a_restart_keeps_settled_reports_and_those_of_local_documents(leader):
    leader.replica.cache.owns = lambda space, key: key == "a"
    settled = replace(REPORT, shard=2, remedy=Resolution.HEALED)
    stored = [REPORT, replace(REPORT, key="moved"), replace(REPORT, shard=3), settled]
    reports = detector.DivergenceDetector("n1", set(), {1: leader.replica}, stored).reports
    assert (reports.all(), reports.unsaved) == ([REPORT, settled], False)


def test_the_work_of_a_stopped_replica_is_dropped(leader):
    replicas = {1: leader.replica}
    leader.detector = detector.DivergenceDetector("n1", leader.connected, replicas, [REPORT])
    leader.run()
    leader.receive(CompareRequest(1, 2, 1, 1, 51, []))
    replicas.clear()
    leader.run(RETRY_MS)
    assert (leader.detector.compares, leader.detector.reports.all()) == (False, [])


@pytest.mark.parametrize("obstacle", ["none", "term", "sender", "leads", "damaged", "refused"])
def test_a_follower_takes_a_repair_only_from_its_current_leader(leader, obstacle, monkeypatch):
    replica, report = leader.replica, replace(REPORT, right=("n2", "n3"))
    vars(replica).update(serves=False, leads=obstacle == "leads", leader_node=None)
    replica.raft.leader, chain = 2, None if obstacle == "refused" else b"B"
    monkeypatch.setattr(divergence, "give_evidence", lambda replica, request: "evidence")
    monkeypatch.setattr(divergence, "take_over", lambda replica, verdict, settled, turn: chain if settled == 51 else None)
    assert leader.receive(EvidenceRequest(1, 2, 1, 1, *NAME, 51, b"B", 1, 1, []), str) == []
    replica.applied = 51
    assert leader.run(0, str) == ["evidence"]

    replica.health.may_compare = obstacle != "damaged"
    verdict = VerdictItem(1, 2 + (obstacle == "sender"), 1, 5 - (obstacle == "term"), report, True, b"record", [])
    assert leader.receive(verdict, HealedItem) == [HealedItem(1, 1, 2, *NAME, b"B")] * (obstacle == "none")
    rights = {"none": [("n1", "n2", "n3")], "damaged": [report.right], "refused": [report.right]}
    assert [each.right for each in leader.reports.all()] == rights.get(obstacle, [])


def test_a_sum_is_checked_only_once_the_paused_commands_before_it_have_finished(leader):
    leader.replica.cache.unready.busy = {NAME: Stub(lacked=50)}
    assert leader.report_sum(50) == []

    leader.replica.cache.unready.busy = {}
    leader.detector.housekeep(leader.replica, 0, leader.turn)
    assert len(leader.run(0, CompareRequest)) == 2


def test_a_comparison_waits_for_a_document_that_is_busy_with_a_later_entry(leader):
    leader.replica.cache.unready.busy = {NAME: Stub(lacked=50)}
    assert leader.report_sum(49) == []

    leader.replica.cache.unready.busy = {}
    assert len(leader.run(0, CompareRequest)) == 2


def test_a_follower_gives_evidence_only_after_the_documents_run(leader, monkeypatch):
    vars(leader.replica).update(serves=False, leads=False, leader_node=None)
    monkeypatch.setattr(divergence, "give_evidence", lambda replica, request: "evidence")
    leader.replica.cache.unready.busy = {NAME: Stub(lacked=50)}
    assert leader.receive(EvidenceRequest(1, 2, 1, 1, *NAME, 40, b"B", 1, 1, []), str) == []

    leader.replica.cache.unready.busy = {}
    assert leader.run(0, str) == ["evidence"]


def test_a_follower_compares_a_document_only_after_its_run(leader):
    leader.replica.cache.unready.busy = {NAME: Stub(lacked=51)}
    assert leader.receive(CompareRequest(1, 2, 1, 1, 50, [Stub(space=NAME[0], key=NAME[1])]), CompareReply) == []
