"""Tests of Raft's comparisons just below, at and just above their boundaries."""

from __future__ import annotations

import math
from contextlib import AbstractContextManager, nullcontext
from dataclasses import replace
from itertools import combinations_with_replacement, product

import pytest

from cluster.errors import ConfigurationInvalid, InvalidRequest, LogLost, StorageDamaged
from cluster.raft import configuration
from cluster.raft.config import RaftConfig
from cluster.raft.effects import LeaderLossReason, Role
from cluster.raft.election import BEHIND_ENTRIES, LOST_RETRIES_MAX, rank_of
from cluster.raft.events import (
    Campaign,
    ChangeConfiguration,
    Committed,
    Compact,
    Deadline,
    LeaderLost,
    LivenessChanged,
    PeerAcked,
    PeerUnreachable,
    Persisted,
    Read,
    SnapshotInstalled,
    Transfer,
)
from cluster.raft.lineage import TIMELINE_MAX, UNFORKED, Lineage, next_timeline, restored_timeline
from cluster.raft.log import Log, size_of
from cluster.raft.messages import Configuration, SnapshotMeta, SnapshotOffer
from tests.raft.network import TEST_CONFIG
from tests.raft.node import SHARD
from tests.raft.solo import (
    Solo,
    accept,
    append,
    appends,
    campaigning,
    elected,
    entry,
    following,
    leading,
    reject,
    run,
    timeout_now,
    to,
    vote_reply,
    vote_request,
)

TERM = 1_000
AROUND = (-1, 0, 1)
TIMEOUT_MS = TEST_CONFIG.election_timeout_ms_min
ENTRY_BYTES = size_of([b"x"])


def raises_if(condition: bool, error: type[Exception]) -> AbstractContextManager[object]:
    return pytest.raises(error) if condition else nullcontext()


def test_settings_are_valid_up_to_their_documented_limits() -> None:
    base = RaftConfig(resend_timeout_ms=1, lease_reads=True, lease_drift_ms=0)
    limits = {
        "election_timeout_ms_min": (10, 1_999),
        "resend_timeout_ms": (1, 999),
        "lease_drift_ms": (0, 999),
        "standby_delay_ms": (0, 0),
        "window_appends": (1, 64),
    }
    for lowest, names in [
        (0, "notice_after_ms tail_bytes_max promotion_lag_entries"),
        (1, "stagger_ms snapshot_retry_ms append_bytes_max uncommitted_bytes_max overloaded_retry_ms reads_pending_max"),
        (base.append_bytes_max, "window_bytes_max inflight_bytes_max"),
    ]:
        limits |= dict.fromkeys(names.split(), (lowest, math.inf))
    for name, (lowest, highest) in limits.items():
        for value in {edge + step for edge in (lowest, highest) for step in range(-2, 3)} - {math.inf}:
            with raises_if(not lowest <= value <= highest, ConfigurationInvalid):
                replace(base, **{name: value})


def test_a_replica_starts_only_if_its_log_matches_its_term_and_applied_index() -> None:
    for step in AROUND:
        with raises_if(step > 0, LogLost):
            Solo(term=1, log=[1, 1], applied=2 + step)
        with raises_if(step > 0, StorageDamaged):
            Solo(term=TERM, log=[TERM + step])


def test_a_pre_vote_counts_only_for_the_next_term_and_a_rejection_only_raises_the_term() -> None:
    for role, ahead, granted in product(Role, range(-1, 3), [False, True]):
        solo = {Role.CANDIDATE: campaigning, Role.LEADER: leading}.get(role, Solo)(term=TERM + 1)
        if role is Role.PRE_CANDIDATE:
            solo.step(Campaign())
        term = solo.core.term
        solo.receive(2, vote_reply(term + ahead, granted, pre=True))
        if not granted and ahead > 0:
            assert (solo.core.role, solo.core.term) == (Role.FOLLOWER, term + ahead)
        elif role is Role.PRE_CANDIDATE and ahead == 1:
            assert (solo.core.role, solo.core.term) == (Role.CANDIDATE, term + 1)
        else:
            assert (solo.core.role, solo.core.term) == (role, term)


def test_a_vote_needs_a_current_term_a_free_vote_and_a_complete_log() -> None:
    for ahead, vote, longer, pre in product(AROUND, range(4), AROUND, [False, True]):
        solo = Solo(term=TERM, vote=vote, log=[1, 1])
        effects = solo.receive(2, vote_request(TERM + ahead, (2 + longer, 1), pre=pre))
        granted = longer >= 0 and (ahead > 0 or (ahead == 0 and not pre and vote in (0, 2)))
        assert to(effects, 2) == [vote_reply(TERM + (ahead > 0 and (granted or not pre)), granted, pre=pre)]
        assert (effects.persist is not None) == (not pre and (ahead > 0 or (granted and not vote)))


def test_a_voter_stays_with_its_leader_for_exactly_an_election_timeout() -> None:
    for late_ms, pre, leases in product(AROUND, [False, True], [False, True]):
        solo = following(config=replace(TEST_CONFIG, lease_reads=leases))
        solo.now_ms += TIMEOUT_MS + late_ms
        assert to(solo.receive(3, vote_request(2, (0, 0), pre=pre)), 3) == [
            vote_reply(1 + (late_ms >= 0), late_ms >= 0, pre=pre)
        ]


def test_followers_campaign_in_rank_order_and_those_with_a_backlog_last() -> None:
    candidates = [1, 3, 4, 5]
    for replica, more in product(candidates, AROUND):
        backlog, rank = BEHIND_ENTRIES + more, rank_of(replica, candidates, SHARD, 1)
        turn_ms = (rank + (2 * 5 + 1 if more > 0 else 0)) * TEST_CONFIG.stagger_ms
        solo = Solo(replica=replica, voters=5, term=1, log=[1] * (3 + backlog), applied=3)
        solo.receive(2, append(1, (3 + backlog, 1), commit=3 + backlog))
        random_ms = solo.core.deadline_ms
        solo.step(LivenessChanged())
        assert solo.core.deadline_ms == min(random_ms, solo.now_ms + TIMEOUT_MS + turn_ms)
        solo.step(LeaderLost())
        assert solo.core.deadline_ms == solo.now_ms + turn_ms if turn_ms else solo.core.role is Role.PRE_CANDIDATE


def test_all_releases_compute_the_same_campaign_order() -> None:
    for shard, term in product([0, 1, 70_000], repeat=2):
        first = (shard * 2_654_435_761 + term * 40_503) % 2**32 // 2**16 % 7
        assert [rank_of((first + rank) % 7, list(range(7)), shard, term) for rank in range(7)] == list(range(7))


def test_a_rejected_campaign_is_retried_quickly_only_a_few_times() -> None:
    solo = following()
    solo.silent = {2}
    solo.step(LeaderLost())
    for attempt in range(LOST_RETRIES_MAX + 1):
        solo.stand()
        solo.receive(3, vote_reply(1, False, pre=True))
        assert (3 <= (solo.core.deadline_ms - solo.now_ms) / TEST_CONFIG.stagger_ms < 6) == (attempt < LOST_RETRIES_MAX)


def test_probes_back_off_up_to_an_election_timeout() -> None:
    solo = elected()
    solo.persist()
    start_ms, sent_ms = solo.now_ms, []
    for _ in range(12):
        solo.acked = {(peer, 1): solo.core.deadline_ms for peer in (2, 3)}
        if probes := appends(solo.at_deadline(), 2):
            assert probes == [append(1, (0, 0))]
            sent_ms.append(solo.now_ms - start_ms)
    assert sent_ms[:5] == [200, 600, 1_400, 2_400, 3_400]


def test_only_the_rejection_of_the_current_probe_moves_it() -> None:
    for step, hint in product(AROUND, range(1, 9)):
        solo = elected(term=1, snapshot=(3, 1), log=[1] * 4)
        effects = solo.receive(2, reject(2, 7 + step, (hint, 1)))
        assert [each.previous_index for each in appends(effects, 2)] == ([] if step or hint < 3 else [min(hint, 6)])
        assert solo.core.only_snapshot_helps(2) == (not step and hint < 3)


def test_byte_limits_apply_exactly() -> None:
    for spare in AROUND:
        limit = 2 * ENTRY_BYTES + spare
        solo = leading(config=replace(TEST_CONFIG, uncommitted_bytes_max=limit))
        assert [solo.propose(b"x").refusal is None for _ in range(3)] == [True, True, spare > 0]
        for name in ("window_bytes_max", "inflight_bytes_max"):
            solo = leading(voters=2, config=replace(TEST_CONFIG, append_bytes_max=1, **{name: limit}))
            assert len(appends(solo.propose(*[b"x"] * 5), 2)) == 2 + (spare > 0)
            assert solo.core.behind == {2: 1}


def test_only_a_response_that_changes_no_decision_may_wait() -> None:
    for event in (None, Read(1), Transfer(2)):
        solo = leading(term=TERM - 1, config=replace(TEST_CONFIG, notice_after_ms=10))
        solo.propose(b"x")
        solo.persist()
        assert not solo.core.may_wait(3, accept(TERM, 2))
        solo.receive(2, accept(TERM, 2))
        if event is not None:
            solo.step(event)
        for sender, ahead, further in product([3, 9], AROUND, AROUND):
            assert solo.core.may_wait(sender, accept(TERM + ahead, 2 + further)) == (
                sender == 3 and not (event or ahead or further)
            )
        assert not any(solo.core.may_wait(3, message) for message in (reject(TERM, 2, (0, 0)), vote_reply(TERM, True)))


def test_reports_count_only_for_their_own_term_and_position() -> None:
    for ahead, later in product(AROUND, repeat=2):
        solo = leading(term=TERM - 1)
        solo.step(Read(7))
        assert bool(solo.step(PeerAcked(2, TERM + ahead, solo.now_ms + later)).reads_ready) == (not ahead and later >= 0)
        solo.propose(b"x")
        solo.step(Persisted(TERM + ahead, solo.write[1] + later))
        assert solo.core.persisted_index == (1 if ahead or later else 2)
        solo = Solo(term=TERM, log=[TERM] * 2)
        solo.step(Committed(2 + later, TERM + ahead))
        assert solo.core.commit_index == (0 if ahead or later > 0 else 2 + later)


def test_an_append_must_agree_with_the_last_entry_of_the_snapshot() -> None:
    for first, count, ahead in product([2, 3], [1, 2, 3], AROUND):
        solo = Solo(term=TERM + 1, snapshot=(3, TERM))
        with raises_if(bool(ahead) and first + count > 3, StorageDamaged):
            effects = solo.receive(2, append(TERM + 1, (first - 1, 1), run(first, TERM + ahead, *[b"x"] * count)))
            assert to(effects, 2) == [accept(TERM + 1, max(3, first + count - 1), 3)]


def test_each_index_has_the_last_configuration_up_to_it() -> None:
    solo = following()
    solo.receive(2, append(1, (0, 0), run(1, 1, b"x", entry([1, 2, 3], [4]), b"x", entry([1, 2, 3], [4, 5]), b"x"), commit=3))
    snapshots = [solo.core.snapshot_at(index) for index in range(1, 6)]
    assert [(each.configured, len(each.configuration.learners)) for each in snapshots] == [
        (0, 0),
        (2, 1),
        (2, 1),
        (4, 2),
        (4, 2),
    ]
    assert (solo.core.configured_index, solo.core.committed_configured_index, solo.core.catch_up_index) == (4, 2, 3)
    assert [solo.core.entries(index, index, 99)[0].payloads for index in range(1, 6)] == [[b"x"], [b""], [b"x"], [b""], [b"x"]]


def test_searches_of_every_short_log_agree_with_a_list() -> None:
    for terms in combinations_with_replacement([1, 2, 4], 6):
        log = Log(Solo(term=4, log=terms).disk)
        ends = {term: index for index, term in enumerate(terms, 1)}
        for index, term in product(range(1, 7), range(1, 6)):
            assert log.newest_at_most(index, term) == sum(each <= term for each in terms[:index])
            assert log.term_ends_before(index)[::-1] == tuple((end, of) for of, end in ends.items() if end < index)
            shared = max((at for at in range(1, index + 1) if terms[at - 1] in (1, term)), default=0)
            assert log.committed_by(SnapshotMeta(index, term, Configuration((1,)), 0, ((index, 1),))) == shared
            if term <= terms[index - 1]:
                conflict = next((at for at in range(index, 7) if terms[at - 1] != term), None)
                assert log.first_conflict(run(index, term, *[b"x"] * 6)) == conflict


def test_a_slice_has_as_many_entries_as_fit() -> None:
    log = Log(Solo().disk)
    for first, count in [(1, 3), (4, 1), (5, 2)]:
        log.append(run(first, 1, *[b"x"] * count), count * ENTRY_BYTES)
    for first, last, count, spare in product(range(8), range(8), range(1, 6), AROUND):
        with raises_if(not 1 <= first <= last <= 6, KeyError):
            runs, size = log.slice(first, last, count * ENTRY_BYTES + spare)
            fitting = max(1, min(last - first + 1, count - (spare < 0)))
            assert (runs[0].first_index, runs[-1].last_index, size) == (first, first + fitting - 1, fitting * ENTRY_BYTES)


@pytest.mark.parametrize(("entries_max", "kept"), [(13, 12), (12, 12), (8, 6), (0, 0)])
def test_a_full_tail_is_trimmed_to_three_quarters(entries_max: int, kept: int) -> None:
    solo = leading(voters=1)
    solo.core.trim(0, unapplied=True)
    for _ in range(12):
        solo.propose(b"x")
    solo.persist()
    solo.core.trim(0)
    solo.core.trim(entries_max * ENTRY_BYTES, unapplied=True)
    assert solo.core.tail_bytes == kept * ENTRY_BYTES


def test_a_configuration_has_ordered_members_on_distinct_nodes() -> None:
    for voters in product(range(-1, 3), repeat=2):
        with raises_if(voters != (1, 2), InvalidRequest):
            configuration.check(Configuration(voters))
    for more in AROUND:
        with raises_if(more > 0, InvalidRequest):
            configuration.check(Configuration(tuple(range(1, configuration.MEMBERS_MAX + more + 1))))
    for replica, node in product([2, 3, 4], "ab"):
        with raises_if((replica, node) != (3, "b"), InvalidRequest):
            configuration.check(Configuration((1, 3), places=((1, "a"), (replica, node))))


def test_a_lineage_agrees_with_the_list_of_its_forks() -> None:
    for steps in product([1, 2], repeat=3):
        lineage, numbers = UNFORKED, [0]
        for fork, step in zip([2, 4, 6], steps, strict=True):
            numbers.append(numbers[-1] + step)
            parent, lineage = lineage, lineage.with_fork(fork, numbers[-1])
            lineage.check()
            assert (lineage.parent, lineage.fork, [0, *lineage.numbers]) == (parent, fork, numbers)
            assert (lineage == parent.with_fork(fork)) == (step == 1)
        for number, index in product(range(8), repeat=2):
            assert lineage.includes(number, index) == (number in numbers[index // 2 :])
    assert (UNFORKED.fork, UNFORKED.with_fork(2).with_fork(4)) == (0, Lineage((2, 4)))
    UNFORKED.with_fork(2, next_timeline(TIMELINE_MAX - 1, 0)).check()
    assert [restored_timeline(known, 7_999, number) for known in (3, 9) for number in (1, 2)] == [8, 9, 11, 12]


def test_a_learner_is_promoted_only_if_it_is_close_and_in_contact() -> None:
    for lag, late_ms in product([2, 3, 4], AROUND):
        solo = leading(learners=1, config=replace(TEST_CONFIG, promotion_lag_entries=3))
        solo.propose(*[b"x"] * lag)
        solo.now_ms += TIMEOUT_MS + late_ms
        assert (solo.step(ChangeConfiguration((1, 2, 3, 4))).refusal is None) == (lag <= 3 and late_ms <= 0)


def test_a_transfer_to_a_silent_node_needs_a_recent_response() -> None:
    for late_ms in AROUND:
        solo = leading()
        solo.silent = {2}
        solo.now_ms += TEST_CONFIG.resend_timeout_ms + late_ms
        assert (solo.step(Transfer(2)).refusal is None) == (late_ms < 0)


def test_only_its_target_can_decline_a_transfer() -> None:
    for sender, granted, pre, late_ms in product([2, 3, 4], [False, True], [False, True], AROUND):
        solo = leading(voters=4, term=TERM - 1)
        solo.step(Transfer(3))
        solo.receive(sender, vote_reply(TERM, granted, pre=pre))
        solo.now_ms += TEST_CONFIG.stagger_ms + late_ms
        solo.step(Deadline())
        assert (solo.core.transfer_refusal is None) == (sender == 3 and not granted and not pre and late_ms >= 0)


def test_a_successor_campaigns_only_with_the_exact_log_of_its_leader() -> None:
    for sender, more in product([2, 3], AROUND):
        solo = following(term=1, snapshot=(1_000, 1))
        solo.receive(sender, timeout_now(1, 1_000 + more))
        assert (
            (solo.core.role is Role.CANDIDATE) == (solo.core.loss is LeaderLossReason.HANDED_OVER) == (sender == 2 and not more)
        )


@pytest.mark.parametrize("reason", [LeaderLossReason.NO_MAJORITY, LeaderLossReason.DISK_HANGS])
def test_a_leader_steps_down_after_exactly_an_election_timeout(reason: LeaderLossReason) -> None:
    for event, late_ms in product([Deadline(), LivenessChanged()], AROUND):
        solo = leading()
        if reason is LeaderLossReason.DISK_HANGS:
            solo.propose(b"x")
            solo.acked = {(2, 1): solo.now_ms + 500}
        solo.now_ms += TIMEOUT_MS + late_ms
        assert solo.step(event).role_changed == (late_ms >= 0)
        assert solo.core.loss is (reason if late_ms >= 0 else LeaderLossReason.NONE)


def test_a_replica_follows_only_a_recently_listed_leader() -> None:
    for late_ms in AROUND:
        solo = Solo(term=1)
        solo.heard[2, 1] = solo.now_ms - TIMEOUT_MS - late_ms
        assert (solo.step(LivenessChanged()).role_changed, solo.core.leader) == ((True, 2) if late_ms < 0 else (False, None))
        solo.receive(3, append(1, (0, 0)))
        for rival in (2, 4):
            with pytest.raises(StorageDamaged):
                solo.receive(rival, append(1, (0, 0)))
        solo.receive(2, append(2, (0, 0)))
        assert solo.core.loss is LeaderLossReason.LATER_TERM


def test_a_snapshot_is_installed_only_if_the_log_lacks_its_last_entry() -> None:
    for index, term in product(range(1, 6), [1, 2]):
        solo = Solo(term=2, log=[1] * 4, applied=2)
        meta, is_needed = SnapshotMeta(index, term, solo.configuration), index > (4 if term == 1 else 2)
        effects = solo.receive(2, SnapshotOffer(2, meta))
        assert (solo.core.needs_snapshot(meta), not to(effects, 2), solo.core.catch_up_index) == (is_needed, is_needed, index)
        if is_needed or index <= 2:
            effects = solo.step(SnapshotInstalled(2, meta))
        assert to(effects, 2) == [accept(2, max(2, index), max(2, index))]
        assert (solo.core.snapshot.index, solo.core.last_index) == ((index, index) if is_needed else (0, 4))


def test_a_follower_gets_a_snapshot_only_if_its_next_entry_is_compacted() -> None:
    for compacted in (1, 2, 3, 4):
        solo = leading(config=replace(TEST_CONFIG, window_appends=1))
        for index in (2, 3, 4):
            solo.propose(b"x")
            solo.persist()
            solo.receive(2, accept(1, index))
        solo.core.applied_to(4)
        assert [solo.step(Compact(compacted)).persist is None for _ in range(2)] == [False, True]
        assert solo.receive(3, accept(1, 2)).snapshot_to == ([3] if compacted >= 3 else [])
        assert appends(solo.receive(3, vote_request(2, (2, 1), pre=True)), 3)[0].previous_index == (4 if compacted >= 3 else 2)
        assert (solo.step(Transfer(3)).refusal is None) == (compacted < 3)


def test_an_unreachable_follower_is_probed_after_exactly_the_resend_timeout() -> None:
    for event, late_ms in product([Deadline(), LivenessChanged()], AROUND):
        solo = leading()
        assert not to(solo.step(PeerUnreachable(2)), 2)
        solo.acked = {(2, 1): solo.now_ms}
        solo.now_ms += TEST_CONFIG.resend_timeout_ms + late_ms
        assert to(solo.step(event), 2) == ([append(1, (1, 1))] if late_ms >= 0 else [])


def test_a_lease_ends_one_clock_drift_before_its_promises() -> None:
    solo = Solo(config=replace(TEST_CONFIG, lease_reads=True))
    solo.now_ms += TIMEOUT_MS  # a replica starts with a promise
    solo.lead()
    solo.acked = {(2, 1): solo.now_ms}
    end_ms = solo.now_ms + TIMEOUT_MS - TEST_CONFIG.lease_drift_ms
    assert [solo.core.lease_holds(end_ms + late_ms) for late_ms in AROUND] == [True, False, False]


def test_only_a_new_acknowledgement_postpones_the_resend() -> None:
    for index in (1, 2):
        solo = leading(voters=2)
        solo.propose(b"x")
        solo.propose(b"x")
        solo.now_ms += 50
        solo.receive(2, accept(1, index, 1))
        solo.acked = {(2, 1): solo.now_ms}
        assert bool(to(solo.at_deadline(), 2)) == (index == 1)


def test_logs_that_diverge_in_compacted_entries_need_a_snapshot() -> None:
    for compacted, hint_term in product([3, 4], [1, 2, 3]):
        solo = elected(term=3, snapshot=(compacted, 2), log=[2] * 3)
        effects = solo.receive(2, reject(4, compacted + 3, (compacted + 1, hint_term)))
        assert effects.snapshot_to == ([2] if hint_term < 2 else [])


def test_an_append_directly_after_the_snapshot_must_name_its_term() -> None:
    for ahead in AROUND:
        (reply,) = to(Solo(term=TERM, snapshot=(3, TERM)).receive(2, append(TERM + 1, (3, TERM + ahead))), 2)
        assert reply.rejected == bool(ahead)
