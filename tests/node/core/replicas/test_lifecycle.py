"""Tests for the creation and removal of replicas: IDs are never reused, and the data of a removed replica is erased."""

from __future__ import annotations

import msgspec
import pytest

from cluster.foundation.session.operations import Kind
from cluster.ids import SHARD_ID_MAX, LogIndex, NodeId, ReplicaId, ShardId, Term
from cluster.node.core import node_metadata
from cluster.node.core.peers.lanes import Lane
from cluster.node.core.peers.liveness import Heartbeat
from cluster.shard.map.map import Shard
from cluster.shard.messages.ready import AbsentItem, InquiryItem, InviteItem, MemberItem, RemovedItem
from cluster.shard.placement.move import Action
from cluster.shard.removal import removal_of
from cluster.shard.storage.engine import Family
from cluster.shard.storage.memory import MemoryEngine
from tests.node.core.moving import (
    KEY,
    SHARD,
    followers,
    holders,
    leader_of,
    move,
    replica_at,
    settled,
    started,
    status,
    step_of,
)
from tests.node.core.world import SHORT_LOGS, World

N4 = NodeId("n4")


def tell(world: World, receiver: str, item: MemberItem, sender: str | None = None) -> None:
    """Deliver an item as if a peer had sent it."""
    sender = sender or next(name for name in world.names if name != receiver)
    world.nodes[NodeId(receiver)].receive(NodeId(sender), Lane.RAFT, item)
    world.run(20)


def invitation(world: World, replica: int) -> InviteItem:
    shard = leader_of(world).core.routing.map.shard(SHARD)
    return InviteItem(msgspec.structs.replace(shard, replicas=()), ReplicaId(replica), Term(9))


def stored(world: World, name: str) -> int:
    """What a node's disk has of the shard, except for the record that it held a replica."""
    engine = world.nodes[NodeId(name)].engine
    prefix = SHARD.to_bytes(4, "big")
    families = (Family.LOG, Family.RECORDS, Family.HISTORY)
    count = sum(1 for family in families for _ in engine.scan(family, prefix, prefix + b"\xff" * 16))
    for start in (b"\x01" + prefix, b"\x02" + prefix):
        count += sum(1 for _ in engine.scan(Family.META, start, start + b"\xff" * 16))
    return count


def test_a_removed_replica_leaves_only_a_record_of_its_id() -> None:
    world = started()
    leaving = followers(world)[0]
    replica = replica_at(world, leaving).replica
    assert stored(world, leaving) > 0
    move(world, leaving, "n4")
    world.run_until(lambda: settled(world, 3))
    world.run_until(lambda: stored(world, leaving) == 0, 3_000)
    node = world.nodes[NodeId(leaving)]
    held = node_metadata.read_held(node.engine, node.name, node.core.routing.map)[SHARD]
    assert (held.replica, held.highest) == (0, replica)
    assert held.term >= 1


def test_a_replica_that_returns_to_a_node_has_a_new_id() -> None:
    """Trap 12."""
    world = started()
    client = world.client("n1")
    leaving = followers(world)[0]
    first = replica_at(world, leaving).replica
    move(world, leaving, "n4")
    client.insist(Kind.SEND, KEY, "add", {"amount": 1})
    move(world, "n4", leaving)
    world.run_until(lambda: settled(world, 3))
    assert replica_at(world, leaving).replica > first
    world.run_until(lambda: len(set(world.records(KEY))) == 1)


@pytest.mark.slow
@pytest.mark.parametrize("restarts", [False, True])
def test_a_replica_that_missed_its_removal_inquires_once_the_map_omits_it(restarts: bool) -> None:
    world = started()
    leaving = followers(world)[0]
    victim = world.nodes[NodeId(leaving)]
    step_of(world, leaving, "n4")
    world.run(200)
    if restarts:
        victim.crash()
    else:
        world.cut_off(leaving)
    move(world, leaving, "n4")
    world.run(3_000)
    if restarts:
        victim.boot()
        assert SHARD in victim.core.replicas, "its disk knows nothing of it"
    world.reconnect()
    world.run_until(lambda: settled(world, 3))
    assert stored(world, leaving) > 0, "a late notice does not vouch for the other copies"
    world.run_until(lambda: stored(world, leaving) == 0)


def test_a_vote_request_from_a_removed_replica_gets_a_removal_notice() -> None:
    """Otherwise its campaigns would disturb the remaining replicas for ever. The shard map may not show the removal yet."""
    world = started()
    leaving = followers(world)[0]
    victim = world.nodes[NodeId(leaving)]
    victim.crash()
    move(world, leaving, "n4")
    victim.boot()
    world.run_until(lambda: SHARD not in victim.core.replicas, 10_000)
    world.run(1_000)
    assert SHARD not in victim.core.replicas, "nobody invites it again"


@pytest.mark.slow
def test_an_invitation_for_a_newer_replica_removes_the_current_one_first() -> None:
    """A leader invites only replicas of a committed configuration. So the present replica was removed."""
    world = started()
    leaving = followers(world)[0]
    old = replica_at(world, leaving)
    victim = world.nodes[NodeId(leaving)]
    world.cut_off(victim.name)
    move(world, leaving, "n4")
    world.run_until(lambda: leaving not in [member.node for member in status(world).members])
    step_of(world, "n4", leaving)
    world.run(50)
    assert replica_at(world, leaving) is old
    world.reconnect()
    move(world, "n4", leaving)
    world.run_until(lambda: settled(world, 3))
    assert replica_at(world, leaving).replica > old.replica


def test_late_and_duplicate_invitations_create_nothing() -> None:
    """Trap 12: neither for the present replica, nor for a removed one, nor for one that never existed."""
    world = started()
    leaving = followers(world)[0]
    victim = world.nodes[NodeId(leaving)]
    first = replica_at(world, leaving)
    tell(world, leaving, invitation(world, first.replica))
    assert replica_at(world, leaving) is first
    move(world, leaving, "n4")
    world.run_until(lambda: settled(world, 3))
    tell(world, leaving, invitation(world, first.replica))
    tell(world, leaving, invitation(world, first.replica - 1))
    assert SHARD not in victim.core.replicas
    victim.crash()
    victim.boot()
    world.run(100)
    tell(world, leaving, invitation(world, first.replica))
    assert SHARD not in victim.core.replicas, "nor after a restart"


def test_impossible_invitations_are_rejected() -> None:
    world = started()
    core = world.nodes[N4].core
    before = core.network.garbage_frames
    for shard, end, replica in (
        (SHARD_ID_MAX + 1, 9, 9),
        (0, 9, 9),
        (-1, 9, 9),
        (1, 0, 9),
        (1, 9, 0),
        (1, 9, -5),
        (1, 9, 1 << 63),
    ):
        tell(world, "n4", InviteItem(Shard(ShardId(shard), 0, end, 1, ()), ReplicaId(replica), Term(1)))
    tell(world, "n4", RemovedItem(SHARD, ReplicaId(1), LogIndex(1), Term(1 << 63), NodeId("n1")))
    assert core.network.garbage_frames == before + 8
    assert set(core.replicas) == {0}


@pytest.mark.slow
def test_a_replica_that_missed_its_removal_is_kept_until_its_shard_is_fully_replicated() -> None:
    world = started()
    away, other = followers(world)
    world.cut_off(NodeId(away))
    move(world, away, None)
    move(world, other, None)
    world.reconnect()
    world.run_until(lambda: away not in holders(world))
    for joining in (other, "n4"):
        world.run(3_000)
        assert stored(world, away) > 0
        move(world, None, joining)
    world.run_until(lambda: stored(world, away) == 0)


@pytest.mark.slow
def test_an_invited_replica_that_is_never_contacted_stays_passive() -> None:
    """It knows no configuration, so it does not campaign. It still exists after a restart."""
    world = started()
    tell(world, "n4", invitation(world, 40))
    node = world.nodes[N4]
    world.run(5_000)
    assert (node.core.replicas[SHARD].raft.term, node.core.replicas[SHARD].deadline_ms) == (9, float("inf"))
    node.crash(lose_unsynced=False)
    node.boot()
    assert node.core.replicas[SHARD].replica == 40
    assert node.core.replicas[SHARD].raft.configuration.voters == ()


def test_a_notice_for_an_earlier_replica_does_not_remove_the_current_one() -> None:
    world = started()
    leaving = followers(world)[0]
    first = replica_at(world, leaving).replica
    move(world, leaving, "n4")
    move(world, "n4", leaving)
    world.run_until(lambda: settled(world, 3))
    present = replica_at(world, leaving)
    tell(world, leaving, RemovedItem(SHARD, first, LogIndex(9), Term(9), NodeId("n1")))
    assert replica_at(world, leaving) is present


def test_a_notice_that_contradicts_committed_state_removes_nothing() -> None:
    world = started()
    follower = followers(world)[0]
    present = replica_at(world, follower)
    before = world.nodes[NodeId(follower)].core.network.garbage_frames
    tell(world, follower, RemovedItem(SHARD, present.replica, LogIndex(0), Term(9), NodeId("n1")))
    assert replica_at(world, follower) is present
    assert world.nodes[NodeId(follower)].core.network.garbage_frames == before + 1


def test_a_new_replica_acknowledges_no_leader_older_than_its_inviter() -> None:
    """Trap 53: an earlier leader may still count this node as a voter, because an earlier replica here was one."""
    world = started()
    tell(world, "n4", invitation(world, 40))
    core = world.nodes[N4].core
    for term, excepted in ((8, (SHARD,)), (9, ())):
        digest = bytes([term]) * 8
        beat = Heartbeat(1, b"store", term, digest, ((SHARD, Term(term)),))
        reply, _ = core.liveness.on_heartbeat(NodeId("n9"), beat, world.now_ms)
        assert reply is not None
        assert reply.exceptions == excepted


@pytest.mark.slow
def test_a_replica_that_alone_reached_a_later_term_passes_it_to_its_successor() -> None:
    """The node does not vouch for a leader of the earlier term, so moves to it wait until the leader learns the later one."""
    world = started()
    leader, away = leader_of(world), NodeId(followers(world)[0])
    term = leader.core.replicas[SHARD].raft.term
    send = world.send

    def mute(sender: NodeId, receiver: NodeId, lane: Lane, frame: bytes) -> bool:
        return True if lane is Lane.RAFT and sender == away else send(sender, receiver, lane, frame)

    world.send = mute  # type: ignore[method-assign]
    leader.core.replica_set.changes.transfer(SHARD, away, world.now_ms)
    world.run_until(lambda: replica_at(world, away).raft.term > term)
    world.cut_off(away)
    world.send = send  # type: ignore[method-assign]
    move(world, away, "n4")
    world.reconnect()
    world.run_until(lambda: settled(world, 3))
    assert leader.core.replicas[SHARD].raft.term == term, "nobody has told the leader"
    move(world, "n4", away)
    assert leader_of(world).core.replicas[SHARD].raft.term > term


def test_only_a_node_with_proof_reports_that_a_replica_was_removed() -> None:
    world = started()
    leader = leader_of(world).core.replicas[SHARD]
    member = status(world).members[0]
    assert removal_of(leader, member.replica, member.node) is None
    assert removal_of(leader, ReplicaId(status(world).highest + 1), N4) is None, "a later configuration may have it"
    assert removal_of(leader, member.replica, N4) is not None, "it is known to be elsewhere"
    step_of(world, followers(world)[0], "n4")
    newcomer = ReplicaId(status(world).highest)
    assert removal_of(leader, newcomer, N4) is None, "not even committed yet"


def test_inquiries_from_unknown_replicas_change_nothing() -> None:
    world = started()
    for node in world.nodes.values():
        for item in (AbsentItem(SHARD, ReplicaId(7)), InquiryItem(SHARD, ReplicaId(7)), AbsentItem(ShardId(9), ReplicaId(1))):
            tell(world, node.name, item)
    assert holders(world) == ["n1", "n2", "n3"]


@pytest.mark.slow
def test_a_wiped_target_never_becomes_a_voter_and_another_one_takes_its_place() -> None:
    """Traps 11 and 44."""
    world = started(nodes=5)
    leaving = followers(world)[0]
    step_of(world, leaving, "n4")
    world.run(300)
    target = world.nodes[N4]
    target.crash()
    target.engine = MemoryEngine()
    target.boot()
    for _ in range(50):
        step = step_of(world, leaving, "n4")
        assert step is None or step.action is Action.WAIT
        world.run(50)
    assert target.core.fenced
    target.up = False
    move(world, "n4", None)
    move(world, leaving, "n5")
    assert sorted(member.node for member in status(world).members) == sorted({"n1", "n2", "n3", "n5"} - {leaving})


@pytest.mark.slow
@pytest.mark.parametrize("restarts", [False, True])
def test_a_node_does_not_acknowledge_a_leader_whose_successor_removed_its_replica(restarts: bool) -> None:
    """Traps 36 and 53: a leader that slept while it was replaced would count nodes that have no replica any more, and answer a
    read with old state.
    """
    world = started(nodes=5)
    stale = leader_of(world)
    first, second = followers(world)
    slept_at_ms = world.now_ms
    stale.paused_until_ms = world.now_ms + 10_000
    for node in world.others(stale):
        node.core.network.on_disconnected(stale.name, True, world.now_ms)
    world.run_until(lambda: any(replica_at(world, name).serves for name in (first, second)))
    for leaving, joining in ((first, "n4"), (second, "n5")):
        for _ in range(100):
            cores = [node.core for node in world.holders(SHARD) if node is not stale and node.core.replicas[SHARD].serves]
            if (
                cores
                and cores[0].replica_set.changes.move_step(SHARD, NodeId(leaving), NodeId(joining), world.now_ms).action
                is Action.DONE
            ):
                break
            world.run(5)
    assert world.client("n4").insist(Kind.SEND, KEY, "add", {"amount": 5}).failure is None
    world.run_until(lambda: SHARD not in world.nodes[NodeId(first)].core.replicas)
    world.run_until(lambda: SHARD not in world.nodes[NodeId(second)].core.replicas)
    assert world.now_ms - slept_at_ms < 900, "the sleeper has no reason of its own to stop leading yet"
    world.cut = {pair for name in (N4, NodeId("n5")) for pair in ((stale.name, name), (name, stale.name))}
    for name in (first, second):
        if restarts:
            world.nodes[NodeId(name)].crash(lose_unsynced=False, refused=False)
            world.nodes[NodeId(name)].boot()
        world.nodes[NodeId(name)].core.network.on_connected(stale.name, world.now_ms)
    stale.inbox.clear()
    stale.paused_until_ms = 0.0
    client = world.client(stale.name)
    asked = client.submit(Kind.READ, KEY)
    world.run(20)
    assert stale.core.replicas[SHARD].leads or client.replies.get(asked)
    reply = client.reply_to(asked)
    assert reply.failure is not None, "the read would miss what was acknowledged before it began"


@pytest.mark.slow
@pytest.mark.parametrize("entries", [0, 40], ids=["by_log", "by_snapshot"])
def test_a_replica_follows_a_leader_that_its_uncommitted_entry_puts_on_another_node(entries: int) -> None:
    """The next leader gives the same replica ID to another node."""
    world = started(5, compaction=SHORT_LOGS)
    first, (leaving, _) = leader_of(world), followers(world)
    world.cut_off(first.name)
    first.core.replica_set.changes.move_step(SHARD, NodeId(leaving), N4, world.now_ms)
    world.run(3_000)
    move(world, leaving, "n5")
    leader_of(world).core.replica_set.changes.transfer(SHARD, NodeId("n5"), world.now_ms)
    world.run_until(lambda: replica_at(world, "n5").serves)
    client = world.client("n5")
    for amount in range(entries):
        assert client.insist(Kind.SEND, KEY, "add", {"amount": amount}).failure is None
    assert first.core.replicas[SHARD].members.node_of(replica_at(world, "n5").replica) == N4
    world.reconnect()
    world.run_until(lambda: first.core.replicas[SHARD].applied == replica_at(world, "n5").applied, 10_000)
    world.run_until(lambda: settled(world, 3))
