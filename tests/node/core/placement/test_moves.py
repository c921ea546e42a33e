"""Tests for replica moves under load, and while the leader, the target or the operator's client fails."""

from __future__ import annotations

import msgspec
import pytest

from cluster.errors import InvalidRequest, LearnerBehind, NotLeader, StaleConfiguration, StaleRoute, Unavailable
from cluster.foundation.session.operations import Kind
from cluster.ids import LogIndex, NodeId, ReplicaId
from cluster.node.core.peers.lanes import Lane
from cluster.shard.placement.move import Action, Step
from tests.node.core.actors import Actor, ReaderOf, Watcher, Writer, go_on
from tests.node.core.moving import (
    KEY,
    SHARD,
    finish,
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
from tests.node.core.tally import session_id
from tests.node.core.world import SHORT_LOGS, World, failure_of
from tests.seeds import thinned

STAGES = 5
"""Steps of a move after which something is made to happen: learner, wait, voters swapped, removal, and one more."""


def load(world: World) -> tuple[list[Writer], list[Actor]]:
    writers = [Writer(world, KEY, number, 40) for number in range(2)]
    return writers, [*writers, Watcher(world, KEY), ReaderOf(world, KEY, writers)]


@pytest.mark.slow
def test_a_voter_is_replaced_through_a_learner_while_writes_continue() -> None:
    world = started()
    writers, actors = load(world)
    leaving = followers(world)[0]
    steps = move(world, leaving, "n4", actors)
    changes = [step for step in steps if step.action is Action.CHANGE]
    assert [(len(step.voters), len(step.learners)) for step in changes] == [(3, 1), (3, 1), (3, 0)]
    finish(world, writers)
    assert holders(world) == sorted({"n1", "n2", "n3", "n4"} - {leaving})


@pytest.mark.slow
def test_the_leaders_own_replica_can_be_moved() -> None:
    """Trap 45: it hands over first, and clients hardly notice."""
    world = started()
    writers, actors = load(world)
    leaving = leader_of(world).name
    began_ms = world.now_ms
    steps = move(world, leaving, "n4", actors)
    assert Action.TRANSFER in [step.action for step in steps]
    assert world.now_ms - began_ms < 1_000, "nobody waited for an election timeout"
    finish(world, writers)
    assert leaving not in holders(world)


@pytest.mark.parametrize("is_avoided", [False, True])
def test_the_leader_of_an_idle_shard_hands_over_to_the_voter_that_is_running(is_avoided: bool) -> None:
    """The log of a stopped voter is just as long. Even a drained node is a better successor."""
    world = started()
    leader = leader_of(world)
    stopped, running = map(NodeId, followers(world))
    step_of(world, leader.name, "n4")
    world.run_until(lambda: not any(member.lag for member in status(world).members))
    world.nodes[stopped].crash()
    changes, avoided = leader.core.replica_set.changes, [running] if is_avoided else []
    world.run_until(lambda: changes.move_step(SHARD, leader.name, NodeId("n4"), world.now_ms, avoided).to == running)
    move(world, leader.name, "n4")


@pytest.mark.slow
@pytest.mark.parametrize("stage", thinned(range(STAGES), 2))
@pytest.mark.parametrize("leader_leaves", [False, True])
def test_the_move_continues_when_the_leader_dies_in_the_middle(stage: int, leader_leaves: bool) -> None:
    world = started()
    writers, actors = load(world)
    leaving = leader_of(world).name if leader_leaves else followers(world)[0]
    taken = 0
    died = ""

    def kill(_: Step) -> None:
        nonlocal taken, died
        taken += 1
        if taken == stage + 1:
            victim = leader_of(world)
            died = victim.name
            world.run(stage % 3)  # before, while and after the change travels
            victim.crash()
        elif taken > stage + 20 and not world.nodes[NodeId(died)].up:
            world.nodes[NodeId(died)].boot()

    move(world, leaving, "n4", actors, kill)
    finish(world, writers)
    assert leaving not in holders(world)
    assert "n4" in holders(world)


@pytest.mark.slow
@pytest.mark.parametrize("stage", range(STAGES))
def test_the_move_continues_when_the_target_dies_in_the_middle(stage: int) -> None:
    world = started()
    writers, actors = load(world)
    leaving = followers(world)[0]
    target = world.nodes[NodeId("n4")]
    taken = 0

    def kill(_: Step) -> None:
        nonlocal taken
        taken += 1
        if taken == stage + 1:
            target.crash()
        elif taken == stage + 30 and not target.up:
            target.boot()

    move(world, leaving, "n4", actors, kill)
    finish(world, writers)
    assert "n4" in holders(world)


@pytest.mark.slow
@pytest.mark.parametrize("stage", range(STAGES))
def test_another_driver_finishes_the_move_of_a_dead_one(stage: int) -> None:
    """Trap 46: the configuration alone shows how far a move is."""
    world = started()
    leaving = followers(world)[0]
    for _ in range(stage):
        step_of(world, leaving, "n4")
        world.run(30)
    world.run(2_000)
    move(world, leaving, "n4")
    world.run_until(lambda: settled(world, 3))
    assert move(world, leaving, "n4")[0].action is Action.DONE, "and once more changes nothing"


@pytest.mark.slow
def test_a_learner_catches_up_by_snapshot_while_the_log_is_compacted() -> None:
    world = started(compaction=SHORT_LOGS)
    writers, actors = load(world)
    client = world.client("n1")
    for amount in range(40):
        client.insist(Kind.SEND, KEY, "add", {"amount": amount})
    leader = leader_of(world)
    assert leader.core.replicas[SHARD].log.snapshot.index > 20
    move(world, followers(world)[0], "n4", actors)
    assert replica_at(world, "n4").log.snapshot.index > 20, "it never had the first entries"
    finish(world, writers)


@pytest.mark.slow
def test_a_snapshot_records_the_entry_of_its_configuration() -> None:
    """Trap 47: later leaders need this index to compare changes, prove removals and correct the map, even if they do not have
    the entry.
    """
    world = started(compaction=SHORT_LOGS)
    client = world.client("n1")
    for amount in range(40):
        client.insist(Kind.SEND, KEY, "add", {"amount": amount})
    step_of(world, None, "n4")
    world.run_until(lambda: SHARD in world.nodes[NodeId("n4")].core.replicas)
    world.run_until(lambda: replica_at(world, "n4").applied == status(world).last_index)
    newcomer = replica_at(world, "n4").raft
    assert newcomer.snapshot.index >= status(world).index > 0, "the entry itself never came"
    assert newcomer.configured_index == status(world).index


@pytest.mark.slow
def test_sessions_and_configuration_travel_inside_snapshots() -> None:
    """A command from before the snapshot does not run again after it, and the new replica knows all members."""
    world = started(compaction=SHORT_LOGS)
    client = world.client("n1")
    told = [client.insist(Kind.SEND, KEY, "add", {"amount": n}, session=session_id(1), sequence=n) for n in range(1, 41)]
    move(world, followers(world)[0], "n4")
    newcomer = replica_at(world, "n4")
    assert newcomer.log.snapshot.configuration.places, "places came with the snapshot"
    world.run_until(lambda: settled(world, 3))
    transfer_to(world, "n4")
    repeated = client.insist(Kind.SEND, KEY, "add", {"amount": 40}, session=session_id(1), sequence=40)
    assert (repeated.failure, repeated.index) == (None, told[-1].index)
    assert len(msgspec.json.decode(client.insist(Kind.READ, KEY).payload)["numbers"]) == 41


def transfer_to(world: World, name: str) -> None:
    leader_of(world).core.replica_set.changes.transfer(SHARD, NodeId(name), world.now_ms)
    world.run_until(lambda: replica_at(world, name).serves)


@pytest.mark.slow
def test_watches_and_writes_outlive_a_transfer_of_leadership() -> None:
    world = started()
    writers, actors = load(world)
    watcher = actors[2]
    assert isinstance(watcher, Watcher)
    for turn in range(300):
        go_on(world, actors, 1)
        if turn % 60 == 30:
            transfer_to(world, followers(world)[0])
    finish(world, writers)
    go_on(world, [watcher], 200)
    numbers = msgspec.json.decode(world.client("n1").insist(Kind.READ, KEY).payload)["numbers"]
    assert watcher.numbers == numbers


def test_commands_are_refused_as_retryable_while_leadership_is_handed_over() -> None:
    """Trap 40."""
    world = started()
    leader = leader_of(world)
    successor = followers(world)[0]
    world.cut = {(leader.name, NodeId(successor))}
    client = world.client(leader.name)
    leader.core.replica_set.changes.transfer(SHARD, NodeId(successor), world.now_ms)
    failure = failure_of(client.call(Kind.SEND, KEY, "add", {"amount": 1}))
    assert (failure.reason, failure.retryable, failure.applied) == ("TRANSFERRING", True, "no")
    assert client.insist(Kind.SEND, KEY, "add", {"amount": 1}).failure is None, "given up after an election timeout"


@pytest.mark.slow
def test_a_shard_is_found_at_once_after_all_its_replicas_moved_away() -> None:
    """Neither the map nor the hint is right. The nodes that had replicas know the leader."""
    world = started(nodes=6)
    for leaving, joining in zip(["n1", "n2", "n3"], ["n4", "n5", "n6"], strict=True):
        move(world, leaving, joining)
    assert world.client("n2").insist(Kind.SEND, KEY, "add", {"amount": 1}).failure is None
    world.run_until(lambda: settled(world, 3))
    assert holders(world) == ["n4", "n5", "n6"]


@pytest.mark.slow
def test_a_quiescent_shard_is_moved_and_quiesces_again() -> None:
    """Trap 50: no quiescent replica may miss a change, and the shard must be idle again after the move."""
    world = started()
    world.run(5_000)
    assert all(node.core.replicas[SHARD].raft.quiesced for node in world.holders(SHARD))
    move(world, leader_of(world).name, "n4")
    world.run_until(lambda: settled(world, 3))
    world.run(5_000)
    assert all(node.core.replicas[SHARD].raft.quiesced for node in world.holders(SHARD))
    assert all(SHARD not in node.core._schedule.moved for node in world.nodes.values())


@pytest.mark.slow
def test_a_restart_opens_the_stored_replicas_not_those_of_the_initial_map() -> None:
    world = started()
    leaving = followers(world)[0]
    move(world, leaving, "n4")
    world.run_until(lambda: settled(world, 3))
    world.restart_all()
    assert SHARD not in world.nodes[NodeId(leaving)].core.replicas
    assert SHARD in world.nodes[NodeId("n4")].core.replicas
    world.run_until(lambda: settled(world, 3))


def test_a_change_is_rejected_if_the_configuration_has_changed_since() -> None:
    world = started()
    seen = status(world)
    leader = leader_of(world).core
    learners = (ReplicaId(seen.highest + 1),)
    places = ((learners[0], NodeId("n4")),)
    leader.replica_set.changes.change(SHARD, seen.index, seen.voters, learners, places, world.now_ms)
    world.run(50)
    with pytest.raises(StaleConfiguration) as refused:
        leader.replica_set.changes.change(SHARD, seen.index, seen.voters, (), (), world.now_ms)
    assert refused.value.details["index"] == str(status(world).index)
    assert status(world).learners == learners


def test_an_impossible_change_is_refused_and_changes_nothing() -> None:
    world = started()
    before = status(world)
    core = leader_of(world).core
    follower = world.nodes[NodeId(followers(world)[0])].core
    n4 = world.nodes[NodeId("n4")].core
    with pytest.raises(NotLeader) as elsewhere:
        follower.replica_set.changes.move_step(SHARD, NodeId("n1"), NodeId("n4"), world.now_ms)
    assert elsewhere.value.details["leader"] == core.node
    with pytest.raises(StaleRoute):
        n4.replica_set.changes.move_step(SHARD, NodeId("n1"), NodeId("n4"), world.now_ms)
    with pytest.raises(InvalidRequest):
        core.replica_set.changes.move_step(SHARD, NodeId("n1"), NodeId("n9"), world.now_ms)
    with pytest.raises(InvalidRequest):
        core.replica_set.changes.transfer(SHARD, NodeId("n4"), world.now_ms)
    with pytest.raises(InvalidRequest):
        core.replica_set.changes.change(SHARD, before.index, before.voters, (ReplicaId(1),), (), world.now_ms)
    with pytest.raises(InvalidRequest):
        core.replica_set.changes.change(SHARD, before.index, before.voters, (ReplicaId(90),), (), world.now_ms)
    assert status(world) == before
    assert n4.replica_set.changes.status(SHARD) is None


def test_a_learner_that_lacks_the_log_is_not_made_a_voter() -> None:
    """Trap 44."""
    world = started()
    world.nodes[NodeId("n4")].crash()
    seen = status(world)
    step_of(world, followers(world)[0], "n4")
    world.run(100)
    core = leader_of(world).core
    voters = tuple(sorted((*seen.voters[1:], ReplicaId(seen.highest + 1))))
    with pytest.raises(LearnerBehind):
        core.replica_set.changes.change(SHARD, status(world).index, voters, seen.voters[:1], (), world.now_ms)
    step = step_of(world, followers(world)[0], "n4")
    assert step is not None
    assert step.action is Action.WAIT
    assert status(world).voters == seen.voters


def test_a_new_leader_uses_a_learner_for_a_move_only_after_its_node_confirms_it() -> None:
    """The learner may be the replacement of a lost replica, which only the earlier leader knew. If the move used it, the lost
    replica would not be replaced.
    """
    world = started()
    leaving = followers(world)[0]
    step_of(world, leaving, "n4")
    world.run_until(lambda: "n4" in holders(world))
    world.run_until(lambda: replica_at(world, "n4").applied == leader_of(world).core.replicas[SHARD].applied)
    send = world.send

    def deaf(sender: NodeId, receiver: NodeId, lane: Lane, frame: bytes) -> bool:
        return True if lane is Lane.LIVENESS and sender == "n4" else send(sender, receiver, lane, frame)

    world.send = deaf  # type: ignore[method-assign]
    successor = next(name for name in followers(world) if name not in (leaving, "n4"))
    transfer_to(world, successor)
    step = step_of(world, leaving, "n4")
    assert step is not None
    assert (step.action, step.why) == (Action.WAIT, "n4 has not yet confirmed that its replica is intact")
    world.send = send  # type: ignore[method-assign]
    move(world, leaving, "n4")
    assert leaving not in holders(world)


@pytest.mark.slow
def test_an_uncommitted_configuration_is_rolled_back_by_a_new_leader_with_its_placement() -> None:
    world = started()
    old = leader_of(world)
    others = followers(world)
    world.cut = {(old.name, NodeId(name)) for name in (*others, "n4")}
    seen = status(world)
    step_of(world, others[0], "n4")
    world.run(5)
    replica = old.core.replicas[SHARD]
    assert replica.members.replica_on(NodeId("n4")) == seen.highest + 1
    world.cut |= {(receiver, sender) for sender, receiver in world.cut}
    world.run_until(lambda: any(replica_at(world, name).serves for name in others), 10_000)
    world.reconnect()
    world.run_until(lambda: replica.members.replica_on(NodeId("n4")) is None)
    assert replica.raft.configured_index == LogIndex(0)
    assert SHARD not in world.nodes[NodeId("n4")].core.replicas
    move(world, others[0], "n4")
    world.run_until(lambda: settled(world, 3))


def test_leadership_is_not_transferred_to_an_unreachable_node() -> None:
    """The shard would take no writes until the attempt is given up."""
    world = started()
    leader, name = leader_of(world), NodeId(followers(world)[0])
    world.nodes[name].crash()
    world.run_until(lambda: name not in leader.core.connected)
    with pytest.raises(Unavailable, match=f"{name} is unreachable"):
        leader.core.replica_set.changes.transfer(SHARD, name, world.now_ms)
    assert leader.core.replicas[SHARD].raft.transferring_to is None
