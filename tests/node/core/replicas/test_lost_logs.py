"""Tests that a replica that lost its log never votes or acknowledges again, and is replaced under a new ID."""

from __future__ import annotations

import copy
from collections.abc import Callable

import msgspec
import pytest

from cluster.errors import InvalidRequest
from cluster.foundation.session.operations import Kind
from cluster.ids import SYSTEM_SHARD, NodeId, ReplicaId, ShardId
from cluster.node.core.peers import frames
from cluster.node.core.peers.lanes import Lane
from cluster.node.core.peers.liveness import Heartbeat, digest_of
from cluster.raft.messages import AppendEntriesReply, RequestVote, RequestVoteReply
from cluster.shard.compaction import CompactionConfig
from cluster.shard.messages.ready import RaftItem
from cluster.shard.placement.move import Action
from cluster.shard.storage import keys
from cluster.shard.storage.engine import Batch, Family
from tests.node.core import moving
from tests.node.core.replicas.losses import SHARD, lose_store, rot_entry, rot_vote
from tests.node.core.world import SimulatedNode, World, tallies

pytestmark = pytest.mark.slow


def started(**more: object) -> World:
    world, _ = tallies(*"abcdef", shards=2, **more)
    world.run_until(lambda: quiet(world))
    return world


def quiet(world: World) -> bool:
    for shard in range(3):
        held = [node.core.replicas.get(ShardId(shard)) for node in world.nodes.values() if node.up]
        if len({replica.applied if replica is not None else -1 for replica in held}) != 1:
            return False
    return True


def follower(world: World) -> SimulatedNode:
    """A node that leads no replica of shard 1."""
    return next(node for node in world.nodes.values() if not node.core.replicas[SHARD].leads)


def stopped_follower(world: World) -> tuple[SimulatedNode, ReplicaId]:
    """A follower whose process has ended with all its writes on disk, and the id of its replica."""
    node = follower(world)
    node.crash(lose_unsynced=False)
    return node, node.core.replicas[SHARD].replica


def cut_tail(node: SimulatedNode, entries: int = 3, shard: ShardId = SHARD) -> None:
    """Remove the newest entries of a shard's log, like a disk that did not sync although it said so. The notes of what
    was saved go too, so only the leader can notice.
    """
    log = node.core.replicas[shard].log
    loss, newest = Batch(), log.last_index
    loss.delete_range(Family.LOG, keys.log_entry(shard, newest - entries + 1), keys.log_entry(shard, keys.INDEX_MAX))
    for kind in (keys.SHARD_SAVED, keys.SHARD_WRITTEN):
        loss.delete(Family.META, keys.shard_meta(shard, kind))
    node.engine.write(loss)
    node.engine.sync()


class Listener:
    """Records every vote and acknowledgement that a replica sends."""

    def __init__(self, world: World, node: NodeId, replica: ReplicaId) -> None:
        self.said: list[object] = []
        send = world.send

        def heard(sender: NodeId, receiver: NodeId, lane: Lane, frame: bytes) -> bool:
            if lane is Lane.RAFT and sender == node:
                for item in frames.unpack_raft(frame):
                    if isinstance(item, RaftItem) and item.shard == SHARD and item.sender == replica:
                        speaks = isinstance(item.message, RequestVote)
                        grants = isinstance(item.message, RequestVoteReply) and item.message.granted
                        if speaks or grants or (isinstance(item.message, AppendEntriesReply) and not item.message.rejected):
                            self.said.append(item.message)
            return send(sender, receiver, lane, frame)

        world.send = heard  # type: ignore[method-assign]


def replaced(world: World, node: SimulatedNode, old: ReplicaId, shard: ShardId = SHARD) -> Callable[[], bool]:
    def holds() -> bool:
        replica = node.core.replicas.get(shard)
        return replica is not None and replica.replica > old and not node.core.replica_set.registry.lost

    return holds


def check_whole(world: World, client_at: str = "n1") -> None:
    client = world.client(client_at)
    for amount, key in enumerate("abcdef"):
        assert client.insist(Kind.SEND, key, "add", {"amount": 1000 + amount}).failure is None
    world.run_until(lambda: quiet(world))
    for key in "abcdef":
        world.run_until(lambda key=key: len(set(world.records(key))) == 1)
        assert len(world.records(key)) == 3


def test_a_follower_whose_log_became_shorter_is_notified_and_replaced_under_a_new_id() -> None:
    """Traps 11 and 14. Its node and the node's other shards continue."""
    world = started()
    victim = follower(world)
    old = victim.core.replicas[SHARD].replica
    others = {shard: replica.replica for shard, replica in victim.core.replicas.items() if shard != SHARD}
    victim.crash(lose_unsynced=False, refused=False)
    cut_tail(victim)
    victim.boot()
    world.run_until(lambda: SHARD in victim.core.replica_set.registry.lost)
    why = victim.core.replica_set.registry.lost[SHARD].why
    assert "acknowledged entry" in why
    assert str(old) in why
    said = Listener(world, victim.name, old)
    world.run_until(replaced(world, victim, old))
    assert said.said == []
    assert {shard: victim.core.replicas[shard].replica for shard in others} == others
    committed = victim.core.replicas[SHARD].raft.committed_configuration
    assert old not in dict(committed.places)
    assert len(committed.voters) == 3
    check_whole(world, victim.name)


@pytest.mark.parametrize("damage", [rot_vote, lambda node: rot_entry(node, node.core.replicas[SHARD].log.last_index)])
def test_a_log_that_is_unreadable_at_startup_counts_as_lost_and_the_node_starts(
    damage: Callable[[SimulatedNode], None],
) -> None:
    """The replica may have granted votes that it cannot read any more, so it must not vote again."""
    world = started()
    victim, old = stopped_follower(world)
    damage(victim)
    said = Listener(world, victim.name, old)
    victim.boot()
    assert victim.core.replica_set.registry.lost[SHARD].lost == old
    assert SHARD not in victim.core.replicas
    world.run_until(replaced(world, victim, old))
    assert said.said == []
    check_whole(world)


def test_corruption_in_mid_log_is_detected_on_read_and_stops_only_that_replica() -> None:
    """Trap 10. The start does not find it, because it reads only the end of the log. A follower finds it only when it needs the
    entry.
    """
    world = started(compaction=CompactionConfig(every_entries=500, kept_entries=400))
    for amount in range(120):
        assert world.client("n1").insist(Kind.SEND, "abcdef"[amount % 6], "add", {"amount": amount}).failure is None
    world.run_until(lambda: quiet(world))
    victim, old = stopped_follower(world)
    rot_entry(victim, 3)
    victim.boot()
    assert SHARD in victim.core.replicas
    world.run_until(replaced(world, victim, old))
    check_whole(world)


@pytest.mark.parametrize("third", ["down", "without a log"])
def test_a_corrupt_voter_stops_voting_if_the_other_needs_a_snapshot(third: str) -> None:
    world = started(compaction=CompactionConfig(every_entries=4, kept_entries=2, lagging_entries=2))
    behind, _ = stopped_follower(world)
    corrupt, intact = (node for node in world.nodes.values() if node.up)
    for key in "abcdef" * 8:
        assert world.client(intact.name).insist(Kind.SEND, key, "add", {"amount": 1}).failure is None
    replica = corrupt.core.replicas[SHARD]
    world.run_until(lambda: replica.raft.snapshot.index > behind.core.replicas[SHARD].raft.last_index)
    intact.crash(lose_unsynced=False)
    replica.found_unreadable("a corrupt document", corrupt.core._turn)
    if third == "without a log":
        rot_vote(intact)
        intact.boot()
    behind.boot()
    world.run_until(lambda: SHARD in corrupt.core.replica_set.registry.lost)
    assert "a corrupt document" in corrupt.core.replica_set.registry.lost[SHARD].why
    if third == "down":
        intact.boot()
        world.run_until(replaced(world, corrupt, replica.replica))
        check_whole(world)


def test_a_lost_replica_stays_lost_through_restarts_of_all_nodes_until_it_is_replaced() -> None:
    world = started()
    victim, old = stopped_follower(world)
    rot_vote(victim)
    others = [node for node in world.nodes.values() if node is not victim]
    others[0].crash()
    said = Listener(world, victim.name, old)
    for _ in range(3):
        victim.boot()
        world.run(1_500)
        assert victim.core.replica_set.registry.lost[SHARD].lost == old
        victim.crash()
    assert said.said == [], "with one other there is no majority, and the lost one does not make it up"
    victim.boot()
    others[0].boot()
    world.run_until(replaced(world, victim, old))
    check_whole(world)


def test_a_replacement_resumes_after_an_interruption_at_any_step() -> None:
    """The leader or the node dies after each step in turn. The next leader takes the next step from the committed
    configuration.
    """
    for after_ms in (150, 300, 450, 600, 750, 900):
        world = started(seed=after_ms)
        victim, old = stopped_follower(world)
        rot_vote(victim)
        victim.boot()
        world.run(after_ms)
        target = victim if after_ms % 300 else world.leader_of(SHARD)
        target.crash(keep_batches=world.random.randint(0, target.unsynced_batches))
        world.run(200)
        target.boot()
        world.run_until(replaced(world, victim, old), within_ms=60_000)
        check_whole(world)


def test_a_move_to_where_a_lost_replica_is_being_replaced_waits_and_then_is_refused() -> None:
    """If the move used the replacement as its own learner, only two of three voters would be left."""
    world = started()
    leader, victim = world.leader_of(SHARD), follower(world)
    other = next(node for node in world.holders(SHARD) if node is not leader and node is not victim)
    old = victim.core.replicas[SHARD].replica
    victim.crash(lose_unsynced=False)
    rot_vote(victim)
    victim.boot()
    world.run_until(lambda: old not in leader.core.replicas[SHARD].raft.configuration.voters)
    waits = leader.core.replica_set.changes.move_step(SHARD, other.name, victim.name, world.now_ms)
    assert waits.action is Action.WAIT
    while not replaced(world, victim, old)():
        assert leader.core.replica_set.changes.move_step(SHARD, other.name, victim.name, world.now_ms) == waits
        world.run(20)
    world.run(1_100)
    with pytest.raises(InvalidRequest, match="already a voter"):
        leader.core.replica_set.changes.move_step(SHARD, other.name, victim.name, world.now_ms)
    assert len(leader.core.replicas[SHARD].raft.configuration.voters) == 3
    check_whole(world, leader.name)


def test_the_system_shard_is_replaced_like_any_other() -> None:
    world = started()
    system = ShardId(0)
    victim = next(node for node in world.nodes.values() if not node.core.replicas[system].leads)
    old = victim.core.replicas[system].replica
    victim.crash(lose_unsynced=False)
    victim.engine.corrupt(Family.META, keys.shard_meta(system, keys.SHARD_HARD_STATE), b"rotten")
    victim.boot()
    world.run_until(replaced(world, victim, old, system))
    check_whole(world)


def test_a_leader_does_not_count_the_node_of_a_lost_replica_for_its_reads() -> None:
    """The lost replica may have voted for another leader, so its node cannot confirm this one."""
    world = started()
    victim = follower(world)
    leader = world.leader_of(SHARD)
    third = next(node for node in world.nodes.values() if node not in (victim, leader))
    key = next(key for key in "abcdef" if leader.core.routing.shard_of("tally", key) == SHARD)
    victim.crash(lose_unsynced=False)
    rot_vote(victim)
    third.crash()
    victim.boot()
    client = world.client(leader.name)
    number = client.submit(Kind.READ, key)
    world.run(900)
    assert number not in client.replies or client.replies[number][0].failure is not None


# -- the whole store -----------------------------------------------------------------------------------------------------


def test_a_node_that_lost_its_whole_store_holds_nothing_until_it_is_given_new_replicas() -> None:
    world = started()
    victim = follower(world)
    old = lose_store(victim)
    said = [Listener(world, victim.name, replica) for replica in old.values()]
    victim.boot()
    assert victim.core.replicas == {}
    for shard, replica in old.items():
        world.run_until(replaced(world, victim, replica, shard))
    assert not victim.core.fenced
    assert all(not listener.said for listener in said)
    check_whole(world, victim.name)


def test_a_wiped_node_rejects_invitations_for_replicas_it_may_have_held() -> None:
    """Trap 11: the leader still counts the old replica, and the empty directory would not know its id."""
    world = started()
    victim = follower(world)
    old = lose_store(victim)
    others = [node for node in world.nodes.values() if node is not victim]
    others[0].crash()
    victim.boot()
    world.run(3_000)
    assert victim.core.replicas == {}
    assert {shard: held.lost for shard, held in victim.core.replica_set.registry.lost.items()}.items() <= old.items()
    others[0].boot()
    for shard, replica in old.items():
        world.run_until(replaced(world, victim, replica, shard))
    check_whole(world)


def test_losing_two_stores_in_sequence_loses_no_acknowledged_write() -> None:
    world = started()
    for name in ("n2", "n3", "n1"):
        victim = world.nodes[NodeId(name)]
        old = lose_store(victim)
        world.run(100)
        victim.boot()
        for shard, replica in old.items():
            world.run_until(replaced(world, victim, replica, shard), within_ms=60_000)
        world.run_until(lambda: quiet(world))
    client = world.client("n1")
    for key in "abcdef":
        assert msgspec.json.decode(client.insist(Kind.READ, key).payload) == {"numbers": [0]}
    check_whole(world)


def test_a_follower_whose_log_was_rolled_back_is_replaced() -> None:
    """Its disk forgets that entries were replaced, so the log is wrong without being too short."""
    world, _ = tallies("a", shards=1)
    victim = world.leader_of(SHARD)
    old, client = victim.core.replicas[SHARD].replica, world.client(victim.name)
    world.cut_off(victim.name)
    for amount in range(3):
        client.submit(Kind.SEND, "a", "add", {"amount": amount})
        world.run(20)
    earlier = copy.deepcopy(victim.engine)
    world.run_until(lambda: world.settled_without(victim))
    world.reconnect()
    world.run(2_000)
    victim.crash(lose_unsynced=False, refused=False)
    victim.engine = earlier
    victim.boot()
    world.run_until(lambda: SHARD in victim.core.replica_set.registry.lost, within_ms=10_000)
    world.run_until(replaced(world, victim, old))


def test_the_only_voter_is_not_replaced() -> None:
    world, _ = tallies("a", nodes=1, shards=1)
    only = world.nodes[NodeId("n1")]
    only.crash(lose_unsynced=False)
    rot_vote(only)
    only.boot()
    world.run(2_000)
    assert only.core.replica_set.registry.lost[SHARD].lost > 0
    assert SHARD not in only.core.replicas


def test_a_wiped_node_gets_a_replica_of_a_shard_that_it_never_had() -> None:
    """Its leader cannot know that: it takes the new replica for a lost one and removes it. The node takes the next one."""
    world = moving.started()
    blank = world.nodes[NodeId("n4")]
    assert lose_store(blank) == {SYSTEM_SHARD: ReplicaId(4)}
    blank.boot()
    world.run_until(replaced(world, blank, ReplicaId(4), SYSTEM_SHARD))
    leaving = moving.followers(world)[0]
    moving.move(world, leaving, "n4")
    world.run_until(lambda: moving.settled(world, members=3))
    assert "n4" in moving.holders(world)
    assert leaving not in moving.holders(world)


def test_after_a_lost_replica_is_removed_its_node_acknowledges_only_leaders_that_know_it() -> None:
    """An earlier leader may still count the lost replica for its reads."""
    world = moving.started()
    blank = world.nodes[NodeId("n4")]
    lose_store(blank)
    blank.boot()
    world.run_until(replaced(world, blank, ReplicaId(4), SYSTEM_SHARD))
    moving.step_of(world, moving.followers(world)[0], "n4")
    world.run_until(lambda: SHARD in blank.core.replica_set.registry.lost)
    first = moving.leader_of(world)
    earlier = first.core.replicas[SHARD].raft.term
    first.crash()
    world.run_until(lambda: SHARD not in blank.core.replica_set.registry.lost)
    later = moving.leader_of(world).core.replicas[SHARD].raft.term
    assert later > earlier
    assert SHARD not in blank.core.replicas
    for term, exceptions in ((earlier, (SHARD,)), (later, ())):
        led = ((SHARD, term),)
        reply, _ = blank.core.liveness.on_heartbeat(first.name, Heartbeat(99, b"", term, digest_of(led), led), world.now_ms)
        assert reply is not None
        assert reply.exceptions == exceptions
