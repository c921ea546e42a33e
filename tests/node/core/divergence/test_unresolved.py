"""Tests for unresolved divergence: which operations wait for the verdict, which must not, and which responses count."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from cluster.foundation.session.operations import Kind, Reply
from cluster.ids import NodeId
from cluster.node.core.divergence import detector
from cluster.node.core.divergence.follower import FollowerComparer
from cluster.node.core.peers.lanes import Lane
from cluster.shard.compaction import CompactionConfig
from cluster.shard.health import HealthEvent
from cluster.shard.messages.divergence import Resolution, Side
from tests.node.core.divergence.frozen_documents import report_on
from tests.node.core.nondeterminism import (
    MARKER,
    claim,
    followers_of,
    healed,
    lead,
    leader_of,
    leaky,
    led_by_one_that_differs,
    planted,
    replica_of,
    reports,
    restarted,
    state,
    transfer,
    with_one_that_differs,
)
from tests.node.core.snapshot.laggards import Tap
from tests.node.core.world import Client, SimulatedNode, World, failure_of

pytestmark = pytest.mark.slow

FAR_BEHIND = CompactionConfig(every_entries=4, kept_entries=4, lagging_entries=8)


def differing_without_the_third(seed: int = 1) -> tuple[World, SimulatedNode, SimulatedNode, SimulatedNode]:
    """Two replicas differ about `a`, and the third, whose answer decides, needs a snapshot. Returns (world, leader, follower,
    third).
    """
    world, victim, _ = with_one_that_differs(seed=seed, compaction=FAR_BEHIND)
    leader = leader_of(world)
    assert world.client(leader.name).insist(Kind.CREATE, "b", space="board").failure is None
    world.run(300)
    third = next(node for node in followers_of(world) if node is not victim)
    third.crash(lose_unsynced=False)
    client = world.client(leader.name)
    for cell in range(30):
        assert beside(client, cell).failure is None
        world.run(30)
    assert claim(client, 1, MARKER).failure is None
    world.run_until(
        lambda: any(report.remedy is Resolution.WAITING for report in leader.core.replica_set.divergences.reports.all())
    )
    world.run(500)
    return world, leader, victim, third


def beside(client: Client, cell: int) -> Reply:
    return client.insist(Kind.SEND, "b", "claim", {"cell": cell, "owner": "ann"}, space="board")


def test_a_shard_progresses_when_its_quorum_needs_a_snapshot_withheld_by_a_dispute() -> None:
    """The examination waits for entries in flight, whose commit needs a replica that waits for a snapshot.

    Withholding that snapshot until the examination ends would deadlock.
    """
    world, leader, victim, third = differing_without_the_third()
    victim.crash(lose_unsynced=False)
    third.boot()
    client = world.client(leader.name)
    number = client.submit(Kind.SEND, "b", "claim", {"cell": 99, "owner": "ann"}, space="board")
    world.run_until(lambda: number in client.replies, within_ms=5_000)
    assert client.replies[number][0].failure is None
    assert report_on(leader).remedy is Resolution.WAITING, "a copy of the leader's state decides nothing"
    world.run_until(lambda: report_on(leader).remedy is Resolution.FROZEN, within_ms=40_000)
    assert report_on(leader).right == ()
    assert replica_of(third).cache.get("board", "a").frozen


def test_a_voter_without_evidence_of_its_own_is_not_waited_for() -> None:
    world, leader, _, third = differing_without_the_third()
    assert replica_of(third).applied < replica_of(leader).raft.snapshot.index
    third.boot()
    world.run_until(lambda: report_on(leader).remedy is Resolution.FROZEN, within_ms=4_000)
    assert report_on(leader).right == ()
    world.run_until(lambda: replica_of(third).applied == replica_of(leader).applied, within_ms=4_000)
    assert replica_of(third).stored.copied_through == 0, "nothing is in doubt any more when it is sent"
    assert replica_of(leader).cache.unready.doubts.withheld == frozenset()
    assert beside(world.client(third.name), 99).failure is None, "its neighbours go on"


def test_a_voter_that_is_only_partitioned_is_waited_for_although_it_was_offered_a_snapshot() -> None:
    """It has the whole log and can run the command, so it does not need the snapshot."""
    world, victim, _ = with_one_that_differs()
    leader = leader_of(world)
    third = next(node for node in followers_of(world) if node is not victim)
    world.delay_ms = lambda sender, receiver, lane: 3_000.0 if third.name in (sender, receiver) else 0.0
    assert claim(world.client(leader.name), 1, MARKER).failure is None
    world.run_until(lambda: bool(replica_of(leader).cache.unready.doubts.documents), within_ms=1_000)
    replica_of(leader).snapshots_wanted = [replica_of(third).replica]
    world.run(2_500)
    assert report_on(leader).remedy is Resolution.WAITING
    world.delay_ms = lambda sender, receiver, lane: 0.0
    world.run_until(lambda: healed(world), within_ms=10_000)
    assert report_on(leader).wrong == (victim.name,)


def test_a_suspected_difference_survives_the_leader_that_found_it() -> None:
    """The next leader is the diverged replica, which must not spread its state by a snapshot."""
    world, victim, leaking = with_one_that_differs(compaction=FAR_BEHIND)
    leader = leader_of(world)
    third = next(node for node in followers_of(world) if node is not victim)
    world.delay_ms = lambda sender, receiver, lane: 5_000.0 if lane is Lane.BULK and sender == third.name else 0.0
    assert claim(world.client(leader.name), 1, MARKER).failure is None
    world.run_until(lambda: bool(victim.core.replica_set.divergences.reports.all()), within_ms=500)
    assert report_on(victim).remedy is Resolution.WAITING, "it is told while the third is still being heard"
    assert leader.core.replica_set.divergences.reports.news == [], "and logged when it is known what follows"
    leader.crash(lose_unsynced=False)
    world.run_until(lambda: replica_of(victim).serves or replica_of(third).serves)
    lead(world, victim)
    world.run_until(lambda: ("board", "a") in replica_of(victim).cache.unready.doubts.documents, within_ms=2_000)
    world.delay_ms = lambda sender, receiver, lane: 0.0
    leaking.clear()
    leader.boot()
    world.run_until(lambda: healed(world), within_ms=20_000)
    assert report_on(third).wrong == (victim.name,)
    assert state(third)["board"][1]["owner"] == MARKER


def test_the_next_leader_reports_that_its_predecessors_responses_were_wrong() -> None:
    """The leader that found the difference opened the report. The next leader, which was right, decides."""
    world, wrong = led_by_one_that_differs()
    right, third = followers_of(world)
    third.crash(lose_unsynced=False)
    assert claim(world.client(wrong.name), 1, MARKER).failure is None
    world.run_until(
        lambda: any(report.remedy is Resolution.WAITING for report in right.core.replica_set.divergences.reports.all())
    )
    lead(world, right)
    assert not report_on(right).misled, "nobody knows yet who is wrong"
    third.boot()
    world.run_until(lambda: healed(world), within_ms=10_000)
    report = report_on(right)
    assert (report.leader, report.wrong, report.misled) == (wrong.name, (wrong.name,), True)


def test_a_rejoining_voter_is_queried_immediately() -> None:
    world, victim, _ = with_one_that_differs()
    leader = leader_of(world)
    third = next(node for node in followers_of(world) if node is not victim)
    third.crash(lose_unsynced=False)
    assert claim(world.client(leader.name), 1, MARKER).failure is None
    world.run_until(
        lambda: any(report.remedy is Resolution.WAITING for report in leader.core.replica_set.divergences.reports.all())
    )
    world.run(1_300)
    third.boot()
    world.run_until(lambda: replica_of(third).applied == replica_of(leader).applied)
    world.run_until(lambda: healed(world), within_ms=100)


def test_a_copied_state_does_not_outvote_a_replica_that_ran_the_command() -> None:
    """This also holds when the replica with the copy leads: it knows that its state is a copy."""
    world, leader, victim, third = differing_without_the_third()
    third.boot()
    victim.crash(lose_unsynced=False)
    assert beside(world.client(leader.name), 99).failure is None
    world.run_until(lambda: bool(third.core.replica_set.divergences.reports.all()))
    leader.crash(lose_unsynced=False)
    victim.boot()
    world.run_until(lambda: replica_of(third).serves or replica_of(victim).serves)
    lead(world, third)
    leader.boot()
    world.run_until(lambda: all(known and known[0].settled for known in reports(world).values()), within_ms=40_000)
    assert {known[0].remedy for known in reports(world).values()} == {Resolution.FROZEN}
    assert report_on(third).right == ()
    assert state(victim)["board"][1]["owner"] == "its-own-host", "nobody was overruled"
    assert state(third)["board"][1]["owner"] == MARKER
    assert beside(world.client(third.name), 100).failure is None, "its neighbours go on"


def test_a_copy_has_no_vote_even_if_its_snapshot_finished_without_a_dispute() -> None:
    """The last chunk comes from a leader that has restarted and forgotten the difference."""
    world, leader, victim, third = differing_without_the_third()
    tap = Tap(world)
    tap.loses = lambda chunk: bool(chunk.end)
    world.cut_off(victim.name)
    third.boot()
    world.client(leader.name).submit(Kind.SEND, "b", "claim", {"cell": 99, "owner": "ann"}, space="board")
    world.run_until(lambda: b"board\0a" in tap.records)
    world.run(10)
    for node in (leader, third):
        node.crash(lose_unsynced=False)
    tap.loses = lambda chunk: False
    world.boot_all()
    world.run_until(lambda: replica_of(third).cache.generation > 0)
    assert tap.records[b"board\0a"] == 1, "it went on, and did not begin again"
    world.reconnect()
    world.run_until(lambda: report_on(victim).settled, within_ms=40_000)
    assert report_on(victim).remedy is Resolution.FROZEN
    assert state(victim)["board"][1]["owner"] == "its-own-host", "nobody was overruled"


def test_a_report_may_stay_open_for_days(monkeypatch: pytest.MonkeyPatch) -> None:
    """A halted voter never answers. The backoff must not overflow a float after 1,024 examinations."""
    for name in ("ANSWER_MS", "RETRY_MS", "RETRY_MS_MAX"):
        monkeypatch.setattr(detector, name, 5.0)
    world, victim, _ = with_one_that_differs(nodes=5, replication_factor=5)
    halted = replica_of(next(node for node in followers_of(world) if node is not victim))
    halted.health = halted.health.after(HealthEvent.APPLY_FAILED, "no memory")
    leader = leader_of(world)
    assert claim(world.client(leader.name), 1, MARKER).failure is None
    world.run(6_000)
    assert report_on(leader).remedy is Resolution.HEALING


def test_a_document_is_examined_again_if_the_differing_replica_did_not_answer() -> None:
    """All answers come too late, so there is nothing to report yet."""
    world, victim, _ = with_one_that_differs()
    leader = leader_of(world)
    assert claim(world.client(leader.name), 1, MARKER).failure is None
    world.run_until(lambda: bool(replica_of(leader).cache.unready.held))
    world.delay_ms = lambda sender, receiver, lane: 1_500.0 if lane is Lane.BULK and receiver == leader.name else 0.0
    world.run(1_200)
    assert leader.core.replica_set.divergences.reports.all() == []
    world.delay_ms = lambda sender, receiver, lane: 0.0
    world.run_until(lambda: healed(world))
    assert report_on(leader).wrong == (victim.name,)


def test_the_log_is_kept_for_a_lagging_voter_whose_answer_decides() -> None:
    """No snapshot is sent while it is unknown which state is right. If the log were truncated, the voter could not run the
    command.
    """
    small = CompactionConfig(every_entries=4, kept_entries=2, lagging_entries=2)
    world, victim, _ = with_one_that_differs(compaction=small)
    client = world.client(leader_of(world).name)
    assert client.insist(Kind.CREATE, "b", space="board").failure is None
    world.run(1_000)
    third = next(node for node in followers_of(world) if node is not victim)
    third.crash(lose_unsynced=False)
    assert claim(client, 1, MARKER).failure is None
    leader = leader_of(world)
    world.run_until(lambda: bool(leader.core.replica_set.divergences.reports.open))
    for cell in range(20):
        assert beside(client, cell).failure is None, "its neighbours go on"
    third.boot()
    world.run_until(lambda: healed(world), within_ms=10_000)
    assert reports(world)[leader_of(world).name][0].wrong == (victim.name,)
    first = replica_of(leader_of(world)).log.snapshot.index
    for cell in range(20):
        assert client.insist(Kind.SEND, "b", "claim", {"cell": cell, "owner": "bob"}, space="board").failure is None
    assert replica_of(leader_of(world)).log.snapshot.index > first, "it is cut again afterwards"


def test_a_majority_decides_while_the_diverged_replica_is_offline() -> None:
    world, victim, leaking = with_one_that_differs()
    leader = leader_of(world)
    third = next(node for node in followers_of(world) if node is not victim)
    third.crash(lose_unsynced=False)
    assert claim(world.client(leader.name), 1, MARKER).failure is None
    world.run_until(
        lambda: any(report.remedy is Resolution.WAITING for report in leader.core.replica_set.divergences.reports.all())
    )
    victim.crash(lose_unsynced=False)
    third.boot()
    world.run_until(lambda: report_on(leader).remedy is Resolution.HEALING, within_ms=20_000)
    assert set(report_on(leader).right) == {leader.name, third.name}
    assert report_on(leader).wrong == (victim.name,)
    leaking.clear()
    victim.boot()
    world.run_until(lambda: healed(world), within_ms=40_000)


def test_a_repaired_leader_is_healthy_while_another_divergence_is_undecided() -> None:
    """One of five voters is away. About one document it is two against two, about another three against one. No replica is
    wrong about the first.
    """
    leaks: dict[NodeId, str] = {}
    world = planted(lambda name: leaks.get(name, ""), nodes=5, replication_factor=5)
    assert world.client(leader_of(world).name).insist(Kind.CREATE, "b", space="board").failure is None
    wrong = leader_of(world)
    away, *others = [node for node in world.nodes.values() if node is not wrong]
    leaks |= {wrong.name: "a-host", others[0].name: "a-host"}
    for node in (wrong, others[0]):
        restarted(world, node)
    lead(world, wrong)
    away.crash(lose_unsynced=False)
    client = world.client(wrong.name)
    told = client.insist(Kind.SEND, "b", "claim", {"cell": 1, "owner": MARKER}, space="board")
    assert told.failure is None
    world.run_until(lambda: ("b", Resolution.WAITING) in {(each.key, each.remedy) for each in reports(world)[wrong.name]})
    replica_of(others[0]).save_all(others[0].core._turn)  # or replay would make it right
    assert claim(client, 0, "ann").failure is None
    world.run(100)
    leaks.pop(others[0].name)
    restarted(world, others[0])
    lead(world, wrong)
    assert claim(world.client(wrong.name), 1, MARKER).failure is None
    world.run_until(lambda: bool(replica_of(wrong).health.diverged))
    world.run_until(lambda: replica_of(wrong).health.may_lead, within_ms=10_000)
    open_now = {each.key: each for each in wrong.core.replica_set.divergences.reports.open.values()}
    assert open_now["b"].right == ()
    assert not replica_of(wrong).health.diverged
    away.boot()
    world.run_until(
        lambda: all(not node.core.replica_set.divergences.reports.open for node in world.nodes.values()), within_ms=40_000
    )
    assert len(set(world.records("a", "board"))) == len(set(world.records("b", "board"))) == 1


def test_a_divergence_in_a_followers_first_digest_is_found_if_the_leaders_began_later() -> None:
    """After a crash of all nodes, the leader's sums begin later than the follower's.

    The diverging command is the document's last.
    """
    world, leaking = leaky()
    assert world.client(leader_of(world).name).insist(Kind.CREATE, "b", space="board").failure is None
    victim = followers_of(world)[0]
    leaking.add(victim.name)
    restarted(world, victim)
    others = [node for node in world.nodes.values() if node is not victim]
    world.delay_ms = lambda sender, receiver, lane: 10_000.0 if sender == victim.name else 0.0
    client = world.client(leader_of(world).name)
    assert claim(client, 1, MARKER).failure is None
    world.run_until(lambda: 1 in state(victim)["board"])
    replica_of(victim).save_all(victim.core._turn)
    world.run(100)
    victim.crash(lose_unsynced=False)
    world.delay_ms = lambda sender, receiver, lane: 0.0
    leaking.clear()
    for cell in range(3):
        assert beside(client, cell).failure is None
    world.run(100)
    for node in others:
        replica_of(node).save_all(node.core._turn)
    world.run(100)
    for node in others:
        node.crash(lose_unsynced=False)
    for node in others:
        node.boot()
    world.run_until(lambda: any(replica_of(node).serves for node in others))
    assert claim(world.client(leader_of(world).name), 2, "ann").failure is None
    victim.boot()
    world.run_until(lambda: replica_of(victim).applied == replica_of(leader_of(world)).applied)
    assert replica_of(victim).digest.origin < replica_of(leader_of(world)).digest.origin
    world.run_until(lambda: healed(world), within_ms=5_000)
    assert report_on(victim).wrong == (victim.name,)
    assert state(victim)["board"][1]["owner"] == MARKER


def test_a_decision_stands_when_a_member_of_the_majority_is_offline() -> None:
    world, victim, _ = with_one_that_differs()
    leader = leader_of(world)
    third = next(node for node in followers_of(world) if node is not victim)
    world.delay_ms = lambda sender, receiver, lane: 300.0 if lane is Lane.BULK and sender == third.name else 0.0
    assert claim(world.client(leader.name), 1, MARKER).failure is None
    world.run_until(lambda: bool(victim.core.replica_set.divergences.reports.all()))
    world.delay_ms = lambda sender, receiver, lane: 5_000.0 if lane is Lane.BULK and receiver == victim.name else 0.0
    world.run_until(
        lambda: bool(third.core.replica_set.divergences.reports.all()) and bool(report_on(third).right), within_ms=2_000
    )
    leader.crash(lose_unsynced=False)
    world.delay_ms = lambda sender, receiver, lane: 0.0
    assert report_on(victim).wrong != (), "it was not healed"
    world.run_until(lambda: replica_of(victim).serves or replica_of(third).serves)
    lead(world, third)
    world.run_until(lambda: state(victim)["board"][1]["owner"] == MARKER, within_ms=3_000)
    assert report_on(third).remedy is Resolution.HEALING
    assert set(report_on(third).right) == {leader.name, third.name}
    leader.boot()
    world.run_until(lambda: healed(world), within_ms=20_000)


def test_a_leader_that_missed_the_decision_learns_it_from_a_follower(monkeypatch: pytest.MonkeyPatch) -> None:
    """The leader has a report of its own, whose chains are outdated."""
    monkeypatch.setattr(FollowerComparer, "_take_over", lambda *given: None)
    world, victim, _ = with_one_that_differs()
    leader = leader_of(world)
    third = next(node for node in followers_of(world) if node is not victim)
    assert claim(world.client(leader.name), 1, MARKER).failure is None
    world.run_until(lambda: bool(third.core.replica_set.divergences.reports.all()) and bool(report_on(third).right))
    assert claim(world.client(leader.name), 2, "ann").failure is None
    world.run(100)
    monkeypatch.undo()
    monkeypatch.setattr(leader.core.replica_set.divergences._follower, "ask", lambda *given: None)  # as if it needed a snapshot
    stale = tuple(Side(bytes(len(side.chain)), side.nodes) for side in report_on(third).sides)
    third.core.replica_set.divergences.reports.keep(replace(report_on(third), remedy=Resolution.WAITING, right=(), sides=stale))
    lead(world, third)
    world.run_until(lambda: state(victim)["board"][1]["owner"] == MARKER, within_ms=5_000)
    assert set(report_on(third).right) >= {leader.name, third.name}


def assert_held_until_healed(world: World, victim: SimulatedNode, client: Client) -> None:
    """The victim comes to lead, and takes no command for the document before it is healed."""
    transfer(world, leader_of(world), victim)
    world.run_until(lambda: replica_of(victim).request_tracker.led_term is not None)
    refused = world.client(victim.name).call(Kind.SEND, "a", "claim", {"cell": 2, "owner": "ann"}, space="board")
    assert "being compared" in failure_of(refused).message
    world.delay_ms = lambda sender, receiver, lane: 0.0
    world.run_until(lambda: healed(world), within_ms=20_000)
    assert claim(client, 2, "ann").failure is None


def test_a_new_leader_accepts_no_command_for_a_disputed_document() -> None:
    world, victim, _ = with_one_that_differs()
    leader = leader_of(world)
    third = next(node for node in followers_of(world) if node is not victim)
    client = world.client(leader.name)
    assert client.insist(Kind.CREATE, "b", space="board").failure is None
    for cell in range(detector.ANSWERS_SOON_ENTRIES + 1):
        assert beside(client, cell).failure is None
    world.delay_ms = lambda sender, receiver, lane: 5_000.0 if lane is Lane.BULK and sender == third.name else 0.0
    assert claim(client, 1, MARKER).failure is None
    world.run_until(lambda: bool(victim.core.replica_set.divergences.reports.all()))
    assert_held_until_healed(world, victim, client)


def test_followers_notify_a_new_leader_of_a_dispute_immediately() -> None:
    """Else it would take commands for the document until their next round of reminders."""
    world, victim, _ = with_one_that_differs()
    leader = leader_of(world)
    third = next(node for node in followers_of(world) if node is not victim)
    world.delay_ms = lambda *link: 5_000.0 if link == (leader.name, third.name, Lane.BULK) else 0.0
    assert claim(world.client(leader.name), 1, MARKER).failure is None
    world.run_until(lambda: bool(victim.core.replica_set.divergences.reports.all()))
    world.run(200)
    assert not third.core.replica_set.divergences.reports.all()
    transfer(world, leader, third)
    world.run_until(lambda: bool(third.core.replica_set.divergences.reports.all()), within_ms=detector.RETRY_MS / 4)
    assert report_on(third).leader == leader.name, "it has not found the difference anew"


def outvoted_and_not_healed(monkeypatch: pytest.MonkeyPatch, world: World, victim: SimulatedNode) -> None:
    """The majority decides against the victim, which gets the report but not the record."""
    monkeypatch.setattr(FollowerComparer, "_take_over", lambda *given: None)
    assert claim(world.client(leader_of(world).name), 1, MARKER).failure is None
    world.run_until(lambda: bool(victim.core.replica_set.divergences.reports.all()) and bool(report_on(victim).right))
    world.run(50)
    monkeypatch.undo()


def test_a_new_leader_that_was_outvoted_takes_no_command_for_the_document(monkeypatch: pytest.MonkeyPatch) -> None:
    world, victim, _ = with_one_that_differs()
    leader = leader_of(world)
    client = world.client(leader.name)
    assert client.insist(Kind.CREATE, "b", space="board").failure is None
    for cell in range(detector.ANSWERS_SOON_ENTRIES + 1):
        assert beside(client, cell).failure is None
    outvoted_and_not_healed(monkeypatch, world, victim)
    world.delay_ms = lambda sender, receiver, lane: 300.0 if lane is Lane.BULK else 0.0
    assert_held_until_healed(world, victim, client)


def test_a_new_leader_that_was_outvoted_makes_no_majority_with_a_snapshot(monkeypatch: pytest.MonkeyPatch) -> None:
    """A copy of the wrong state must not overrule the correct replica."""
    world, victim, _ = with_one_that_differs()
    leader = leader_of(world)
    third = next(node for node in followers_of(world) if node is not victim)
    outvoted_and_not_healed(monkeypatch, world, victim)
    replica_of(third).found_unreadable("a record is rotten", third.core._turn)
    world.delay_ms = lambda sender, receiver, lane: 3_000.0 if lane is Lane.BULK and sender == leader.name else 0.0
    transfer(world, leader, victim)
    world.run_until(lambda: replica_of(victim).request_tracker.led_term is not None)
    world.run(2_000)
    world.delay_ms = lambda sender, receiver, lane: 0.0
    world.run_until(lambda: report_on(leader).settled and not replica_of(third).health.damaged, within_ms=40_000)
    assert state(leader)["board"][1]["owner"] == MARKER


def test_an_outvoted_leader_that_is_now_correct_holds_the_document_only_once() -> None:
    """The report goes on naming it as wrong while a voter is away."""
    world, victim, leaking = with_one_that_differs(nodes=5, replication_factor=5)
    next(node for node in followers_of(world) if node is not victim).crash()
    assert claim(world.client(leader_of(world).name), 1, MARKER).failure is None
    world.run(500)
    leaking.clear()
    victim.core.replica_set.divergences.reports.keep(
        report_on(leader_of(world))
    )  # only its own copy said that it took over the record
    world.run_until(lambda: not victim.core.replica_set.divergences.reports.unsaved)
    world.run(10)
    victim.crash(lose_unsynced=False)
    victim.boot()
    world.run(500)
    lead(world, victim)
    assert report_on(victim).wrong == (victim.name,)
    world.delay_ms = lambda sender, receiver, lane: 300.0 if lane is Lane.BULK else 0.0
    for _ in range(12):
        world.run(200)
        assert not replica_of(victim).cache.unready.held


def test_a_second_difference_is_found_while_the_first_report_waits_for_a_voter() -> None:
    """An open report does not exempt a document from comparison."""
    world, victim, _ = with_one_that_differs(nodes=5, replication_factor=5)
    next(node for node in followers_of(world) if node is not victim).crash()
    client = world.client(leader_of(world).name)
    for cell in (1, 2):
        assert claim(client, cell, MARKER).failure is None
        world.run(3_000)
        assert state(victim)["board"][cell]["owner"] == MARKER


def test_a_leader_that_differs_while_an_earlier_report_waits_for_a_voter_is_outvoted() -> None:
    world, victim, _ = with_one_that_differs(nodes=5, replication_factor=5)
    next(node for node in followers_of(world) if node is not victim).crash()
    assert claim(world.client(leader_of(world).name), 1, MARKER).failure is None
    world.run(500)
    lead(world, victim)
    world.run(1_500)
    assert claim(world.client(victim.name), 2, MARKER).payload == b'"its-own-host"'
    world.run_until(lambda: state(victim)["board"][2]["owner"] == MARKER, within_ms=3_000)
    assert report_on(victim).misled


def test_a_leader_does_not_reuse_comparisons_from_its_earlier_term(monkeypatch: pytest.MonkeyPatch) -> None:
    """It has been outvoted since, under the same report."""
    world, victim, _ = with_one_that_differs(nodes=5, replication_factor=5)
    leader = leader_of(world)
    next(node for node in followers_of(world) if node is not victim).crash()
    assert claim(world.client(leader.name), 1, MARKER).failure is None
    for node in (victim, leader):
        world.run(1_500)
        lead(world, node)
    monkeypatch.setattr(FollowerComparer, "_take_over", lambda *given: None)
    assert claim(world.client(leader.name), 2, MARKER).failure is None
    world.run(1_500)
    monkeypatch.undo()
    world.delay_ms = lambda sender, receiver, lane: 300.0 if lane is Lane.BULK else 0.0
    transfer(world, leader, victim)
    world.run_until(lambda: replica_of(victim).request_tracker.led_term is not None)
    refused = world.client(victim.name).call(Kind.SEND, "a", "claim", {"cell": 3, "owner": "ann"}, space="board")
    assert "being compared" in failure_of(refused).message
    world.delay_ms = lambda sender, receiver, lane: 0.0
    world.run_until(lambda: state(victim)["board"][2]["owner"] == MARKER, within_ms=3_000)
