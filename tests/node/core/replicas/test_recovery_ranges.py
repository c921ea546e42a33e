"""Tests that after a recovery from sources of different ages, every hash has one owner, with its documents and code."""

from __future__ import annotations

import base64
import json
from itertools import islice
from unittest import mock

import pytest

from chaos.sim.bare_admin import run_command
from cluster.errors import InvalidSplit
from cluster.foundation.session.operations import Consistency, Kind
from cluster.ids import SYSTEM_SHARD, NodeId, ShardId
from cluster.node.core.archiving.config import ArchiveConfig
from cluster.node.core.config import CoreConfig
from cluster.shard import apply_loop
from cluster.shard.archive.logs import decode_log, encode_log
from cluster.shard.archive.names import LOGS
from cluster.shard.map.hashing import HASH_SPACE
from cluster.shard.recovery import ranges
from cluster.shard.recovery.plan import Origin, ShardRecovery
from cluster.shard.recovery.planner import SHARD_IDS_SKIPPED
from cluster.tools.admin import recovery
from cluster.tools.admin.recovery_messages import loading_calls
from tests.node.core.archiving.store import Store, add, started
from tests.node.core.moving import move
from tests.node.core.recoveries import Interrupted, command, go_on, planned, recover, recovered_epoch
from tests.node.core.replicas.losses import listed, lose
from tests.node.core.replicas.moved_child import AT, CHILD, KEYS, PARENT, move_child
from tests.node.core.world import World, failure_of, tallies
from tests.node.restore import archives
from tests.node.restore.restored import restored

pytestmark = pytest.mark.slow


def served_ranges(world: World) -> list[tuple[int, int]]:
    replicas = [each for node in world.nodes.values() if node.up for each in node.core.replicas.values()]
    return sorted(each.cache.interval for each in replicas if each.serves and each.id != SYSTEM_SHARD)


def test_a_survivor_stops_routing_to_the_child_of_a_lost_split() -> None:
    world, _ = tallies(*KEYS, nodes=3, shards=1, registry=True)
    world.run(200)
    routing = world.nodes["n1"].core.routing
    routing.learn_split(f"{PARENT}:{AT}:{CHILD}:{HASH_SPACE}")  # as from a rejection by the leader
    assert routing.shard_of("tally", KEYS[-1]) == CHILD
    lose(world, "n2", "n3")
    recover(world, "n2", "n3")
    assert routing.shard_of("tally", KEYS[-1]) == PARENT


def test_a_survivor_from_before_a_split_cedes_the_range_of_a_child_with_a_quorum() -> None:
    world, _ = tallies(*KEYS, nodes=5, shards=1, registry=True)
    world.run(200)
    world.cut_off("n1")
    world.run(3_000)
    world.tell_system_at("n2", "split", {"shard": PARENT, "at": AT})
    world.run_until(lambda: len(world.holders(CHILD)) == 2)
    move_child(world, "n1", "n4")
    move_child(world, "n2", "n5")
    world.client("n4").result(Kind.SEND, KEYS[-1], "add", {"amount": 7})
    lose(world, "n2", "n3")
    world.reconnect()
    world.run(3_000)
    assert [each.shard for each in recover(world, "n2", "n3").shards] == [PARENT]
    world.run(2_000)
    assert served_ranges(world) == [(0, AT), (AT, HASH_SPACE)]
    client = world.client("n1")
    assert listed(client).keys() == set(KEYS)
    assert client.insist(Kind.READ, KEYS[-1]).payload == b'{"numbers":[0,7]}'


def test_archived_commands_come_with_code_that_the_system_shard_has_lost() -> None:
    world, store, _ = started()
    store.run(500)
    world.cut_off("n1")
    store.run(3_000)
    before_deploy = max(store.entries(SYSTEM_SHARD))
    world.tell_system_at("n2", "deploy", {"space": "tally", "bundle": base64.b64encode(b"tally 2").decode()})
    store.run(1_000)
    add(world.client("n2"), store, 3)
    store.run(500)
    archives.lose(store, SYSTEM_SHARD, before_deploy)
    archives.forget_bases(store, SYSTEM_SHARD, before_deploy)
    lose(world, "n2", "n3")
    recover(world, "n2", "n3", store=store)
    store.run(2_000)
    client = world.client("n1")
    assert client.insist(Kind.SEND, "a", "add", {"amount": 2}).failure is None
    assert client.insist(Kind.READ, "a").payload == b'{"numbers":[0,1,1,1,2]}'


def test_the_archive_restores_both_halves_of_a_shard_that_was_split_after_its_survivor_was_replaced() -> None:
    world, _ = tallies(*KEYS, nodes=4, shards=1, registry=True, core=CoreConfig(archive=ArchiveConfig(every_ms=100)))
    store = Store(world)
    store.run(500)
    world.cut_off("n1")
    store.run(3_000)
    move(world, "n1", "n4")
    world.tell_system_at("n2", "split", {"shard": PARENT, "at": AT})
    store.run(2_000)
    for key in KEYS:
        assert world.client("n2").insist(Kind.SEND, key, "add", {"amount": 7}).failure is None
    store.run(1_000)
    lose(world, "n2", "n3", "n4")
    assert recover(world, "n2", "n3", "n4", store=store).dead == ()
    assert served_ranges(world) == [(0, AT), (AT, HASH_SPACE)]
    for key in KEYS:
        assert world.client("n1").insist(Kind.READ, key).payload == b'{"numbers":[0,7]}'


@pytest.mark.parametrize(("split_archived", "steps"), [(False, 0), (True, 0), (False, 3)])
def test_a_child_without_a_copy_comes_from_the_archive_of_its_parent(split_archived: bool, steps: int) -> None:
    """The parent keeps its quorum. steps: the first run ends after so many calls that load the child."""
    world, _ = tallies(*KEYS, nodes=5, shards=1, registry=True, core=CoreConfig(archive=ArchiveConfig(every_ms=100)))
    store = Store(world)
    store.run(500)
    assert world.client("n1").insist(Kind.SEND, KEYS[-1], "add", {"amount": 7}).failure is None
    store.run(500)
    before_split = max(store.entries(PARENT))
    world.tell_system_at("n2", "split", {"shard": PARENT, "at": AT})
    store.run(2_000)
    for leaving, joining in (("n1", "n4"), ("n2", "n5")):
        move_child(world, leaving, joining)
    store.run(4_000)
    assert not any(node.core.replica_set.recovery.reserved for node in world.nodes.values())
    lose(world, "n3", "n4", "n5")
    archives.forget_bases(store, CHILD)
    if not split_archived:
        archives.lose(store, PARENT, before_split)
        archives.forget_bases(store, PARENT, before_split)
    store.refuses = lambda name: True
    for name in store.names(LOGS):  # a gap follows the split
        pieces = decode_log(name, store.objects[name], "")
        store.objects[name] = encode_log(
            "", 1, [each for each in pieces if each[0].shard != CHILD or each[0].first > each[0].last]
        )
    if steps:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(recovery, "loading_calls", lambda *arguments: islice(loading_calls(*arguments), steps))
            recover(world, "n3", "n4", "n5", store=store, steps=len(world.names) - 1)
    plan = recover(world, "n3", "n4", "n5", store=store)
    assert {each.shard: each.origin for each in plan.shards}[CHILD] is Origin.ARCHIVE
    assert served_ranges(world) == [(0, AT), (AT, HASH_SPACE)]
    client = world.client("n1")
    assert listed(client).keys() == set(KEYS)
    assert client.insist(Kind.READ, KEYS[-1]).payload == b'{"numbers":[0,7]}'
    if split_archived:
        store.refuses = lambda name: False
        assert client.insist(Kind.SEND, KEYS[-1], "add", {"amount": 8}).failure is None
        store.run(5_000)
        assert restored(store).client().insist(Kind.READ, KEYS[-1]).payload == b'{"numbers":[0,7,8]}'


def test_the_id_of_a_lost_child_is_not_given_to_another_range(monkeypatch: pytest.MonkeyPatch) -> None:
    """The archive still has the lost child, and a restore to an earlier moment needs it."""
    world, store, client = started()

    def split(node: str, shard: int, at: int) -> ShardId:
        world.tell_system_at(node, "split", {"shard": shard, "at": at})
        store.run(3_000)
        return next(each.shard for each in world.nodes[NodeId(node)].core.routing.map.shards if each.start == at)

    archives.fill(client, store, 1)
    store.run(500)
    survivor = world.nodes[NodeId("n1")]
    client = world.go_on_without(survivor)
    lost_child = split("n2", 1, HASH_SPACE // 4)
    archives.fill(client, store, 2, first=2)
    store.run(500)
    before, at_ms = {key: client.result(Kind.READ, key) for key in archives.KEYS}, world.wall_ms
    lose(world, "n2", "n3")
    survivor.boot()
    store.run(1_000)
    recover(world, "n2", "n3", dated=True)
    store.run(1_000)
    new_child = split("n1", 2, HASH_SPACE // 4 * 3)
    assert new_child > lost_child
    assert new_child % SHARD_IDS_SKIPPED == 0
    send = World.send  # the restored world has none of the old nodes
    monkeypatch.setattr(World, "send", lambda self, one, to, *rest: to not in self.nodes or send(self, one, to, *rest))
    after = restored(store, at_ms=at_ms).client()
    assert {key: after.result(Kind.READ, key) for key in before} == before


def test_no_split_is_planned_until_the_recovery_of_the_system_shard_is_recorded() -> None:
    world, _ = tallies(*KEYS, shards=1, registry=True)
    lose(world, "n2", "n3")
    recover(world, "n2", "n3", steps=2)
    world.run_until(lambda: SYSTEM_SHARD in (replicas := world.nodes["n1"].core.replicas) and replicas[SYSTEM_SHARD].serves)
    client = world.client("n1")
    assert failure_of(client.decide("split", shard=PARENT, at=AT)).reason == InvalidSplit.reason
    recover(world, "n2", "n3")
    assert json.loads(client.decide("split", shard=PARENT, at=AT).payload)["child"] >= SHARD_IDS_SKIPPED


def test_entries_that_were_never_committed_are_not_read_in_the_old_epoch() -> None:
    world, _ = tallies("a", shards=1, registry=True)
    survivor = world.leader("a")
    lost, client = [node.name for node in world.others(survivor)], world.client(survivor.name)
    world.cut_off(survivor.name)
    client.submit(Kind.SEND, "a", "add", {"amount": 1})
    lose(world, *lost)
    recover(world, *lost, steps=3)
    (order,) = planned(world, *lost).shards
    apply_some = apply_loop._apply_some

    def stop_before_fork(replica, now_ms, turn, expired, bytes_max):
        is_last = replica.id == PARENT and replica.applied == order.last_index
        return not is_last and apply_some(replica, now_ms, turn, lambda: True, bytes_max)

    with mock.patch.object(apply_loop, "_apply_some", stop_before_fork):
        go_on(world, order)
        world.run_until(lambda: survivor.core.replicas[PARENT].applied == order.last_index)
        read = client.submit(Kind.READ, "a", consistency=Consistency.ANY)
        world.run(5)
    reply = client.reply_to(read)
    assert (reply.epoch, reply.payload) == (recovered_epoch(world, "a"), b'{"numbers":[0,1]}')


def missed_split(*, keeps_split: bool = False) -> tuple[World, Store]:
    """Only n1 survives, from before a split. The child has archived a command. keeps_split: so has the parent its split."""
    world, client = tallies(*KEYS, shards=1, registry=True, core=CoreConfig(archive=ArchiveConfig(every_ms=100)))
    store = Store(world)
    assert client.insist(Kind.SEND, KEYS[-1], "add", {"amount": 1}).failure is None
    store.run(500)
    world.cut_off("n1")
    store.run(3_000)
    before = {shard: max(store.entries(shard)) for shard in (SYSTEM_SHARD, PARENT)}
    world.tell_system_at("n2", "split", {"shard": PARENT, "at": AT})
    store.run(2_000)
    assert world.client("n2").insist(Kind.SEND, KEYS[-1], "add", {"amount": 7}).failure is None
    store.run(1_000)
    lose(world, "n2", "n3")
    for shard, last in () if keeps_split else before.items():
        archives.lose(store, shard, last)
        archives.forget_bases(store, shard, last)
    return world, store


def test_a_child_whose_loading_was_interrupted_can_still_come_from_its_parent(monkeypatch: pytest.MonkeyPatch) -> None:
    def without_base(order, *arguments):
        for method, fields in loading_calls(order, *arguments):
            if order.shard == CHILD and "base" in fields:
                raise Interrupted
            yield method, fields

    world, store = missed_split(keeps_split=True)
    monkeypatch.setattr(recovery, "loading_calls", without_base)
    monkeypatch.setattr(ShardRecovery, "may_create", lambda parent, child: False)
    recover(world, "n2", "n3", store=store)
    assert not world.nodes["n1"].core.replicas[CHILD].raft.configuration.voters
    recover(world, "n2", "n3")
    assert served_ranges(world) == [(0, AT), (AT, HASH_SPACE)]
    assert world.client("n1").insist(Kind.READ, KEYS[-1]).payload == b'{"numbers":[0,1]}'


def test_a_split_that_the_plan_does_not_know_spares_the_loaded_child(monkeypatch: pytest.MonkeyPatch) -> None:
    world, store = missed_split(keeps_split=True)
    monkeypatch.setattr(ShardRecovery, "may_create", lambda parent, child: False)
    recover(world, "n2", "n3", store=store)
    assert served_ranges(world) == [(0, AT), (AT, HASH_SPACE)]
    assert world.client("n1").insist(Kind.READ, KEYS[-1]).payload == b'{"numbers":[0,1,7]}'


def test_a_named_shard_is_recovered_with_the_child_that_its_log_splits_off() -> None:
    world, store = missed_split(keeps_split=True)
    recover(world, "n2", "n3", store=store, only=frozenset({SYSTEM_SHARD, PARENT}))
    assert served_ranges(world) == [(0, AT), (AT, HASH_SPACE)]


def test_the_plan_names_archived_entries_of_a_child_that_it_cannot_use() -> None:
    world, store = missed_split()
    archives.forget_bases(store, CHILD)
    _, parent = run_command(command(world, "n2", "n3", store=store).plan(), store.run).shards
    assert f"entries of shard {CHILD} up to {max(store.entries(CHILD))}" in parent.caution
    assert parent.needs_give_up


def test_the_last_check_names_a_history_that_the_planner_has_overlooked(monkeypatch: pytest.MonkeyPatch) -> None:
    world, store = missed_split()
    monkeypatch.setattr(ranges._RangeSweep, "_until_newer", lambda walk, found, end: end)
    _, parent = run_command(command(world, "n2", "n3", store=store).plan(), store.run).shards
    last = max(store.entries(CHILD))
    assert parent.caution == f"the archive has entries of shard {CHILD} in this range, up to {last}: they are lost"
    assert parent.needs_give_up
