"""Tests that divergence caused by a nondeterministic handler is detected, reported and repaired without losing a command."""

from __future__ import annotations

import contextlib
import random

import msgspec
import pytest

from cluster.errors import RetryableError, StorageDamaged
from cluster.foundation.session.operations import Kind
from cluster.ids import LogIndex, NodeId, ShardId
from cluster.node.core.peers.lanes import Lane
from cluster.shard import divergence
from cluster.shard.map.hashing import key_hash
from cluster.shard.messages.divergence import (
    ChainMark,
    CompareReply,
    CompareRequest,
    Divergence,
    DivergenceItem,
    EvidenceRequest,
    Resolution,
    Side,
    VerdictItem,
)
from cluster.shard.model.document import FREEZE_AFTER_DIVERGENCE
from cluster.shard.persistence.split_data import NO_HEIR
from cluster.shard.placement.move import Action
from cluster.shard.replica import ShardReplica
from cluster.shard.storage.engine import Family
from cluster.shard.storage.keys import EPOCH_MAX
from tests.node.core.nondeterminism import (
    MARKER,
    claim,
    followers_of,
    healed,
    leader_of,
    leaky,
    led_by_one_that_differs,
    planted,
    replica_of,
    reports,
    restarted,
    state,
    with_one_that_differs,
)
from tests.node.core.tally import session_id
from tests.node.core.world import SHORT_LOGS, SimulatedNode, World, failure_of, tallies
from tests.shard.storage.rows import all_rows


def test_diverged_follower_is_found_named_and_healed_without_losing_a_command() -> None:
    world, victim, _ = with_one_that_differs()
    client = world.client(leader_of(world).name)
    for cell in range(3):
        assert claim(client, cell, "ann").failure is None
    answer = claim(client, 3, MARKER)
    assert (answer.failure, answer.payload, answer.index) == (None, b'"the-host"', 5)
    world.run_until(lambda: healed(world))
    report = leader_of(world).core.replica_set.divergences.reports.all()[0]
    assert (report.space, report.key, report.epoch, report.index, report.channel) == ("board", "a", 1, 5, "claim")
    assert report.field == "board/3/owner"
    assert report.differs == ("answer", "state")
    assert set(report.right) == set(world.names) - {victim.name}
    assert report.wrong == (victim.name,)
    assert not report.misled
    assert leader_of(world).core.replicas[ShardId(report.shard)].raft.term_of(LogIndex(report.log_index))
    assert state(victim)["board"][3]["owner"] == MARKER
    assert claim(client, 4, "bob").index == 7, "the heal has a position too"
    world.run(2_000)
    assert len(set(world.records("a", "board"))) == 1
    assert len(reports(world)[victim.name]) == 1, "it is told once"


def test_divergence_in_state_alone_is_found_although_every_answer_was_the_same() -> None:
    world, victim, _ = with_one_that_differs(place=1)
    client = world.client(leader_of(world).name)
    assert claim(client, 7, MARKER, "hush").failure is None
    world.run_until(lambda: healed(world))
    report = reports(world)[victim.name][0]
    assert (report.index, report.channel, report.field) == (2, "hush", "board/7/owner")
    assert report.differs == ("state",), "code and answer are what the others have"


def test_a_document_evicted_during_a_comparison_keeps_its_commands() -> None:
    """The disk does not have the new record yet when the comparison loads the document."""
    world, victim, _ = with_one_that_differs(cache_bytes_max=1)
    leader = leader_of(world)
    replica = replica_of(leader)
    world.run_until(lambda: len(replica.cache) == 0)
    apply, leader.core._apply_waiting = leader.core._apply_waiting, lambda now_ms: None  # it is busy with other shards
    world.client(leader.name).submit(Kind.SEND, "a", "claim", {"cell": 1, "owner": MARKER}, space="board")
    world.run_until(lambda: len(leader.core.replica_set.divergences._states[replica.id].ahead) == 2)
    leader.core._apply_waiting = apply
    world.run_until(lambda: bool(replica.cache.unsaved))
    world.run_until(lambda: not replica.cache.unsaved)
    assert state(leader)["board"][1]["owner"] == MARKER
    world.run_until(lambda: healed(world))
    assert reports(world)[leader.name][0].wrong == (victim.name,)


def test_corrupt_history_does_not_mark_a_compared_replica_as_diverged() -> None:
    """Its state is right. A snapshot would not mend the history, and the next comparison would ask for another one."""
    world = planted(lambda name: "")
    client = world.client(leader_of(world).name)
    for cell in range(3):
        assert claim(client, cell, "ann").failure is None
    world.run(100)
    damaged = followers_of(world)[0]
    for key, _ in damaged.engine.scan(Family.HISTORY, b"", b"\xff"):
        damaged.engine.corrupt(Family.HISTORY, key, b"rotten")
    replica = replica_of(damaged)
    earlier = [ChainMark("board", "a", 1, 3, b"of another chain")]
    request = CompareRequest(replica.id, replica.replica, replica.replica, 1, replica.applied, earlier)
    reply = divergence.compare(replica, request)
    assert reply.differing == [], "what is not known any more counts as equal"


@pytest.mark.slow
def test_the_first_of_many_commands_of_one_entry_is_named() -> None:
    world, victim, _ = with_one_that_differs()
    client = world.client(leader_of(world).name)
    for owner in ("ann", MARKER):  # the first ones show that all fit into one entry
        claims = [{"cell": cell, "owner": owner if cell == 20 else "ann"} for cell in range(41)]
        client.submit_all(*[client.operation(Kind.SEND, "a", "claim", claim, space="board") for claim in claims])
        world.run_until(lambda: len(client.replies) == 41)
        client.replies.clear()
    world.run_until(lambda: healed(world))
    report = reports(world)[victim.name][0]
    assert (report.index, report.offset, report.field) == (1 + 41 + 21, 20, "board/20/owner")


def test_a_leader_in_the_minority_hands_over_and_is_healed() -> None:
    """Its earlier answers may contradict the final state of the document. The report says so."""
    world, wrong = led_by_one_that_differs()
    session = session_id(9)
    client = world.client(followers_of(world)[0].name)
    told = {}
    for number, owner in enumerate(["ann", MARKER, "bob", "cid"], start=1):
        told[number] = claim(client, number, owner, session=session, sequence=number)
        assert told[number].failure is None
        world.run(3)
    world.run_until(lambda: healed(world))
    assert leader_of(world) is not wrong
    report = reports(world)[wrong.name][0]
    assert report.misled
    assert (report.leader, report.wrong) == (wrong.name, (wrong.name,))
    assert report.field == "board/2/owner"
    board = state(leader_of(world))["board"]
    assert {cell: entry["owner"] for cell, entry in board.items()} == {1: "ann", 2: MARKER, 3: "bob", 4: "cid"}
    repeated = claim(client, 2, MARKER, session=session, sequence=2)
    assert (repeated.index, repeated.payload) == (told[2].index, b'"the-host"'), "the majority's answer, not the one told first"
    assert told[2].payload == b'"its-own-host"'
    assert replica_of(wrong).health.may_lead


def test_a_replica_is_healthy_once_a_split_removes_its_diverged_document() -> None:
    world, wrong = led_by_one_that_differs()
    assert claim(world.client(followers_of(world)[0].name), 1, MARKER).failure is None
    replica = replica_of(wrong)
    world.run_until(lambda: bool(replica.health.diverged))
    replica.cache.narrow((0, key_hash("board", "a")))
    wrong.core.replica_set.divergences.reports.move_to_child(replica, NO_HEIR)
    assert replica.health.may_lead


@pytest.mark.slow
def test_a_diverged_replica_applies_a_split_and_is_healed_afterwards() -> None:
    """The replica is cut off before it can be healed."""
    world, wrong = led_by_one_that_differs()
    assert claim(world.client(followers_of(world)[0].name), 1, MARKER).failure is None
    replica = replica_of(wrong)
    world.run_until(lambda: bool(replica.health.diverged) and not replica.leads)
    world.cut_off(wrong.name)
    others = [node for node in world.nodes.values() if node is not wrong]
    world.tell_system_at(others[0].name, "split", {"shard": replica.id, "at": key_hash("board", "a") + 1})
    world.run_until(lambda: all(len(node.core.replicas) == 3 for node in others))
    assert replica.health.diverged
    world.reconnect()
    world.run_until(lambda: len(wrong.core.replicas) == 3 and healed(world))
    assert replica.health.may_lead


def test_without_a_majority_only_that_document_freezes() -> None:
    world = planted(lambda name: f"host-of-{name}")
    client = world.client(leader_of(world).name)
    assert client.insist(Kind.CREATE, "b", space="board").failure is None
    assert claim(client, 1, MARKER).failure is None
    world.run_until(lambda: all(each and each[0].remedy is Resolution.FROZEN for each in reports(world).values()))
    report = reports(world)[leader_of(world).name][0]
    assert len(report.sides) == 3
    assert report.right == ()
    assert failure_of(claim(client, 2, "ann")).reason == "DOCUMENT_FROZEN"
    beside = client.insist(Kind.SEND, "b", "claim", {"cell": 1, "owner": "ann"}, space="board")
    assert beside.failure is None, "its neighbours go on"
    assert client.insist(Kind.READ, "a", space="board").failure is None, "reads go on"
    world.run(3_000)
    assert len(reports(world)[leader_of(world).name]) == 1


@pytest.mark.slow
def test_a_document_that_froze_after_it_was_copied_for_a_split_stays_frozen() -> None:
    world = planted(lambda name: f"host-of-{name}")
    followers_of(world)[0].crash()
    assert claim(world.client(leader_of(world).name), 1, MARKER).failure is None
    leader = leader_of(world)
    parent = replica_of(leader)
    world.run_until(lambda: bool(parent.cache.unready.held))
    two = [node for node in world.nodes.values() if node.up]
    for node in two:
        node.core.replica_set.save_records(parent.id)
    world.run(50)
    world.tell_system_at(leader.name, "split", {"shard": parent.id, "at": key_hash("board", "a")})
    world.run_until(lambda: all(replica_of(node).split_staging for node in two))
    world.run_until(lambda: all(replica_of(node).split_staging.copied for node in two))  # type: ignore[union-attr]
    assert parent.cache.unready.held
    world.run_until(lambda: all(len(node.core.replicas) == 3 for node in two), 60_000)
    for node in two:
        assert replica_of(node) is not node.core.replicas[parent.id]
        assert replica_of(node).cache.get("board", "a").frozen == FREEZE_AFTER_DIVERGENCE


def test_two_differing_replicas_wait_for_the_third_before_a_verdict() -> None:
    world, victim, _ = with_one_that_differs()
    world.run_until(world.settled)
    third = next(node for node in followers_of(world) if node is not victim)
    third.crash()
    client = world.client(leader_of(world).name)
    assert claim(client, 1, MARKER).failure is None
    leader = leader_of(world)
    world.run_until(lambda: bool(leader.core.replica_set.divergences.reports.all()))
    assert leader.core.replica_set.divergences.reports.all()[0].remedy is Resolution.WAITING
    failure = failure_of(client.call(Kind.SEND, "a", "count", {}, space="board"))
    assert failure.reason == "UNAVAILABLE", "nobody knows what the document is"
    third.boot()
    world.run_until(lambda: healed(world))
    assert reports(world)[leader_of(world).name][0].wrong == (victim.name,)
    assert claim(world.client(leader_of(world).name), 2, "ann").index == 4


def test_an_offline_follower_is_healed_when_it_rejoins() -> None:
    """The report stays open under every leader until all voters are right."""
    world, victim, leaking = with_one_that_differs(seed=5)
    client = world.client(leader_of(world).name)
    assert claim(client, 1, MARKER).failure is None
    leader = leader_of(world)
    world.run_until(lambda: bool(leader.core.replica_set.divergences.reports.all()))
    victim.crash(lose_unsynced=False)
    leaking.clear()
    world.run(1_500)
    leader.crash()
    world.run(100)
    victim.boot()
    leader.boot()
    world.run_until(world.settled)
    world.run_until(lambda: len(set(world.records("a", "board"))) == 1)
    assert state(victim)["board"][1]["owner"] == MARKER


def test_watchers_of_a_diverged_leader_are_reset() -> None:
    world, wrong = led_by_one_that_differs()
    watcher = world.client(wrong.name)
    watcher.submit(Kind.WATCH, "a", space="board")
    world.run_until(lambda: bool(watcher.deltas))
    assert claim(world.client(wrong.name), 1, MARKER).failure is None
    world.run_until(lambda: bool(watcher.deltas) and watcher.deltas[-1].failure is not None)
    assert failure_of(watcher.deltas[-1]).reason == "POSITION_REWOUND"


def test_history_of_the_healed_replica_is_what_the_others_have() -> None:
    world, _, _ = with_one_that_differs()
    client = world.client(leader_of(world).name)
    for cell, owner in enumerate(["ann", MARKER, "bob"]):
        assert claim(client, cell, owner).failure is None
    world.run_until(lambda: healed(world))
    stored = [all_rows(replica_of(node).stored.history) for node in world.nodes.values()]
    assert stored[0] == stored[1] == stored[2]


def test_a_healed_record_survives_a_crash_of_all_nodes() -> None:
    world, _, _ = with_one_that_differs()
    client = world.client(leader_of(world).name)
    assert claim(client, 1, MARKER).failure is None
    world.run_until(lambda: healed(world))
    world.restart_all()
    world.run_until(world.settled)
    nodes = world.nodes.values()
    world.run_until(lambda: all(replica_of(node).cache.get("board", "a").index == 3 for node in nodes))
    assert {state(node)["board"][1]["owner"] for node in nodes} == {MARKER}
    assert len(set(world.records("a", "board"))) == 1


@pytest.mark.extended
def test_many_shards_and_documents_that_do_not_differ_are_never_suspected() -> None:
    """Sums of healthy replicas are equal, also after crashes, replay and snapshots, and with tiny caches."""
    for seed in range(3):
        world = planted(lambda name: "", seed=seed, shards=2, compaction=SHORT_LOGS, cache_bytes_max=16_000)
        source = random.Random(seed)
        client = world.client("n1")
        for step in range(120):
            key = source.choice("abcdef")
            if step < 6:
                client.insist(Kind.CREATE, "abcdef"[step], space="board")
            client.submit(Kind.SEND, key, "claim", {"cell": step, "owner": "ann"}, space="board")
            world.run(source.choice((0, 1, 3)))
            if step % 40 == 20:
                victim = world.nodes[source.choice([NodeId("n2"), NodeId("n3")])]
                victim.crash()
                world.run(source.choice((20, 600)))
                victim.boot()
        world.run(3_000)
        for node in world.nodes.values():
            assert node.core.replica_set.divergences.reports.all() == []
            assert node.core.replica_set.divergences.unexplained == 0


def test_log_line_names_no_key_of_a_private_table() -> None:
    world, _, _ = with_one_that_differs()
    client = world.client(leader_of(world).name)
    assert claim(client, 4711, MARKER).failure is None
    leader = leader_of(world)
    world.run_until(lambda: healed(world))
    lines = [report.describe() for report in leader.core.replica_set.divergences.reports.news]
    assert len(lines) == 3, "found, in a new epoch, and healed"
    assert "it continues in epoch 2" in lines[1]
    for line in lines:
        assert "board/a" in line
        assert "'board'" in line
        assert "4711" not in line
        assert MARKER not in line
        assert "its-own-host" not in line


@pytest.mark.slow
@pytest.mark.parametrize("lost", [0.0, 0.2])
def test_a_replica_is_healed_despite_message_loss(lost: float) -> None:
    world, _, _ = with_one_that_differs(seed=11)
    client = world.client(leader_of(world).name)
    world.loss = lost
    for cell in range(10):
        client.submit(Kind.SEND, "a", "claim", {"cell": cell, "owner": MARKER}, space="board")
        world.run(30)
        world.mend()
    world.run(1_000)
    world.loss = 0.0
    world.mend()
    world.run_until(lambda: healed(world))
    assert len(set(world.records("a", "board"))) == 1


def test_a_document_frozen_on_only_one_replica_is_detected_without_new_writes() -> None:
    """Nothing else happens in the shard, so no new sum would show it."""
    world = planted(lambda name: "")
    victim = followers_of(world)[0]
    frozen = replica_of(victim).cache.get("board", "a")
    frozen.frozen = FREEZE_AFTER_DIVERGENCE
    client = world.client(leader_of(world).name)
    for cell in range(3):
        assert claim(client, cell, "ann").failure is None
    world.run_until(lambda: len(set(world.records("a", "board"))) == 1)
    assert state(victim)["board"].keys() == {0, 1, 2}


def test_invalid_peer_input_is_counted_and_changes_nothing() -> None:
    """A document of another shard, numbers out of range, and a verdict from a replica that does not lead."""
    world = planted(lambda name: "", shards=2)
    leader = leader_of(world)
    follower, other = followers_of(world)
    mine, theirs = replica_of(follower), replica_of(leader)
    foreign = next(key for key in "bcdefgh" if leader.core.routing.shard_of("board", key) != mine.id)
    head = (mine.id, theirs.replica, mine.replica)
    side = Side(b"1" * 8, (follower.name,))
    report = Divergence(
        mine.id, "board", "a", 1, 1, 1, 0, "", ("state",), "", (side,), (leader.name,), leader.name, False, Resolution.FROZEN, 1
    )
    before = world.records("a", "board")
    garbage: list[DivergenceItem] = [
        CompareRequest(*head, 1, LogIndex(1), [ChainMark("board", foreign, 1, 1, b"")]),
        CompareRequest(*head, 1, LogIndex(1), [ChainMark("board", "a", EPOCH_MAX + 1, 1, b"")]),
        EvidenceRequest(*head, 1, "board", "a\0", LogIndex(1), b"", 1, 1, []),
        EvidenceRequest(*head, 1, "board", "a", LogIndex(-1), b"", 1, 1, []),
        VerdictItem(*head, theirs.raft.term, msgspec.structs.replace(report, key=foreign), False, b"", []),
        VerdictItem(*head, theirs.raft.term, report, True, b"", [(1, 0, b"")]),
    ]
    counted = follower.core.network.garbage_frames
    for item in garbage:
        follower.receive(leader.name, Lane.BULK, item)
    assert follower.core.network.garbage_frames == counted + len(garbage)
    stranger = VerdictItem(mine.id, replica_of(other).replica, mine.replica, theirs.raft.term, report, False, b"", [])
    follower.receive(other.name, Lane.BULK, stranger)
    world.run(100)
    assert world.records("a", "board") == before
    assert follower.core.replica_set.divergences.reports.all() == []


@pytest.mark.slow
@pytest.mark.parametrize("replaced", [True, False])
def test_a_report_is_settled_when_the_replica_that_diverged_is_moved_away(replaced: bool) -> None:
    """It cannot be repaired any more. Neither the remaining replicas nor the node that it left keep the report open."""
    world, leaking = leaky(nodes=4)
    shard = leader_of(world).core.routing.shard_of("board", "a")
    victim = next(node for node in world.holders(shard) if not replica_of(node).leads)
    leaking.add(victim.name)
    restarted(world, victim)
    client = world.client(leader_of_shard(world, shard).name)
    assert claim(client, 1, MARKER).failure is None
    leader = leader_of_shard(world, shard)
    world.run_until(lambda: bool(leader.core.replica_set.divergences.reports.open))
    free = next(node for node in world.nodes.values() if shard not in node.core.replicas)
    world.cut |= {(victim.name, name) for name in world.names}
    world.run_until(lambda: bool(victim.core.replica_set.divergences.reports.open))
    world.cut |= {(name, victim.name) for name in world.names}
    moved(world, shard, victim, free if replaced else None)
    world.run_until(lambda: not leader_of_shard(world, shard).core.replica_set.divergences.reports.open, within_ms=40_000)
    for node in world.holders(shard):
        if node is not victim:
            assert [report.remedy for report in node.core.replica_set.divergences.reports.all()] in ([Resolution.HEALED], [])
            assert not node.core.replica_set.divergences.reports.open
    assert victim.core.replica_set.divergences.reports.open, "it was told, and nobody heard that it is right now"
    world.reconnect()
    world.run_until(lambda: shard not in victim.core.replicas)
    world.run(2_500)
    assert not victim.core.replica_set.divergences.reports.open


def test_a_corrupt_record_marks_no_replica_of_another_shard_as_diverged(monkeypatch: pytest.MonkeyPatch) -> None:
    """A query about the corrupt shard is pending when one about the other shard arrives."""
    world, _ = tallies(shards=2)
    node = world.nodes[NodeId("n1")]
    damaged, well = node.core.replicas[ShardId(1)], node.core.replicas[ShardId(2)]
    compare = divergence.compare

    def unreadable(replica: ShardReplica, request: CompareRequest) -> CompareReply:
        if replica is damaged:
            raise StorageDamaged("a record cannot be read")
        return compare(replica, request)

    def ask(replica: ShardReplica, applied: int) -> None:
        sender = next(each for each, name in replica.raft.configuration.places if name != node.name)
        question = CompareRequest(replica.id, sender, replica.replica, 1, LogIndex(applied), [])
        node.core.replica_set.divergences.on_item(replica, question, world.now_ms, node.core._turn)

    monkeypatch.setattr(divergence, "compare", unreadable)
    ask(damaged, damaged.applied + 1)
    damaged.applied = LogIndex(damaged.applied + 1)
    ask(well, well.applied)
    assert not well.health.damaged
    ask(damaged, damaged.applied)
    assert damaged.health.damaged


def leader_of_shard(world: World, shard: ShardId) -> SimulatedNode:
    world.run_until(lambda: any(node.up and node.core.replicas[shard].serves for node in world.holders(shard)))
    return next(node for node in world.holders(shard) if node.up and node.core.replicas[shard].serves)


def moved(world: World, shard: ShardId, leaving: SimulatedNode, joining: SimulatedNode | None) -> None:
    """Complete a move of a replica."""
    target = joining.name if joining is not None else None
    for _ in range(2_000):
        with contextlib.suppress(RetryableError):
            core = leader_of_shard(world, shard).core
            if core.replica_set.changes.move_step(shard, leaving.name, target, world.now_ms).action is Action.DONE:
                return
        world.run(20)
    raise AssertionError("the move does not end")
