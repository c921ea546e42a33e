"""Tests that real node cores carry out the placement controller's orders despite node failures."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import Any

import msgspec
import pytest

from cluster.errors import InvalidRequest
from cluster.foundation.session.operations import Kind
from cluster.ids import SYSTEM_SHARD, LogIndex, NodeId, ShardId, Term
from cluster.node.core.config import CoreConfig
from cluster.node.core.peers.lanes import Lane
from cluster.node.core.placement.confchange import BY_HAND_MS, DONE_BY_HAND_MS
from cluster.raft.events import Transfer
from cluster.shard.map.nodes import MembershipState
from cluster.shard.messages.placement import OrderedMove, OrderItem, ReportItem
from cluster.shard.placement.move import Action
from tests.node.core.actors import Writer
from tests.node.core.placement.movers import RULES, controller, plan, settled
from tests.node.core.world import SHORT_LOGS, SimulatedNode, World, tallies
from tests.seeds import share, tiered

pytestmark = pytest.mark.slow


def started(nodes: int = 4, shards: int = 4, apply_slice_ms: float = 5.0, **more: object) -> World:
    core = CoreConfig(placement=RULES, apply_slice_ms=apply_slice_ms)
    world, _ = tallies(*"abcdef", nodes=nodes, shards=shards, core=core, **more)
    return world


def balanced(**options: Any) -> World:
    """A cluster whose controller has nothing left to do."""
    world = started(**options)
    world.run_until(lambda: settled(world))
    return world


def test_leadership_does_not_return_to_a_node_whose_clock_is_wrong() -> None:
    world = started()
    world.run_until(lambda: settled(world), within_ms=60_000)
    victim = next(node for node in world.nodes.values() if any(each.leads for each in node.core.replicas.values()))
    victim.clock_ahead_ms = 7_200_000
    world.run_until(lambda: not any(each.leads for each in victim.core.replicas.values()), within_ms=60_000)
    terms = {shard: replica.raft.term for shard, replica in victim.core.replicas.items()}
    world.run(40_000)
    assert not any(each.leads for each in victim.core.replicas.values())
    changes = sum(replica.raft.term - terms[shard] for shard, replica in victim.core.replicas.items())
    assert changes <= 2, "the other nodes even out what they lead, once"
    victim.clock_ahead_ms = 0
    world.run_until(lambda: any(each.leads for each in victim.core.replicas.values()), within_ms=60_000)


def voters(world: World) -> dict[int, set[NodeId]]:
    """The voters of each shard, as its leader knows them."""
    found = {}
    for number in range(1, world.shards + 1):
        shard = ShardId(number)
        leading = [node for node in world.holders(shard) if node.core.replicas[shard].serves]
        if leading:
            best = max(leading, key=lambda node: node.core.replicas[shard].raft.term)
            now = best.core.replicas[shard].raft.configuration
            found[number] = {node for replica, node in now.places if replica in now.voters}
    return found


def counts(world: World) -> Counter[NodeId]:
    found: Counter[NodeId] = Counter(dict.fromkeys(world.names, 0))
    for nodes in voters(world).values():
        found.update(nodes)
    return found


def leads(world: World) -> Counter[NodeId]:
    found: Counter[NodeId] = Counter(dict.fromkeys(world.names, 0))
    for node in world.nodes.values():
        if node.up:
            found[node.name] += sum(replica.serves for replica in node.core.replicas.values() if replica.id != SYSTEM_SHARD)
    return found


def system_leader(world: World) -> SimulatedNode:
    return next(node for node in world.holders(SYSTEM_SHARD) if node.core.replicas[SYSTEM_SHARD].serves)


def set_standing(world: World, node: str, standing: MembershipState) -> None:
    world.tell_system("node", {"do": "standing", "node": node, "standing": int(standing)})


def write(world: World, writers: list[Writer], holds: Callable[[], bool], within_ms: float) -> None:
    """Time passes, and the writers write, until something holds and all is written; each number is there once and in order."""
    ends_ms = world.now_ms + within_ms
    while not (holds() and all(writer.done for writer in writers)):
        assert world.now_ms < ends_ms, "nothing came of it in time"
        for writer in writers:
            writer.step()
        world.run(5)
    reader = world.client(next(node.name for node in world.nodes.values() if node.up))
    for writer in writers:
        numbers = msgspec.json.decode(reader.insist(Kind.READ, writer.key).payload)["numbers"][1:]
        assert numbers == [writer.base + number for number in range(1, writer.messages + 1)]


def test_a_balanced_cluster_is_not_changed() -> None:
    world = started()
    before = {number: world.nodes[world.names[0]].core.routing.map.shard(ShardId(number)) for number in range(1, 5)}
    world.run_until(lambda: settled(world))
    world.run(20_000)
    assert settled(world)
    now = {number: world.nodes[world.names[0]].core.routing.map.shard(ShardId(number)) for number in range(1, 5)}
    assert now == before
    assert max(leads(world).values()) - min(leads(world).values()) <= 1


def test_an_unchanged_report_triggers_no_decision() -> None:
    """A decision costs time for every shard, and every node sends a report now and then."""
    world = balanced()
    world.run(10_000)
    before = plan(world)
    world.run(60_000)
    assert plan(world) is before


def test_a_plan_is_made_in_slices_and_its_node_serves_between_them() -> None:
    world = started(shards=32, apply_slice_ms=0.0)
    client = world.client()
    world.run_until(lambda: settled(world))
    before = plan(world)
    victim = next(node for node in world.nodes.values() if node is not system_leader(world) and node is not client.node)
    victim.crash()
    answered = 0
    while plan(world) is before:
        planning = system_leader(world).core.replica_set.placement.busy
        assert client.insist(Kind.SEND, "a", "add", {"amount": 1}).failure is None
        answered += planning and plan(world) is before
    assert answered, "a command was answered while a plan was being made"


def test_a_plan_that_was_begun_in_an_earlier_term_is_dropped() -> None:
    world = balanced()
    node = system_leader(world)
    runner = node.core.replica_set.placement.controller
    runner._news = True
    planning = runner.decide(world.now_ms)
    next(planning)
    other = next(each for each in world.holders(SYSTEM_SHARD) if each is not node)
    for then, now in ((node, other), (other, node)):
        replica, successor = then.core.replicas[SYSTEM_SHARD], now.core.replicas[SYSTEM_SHARD]
        replica.handle(Transfer(successor.replica), world.now_ms, then.core._turn)
        world.run_until(lambda successor=successor: successor.serves, 5_000)
    term = node.core.replicas[SYSTEM_SHARD].raft.term
    world.run_until(lambda: runner.plan is not None and runner.plan.term == term, 5_000)
    before = runner.plan
    assert list(planning)
    assert runner.plan is before


def test_a_dead_node_is_replaced_while_writes_continue() -> None:
    world = balanced(compaction=SHORT_LOGS)
    victim = next(node for node in world.nodes.values() if node is not system_leader(world))
    writers = [Writer(world, key, number, 30) for number, key in enumerate("abcd")]
    victim.crash()
    died_ms = world.now_ms
    write(world, writers, lambda: all(victim.name not in nodes for nodes in voters(world).values()), within_ms=60_000)
    assert world.now_ms - died_ms >= RULES.dead_after_ms
    assert all(len(nodes) == 3 for nodes in voters(world).values())


def test_the_system_shards_leader_is_replaced_when_it_dies_like_any_other() -> None:
    world = balanced()
    victim = system_leader(world)
    victim.crash()
    world.run_until(lambda: len(voters(world)) == 4 and victim.name not in set().union(*voters(world).values()), 60_000)
    assert system_leader(world) is not victim


def test_a_node_that_rejoins_after_its_replicas_were_rebuilt_gets_new_ones() -> None:
    world = balanced()
    victim = next(node for node in world.nodes.values() if node is not system_leader(world))
    victim.crash()
    world.run_until(lambda: all(victim.name not in nodes for nodes in voters(world).values()), within_ms=60_000)
    victim.boot()
    world.run_until(lambda: settled(world) and max(counts(world).values()) - min(counts(world).values()) <= 1, 120_000)
    assert counts(world)[victim.name] == 3


@pytest.mark.extended
@pytest.mark.parametrize("seed", tiered(share(range(4), 2)))
def test_another_controller_takes_over_when_the_first_dies_in_the_middle_of_moves(seed: int) -> None:
    world = balanced(nodes=5, shards=6, seed=seed, compaction=SHORT_LOGS)
    leaving = next(node.name for node in world.nodes.values() if node is not system_leader(world))
    set_standing(world, leaving, MembershipState.DECOMMISSIONING)
    world.run_until(lambda: bool(plan(world) and plan(world).orders))  # type: ignore[union-attr]
    world.run(world.random.randrange(1_500))
    first = system_leader(world)
    first.crash()
    world.run(world.random.randrange(3_000))
    first.boot()
    world.run_until(lambda: counts(world)[NodeId(leaving)] == 0 and settled(world), within_ms=120_000)
    assert all(len(nodes) == 3 for nodes in voters(world).values())


def test_a_draining_node_leads_nothing_and_keeps_its_replicas() -> None:
    world = balanced()
    before = counts(world)
    set_standing(world, "n2", MembershipState.DRAINING)
    world.run_until(lambda: leads(world)[NodeId("n2")] == 0, within_ms=10_000)
    world.run(20_000)
    assert counts(world) == before
    assert leads(world)[NodeId("n2")] == 0


def test_all_replicas_leave_a_decommissioned_node() -> None:
    world = balanced(nodes=5, shards=5)
    set_standing(world, "n2", MembershipState.DECOMMISSIONING)
    world.run_until(lambda: settled(world) and counts(world)[NodeId("n2")] == 0, within_ms=120_000)
    assert all(len(nodes) == 3 for nodes in voters(world).values())
    world.run(2_000)
    assert not world.nodes[NodeId("n2")].core.replicas, "the system shard has left too"


def test_replicas_are_spread_over_zones() -> None:
    world = World(nodes=4, shards=4, core=CoreConfig(placement=RULES))
    world.zones = {"n1": "x", "n2": "x", "n3": "y", "n4": "z"}
    world.start()
    world.run_until(lambda: settled(world), within_ms=120_000)
    assert all(len({world.zones[node] for node in nodes}) == 3 for nodes in voters(world).values())


def test_no_replica_moves_while_placement_is_frozen() -> None:
    world = balanced()
    world.tell_system("placement", {"frozen": True})
    set_standing(world, "n2", MembershipState.DECOMMISSIONING)
    before = counts(world)
    world.run(20_000)
    assert counts(world) == before
    now = plan(world)
    assert now is not None
    assert "frozen" in now.standstill


def test_the_controller_does_not_touch_a_shard_that_is_moved_manually() -> None:
    world = balanced(nodes=5, shards=5)
    shard = ShardId(1)
    leader = world.leader_of(shard)
    holders = voters(world)[1]
    leaving = next(name for name in holders if name != leader.name)
    joining = next(name for name in world.names if name not in holders)
    for _ in range(200):
        leader.core.replica_set.changes.move_step(shard, leaving, joining, world.now_ms)
        world.run(5)
    assert joining in voters(world)[1]
    assert leaving not in voters(world)[1]


def test_the_controller_waits_only_during_a_manual_change_of_a_shard() -> None:
    world = balanced()
    shard = ShardId(1)
    leader, here = world.leader_of(shard), voters(world)[1]
    changes = leader.core.replica_set.changes
    away = next(name for name in world.names if name not in here)
    with pytest.raises(InvalidRequest):
        changes.transfer(shard, away, world.now_ms)
    assert changes.hold_reason(shard, world.now_ms) == "", "a transfer leaves nothing half done"
    leaving = next(name for name in here if name != leader.name)
    assert changes.move_step(shard, leaving, away, world.now_ms).action is Action.CHANGE
    assert changes.hold_reason(shard, world.now_ms + BY_HAND_MS)
    assert not changes.hold_reason(shard, world.now_ms + BY_HAND_MS + 1)
    while changes.move_step(shard, leaving, away, world.now_ms).action is not Action.DONE:
        world.run(20)
    assert changes.hold_reason(shard, world.now_ms + DONE_BY_HAND_MS)
    assert not changes.hold_reason(shard, world.now_ms + DONE_BY_HAND_MS + 1)


def test_the_controller_learns_when_a_transient_state_ends() -> None:
    """A complete report has the state at that moment, also of shards that were not checked for it."""
    world = balanced()
    world.run(10_000)
    shard = ShardId(1)
    leader, here = world.leader_of(shard), voters(world)[1]
    away = next(name for name in world.names if name not in here)
    found = controller(world)
    assert found is not None
    found.on_report(leader.name, ReportItem(10_000, 10_001, [], [], []), world.now_ms)  # it needs a complete report now

    def told() -> bool:
        """An operator repeats the command for a move that was done long ago."""
        assert leader.core.replica_set.changes.move_step(shard, away, leader.name, world.now_ms).action is Action.DONE
        now = plan(world)
        return now is not None and any("manually" in each.why for each in now.shards.values())

    world.run_until(told)
    world.run(DONE_BY_HAND_MS + 3_000)
    assert settled(world)


def test_orders_of_a_deposed_controller_are_ignored() -> None:
    world = balanced()
    node = system_leader(world)
    obeying = node.core.replica_set.placement.orders
    term = obeying.term
    order = OrderedMove(ShardId(1), NodeId("n1"), NodeId("n4"))
    node.core.replica_set.placement.on_item(NodeId("n2"), OrderItem(type(term)(term - 1), 1, [order]), world.now_ms)
    assert not obeying.moves
    node.core.replica_set.placement.on_item(NodeId("n2"), OrderItem(term, 1, [order]), world.now_ms)
    assert obeying.moves


def test_a_replica_is_removed_only_from_the_configuration_that_the_order_assumed() -> None:
    """A learner that was not needed in the last report may be a voter when the order arrives."""
    world = balanced()
    shard = ShardId(1)
    leader, before = world.leader_of(shard), voters(world)[1]
    leaving = next(name for name in before if name != leader.name)
    status = leader.core.replica_set.changes.status(shard)
    assert status is not None

    def ordered(index: int) -> set[NodeId]:
        order = OrderedMove(shard, leaving, NodeId(""), LogIndex(index))
        leader.core.replica_set.placement.on_item(
            system_leader(world).name, OrderItem(leader.core.replica_set.placement.orders.term, 1, [order]), world.now_ms
        )
        world.run(300)
        return set(voters(world)[1])

    assert ordered(status.index - 1) == set(before)
    assert ordered(status.index) == set(before) - {leaving}


def test_a_lost_report_is_replaced_by_a_complete_one() -> None:
    """A controller that lacks the base of a report asks for a complete one. One that confirms nothing gets the report again."""
    world = balanced()
    found = controller(world)
    assert found is not None
    other = next(node for node in world.nodes.values() if node is not system_leader(world) and leads(world)[node.name])
    found.on_report(other.name, ReportItem(10_000, 10_001, [], [], []), world.now_ms)
    world.loss = 0.3
    set_standing(world, "n3", MembershipState.DRAINING)
    world.run(5_000)
    world.loss = 0.0
    world.mend()
    world.run_until(lambda: leads(world)[NodeId("n3")] == 0)
    world.run_until(lambda: settled(world))


def test_idle_shards_are_not_reported_again() -> None:
    """Ten thousand idle shards cost only one message every ten seconds per node."""
    world = balanced()
    world.run(10_000)
    seen: list[ReportItem] = []
    for node in world.nodes.values():
        reporting, send = node.core.replica_set.placement.reporter, node.core.replica_set.placement.reporter._send

        def note(to: NodeId, item: ReportItem, now_ms: float, send=send) -> None:  # type: ignore[no-untyped-def]
            seen.append(item)
            send(to, item, now_ms)

        reporting._send = note
    world.run(20_000)
    assert not any(item.led for item in seen)
    assert len(seen) <= 3 * len(world.nodes)


@pytest.mark.parametrize(
    "item",
    [
        ReportItem(-1, 1, [], [], []),
        ReportItem(0, 1, [], [ShardId(-1)], []),
        ReportItem(0, 1, [], [], [(NodeId("n1"), 1 << 63)]),
        OrderItem(Term(1 << 63), 1, []),
    ],
)
def test_impossible_reports_and_orders_are_rejected(item: ReportItem | OrderItem) -> None:
    world = balanced()
    node, before = world.nodes[NodeId("n1")], plan(world)
    garbage = node.core.network.garbage_frames
    node.receive(NodeId("n2"), Lane.RAFT, item)
    assert node.core.network.garbage_frames == garbage + 1
    assert plan(world) == before
